//! The rows of a snapshot in a volume with several zones (law 45). `apply/parts/snapshots.rs` changes them.
//!
//! Every zone has a record of each snapshot, under the index that it has in zone 0. Only zone 0 has its name and its root.

use crate::inode::Inode;
use crate::key::{self, Key};
use crate::kv::{KvRead, StorageError};
use crate::packed;
use crate::row::decode;
use crate::snapshots::{TASKS, Taking, linked_key, prefix, record_key, withheld_key};
use crate::txn::SharedRead;
use farshore_types::snapshot::{SnapshotState, TreeSnapshot};
use farshore_types::zone::ZoneId;
use farshore_types::{Ino, InodeFlags, JobId, LogIndex, Withheld};
use serde::{Deserialize, Serialize};

const TOPS: [u8; 2] = [key::SNAPSHOT_TAG, 2];
pub(crate) const UNSWEPT: &[u8] = &[key::SNAPSHOT_TAG, 3];
const CROSSINGS: [u8; 2] = [key::SNAPSHOT_WORK_TAG, 2];
pub(crate) const PATH_MISSING: &[u8] = &[key::SNAPSHOT_WORK_TAG, 3];

/// Most crossings of a [`SnapshotProgress`].
const PAGE: usize = 128;

/// A junction that the copy has reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Crossing {
    pub source: Ino,
    /// Where its top was when the snapshot began.
    pub zone: ZoneId,
    /// The number of directories above it.
    pub depth: u32,
    /// The copy of its directory.
    pub parent: Ino,
    pub name: Vec<u8>,
}

pub(crate) fn crossing_key(source: Ino) -> Key {
    prefix(CROSSINGS).with(&packed::id(source.0))
}

/// The prefix of the tops that a snapshot has in this zone.
pub(crate) fn tops_key(snapshot: LogIndex) -> Key {
    prefix(TOPS).with(&packed::id(snapshot.0))
}

pub(crate) fn top_key(snapshot: LogIndex, top: Ino) -> Key {
    tops_key(snapshot).with(&packed::id(top.0))
}

/// How far one zone has come with a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotProgress {
    /// Whether the zone has rows that it has kept for any snapshot. All else is empty unless this one is being taken.
    pub keeps_rows: bool,
    pub is_taking: bool,
    /// Whether it is still copying.
    pub has_tasks: bool,
    /// The first junctions whose tops have no copies yet, each with the zone of its top and the number of directories above it.
    pub crossings: Vec<(ZoneId, Ino, u32)>,
    pub lacks_path: bool,
    pub inodes: u64,
    pub bytes: u64,
    pub withheld: Vec<Withheld>,
}

/// In zone 0: the last snapshot, until no zone keeps rows for it.
pub fn unswept_snapshot(kv: &dyn KvRead) -> Result<Option<LogIndex>, StorageError> {
    kv.row(UNSWEPT)
}

pub fn snapshot_progress(kv: &dyn KvRead, index: LogIndex) -> Result<SnapshotProgress, StorageError> {
    let keeps_rows = kv.bytes(&key::job(JobId::TakeSnapshot))?.is_some();
    let Some(TreeSnapshot { state: SnapshotState::Taking, inodes, bytes, .. }) = kv.row(&record_key(index))? else {
        return Ok(SnapshotProgress { keeps_rows, ..SnapshotProgress::default() });
    };
    let mut crossings = Vec::new();
    for row in SharedRead::rows(&kv, &prefix(CROSSINGS), &prefix(CROSSINGS).end())?.take(PAGE) {
        let Crossing { source, zone, depth, .. } = row.and_then(|(key, value)| decode(key, value))?;
        crossings.push((zone, source, depth));
    }
    let (lacks_path, withheld) = (kv.bytes(PATH_MISSING)?.is_some(), kv.row(&withheld_key(index))?.unwrap_or_default());
    Ok(SnapshotProgress {
        keeps_rows,
        is_taking: true,
        has_tasks: has_tasks(&kv)?,
        crossings,
        lacks_path,
        inodes,
        bytes,
        withheld,
    })
}

/// Those of some tops of which the unfinished snapshot has copies, each before its copy.
pub fn copied_tops(kv: &dyn KvRead, tops: &[(Ino, u32)]) -> Result<Vec<(Ino, Ino)>, StorageError> {
    tops.iter().filter_map(|(top, _)| kv.row(&linked_key(*top)).map(|copy| Some((*top, copy?))).transpose()).collect()
}

pub fn is_in_snapshot(kv: &dyn KvRead, ino: Ino) -> Result<bool, StorageError> {
    Ok(kv.row::<Inode>(&key::inode(ino))?.is_some_and(|inode| inode.flags.has_any(InodeFlags::SNAPSHOT)))
}

fn has_tasks(shared: &impl SharedRead) -> Result<bool, StorageError> {
    Ok(shared.rows(&prefix(TASKS), &prefix(TASKS).end())?.next().transpose()?.is_some())
}

/// Whether the job [`JobId::TakeSnapshot`] has nothing to do until zone 0's leader takes a step.
pub(crate) fn awaits_zones(shared: &impl SharedRead, zone: ZoneId) -> Result<bool, StorageError> {
    let is_taking = shared.row::<Taking>(&key::job(JobId::TakeSnapshot))?.is_some_and(|taking| taking.holder.is_some());
    Ok(is_taking && (!zone.is_first() || shared.bytes(UNSWEPT)?.is_some()) && !has_tasks(shared)?)
}
