//! Cluster-local entries: workers' completions, floors, and operators' decisions. Every node of one cluster applies them in
//! the order of its Raft log. They are never mirrored (law 2).

use crate::floors::{self, Floor};
use crate::fullsync::state::{self as fullsync, Finding, FindingKind};
use crate::ledger::Ledger;
use crate::ledger::counters::Class;
use crate::ledger::damage::{DamageKind, damage};
use crate::ledger::missed::{MISSED_SINCE, missed};
use crate::ledger::owed::{OwedRow, owed, owed_since};
use crate::ledger::writeoff::{self, WriteOffState, WrittenOff};
use crate::limit::{self, Limit};
use crate::plant::{self, Plant};
use crate::rows::{self, prefix};
use crate::scrub::{SCRUB_SINCE, Scrub};
use crate::slices;
use crate::txn::LocalTxn;
use crate::watermarks;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{BlockKey, ClusterId, ControlTime, Incarnation, Lineage, LogIndex, Reason, SliceId, TaskId};
use serde::{Deserialize, Serialize};

/// A worker's claim that a block is in this region's bucket. The evidence can only come from the block's bytes (law 16).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Completion {
    pub task: TaskId,
    pub block: BlockKey,
    pub length: u32,
    pub crc32c: u32,
    /// The incarnation of the bucket that was written. A copy in a replaced bucket proves nothing about the new one (law 12).
    pub incarnation: Incarnation,
}

/// A cluster-local entry. The order of the variants is part of the persisted format: append, never reorder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LocalOp {
    Completions(Vec<Completion>),
    /// A HEAD found no object: the block stays owed, and is no longer unverified (law 20).
    Absent {
        blocks: Vec<BlockKey>,
        incarnation: Incarnation,
    },
    /// The objects of these dropped blocks are deleted from the bucket.
    Deleted {
        blocks: Vec<BlockKey>,
        incarnation: Incarnation,
    },
    /// Promises `floor`. Refused unless every block that is live at `floor` is in the bucket (law 14).
    CommitFloor {
        floor: LogIndex,
    },
    /// The floors of other clusters.
    KnownFloors(Vec<(ClusterId, LogIndex, Lineage)>),
    Failing {
        block: BlockKey,
        reason: Reason,
        tries: u32,
    },
    WriteOff {
        block: BlockKey,
        reason: String,
        by: String,
    },
    UndoWriteOff {
        block: BlockKey,
        by: String,
    },
    /// Stops all leases until this local control time.
    Pause {
        until: ControlTime,
        reason: String,
        by: String,
    },
    Resume,
    /// Advances local control time (law 6).
    Tick {
        delta: ControlTime,
    },
    /// Owes one page of the history if the cursor in state is still `cursor`.
    OweHistory {
        cursor: Option<SliceId>,
        limit: u32,
    },
    FullSyncSchedule {
        interval: ControlTime,
    },
    FullSyncStart {
        begin: LogIndex,
    },
    FullSyncFindings {
        run: u64,
        findings: Vec<Finding>,
    },
    FullSyncFinish {
        run: u64,
        listed: u64,
        partial: bool,
    },
    /// Blocks that a reader or a checker found rotten or missing.
    Damage {
        blocks: Vec<(BlockKey, DamageKind)>,
    },
    /// A worker has read this incarnation in the bucket's identity object (law 15).
    Identified {
        incarnation: Incarnation,
    },
    /// Limits the copy rate into the bucket; `None` removes the limit.
    Limit(Option<Limit>),
    /// The missed blocks that were live at this goal have been copied. Refused if the ledger lacks one (law 13).
    Reached {
        index: LogIndex,
    },
    /// Sets [`floors::lacking_failover`], just before that failover.
    LackingFailover(Option<u32>),
    /// Stores how far the scrub is.
    Scrub(Scrub),
}

/// The version from which on a ledger tells archived blocks from missing ones.
pub(crate) const ARCHIVED_SINCE: u32 = 4;

