//! Turns the arguments into the configuration of the mount's client.

use super::args::{Args, ENV_ACCESS, ENV_ACCESS2, ENV_SECRET, ENV_SECRET2, When};
use crate::commands::staged;
use crate::error::CliError;
use farshore_client::internal::Durable;
use farshore_client::{Consistency, HARD};
use farshore_control::Deployment;
use farshore_control::internal::connect::{self, ClientOptions, GivenBucket};
use farshore_objects::Credentials;
use farshore_types::Access;
use std::time::Duration;

/// How long a mount waits for its bucket at most. A machine that boots may mount before the bucket is there.
const BUCKET_WAIT_MAX: Duration = Duration::from_secs(60);
/// Most bytes of `--subdir` that operators are shown.
const SUBDIR_SHOWN_MAX: usize = 64;

pub(super) async fn config(
    world: &Deployment,
    name: &str,
    args: &Args,
) -> Result<farshore_client::internal::ClientConfig, CliError> {
    let world = &world.clone().with_encryption_key(args.key.file());
    let volume = world.volume(Some(name))?;
    let token = world.token_file()?.unwrap_or_default();
    let given = |url: &Option<String>, keys: [&Option<String>; 2], names: [&str; 2]| match keys {
        [Some(access), Some(secret)] => Ok(GivenBucket { url: url.clone(), keys: Some(Credentials::new(access, secret)) }),
        [None, None] => Ok(GivenBucket { url: url.clone(), keys: None }),
        _ => Err(CliError::usage("an access key needs a secret key, and the reverse", format!("set {}", names.join(" and ")))),
    };
    let client_options = ClientOptions {
        region: args.region.clone(),
        read_only: args.flags().is_read_only() || token.access == Some(Access::ReadOnly),
        flip: args.flip,
        consistency: match args.consistency {
            Some(mode) => mode.into(),
            // The flag asks for the mirror's state, whereas a token that cannot write asks for nothing.
            None if args.flags().is_read_only() => connect::weakest_consistency(world, args.region.as_deref()),
            None => Consistency::CloseToOpen,
        },
        bucket: match &args.credentials {
            Some(source) => GivenBucket { url: args.bucket.clone(), keys: Some(source.read()?) },
            None => given(&args.bucket, [&args.access_key, &args.secret_key], [ENV_ACCESS, ENV_SECRET])?,
        },
        bucket2: given(&args.bucket2, [&args.access_key2, &args.secret_key2], [ENV_ACCESS2, ENV_SECRET2])?,
    };
    let mut config = connect::config(world, volume, &client_options).await?;
    args.cache.apply(world, &mut config)?;
    config.cache_group = args.group.options(!args.no_sharing);
    config.cache_writes = args.cache_writes;
    config.buffer_size = args.tuning.buffer_size.unwrap_or(config.buffer_size);
    let named = config.cache_dirs.first().filter(|_| args.cache.cache_dir.is_some()).cloned();
    let staging_dir = config.staging_dir.insert(named.unwrap_or_else(|| staged::default_dir(world)));
    if !config.read_only && !staged::may_write(staging_dir) {
        let directory = staging_dir.display();
        tracing::warn!(
            "{directory} cannot be written, so written data is lost if the mount ends in an outage; give it a --cache-dir"
        );
    }
    config.call_timeout = match &args.soft {
        None => HARD,
        Some(text) => crate::moment::positive_wait(text)
            .map_err(|mend| CliError::usage(format!("--soft: {text:?} is not a duration"), mend))?,
    };
    config.bucket_wait = config.call_timeout.min(BUCKET_WAIT_MAX);
    config.background_jobs = !args.no_bgjob && token.background_jobs != Some(false);
    config.durable = match args.durable {
        // Write-back delays all that `close` would.
        When::Close if !args.writeback.writeback => Durable::AtClose,
        When::Call | When::Close => Durable::AtCall,
    };
    let point = std::path::absolute(&args.dir_to_mount_on).unwrap_or_else(|_| args.dir_to_mount_on.clone());
    config.mount = point.display().to_string();
    config.options = args.metrics.append_to(&options(args));
    Ok(config)
}

/// The options of this mount, for operators.
fn options(args: &Args) -> String {
    let mut words: Vec<String> = Vec::new();
    words.extend(args.region.as_ref().map(|region| format!("region={region}")));
    words.extend(args.flags().is_read_only().then(|| "read-only".to_owned()));
    words.extend(args.flip.then(|| "flip".to_owned()));
    words.extend(args.consistency.map(|mode| format!("consistency={}", Consistency::from(mode))));
    words.extend(args.bucket.as_ref().map(|_| "bucket".to_owned()));
    words.extend(args.bucket2.as_ref().map(|_| "bucket2".to_owned()));
    words.extend(args.group.cache_group.as_ref().map(|name| format!("cache-group={name}")));
    words.extend(args.no_sharing.then(|| "no-sharing".to_owned()));
    words.extend(args.no_bgjob.then(|| "no-bgjob".to_owned()));
    words.extend((args.durable == When::Close).then(|| "durable=close".to_owned()));
    words.extend(args.writeback.writeback.then(|| "writeback".to_owned()));
    words.extend(args.soft.as_ref().map(|limit| format!("soft={limit}")));
    words.extend(args.subdir.as_ref().map(|path| format!("subdir={}", abridged(path))));
    words.extend(args.tuning.for_operators());
    words.join(",")
}

/// A session's description is short, so a long path is shown by its end.
fn abridged(path: &str) -> String {
    match path.ceil_char_boundary(path.len().saturating_sub(SUBDIR_SHOWN_MAX)) {
        0 => path.to_owned(),
        start => format!("...{}", &path[start..]),
    }
}
