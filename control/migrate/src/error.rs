//! The errors that several parts return (law 30).

use farshore_control::Error;
use farshore_control::internal::io_failed;
use farshore_meta::DumpError;
use farshore_objects::BucketError;
use std::fmt::Display;
use std::io;

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// A dump that is cut, or contradicts itself.
pub(crate) fn malformed(what: impl Display) -> Error {
    Error::invalid(format!("the dump is cut or malformed: {what}"), "write the dump again, while nothing changes the volume")
}

/// A dump that cannot be read from its file.
pub(crate) fn unreadable(error: io::Error) -> Error {
    match error.raw_os_error() {
        Some(_) => io_failed("read the dump", &error),
        None => malformed(error),
    }
}

pub(crate) fn of_export(error: DumpError) -> Error {
    match error {
        DumpError::Io(error) => unreadable(error),
        DumpError::Damaged(what) => malformed(what),
        other => Error::invalid(other.to_string(), "use the program that has written the dump, or a newer one"),
    }
}

/// A failure of the files in which a load or a dump keeps its work.
pub(crate) fn of_work(error: io::Error) -> Error {
    match error.raw_os_error() {
        Some(_) => io_failed("use the files of the unfinished work", &error),
        None => Error::failed(format!("a file of the unfinished work is damaged: {error}"), "remove it, and repeat the command"),
    }
}

pub(crate) fn of_bucket(error: BucketError) -> Error {
    match error.is_transient() {
        true => Error::unavailable(error.to_string(), "repeat the command when the bucket answers; it goes on from here"),
        false => Error::failed(error.to_string(), "`farshore doctor` examines the bucket; then repeat the command"),
    }
}

/// Runs long work with files on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Error::failed(format!("the work has stopped: {error}"), ""))?
}
