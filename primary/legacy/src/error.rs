//! Why a conversion stopped. None of these errors leaves a file of the release changed.

use farshore_meta::kv::StorageError;
use std::fmt::Display;
use std::path::Path;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Files of the release are missing or damaged. Those of another node may still do.
    #[error("{0}")]
    Unreadable(String),
    /// New files could not be written, usually because the disk is full.
    #[error("{0}")]
    Unwritable(String),
    /// The converted state differs from the original.
    #[error("the converted state is wrong: {0}")]
    Mismatch(String),
}

impl Error {
    pub(crate) fn unreadable(path: &Path, why: impl Display) -> Error {
        Error::Unreadable(format!("{}: {why}", path.display()))
    }

    pub(crate) fn unwritable(path: &Path, why: impl Display) -> Error {
        Error::Unwritable(format!("cannot write {}: {why}", path.display()))
    }
}

impl From<StorageError> for Error {
    fn from(error: StorageError) -> Error {
        match error {
            StorageError::Backend(_) => Error::Unwritable(error.to_string()),
            StorageError::Damaged { .. } | StorageError::Corrupt(_) => Error::Unreadable(error.to_string()),
        }
    }
}
