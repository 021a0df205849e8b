//! The deletion queue: objects of dropped blocks, by (dropped, block). An object waits until every cluster on the roster
//! has a floor at or above the drop, and until the longest session lease has passed since (law 14). An object that no session can
//! commit any more counts as dropped by the entry at which a full sync found it (law 17).
//!
//! The lease counts from the last floor, not from the drop. The mounts of a lagging mirror read the old list of slices until the
//! mirror applies the drop, and may cache that list for one more lease. [`DeletionDelay`] measures this delay in the leader's
//! memory. A new leader begins again, which only delays deletions.
//!
//! Blocks that were never copied are queued too: a copy may have been in flight, and deleting an absent object is no error.

use super::Ledger;
use crate::rows::{self, Key, KeyReader, end_of, prefix};
use farshore_meta::kv::{KvRead, Space, StorageError};
use farshore_types::{BlockKey, ControlTime, EpochId, LogIndex};
use std::collections::VecDeque;

/// The version from which on the queue knows which of its blocks were damaged.
const DROPPED_DAMAGE_SINCE: u32 = 3;

/// Objects of blocks that were dropped at or below `horizon` may be deleted, as long as `epoch` is the newest: after a rewind
/// the same indexes name other entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeletionWindow {
    pub horizon: LogIndex,
    pub epoch: EpochId,
}

impl DeletionWindow {
    /// Whether no other epoch has begun since.
    pub fn is_open(&self, kv: &dyn KvRead) -> Result<bool, StorageError> {
        Ok(farshore_meta::header(kv)?.lineage.head_id() == self.epoch)
    }
}

/// Delays deletions by a session lease after the last floor of the roster has passed the drop.
#[derive(Clone, Debug, Default)]
pub struct DeletionDelay {
    epoch: EpochId,
    /// Control time and deletion horizon of the last call.
    last: (ControlTime, LogIndex),
    /// Deletion horizons, each with a control time by which the floors had reached it; the oldest first. There is at most one
    /// for each tick of a lease, and one more.
    reached: VecDeque<(ControlTime, LogIndex)>,
}

impl DeletionDelay {
    /// Takes the present deletion horizon ([`crate::deletion_horizon`]) and epoch. Returns the horizon that the floors had
    /// reached a lease ago. A new epoch begins with a full lease.
    pub fn advance(&mut self, now: ControlTime, present: DeletionWindow, lease: ControlTime) -> DeletionWindow {
        let DeletionWindow { horizon, epoch } = present;
        if epoch != self.epoch {
            *self = DeletionDelay { epoch, ..DeletionDelay::default() };
        }
        let (before, last) = std::mem::replace(&mut self.last, (now, horizon));
        // Control time moves in ticks: a horizon reached during a tick counts from that tick's end.
        if now > before {
            self.reached.push_back((now, last));
        }
        // A cluster that joins the roster starts below the others, and its mounts get a lease from when it has caught up.
        self.reached.iter_mut().for_each(|(_, reached)| *reached = horizon.min(*reached));
        let is_over = |(since, _): &(ControlTime, LogIndex)| since.0.saturating_add(lease.0) <= now.0;
        while self.reached.get(1).is_some_and(is_over) {
            self.reached.pop_front();
        }
        let reached = self.reached.front().filter(|reached| is_over(reached));
        DeletionWindow { horizon: reached.map_or(LogIndex(0), |(_, reached)| *reached), epoch }
    }
}

/// The largest page that [`deletable`] returns, whatever `limit` is. The next call returns the rest.
pub const DELETABLE_MAX: usize = 10_000;

fn queue_key(dropped: LogIndex, block: BlockKey) -> Vec<u8> {
    Key::new(prefix::DELETION).number(dropped.0).block(block).done()
}

fn index_key(block: BlockKey) -> Vec<u8> {
    Key::new(prefix::DELETION_BY_BLOCK).block(block).done()
}

fn damage_key(block: BlockKey) -> Vec<u8> {
    Key::new(prefix::DROPPED_DAMAGE).block(block).done()
}

/// Whether a block that waits for deletion was damaged when it was dropped.
pub(crate) fn was_damaged(kv: &dyn KvRead, block: BlockKey) -> Result<bool, StorageError> {
    Ok(rows::get::<()>(kv, &damage_key(block))?.is_some())
}

fn uncopied_key(block: BlockKey) -> Vec<u8> {
    Key::new(prefix::DROPPED_UNCOPIED).block(block).done()
}

/// Whether a block that waits for deletion has the mark of [`Ledger::mark_uncopied`].
pub(crate) fn was_uncopied(kv: &dyn KvRead, block: BlockKey) -> Result<bool, StorageError> {
    Ok(rows::get::<()>(kv, &uncopied_key(block))?.is_some())
}

/// The index of the entry that dropped a block, if its object waits for deletion.
pub fn pending_deletion(kv: &dyn KvRead, block: BlockKey) -> Result<Option<LogIndex>, StorageError> {
    rows::get(kv, &index_key(block))
}