impl LocalOp {
    /// The entry for a state machine of this version, in which an archived block may count as a missing one (law 4).
    pub fn at_version(mut self, version: u32) -> LocalOp {
        match &mut self {
            _ if version >= ARCHIVED_SINCE => {}
            LocalOp::Failing { reason: reason @ Reason::Archived, .. } => *reason = Reason::NoSource,
            LocalOp::FullSyncFindings { findings, .. } => {
                for finding in findings {
                    if let Finding::Archived(block) = *finding {
                        *finding = Finding::Missing(block);
                    }
                }
            }
            _ => {}
        }
        self
    }

    /// The entry's canonical bytes: a format byte, then the postcard encoding.
    pub fn encode(&self) -> Vec<u8> {
        rows::encode(self)
    }

    /// The inverse of [`LocalOp::encode`].
    pub fn decode(bytes: &[u8]) -> Result<LocalOp, StorageError> {
        rows::decode(b"local entry", bytes)
    }

    /// The version of the state machine that introduced this entry (law 4).
    pub fn since(&self) -> u32 {
        match self {
            LocalOp::Failing { reason: Reason::Archived, .. } => ARCHIVED_SINCE,
            LocalOp::FullSyncFindings { findings, .. } if findings.iter().any(|it| matches!(it, Finding::Archived(_))) => {
                FindingKind::Archived.since()
            }
            LocalOp::LackingFailover(_) => floors::LACKING_FAILOVER_SINCE,
            LocalOp::Completions(_)
            | LocalOp::Absent { .. }
            | LocalOp::Deleted { .. }
            | LocalOp::CommitFloor { .. }
            | LocalOp::KnownFloors(_)
            | LocalOp::Failing { .. }
            | LocalOp::WriteOff { .. }
            | LocalOp::UndoWriteOff { .. }
            | LocalOp::Pause { .. }
            | LocalOp::Resume
            | LocalOp::Tick { .. }
            | LocalOp::OweHistory { .. }
            | LocalOp::FullSyncSchedule { .. }
            | LocalOp::FullSyncStart { .. }
            | LocalOp::FullSyncFindings { .. }
            | LocalOp::FullSyncFinish { .. }
            | LocalOp::Damage { .. }
            | LocalOp::Identified { .. }
            | LocalOp::Limit(_) => 1,
            LocalOp::Reached { .. } => MISSED_SINCE,
            LocalOp::Scrub(_) => SCRUB_SINCE,
        }
    }
}

/// The result of a local entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalOutcome {
    /// Blocks that were proven to be here and were not before, and their bytes.
    pub copied: u64,
    pub copied_bytes: u64,
    /// Completions whose evidence contradicted metadata. They were not applied; an operator should look at the worker (law 16).
    pub rejected: Vec<TaskId>,
    /// Completions for blocks that were here already, can no longer count, or were copied to a replaced bucket.
    pub stale: u64,
    /// Blocks that became owed, and their lowest add index, for [`crate::Dispatcher::owed_again`].
    pub owed: u64,
    pub lowest_owed: Option<LogIndex>,
    /// The committed floor after an accepted [`LocalOp::CommitFloor`].
    pub floor: Option<LogIndex>,
    /// The run that a [`LocalOp::FullSyncStart`] started.
    pub run: Option<u64>,
    pub damaged: u64,
    /// Whether the entry took effect; `false` if it came too late or twice.
    pub done: bool,
}

/// A pause: who set it, why, and until when.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    pub until: ControlTime,
    pub reason: String,
    pub by: String,
    pub since: ControlTime,
}

/// Local control time: the sum of this cluster's ticks (law 6).
pub fn control_time(kv: &dyn KvRead) -> Result<ControlTime, StorageError> {
    Ok(rows::get(kv, prefix::CONTROL)?.unwrap_or_default())
}

