//! This cluster's part of the loss manifest: local rows about each tail that it leaves (law 22).
//!
//! The leader reads a tail from the log and proposes its records, the [`LostTail`] last. Apply rewinds a tail only if that record exists.
//! A key is `Pl`, the kind of record, the rank and last index of the tail, and what tells records of one tail apart.

use super::history;
use crate::machine::local::{load, save};
use farshore_meta::kv::{KvRead, KvWrite, Space, StorageError};
use farshore_types::loss::LossRecord;
use farshore_types::{LogIndex, Rank};

/// Marks a tail at whose end the volume had several zones, so that its lost files may lie in any. No page lists such a row.
const ZONED: &[u8] = b"Plb";
const CHUNKS: &[u8] = b"Plc";
const CHANGES: &[u8] = b"Pld";
const BRANCHES: &[u8] = b"Ple";
const XATTRS: &[u8] = b"Plf";
const OPERATIONS: &[u8] = b"Plo";
const TAILS: &[u8] = b"Plt";
const END: &[u8] = b"Pm";
/// A proposal or an answer ends with the record that brings it to so many bytes.
pub(crate) const PAGE_BYTES: usize = 256 << 10;
/// Most rows of each kind that one entry forgets.
const FORGOTTEN_MAX: usize = 4096;
const UNLIMITED: LogIndex = LogIndex(u64::MAX);

fn key(kind: &[u8], (Rank { failovers, epoch }, index): (Rank, LogIndex)) -> Vec<u8> {
    [kind, &failovers.to_be_bytes(), &epoch.number.to_be_bytes(), &[epoch.cluster.0], &index.0.to_be_bytes()].concat()
}

pub(crate) fn store(kv: &mut dyn KvWrite, end: (Rank, LogIndex), records: &[LossRecord]) -> Result<(), StorageError> {
    for record in records {
        let key = match record {
            LossRecord::Operation(op) => [&key(OPERATIONS, end)[..], &op.session.0, &op.sequence.0.to_be_bytes()].concat(),
            LossRecord::Chunk(of) => [&key(CHUNKS, end)[..], &of.attr.ino.0.to_be_bytes(), &of.chunk.to_be_bytes()].concat(),
            LossRecord::Tail(tail) => [&key(TAILS, end)[..], &tail.after.0.to_be_bytes()].concat(),
            LossRecord::Change(change) => [&key(CHANGES, end)[..], &change.index.0.to_be_bytes()].concat(),
            LossRecord::Branch(_) => key(BRANCHES, end),
            // A junction may have become a directory with attributes since.
            LossRecord::Xattrs(of) if of.xattrs.is_empty() => [&key(XATTRS, end)[..], &of.ino.0.to_be_bytes(), b"j"].concat(),
            LossRecord::Xattrs(of) => [&key(XATTRS, end)[..], &of.ino.0.to_be_bytes()].concat(),
        };
        save(kv, &key, record)?;
    }
    if matches!(records.last(), Some(LossRecord::Tail(_))) && farshore_meta::header(kv)?.zones.is_some() {
        save(kv, &key(ZONED, end), &())?;
    }
    Ok(())
}

pub(super) fn forget_branch(kv: &mut dyn KvWrite, end: (Rank, LogIndex)) -> Result<(), StorageError> {
    kv.delete(Space::Local, &key(BRANCHES, end))
}

/// Whether all entries above `after` are recorded.
pub fn is_recorded(kv: &dyn KvRead, after: LogIndex) -> Result<bool, StorageError> {
    let header = farshore_meta::header(kv)?;
    let first = key(TAILS, (header.lineage.rank(), header.index));
    let end = [&first[..], &after.next().0.to_be_bytes()].concat();
    Ok(kv.scan(Space::Local, &first, Some(&end))?.next().transpose()?.is_some())
}

/// Some records, and the key with which the next ones begin.
pub type Page = (Vec<LossRecord>, Option<Vec<u8>>);

/// The records from a key on (inclusive).
pub fn page(kv: &dyn KvRead, from: &[u8]) -> Result<Page, StorageError> {
    let (mut records, mut bytes) = (vec![], 0);
    for row in kv.scan(Space::Local, from.max(CHUNKS), Some(END))? {
        let (key, value) = row?;
        if bytes >= PAGE_BYTES {
            return Ok((records, Some(key.to_vec())));
        }
        bytes += value.len();
        records.extend(load::<LossRecord>(kv, key)?);
    }
    Ok((records, None))
}

