//! The rows of the trash, and how they are read (decision 0123). `apply/trash.rs` changes them.
//!
//! The trash is a tree of ordinary inodes and entries, `.trash/HOUR/UID/`, whose top is a [`crate::reserved`] directory. Its directories have
//! the flag `TRASH_DIRECTORY`; that of one owner in one hour is a *bin*. A removed inode has the flag `TRASHED`, and its entry in a bin is its
//! only name. Every inode below the top has an [`Origin`], and a row in the *queue*, which is in the order of expiry.

use crate::access::within;
use crate::header::volume;
use crate::inode::Inode;
use crate::key::{self, Key};
use crate::kv::{KvRead, Space, StorageError};
use crate::paths::{cut, link_of, up_to};
use crate::reserved;
use crate::row::key_number;
use crate::txn::SharedRead;
use farshore_types::trash::{HOUR_US, Reached, TrashCursor, TrashEntry, TrashPage, hour_of};

use farshore_types::{Ino, InodeFlags, JobId, LogTime};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Most rows of the queue that one page reads.
pub const TRASH_PAGE: usize = 1024;
/// Most inodes that one entry evicts.
pub const MAX_EVICTED: usize = 256;
/// A page ends when its paths have so many bytes.
const PAGE_PATH_BYTES: usize = 256 << 10;
/// A bin expires at the end of its hour, and so after its content. The hour's directory expires so many microseconds after that.
pub(crate) const HOUR_AFTER_BINS_US: u64 = 1;

/// Where an inode of the trash comes from. A directory of the trash has its own parent and name here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// Its time in the queue: for a removed inode, that of the removal.
    pub time: LogTime,
    pub parent: Ino,
    #[serde(with = "serde_bytes")]
    pub name: Vec<u8>,
    /// The directory in which it counts as lying for tokens, as an orphan does in its `parent`.
    pub home: Ino,
}

impl Inode {
    /// Whether it was removed, and lies in the trash.
    pub fn is_trashed(&self) -> bool {
        self.flags.has_any(InodeFlags::TRASHED)
    }

    pub fn is_trash_directory(&self) -> bool {
        self.flags.has_any(InodeFlags::TRASH_DIRECTORY)
    }

    /// Whether it has no name outside the trash.
    pub fn is_removed(&self) -> bool {
        self.nlink == 0 || self.is_trashed()
    }
}

pub(crate) fn origin_key(ino: Ino) -> Key {
    Key::tag(key::ORIGIN_TAG).with(&crate::packed::id(ino.0))
}

pub(crate) fn queue_key(time: LogTime, ino: Ino) -> Key {
    Key::tag(key::TRASH_TAG).with(&time.0.to_be_bytes()).with(&ino.0.to_be_bytes())
}

/// At most `limit` rows of the queue, from `from` on (inclusive).
pub(crate) fn queue(shared: &impl SharedRead, from: TrashCursor, limit: usize) -> Result<Vec<TrashCursor>, StorageError> {
    let mut found = Vec::new();
    for row in shared.rows(&queue_key(from.time, from.ino), &Key::tag(key::TRASH_TAG).end())?.take(limit) {
        let (key, _) = row?;
        found.push(TrashCursor { time: LogTime(key_number(key, 1)?), ino: Ino(key_number(key, 9)?) });
    }
    Ok(found)
}

/// The origin of an inode that must have one.
pub(crate) fn origin(shared: &impl SharedRead, ino: Ino) -> Result<Origin, StorageError> {
    let key = origin_key(ino);
    shared.row(&key)?.ok_or_else(|| StorageError::damaged(Space::Shared, &key, "an inode in the trash has no origin"))
}

/// The directory in which an inode of one name counts as lying for tokens.
pub(crate) fn home(shared: &impl SharedRead, ino: Ino, inode: &Inode) -> Result<Ino, StorageError> {
    Ok(if inode.is_trashed() { origin(shared, ino)?.home } else { inode.parent })
}