/// The pause in force; `None` once its end has passed. A pause ends by itself.
pub fn pause(kv: &dyn KvRead) -> Result<Option<Pause>, StorageError> {
    let now = control_time(kv)?;
    Ok(rows::get::<Pause>(kv, prefix::PAUSE)?.filter(|pause| pause.until > now))
}

/// Applies a cluster-local entry. `applied` and `lineage` are the current ones of shared state.
pub fn apply_local(
    txn: &mut LocalTxn<'_>,
    op: &LocalOp,
    applied: LogIndex,
    lineage: &Lineage,
) -> Result<LocalOutcome, StorageError> {
    let now = control_time(txn.read())?;
    let mut outcome = match op {
        LocalOp::CommitFloor { floor } => commit_floor(txn, *floor, applied, lineage)?,
        LocalOp::KnownFloors(floors) => {
            for (cluster, floor, lineage) in floors {
                floors::learn(txn, *cluster, &Floor { floor: *floor, lineage: lineage.clone() })?;
            }
            LocalOutcome { done: true, ..LocalOutcome::default() }
        }
        LocalOp::Pause { until, reason, by } => {
            let row = Pause { until: *until, reason: writeoff::audit_text(reason), by: writeoff::audit_text(by), since: now };
            rows::put(txn, prefix::PAUSE, &row)?;
            LocalOutcome { done: true, ..LocalOutcome::default() }
        }
        LocalOp::Resume => {
            let done = pause(txn.read())?.is_some();
            txn.delete(prefix::PAUSE)?;
            LocalOutcome { done, ..LocalOutcome::default() }
        }
        LocalOp::Limit(wanted) => LocalOutcome { done: limit::set(txn, wanted.as_ref())?, ..LocalOutcome::default() },
        LocalOp::LackingFailover(failovers) => {
            rows::put(txn, prefix::LACKING_FAILOVER, failovers)?;
            LocalOutcome { done: true, ..LocalOutcome::default() }
        }
        LocalOp::Scrub(scrub) => {
            rows::put(txn, prefix::SCRUB, scrub)?;
            LocalOutcome { done: true, ..LocalOutcome::default() }
        }
        LocalOp::Tick { delta } => {
            rows::put(txn, prefix::CONTROL, &ControlTime(now.0.saturating_add(delta.0)))?;
            LocalOutcome { done: true, ..LocalOutcome::default() }
        }
        LocalOp::FullSyncSchedule { interval } => {
            fullsync::schedule(txn, *interval, now)?;
            LocalOutcome { done: true, ..LocalOutcome::default() }
        }
        LocalOp::FullSyncStart { begin } => {
            let run = fullsync::start(txn, *begin, applied, now)?;
            LocalOutcome { done: run.is_some(), run, ..LocalOutcome::default() }
        }
        LocalOp::FullSyncFinish { run, listed, partial } => {
            let done = fullsync::finish(txn, *run, *listed, *partial, now)?;
            LocalOutcome { done, ..LocalOutcome::default() }
        }
        LocalOp::Identified { incarnation } => {
            LocalOutcome { done: crate::home::confirm_identity(txn, *incarnation)?, ..LocalOutcome::default() }
        }
        _ => LocalOutcome::default(),
    };
    on_blocks(txn, op, applied, now, &mut outcome)?;
    trim_uncopied_below_floor(txn, applied, lineage)?;
    Ok(outcome)
}

