//! Applies the entries of moves and transfers (law 44). [`crate::moves`] describes the rows.

mod arrive;
mod carry;
mod decide;
mod depart;
mod freeze;
mod loans;

use super::{Apply, Fail};
use crate::key;
use crate::kv::StorageError;
use crate::moves::Row;
use crate::parts::{JUNCTIONS, TOPS, TopRow, UNANNOUNCED, part_key, prefix, top_row};
use crate::plant::{self, MetaFault};
use crate::quotas::Phase;
use crate::row::encode;
use crate::txn::SharedRead;
use farshore_types::zone::{MoveChange, Transfer, TransferOrder, ZoneId};
use farshore_types::{ErrorKind, Ino};

impl Apply<'_> {
    pub(super) fn change_moves(&mut self, change: &MoveChange) -> Result<(), Fail> {
        match change {
            MoveChange::Freeze { number, purpose, directories } => {
                self.freeze_directories(self.open(*number)?, *purpose, directories)
            }
            MoveChange::Stage { number, page, cargo } => self.open(*number).and_then(|_| self.stage(*page, cargo)),
            MoveChange::Carry { number, carry } => self.prepare_carry(self.open(*number)?, carry),
            MoveChange::Permit { number, ways } => {
                // A permit that was used leaves an empty row, so that a repeated entry does not bring it back.
                self.open(*number)?;
                Ok(self.txn.put_absent(&Row::Permit.key(), encode(ways)).map(drop)?)
            }
            MoveChange::Notices { from, notices, overtakes } => Ok(self.take_notices(*from, notices, *overtakes)?),
            MoveChange::Delivered { to, numbers } => Ok(self.forget_notices(*to, numbers)?),
            MoveChange::Pin(directory) => self.set_pin(*directory, true).map(drop),
            _ if !self.header.zone().is_first() => Err(ErrorKind::InvalidArgument.into()),
            MoveChange::Request { directory, to } => self.request_move(*directory, *to),
            MoveChange::Balance(plan) => self.queue_plan(plan),
            MoveChange::Balancing(on) => self.set_balancing(*on),
            MoveChange::End { number, end } => self.end_move(*number, end),
            MoveChange::Stay(directories) => Ok(directories.iter().try_for_each(|ino| self.txn.delete(&Row::Visit.of(ino.0)))?),
            MoveChange::Begin(transfer) => self.begin_transfer(*transfer),
            MoveChange::Commit { number, purpose, waybill } => {
                self.commit_transfer(self.undecided(*number)?, Some(*purpose), waybill)
            }
            MoveChange::Ready { session, since, outcome } => self.offer_carry((*session, *since), outcome),
            MoveChange::Abort { number } => self.undecided(*number).and_then(|_| self.abort_transfer()),
        }
    }

    fn open(&self, number: u64) -> Result<Transfer, Fail> {
        let is_meant = |open: &Transfer| open.number == number || plant::has(MetaFault::OlderStepAccepted);
        Ok(self.txn.row(&Row::Open.key())?.filter(is_meant).ok_or(ErrorKind::Changed)?)
    }

    /// The open transfer by which something may come to this zone or leave it.
    pub(super) fn transfer(&self) -> Result<Option<Transfer>, StorageError> {
        let open = if self.header.zones.is_some() { self.txn.row::<Transfer>(&Row::Open.key())? } else { None };
        Ok(open.filter(|open| open.from != open.to))
    }

    /// Whether this zone has an inode, or knows that it is gone.
    pub(super) fn is_local(&self, ino: Ino) -> Result<bool, StorageError> {
        Ok(crate::moves::places::next_zone(&self.txn, &self.header, ino)?.is_none())
    }

    /// Whether the zone's usage is counted and its anchors are passed on. A transfer takes both along.
    fn is_settled(&self) -> Result<bool, StorageError> {
        let is_counted = !self.has_quotas()? || self.meter.accounting.is_some_and(|it| it.phase == Phase::Complete);
        Ok(is_counted && self.has_none(&prefix(UNANNOUNCED))?)
    }

    /// Only a fault of the store lets this fail, because the other zone carries the order out in any case.
    pub(super) fn follow_transfer(&mut self, order: &TransferOrder) -> Result<(), StorageError> {
        match (order, self.transfer()?) {
            (TransferOrder::Open(transfer), _) => return self.txn.put(&Row::Open.key(), encode(transfer)),
            (TransferOrder::Repoint(inos, to), _) => return inos.iter().try_for_each(|ino| self.repoint(*ino, *to)),
            (TransferOrder::Room(growth), _) => return self.shift_shares(growth, true),
            (TransferOrder::Commit(usage), Some(transfer)) => {
                let arrives = transfer.to == self.header.zone();
                match self.txn.row(&Row::Carry.key())? {
                    Some(carry) => self.follow_carry(transfer, &carry),
                    None if arrives => self.arrive(transfer.from),
                    None => self.depart(transfer.to),
                }?;
                if arrives || !plant::has(MetaFault::SharesLeftBehind) {
                    self.shift_shares(usage, arrives)?;
                }
                // The corrections of an earlier recount may concern rows that have left.
                self.txn.put(key::REPAIRED, encode(&self.index))?;
            }
            (TransferOrder::Commit(_), None) | (TransferOrder::Abort, _) => {}
        }
        let rows = [Row::Open, Row::Prepared, Row::Mark, Row::Cargo, Row::Permit, Row::Carry];
        rows.into_iter().try_for_each(|row| self.delete_all(row.key()))
    }

    /// The half may be gone by now, if its directory was being removed.
    fn repoint(&mut self, ino: Ino, to: ZoneId) -> Result<(), StorageError> {
        if let Some(row) = top_row(&self.txn, ino)? {
            self.txn.put(&part_key(TOPS, ino), encode(&TopRow { above: to, since: self.index, ..row }))?;
        } else if self.txn.bytes(&part_key(JUNCTIONS, ino))?.is_some() {
            self.txn.put(&part_key(JUNCTIONS, ino), encode(&to))?;
        } else {
            return Ok(());
        }
        self.put_corrected(ino, self.named_inode(ino)?)
    }
}
