//! The covered types of the remaining crates.

use crate::names::*;

// farshore_codec

open_struct!(KeyError { what: String, fix: String });
implements!(KeyError: Send + Sync + Clone + Eq + std::error::Error);

implements!(KeyFile: Send + Sync + Clone + Debug);
const _: () = {
    fn new(path: impl Into<PathBuf>) -> KeyFile { KeyFile::new(path) }
    fn with_passphrase(it: KeyFile, passphrase: impl Into<Vec<u8>>) -> KeyFile { KeyFile::with_passphrase(it, passphrase) }
    fn path(it: &KeyFile) -> &Path { KeyFile::path(it) }
    fn fingerprint(it: &KeyFile) -> Result<[u8; 32], KeyError> { KeyFile::fingerprint(it) }
    fn wrap(it: &KeyFile, volume: &VolumeKey) -> Result<WrappedKey, KeyError> { KeyFile::wrap(it, volume) }
    fn new_keyring(it: &KeyFile) -> Result<Keyring, KeyError> { KeyFile::new_keyring(it) }
    fn new_keyring_for_foreign(it: &KeyFile) -> Result<Keyring, KeyError> { KeyFile::new_keyring_for_foreign(it) }
    fn unlock(it: &KeyFile, keyring: &Keyring) -> Result<VolumeKey, KeyError> { KeyFile::unlock(it, keyring) }
};

implements!(VolumeKey: Send + Sync + Debug);
const _: () = {
    fn keyring(it: &VolumeKey) -> &Keyring { VolumeKey::keyring(it) }
};

// farshore_objects

open_enum!(BucketError {
    NotFound { bucket: String, object: String },
    Conflict { bucket: String, object: String, existing_size: u64, existing_crc32c: u32, size: u64, crc32c: u32 },
    Unreachable { bucket: String, object: String, detail: String }, Denied { bucket: String, object: String, detail: String },
    Expired { bucket: String, detail: String }, NoBucket { bucket: String },
    WrongRegion { bucket: String, region: Option<String> }, Unconditional { bucket: String },
    Full { bucket: String, object: String, detail: String }, Throttled { bucket: String, object: String },
    Corrupt { bucket: String, object: String, expected: u32, found: u32 },
    Damaged { bucket: String, object: String, detail: String }, TooManyFiles { bucket: String, object: String },
    NotAvailableYet { scheme: String }, BadUrl(BucketUrlError), Other { bucket: String, object: String, detail: String },
});
implements!(BucketError: Send + Sync + Clone + Eq + std::error::Error + From<BucketUrlError>);
const _: () = {
    fn is_transient(it: &BucketError) -> bool { BucketError::is_transient(it) }
};

open_struct!(Connections { connect: Duration, silence: Duration, background: bool });
implements!(Connections: Send + Sync + Copy + Debug + Default + Eq);

implements!(objects::Credentials: Send + Sync + Clone + Debug + Eq);
const _: () = {
    fn new(access_key: impl Into<String>, secret_key: impl Into<String>) -> objects::Credentials {
        objects::Credentials::new(access_key, secret_key)
    }
    fn chain() -> objects::Credentials { objects::Credentials::chain() }
    fn is_chain(it: &objects::Credentials) -> bool { objects::Credentials::is_chain(it) }
    fn access_key(it: &objects::Credentials) -> Option<&str> { objects::Credentials::access_key(it) }
    fn secret_key(it: &objects::Credentials) -> Option<&str> { objects::Credentials::secret_key(it) }
    fn require_pair(it: &objects::Credentials) -> Result<(), String> { objects::Credentials::require_pair(it) }
    fn session_token(it: &objects::Credentials) -> Option<&str> { objects::Credentials::session_token(it) }
    fn file(it: &objects::Credentials) -> Option<&Path> { objects::Credentials::file(it) }
    fn ignored(it: &objects::Credentials) -> Option<&str> { objects::Credentials::ignored(it) }
    fn text(it: &objects::Credentials) -> Option<String> { objects::Credentials::text(it) }
};
