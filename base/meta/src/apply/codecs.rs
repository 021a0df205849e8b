//! The settings of compression and encryption. Apply never sees a block or a key; it only records how long each block's object is.

use super::{Apply, Fail};
use crate::key;
use crate::row::{StoredSlice, encode};
use farshore_types::{
    BucketId, CODECS_SINCE, Compression, ErrorKind, Features, Keyring, LogTime, NewSlice, Setting, Settings, VolumeRecord,
    blocks_of, split_checksums,
};

impl Apply<'_> {
    fn settings(&self) -> Result<Settings, Fail> {
        Ok(crate::settings::read(&self.txn)?)
    }

    /// Shuts out older clients for good: their workers would take compressed blocks for damaged ones.
    fn require_frames(&mut self) -> Result<(), Fail> {
        self.require_features(Features::COMPRESSION)
    }

    pub(super) fn require_features(&mut self, features: Features) -> Result<(), Fail> {
        let required = self.settings()?.required_features.with(features);
        Ok(crate::settings::set(&mut self.txn, &Setting::RequiredFeatures(required))?)
    }

    /// Prepares the compression and encryption of a volume that is being made.
    pub(super) fn format_codecs(&mut self, volume: &VolumeRecord) -> Result<(), Fail> {
        if volume.compression == Compression::None && !volume.encrypted {
            return Ok(());
        }
        if self.header.version < CODECS_SINCE {
            return Err(ErrorKind::Unsupported.into());
        }
        if volume.encrypted && self.settings()?.keyring.is_none() {
            return Err(ErrorKind::InvalidArgument.into());
        }
        self.require_frames()
    }

    pub(super) fn set_compression(&mut self, compression: Compression) -> Result<(), Fail> {
        let volume = self.volume.clone().ok_or(ErrorKind::NotFound)?;
        if volume.compression == compression {
            return Ok(());
        }
        let volume = VolumeRecord { compression, revision: volume.revision + 1, ..volume };
        self.txn.put(key::VOLUME, encode(&volume))?;
        self.volume = Some(volume);
        self.require_frames()
    }

    /// Once the volume exists, a keyring can only be replaced by one of the same key.
    pub(super) fn check_keyring(&self, keyring: &Keyring) -> Result<(), Fail> {
        let is_same = self
            .settings()?
            .keyring
            .is_some_and(|present| (present.backup_key, &present.foreign_key) == (keyring.backup_key, &keyring.foreign_key));
        let fits = self.volume.as_ref().is_none_or(|volume| volume.encrypted && is_same);
        if fits && keyring.is_valid() { Ok(()) } else { Err(ErrorKind::InvalidArgument.into()) }
    }

    /// A slice has a checksum for each block, and a stored length for each or for none. In an encrypted volume no block is stored as it is.
    pub(super) fn check_blocks(&self, slice: &NewSlice, volume: &VolumeRecord) -> Result<(), Fail> {
        let (checksums, lengths) = split_checksums(&slice.checksums, slice.size, volume.block_size);
        let count = slice.size.div_ceil(volume.block_size) as usize;
        let mut blocks = blocks_of(slice.id, slice.size, volume.block_size).zip(lengths);
        let has_lengths = lengths.len() == count
            && self.header.version >= CODECS_SINCE
            && blocks.all(|(block, length)| *length > 0 && (*length != block.size || !volume.encrypted));
        let is_plain = checksums.len() == count && lengths.is_empty() && !volume.encrypted;
        if is_plain || has_lengths { Ok(()) } else { Err(ErrorKind::InvalidArgument.into()) }
    }

    /// The row's form of a slice that [`Apply::check_blocks`] has accepted.
    pub(super) fn stored_slice(&self, slice: &NewSlice, time: LogTime, origin: Option<BucketId>) -> StoredSlice {
        let block_size = self.volume.as_ref().expect("slices are checked against the volume").block_size;
        let (checksums, lengths) = split_checksums(&slice.checksums, slice.size, block_size);
        StoredSlice { stored_lengths: lengths.to_vec(), ..StoredSlice::new(slice.id, time, origin, checksums.to_vec()) }
    }
}
