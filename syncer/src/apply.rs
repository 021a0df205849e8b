//! Updates the ledger after an applied entry, a rewind or a reset of shared state, in the same transaction.
//!
//! Like apply itself, this is deterministic: a function of the rows, the changes and the arguments (law 4).

use crate::fullsync::state as fullsync;
use crate::home;
use crate::ledger::counters::Class;
use crate::ledger::history::{self, replace_bucket};
use crate::ledger::missed::MISSED_SINCE;
use crate::ledger::owed::{self, OwedRow};
use crate::ledger::{Ledger, writeoff};
use crate::plant::{self, Plant};
use crate::slices;
use crate::txn::LocalTxn;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_meta::{Changes, Event, SliceAdded, SliceDropped};
use farshore_types::{BlockKey, BucketId, LogIndex, SliceId, blocks_of};

/// Changes that the leader must pass to its dispatcher after the transaction is committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LedgerEffects {
    /// Blocks that became owed.
    pub owed: u64,
    /// Blocks that entered the deletion queue.
    pub queued: u64,
    /// The lowest add index among the newly owed blocks, for [`crate::Dispatcher::owed_again`].
    pub lowest_owed: Option<LogIndex>,
    /// The history restarted: the leader must propose [`crate::LocalOp::OweHistory`] until it is done.
    pub history_restarted: bool,
    pub rewound: bool,
}

/// Updates the ledger for one shared entry or a rewind. `applied` is the index after it.
pub fn apply_changes(txn: &mut LocalTxn<'_>, changes: &Changes, applied: LogIndex) -> Result<LedgerEffects, StorageError> {
    let mut effects = LedgerEffects::default();
    let blocks_changed =
        !(changes.added.is_empty() && changes.dropped.is_empty() && changes.removed.is_empty()) || changes.rewound.is_some();
    if blocks_changed {
        let mut ledger = Ledger::open(txn)?;
        match changes.rewound {
            Some(to) => {
                assert!(to == applied, "a rewind's index is the applied one");
                effects.rewound = true;
                effects.owed = rewind(&mut ledger, changes, to)?;
            }
            None => {
                assert!(changes.removed.is_empty(), "only a rewind removes slices");
                for slice in &changes.added {
                    effects.owed += add(&mut ledger, slice)?;
                }
                for slice in &changes.dropped {
                    effects.queued += drop_slice(&mut ledger, slice)?;
                }
            }
        }
        effects.lowest_owed = ledger.close()?;
    }
    effects.history_restarted = follow_bucket(txn, changes, applied)?;
    Ok(effects)
}

/// Whether the block was first written to this region's present bucket (law 12). A slice without an origin is owed by every
/// region.
fn is_own(origin: Option<BucketId>, own: BucketId) -> bool {
    origin == Some(own) || (plant::is(Plant::OriginIsARegion) && origin.is_some_and(|origin| origin.region == own.region))
}

fn blocks(ledger: &Ledger<'_, '_>, id: SliceId, size: u32) -> impl Iterator<Item = BlockKey> + use<> {
    blocks_of(id, size, ledger.home.block_size)
}

fn add(ledger: &mut Ledger<'_, '_>, slice: &SliceAdded) -> Result<u64, StorageError> {
    if is_own(slice.origin, ledger.home.bucket()) {
        return Ok(0);
    }
    let mut owed = 0;
    for block in blocks(ledger, slice.id, slice.size) {
        // The block was dropped and is live again. Its object may still be in the bucket, and must no longer be deleted.
        let unverified = ledger.unqueue_deletion(block)?;
        let row = OwedRow { time: slice.time, unverified, class: Class::Live, tries: 0, reason: None };
        owed += u64::from(ledger.owe(block, slice.added, row)?);
    }
    Ok(owed)
}