/// Applies the entries that change rows of blocks.
fn on_blocks(
    txn: &mut LocalTxn<'_>,
    op: &LocalOp,
    applied: LogIndex,
    now: ControlTime,
    outcome: &mut LocalOutcome,
) -> Result<(), StorageError> {
    if crate::home::home(txn.read())?.is_none() {
        return Ok(());
    }
    let mut ledger = Ledger::open(txn)?;
    match op {
        LocalOp::Completions(completions) => {
            for completion in completions {
                complete(&mut ledger, completion, now, applied, outcome)?;
            }
            outcome.done = outcome.copied > 0;
        }
        LocalOp::Absent { blocks, incarnation } => {
            for block in blocks.iter().filter(|_| *incarnation == ledger.home.incarnation).copied().collect::<Vec<_>>() {
                outcome.done |= ledger.amend(block, |row| row.unverified = false)?;
            }
        }
        LocalOp::Deleted { blocks, incarnation } if *incarnation == ledger.home.incarnation => {
            for block in blocks {
                outcome.done |= deleted(&mut ledger, *block, now, outcome)?;
            }
        }
        LocalOp::Failing { block, reason, tries } => {
            outcome.done = ledger.amend(*block, |row| {
                row.reason = Some(*reason);
                row.tries = *tries;
            })? || ledger.amend_damage(*block, *tries, *reason)?;
        }
        LocalOp::WriteOff { block, reason, by } => outcome.done = write_off(&mut ledger, *block, (reason, by), now, applied)?,
        LocalOp::UndoWriteOff { block, by } => outcome.done = undo_write_off(&mut ledger, *block, by, now, applied)?,
        LocalOp::Reached { index } => outcome.done = ledger.reach(*index)?,
        LocalOp::OweHistory { cursor, limit } => {
            outcome.owed = ledger.owe_history(*cursor, *limit)?;
            outcome.done = !crate::ledger::history::history(ledger.txn.read())?.pending;
        }
        LocalOp::FullSyncFindings { run, findings } => {
            outcome.damaged = fullsync::take_findings(&mut ledger, *run, findings, (applied, now))?;
            outcome.done = true;
        }
        LocalOp::Damage { blocks } => {
            for (block, kind) in blocks {
                outcome.damaged += u64::from(fullsync::damage_found(&mut ledger, *block, *kind, None, now)?);
            }
            outcome.done = outcome.damaged > 0;
        }
        _ => {}
    }
    outcome.lowest_owed = ledger.close()?;
    Ok(())
}

/// Law 16: compares the evidence with metadata here, where both come from one state. A proven copy is valid in any epoch,
/// so no other check applies.
fn complete(
    ledger: &mut Ledger<'_, '_>,
    completion: &Completion,
    now: ControlTime,
    applied: LogIndex,
    outcome: &mut LocalOutcome,
) -> Result<(), StorageError> {
    let block = completion.block;
    let kv = ledger.txn.read();
    let awaited = owed_since(kv, block)?.is_some() || damage(kv, block)?.is_some() || writeoff::is_written_off(kv, block)?;
    let (live, missed) = (slices::live_slice(kv, block.slice)?.filter(|_| awaited), missed(kv, block)?);
    if (live.is_none() && missed.is_none()) || completion.incarnation != ledger.home.incarnation {
        outcome.stale += 1;
        return Ok(());
    }
    let expected = match live.filter(|slice| slice.has(block, ledger.home.block_size)) {
        Some(slice) => slice.checksums.get(block.index as usize).map(|crc32c| (slice.stored_length(block), *crc32c)),
        None => missed.map(|row| (row.length, row.crc32c)),
    };
    if expected != Some((completion.length, completion.crc32c)) {
        ledger.give_up_missed(block)?;
        ledger.counters.rejected += 1;
        outcome.rejected.push(completion.task);
        if let Some((_, row)) = owed(ledger.txn.read(), block)? {
            ledger.amend(block, |changed| {
                changed.reason = Some(Reason::Evidence);
                changed.tries = row.tries.saturating_add(1);
            })?;
        }
        return Ok(());
    }
    missed.map_or(Ok(()), |row| ledger.copied_missed(block, row))?;
    ledger.remove_owed(block)?;
    ledger.unlist_damage(block)?;
    ledger.end_write_off(block, WriteOffState::Found, now, applied)?;
    ledger.counters.copied.add(block.size);
    outcome.copied += 1;
    outcome.copied_bytes += u64::from(block.size);
    Ok(())
}

