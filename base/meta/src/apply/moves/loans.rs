//! Lends and repays slices, and removes the forwards of purged inodes. [`crate::moves::loans`] describes loans.

use crate::apply::Apply;
use crate::kv::StorageError;
use crate::moves::Row;
use crate::moves::loans::notice_key;
use crate::parts::{ANCHORS, part_key};
use crate::plant::{self, MetaFault};
use crate::row::encode;
use crate::slice_index;
use crate::txn::SharedRead;
use farshore_types::SliceId;
use farshore_types::zone::{Notice, ZoneId};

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

    pub(super) fn forget_notices(&mut self, to: ZoneId, through: u64) -> Result<(), StorageError> {
        self.txn.keys(&Row::Notice.of(to.0), &notice_key(to, through).end())?.iter().try_for_each(|key| self.txn.delete(key))
    }

    /// Skips those that it has taken before.
    pub(super) fn take_notices(&mut self, from: ZoneId, notices: &[(u64, Notice)]) -> Result<(), StorageError> {
        let taken: u64 = self.txn.row(&Row::Taken.of(from.0))?.unwrap_or_default();
        for (number, notice) in notices.iter().filter(|(number, _)| *number > taken || plant::has(MetaFault::NoticeTakenTwice)) {
            match *notice {
                Notice::Repaid(slice) => self.end_loan(slice, from)?,
                Notice::Purged(ino) => {
                    [Row::Forward.of(ino.0), part_key(ANCHORS, ino)].iter().try_for_each(|key| self.delete_present(key))?
                }
            }
            self.txn.put(&Row::Taken.of(from.0), encode(number))?;
        }
        Ok(())
    }

    fn end_loan(&mut self, id: SliceId, borrower: ZoneId) -> Result<(), StorageError> {
        let mut borrowers: Vec<ZoneId> = self.txn.row(&Row::Borrowers.of(id.0))?.unwrap_or_default();
        let Some(at) = borrowers.iter().position(|zone| *zone == borrower) else { return Ok(()) };
        borrowers.remove(at);
        if !borrowers.is_empty() {
            return self.txn.put(&Row::Borrowers.of(id.0), encode(&borrowers));
        }
        self.txn.delete(&Row::Borrowers.of(id.0))?;
        let sharing = slice_index::location(&self.txn, id)?.ok_or_else(|| slice_index::not_indexed(id))?.sharing;
        if sharing.is_detached && sharing.references == 0 { self.drop_detached(id) } else { Ok(()) }
    }
}
