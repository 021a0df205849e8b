//! Rewind (law 20): restores the shared state of an earlier index from before-images, in one transaction. The result is
//! byte-equal to a fresh replay up to that index. LogIndex goes back; RaftIndex goes on.

use crate::change::{Changes, Event, SliceAdded};
use crate::digest::RowHasher;
use crate::header::{digest, header, put_digest, volume};
use crate::inode::{Body, Inode};
use crate::key;
use crate::kv::{KvRead, KvWrite, Space, StorageError};
use crate::row::{Extent, StoredSlice, decode, extent_key, key_id};
use crate::skips::{Skip, skips};
use crate::undo::{decode_undo, lowest_reachable, undo_key};
use farshore_types::{ClusterId, Digest, Ino, LogIndex, SessionId, SliceId, VolumeRecord};
use std::collections::BTreeMap;

/// Why a rewind failed. Unless the store failed, the transaction is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum RewindError {
    #[error("before-images reach down to index {lowest} only; a rewind to {to} needs a snapshot")]
    TooLow { to: LogIndex, lowest: LogIndex },
    #[error("index {to} was not reached yet; {applied} is applied")]
    Ahead { to: LogIndex, applied: LogIndex },
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Undoes every entry above `to`. The returned changes have the slices that are live again, the slices whose commit was undone,
/// and events. All caches of this volume become invalid.
pub fn rewind(kv: &mut dyn KvWrite, to: LogIndex) -> Result<Changes, RewindError> {
    let present = header(kv)?;
    let applied = present.index;
    if to > applied {
        return Err(RewindError::Ahead { to, applied });
    }
    let mut crossed = skips(kv)?;
    crossed.retain(|skip| skip.to > to);
    check_reach(kv, to, applied, &crossed)?;
    let old_volume = volume(kv)?;
    let mut watched = RewindDiff::default();
    let mut hasher = RowHasher::new(digest(kv)?);
    let mut index = applied;
    while index > to {
        if let Some(skip) = crossed.pop_if(|skip| skip.to == index) {
            skip.pages(kv)?.iter().try_for_each(|page| undo_row(kv, page, &mut hasher, &mut watched))?;
            skip.forget(kv)?;
            index = skip.from;
        } else {
            undo_row(kv, &undo_key(index), &mut hasher, &mut watched)?;
            index.0 -= 1;
        }
    }
    put_digest_of(kv, to, hasher.digest())?;
    watched.slices.retain(|id, _| present.owns_slice(*id));
    let mut changes = compare(kv, watched, old_volume)?;
    let back = header(kv)?;
    if back.index != to {
        return Err(
            StorageError::damaged(Space::Undo, &to.next().0.to_be_bytes(), "the before-images lead to another index").into()
        );
    }
    changes.events.push(Event::Lineage(back.lineage));
    changes.rewound = Some(to);
    Ok(changes)
}

/// Collects what [`compare`] turns into [`Changes`].
#[derive(Default)]
struct RewindDiff {
    /// Rows whose appearance or disappearance is an event, as they were before the rewind.
    rows: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// The slices in the restored rows, each with the number of rows that have gained it less those that have lost it. A slice that
    /// only moved from one row to another has 0.
    slices: BTreeMap<SliceId, (SliceAdded, i32)>,
}

impl RewindDiff {
    fn count(&mut self, slice: Option<SliceAdded>, rows: i32) {
        if let Some(slice) = slice {
            self.slices.entry(slice.id).or_insert((slice, 0)).1 += rows;
        }
    }
}

/// Checks that rows and these skips lead from `applied` down to `to`.
fn check_reach(kv: &dyn KvRead, to: LogIndex, mut applied: LogIndex, crossed: &[Skip]) -> Result<(), RewindError> {
    for skip in crossed.iter().rev() {
        check_rows(kv, skip.to, applied)?;
        if skip.from < to {
            return Err(RewindError::TooLow { to, lowest: skip.to });
        }
        applied = skip.from;
    }
    check_rows(kv, to, applied)
}

/// Checks that there is a before-image for every index from `applied` down to `to` (exclusive).
fn check_rows(kv: &dyn KvRead, to: LogIndex, applied: LogIndex) -> Result<(), RewindError> {
    let mut lowest = applied;
    for row in kv.scan_back(Space::Undo, &undo_key(to.next()), Some(&undo_key(applied.next())))? {
        if row?.0 != undo_key(lowest) {
            break;
        }
        lowest = LogIndex(lowest.0 - 1);
    }
    assert!(lowest >= to, "the scan ends above `to`");
    if lowest == to { Ok(()) } else { Err(RewindError::TooLow { to, lowest: lowest.max(lowest_reachable(kv)?) }) }
}

