//! The rows of snapshots, and the view of the tree as it was when the unfinished one began (decision 0126).

use crate::key::{self, Key};
use crate::kv::{KvRead, StorageError};
use crate::packed;
use crate::reserved;
use crate::row::{Value, decode, key_id};
use crate::txn::{SharedRead, SharedTxn};
use farshore_types::snapshot::{
    MAX_SNAPSHOTS, SCHEDULES_EXPIRE_SINCE, SnapshotCatalog, SnapshotChange, SnapshotRule, SnapshotSchedule, SnapshotState,
    TreeSnapshot,
};
use farshore_types::{Ino, JobId, LogIndex, LogTime, Withheld};
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub(crate) const RECORDS: [u8; 2] = [key::SNAPSHOT_TAG, 0];
pub(crate) const SCHEDULES: [u8; 2] = [key::SNAPSHOT_TAG, 1];
pub(crate) const TASKS: [u8; 2] = [key::SNAPSHOT_WORK_TAG, 0];
const LINKED: [u8; 2] = [key::SNAPSHOT_WORK_TAG, 1];

pub(crate) fn prefix([tag, kind]: [u8; 2]) -> Key {
    Key::tag(tag).with(&[kind])
}

pub(crate) fn record_key(index: LogIndex) -> Key {
    prefix(RECORDS).with(&packed::id(index.0))
}

pub(crate) fn withheld_key(index: LogIndex) -> Key {
    Key::tag(key::WITHHELD_TAG).with(&packed::id(index.0))
}

/// The caller has checked the name's length.
pub(crate) fn schedule_key(name: &str) -> Key {
    prefix(SCHEDULES).with(name.as_bytes())
}

pub(crate) fn task_key(copy: Ino) -> Key {
    prefix(TASKS).with(&packed::id(copy.0))
}

pub(crate) fn linked_key(source: Ino) -> Key {
    prefix(LINKED).with(&packed::id(source.0))
}

/// The key under which the old value of a row is kept.
pub(crate) fn kept_key(key: &[u8]) -> Vec<u8> {
    [&[key::KEPT_TAG][..], key].concat()
}

/// The row of the job [`JobId::TakeSnapshot`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Taking {
    /// In this zone's log.
    pub index: LogIndex,
    /// The file that refers to the slices which were dropped since. `None` once only the job's own rows remain to be deleted.
    pub holder: Option<Ino>,
}

/// An inode whose entries or extents are not all copied.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Task {
    pub source: Ino,
    pub copy: Ino,
    /// The number of directories above it.
    pub depth: u32,
    /// The key of the source's row at which the copy goes on.
    pub from: Vec<u8>,
}

/// All rows with a prefix, in the order of their keys.
pub(crate) fn all<T: Value>(shared: &impl SharedRead, kind: [u8; 2]) -> Result<Vec<T>, StorageError> {
    let all = prefix(kind);
    shared.rows(&all, &all.end())?.map(|row| row.and_then(|(key, value)| decode(key, value))).collect()
}

/// The volume's snapshots and schedules.
pub fn snapshot_catalog(kv: &dyn KvRead) -> Result<SnapshotCatalog, StorageError> {
    let directory = reserved::SNAPSHOTS.name(&kv)?.to_owned();
    Ok(SnapshotCatalog { directory, snapshots: all::<TreeSnapshot>(&kv, RECORDS)?, schedules: all(&kv, SCHEDULES)? })
}

/// The snapshots that lack changes which clients kept back, each by its index.
pub fn withheld(kv: &dyn KvRead) -> Result<Vec<(LogIndex, Vec<Withheld>)>, StorageError> {
    let all = Key::tag(key::WITHHELD_TAG);
    let rows = SharedRead::rows(&kv, &all, &all.end())?;
    rows.map(|row| row.and_then(|(key, value)| Ok((LogIndex(key_id(key, 1)?), decode(key, value)?)))).collect()
}

/// The record that the snapshot of index `snapshot` had before the entry at `entry` changed it; `None` if that entry has left it alone,
/// or if its before-images are gone.
pub fn snapshot_before(kv: &dyn KvRead, snapshot: LogIndex, entry: LogIndex) -> Result<Option<TreeSnapshot>, StorageError> {
    let (key, images) = (record_key(snapshot), crate::undo::images_of(kv, entry)?.unwrap_or_default());
    let before = images.iter().find(|image| image.key == &key[..]).and_then(|image| image.value);
    before.map(|value| decode(&key, value)).transpose()
}

