//! The bucket's key pair, and the read-only pair derived from it. If the keys came from a file, the server accepts new keys as soon as the
//! file has them.

use farshore_objects::{Credentials, Keys, READ_ONLY_SUFFIX, read_only_keys};
use hyper::Method;
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::{S3Auth, SecretKey};
use s3s::{S3Result, s3_error};
pub(crate) struct BucketKeys(Keys);

impl BucketKeys {
    pub fn new(credentials: Credentials) -> BucketKeys {
        BucketKeys(Keys::new(credentials))
    }
}

#[async_trait::async_trait]
impl S3Auth for BucketKeys {
    async fn get_secret_key(&self, access_key: &str) -> S3Result<SecretKey> {
        let own = access_key.strip_suffix(READ_ONLY_SUFFIX).unwrap_or(access_key);
        let mut present = self.0.present().await;
        if present.access_key() != Some(own) {
            present = self.0.reload().await;
        }
        let keys = if own == access_key { (*present).clone() } else { read_only_keys(&present) };
        match (keys.access_key(), keys.secret_key()) {
            (Some(access), Some(secret)) if access == access_key => Ok(secret.into()),
            _ => Err(s3_error!(InvalidAccessKeyId, "this bucket has another access key")),
        }
    }
}

/// Authorises a request after its signature, if any, was verified.
pub(crate) struct Rights;

#[async_trait::async_trait]
impl S3Access for Rights {
    async fn check(&self, context: &mut S3AccessContext<'_>) -> S3Result<()> {
        let reads = [Method::GET, Method::HEAD].contains(context.method());
        match context.credentials() {
            Some(signed) if reads || !signed.access_key.ends_with(READ_ONLY_SUFFIX) => Ok(()),
            Some(_) => Err(s3_error!(AccessDenied, "these credentials can only read")),
            None => Err(s3_error!(AccessDenied, "Signature is required")),
        }
    }
}