/// The highest index whose drops may be deleted from this cluster's buckets. A lost file may need any block that was live where its tail began.
/// A primary that has halted deletes nothing, because the other history may need it.
pub fn deletion_limit(kv: &dyn KvRead) -> Result<LogIndex, StorageError> {
    if history::halted(kv)?.is_some() {
        return Ok(LogIndex(0));
    }
    let mut for_others = limit_for_other_zones(kv, Rank::default())?;
    if for_others < UNLIMITED && is_dismissal_safe(kv)? {
        for_others = limit_for_other_zones(kv, farshore_meta::dismissed(kv)?)?;
    }
    Ok(limit_of_tails(kv, TAILS)?.min(for_others))
}

/// As [`deletion_limit`], for the tails that no operator has dismissed yet.
pub(crate) fn undismissed_limit(kv: &dyn KvRead) -> Result<LogIndex, StorageError> {
    let dismissed = farshore_meta::dismissed(kv)?;
    Ok(limit_of_tails(kv, &key(TAILS, (dismissed, LogIndex(0))))?.min(limit_for_other_zones(kv, dismissed)?))
}

/// In a failover after this epoch, another zone may have lost a file with slices of this one, even if this one has lost no entry (law 44).
fn limit_for_other_zones(kv: &dyn KvRead, after: Rank) -> Result<LogIndex, StorageError> {
    Ok(farshore_meta::loans_kept_until(kv, after)?.unwrap_or(UNLIMITED))
}

fn limit_of_tails(kv: &dyn KvRead, from: &[u8]) -> Result<LogIndex, StorageError> {
    let mut limit = UNLIMITED;
    for row in kv.scan(Space::Local, from, Some(END))? {
        if let Some(LossRecord::Tail(tail)) = load(kv, row?.0)? {
            let shared = match load(kv, &key(BRANCHES, (tail.lineage.rank(), tail.through)))? {
                Some(LossRecord::Branch(branch)) => branch.common,
                _ => tail.through,
            };
            let kept = farshore_meta::header(kv)?.lineage.reach(shared, &tail.lineage);
            let has_files = tail.files > 0 || load::<()>(kv, &key(ZONED, (tail.lineage.rank(), tail.through)))?.is_some();
            // Another cluster may list files of the entries that this one could not read, and this bucket may have their only copy.
            let has_unread = tail.read_after > tail.after.max(kept);
            if has_unread || (has_files && kept < tail.through) {
                limit = limit.min(kept);
            }
        }
    }
    Ok(limit)
}

fn dismissed_keys(kv: &dyn KvRead, limit: usize) -> Result<Vec<Vec<u8>>, StorageError> {
    let end = (farshore_meta::dismissed(kv)?, LogIndex(0));
    let mut keys = vec![];
    for kind in [ZONED, CHUNKS, CHANGES, BRANCHES, XATTRS, OPERATIONS, TAILS] {
        for row in kv.scan(Space::Local, kind, Some(&key(kind, end)))?.take(limit) {
            keys.push(row?.0.to_vec());
        }
    }
    Ok(keys)
}

/// Whether records can be forgotten: they are dismissed, by an entry that no failover can lose any more.
pub(crate) fn has_dismissed(kv: &dyn KvRead) -> Result<bool, StorageError> {
    Ok(!dismissed_keys(kv, 1)?.is_empty() && is_dismissal_safe(kv)?)
}

fn is_dismissal_safe(kv: &dyn KvRead) -> Result<bool, StorageError> {
    let lowest = farshore_syncer::lowest_floor(kv, &farshore_meta::header(kv)?.lineage, &super::role::roster(kv)?)?;
    Ok(lowest >= farshore_meta::dismissal(kv)?.1)
}

pub(crate) fn forget(kv: &mut dyn KvWrite) -> Result<(), StorageError> {
    if !has_dismissed(kv)? {
        return Ok(());
    }
    dismissed_keys(kv, FORGOTTEN_MAX)?.iter().try_for_each(|key| kv.delete(Space::Local, key))
}
