//! Errors of the log.
//!
//! A failed group of operations answers many callers, so the error is `Clone` and keeps the operating system's error as text.

use farshore_types::{GroupId, RaftIndex};
use std::io;
use std::path::{Path, PathBuf};

/// Why the log refused an operation or failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogError {
    /// The disk is full. The failed request is not visible, and flushed entries are intact. The operator frees space and
    /// restarts the node.
    #[error("no space left on the disk for the log at {path}: free space or add disk, then restart the node")]
    NoSpace { path: PathBuf },
    /// An I/O error while opening, listing or reading. No written data is in doubt.
    #[error("cannot {action} {path}: {cause}")]
    Io { action: &'static str, path: PathBuf, cause: String },
    /// A write or flush failed: the bytes written since the last flush may be lost, and a retry cannot find out (law 24).
    #[error("the log is poisoned: {cause}; everything after the last flushed entry must be fetched again")]
    Poisoned { cause: String },
    /// Damage inside the log, found when it was opened or read (law 24).
    #[error("{DAMAGED} {segment} at byte {offset}: entries from {index} on are not trusted")]
    Damaged { segment: PathBuf, offset: u64, index: RaftIndex },
    /// An append that does not continue the log.
    #[error("append at {got}, but the log continues at {expected}")]
    NotNext { expected: RaftIndex, got: RaftIndex },
    /// A truncation below the purged index.
    #[error("cannot cut the log at {from}: it is purged below {first}")]
    BelowPurged { from: RaftIndex, first: RaftIndex },
    /// An entry or a batch larger than its bound (law 27).
    #[error("{bytes} bytes exceed the limit of {max}")]
    TooLarge { bytes: u64, max: u64 },
    /// A file that belongs to another group.
    #[error("{path} belongs to group {found}, not to {expected}")]
    OtherGroup { path: PathBuf, found: GroupId, expected: GroupId },
    /// A file with an unknown format version.
    #[error("{path} has format version {found}; this program reads version {known}")]
    UnknownVersion { path: PathBuf, found: u16, known: u16 },
    /// An option out of its range.
    #[error("option {name} is {value}: it must be {rule}")]
    BadOption { name: &'static str, value: u64, rule: &'static str },
    /// The record of an earlier failure cannot be read or written.
    #[error("cannot read or write the log's failure mark: {cause}")]
    Mark { cause: String },
    /// The writer has stopped.
    #[error("the log is closed")]
    Closed,
}

const DAMAGED: &str = "the log is damaged in";

impl LogError {
    /// Whether a node has stopped for [`LogError::Damaged`]. Consensus passes a cause on only as text.
    pub fn is_damage(reason: &str) -> bool {
        reason.contains(DAMAGED)
    }

    /// Converts an error of the operating system. A full disk becomes [`LogError::NoSpace`].
    pub(crate) fn io(action: &'static str, path: &Path, error: &io::Error) -> LogError {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => LogError::NoSpace { path: path.to_owned() },
            _ => LogError::Io { action, path: path.to_owned(), cause: error.to_string() },
        }
    }
}
