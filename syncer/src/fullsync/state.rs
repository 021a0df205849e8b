//! The state of full syncs: the current run, the last report, and when the next run is due (control time, law 6).

use crate::ledger::Ledger;
use crate::ledger::damage::{DamageKind, DamageRow};
use crate::ledger::deletions::pending_deletion;
use crate::ledger::owed::owed_since;
use crate::ledger::writeoff::is_written_off;
use crate::plant::{self, Plant};
use crate::rows::{self, Key, prefix};
use crate::slices;
use crate::txn::LocalTxn;
use farshore_meta::IssuedSlices;
use farshore_meta::kv::{KvRead, Space, StorageError};
use farshore_types::{BlockKey, ControlTime, LogIndex};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most findings that a report lists. Further ones are only counted.
pub const FINDINGS_KEPT: u32 = 1000;
/// The longest name of a foreign object that a finding stores, in bytes. Longer names are cut.
pub const FOREIGN_NAME_MAX: usize = 1024;
/// The most findings in one entry. The caller splits longer lists.
pub const FINDINGS_MAX: usize = 4096;

/// The order of the variants is part of the persisted format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum FindingKind {
    /// A live block that is not owed and not in the listing.
    Missing,
    /// A live block whose object has another length.
    WrongSize,
    /// An object that waits for its deletion: of a dropped block, or of one that was never committed and cannot be any more. This is
    /// normal.
    PendingDeletion,
    /// A block's object that no live slice names, and that may still be committed or is of another history. It is reported and left
    /// alone (law 17).
    Unknown,
    /// An object whose name is not a block's.
    Foreign,
    /// A live block that is not owed, and whose object is in an archive.
    Archived,
}

