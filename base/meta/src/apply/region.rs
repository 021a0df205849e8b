//! Ledgers of regions that have a bucket and no cluster. The blocks that such a region owes are shared state (law 15), so its ledger changes
//! while an entry is applied. This crate stores the rows; [`SharedLedgers`] knows what they mean.

use super::{Apply, Fail};
use crate::change::Changes;
use crate::header::Header;
use crate::kv::{KvWrite, StorageError};
use crate::region_rows::RegionRows;
use farshore_types::{ErrorKind, RegionId, RegionRecord};

/// Keeps the ledgers of regions that have only a bucket. Like apply, it is deterministic (law 4).
///
/// `rows` presents the region's ledger as the local space, which is the only writable space. Its shared space includes the
/// entry's changes so far. `at` is the position after the entry.
pub trait SharedLedgers {
    /// Updates a region's ledger after an entry. Called for each such region, at the end of every entry.
    fn changed(
        &mut self,
        rows: &mut dyn KvWrite,
        region: &RegionRecord,
        changes: &Changes,
        at: &Header,
    ) -> Result<(), StorageError>;

    /// Applies the operation of a [`farshore_types::Control::Ledger`]. An operation that cannot be decoded is damage (law 4).
    fn operate(&mut self, rows: &mut dyn KvWrite, op: &[u8], at: &Header) -> Result<(), StorageError>;
}

/// Leaves all ledgers as they are.
pub(super) struct NoLedgers;

impl SharedLedgers for NoLedgers {
    fn changed(&mut self, _: &mut dyn KvWrite, _: &RegionRecord, _: &Changes, _: &Header) -> Result<(), StorageError> {
        Ok(())
    }

    fn operate(&mut self, _: &mut dyn KvWrite, _: &[u8], _: &Header) -> Result<(), StorageError> {
        Ok(())
    }
}

impl Apply<'_> {
    /// Fails with `NotFound` for a region whose ledger is not in shared state.
    pub(super) fn operate_ledger(&mut self, region: RegionId, op: &[u8], ledgers: &mut dyn SharedLedgers) -> Result<(), Fail> {
        let volume = self.volume.as_ref().ok_or(ErrorKind::NotFound)?;
        let region = volume.data_regions().find(|record| record.id == region).ok_or(ErrorKind::NotFound)?;
        Ok(ledgers.operate(&mut RegionRows::new(&mut self.txn, region), op, &self.header)?)
    }

    pub(super) fn update_ledgers(&mut self, ledgers: &mut dyn SharedLedgers) -> Result<(), StorageError> {
        for region in self.volume.iter().flat_map(|volume| volume.data_regions()) {
            ledgers.changed(&mut RegionRows::new(&mut self.txn, region), region, &self.changes, &self.header)?;
        }
        Ok(())
    }
}
