//! What clusters know of an encrypted volume's key: nothing with which they could read its data.

use serde::{Deserialize, Serialize};

/// The version that introduced compression and encryption.
pub const CODECS_SINCE: u32 = 2;
/// Most RSA keys of one volume, inclusive.
pub const MAX_KEYS: usize = 16;
/// Longest wrapped key in bytes, inclusive: that of an RSA key of 16,384 bits.
const MAX_WRAPPED_BYTES: usize = 2048;
/// Longest sealed RSA key in bytes, inclusive.
const MAX_FOREIGN_KEY_BYTES: usize = 8 * MAX_WRAPPED_BYTES;

/// The key of a volume, wrapped by each RSA key that opens the volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keyring {
    /// The public key to which nodes encrypt backups. It is derived from the volume's key, and so identifies that.
    pub backup_key: [u8; 32],
    pub wrapped: Vec<WrappedKey>,
    /// The RSA key of the volume's [foreign](crate::foreign) blocks, sealed with the volume's key. It is empty if there are none.
    #[serde(default)]
    pub foreign_key: Vec<u8>,
}

/// A volume's key under one RSA key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrappedKey {
    /// The SHA-256 of the public RSA key in DER.
    pub fingerprint: [u8; 32],
    pub bytes: Vec<u8>,
}

impl Keyring {
    /// Whether it is within the bounds, and some key opens it.
    pub fn is_valid(&self) -> bool {
        (1..=MAX_KEYS).contains(&self.wrapped.len())
            && self.wrapped.iter().all(|key| key.bytes.len() <= MAX_WRAPPED_BYTES)
            && self.foreign_key.len() <= MAX_FOREIGN_KEY_BYTES
    }

    /// The beginnings of the keys' fingerprints, for people.
    pub fn described(&self) -> String {
        self.wrapped.iter().map(|key| WrappedKey::short(&key.fingerprint)).collect::<Vec<_>>().join(", ")
    }
}

impl WrappedKey {
    /// A fingerprint in hexadecimal.
    pub fn hex(fingerprint: &[u8]) -> String {
        fingerprint.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Its beginning, for messages.
    pub fn short(fingerprint: &[u8; 32]) -> String {
        WrappedKey::hex(&fingerprint[..8])
    }
}
