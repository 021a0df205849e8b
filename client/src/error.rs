//! Errors of file system operations, and the errno value of each.

use farshore_types::ErrorKind;
use std::fmt;

/// Why an operation failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FsErrorKind {
    /// The cluster refused the operation, or the client did for the same reason.
    Refused(ErrorKind),
    /// The permissions of a file do not allow it to the user for whom a server acts.
    Forbidden,
    /// No answer arrived in time. The operation may or may not have taken effect (law 10).
    Unknown,
    /// No bucket gives a block of the file. The log names the file and the block.
    Unreadable,
    /// The handle was not opened for this operation, or was already released.
    BadHandle,
    /// The client was shut down.
    Closed,
    /// The lock would not exclude those whom it is meant to exclude. The context says why.
    LockRefused,
    /// A rename, a link or a clone was refused because it would span zones (`EXDEV`). A copy does work.
    AcrossZones,
}

/// A failed operation of the file system.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{context}{}", Reason(self.kind))]
pub struct FsError {
    pub kind: FsErrorKind,
    /// The operation that failed, for messages.
    pub context: String,
}

/// What follows the context in the message.
struct Reason(FsErrorKind);

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason: &dyn fmt::Display = match &self.0 {
            FsErrorKind::AcrossZones => return f.write_str(" across the border of a zone: only a copy can cross it"),
            FsErrorKind::Refused(kind) => kind,
            FsErrorKind::Forbidden => &"the key's user lacks this right",
            FsErrorKind::Unknown => &"no answer in time; the operation may or may not have taken effect",
            FsErrorKind::Unreadable => &ErrorKind::Io,
            FsErrorKind::BadHandle => &"the handle is not open for this operation",
            FsErrorKind::Closed => &"the client was shut down",
            FsErrorKind::LockRefused => &"the lock is refused",
        };
        write!(f, ": {reason}")
    }
}

impl FsError {
    pub fn new(kind: FsErrorKind, context: impl Into<String>) -> FsError {
        FsError { kind, context: context.into() }
    }

    pub fn refused(kind: ErrorKind, context: impl Into<String>) -> FsError {
        FsError::new(FsErrorKind::Refused(kind), context)
    }

    pub(crate) fn across_zones(context: String) -> FsError {
        FsError::new(FsErrorKind::AcrossZones, context)
    }

    /// Whether its kind is [`FsErrorKind::AcrossZones`].
    pub fn crosses_zones(&self) -> bool {
        self.kind == FsErrorKind::AcrossZones
    }

    pub(crate) fn io(context: impl Into<String>) -> FsError {
        FsError::refused(ErrorKind::Io, context)
    }

    pub(crate) fn of_op(error: OpError, context: impl Into<String>) -> FsError {
        let kind = match error {
            OpError::Refused(kind) => FsErrorKind::Refused(kind),
            OpError::Unknown => FsErrorKind::Unknown,
            OpError::SessionLost => FsErrorKind::Refused(ErrorKind::SessionLost),
            OpError::Denied => FsErrorKind::Refused(ErrorKind::Denied),
            OpError::Closed => FsErrorKind::Closed,
        };
        FsError::new(kind, context)
    }

    /// Whether the operation was refused with this kind of error.
    pub fn is(&self, kind: ErrorKind) -> bool {
        self.kind == FsErrorKind::Refused(kind)
    }

    /// Whether the name or the inode does not exist any more.
    pub fn is_gone(&self) -> bool {
        self.is(ErrorKind::NotFound) || self.is(ErrorKind::Stale)
    }

    /// Whether the error says that a name, or the directory in which it was looked for, is not there.
    #[doc(hidden)]
    pub fn is_missing(&self) -> bool {
        [ErrorKind::NotFound, ErrorKind::Stale, ErrorKind::NotDirectory].into_iter().any(|kind| self.is(kind))
    }

    /// Whether the error concerns the client or the whole volume, so that work on other files would fail as well.
    pub fn is_general(&self) -> bool {
        match self.kind {
            FsErrorKind::Unknown | FsErrorKind::Closed => true,
            FsErrorKind::Refused(kind) => matches!(
                kind,
                ErrorKind::ReadOnly | ErrorKind::NoSpace | ErrorKind::Unavailable | ErrorKind::NotLeader | ErrorKind::Fenced
            ),
            _ => false,
        }
    }

    /// The errno value for the kernel.
    pub fn errno(&self) -> i32 {
        match self.kind {
            FsErrorKind::AcrossZones => libc::EXDEV,
            FsErrorKind::Refused(kind) => errno_of(kind),
            FsErrorKind::Unknown | FsErrorKind::Unreadable => libc::EIO,
            FsErrorKind::Forbidden => libc::EACCES,
            FsErrorKind::BadHandle => libc::EBADF,
            FsErrorKind::Closed => libc::ESHUTDOWN,
            FsErrorKind::LockRefused => libc::ENOLCK,
        }
    }
}

