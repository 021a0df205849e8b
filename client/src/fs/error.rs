//! The error of a call on a path or an open file.

use super::bytes;
use crate::error::{Cause, FsError};
use farshore_types::ErrorKind;
use farshore_types::name::quoted;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// The result of a call on a path or an open file.
pub type Result<T> = std::result::Result<T, Error>;

/// A failed call. It converts into an [`io::Error`] of the same kind and with the same text.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{operation} {}: {cause}", quoted(bytes(.path)))]
pub struct Error {
    pub(super) operation: &'static str,
    pub(super) path: Arc<Path>,
    pub(super) cause: Cause,
}

impl Cause {
    pub(super) fn refused(kind: ErrorKind, context: impl Into<String>) -> Cause {
        Cause::Volume(FsError::refused(kind, context))
    }
}

impl Error {
    /// The name of the method that has failed, such as `create_dir`. The failure is counted under this name.
    pub fn operation(&self) -> &'static str {
        self.operation
    }

    /// The path that the call was about. Of two paths it is the first.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Why the call has failed.
    pub fn cause(&self) -> &Cause {
        &self.cause
    }

    /// The errno value that a program would get from a mount.
    pub fn errno(&self) -> i32 {
        self.cause.errno()
    }

    /// The kind that `std::fs` gives to that errno value.
    pub fn kind(&self) -> io::ErrorKind {
        io::Error::from_raw_os_error(self.errno()).kind()
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> io::Error {
        io::Error::new(error.kind(), error)
    }
}
