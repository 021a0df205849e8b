//! Decides when a node, leader or not, takes a checkpoint and purges its log (law 25). Like [`super::plan`], it depends only on
//! its arguments.

use crate::consensus::raft::stored;
use crate::machine::local;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{ClusterId, LocalTime, LogIndex};

/// A checkpoint is also due after so many bytes of log since the last one, or after the [`LOG_SHARE`] of a larger state.
pub const CHECKPOINT_BYTES: u64 = 256 << 20;
const LOG_SHARE: u64 = 4;
/// Pause between two checkpoints of one node, at least.
pub const CHECKPOINT_PAUSE_US: u64 = 5_000_000;
/// The least and the most entries between two checkpoints of a resting group.
const RESTING_ENTRIES_MIN: u64 = 512;
const RESTING_ENTRIES_MAX: u64 = 2048;
/// A resting group waits one more entry for so many shared entries.
const SHARED_PER_RESTING_ENTRY: u64 = 20;

/// After how many entries a resting group takes a checkpoint, so that the ticks of control time do not fill its log. A checkpoint copies
/// the whole state, so a volume with more `shared` entries waits longer, up to a bound (law 27).
pub fn resting_checkpoint_entries(shared: LogIndex) -> u64 {
    (shared.0 / SHARED_PER_RESTING_ENTRY).clamp(RESTING_ENTRIES_MIN, RESTING_ENTRIES_MAX)
}

/// After how many entries a busy group takes a checkpoint. The `configured` number counts for each [`CHECKPOINT_BYTES`] of the last one, so that
/// an entry costs the same in a state of any size (law 27).
pub fn busy_checkpoint_entries(configured: u64, checkpoint_bytes: u64) -> u64 {
    configured.saturating_mul((checkpoint_bytes / CHECKPOINT_BYTES).max(1))
}

/// A task that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogTask {
    Checkpoint,
    /// Purges the log up to this openraft index, inclusive.
    PurgeLog(u64),
}

/// A node's disk, and its limits. Indices are openraft's.
#[derive(Clone, Copy, Debug, Default)]
pub struct Disk {
    pub cluster: ClusterId,
    /// The current time on the boot clock, in microseconds.
    pub now: LocalTime,
    pub applied: u64,
    pub purged: u64,
    /// The newest checkpoint's last entry.
    pub checkpoint: u64,
    /// Its length.
    pub checkpoint_bytes: u64,
    /// A checkpoint was found damaged and dropped.
    pub lost_checkpoint: bool,
    /// The log up to here is covered by two checkpoints; `None` before there are two.
    pub purgeable: Option<u64>,
    pub log_bytes: u64,
    pub bytes_since_checkpoint: u64,
    /// A checkpoint is due after so many entries.
    pub checkpoint_entries: u64,
    /// Bytes of log kept for mirrors that are away.
    pub log_retention: u64,
    /// The log after this index is in use, and stays even if the whole log is longer than `log_retention`; see [`lowest_in_use`].
    pub in_use: Option<u64>,
}

/// Returns the lowest of `readers`, the indices after which mirrors and peers will read the log, but ignores a reader that is more than
/// `retention` bytes behind: that reader must take a new snapshot. `bytes_after` counts these bytes.
pub fn lowest_in_use(readers: Vec<u64>, bytes_after: impl Fn(u64) -> u64, retention: u64) -> Option<u64> {
    readers.into_iter().filter(|index| bytes_after(*index) <= retention).min()
}

/// The indices after which the mirrors on the roster will read the log. `applied` says how far a mirror is, if that is known.
pub fn read_by_mirrors(
    kv: &dyn KvRead,
    own: ClusterId,
    applied: impl FnMut(ClusterId) -> Option<LogIndex>,
) -> Result<Vec<u64>, StorageError> {
    let mirrors = crate::machine::role::roster(kv)?.into_iter().filter(|cluster| *cluster != own);
    mirrors.filter_map(applied).filter_map(|applied| needed_after(kv, applied).transpose()).collect()
}

/// Returns the tasks that are due. `checkpoint_us` remembers when a checkpoint was last requested.
pub fn due_tasks(kv: &dyn KvRead, disk: &Disk, checkpoint_us: &mut LocalTime) -> Result<Vec<LogTask>, StorageError> {
    let mut due = vec![];
    let wanted = disk.applied.saturating_sub(disk.checkpoint) >= disk.checkpoint_entries
        || disk.bytes_since_checkpoint >= CHECKPOINT_BYTES.max(disk.checkpoint_bytes / LOG_SHARE)
        || (disk.lost_checkpoint && disk.applied > disk.checkpoint);
    if wanted && disk.now.saturating_sub(*checkpoint_us) >= CHECKPOINT_PAUSE_US {
        *checkpoint_us = disk.now;
        due.push(LogTask::Checkpoint);
    }
    let Some(purgeable) = disk.purgeable else { return Ok(due) };
    let needed = if disk.log_bytes > disk.log_retention { None } else { needed_by_mirrors(kv, disk.cluster)? };
    let upto = [needed, disk.in_use].into_iter().flatten().fold(purgeable, u64::min);
    // Delays a purge that would free little.
    if disk.purged + disk.checkpoint_entries / 2 < upto {
        due.push(LogTask::PurgeLog(upto));
    }
    Ok(due)
}

/// Returns the last openraft index that a mirror at `applied` does not need any more, or `None` if it lacks no entry. It needs the
/// whole log if the position of its next entry is not known.
pub fn needed_after(kv: &dyn KvRead, applied: LogIndex) -> Result<Option<u64>, StorageError> {
    if applied >= farshore_meta::header(kv)?.index {
        return Ok(None);
    }
    let next = local::position(kv, applied.next())?;
    Ok(Some(next.map_or(0, |next| next.raft.0.saturating_sub(stored(0).0 + 1))))
}

/// Returns the last openraft index that no mirror on the roster needs any more, or `None` if no mirror lacks any entry.
fn needed_by_mirrors(kv: &dyn KvRead, own: ClusterId) -> Result<Option<u64>, StorageError> {
    let header = farshore_meta::header(kv)?;
    // A mirror reads the entries above its own floor when it is promoted at that index (law 22). So the log is kept as soon as the last
    // entry is of another cluster's epoch, whatever this cluster's role is.
    let has_foreign_entries = header.lineage.head_id().cluster != own;
    let mut lowest = has_foreign_entries.then(|| farshore_syncer::floor(kv, &header.lineage)).transpose()?;
    for mirror in crate::machine::role::roster(kv)?.into_iter().filter(|cluster| *cluster != own) {
        let floor = farshore_syncer::known_floor(kv, mirror, &header.lineage)?;
        lowest = Some(lowest.map_or(floor, |lowest| lowest.min(floor)));
    }
    lowest.map_or(Ok(None), |lowest| needed_after(kv, lowest))
}