/// Handles a deleted object. If metadata still names the block (which laws 14 and 20 rule out), it is listed as damage.
fn deleted(
    ledger: &mut Ledger<'_, '_>,
    block: BlockKey,
    now: ControlTime,
    outcome: &mut LocalOutcome,
) -> Result<bool, StorageError> {
    if ledger.unqueue_deletion(block)? {
        return Ok(true);
    }
    outcome.damaged += u64::from(fullsync::damage_found(ledger, block, DamageKind::Missing, None, now)?);
    Ok(false)
}

fn write_off(
    ledger: &mut Ledger<'_, '_>,
    block: BlockKey,
    audit: (&str, &str),
    now: ControlTime,
    applied: LogIndex,
) -> Result<bool, StorageError> {
    let was_owed = ledger.remove_owed(block)?.map(|(added, row)| (added, row.time));
    let was_damaged = ledger.unlist_damage(block)?;
    let (added, time) = match (was_owed, was_damaged) {
        (Some(found), _) => found,
        (None, Some(row)) => match slices::live_slice(ledger.txn.read(), block.slice)? {
            Some(slice) => (row.added, slice.time),
            None => return Ok(false),
        },
        (None, None) => return Ok(false),
    };
    let row = WrittenOff {
        state: WriteOffState::Standing,
        added,
        time,
        reason: writeoff::audit_text(audit.0),
        by: writeoff::audit_text(audit.1),
        at: now,
        applied,
    };
    ledger.write_off(block, &row)?;
    Ok(true)
}

/// Undoes a write-off: the block is owed again if it is still live. This may put data_synced below the cluster's own floor;
/// data_synced is then null until the block is copied.
fn undo_write_off(
    ledger: &mut Ledger<'_, '_>,
    block: BlockKey,
    by: &str,
    now: ControlTime,
    applied: LogIndex,
) -> Result<bool, StorageError> {
    let Some(row) = writeoff::written_off(ledger.txn.read(), block)?.filter(|row| row.state == WriteOffState::Standing) else {
        return Ok(false);
    };
    let undone = WrittenOff { state: WriteOffState::Undone, by: writeoff::audit_text(by), at: now, applied, ..row };
    ledger.write_off(block, &undone)?;
    let slice = slices::live_slice(ledger.txn.read(), block.slice)?;
    if let Some(slice) = slice.filter(|slice| slice.has(block, ledger.home.block_size)) {
        let row = OwedRow { time: slice.time, unverified: true, class: Class::Live, tries: 0, reason: None };
        ledger.owe(block, slice.added, row)?;
    }
    Ok(true)
}

fn commit_floor(
    txn: &mut LocalTxn<'_>,
    floor: LogIndex,
    applied: LogIndex,
    lineage: &Lineage,
) -> Result<LocalOutcome, StorageError> {
    if !watermarks::may_promise(txn.read(), floor, applied, lineage)? {
        return Ok(LocalOutcome::default());
    }
    if !plant::is(Plant::FloorNotCommitted) {
        floors::promise(txn, floor, lineage)?;
    }
    Ok(LocalOutcome { floor: Some(floor), done: true, ..LocalOutcome::default() })
}

/// Law 13: forgets the uncopied intervals below the committed floor. A rewind may still need the others.
fn trim_uncopied_below_floor(txn: &mut LocalTxn<'_>, applied: LogIndex, lineage: &Lineage) -> Result<(), StorageError> {
    if crate::home::home(txn.read())?.is_none() {
        return Ok(());
    }
    let mut until = floors::floor(txn.read(), lineage)?;
    if plant::is(Plant::ForgetAtDataSynced) {
        until = watermarks::data_synced(txn.read(), applied, lineage)?.unwrap_or_default();
    }
    if plant::is(Plant::ForgetIntervalEarly) {
        until = LogIndex(applied.0.saturating_sub(1));
    }
    let mut ledger = Ledger::open(txn)?;
    ledger.trim_uncopied(until)?;
    ledger.close()?;
    Ok(())
}
