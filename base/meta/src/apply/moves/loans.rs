//! Lends and repays slices, and removes the forwards of purged inodes. [`crate::moves::loans`] describes loans.

use crate::apply::Apply;
use crate::kv::StorageError;
use crate::moves::Row;
use crate::moves::loans::{lent_at_failovers, notice_key};
use crate::parts::{ANCHORS, part_key};
use crate::plant::{self, MetaFault};
use crate::row::{encode, key_id};
use crate::slice_index;
use crate::txn::SharedRead;
use farshore_types::zone::{Notice, ZoneId};
use farshore_types::{Epoch, LogIndex, SliceId};

/// Most rows of early notices that one entry deletes.
const FORGOTTEN_MAX: usize = 4096;

impl Apply<'_> {
    pub(super) fn lend(&mut self, slice: SliceId, to: ZoneId) -> Result<(), StorageError> {
        if plant::has(MetaFault::NoLoan) {
            return Ok(());
        }
        let mut borrowers: Vec<ZoneId> = self.txn.row(&Row::Borrowers.of(slice.0))?.unwrap_or_default();
        borrowers.push(to);
        self.txn.put(&Row::Borrowers.of(slice.0), encode(&borrowers))
    }

    /// To be called when this zone has dropped a slice that another one has issued.
    pub(in crate::apply) fn repay(&mut self, slice: SliceId) -> Result<(), StorageError> {
        let lender = self.txn.row(&Row::Lender.of(slice.0))?.unwrap_or(ZoneId::of_id(slice.0));
        self.delete_present(&Row::Lender.of(slice.0))?;
        self.notify(lender, Notice::Repaid(slice))
    }

    pub(in crate::apply) fn notify(&mut self, to: ZoneId, notice: Notice) -> Result<(), StorageError> {
        let number = self.txn.row::<u64>(&Row::Noticed.key())?.unwrap_or_default() + 1;
        self.txn.put(&Row::Noticed.key(), encode(&number))?;
        self.txn.put_new(&notice_key(to, number), encode(&(self.index, notice)))
    }

    pub(super) fn forget_notices(&mut self, to: ZoneId, numbers: &[u64]) -> Result<(), StorageError> {
        numbers.iter().try_for_each(|number| self.delete_present(&notice_key(to, *number)))
    }

    /// Skips those that it has taken before. One that overtakes has a row of its own, until all earlier ones are taken.
    pub(super) fn take_notices(&mut self, from: ZoneId, notices: &[(u64, Notice)], overtakes: bool) -> Result<(), StorageError> {
        let taken: u64 = self.txn.row(&Row::Taken.of(from.0))?.unwrap_or_default();
        let early = |number: u64| Row::TakenEarly.of(from.0).with(&crate::packed::id(number));
        for (number, notice) in notices {
            if (*number <= taken || self.txn.bytes(&early(*number))?.is_some()) && !plant::has(MetaFault::NoticeTakenTwice) {
                continue;
            }
            match *notice {
                Notice::Repaid(slice) => self.end_loan(slice, from)?,
                Notice::Purged(ino) => {
                    [Row::Forward.of(ino.0), part_key(ANCHORS, ino)].iter().try_for_each(|key| self.delete_present(key))?
                }
            }
            if overtakes {
                self.txn.put(&early(*number), encode(&()))?;
            }
        }
        let Some((last, _)) = notices.last().filter(|(last, _)| *last > taken && !overtakes) else { return Ok(()) };
        let covered = self
            .txn
            .rows(&early(0), &early(*last).end())?
            .take(FORGOTTEN_MAX)
            .map(|row| key_id(row?.0, Row::TakenEarly.of(from.0).len()));
        covered.collect::<Result<Vec<_>, _>>()?.into_iter().try_for_each(|number| self.txn.delete(&early(number)))?;
        self.txn.put(&Row::Taken.of(from.0), encode(last))
    }

    /// Remembers a failover in which another zone may have lost files with slices of this one (law 44). The target of an open transfer may
    /// have got slices that are not lent yet. A transfer that began later lies in this zone's own lost tail.
    pub(in crate::apply) fn note_loans_at_failover(&mut self, epoch: &Epoch) -> Result<(), StorageError> {
        let is_source = self.transfer()?.is_some_and(|open| open.from == self.header.zone() && open.to != open.from);
        if !is_source && self.has_none(&Row::Borrowers.key())? {
            return Ok(());
        }
        let mut lent = lent_at_failovers(&self.txn)?;
        lent.insert(epoch.failovers, is_source.then_some(epoch.start));
        self.txn.put(&Row::Lender.key(), encode(&lent))
    }

    /// Only the issuing zone deletes a slice, and no lost file has one that was issued after its failover.
    fn note_repayment(&mut self, id: SliceId) -> Result<(), StorageError> {
        let issued = self.header.epoch_of(id.slot()).map_or(0, |epoch| epoch.failovers);
        if !self.header.owns_slice(id) || issued == self.header.lineage.rank().failovers {
            return Ok(());
        }
        let (mut lent, mut is_first) = (lent_at_failovers(&self.txn)?, false);
        for (_, kept) in lent.iter_mut().filter(|(failovers, kept)| **failovers > issued && kept.is_none()) {
            (*kept, is_first) = (Some(LogIndex(self.index.0 - 1)), true);
        }
        if is_first { self.txn.put(&Row::Lender.key(), encode(&lent)) } else { Ok(()) }
    }

    fn end_loan(&mut self, id: SliceId, borrower: ZoneId) -> Result<(), StorageError> {
        let mut borrowers: Vec<ZoneId> = self.txn.row(&Row::Borrowers.of(id.0))?.unwrap_or_default();
        let Some(at) = borrowers.iter().position(|zone| *zone == borrower) else { return Ok(()) };
        borrowers.remove(at);
        if !borrowers.is_empty() {
            return self.txn.put(&Row::Borrowers.of(id.0), encode(&borrowers));
        }
        self.txn.delete(&Row::Borrowers.of(id.0))?;
        self.note_repayment(id)?;
        let sharing = slice_index::location(&self.txn, id)?.ok_or_else(|| slice_index::not_indexed(id))?.sharing;
        if sharing.is_detached && sharing.references == 0 { self.drop_detached(id) } else { Ok(()) }
    }
}
