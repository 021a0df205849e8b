//! The secret of a volume. BLAKE3 derives a key from it for each block, each staged file and the backups.

use crate::backup;
use crate::cipher::{Cipher, Salt};
use farshore_types::{BlockKey, Keyring};
use std::fmt;
use zeroize::Zeroizing;

/// The secret of an encrypted volume. It never changes; a rotation only wraps it with another RSA key.
pub struct VolumeKey {
    pub(crate) secret: Zeroizing<[u8; 32]>,
    keyring: Keyring,
    /// The RSA key with which JuiceFS has encrypted the foreign blocks.
    pub(crate) foreign: Option<rsa::PrivateKey>,
}

impl VolumeKey {
    /// `wrapped` are the copies of this secret that RSA keys open.
    pub(crate) fn new(secret: Zeroizing<[u8; 32]>, wrapped: Vec<farshore_types::WrappedKey>) -> VolumeKey {
        let mut key = VolumeKey { secret, keyring: Keyring { backup_key: [0; 32], wrapped, foreign_key: vec![] }, foreign: None };
        key.keyring.backup_key = backup::public_key(&key);
        key
    }

    /// The same key, with the one for foreign blocks that a keyring has. `None` if that does not open.
    pub(crate) fn with_foreign(mut self, sealed: &[u8]) -> Option<VolumeKey> {
        if !sealed.is_empty() {
            (self.foreign, self.keyring.foreign_key) = (Some(crate::foreign::open_key(&self, sealed)?), sealed.to_vec());
        }
        Some(self)
    }

    /// A key that no RSA key wraps.
    #[cfg(any(test, feature = "test-support"))]
    pub fn sample(secret: u8) -> std::sync::Arc<VolumeKey> {
        VolumeKey::new(Zeroizing::new([secret; 32]), vec![]).into()
    }

    /// The keyring from which it came. That is no secret.
    pub fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    /// For each purpose, the parts have fixed lengths.
    pub(crate) fn derive(&self, purpose: &str, parts: &[&[u8]]) -> Zeroizing<[u8; 32]> {
        let mut hasher = blake3::Hasher::new_derive_key(purpose);
        hasher.update(&*self.secret);
        for part in parts {
            hasher.update(part);
        }
        Zeroizing::new(hasher.finalize().into())
    }

    /// The key depends on the block's name, so no block opens under another one.
    pub(crate) fn of_block(&self, salt: &Salt, block: &BlockKey, method: u8) -> Cipher {
        let (slice, index, size) = (block.slice.0.to_le_bytes(), block.index.to_le_bytes(), block.size.to_le_bytes());
        Cipher::new(&self.derive("farshore 2026-12-28 block", &[salt, &slice, &index, &size, &[method]]))
    }

    /// The key of one record on a client's disk, with its data. `salt` must be drawn anew for each record that is written.
    pub fn of_staged(&self, salt: &Salt) -> Cipher {
        Cipher::new(&self.derive("farshore 2026-12-28 staged data", &[salt]))
    }
}

/// Shows nothing of the secret (law 31).
impl fmt::Debug for VolumeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("VolumeKey")
    }
}
