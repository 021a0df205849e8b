//! Connects to volumes, and ends their clients.

use crate::boundary::{Failure, Result, guard, run, store, string};
use crate::table::Table;
use crate::{files, options};
use farshore_client::{AccessError, StatFs, Volume};
use farshore_types::Ino;
use std::ffi::{OsString, c_char};
use std::os::unix::ffi::OsStringExt;
use std::sync::{Arc, Once};
use tracing_subscriber::EnvFilter;

static CLIENTS: Table<Arc<Volume>> = Table::new("client");

/// Runs work on a client's volume.
pub fn on_volume<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
    client: i64,
    work: impl FnOnce(Arc<Volume>) -> F,
) -> Result<T> {
    run(work(CLIENTS.get(client)?))
}

/// Registers the kinds of buckets, and sends the log to the standard error.
fn prepare_process() {
    farshore_sdks::register();
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("warn"));
    let _ = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(std::io::stderr).try_init();
}

fn refusal(error: AccessError) -> Failure {
    let errno = match error {
        AccessError::Unreachable { .. } => libc::ETIMEDOUT,
        AccessError::Refused { .. } => libc::EACCES,
        AccessError::Start(_) | AccessError::Root(_) => libc::EIO,
        _ => libc::EINVAL,
    };
    Failure::new(errno, error.to_string())
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn farshore_connect(url: *const c_char, token_file: *const c_char, options: *const c_char) -> i64 {
    guard(|| {
        static PREPARED: Once = Once::new();
        PREPARED.call_once(prepare_process);
        let (url, token_file, options) = unsafe { (string(url)?, string(token_file)?, string(options)?) };
        let text = |bytes| String::from_utf8(bytes).map_err(|_| Failure::invalid("the URL and the options must be UTF-8"));
        let (url, options) = (text(url)?, options::parse(&text(options)?)?);
        let connected = run(async move { options.connect(&url, OsString::from_vec(token_file)).await.map_err(refusal) })?;
        Ok(CLIENTS.insert(connected.volume().clone()))
    })
}

#[unsafe(no_mangle)]
pub extern "C" fn farshore_disconnect(client: i64) -> i64 {
    guard(|| {
        let volume = CLIENTS.remove(client)?;
        let files = files::take_all_of(&volume);
        run(async move {
            let ended = volume.shutdown().await;
            drop(files);
            Ok(ended.map(|()| 0)?)
        })
    })
}

#[unsafe(no_mangle)]
pub extern "C" fn farshore_only_appends(client: i64) -> i64 {
    guard(|| Ok(CLIENTS.get(client)?.session().only_appends().into()))
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn farshore_space(client: i64, used_and_free: *mut [u64; 2]) -> i64 {
    guard(|| {
        let space = on_volume(client, |volume| async move {
            Ok(match volume.usage(Ino::ROOT).await?.space {
                Some(quota) => [quota.used, quota.free()],
                None => [volume.statfs().await?.used_bytes, StatFs::FREE_BYTES],
            })
        })?;
        unsafe { store(used_and_free, space) }
    })
}
