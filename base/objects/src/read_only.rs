//! The read-only credentials of an embedded bucket. Its server and the maker of a token derive them alike.

use crate::Credentials;

/// The suffix of a read-only access key.
pub const READ_ONLY_SUFFIX: &str = "-read-only";

/// Derives the read-only key pair from the bucket's credentials. The result does not reveal the original secret.
pub fn read_only_keys(keys: &Credentials) -> Credentials {
    let secret = blake3::derive_key("farshore embedded bucket, read-only keys", keys.secret_key().unwrap_or_default().as_bytes());
    Credentials::new(
        format!("{}{READ_ONLY_SUFFIX}", keys.access_key().unwrap_or_default()),
        &blake3::Hash::from_bytes(secret).to_hex()[..40],
    )
}
