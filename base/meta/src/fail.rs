//! Why an operation or a query has failed.

use crate::kv::StorageError;
use farshore_types::ErrorKind;

/// Why an operation failed. A kind becomes the reply; a storage error never does (law 5).
pub(crate) enum Fail {
    Kind(ErrorKind),
    Storage(StorageError),
}

impl From<ErrorKind> for Fail {
    fn from(kind: ErrorKind) -> Self {
        Fail::Kind(kind)
    }
}

impl From<StorageError> for Fail {
    fn from(error: StorageError) -> Self {
        Fail::Storage(error)
    }
}

/// Separates storage errors from the outcome of an operation.
pub(crate) fn outcome<T>(result: Result<T, Fail>) -> Result<Result<T, ErrorKind>, StorageError> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(Fail::Kind(kind)) => Ok(Err(kind)),
        Err(Fail::Storage(error)) => Err(error),
    }
}
