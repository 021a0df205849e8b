//! The errors of S3 for those of a volume.

use farshore_client::{FsError, FsErrorKind};
use farshore_types::ErrorKind;
use http::StatusCode;
use s3s::{S3Error, S3ErrorCode, S3Result};

const QUOTA_EXCEEDED: &str = "QuotaExceeded";
const VOLUME_FULL: &str = "InsufficientStorage";

pub(crate) fn lacks_room<T>(outcome: &S3Result<T>) -> bool {
    outcome.as_ref().is_err_and(|error| [QUOTA_EXCEEDED, VOLUME_FULL].contains(&error.code().as_str()))
}

pub(crate) trait OrS3<T> {
    fn or_s3(self) -> S3Result<T>;
}

impl<T> OrS3<T> for Result<T, FsError> {
    fn or_s3(self) -> S3Result<T> {
        self.map_err(|error| of_volume(&error))
    }
}

/// An error that Amazon does not have.
pub(crate) fn own(code: &'static str, status: StatusCode, message: impl Into<String>) -> S3Error {
    let mut error = S3Error::with_message(S3ErrorCode::Custom(code.into()), message.into());
    error.set_status_code(status);
    error
}

pub(crate) fn of_volume(error: &FsError) -> S3Error {
    use ErrorKind as K;
    let code = match error.kind {
        // The key's directory has come to lie in another zone, and no meeting came about. The next attempt begins there.
        FsErrorKind::AcrossZones => S3ErrorCode::ServiceUnavailable,
        FsErrorKind::Refused(K::Denied | K::ReadOnly | K::NotPermitted | K::Protected) | FsErrorKind::Forbidden => {
            S3ErrorCode::AccessDenied
        }
        FsErrorKind::Refused(K::NotFound) => S3ErrorCode::NoSuchKey,
        FsErrorKind::Refused(K::NotDirectory) => {
            return own("ObjectParentIsFile", StatusCode::CONFLICT, "a part of the key names a file");
        }
        FsErrorKind::Refused(K::IsDirectory) => {
            return own("ExistingObjectIsDirectory", StatusCode::CONFLICT, "the key names a directory");
        }
        FsErrorKind::Refused(K::QuotaExceeded) => return own(QUOTA_EXCEEDED, StatusCode::FORBIDDEN, error.to_string()),
        FsErrorKind::Refused(K::NoSpace) => {
            return own(VOLUME_FULL, StatusCode::INSUFFICIENT_STORAGE, error.to_string());
        }
        FsErrorKind::Refused(K::NameTooLong) => S3ErrorCode::KeyTooLongError,
        FsErrorKind::Refused(K::FileTooLarge) => S3ErrorCode::EntityTooLarge,
        FsErrorKind::Refused(K::XattrTooLarge | K::XattrsFull) => S3ErrorCode::MetadataTooLarge,
        FsErrorKind::Refused(K::Unsupported) => S3ErrorCode::NotImplemented,
        FsErrorKind::Unreadable => S3ErrorCode::InternalError,
        // A session or a leader has changed, or a bucket does not answer. Clients repeat the request.
        _ => S3ErrorCode::ServiceUnavailable,
    };
    if matches!(code, S3ErrorCode::InternalError | S3ErrorCode::ServiceUnavailable) {
        tracing::warn!("a request has failed: {error}");
    }
    S3Error::with_message(code, error.to_string())
}

pub(crate) fn response(error: S3Error) -> s3s::HttpResponse {
    error.to_http_response().unwrap_or_else(|_| {
        let mut response = s3s::HttpResponse::default();
        *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
        response
    })
}

/// Gives an answer the id of its request, which an error also has in its document. Clients show it, and the log has it for the gateway's faults.
pub(crate) fn identify(response: &mut s3s::HttpResponse) {
    let (id, status) = (format!("{:016X}", rand::random::<u64>()), response.status());
    if status.is_client_error() || status.is_server_error() {
        edit_document(response, |text| {
            if status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED {
                tracing::info!(request = id, "{text}");
            }
            text.replacen("</Error>", &format!("<RequestId>{id}</RequestId></Error>"), 1)
        });
    }
    response.headers_mut().insert("x-amz-request-id", id.parse().expect("digits fit into a header"));
}

/// Changes the XML of an answer where the library gives no way to say what it should be.
pub(crate) fn edit_document(response: &mut s3s::HttpResponse, edit: impl FnOnce(&str) -> String) {
    if let Some(bytes) = response.body().bytes() {
        *response.body_mut() = edit(&String::from_utf8_lossy(&bytes)).into();
        response.headers_mut().remove(http::header::CONTENT_LENGTH);
    }
}