/// Why a call on a path or an open file has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Cause {
    /// The volume has refused the operation, or has not answered.
    #[error(transparent)]
    Volume(#[from] FsError),
    /// The permission bits do not let the caller do what the text says (`EACCES`).
    #[error("permission denied: the caller may not {0}")]
    PermissionDenied(&'static str),
    /// The caller does not own the file, or is not root (`EPERM`). The text is the rule.
    #[error("operation not permitted: {0}")]
    NotPermitted(&'static str),
    /// The path has too many symbolic links, or a loop of them (`ELOOP`).
    #[error("too many symbolic links on the way")]
    TooManyLinks,
}

impl Cause {
    /// The errno value that a program would get from a mount.
    pub fn errno(&self) -> i32 {
        match self {
            Cause::Volume(error) => error.errno(),
            Cause::PermissionDenied(_) => libc::EACCES,
            Cause::NotPermitted(_) => libc::EPERM,
            Cause::TooManyLinks => libc::ELOOP,
        }
    }
}

/// The name of an errno value that this crate returns, for the labels of metrics.
pub(crate) fn errno_name(errno: i32) -> &'static str {
    macro_rules! names {
        ($($name:ident)*) => {
            match errno {
                $(libc::$name => stringify!($name),)*
                _ => "other",
            }
        };
    }
    names!(
        EACCES EAGAIN EBADF EBUSY EEXIST EFBIG EINTR EINVAL EIO EISDIR ELOOP EMLINK ENAMETOOLONG ENFILE ENOENT ENOLCK ENOMEM ENOSPC ENOSYS ENOTDIR
        ENOTEMPTY ENOTTY EOPNOTSUPP EPERM EROFS ESHUTDOWN ESTALE E2BIG ENODATA ERANGE EXDEV EDQUOT
    )
}

fn errno_of(kind: ErrorKind) -> i32 {
    match kind {
        ErrorKind::NotFound => libc::ENOENT,
        ErrorKind::Exists => libc::EEXIST,
        ErrorKind::NotDirectory => libc::ENOTDIR,
        ErrorKind::IsDirectory => libc::EISDIR,
        ErrorKind::NotEmpty => libc::ENOTEMPTY,
        ErrorKind::InvalidArgument => libc::EINVAL,
        ErrorKind::NameTooLong => libc::ENAMETOOLONG,
        ErrorKind::TooManyLinks => libc::EMLINK,
        ErrorKind::TooManyLocks => libc::ENOLCK,
        ErrorKind::NotPermitted | ErrorKind::Protected => libc::EPERM,
        ErrorKind::NoXattr => libc::ENODATA,
        ErrorKind::XattrTooLarge => libc::E2BIG,
        ErrorKind::Denied => libc::EACCES,
        ErrorKind::FileTooLarge => libc::EFBIG,
        ErrorKind::ReadOnly => libc::EROFS,
        // `Changed` is an answer to staged data, which no program waits for.
        ErrorKind::Stale | ErrorKind::Changed => libc::ESTALE,
        ErrorKind::NoSpace | ErrorKind::XattrsFull => libc::ENOSPC,
        ErrorKind::QuotaExceeded => libc::EDQUOT,
        ErrorKind::Unsupported => libc::EOPNOTSUPP,
        // `Leased`: another client still held a lease on the directory at the caller's deadline.
        ErrorKind::Busy | ErrorKind::Leased => libc::EBUSY,
        // The session retried until its deadline. A program sees an error of the device.
        ErrorKind::Unavailable | ErrorKind::NotLeader => libc::EIO,
        // The outcome may be unknown, so the caller must check the file itself (law 10).
        ErrorKind::SliceConflict
        | ErrorKind::SliceOfOlderEpoch
        | ErrorKind::SessionLost
        | ErrorKind::SequenceGap
        | ErrorKind::Fenced
        | ErrorKind::Io => libc::EIO,
    }
}

/// Why an operation or a query failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpError {
    #[error("refused: {0}")]
    Refused(ErrorKind),
    #[error("no answer in time; the operation may or may not have taken effect")]
    Unknown,
    #[error("the session ended before the answer; the operation may or may not have taken effect")]
    SessionLost,
    #[error("the token is not valid; the operation may or may not have taken effect")]
    Denied,
    #[error("the client was shut down")]
    Closed,
}

/// Why a client could not start.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("the configuration names no metadata node for {what}; add one to the topology")]
    NoNodes { what: String },
    #[error("no bucket is declared for region `{region}`; declared are {known}")]
    NoBucket { region: String, known: String },
    #[error("{volume}: no metadata leader answered within {seconds} s; the last node said: {last}")]
    NoLeader { volume: String, seconds: u64, last: String },
    #[error("{volume}: the cluster refused this client: {text}")]
    Refused { volume: String, text: String },
    #[error("the bucket {url} could not be opened: {source}")]
    Bucket { url: String, source: farshore_objects::BucketError },
    #[error("the bucket {url} carries no identity of volume `{volume}` ({detail}); format the volume, or check the URL")]
    NoIdentity { url: String, volume: String, detail: String },
    #[error("the bucket {url} belongs to another volume: its identity says {theirs}, this is {ours}; check the URL")]
    WrongVolume { url: String, theirs: String, ours: String },
    #[error(
        "the bucket {url} is not the current one of region `{region}`: {detail}; check the URL, or replace the region's bucket"
    )]
    WrongIncarnation { url: String, region: String, detail: String },
    #[error("the cache directory {path} cannot be used: {source}")]
    Cache { path: String, source: std::io::Error },
    #[error("{volume}: {source}")]
    Key { volume: String, source: farshore_codec::KeyError },
    #[error("cannot join the cache group `{}`: {why}", .name.escape_debug())]
    CacheGroup { name: String, why: String },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_says_what_was_done_and_why_it_failed() {
        let error = FsError::refused(ErrorKind::ReadOnly, "make `a`");
        assert_eq!(error.errno(), libc::EROFS);
        assert_eq!(error.to_string(), "make `a`: the volume is read-only here");
        let lost = FsError::of_op(OpError::SessionLost, "rename");
        assert_eq!(lost.errno(), libc::EIO, "in doubt is EIO, never success and never a retry");
        let across = FsError::across_zones("rename `a`".to_owned());
        assert_eq!(across.errno(), libc::EXDEV);
        assert_eq!(across.to_string(), "rename `a` across the border of a zone: only a copy can cross it");
    }
}
