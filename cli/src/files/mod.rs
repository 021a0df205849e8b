//! The file system without a mount: paths `VOLUME:/PATH`, and what `ls`, `cat`, `cp`, `rm` and `stat` share.
//!
//! One entry that cannot be handled never ends the work on the others: [`Tally`] prints its error and counts it.

mod path;
mod streams;
mod tally;

pub use farshore_control::internal::drafts::Drafts;
pub use path::{Remote, is_remote, parent_of, parse, remove, resolve, resolve_followed};
pub use streams::{OutputFile, stdin};
pub use tally::Tally;

use crate::error::CliError;
use farshore_client::FsError;
use farshore_client::internal::paths::PathError;
use farshore_types::name::quoted;

/// Directory entries asked for at once.
pub const ENTRIES_AT_ONCE: u32 = 1000;

/// Why an entry could not be handled.
#[derive(Debug)]
pub struct Failure {
    pub error: CliError,
    /// Whether the cause concerns all entries, so that the work on the others would fail as well.
    pub general: bool,
}

impl Failure {
    pub fn in_volume(path: &[u8], error: &FsError) -> Failure {
        Failure { error: failed(&quoted(path), error), general: error.is_general() }
    }
}

impl From<CliError> for Failure {
    fn from(error: CliError) -> Failure {
        Failure { error, general: false }
    }
}

impl From<Failure> for CliError {
    fn from(failure: Failure) -> CliError {
        failure.error
    }
}

impl From<farshore_treesync::Error> for Failure {
    fn from(error: farshore_treesync::Error) -> Failure {
        Failure { general: error.kind == farshore_treesync::ErrorKind::General, error: CliError::failed(error.message, "") }
    }
}

impl From<PathError> for Failure {
    fn from(error: PathError) -> Failure {
        match error {
            PathError::Volume { path, source } => Failure::in_volume(&path, &source),
            other => CliError::failed(other.to_string(), "").into(),
        }
    }
}

/// The error of a failed operation, with its path as it is to be shown.
pub fn failed(path: &str, error: &FsError) -> CliError {
    farshore_control::internal::volume_error(path, error).into()
}
