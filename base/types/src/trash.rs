//! The vocabulary of the trash: its names, its hours, and its entries as operators see them (decision 0123).

use crate::{Ino, LogTime, MAX_NAME, NodeKind, Timestamp, rfc3339};
use serde::{Deserialize, Serialize};

/// The names in the root that lead to the trash, and to the snapshots. The second of each does if the root has an entry with the first.
pub const TRASH_NAMES: [&str; 2] = [".trash", ".farshore-trash"];
pub const SNAPSHOTS_NAMES: [&str; 2] = [".snapshots", ".farshore-snapshots"];

/// Whether a lookup of this name in the root may succeed although no listing has it.
pub fn is_reserved_name(name: &[u8]) -> bool {
    TRASH_NAMES.iter().chain(&SNAPSHOTS_NAMES).any(|reserved| reserved.as_bytes() == name)
}

/// The directory in which gateways keep the parts of multipart uploads, each upload in a directory of its own.
pub const UPLOADS_NAME: &[u8] = b".farshore-uploads";
/// The extended attribute of an upload's directory. It also shows an upload to a zone that does not have the name above it.
#[doc(hidden)]
pub const UPLOAD_XATTR: &[u8] = b"user.s3.upload";
/// The version from which on uploads and their parts do not go to the trash.
pub const UPLOADS_SKIP_SINCE: u32 = 3;
/// How the name of an unfinished copy begins. From the same version on, such a file does not go to the trash either.
#[doc(hidden)]
pub const DRAFT_PREFIX: &str = ".farshore-cp-";

/// The version that introduced the trash.
pub const TRASH_SINCE: u32 = 2;
/// The version from which on the trash remembers the removed names of files that have others.
pub const REMOVED_LINKS_SINCE: u32 = 3;
/// The version from which on chosen entries of the trash can be evicted.
pub const EVICTIONS_SINCE: u32 = 3;
/// The `trash_days` of a new volume whose topology has no such key.
pub const DEFAULT_TRASH_DAYS: u32 = 1;
/// The highest `trash_days`, inclusive.
pub const MAX_TRASH_DAYS: u32 = 3650;
/// An hour in microseconds.
pub const HOUR_US: u64 = 3_600_000_000;

/// The first moment of the hour in which `time` lies.
pub fn hour_of(time: LogTime) -> LogTime {
    LogTime(time.0 - time.0 % HOUR_US)
}

/// The name of the directory for what is removed at `time`, in UTC: `2026-11-20-14`.
pub fn hour_name(time: LogTime) -> String {
    rfc3339(time.0).split(':').next().unwrap_or_default().replace('T', "-")
}

/// The name in the trash of an inode that was `name` in the directory `parent`. The ids make it unique, also if it is cut.
pub fn name_in_trash(parent: Ino, ino: Ino, name: &[u8]) -> Vec<u8> {
    let mut listed = format!("{}-{}-", parent.0, ino.0).into_bytes();
    listed.extend_from_slice(name);
    listed.truncate(MAX_NAME);
    listed
}

/// A position in the trash, whose entries are in the order of their removal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashCursor {
    pub time: LogTime,
    pub ino: Ino,
}

/// A removed inode.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashEntry {
    pub ino: Ino,
    pub kind: NodeKind,
    /// The length of a file; 0 for other kinds.
    pub size: u64,
    /// Its owner when it was removed.
    pub uid: u32,
    pub removed: LogTime,
    /// The directory of the trash in which it lies, as [`name_in_trash`].
    pub bin: Ino,
    /// The directory that it was removed from.
    pub parent: Ino,
    /// The name that it had there.
    pub name: Vec<u8>,
    /// The path that a restore gives it. `None` if a directory on the way is gone for good. A path of more than 1 MiB is cut there.
    pub path: Option<Vec<u8>>,
}

/// Some entries of the trash, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashPage {
    /// The name under which the root shows the trash.
    pub top: String,
    pub entries: Vec<TrashEntry>,
    /// Where the next page begins (inclusive); `None` after the last one.
    pub next: Option<TrashCursor>,
    /// Whether the trash is being emptied.
    pub is_emptying: bool,
    /// The directories that the search for a path has passed; `None` if the page is one of the whole trash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reached: Option<Reached>,
}

/// Directories that lie or lay on a path or below it, each with the number of the path's names that lead to it. Any zone may have entries of
/// such a directory, or have them in its trash. So each zone's search goes on from what the others have reached.
pub type Reached = std::collections::BTreeSet<(Ino, usize)>;

/// A name that was removed while its inode had another one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedLink {
    /// It lies in no `bin`.
    pub entry: TrashEntry,
    /// The `ctime` that the removal gave the inode.
    pub changed: Timestamp,
}

/// The last nanosecond of a microsecond. The cluster's own times are whole microseconds.
const MARK_NANOS: u32 = 999;

/// The access time by which a client marks a directory that it removes: entries that were removed up to `time` had left the directory
/// before its removal began (decision 0123).
pub fn removal_mark(time: LogTime) -> Timestamp {
    let whole = Timestamp::from_log_time(time);
    Timestamp { nanos: whole.nanos + MARK_NANOS, ..whole }
}

/// Whether a directory's access time is a [`removal_mark`].
pub fn is_removal_mark(atime: Timestamp) -> bool {
    atime.nanos % (MARK_NANOS + 1) == MARK_NANOS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_lies_between_two_times_of_the_cluster_and_is_neither() {
        let (before, after) = (LogTime(1_999_999), LogTime(2_000_000));
        let [before, mark, after] = [Timestamp::from_log_time(before), removal_mark(before), Timestamp::from_log_time(after)];
        assert!(before < mark && mark < after);
        assert_eq!([before, mark, after].map(is_removal_mark), [false, true, false]);
    }

    #[test]
    fn an_hour_is_named_in_utc_and_a_long_name_is_cut_behind_its_numbers() {
        let time = LogTime(1_795_183_351_000_000);
        assert_eq!((hour_name(time).as_str(), rfc3339(hour_of(time).0).as_str()), ("2026-11-20-14", "2026-11-20T14:00:00Z"));
        let long = name_in_trash(Ino(1), Ino(27), &[b'x'; MAX_NAME]);
        assert!(long.len() == MAX_NAME && long.starts_with(b"1-27-x"));
    }
}
