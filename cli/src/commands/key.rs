//! `farshore key`: the RSA keys that open an encrypted volume.

use crate::deployment_args::{KeyArgs, VolumeArgs};
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{note, print, print_json};
use farshore_control::keys::{KeyFile, Keys};
use std::path::PathBuf;

/// The variable with the passphrase of `--new-key`, if that differs from the present key's.
const NEW_PASSPHRASE: &str = "FARSHORE_RSA_NEW_PASSPHRASE";

pub const HELP: &str = "\
A rotation wraps the volume's key with another RSA key. It rewrites no data, and mounts that run go on. Whoever has opened the volume \
with the old key may have kept the volume's key; to shut them out, copy the files into a new volume.";

#[derive(Debug, clap::Subcommand)]
pub enum Action {
    /// Print the fingerprints of the keys
    List(VolumeArgs),
    /// Let another key open the volume, in place of the present ones
    Rotate {
        /// The new RSA key; its passphrase is in $FARSHORE_RSA_NEW_PASSPHRASE, or is that of the present key
        #[arg(long, value_name = "FILE")]
        new_key: PathBuf,
        /// Let the present keys open it too, until the command is repeated without this
        #[arg(long)]
        keep_old: bool,
        #[command(flatten)]
        key: KeyArgs,
        #[command(flatten)]
        common: VolumeArgs,
    },
}

pub async fn run(action: Action) -> Done {
    let (keys, json): (Keys, bool) = match action {
        Action::List(VolumeArgs { volume, json, world }) => {
            (world.location_for(json).running()?.keys(volume.as_deref()).await?, json)
        }
        Action::Rotate { new_key, keep_old, key, common: VolumeArgs { volume, json, world } } => {
            let mut new = KeyFile::new(new_key);
            if let Some(passphrase) = std::env::var_os(NEW_PASSPHRASE) {
                new = new.with_passphrase(passphrase.into_encoded_bytes());
            }
            let deployment = world.location_for(json).running()?.with_encryption_key(key.file());
            let keys = deployment.rotate_key(volume.as_deref(), &new, keep_old).await?;
            if !keep_old {
                note("earlier dumps, and backups in regions that `backup.to` no longer names, still need the earlier key");
            }
            (keys, json)
        }
    };
    if json {
        print_json(&keys);
    } else {
        print(&keys.fingerprints.iter().map(|fingerprint| format!("{fingerprint}\n")).collect::<String>());
    }
    if keys.behind.is_empty() {
        return Ok(EXIT_DONE);
    }
    let what = format!("a failover to these regions, or a restore from them, may need earlier keys: {}", keys.behind.join(", "));
    Err(CliError::failed(
        what,
        "keep the earlier key until `farshore key list` no longer says so; `farshore lag` shows what they lack",
    ))
}
