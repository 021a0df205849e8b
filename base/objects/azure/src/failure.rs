//! Classifies the errors of Microsoft's SDK.
//!
//! Errors include only a response's status, code and first message line, because its details may quote a signature.

use azure_core::error::{Error, ErrorKind};
use farshore_objects::remote::{Failure, Refusal, Target, causes, xml_text};

/// Entra ID's code for an application's secret that has expired.
const SECRET_EXPIRED: &str = "AADSTS7000222";

/// `has_expired` says that the request's shared access signature is past its expiry time.
pub(crate) fn of(target: Target<'_>, error: &Error, has_expired: bool) -> Failure {
    match error.kind() {
        ErrorKind::HttpResponse { status, error_code, raw_response } => {
            let text = |element| raw_response.as_ref().map(|raw| xml_text(raw.body(), element)).unwrap_or_default();
            let (status, code, message) = (u16::from(*status), error_code.as_deref().unwrap_or_default(), text("Message"));
            let detail = format!("{status} {code} {message}").trim_end().to_owned();
            match (status, code) {
                (_, "ContainerNotFound" | "ContainerBeingDeleted") => target.no_bucket(),
                (404, "BlobNotFound") => target.no_object(),
                (_, "BlobArchived" | "BlobBeingRehydrated") => target.archived(&detail, "set its tier to Hot, Cool or Cold"),
                (_, "BlobAlreadyExists" | "ConditionNotMet") => Failure::Unmet(target.other(detail)),
                // Any other 412, such as for another client's lease, does not mean that the request's own condition failed.
                (412, _) => Failure::Final(target.other(detail)),
                (401 | 403, _) if has_expired || text("AuthenticationErrorDetail").contains("Signed expiry time") => {
                    target.expired(detail)
                }
                // A wrong key and a wrong clock have the same code.
                (_, "AuthenticationFailed") => target.denied(detail, Refusal::Unspecified),
                // The content was changed on its way.
                (400, _) if code == "Md5Mismatch" || message.contains("MD5") => Failure::Again(target.unreachable(detail)),
                _ => target.status(status, detail),
            }
        }
        ErrorKind::Io | ErrorKind::Connection => target.broken(error),
        ErrorKind::Credential => without_token(target, error),
        _ => Failure::Final(target.other(causes(error))),
    }
}

/// Classifies a failed token request: the issuer either refused it or did not answer.
fn without_token(target: Target<'_>, error: &Error) -> Failure {
    let below = std::iter::successors(Some(error as &dyn std::error::Error), |&cause| cause.source());
    let is_passing = below.filter_map(|cause| cause.downcast_ref::<Error>()).any(|cause| {
        *cause.kind() == ErrorKind::Io || cause.http_status().is_some_and(|status| matches!(u16::from(status), 429 | 500..))
    });
    let detail = causes(error).replace(['\r', '\n'], " ");
    if is_passing {
        target.broken(error)
    } else if detail.contains(SECRET_EXPIRED) {
        target.expired(detail)
    } else {
        target.denied(detail, Refusal::Keys)
    }
}
