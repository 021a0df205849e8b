//! Errors at the server's start, and the S3 errors for failures of the store.

use farshore_objects::store::StoreError;
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};
use std::io;
use std::net::SocketAddr;

/// Why the server could not start.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error("cannot listen on {address}: {source}; stop what uses it or choose another address")]
    Bind { address: SocketAddr, source: io::Error },
    #[error("`{0}` cannot name a bucket: use 3 to 63 lower-case letters, digits and dashes")]
    BucketName(String),
    #[error("a bucket's server needs a key pair of its own: give an access key and a secret key")]
    NoKeys,
    #[error(transparent)]
    Directory(#[from] StoreError),
    #[error("the work of opening the directory was stopped")]
    Stopped,
}

/// Error code for an object whose bytes on disk are damaged. The message carries both checksums.
const CODE_CORRUPT: &str = "ObjectCorrupt";
const CODE_FULL: &str = "InsufficientStorage";

/// Converts an error of the store to an S3 error.
pub(crate) fn to_s3_error(error: StoreError) -> S3Error {
    let message = error.to_string();
    match error {
        StoreError::NotFound { .. } => s3_error!(NoSuchKey, "{message}"),
        StoreError::BadKey { .. } => s3_error!(KeyTooLongError, "{message}"),
        StoreError::Headers { .. } => s3_error!(MetadataTooLarge, "{message}"),
        StoreError::BeyondEnd { .. } => s3_error!(InvalidRange, "{message}"),
        // Not a 5xx status, because a retry would not help.
        StoreError::Corrupt { .. } | StoreError::Damaged { .. } => custom(CODE_CORRUPT, 422, message),
        StoreError::Full { .. } => custom(CODE_FULL, 507, message),
        StoreError::WritesRefused { .. } | StoreError::Foreign { .. } | StoreError::InUse { .. } | StoreError::Io { .. } => {
            tracing::error!(%message, "an S3 request failed");
            s3_error!(InternalError, "{message}")
        }
    }
}

fn custom(code: &'static str, status: u16, message: String) -> S3Error {
    let mut error = S3Error::with_message(S3ErrorCode::Custom(code.into()), message);
    error.set_status_code(status.try_into().expect("both statuses are valid"));
    error
}

/// Runs work on the store on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, StoreError> + Send + 'static) -> S3Result<T> {
    blocking_s3(move || work().map_err(to_s3_error)).await
}

/// Like [`blocking`], for work that returns S3 errors itself.
pub(crate) async fn blocking_s3<T: Send + 'static>(work: impl FnOnce() -> S3Result<T> + Send + 'static) -> S3Result<T> {
    let ended = tokio::task::spawn_blocking(work).await;
    ended.unwrap_or_else(|_| Err(s3_error!(InternalError, "the work was stopped")))
}