/// The time up to which the trash has expired at `now`, if anything in it is that old. An hour expires `trash_days` after its end.
pub fn expired_trash(kv: &dyn KvRead, now: LogTime) -> Result<Option<LogTime>, StorageError> {
    let (inode, link) = (queue(&kv, TrashCursor::default(), 1)?.pop(), crate::removed_links::oldest(&kv)?);
    let Some(oldest) = inode.into_iter().chain(link).map(|queued| queued.time).min() else { return Ok(None) };
    let kept_us = volume(kv)?.map_or(0, |volume| u64::from(volume.trash_days)).saturating_mul(24 * HOUR_US);
    let is_loading = crate::settings::is_loading(kv)?;
    let through = hour_of(now).0.checked_sub(kept_us).map(|end| LogTime(end + HOUR_AFTER_BINS_US));
    Ok(through.filter(|through| oldest <= *through && !is_loading))
}

/// The removed inodes among at most `limit` rows of the queue, from `from` on (inclusive). A larger limit is cut to [`TRASH_PAGE`].
pub fn trash_page(kv: &dyn KvRead, from: TrashCursor, limit: usize) -> Result<TrashPage, StorageError> {
    trash_page_at(kv, (b"", &Reached::new()), from, limit)
}

/// As [`trash_page`], but it may leave out what was removed neither at or below `path`, nor as a directory above it.
pub fn trash_page_at(
    kv: &dyn KvRead,
    (path, reached): (&[u8], &Reached),
    from: TrashCursor,
    limit: usize,
) -> Result<TrashPage, StorageError> {
    let limit = limit.min(TRASH_PAGE);
    let (found, reached) = crate::trash_search::queued_at(kv, path, reached)?.unzip();
    let (queued, next) = match found {
        Some(all) => {
            let mut later = all.into_iter().skip_while(|it| (it.time, it.ino) < (from.time, from.ino));
            (later.by_ref().take(limit).collect(), later.next())
        }
        None => queue_page(kv, from, limit)?,
    };
    let is_emptying = kv.bytes(&key::job(JobId::EmptyTrash))?.is_some();
    let mut entries = Vec::new();
    for TrashCursor { time, ino } in queued {
        let Some(inode) = kv.row::<Inode>(&key::inode(ino))?.filter(Inode::is_trashed) else { continue };
        let Origin { parent, name, .. } = origin(&kv, ino)?;
        let uid = kv.row::<Inode>(&key::inode(inode.parent))?.map_or(inode.uid, |bin| bin.uid);
        let (kind, size, bin) = (inode.kind(), inode.size(), inode.parent);
        entries.push(TrashEntry { ino, kind, size, uid, removed: time, bin, parent, name, path: None });
    }
    let next = find_paths(kv, &mut entries)?.or(next);
    Ok(TrashPage { top: reserved::TRASH.name(&kv)?.to_owned(), entries, next, is_emptying, reached })
}

/// At most `limit` rows of the queue, and the one after them.
fn queue_page(kv: &dyn KvRead, from: TrashCursor, limit: usize) -> Result<(Vec<TrashCursor>, Option<TrashCursor>), StorageError> {
    let mut queued = queue(&kv, from, limit + 1)?;
    let next = if queued.len() > limit { queued.pop() } else { None };
    Ok((queued, next))
}

/// Gives the entries their paths. If these are too long for a page, it removes the last entries, and returns where they begin.
pub(crate) fn find_paths(kv: &dyn KvRead, entries: &mut Vec<TrashEntry>) -> Result<Option<TrashCursor>, StorageError> {
    let (mut bytes, mut last) = (0, None);
    for (at, entry) in entries.iter_mut().enumerate() {
        let cursor = Some(TrashCursor { time: entry.removed, ino: entry.ino });
        if bytes >= PAGE_PATH_BYTES && cursor != last {
            entries.truncate(at);
            return Ok(cursor);
        }
        let above = if entry.parent == Ino::ROOT { Some(Vec::new()) } else { path_before_removal(kv, entry.parent)? };
        entry.path = above.map(|above| cut([&above[..], b"/", &entry.name].concat()));
        (bytes, last) = (bytes + entry.name.len() + entry.path.as_ref().map_or(0, Vec::len), cursor);
    }
    Ok(None)
}

