//! Declares how a new volume stores its blocks.

use crate::deployment::rewritten;
use crate::keys::KeyFile;
use crate::{Error, io_error};
use farshore_types::Compression;
use farshore_types::topology::Topology;
use std::path::PathBuf;
use toml_edit::{InlineTable, value};

/// The compression and the encryption of a new volume. The default declares neither.
#[derive(Clone, Debug, Default)]
pub struct BlockOptions {
    pub compression: Compression,
    /// The file of the RSA key that the volume is to be encrypted with.
    pub encryption_key: Option<PathBuf>,
}

impl BlockOptions {
    /// The topology, in which the volume has these options. Fails if the key cannot be used.
    pub fn declared(&self, topology: &Topology, volume: &str) -> Result<Topology, Error> {
        rewritten(topology, |document| {
            if self.compression != Compression::None {
                document["volume"][volume]["compression"] = value(self.compression.name());
            }
            if let Some(path) = &self.encryption_key {
                KeyFile::new(path).fingerprint()?;
                let path = std::path::absolute(path).map_err(|error| io_error("find", path, &error))?;
                let key = InlineTable::from_iter([("file", path.display().to_string())]);
                document["volume"][volume]["encryption"] = value(InlineTable::from_iter([("key", key)]));
            }
            Ok(())
        })
    }

    /// Refuses options that a declared volume does not have.
    pub(super) fn check(&self, topology: &Topology, volume: &str) -> Result<(), Error> {
        let Some(spec) = topology.volume(volume) else { return Ok(()) };
        let has_compression = self.compression == Compression::None || self.compression == spec.compression;
        if has_compression && (self.encryption_key.is_none() || spec.encryption.is_some()) {
            return Ok(());
        }
        let what = format!("the topology declares the volume {volume} already, with another compression or without encryption");
        Err(Error::invalid(what, "choose another name; a compression is changed in the topology, and by `farshore apply`"))
    }
}
