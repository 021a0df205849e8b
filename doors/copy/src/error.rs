//! The one error of this crate. Its kind tells the run what to do next.

use crate::Entry;
use farshore_types::name::quoted;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The two sides or the options do not go together. Nothing was changed.
    Usage,
    /// The entry was removed after it was listed.
    Gone,
    /// Something else has the entry's name, or that of a directory above it.
    InTheWay,
    /// Another attempt at the entry may succeed.
    Again,
    /// This entry has failed, and the others may succeed.
    Entry,
    /// The other entries would fail as well.
    General,
    /// [`crate::Monitor::stop`] was called.
    Stopped,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub kind: ErrorKind,
    pub message: String,
}

impl Error {
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Error {
        Error { kind, message: message.into() }
    }

    /// Takes the cause and the fix of an operator's error.
    pub(crate) fn of(kind: ErrorKind, error: farshore_control::Error) -> Error {
        Error::new(kind, if error.fix.is_empty() { error.what } else { format!("{}; {}", error.what, error.fix) })
    }

    pub(crate) fn ends_run(&self) -> bool {
        matches!(self.kind, ErrorKind::General | ErrorKind::Stopped)
    }

    pub(crate) fn stopped() -> Error {
        Error::new(ErrorKind::Stopped, "the sync was stopped")
    }

    pub(crate) fn changed(path: &str) -> Error {
        Error::new(ErrorKind::Entry, format!("{path} has changed while it was read; repeat the command"))
    }

    /// `path` is the destination of an entry.
    pub(crate) fn in_the_way(path: &str) -> Error {
        let rule = "a directory has the name of a file, or a file or a symbolic link has that of a directory";
        Error::new(ErrorKind::InTheWay, format!("{path}: {rule}; move that away"))
    }

    pub(crate) fn unsafe_link(link: &Entry) -> Error {
        let what = match &link.target {
            Some(target) => format!("leads by a link to {}, which is excluded or in a private directory", quoted(target)),
            None => "is a link that leads out of the source".to_owned(),
        };
        let fix = "copy the link itself with --links, follow it with --copy-unsafe-links, or exclude it";
        Error::new(ErrorKind::Entry, format!("{} {what}; {fix}", quoted(&link.key)))
    }

    pub(crate) fn behind_link(path: &str) -> Error {
        Error::new(ErrorKind::Entry, format!("{path} lies behind a symbolic link, and nothing is deleted there"))
    }
}

impl From<tokio::task::JoinError> for Error {
    fn from(error: tokio::task::JoinError) -> Error {
        Error::new(ErrorKind::General, error.to_string())
    }
}
