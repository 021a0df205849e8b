//! Zone 0 books the tallies, and every zone carries out its orders about shares (law 43). [`crate::quotas::book`] decides.

use crate::apply::{Apply, Fail};
use crate::kv::StorageError;
use crate::quotas::book::{Division, larger};
use crate::quotas::shares::{Room, ShareRow, book_key, share_key, share_row};
use crate::quotas::{charged, quota_key};
use crate::row::encode;
use crate::txn::SharedRead;
use crate::waiting::all_waiting;
use farshore_types::ErrorKind;
use farshore_types::quota::{Amount, Limits, QuotaTarget};
use farshore_types::zone::{Order, ShareOrder, Shortage, Tally, TallyLine, ZoneId};

/// Zone 0.
impl Apply<'_> {
    pub(super) fn book_tally(&mut self, tally: &Tally) -> Result<(), Fail> {
        if tally.zone.0 >= self.header.zone_count() {
            return Err(ErrorKind::InvalidArgument.into());
        }
        for &(target, line) in &tally.lines {
            self.divide(target, |division| match line {
                TallyLine::Held { holding, demand, is_alone } => division.hear(tally, holding, demand, is_alone),
                TallyLine::Gone => division.orders.push(((0..division.zones).map(ZoneId).collect(), ShareOrder::End)),
            })?;
        }
        Ok(())
    }

    /// Changes the book of a quota, if this is zone 0 of several and the quota exists.
    pub(in crate::apply) fn divide(
        &mut self,
        target: QuotaTarget,
        change: impl FnOnce(&mut Division),
    ) -> Result<(), StorageError> {
        let own = self.header.zones.filter(|own| own.zone.is_first());
        let Some((own, limits)) = own.zip(self.txn.row(&quota_key(target))?) else { return Ok(()) };
        let book = self.txn.row(&book_key(target))?.unwrap_or_default();
        let mut division = Division { book, limits, zones: own.count, after: own.orders, orders: Vec::new() };
        change(&mut division);
        self.txn.put(&book_key(target), encode(&division.book))?;
        for (zones, order) in division.orders {
            if zones.contains(&ZoneId::FIRST) {
                self.change_share(target, order)?;
            }
            self.order(zones.into_iter().filter(|zone| !zone.is_first()), Order::Share(target, order))?;
        }
        Ok(())
    }
}

/// Every zone.
impl Apply<'_> {
    pub(in crate::apply) fn share(&self, target: QuotaTarget) -> Result<ShareRow, StorageError> {
        if self.header.zones.is_some() { share_row(&self.txn, target) } else { Ok(ShareRow::WHOLE) }
    }

    /// What this zone has used and reserved of a quota.
    pub(in crate::apply) fn taken(&self, target: QuotaTarget) -> Result<Amount, StorageError> {
        Ok(charged(&self.txn, target)?.plus(self.reserved(target)?))
    }

    pub(super) fn change_share(&mut self, target: QuotaTarget, order: ShareOrder) -> Result<(), StorageError> {
        let Some(limits) = self.txn.row(&quota_key(target))? else { return Ok(()) };
        let mut row = self.share(target)?;
        match order {
            ShareOrder::Grant(share) => row.share = larger(row.share, share),
            ShareOrder::Recall => row.share = self.needed_by_waiting(target, limits, &row)?,
            ShareOrder::Revoke => (row.share, row.shortage) = (Amount::ZERO, None),
            ShareOrder::Refuse(shortage) => row.shortage = Some(shortage),
            ShareOrder::End => return self.delete_quota(target).map(drop),
        }
        if matches!(order, ShareOrder::Recall | ShareOrder::Revoke) {
            self.recall_reservations(target)?;
        }
        self.txn.put(&share_key(target), encode(&row))
    }

    /// Lets the shares follow the usage that a transfer brings or takes away.
    pub(in crate::apply) fn shift_shares(&mut self, usage: &[(QuotaTarget, Amount)], arrives: bool) -> Result<(), StorageError> {
        for &(target, amount) in usage {
            if self.txn.bytes(&quota_key(target))?.is_some() {
                let ShareRow { share, elsewhere, .. } = self.share(target)?;
                let (share, elsewhere) = if arrives {
                    (share.plus(amount), elsewhere.minus(amount))
                } else {
                    (share.minus(amount), elsewhere.plus(amount))
                };
                self.txn.put(&share_key(target), encode(&ShareRow { share, shortage: None, elsewhere }))?;
            }
        }
        Ok(())
    }

    /// A request has waited in vain for this growth. Those that have come meanwhile and need as much do not wait again.
    pub(super) fn give_up_on(&mut self, target: QuotaTarget, growth: Amount) -> Result<(), StorageError> {
        let (total, share) = (self.taken(target)?.plus(growth), self.share(target)?.share);
        let part = |total: u64, share| if total > share { total - 1 } else { u64::MAX };
        let most = Amount { bytes: part(total.bytes, share.bytes), inodes: part(total.inodes, share.inodes) };
        self.change_share(target, ShareOrder::Refuse(Shortage { index: self.index, most }))
    }

    /// The part of a share that a recall leaves. Two zones could otherwise take the last room from each other for ever.
    fn needed_by_waiting(&self, target: QuotaTarget, limits: Limits, row: &ShareRow) -> Result<Amount, StorageError> {
        let (mut taken, mut needed) = (self.taken(target)?, Amount::ZERO);
        for request in all_waiting(&self.txn)? {
            if let Some(growth) = request.needs(target, self.header.time)
                && row.room(limits, taken, growth, request.since) == Room::Free
            {
                taken = taken.plus(growth);
                needed = taken;
            }
        }
        Ok(Amount { bytes: needed.bytes.min(row.share.bytes), inodes: needed.inodes.min(row.share.inodes) })
    }

    pub(super) fn record_elsewhere(&mut self, news: &[(QuotaTarget, Amount)]) -> Result<(), Fail> {
        for &(target, elsewhere) in news {
            if self.txn.bytes(&quota_key(target))?.is_some() {
                self.txn.put(&share_key(target), encode(&ShareRow { elsewhere, ..self.share(target)? }))?;
            }
        }
        Ok(())
    }
}
