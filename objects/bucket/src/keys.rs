//! The key pair that has access, and the pair for readers that is derived from it. If the first came from a file, other keys count as soon
//! as they are there.

use farshore_objects::{Credentials, Keys};
use hyper::Method;
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::{S3Auth, SecretKey};
use s3s::{S3Result, s3_error};

/// Ends the access key of a pair that only reads.
const READ_ONLY: &str = "-read-only";

/// The keys that can only read the bucket which has these keys. They tell nothing about the others.
pub fn read_only_keys(keys: &Credentials) -> Credentials {
    let secret = blake3::derive_key("farshore embedded bucket, read-only keys", keys.secret_key().unwrap_or_default().as_bytes());
    Credentials::new(
        format!("{}{READ_ONLY}", keys.access_key().unwrap_or_default()),
        &blake3::Hash::from_bytes(secret).to_hex()[..40],
    )
}

pub(crate) struct BucketKeys(Keys);

impl BucketKeys {
    pub fn new(credentials: Credentials) -> BucketKeys {
        BucketKeys(Keys::new(credentials))
    }
}

#[async_trait::async_trait]
impl S3Auth for BucketKeys {
    async fn get_secret_key(&self, access_key: &str) -> S3Result<SecretKey> {
        let own = access_key.strip_suffix(READ_ONLY).unwrap_or(access_key);
        let mut present = self.0.present().await;
        if present.access_key() != Some(own) {
            present = self.0.look().await;
        }
        let keys = if own == access_key { (*present).clone() } else { read_only_keys(&present) };
        match (keys.access_key(), keys.secret_key()) {
            (Some(access), Some(secret)) if access == access_key => Ok(secret.into()),
            _ => Err(s3_error!(InvalidAccessKeyId, "this bucket has another access key")),
        }
    }
}

/// Decides what a request may do whose signature, if it has one, was verified.
pub(crate) struct Rights;

#[async_trait::async_trait]
impl S3Access for Rights {
    async fn check(&self, context: &mut S3AccessContext<'_>) -> S3Result<()> {
        let reads = [Method::GET, Method::HEAD].contains(context.method());
        match context.credentials() {
            Some(signed) if reads || !signed.access_key.ends_with(READ_ONLY) => Ok(()),
            Some(_) => Err(s3_error!(AccessDenied, "these keys can only read")),
            None => Err(s3_error!(AccessDenied, "Signature is required")),
        }
    }
}
