//! Turns the client library's errors into exceptions. `OSError` picks its subclass by the errno value.

use farshore_client::{AccessError, ConnectError, fs};
use pyo3::PyErr;
use pyo3::exceptions::{PyConnectionError, PyOSError, PyPermissionError, PyValueError};
use std::ffi::OsString;

/// The exception for a failed call. Its `filename` begins with the volume's name, as the paths of fsspec do.
pub(crate) fn of_call(volume: &str, error: &fs::Error) -> PyErr {
    let mut filename = OsString::from(volume);
    filename.push(error.path());
    PyOSError::new_err((error.errno(), error.cause().to_string(), filename))
}

/// The exception for a failure to connect. It is never `FileNotFoundError`, which callers would take for a missing file of the volume.
pub(crate) fn of_connecting(error: &AccessError) -> PyErr {
    let text = error.to_string();
    match error {
        AccessError::Url { .. }
        | AccessError::SecretInUrl
        | AccessError::NoNodes { .. }
        | AccessError::UnknownRegion { .. }
        | AccessError::Consistency { .. }
        | AccessError::Start(ConnectError::CacheGroup { .. }) => PyValueError::new_err(text),
        AccessError::TokenFile { .. }
        | AccessError::NoToken { .. }
        | AccessError::Credentials { .. }
        | AccessError::Refused { .. }
        | AccessError::Start(ConnectError::Refused { .. } | ConnectError::Key { .. }) => {
            PyPermissionError::new_err((libc::EACCES, text))
        }
        AccessError::Root(cause) if cause.errno() == libc::EACCES => PyPermissionError::new_err((libc::EACCES, text)),
        AccessError::Start(ConnectError::Cache { .. }) => PyOSError::new_err(text),
        _ => PyConnectionError::new_err(text),
    }
}

pub(crate) fn inherited() -> PyErr {
    PyOSError::new_err((libc::EBADF, "another process opened this file for writing before it forked; open the file again"))
}

pub(crate) fn closed() -> PyErr {
    PyValueError::new_err("I/O operation on closed file")
}