/// The entry for the due schedule that has waited longest; `None` also while a snapshot is being taken.
pub fn due_snapshot(kv: &dyn KvRead, now: LogTime) -> Result<Option<SnapshotChange>, StorageError> {
    let due = all::<SnapshotSchedule>(&kv, SCHEDULES)?.into_iter().filter(|schedule| schedule.is_due(now));
    let Some(first) = due.min_by_key(|schedule| schedule.last.map(|last| last.0)) else { return Ok(None) };
    Ok((!is_busy(&kv)?).then_some(SnapshotChange::Run { name: first.rule.name }))
}

/// Whether some zone may still keep rows for the last snapshot.
pub(crate) fn is_busy(shared: &impl SharedRead) -> Result<bool, StorageError> {
    Ok(shared.bytes(&key::job(JobId::TakeSnapshot))?.is_some() || shared.bytes(crate::snapshot_parts::UNSWEPT)?.is_some())
}

/// The complete snapshots of a schedule that `keep` newer ones have replaced, the newest first.
pub(crate) fn surplus<'a>(known: &'a [TreeSnapshot], rule: &'a SnapshotRule) -> impl Iterator<Item = &'a TreeSnapshot> {
    let is_own =
        |snapshot: &&TreeSnapshot| snapshot.state == SnapshotState::Ready && snapshot.schedule.as_ref() == Some(&rule.name);
    known.iter().rev().filter(is_own).skip(rule.keep as usize)
}

/// The entry that deletes a schedule's oldest snapshot, if newer ones have replaced it and `keep` periods have passed (law 6). Whatever has
/// an earlier time than `expired_before(age)` is known to have that age. A volume without room for another snapshot does not wait for that.
pub fn expired_snapshot(
    kv: &dyn KvRead,
    expired_before: impl Fn(Duration) -> u64,
) -> Result<Option<SnapshotChange>, StorageError> {
    let schedules: Vec<SnapshotSchedule> = all(&kv, SCHEDULES)?;
    if schedules.is_empty() || crate::header(kv)?.version < SCHEDULES_EXPIRE_SINCE {
        return Ok(None);
    }
    let known: Vec<TreeSnapshot> = all(&kv, RECORDS)?;
    let is_full = known.iter().filter(|snapshot| snapshot.state != SnapshotState::Deleting).count() >= MAX_SNAPSHOTS;
    Ok(schedules.iter().find_map(|SnapshotSchedule { rule, .. }| {
        let index = surplus(&known, rule).last()?.index;
        let before = expired_before(Duration::from_secs(rule.every_seconds.saturating_mul(rule.keep.into())));
        // A clock that was ahead may have dated this one, but it is older than every later snapshot.
        let is_old = known.iter().any(|snapshot| snapshot.index >= index && snapshot.time.0 < before);
        (is_old || is_full).then_some(SnapshotChange::Delete { index })
    }))
}

/// A key, and its value unless the row did not exist.
pub(crate) type PastRow = (Vec<u8>, Option<Vec<u8>>);

/// The value that a row had when the snapshot began. A kept row is empty if the row did not exist.
pub(crate) fn past(txn: &SharedTxn, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
    let kept = kept_key(key);
    match txn.bytes_before(&kept)? {
        Some(bytes) => Ok(Some(decode::<Vec<u8>>(&kept, bytes)?).filter(|value| !value.is_empty())),
        None => Ok(txn.bytes_before(key)?.map(<[u8]>::to_vec)),
    }
}

/// The first key in a range that has a row now or has had one since the snapshot began, with its value of then. Rows that did not exist
/// are returned too, so that the caller can charge for them.
pub(crate) fn first_past(txn: &SharedTxn, from: &[u8], to: &[u8]) -> Result<Option<PastRow>, StorageError> {
    let kept = txn.first_key_before(&kept_key(from), &kept_key(to))?.map(|key| &key[1..]);
    let Some(key) = [kept, txn.first_key_before(from, to)?].into_iter().flatten().min() else { return Ok(None) };
    Ok(Some((key.to_vec(), past(txn, key)?)))
}