/// At most `limit` blocks that were dropped at or below `horizon`, oldest drop first. While the [`DeletionWindow`] is open,
/// their objects may be deleted.
pub fn deletable(kv: &dyn KvRead, horizon: LogIndex, limit: usize) -> Result<Vec<BlockKey>, StorageError> {
    let end = Key::new(prefix::DELETION).number(horizon.0.saturating_add(1)).done();
    let rows = kv.scan(Space::Local, prefix::DELETION, Some(&end))?.take(limit.min(DELETABLE_MAX));
    rows.map(|row| queued_block(row?.0)).collect()
}

/// At most `limit` queued blocks with the indexes of their drops, in that order, up to the index `until` (inclusive). The page begins
/// after a block of an earlier page, or after all blocks of an index.
pub fn dropped_after(
    kv: &dyn KvRead,
    (index, block): (LogIndex, Option<BlockKey>),
    until: LogIndex,
    limit: usize,
) -> Result<Vec<(LogIndex, BlockKey)>, StorageError> {
    let past = |index: LogIndex| Key::new(prefix::DELETION).number(index.0.saturating_add(1)).done();
    let (from, end) = (block.map_or_else(|| past(index), |block| [queue_key(index, block), vec![0]].concat()), past(until));
    if from >= end {
        return Ok(vec![]);
    }
    let rows = kv.scan(Space::Local, &from, Some(&end))?.take(limit.min(DELETABLE_MAX));
    rows.map(|row| {
        let mut reader = KeyReader::new(row?.0, prefix::DELETION)?;
        Ok((reader.index()?, reader.block()?))
    })
    .collect()
}

fn queued_block(key: &[u8]) -> Result<BlockKey, StorageError> {
    let mut reader = KeyReader::new(key, prefix::DELETION)?;
    reader.index()?;
    reader.block()
}

impl Ledger<'_, '_> {
    pub fn queue_deletion(&mut self, block: BlockKey, dropped: LogIndex) -> Result<(), StorageError> {
        self.unqueue_deletion(block)?;
        rows::put(self.txn, &queue_key(dropped, block), &())?;
        rows::put(self.txn, &index_key(block), &dropped)?;
        self.counters.deletions.add(block.size);
        Ok(())
    }

    /// Queues a block that was live. Its damage goes with it, because a merged slice may still name it as a source.
    pub fn queue_dropped(&mut self, block: BlockKey, dropped: LogIndex) -> Result<(), StorageError> {
        self.queue_deletion(block, dropped)?;
        if self.unlist_damage(block)?.is_some() && farshore_meta::header(self.txn.read())?.version >= DROPPED_DAMAGE_SINCE {
            rows::put(self.txn, &damage_key(block), &())?;
        }
        Ok(())
    }

    /// Notes that a queued block was never copied. Only other zones need that, because they do not know its uncopied interval.
    pub fn mark_uncopied(&mut self, block: BlockKey) -> Result<(), StorageError> {
        rows::put(self.txn, &uncopied_key(block), &())
    }

    pub(super) fn unmark_uncopied(&mut self, block: BlockKey) -> Result<(), StorageError> {
        if was_uncopied(self.txn.read(), block)? { self.txn.delete(&uncopied_key(block)) } else { Ok(()) }
    }

    /// Removes a block from the queue; `false` if it was not queued.
    pub fn unqueue_deletion(&mut self, block: BlockKey) -> Result<bool, StorageError> {
        let Some(dropped) = pending_deletion(self.txn.read(), block)? else { return Ok(false) };
        self.txn.delete(&queue_key(dropped, block))?;
        self.txn.delete(&index_key(block))?;
        if was_damaged(self.txn.read(), block)? {
            self.txn.delete(&damage_key(block))?;
        }
        self.unmark_uncopied(block)?;
        self.give_up_missed(block)?;
        self.counters.deletions.sub(block.size);
        Ok(true)
    }

    /// Removes the blocks that were dropped after `to` from the queue, because a rewind undid their drops.
    pub fn unqueue_beyond(&mut self, to: LogIndex) -> Result<(), StorageError> {
        self.unqueue_from(&Key::new(prefix::DELETION).number(to.0.saturating_add(1)).done())
    }

    /// Empties the queue, because the bucket with the objects was replaced.
    pub fn unqueue_all(&mut self) -> Result<(), StorageError> {
        self.unqueue_from(prefix::DELETION)
    }

    fn unqueue_from(&mut self, from: &[u8]) -> Result<(), StorageError> {
        const PAGE: usize = 4096;
        loop {
            let page = self.txn.keys(from, &end_of(prefix::DELETION), PAGE)?;
            for key in &page {
                self.unqueue_deletion(queued_block(key)?)?;
            }
            if page.len() < PAGE {
                return Ok(());
            }
        }
    }
}
