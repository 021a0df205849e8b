//! Error kinds as they travel on the wire. Only `client` maps them to errno.

use serde::{Deserialize, Serialize};

/// Why a request failed.
///
/// The order of the variants is part of the wire format: append, never reorder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum ErrorKind {
    #[error("no such file or directory")]
    NotFound,
    #[error("the name exists already")]
    Exists,
    #[error("not a directory")]
    NotDirectory,
    #[error("is a directory")]
    IsDirectory,
    #[error("the directory is not empty")]
    NotEmpty,
    #[error("invalid argument")]
    InvalidArgument,
    #[error("the name or the link's target is too long")]
    NameTooLong,
    #[error("too many links to one inode")]
    TooManyLinks,
    #[error("operation not permitted on this kind of inode")]
    NotPermitted,
    #[error("the file would be larger than the volume allows")]
    FileTooLarge,
    #[error("the volume is read-only here")]
    ReadOnly,
    #[error("the handle or inode is from a history that was rewound, or was removed")]
    Stale,
    #[error("no space left on the volume")]
    NoSpace,
    #[error("the slice id was committed already, with other content or at another place, or is not the session's any more")]
    SliceConflict,
    #[error("the slice was issued in an older epoch, or uploaded to a bucket that was replaced; upload again under a new id")]
    SliceOfOlderEpoch,
    #[error("the session ended; whether its unanswered requests were applied is unknown")]
    SessionLost,
    #[error("the sequence skips a request; send again from the lowest unanswered one")]
    SequenceGap,
    #[error("this node does not lead; ask the leader")]
    NotLeader,
    #[error("the cluster was fenced by a newer epoch")]
    Fenced,
    #[error("the operation needs a newer version of the cluster")]
    Unsupported,
    #[error("not available now; try again")]
    Unavailable,
    #[error("a limit is reached; try again later")]
    Busy,
    #[error("input or output error")]
    Io,
    #[error("another client holds a lease on the directory; recall the lease and try again")]
    Leased,
    #[error("the file was changed meanwhile")]
    Changed,
    #[error("the token does not allow this, or is not valid any more")]
    Denied,
    #[error("the file has too many locks, or the client has locks on too many files")]
    TooManyLocks,
    #[error("no such extended attribute")]
    NoXattr,
    #[error("the value is too long: an extended attribute has at most 64 KiB, and an ACL 511 entries")]
    XattrTooLarge,
    #[error("an inode has at most 256 extended attributes, with 256 KiB in all; remove some")]
    XattrsFull,
    #[error("the file or its directory is immutable or append-only; `chattr -ia` allows changes again")]
    Protected,
    #[error("a quota is full; remove files, or raise it with `farshore quota set`")]
    QuotaExceeded,
}

impl ErrorKind {
    /// Whether the same request may succeed if it is sent again unchanged.
    pub fn is_retryable(self) -> bool {
        matches!(self, ErrorKind::NotLeader | ErrorKind::Unavailable | ErrorKind::Busy | ErrorKind::SequenceGap)
    }
}