/// Queues the objects of a dropped slice for deletion, which waits for the floors (law 14). A block that was never copied
/// leaves an uncopied interval (law 13), except when it was written off: an operator decided that it does not hold the
/// watermark back.
fn drop_slice(ledger: &mut Ledger<'_, '_>, slice: &SliceDropped) -> Result<u64, StorageError> {
    let history = history::history(ledger.txn.read())?;
    let hidden = history.hides(slice.id, slice.added) && (history.unverified || !is_own(slice.origin, ledger.home.bucket()));
    let (mut queued, mut uncopied) = (0, Vec::new());
    for block in blocks(ledger, slice.id, slice.size) {
        let was_owed = ledger.remove_owed(block)?.is_some();
        let absent = was_owed || (hidden && !writeoff::is_written_off(ledger.txn.read(), block)?);
        ledger.queue_dropped(block, slice.dropped)?;
        if absent {
            ledger.add_uncopied(slice.added, slice.dropped)?;
            uncopied.push(block);
        }
        queued += 1;
    }
    if !uncopied.is_empty() {
        let header = farshore_meta::header(ledger.txn.read())?;
        if header.zones.is_some() {
            uncopied.iter().try_for_each(|block| ledger.mark_uncopied(*block))?;
        }
        if header.version >= MISSED_SINCE {
            uncopied.iter().try_for_each(|block| ledger.list_missed(slice, *block))?;
        }
    }
    Ok(queued)
}

/// Law 20: forgets the blocks that were added after `to`, owes the revived ones as unverified, and removes the uncopied
/// intervals whose drop the rewind undoes.
fn rewind(ledger: &mut Ledger<'_, '_>, changes: &Changes, to: LogIndex) -> Result<u64, StorageError> {
    for slice in &changes.removed {
        for block in blocks(ledger, slice.id, slice.size) {
            ledger.remove_owed(block)?;
            ledger.unlist_damage(block)?;
        }
    }
    ledger.unqueue_beyond(to)?;
    ledger.rewind_uncopied(to)?;
    if history::history(ledger.txn.read())?.until > to {
        history::move_end(ledger.txn, to)?;
    }
    fullsync::cancel(ledger.txn)?;
    let mut owed = 0;
    for slice in &changes.added {
        assert!(slice.added <= to, "a rewind revives only what was added before its index");
        if !plant::is(Plant::RewindWithoutReowing) {
            owed += revive(ledger, slice)?;
        }
    }
    forbid_owed_beyond(ledger, to)?;
    Ok(owed)
}

fn revive(ledger: &mut Ledger<'_, '_>, slice: &SliceAdded) -> Result<u64, StorageError> {
    let mut owed = 0;
    for block in blocks(ledger, slice.id, slice.size) {
        if writeoff::is_written_off(ledger.txn.read(), block)? {
            continue;
        }
        let row = OwedRow { time: slice.time, unverified: true, class: Class::Live, tries: 0, reason: None };
        owed += u64::from(ledger.owe(block, slice.added, row)?);
    }
    Ok(owed)
}

/// Fails if a block is owed that was added after the rewind's index.
fn forbid_owed_beyond(ledger: &Ledger<'_, '_>, to: LogIndex) -> Result<(), StorageError> {
    match owed::owed_from(ledger.txn.read(), (to.next(), None), 1)?.pop() {
        None => Ok(()),
        Some((added, block, _)) => {
            let key = owed::owed_key(added, block);
            Err(StorageError::damaged(farshore_meta::kv::Space::Local, &key, "a block is owed whose entry a rewind undid"))
        }
    }
}

/// Restarts the history if an entry added this region, moved its ledger, or replaced its bucket (laws 12, 15).
fn follow_bucket(txn: &mut LocalTxn<'_>, changes: &Changes, applied: LogIndex) -> Result<bool, StorageError> {
    if changes.rewound.is_some() || changes.events.is_empty() {
        return Ok(false);
    }
    let Some(home) = home::home(txn.read())? else { return Ok(false) };
    let has_moved = changes.events.contains(&Event::LedgerMoved(home.region));
    if has_moved || changes.events.contains(&Event::RegionAdded(home.region)) {
        history::owe_everything(txn, applied, has_moved)?;
        return Ok(true);
    }
    if !changes.events.contains(&Event::BucketReplaced(home.region)) {
        return Ok(false);
    }
    match slices::incarnation_of(txn.read(), home.region)? {
        Some(incarnation) => replace_bucket(txn, incarnation, applied),
        None => Ok(false),
    }
}

