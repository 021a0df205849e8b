//! Turns the failure of an operation on a volume's file into an [`Error`].

use crate::Error;
use farshore_client::{FsError, Volume};
use farshore_types::ErrorKind;

/// The error of a failed operation, with its path as it is to be shown.
pub fn volume_error(path: &str, error: &FsError) -> Error {
    let fix = if error.is(ErrorKind::NotFound) {
        "is the path right? `farshore ls` shows what is there"
    } else if error.is(ErrorKind::ReadOnly) {
        "use a token that may write, and leave --read-only out"
    } else {
        ""
    };
    Error::failed(format!("{path}: {error}"), fix)
}

/// Lets the fix name the quota, if one has caused the error.
pub fn with_quota(failure: Error, volume: &Volume, error: &FsError) -> Error {
    Error { fix: volume.session().quota_refusal(error).unwrap_or(failure.fix), ..failure }
}