/// The part of a page of the trash that was removed from one tree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrashWithin {
    pub entries: Vec<TrashCursor>,
    /// The sum of the files' lengths.
    pub bytes: u64,
    /// The entries whose directories lie in other zones, by those directories and with their lengths. Only those zones know their tree.
    pub undecided: BTreeMap<Ino, Vec<(TrashCursor, u64)>>,
    pub next: Option<TrashCursor>,
}

/// Whether an inode lies at or below `root`, or was removed from there.
pub(crate) fn is_from(shared: &impl SharedRead, ino: Ino, root: Ino) -> Result<bool, StorageError> {
    let origin = shared.row::<Origin>(&origin_key(ino))?;
    Ok(within(shared, ino, root)? || origin.map_or(Ok(false), |origin| within(shared, origin.parent, root))?)
}

/// What was removed below `root`, among [`MAX_EVICTED`] rows of the queue from `from` on (inclusive). It leaves out a file that had a
/// further name elsewhere, because the restore of that place needs it (law 40).
pub fn trash_within(kv: &dyn KvRead, from: TrashCursor, root: Ino) -> Result<TrashWithin, StorageError> {
    let (queued, next) = queue_page(kv, from, MAX_EVICTED)?;
    let mut found = TrashWithin { next, ..TrashWithin::default() };
    for cursor in queued {
        let Some(inode) = kv.row::<Inode>(&key::inode(cursor.ino))?.filter(Inode::is_trashed) else { continue };
        if crate::removed_links::is_remembered_outside(kv, cursor.ino, root)? {
            continue;
        }
        if is_from(&kv, cursor.ino, root)? {
            found.entries.push(cursor);
            found.bytes = found.bytes.saturating_add(inode.size());
        } else if let Some(directory) = nearest_kept(kv, cursor.ino)?
            && crate::elsewhere(kv, directory)?.is_some()
        {
            found.undecided.entry(directory).or_default().push((cursor, inode.size()));
        }
    }
    Ok(found)
}

/// The directory of another zone from which an inode in this zone's trash was removed, alone or with the directories above it.
pub fn removed_from(kv: &dyn KvRead, ino: Ino) -> Result<Option<(Ino, farshore_types::zone::ZoneId)>, StorageError> {
    let Some(directory) = nearest_kept(kv, ino)?.filter(|directory| *directory != ino) else { return Ok(None) };
    Ok(crate::elsewhere(kv, directory)?.map(|zone| (directory, zone)))
}

/// As [`crate::path_of`], but an inode in the trash has the path that it was removed from.
pub fn path_before_removal(kv: &dyn KvRead, ino: Ino) -> Result<Option<Vec<u8>>, StorageError> {
    let named = |at| origin_if_trashed(kv, at)?.map_or_else(|| link_of(kv, at), |origin| Ok(Some((origin.parent, origin.name))));
    Ok(up_to(Ino::ROOT, ino, named)?.map(cut))
}

/// The nearest inode at or above this one that is not in this zone's trash. It may lie in another zone. `None` if the origins form a circle.
fn nearest_kept(kv: &dyn KvRead, mut at: Ino) -> Result<Option<Ino>, StorageError> {
    let mut passed = BTreeSet::new();
    while passed.insert(at) {
        let Some(origin) = origin_if_trashed(kv, at)? else { return Ok(Some(at)) };
        at = origin.parent;
    }
    Ok(None)
}

fn origin_if_trashed(kv: &dyn KvRead, ino: Ino) -> Result<Option<Origin>, StorageError> {
    kv.row::<Inode>(&key::inode(ino))?.filter(Inode::is_trashed).map(|_| origin(&kv, ino)).transpose()
}
