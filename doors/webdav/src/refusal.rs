//! An answer that the server gives instead of the library's, with a sentence that says why.

use crate::{Answer, whole};
use farshore_client::{FsError, FsErrorKind};
use farshore_types::ErrorKind;
use http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderValue, StatusCode};

#[derive(Clone, Debug)]
pub(crate) struct Refusal {
    pub status: StatusCode,
    pub why: String,
}

impl Refusal {
    pub fn new(status: StatusCode, why: impl Into<String>) -> Refusal {
        Refusal { status, why: why.into() }
    }

    pub fn bad_request(why: impl Into<String>) -> Refusal {
        Refusal::new(StatusCode::BAD_REQUEST, why)
    }

    pub fn forbidden(why: impl Into<String>) -> Refusal {
        Refusal::new(StatusCode::FORBIDDEN, why)
    }

    /// RFC 4918 has this status for a destination in another part of the same server.
    pub fn between_zones() -> Refusal {
        Refusal::new(StatusCode::BAD_GATEWAY, "this move cannot cross the border of a zone; copy the source, and delete it")
    }

    pub fn into_answer(self) -> Answer {
        let mut answer = Answer::new(whole(self.why + "\n"));
        *answer.status_mut() = self.status;
        let mut set = |name, value| answer.headers_mut().insert(name, HeaderValue::from_static(value));
        set(CONTENT_TYPE, "text/plain; charset=utf-8");
        match self.status {
            StatusCode::UNAUTHORIZED => set(WWW_AUTHENTICATE, "Basic realm=\"Farshore\", charset=\"UTF-8\""),
            StatusCode::SERVICE_UNAVAILABLE => set(RETRY_AFTER, "1"),
            _ => None,
        };
        answer
    }
}

impl From<FsError> for Refusal {
    fn from(error: FsError) -> Refusal {
        use ErrorKind as K;
        let status = match error.kind {
            FsErrorKind::AcrossZones => return Refusal::between_zones(),
            FsErrorKind::Refused(K::Denied | K::ReadOnly | K::NotPermitted | K::Protected) | FsErrorKind::Forbidden => {
                StatusCode::FORBIDDEN
            }
            FsErrorKind::Refused(K::QuotaExceeded | K::NoSpace | K::XattrsFull | K::XattrTooLarge) => {
                StatusCode::INSUFFICIENT_STORAGE
            }
            FsErrorKind::Refused(K::Changed) => StatusCode::PRECONDITION_FAILED,
            FsErrorKind::Refused(K::IsDirectory) => StatusCode::METHOD_NOT_ALLOWED,
            FsErrorKind::Refused(K::NotFound | K::NotDirectory | K::NotEmpty | K::Exists) => StatusCode::CONFLICT,
            FsErrorKind::Refused(K::NameTooLong) => StatusCode::URI_TOO_LONG,
            FsErrorKind::Refused(K::FileTooLarge) => StatusCode::PAYLOAD_TOO_LARGE,
            FsErrorKind::Refused(K::Unsupported) => StatusCode::NOT_IMPLEMENTED,
            FsErrorKind::Unreadable => StatusCode::INTERNAL_SERVER_ERROR,
            // A session or a leader has changed, or a bucket does not answer.
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        if matches!(status, StatusCode::INTERNAL_SERVER_ERROR | StatusCode::SERVICE_UNAVAILABLE) {
            tracing::warn!("a request has failed: {error}");
        }
        Refusal::new(status, error.to_string())
    }
}
