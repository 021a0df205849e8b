//! The names that were removed while their inodes had others (decision 0123). Such an inode does not go to the trash, so a row remembers
//! the name for as long as the trash would have kept it. `apply/removed_links.rs` changes the rows.

use crate::inode::Inode;
use crate::key::{self, Key};
use crate::kv::{KvRead, StorageError};
use crate::row::{decode, key_id, key_number};
use crate::trash::find_paths;
use crate::txn::SharedRead;
use farshore_types::trash::{RemovedLink, TrashCursor, TrashEntry};
use farshore_types::{Ino, LogTime, NodeKind, Timestamp};
use serde::{Deserialize, Serialize};

/// A page ends with the next inode after so many rows.
const PAGE: usize = 1024;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LinkRow {
    pub parent: Ino,
    #[serde(with = "serde_bytes")]
    pub name: Vec<u8>,
    /// The `ctime` that the removal gave the inode.
    pub changed: Timestamp,
}

pub(crate) fn all() -> Key {
    Key::tag(key::REMOVED_LINK_TAG).with(&[0])
}

/// The rows of an inode's names that were removed at one time. A number tells them apart.
pub(crate) fn rows_at(TrashCursor { time, ino }: TrashCursor) -> Key {
    all().with(&time.0.to_be_bytes()).with(&ino.0.to_be_bytes())
}

/// The rows that count an inode's remembered names, one for each directory.
pub(crate) fn counts(ino: Ino) -> Key {
    Key::tag(key::REMOVED_LINK_TAG).with(&[1]).with(&crate::packed::id(ino.0))
}

pub(crate) fn count_key(ino: Ino, parent: Ino) -> Key {
    counts(ino).with(&crate::packed::id(parent.0))
}

/// Whether a restore could give the inode a name in a directory that is not at or below `root`.
/// A directory of which this zone has no row any more may lie anywhere.
pub(crate) fn is_remembered_outside(kv: &dyn KvRead, ino: Ino, root: Ino) -> Result<bool, StorageError> {
    let all = counts(ino);
    for row in SharedRead::rows(&kv, &all, &all.end())? {
        let parent = Ino(key_id(row?.0, all.len())?);
        let is_here = kv.row::<Inode>(&key::inode(parent))?.is_some_and(|inode| inode.nlink > 0);
        if (is_here || crate::elsewhere(kv, parent)?.is_some()) && !crate::trash::is_from(&kv, parent, root)? {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(crate) fn cursor_of(key: &[u8]) -> Result<TrashCursor, StorageError> {
    Ok(TrashCursor { time: LogTime(key_number(key, 2)?), ino: Ino(key_number(key, 10)?) })
}

pub(crate) fn oldest(shared: &impl SharedRead) -> Result<Option<TrashCursor>, StorageError> {
    shared.rows(&all(), &all().end())?.next().map(|row| cursor_of(row?.0)).transpose()
}

/// A page of the links from `from` on (inclusive), and where the next one begins. It leaves out those whose inodes are gone for good.
/// An inode that has left the zone appears as an empty file, and may be gone.
pub fn removed_links(kv: &dyn KvRead, from: TrashCursor) -> Result<(Vec<RemovedLink>, Option<TrashCursor>), StorageError> {
    let (mut entries, mut times, mut last, mut next) = (Vec::new(), Vec::new(), None, None);
    for (count, row) in SharedRead::rows(&kv, &rows_at(from), &all().end())?.enumerate() {
        let (key, value) = row?;
        let cursor @ TrashCursor { time: removed, ino } = cursor_of(key)?;
        if last.replace(cursor) != Some(cursor) && count >= PAGE {
            next = Some(cursor);
            break;
        }
        let (kind, size, uid) = match kv.row::<Inode>(&key::inode(ino))? {
            Some(inode) if inode.nlink > 0 => (inode.kind(), inode.size(), inode.uid),
            None if crate::elsewhere(kv, ino)?.is_some() => (NodeKind::File, 0, 0),
            _ => continue,
        };
        let LinkRow { parent, name, changed } = decode(key, value)?;
        entries.push(TrashEntry { ino, kind, size, uid, removed, bin: Ino(0), parent, name, path: None });
        times.push(changed);
    }
    let next = find_paths(kv, &mut entries)?.or(next);
    Ok((entries.into_iter().zip(times).map(|(entry, changed)| RemovedLink { entry, changed }).collect(), next))
}
