//! The rows of unfinished clones. `apply/clone.rs` changes them.
//!
//! A clone is built below a *holder*: a directory without links, which no entry names and which is no orphan. Its only entry is the top of
//! the copy. So no path leads into the copy, and all its other rows are those of an ordinary tree. The holder's number names the clone.
//!
//! A [`Branch`] has the same rows under the number of its top, but no holder. Its hard links are recorded under its trunk's number, because
//! several parts of one zone can share a file.

use std::collections::BTreeSet;

use crate::anchors::way_above;
use crate::inode::Inode;
use crate::key::{self, Key};
use crate::kv::{KvRead, StorageError};
use crate::parts::{BRANCHES, part_key, prefix, top_row};
use crate::row::{decode, key_id};
use crate::txn::SharedRead;
use farshore_types::zone::{Branch, ZoneId};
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

impl CloneRow {
    /// `inherited` is the group of a destination with the set-group-ID bit.
    pub fn new(
        clone: Ino,
        (session, heard): (Option<SessionId>, LogTime),
        parent: Ino,
        cloner: Cloner,
        inherited: Option<u32>,
    ) -> CloneRow {
        let (gid, inherits_gid) = (inherited.unwrap_or(cloner.gid), inherited.is_some());
        let progress = CloneProgress { clone, inodes: 0, bytes: 0, items: 0, is_complete: false };
        CloneRow { session, heard, parent, cloner, gid, inherits_gid, file: None, progress }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BranchRow {
    pub branch: Branch,
    /// A session with a confined token fills a branch only once the zone above has confirmed it, and has given it its anchors.
    pub is_trusted: bool,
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
    Ok(kv.bytes(&key::job(JobId::CloneTree(ino)))?.is_some() && branch_row(&kv, ino)?.is_none())
}

pub(crate) fn branch_row(shared: &impl SharedRead, top: Ino) -> Result<Option<BranchRow>, StorageError> {
    shared.row(&part_key(BRANCHES, top))
}

/// Whether a clone or a branch is neither kept nor removed yet.
fn is_undecided(shared: &impl SharedRead, clone: Ino) -> Result<bool, StorageError> {
    Ok(shared.bytes(&key::job(JobId::CloneTree(clone)))?.is_some() || branch_row(shared, clone)?.is_some())
}

/// Whether a directory lies in such a clone or branch.
pub fn is_in_clone(kv: &dyn KvRead, directory: Ino) -> Result<bool, StorageError> {
    in_clone(&kv, directory)
}

fn in_clone(shared: &impl SharedRead, directory: Ino) -> Result<bool, StorageError> {
    is_undecided(shared, way_above(shared, directory)?.pop().unwrap_or(directory))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldBranch {
    pub top: Ino,
    pub of: Ino,
    /// The zone of its junction.
    pub above: ZoneId,
}

/// The first `limit` branches of this zone.
pub fn held_branches(kv: &dyn KvRead, limit: usize) -> Result<Vec<HeldBranch>, StorageError> {
    let mut found = Vec::new();
    for row in SharedRead::rows(&kv, &prefix(BRANCHES), &prefix(BRANCHES).end())?.take(limit) {
        let (key, value) = row?;
        let (top, BranchRow { branch, .. }) = (Ino(key_id(key, 2)?), decode(key, value)?);
        found.extend(top_row(&kv, top)?.map(|row| HeldBranch { top, of: branch.of, above: row.above }));
    }
    Ok(found)
}

/// In the zone above a branch: whether it is to be kept; `None` while that can change.
pub fn branch_fate(kv: &dyn KvRead, branch: &HeldBranch) -> Result<Option<bool>, StorageError> {
    (!is_undecided(&kv, branch.of)?).then(|| crate::has_junction(kv, branch.top)).transpose()
}

/// The inodes that must stay in this zone for its unfinished clones.
#[derive(Default)]
pub(crate) struct InUse {
    trunks: BTreeSet<Ino>,
    /// The destinations, and the sources that are partly copied.
    inos: BTreeSet<Ino>,
}

impl InUse {
    pub fn read(shared: &impl SharedRead) -> Result<InUse, StorageError> {
        let (mut used, pending) = (InUse::default(), Key::tag(key::CLONE_PENDING_TAG));
        let [first, last] = [0, u64::MAX].map(|ino| key::job(JobId::CloneTree(Ino(ino))));
        for row in shared.rows(&first, &last)? {
            let CloneRow { parent, file, progress, .. } = row.and_then(|(key, value)| decode(key, value))?;
            used.trunks.insert(progress.clone);
            used.inos.extend(file.map(|file| file.source).into_iter().chain([parent]));
        }
        for row in shared.rows(&prefix(BRANCHES), &prefix(BRANCHES).end())? {
            used.trunks.insert(row.and_then(|(key, value)| decode::<BranchRow>(key, value))?.branch.trunk);
        }
        for row in shared.rows(&pending, &pending.end())? {
            used.inos.insert(row.and_then(|(key, value)| decode::<PendingDirectory>(key, value))?.source);
        }
        Ok(used)
    }

    /// The copies stay too, and so does a copied file whose other names may follow.
    pub fn contains(&self, shared: &impl SharedRead, ino: Ino, inode: &Inode) -> Result<bool, StorageError> {
        for trunk in self.trunks.iter().filter(|_| inode.nlink > 1) {
            if shared.bytes(&linked(*trunk, ino))?.is_some() {
                return Ok(true);
            }
        }
        Ok(self.inos.contains(&ino) || (!self.trunks.is_empty() && inode.is_directory() && in_clone(shared, ino)?))
    }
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