fn undo_row(kv: &mut dyn KvWrite, undo: &[u8], hasher: &mut RowHasher, watched: &mut RewindDiff) -> Result<(), StorageError> {
    let row = kv.get(Space::Undo, undo)?.ok_or_else(|| StorageError::damaged(Space::Undo, undo, "the row vanished"))?.to_vec();
    for image in decode_undo(undo, &row)? {
        let new = kv.get(Space::Shared, image.key)?;
        if is_watched(image.key) && !watched.rows.contains_key(image.key) {
            watched.rows.insert(image.key.to_vec(), new.map(<[u8]>::to_vec));
        }
        let (was, is) = (slice_in(image.key, new)?, slice_in(image.key, image.value)?);
        if was != is {
            watched.count(was, -1);
            watched.count(is, 1);
        }
        if let Some(new) = new {
            hasher.subtract(image.key, new);
        }
        match image.value {
            Some(old) => {
                hasher.add(image.key, old);
                kv.put(Space::Shared, image.key, old)?;
            }
            None => kv.delete(Space::Shared, image.key)?,
        }
    }
    kv.delete(Space::Undo, undo)
}

/// Stores the digest. The empty history has no digest row, like a new store.
fn put_digest_of(kv: &mut dyn KvWrite, to: LogIndex, digest: Digest) -> Result<(), StorageError> {
    if to == LogIndex(0) {
        assert_eq!(digest, Digest::default(), "law 2: the empty state has the empty sum");
        return kv.delete(Space::Shared, key::DIGEST);
    }
    put_digest(kv, digest)
}

fn is_watched(key: &[u8]) -> bool {
    matches!(key.first(), Some(&(key::SESSION_TAG | key::ORPHAN_TAG | key::ROSTER_TAG)))
}

/// Derives the changes from the watched slices and rows.
fn compare(kv: &dyn KvWrite, watched: RewindDiff, old_volume: Option<VolumeRecord>) -> Result<Changes, StorageError> {
    let mut changes = Changes::default();
    for (slice, rows) in watched.slices.into_values() {
        match rows {
            1.. => changes.added.push(slice),
            0 => {}
            _ => changes.removed.push(slice),
        }
    }
    for (key, was) in watched.rows {
        let is = kv.get(Space::Shared, &key)?;
        let appeared = match (&was, is) {
            (None, Some(_)) => true,
            (Some(_), None) => false,
            _ => continue,
        };
        match key.first() {
            Some(&key::SESSION_TAG) => {
                let id = key.get(1..17).and_then(|id| id.try_into().ok()).map(SessionId);
                let id = id.ok_or_else(|| StorageError::damaged(Space::Shared, &key, "the key holds no session id"))?;
                changes.events.push(if appeared { Event::SessionOpened(id) } else { Event::SessionEnded(id) });
            }
            Some(&key::ORPHAN_TAG) if appeared => changes.events.push(Event::Orphaned(Ino(key_id(&key, 1)?))),
            Some(&key::ROSTER_TAG) => {
                let cluster = ClusterId(key.get(1).copied().unwrap_or_default());
                changes.events.push(Event::Roster { cluster, on: appeared });
            }
            _ => {}
        }
    }
    for old in old_volume.iter().flat_map(|volume| &volume.regions) {
        if volume(kv)?.is_some_and(|new| new.region_by_id(old.id).is_some_and(|new| new != old)) {
            changes.events.push(Event::BucketReplaced(old.id));
        }
    }
    Ok(changes)
}

/// The slice in a row, if there is one.
pub(crate) fn slice_in(key: &[u8], value: Option<&[u8]>) -> Result<Option<SliceAdded>, StorageError> {
    let Some(value) = value else { return Ok(None) };
    let (StoredSlice { id, time, origin, .. }, size, added) = match key.first() {
        Some(&key::INODE_TAG) => match decode::<Inode>(key, value)?.body {
            Body::File { inline: Some(inline), .. } => (inline.slice, inline.length, inline.added),
            _ => return Ok(None),
        },
        Some(&key::EXTENT_TAG) => {
            let extent = decode::<Extent>(key, value)?;
            let (size, added) = (extent.size(), extent.added(extent_key(key)?.1));
            let Some(slice) = extent.slice else { return Ok(None) };
            (slice, size, added)
        }
        Some(&key::DETACHED_TAG) => match decode::<Extent>(key, value)? {
            Extent { slice: Some(slice), length, merged: Some(merged), .. } => (slice, length, merged.added),
            _ => return Err(StorageError::damaged(Space::Shared, key, "the row of a detached slice has no slice")),
        },
        _ => return Ok(None),
    };
    Ok(Some(SliceAdded { id, size, added, time, origin }))
}