/// Updates the ledger after a snapshot of another cluster has replaced shared state (law 25). `old` is a snapshot read
/// before the reset. With `old`, the ledger applies the difference: new slices are owed, and vanished ones are dropped at
/// `applied`. Without `old`, [`crate::LocalOp::OweHistory`] owes every block as unverified. In both cases data_synced is null
/// until all owed blocks are copied, unless a rewind can cross the snapshot: the earlier states then stay as complete as they were (law 42).
/// The work grows with the number of live slices; the memory does not, since slices are read in
/// pages.
pub fn after_reset(txn: &mut LocalTxn<'_>, old: Option<&dyn KvRead>, applied: LogIndex) -> Result<LedgerEffects, StorageError> {
    fullsync::cancel(txn)?;
    let mut ledger = Ledger::open(txn)?;
    let mut effects = LedgerEffects { rewound: true, ..LedgerEffects::default() };
    match old {
        None => {
            ledger.restart_history(applied, true)?;
            effects.history_restarted = true;
        }
        Some(old) => {
            let before = history::history(ledger.txn.read())?;
            // A history that is still being listed has no complete state.
            let skip = farshore_meta::skips(ledger.txn.read())?.pop().filter(|skip| skip.to == applied && !before.pending);
            if let Some(skip) = skip {
                // Nothing is known of the blocks that came and went in the skipped entries.
                ledger.add_uncopied(skip.from.next(), applied)?;
                history::move_end(ledger.txn, applied)?;
            } else {
                ledger.clear_uncopied()?;
                history::save(ledger.txn, &history::History { until: applied, ..before })?;
            }
            difference(&mut ledger, (old, skip.is_some()), applied, &mut effects)?;
            effects.history_restarted = before.pending;
        }
    }
    effects.lowest_owed = ledger.close()?;
    Ok(effects)
}

/// Merges the old and new live slices in order of their ids. If the old state `is_kept`, a block that it has lacked leaves an interval.
fn difference(
    ledger: &mut Ledger<'_, '_>,
    (old, is_kept): (&dyn KvRead, bool),
    applied: LogIndex,
    effects: &mut LedgerEffects,
) -> Result<(), StorageError> {
    let mut was = slices::Pages::new();
    let mut is = slices::Pages::new();
    loop {
        let (a, b) = (was.peek(old)?.cloned(), is.peek(ledger.txn.read())?.cloned());
        let Some(id) = [&a, &b].into_iter().flatten().map(|slice| slice.id).min() else { return Ok(()) };
        let a = a.filter(|slice| slice.id == id);
        let b = b.filter(|slice| slice.id == id);
        was.skip(id);
        is.skip(id);
        match (a, b) {
            (Some(old), None) => {
                for block in old.blocks(ledger.home.block_size) {
                    if ledger.remove_owed(block)?.is_some() && is_kept {
                        ledger.add_uncopied(old.added, applied)?;
                    }
                    ledger.queue_dropped(block, applied)?;
                    effects.queued += 1;
                }
            }
            (None, Some(new)) => effects.owed += appear(ledger, &new)?,
            (Some(old), Some(new)) if old.added != new.added => {
                for block in new.blocks(ledger.home.block_size) {
                    if let Some((_, row)) = ledger.remove_owed(block)? {
                        ledger.owe(block, new.added, row)?;
                    }
                }
            }
            _ => {}
        }
    }
}

/// Owes a slice that only the new state has.
fn appear(ledger: &mut Ledger<'_, '_>, slice: &slices::LiveSlice) -> Result<u64, StorageError> {
    let mut waited = false;
    for block in slice.blocks(ledger.home.block_size) {
        waited |= ledger.unqueue_deletion(block)?;
    }
    // The history's cursor has not reached this slice, and will owe it.
    if history::history(ledger.txn.read())?.hides(slice.id, slice.added) {
        return Ok(0);
    }
    ledger.owe_slice(slice, Class::History, waited)
}
