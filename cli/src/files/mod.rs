//! The file system without a mount: paths `VOLUME:/PATH`, and the tree walks of `ls`, `cat`, `cp`, `rm` and `stat`.
//!
//! One entry that cannot be handled never ends the work on the others: [`Tally`] prints its error and counts it.

pub mod copy;
mod local;
mod path;
mod tally;
mod volume;
mod xattrs;

pub use farshore_control::drafts::Drafts;
pub use local::{LocalTree, OutputFile, about as about_local, base_name, copy_to_sink, standard};
pub use path::{Remote, is_remote, parent_of, parse, remove, resolve, resolve_followed};
pub use tally::Tally;
pub use volume::{InodePath, VolumeTree};

use crate::error::{CliError, io_error};
use farshore_client::FsError;
use farshore_client::paths::PathError;
use farshore_types::name::quoted;
use std::io;
use std::path::Path;

/// Files copied at once.
const FILES_AT_ONCE: usize = 32;
/// Bytes moved by one read or write.
const IO_SIZE: usize = 4 << 20;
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

    pub fn on_machine(doing: &str, path: &Path, error: &io::Error) -> Failure {
        use io::ErrorKind::{QuotaExceeded, ReadOnlyFilesystem, StorageFull};
        let general = matches!(error.kind(), StorageFull | QuotaExceeded | ReadOnlyFilesystem);
        Failure { error: io_error(doing, path, error), general }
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
    farshore_control::volume_error(path, error).into()
}
