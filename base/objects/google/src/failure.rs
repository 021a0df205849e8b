//! Classifies the errors of Google's SDK, from both of its transports.

use farshore_objects::remote::{Failure, Refusal, Target, causes};
use google_cloud_gax::error::rpc::Code;
use google_cloud_gax::error::{CredentialsError, Error};
use std::error::Error as _;

/// Most characters of a service's message that an error includes. A proxy may answer with a whole page.
const MESSAGE_MAX: usize = 400;

pub(crate) fn failed(target: Target<'_>) -> impl Fn(Error) -> Failure {
    move |error| match error.http_status_code().or(error.status().map(|status| http_status(status.code))) {
        Some(status) => answered(target, status, &error),
        None if error.is_authentication() && !may_get_token(&error) => target.denied(causes(&error), Refusal::Keys),
        None if error.is_binding() => Failure::Final(target.other(causes(&error))),
        None => target.broken(&error),
    }
}

fn may_get_token(error: &Error) -> bool {
    error.source().and_then(|cause| cause.downcast_ref()).is_some_and(CredentialsError::is_transient)
}

fn answered(target: Target<'_>, status: u16, error: &Error) -> Failure {
    // A download that fails answers with plain text.
    let plain = error.http_payload().map(|text| String::from_utf8_lossy(text)).unwrap_or_default();
    let message = error.status().map_or(&*plain, |status| &status.message);
    let detail = format!("{status} {}", message.chars().take(MESSAGE_MAX).collect::<String>());
    // Google has no codes for these cases, so the message decides.
    let says = |words| message.to_lowercase().contains(words);
    match status {
        404 if says("bucket does not exist") => target.no_bucket(),
        404 if says("no such object") || is_from_google(error) => target.no_object(),
        // A policy of the organisation has refused the request, whatever its own condition is.
        412 if says("constraint") => Failure::Final(target.other(detail)),
        // The content was changed on its way.
        400 if says("crc32c") => Failure::Again(target.unreachable(detail)),
        _ => target.status(status, detail),
    }
}

/// Whether an answer has Google's form of an error, or the header that Google's content servers add.
fn is_from_google(error: &Error) -> bool {
    error.status().is_some() || error.http_headers().is_some_and(|headers| headers.contains_key("x-guploader-uploadid"))
}

/// The HTTP status that means the same as a code of gRPC.
fn http_status(code: Code) -> u16 {
    match code {
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::FailedPrecondition => 412,
        Code::ResourceExhausted => 429,
        Code::Aborted | Code::Cancelled | Code::DeadlineExceeded | Code::Internal | Code::Unknown => 500,
        Code::Unavailable => 503,
        _ => 400,
    }
}
