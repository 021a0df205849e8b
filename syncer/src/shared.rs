//! Keeps the ledgers of regions that have only a bucket. They are shared state, and every cluster has them (law 15).
//!
//! Results of workers and decisions of operators are shared entries. Floors are not: each floor entry would raise the index and
//! so require another, and an idle volume would never stop writing entries. Apply commits a floor itself when it needs one.

use crate::apply::apply_changes;
use crate::home::{Home, require_identity_check, set_home};
use crate::ledger::counters::counters;
use crate::local::{LocalOp, LocalOutcome, apply_local};
use crate::txn::LocalTxn;
use crate::watermarks::data_synced;
use farshore_meta::kv::{KvWrite, StorageError};
use farshore_meta::{Changes, Event, Header, SharedLedgers};
use farshore_types::RegionRecord;

/// The most uncopied intervals that a ledger keeps although its watermark has passed them.
const PASSED_MAX: u64 = 256;

/// The ledgers while one shared entry is applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegionLedgers {
    /// The entry's outcome if it was a [`farshore_types::Control::Ledger`].
    pub outcome: Option<LocalOutcome>,
}

impl SharedLedgers for RegionLedgers {
    fn changed(
        &mut self,
        rows: &mut dyn KvWrite,
        region: &RegionRecord,
        changes: &Changes,
        at: &Header,
    ) -> Result<(), StorageError> {
        let beginnings = [Event::Formatted, Event::RegionAdded(region.id), Event::LedgerMoved(region.id)];
        if changes.events.iter().any(|event| beginnings.contains(event))
            && let Some(volume) = farshore_meta::volume(rows)?
        {
            let (region, incarnation) = (region.id, region.incarnation);
            set_home(&mut LocalTxn::new(rows), &Home { cluster: None, region, incarnation, block_size: volume.block_size })?;
        }
        let txn = &mut LocalTxn::new(rows);
        // A primary that was rewound starts an epoch too.
        if changes
            .events
            .iter()
            .any(|event| matches!(event, Event::Lineage(new) if new.head().is_some_and(|epoch| !epoch.planned)))
        {
            require_identity_check(txn)?;
        }
        apply_changes(txn, changes, at.index)?;
        // Only drops add intervals.
        if !changes.dropped.is_empty() && counters(txn.read())?.uncopied > PASSED_MAX { commit_floor(txn, at) } else { Ok(()) }
    }

    fn operate(&mut self, rows: &mut dyn KvWrite, op: &[u8], at: &Header) -> Result<(), StorageError> {
        let op = LocalOp::decode(op)?;
        let txn = &mut LocalTxn::new(rows);
        self.outcome = Some(apply_local(txn, &op, at.index, &at.lineage)?);
        // Each goal leaves a part of the intervals' union behind it.
        if matches!(op, LocalOp::Reached { .. }) { commit_floor(txn, at) } else { Ok(()) }
    }
}

/// Commits the watermark as the ledger's floor, so that the uncopied intervals below it are forgotten (law 13).
fn commit_floor(txn: &mut LocalTxn<'_>, at: &Header) -> Result<(), StorageError> {
    if let Some(floor) = data_synced(txn.read(), at.index, &at.lineage)? {
        apply_local(txn, &LocalOp::CommitFloor { floor }, at.index, &at.lineage)?;
    }
    Ok(())
}
