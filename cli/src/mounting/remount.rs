//! `-o remount`: gives a running mount other flags. The options of its process cannot change, and mount(8) repeats them all.

use super::socket::{self, Description};
use crate::error::{CliError, Done, EXIT_DONE};
use farshore_client::fuse::MountFlags;
use farshore_client::internal::fuse;
use farshore_types::name::quoted;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// `options` are the long options of this command, as [`Description::options`] has those of the mount.
pub async fn run(dir: &Path, flags: MountFlags, options: &[String]) -> Done {
    let shown = quoted(dir.as_os_str().as_bytes());
    let line = fuse::mount_on(dir);
    let line = line.ok_or_else(|| CliError::failed(format!("no volume is mounted on {shown}"), "leave `remount` out"))?;
    let again = format!("unmount it with `farshore umount {shown}`, and mount it again");
    let running = socket::describe(&line).await.map_err(|why| CliError::failed(format!("{shown}: {why}"), &again))?;
    if let Some(why) = obstacle(&running, flags, options) {
        return Err(CliError::failed(format!("{shown} {why}"), again));
    }
    fuse::remount(&line.point, flags).map_err(|error| {
        let mend = match error.raw_os_error() {
            Some(libc::EBUSY) => format!("close the files that are open for writing; `fuser -vm {shown}` lists them"),
            Some(libc::EPERM) => "run it as root".to_owned(),
            _ => String::new(),
        };
        CliError::failed(format!("{shown} cannot be remounted: {error}"), mend)
    })?;
    Ok(EXIT_DONE)
}

fn obstacle(running: &Description, flags: MountFlags, options: &[String]) -> Option<String> {
    if running.is_read_only && !flags.is_read_only() {
        return Some("was mounted read-only, so a remount of it needs `ro`".to_owned());
    }
    let changed = options.iter().find(|option| *option != "read-only" && !running.options.contains(option))?;
    Some(format!("was not mounted with `{changed}`, and a remount changes only flags such as `ro` and `noexec`"))
}
