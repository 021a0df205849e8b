//! The volume that a load fills: how it is declared, and whether one that exists can take the dump.

use crate::error::Result;
use crate::input::Head;
use crate::load::LoadOptions;
use crate::primary::Primary;
use farshore_codec::Codec;
use farshore_control::internal::deployment::rewritten;
use farshore_control::keys::{KEY_VARIABLE, KeyFile};
use farshore_control::volumes::{BlockOptions, NewVolume};
use farshore_control::{Deployment, Error};
use farshore_types::topology::Topology;
use farshore_types::{Compression, Keyring};
use farshore_wire::admin::AdminCall;
use std::path::PathBuf;
use toml_edit::value;

const ANOTHER_NAME: &str = "choose a name that the topology does not declare";

pub(crate) struct Target {
    /// The deployment's topology with this volume.
    pub topology: Topology,
    pub keyring: Option<Keyring>,
    /// Decodes the dump's blocks.
    pub codec: Codec,
}

/// What a volume must have in common with its dump.
struct Settings {
    block_size: u32,
    compression: Compression,
    is_encrypted: bool,
    trash_days: u32,
}

fn settings_of(head: &Head) -> Result<Settings> {
    let block_size = head.block_size();
    Ok(match head {
        Head::JuiceFs(setting) => {
            let (encoding, trash_days) = (setting.encoding()?, setting.trash_days());
            Settings { block_size, compression: encoding.compression, is_encrypted: encoding.cipher.is_some(), trash_days }
        }
        Head::Farshore(head) => {
            let volume = &head.volume;
            Settings {
                block_size,
                compression: volume.compression,
                is_encrypted: volume.encrypted,
                trash_days: volume.trash_days,
            }
        }
    })
}

impl Target {
    /// Changes nothing. `existing` is the volume's primary, if it was created before.
    pub async fn of(
        deployment: &Deployment,
        options: &LoadOptions,
        head: &Head,
        existing: Option<&mut Primary>,
    ) -> Result<Target> {
        let settings = settings_of(head)?;
        check_name(&deployment.topology, options, head)?;
        let key = key_path(options, settings.is_encrypted)?;
        let topology = declared(deployment, options, &settings, key.clone())?;
        let Some(key) = key.map(KeyFile::new) else { return Ok(Target { topology, keyring: None, codec: Codec::Plain }) };
        let wanted = first_keyring(head, &key)?;
        let keyring = match existing {
            None => wanted,
            Some(primary) => fitting(primary, head, &wanted).await?,
        };
        Ok(Target { topology, codec: Codec::Encrypted(key.unlock(&keyring)?.into()), keyring: Some(keyring) })
    }
}

/// The topology of a new deployment whose volume fits the dump, and that volume's keyring.
pub(crate) fn founding(topology: &Topology, options: &LoadOptions, head: &Head) -> Result<(Topology, Option<Keyring>)> {
    let (name, settings) = (&options.volume.name, settings_of(head)?);
    check_name(topology, options, head)?;
    let key = key_path(options, settings.is_encrypted)?;
    let keyring = key.as_ref().map(|path| first_keyring(head, &KeyFile::new(path))).transpose()?;
    let blocks = BlockOptions { compression: settings.compression, encryption_key: key };
    Ok((with_settings(&blocks.declared(topology, name)?, name, &settings)?, keyring))
}

fn check_name(topology: &Topology, options: &LoadOptions, head: &Head) -> Result<()> {
    match head {
        Head::JuiceFs(setting) if options.volume.name == setting.name || topology.volume(&setting.name).is_some() => {
            let what = format!("a volume {} would have its blocks among those of JuiceFS, whose `gc` deletes them", setting.name);
            Err(Error::invalid(what, "give each volume of the topology another name than JuiceFS's"))
        }
        _ => Ok(()),
    }
}

fn first_keyring(head: &Head, key: &KeyFile) -> Result<Keyring> {
    match head {
        Head::JuiceFs(_) => Ok(key.new_keyring_for_foreign()?),
        Head::Farshore(head) => head.keyring.clone().ok_or_else(|| crate::error::malformed("it has no keyring")),
    }
}

fn with_settings(topology: &Topology, name: &str, settings: &Settings) -> Result<Topology> {
    rewritten(topology, |document| {
        document["volume"][name]["block_size"] = value(format!("{}KiB", settings.block_size >> 10));
        document["volume"][name]["trash_days"] = value(i64::from(settings.trash_days));
        Ok(())
    })
}

fn key_path(options: &LoadOptions, is_encrypted: bool) -> Result<Option<PathBuf>> {
    let of_environment = || std::env::var_os(KEY_VARIABLE).filter(|path| is_encrypted && !path.is_empty()).map(PathBuf::from);
    match (is_encrypted, options.encryption_key.clone().or_else(of_environment)) {
        (true, None) => Err(Error::invalid("the dumped volume is encrypted", "name its RSA key with --encrypt-rsa-key")),
        (false, Some(_)) => Err(Error::invalid("a key is given, but the dumped volume is not encrypted", "leave the key out")),
        (_, key) => Ok(key),
    }
}

fn declared(deployment: &Deployment, options: &LoadOptions, settings: &Settings, key: Option<PathBuf>) -> Result<Topology> {
    let name = options.volume.name.as_str();
    let Some(spec) = deployment.topology.volume(name) else {
        let blocks = BlockOptions { compression: settings.compression, encryption_key: key };
        return with_settings(&deployment.with_new_volume(&NewVolume { blocks, ..options.volume.clone() })?, name, settings);
    };
    if (spec.block_size, spec.encryption.is_some()) != (settings.block_size, settings.is_encrypted) {
        let what = format!("the topology declares {name} with another block size or encryption than the dump has");
        return Err(Error::refused(what, ANOTHER_NAME));
    }
    if spec.trash_days < settings.trash_days {
        deployment.context.note(&format!("{name} keeps its trash for fewer days than the dumped volume: {}", spec.trash_days));
    }
    deployment.with_new_volume(&options.volume)
}

/// The keyring of a volume that exists, if an earlier run has made it for this kind of dump.
async fn fitting(primary: &mut Primary, head: &Head, wanted: &Keyring) -> Result<Keyring> {
    let present: Option<Keyring> = primary.call(&AdminCall::Keyring).await?.try_into()?;
    let fits = |present: &Keyring| match head {
        Head::JuiceFs(_) => !present.foreign_key.is_empty(),
        Head::Farshore(_) => (present.backup_key, &present.foreign_key) == (wanted.backup_key, &wanted.foreign_key),
    };
    present.filter(fits).ok_or_else(|| Error::refused("the volume exists, with another key than the dump's", ANOTHER_NAME))
}