impl FindingKind {
    /// The version of the state machine that introduced this kind (law 4).
    pub(crate) fn since(self) -> u32 {
        match self {
            FindingKind::Archived => crate::local::ARCHIVED_SINCE,
            _ => 1,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Finding {
    Missing(BlockKey),
    WrongSize { block: BlockKey, found: u64 },
    Unknown { block: BlockKey, found: u64 },
    Foreign { name: String, size: u64 },
    Archived(BlockKey),
}

/// The result of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub run: u64,
    /// Blocks added above this index were not looked for.
    pub begin: LogIndex,
    pub started: ControlTime,
    /// `None` if the run is active or was cancelled.
    pub finished: Option<ControlTime>,
    /// Whether a rewind, a reset or a bound ended the run early. It then proves nothing about objects that it did not see.
    pub partial: bool,
    /// The number of objects in the listing.
    pub listed: u64,
    pub counts: BTreeMap<FindingKind, u64>,
    /// The number of listed findings, at most [`FINDINGS_KEPT`].
    pub kept: u32,
}

/// The stored state of full syncs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullSync {
    pub running: Option<Report>,
    pub last: Option<Report>,
    /// When the next run is due; `None`: not scheduled.
    pub next: Option<ControlTime>,
    pub interval: ControlTime,
    pub runs: u64,
}

/// Reads the stored state of full syncs.
pub fn fullsync(kv: &dyn KvRead) -> Result<FullSync, StorageError> {
    Ok(rows::get(kv, prefix::FULL_SYNC)?.unwrap_or_default())
}

pub fn is_due(kv: &dyn KvRead, control: ControlTime) -> Result<bool, StorageError> {
    let state = fullsync(kv)?;
    Ok(state.running.is_none() && state.next.is_some_and(|next| next <= control))
}

/// The listed findings of a run.
pub fn findings(kv: &dyn KvRead, run: u64) -> Result<Vec<Finding>, StorageError> {
    let (from, to) = (Key::new(prefix::FINDING).number(run).done(), Key::new(prefix::FINDING).number(run + 1).done());
    kv.scan(Space::Local, &from, Some(&to))?
        .map(|row| {
            let (key, bytes) = row?;
            rows::decode(key, bytes)
        })
        .collect()
}

fn save(txn: &mut LocalTxn<'_>, state: &FullSync) -> Result<(), StorageError> {
    rows::put(txn, prefix::FULL_SYNC, state)
}

/// Sets how often a run is due; the first is due one interval from now.
pub(crate) fn schedule(txn: &mut LocalTxn<'_>, interval: ControlTime, control: ControlTime) -> Result<(), StorageError> {
    let mut state = fullsync(txn.read())?;
    if state.next.is_none() || state.interval != interval {
        state.next = Some(ControlTime(control.0.saturating_add(interval.0)));
        state.interval = interval;
        save(txn, &state)?;
    }
    Ok(())
}

/// Starts a run, unless one is active.
pub(crate) fn start(
    txn: &mut LocalTxn<'_>,
    begin: LogIndex,
    applied: LogIndex,
    control: ControlTime,
) -> Result<Option<u64>, StorageError> {
    let mut state = fullsync(txn.read())?;
    if state.running.is_some() || begin > applied {
        return Ok(None);
    }
    state.runs += 1;
    state.running = Some(Report { run: state.runs, begin, started: control, ..Report::default() });
    save(txn, &state)?;
    Ok(Some(state.runs))
}

/// Cancels an active run, because the history that it compared with was rewound or replaced. The next run is due at once.
pub(crate) fn cancel(txn: &mut LocalTxn<'_>) -> Result<(), StorageError> {
    let mut state = fullsync(txn.read())?;
    let Some(mut report) = state.running.take() else { return Ok(()) };
    report.partial = true;
    state.next = Some(ControlTime(0));
    retire(txn, &mut state, report)
}

pub(crate) fn finish(
    txn: &mut LocalTxn<'_>,
    run: u64,
    listed: u64,
    partial: bool,
    control: ControlTime,
) -> Result<bool, StorageError> {
    let mut state = fullsync(txn.read())?;
    let Some(mut report) = state.running.take_if(|report| report.run == run) else { return Ok(false) };
    report.finished = Some(control);
    report.listed = listed;
    report.partial |= partial;
    if state.next.is_some() {
        state.next = Some(ControlTime(control.0.saturating_add(state.interval.0)));
    }
    retire(txn, &mut state, report)?;
    Ok(true)
}

/// Stores a report as the last one, and deletes the findings of the one before.
fn retire(txn: &mut LocalTxn<'_>, state: &mut FullSync, report: Report) -> Result<(), StorageError> {
    txn.delete_range(prefix::FINDING, &Key::new(prefix::FINDING).number(report.run).done())?;
    state.last = Some(report);
    save(txn, state)
}

/// Stores findings of the active run. Checks each finding again against the current state, after the entry `applied`: a block
/// that was dropped or owed in the meantime is not damaged (law 17).
pub(crate) fn take_findings(
    ledger: &mut Ledger<'_, '_>,
    run: u64,
    findings: &[Finding],
    (applied, control): (LogIndex, ControlTime),
) -> Result<u64, StorageError> {
    let mut state = fullsync(ledger.txn.read())?;
    let Some(mut report) = state.running.take_if(|report| report.run == run) else { return Ok(0) };
    let (mut damaged, mut issued) = (0, None);
    for finding in findings.iter().take(FINDINGS_MAX) {
        let Some(kind) = classify(ledger, finding, report.begin, applied, control, &mut issued)? else { continue };
        *report.counts.entry(kind).or_default() += 1;
        damaged += u64::from(matches!(kind, FindingKind::Missing | FindingKind::WrongSize | FindingKind::Archived));
        if kind != FindingKind::PendingDeletion && report.kept < FINDINGS_KEPT {
            let key = Key::new(prefix::FINDING).number(run).number(u64::from(report.kept)).done();
            rows::put(ledger.txn, &key, &shortened(finding))?;
            report.kept += 1;
        }
    }
    state.running = Some(report);
    save(ledger.txn, &state)?;
    Ok(damaged)
}

fn shortened(finding: &Finding) -> Finding {
    match finding {
        Finding::Foreign { name, size } => {
            Finding::Foreign { name: name[..name.floor_char_boundary(FOREIGN_NAME_MAX)].to_owned(), size: *size }
        }
        other => other.clone(),
    }
}

/// Classifies a finding against the current state; `None` if it no longer applies.
fn classify(
    ledger: &mut Ledger<'_, '_>,
    finding: &Finding,
    begin: LogIndex,
    applied: LogIndex,
    control: ControlTime,
    issued: &mut Option<IssuedSlices>,
) -> Result<Option<FindingKind>, StorageError> {
    let (block, damage, kind) = match finding {
        Finding::Missing(block) => (*block, DamageKind::Missing, FindingKind::Missing),
        Finding::Archived(block) => (*block, DamageKind::Missing, FindingKind::Archived),
        Finding::WrongSize { block, .. } => (*block, DamageKind::WrongSize, FindingKind::WrongSize),
        Finding::Unknown { block, .. } => return classify_unknown(ledger, *block, applied, issued),
        Finding::Foreign { .. } => return Ok(Some(FindingKind::Foreign)),
    };
    Ok(damage_found(ledger, block, damage, Some(begin), control)?.then_some(kind))
}

/// Classifies an object that is no block of a live slice. Killed clients leave uncommitted objects behind, and so do uploads that
/// are repeated under new ids. Once no session can commit such an object, it is deleted like the object of a dropped block.
///
/// The object counts as dropped by the present entry, so its deletion waits until no cluster can go back to a state in which its
/// session was open (law 14). A lagging mirror may decide by its own state: a slice id that is used up there is used up in every
/// later state.
fn classify_unknown(
    ledger: &mut Ledger<'_, '_>,
    block: BlockKey,
    applied: LogIndex,
    issued: &mut Option<IssuedSlices>,
) -> Result<Option<FindingKind>, StorageError> {
    let kv = ledger.txn.read();
    let slice = slices::live_slice(kv, block.slice)?;
    if slice.as_ref().is_some_and(|slice| slice.has(block, ledger.home.block_size)) {
        return Ok(None);
    }
    if pending_deletion(kv, block)?.is_some() {
        return Ok(Some(FindingKind::PendingDeletion));
    }
    let issued = match issued {
        Some(issued) => issued,
        None => issued.insert(IssuedSlices::read(kv)?),
    };
    let is_orphan = issued.is_used_up(block.slice) || plant::is(Plant::UnknownIsOrphan);
    if slice.is_some() || !is_orphan {
        return Ok(Some(FindingKind::Unknown));
    }
    ledger.queue_deletion(block, applied)?;
    Ok(Some(FindingKind::PendingDeletion))
}

/// Lists a live block as damaged, unless it is already listed, owed, written off or not yet reached by the history. If a
/// begin index is given, the block must have been added by then.
pub(crate) fn damage_found(
    ledger: &mut Ledger<'_, '_>,
    block: BlockKey,
    kind: DamageKind,
    begin: Option<LogIndex>,
    control: ControlTime,
) -> Result<bool, StorageError> {
    let kv = ledger.txn.read();
    let Some(slice) = slices::live_slice(kv, block.slice)? else { return Ok(false) };
    let expected = slice.has(block, ledger.home.block_size)
        && begin.is_none_or(|begin| slice.added <= begin)
        && owed_since(kv, block)?.is_none()
        && !is_written_off(kv, block)?
        && !crate::ledger::history::history(kv)?.hides(slice.id, slice.added);
    if !expected {
        return Ok(false);
    }
    ledger.list_damage(block, DamageRow { kind, added: slice.added, found: control, tries: 0, reason: None })?;
    Ok(true)
}
