//! The rows of unfinished clones. `apply/clone.rs` changes them.
//!
//! A clone is built below a *holder*: a directory without links, which no entry names and which is no orphan. Its only entry is the top of
//! the copy. So no path leads into the copy, and all its other rows are those of an ordinary tree. The holder's number names the clone.

use crate::key::{self, Key};
use crate::kv::{KvRead, StorageError};
use crate::txn::SharedRead;
use farshore_types::{CloneProgress, Cloner, Ino, JobId, LogIndex, LogTime, SessionId};
use serde::{Deserialize, Serialize};

/// The name of the copy in its holder.
pub(crate) const TOP: &[u8] = b"clone";

/// The row of the job [`JobId::CloneTree`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CloneRow {
    /// `None` once the clone is finished or given up. The job then removes what is left.
    pub session: Option<SessionId>,
    /// The time of the session's last step.
    pub heard: LogTime,
    /// The directory that the copy is meant for.
    pub parent: Ino,
    pub cloner: Cloner,
    /// The group of copies that do not keep their own.
    pub gid: u32,
    /// Whether copied directories inherit the set-group-ID bit from `parent`.
    pub inherits_gid: bool,
    /// The file of which only some chunks are copied.
    pub file: Option<FileCursor>,
    pub progress: CloneProgress,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileCursor {
    pub source: Ino,
    /// The source's version when its first chunk was copied.
    pub version: LogIndex,
    pub copy: Ino,
    /// The next chunk to copy.
    pub chunk: u32,
}

/// A directory whose entries are not all copied yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PendingDirectory {
    pub source: Ino,
    /// Directories between it and the holder.
    pub depth: u32,
    /// The last name that was copied; empty before the first.
    pub after: Vec<u8>,
}

pub(crate) fn pending_all(clone: Ino) -> Key {
    Key::tag(key::CLONE_PENDING_TAG).with(&crate::packed::id(clone.0))
}

/// The key of a [`PendingDirectory`].
pub(crate) fn pending(clone: Ino, copy: Ino) -> Key {
    pending_all(clone).with(&crate::packed::id(copy.0))
}

pub(crate) fn linked_all(clone: Ino) -> Key {
    Key::tag(key::CLONE_LINKED_TAG).with(&crate::packed::id(clone.0))
}

/// The key of the row that names the copy of an inode with several links.
pub(crate) fn linked(clone: Ino, source: Ino) -> Key {
    linked_all(clone).with(&crate::packed::id(source.0))
}

/// Whether the inode holds an unfinished clone. Such a directory has no links, although it has an entry and is no orphan.
pub fn is_clone_holder(kv: &dyn KvRead, ino: Ino) -> Result<bool, StorageError> {
    Ok(kv.bytes(&key::job(JobId::CloneTree(ino)))?.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::{decode, encode};

    #[test]
    fn law_26_the_rows_of_a_clone_have_golden_bytes() {
        let row = CloneRow {
            session: None,
            heard: LogTime(1),
            parent: Ino(2),
            cloner: Cloner::default(),
            gid: 3,
            inherits_gid: true,
            file: Some(FileCursor { source: Ino(4), version: LogIndex(5), copy: Ino(6), chunk: 7 }),
            progress: CloneProgress { clone: Ino(8), inodes: 9, bytes: 10, items: 11, is_complete: false },
        };
        let bytes = [0x10, 0, 1, 2, 0, 0, 0, 0, 0, 3, 1, 1, 4, 5, 6, 7, 8, 9, 10, 11, 0];
        assert_eq!(encode(&row), bytes);
        assert_eq!(decode::<CloneRow>(b"j", &bytes).ok(), Some(row));
        assert_eq!(encode(&PendingDirectory { source: Ino(1), depth: 2, after: vec![3] }), [0x10, 1, 2, 1, 3]);
    }
}
