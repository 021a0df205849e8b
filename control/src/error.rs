//! The error of every operation: a kind for programs, and a cause with its fix for people (law 30).

use farshore_client::AccessError;
use farshore_types::name::quoted;
use farshore_types::topology::TopologyError;
use farshore_wire::admin_client::AdminError;
use farshore_wire::tls::CLOCK_IS_BEHIND;
use std::fmt;
use std::os::unix::ffi::OsStrExt;

/// The name of the operator's token file in a deployment's directory.
pub const OPERATOR: &str = "operator.token";
/// The advice when no cluster answers.
pub(crate) const IS_IT_UP: &str = "see `farshore status`; is the deployment up (`farshore up`), and is this its topology?";
/// The advice when a further zone has no leader in a region.
pub(crate) const IS_SET_LOST: &str = "start its nodes with their directories; if those are lost, see runbooks/set-lost.md";

/// What a caller can do about an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The request or the topology is wrong, whatever state the deployment is in.
    Invalid,
    /// The present state does not allow the request, for example because it would lose data.
    Refused,
    /// A cluster or a bucket that is needed does not answer. The same call may succeed later.
    Unavailable,
    /// A wait has reached its bound. What was begun goes on, and the same call waits for it again.
    TimedOut,
    /// A file of this machine cannot be read or written.
    Io,
    /// Any other failure.
    Failed,
}

/// Why an operation has not succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    pub kind: ErrorKind,
    /// The cause, in one sentence. It may contain text of the volume's users.
    pub what: String,
    /// What an operator can do about it, in any number of lines.
    pub fix: String,
}

impl Error {
    pub fn new(kind: ErrorKind, what: impl Into<String>, fix: impl Into<String>) -> Error {
        Error { kind, what: what.into(), fix: fix.into() }
    }

    pub fn invalid(what: impl Into<String>, fix: impl Into<String>) -> Error {
        Error::new(ErrorKind::Invalid, what, fix)
    }

    pub fn refused(what: impl Into<String>, fix: impl Into<String>) -> Error {
        Error::new(ErrorKind::Refused, what, fix)
    }

    pub fn unavailable(what: impl Into<String>, fix: impl Into<String>) -> Error {
        Error::new(ErrorKind::Unavailable, what, fix)
    }

    pub fn timed_out(what: impl Into<String>, fix: impl Into<String>) -> Error {
        Error::new(ErrorKind::TimedOut, what, fix)
    }

    pub fn failed(what: impl Into<String>, fix: impl Into<String>) -> Error {
        Error::new(ErrorKind::Failed, what, fix)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)?;
        self.fix.lines().try_for_each(|line| write!(f, "\n  {line}"))
    }
}

impl std::error::Error for Error {}

impl From<TopologyError> for Error {
    fn from(error: TopologyError) -> Error {
        Error::invalid(error.what(), error.mend)
    }
}

impl From<AdminError> for Error {
    fn from(error: AdminError) -> Error {
        let what = error.to_string();
        match error {
            AdminError::Failed { .. } => Error::refused(what, ""),
            AdminError::Malformed { .. } => Error::failed(what, "`farshore status` shows all nodes"),
            AdminError::NotYet { .. } => Error::unavailable(what, format!("{IS_IT_UP} If so, repeat the command")),
            _ if error.is_transient() => Error::unavailable(what, IS_IT_UP),
            _ => Error::refused(what, IS_IT_UP),
        }
    }
}

impl From<AccessError> for Error {
    fn from(error: AccessError) -> Error {
        let (what, fix) = (error.cause(), error.fix());
        match error {
            AccessError::Url { .. } | AccessError::SecretInUrl | AccessError::NoNodes { .. } => Error::invalid(what, fix),
            AccessError::TokenFile { path: None, .. } => Error::failed(
                what,
                "--token and $FARSHORE_TOKEN take the path of the file that `farshore token create` writes, not the token in it",
            ),
            AccessError::TokenFile { path: Some(path), why } if path.ends_with(OPERATOR) && !why.contains(CLOCK_IS_BEHIND) => {
                Error::failed(what, "`farshore certificate client NAME --operator --out DIR` makes a new one")
            }
            _ => Error::failed(what, fix),
        }
    }
}

/// A failed file operation, with its path.
pub fn io_error(doing: &str, path: &std::path::Path, error: &std::io::Error) -> Error {
    io_failed(&format!("{doing} {}", quoted(path.as_os_str().as_bytes())), error)
}

/// A failed operation of the system, for example `start the mount`.
pub fn io_failed(doing: &str, error: &std::io::Error) -> Error {
    let fix = match error.kind() {
        std::io::ErrorKind::PermissionDenied => "change its permissions, or name another path",
        std::io::ErrorKind::StorageFull => "make room on the disk",
        std::io::ErrorKind::NotFound => "is the path right?",
        _ => "",
    };
    Error::new(ErrorKind::Io, format!("cannot {doing}: {error}"), fix)
}
