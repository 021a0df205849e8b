//! The watermarks of a region, computed from rows at a constant cost (laws 13 to 15, 20).
//!
//! The computation reads the first owed row, one interval of the uncopied union, the counters, and the promises (one row
//! per lineage). It never scans the backlog.

use crate::floors;
use crate::home::is_identity_due;
use crate::ledger::counters::{self, Tally};
use crate::ledger::history;
use crate::ledger::{owed, uncopied, writeoff};
use crate::plant::{self, Plant};
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{ByteCount, Lineage, LogIndex, LogTime, Reason};
use std::collections::BTreeMap;

/// The progress of a region, as its own cluster sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watermarks {
    pub applied: LogIndex,
    /// The largest index at which this region's bucket has every block that is live there (law 13). `None` while the history is
    /// pending, blocks or the bucket's identity are unverified, or the index is below the cluster's own floor (laws 15, 20).
    pub data_synced: Option<LogIndex>,
    /// The highest index to which this cluster can be promoted with all data. Equal to `data_synced`, from the same transaction.
    pub recoverable: Option<LogIndex>,
    /// The committed floor on this lineage (law 14).
    pub floor: LogIndex,
    /// Owed and damaged blocks. While `history_pending` is set, blocks that the cursor has not reached are missing here.
    pub blocks_behind: u64,
    pub bytes_behind: ByteCount,
    /// The entry that added the oldest owed block, and when it was proposed.
    pub oldest_owed: Option<(LogIndex, LogTime)>,
    /// Whether blocks of the history are still to be owed or copied.
    pub history_pending: bool,
    pub unverified: u64,
    pub damaged: u64,
    /// Blocks whose last attempt failed, by its reason.
    pub failing: BTreeMap<Reason, u64>,
    /// Blocks that are written off, and that a file still has.
    pub written_off: u64,
    /// Dropped blocks whose objects wait for deletion.
    pub deletion_held: Tally,
}

/// The largest index up to `applied` at which no live block is absent, before the rules for null apply.
pub fn largest_complete(kv: &dyn KvRead, applied: LogIndex) -> Result<LogIndex, StorageError> {
    let first = owed::first_owed(kv)?;
    let below_owed = first.map_or(applied, |(added, _, _)| applied.min(LogIndex(added.0.saturating_sub(1))));
    if plant::is(Plant::SmallestPendingMinusOne) {
        return Ok(below_owed);
    }
    let hole = uncopied::uncopied_at(kv, below_owed)?;
    Ok(hole.map_or(below_owed, |added| LogIndex(added.0.saturating_sub(1))))
}

/// Whether dropped blocks may be lacking at some index above the floor.
pub fn has_gaps(kv: &dyn KvRead, lineage: &Lineage) -> Result<bool, StorageError> {
    uncopied::ends_after(kv, floors::floor(kv, lineage)?)
}

fn is_reportable(kv: &dyn KvRead, index: LogIndex, unverified: u64, floor: LogIndex) -> Result<bool, StorageError> {
    let sure = (unverified == 0 && index >= floor) || plant::is(Plant::NoNullAfterRewind);
    let history = history::history(kv)?;
    Ok(sure && !history.pending && (index >= history.until || index >= history::known_from(kv)?))
}

/// data_synced by law 13, or `None` by law 20.
pub fn data_synced(kv: &dyn KvRead, applied: LogIndex, lineage: &Lineage) -> Result<Option<LogIndex>, StorageError> {
    let index = largest_complete(kv, applied)?;
    let floor = floors::floor(kv, lineage)?;
    let unverified = counters::counters(kv)?.unverified;
    Ok((is_reportable(kv, index, unverified, floor)? && !is_identity_due(kv)?).then_some(index))
}

/// Whether `index` may be promised as a floor: every block that is live there is proven to be here, and the present floor
/// is not above it.
pub fn may_promise(kv: &dyn KvRead, index: LogIndex, applied: LogIndex, lineage: &Lineage) -> Result<bool, StorageError> {
    let complete = index <= applied
        && owed::first_owed(kv)?.is_none_or(|(added, _, _)| added > index)
        && (uncopied::uncopied_at(kv, index)?.is_none() || plant::is(Plant::SmallestPendingMinusOne));
    let unverified = counters::counters(kv)?.unverified;
    let floor = floors::floor(kv, lineage)?;
    Ok(complete && index >= floor && is_reportable(kv, index, unverified, floor)?)
}

/// All watermarks of the region.
pub fn watermarks(kv: &dyn KvRead, applied: LogIndex, lineage: &Lineage) -> Result<Watermarks, StorageError> {
    let counters = counters::counters(kv)?;
    let history = history::history(kv)?;
    let index = largest_complete(kv, applied)?;
    let floor = floors::floor(kv, lineage)?;
    let data_synced = data_synced(kv, applied, lineage)?;
    let owed = counters.owed_total();
    Ok(Watermarks {
        applied,
        data_synced,
        recoverable: data_synced,
        floor,
        blocks_behind: owed.blocks + counters.damaged.blocks,
        bytes_behind: ByteCount(owed.bytes.0 + counters.damaged.bytes.0),
        oldest_owed: owed::first_owed(kv)?.map(|(added, _, row)| (added, row.time)),
        history_pending: history.pending || index < history.until,
        unverified: counters.unverified,
        damaged: counters.damaged.blocks,
        failing: counters.failing.into_iter().filter(|(_, count)| *count > 0).collect(),
        written_off: writeoff::still_live(kv, counters.written_off.blocks)?,
        deletion_held: counters.deletions,
    })
}
