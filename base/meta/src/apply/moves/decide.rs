//! Zone 0 keeps the moves and the visits, and opens and decides each transfer.

use crate::apply::{Apply, Fail};
use crate::kv::StorageError;
use crate::moves::{Row, Visit};
use crate::row::encode;
use crate::txn::SharedRead;
use farshore_types::zone::{MAX_MOVES, Move, MoveEnd, Order, PlannedMove, Purpose, Transfer, TransferOrder, Waybill, ZoneId};
use farshore_types::{ErrorKind, Ino};
use std::collections::BTreeSet;

/// Moves.
impl Apply<'_> {
    pub(super) fn request_move(&mut self, directory: Ino, to: ZoneId) -> Result<(), Fail> {
        let all: Vec<Move> = Row::Move.all(&self.txn)?;
        if to.0 >= self.header.zone_count() {
            return Err(ErrorKind::InvalidArgument.into());
        }
        if all.last().is_some_and(|last| (last.directory, last.to, last.from, &last.end) == (directory, to, None, &None)) {
            return Ok(());
        }
        self.cancel_balancing()?;
        self.queue_move(directory, None, to)
    }

    pub(super) fn queue_plan(&mut self, plan: &[PlannedMove]) -> Result<(), Fail> {
        if plan.len() > MAX_MOVES || plan.iter().any(|planned| planned.to.0 >= self.header.zone_count()) {
            return Err(ErrorKind::InvalidArgument.into());
        }
        if Row::Move.all::<Move>(&self.txn)?.iter().any(|known| known.end.is_none()) {
            return Err(ErrorKind::Changed.into());
        }
        plan.iter().try_for_each(|planned| self.queue_move(planned.directory, Some(planned.from), planned.to))
    }

    fn queue_move(&mut self, directory: Ino, from: Option<ZoneId>, to: ZoneId) -> Result<(), Fail> {
        let all: Vec<Move> = Row::Move.all(&self.txn)?;
        if all.len() >= MAX_MOVES {
            let oldest = all.iter().find(|known| known.end.is_some()).ok_or(ErrorKind::NoSpace)?;
            self.txn.delete(&Row::Move.of(oldest.number))?;
        }
        let number = all.last().map_or(1, |last| last.number + 1);
        Ok(self.txn.put(&Row::Move.of(number), encode(&Move { number, directory, to, inodes: 0, end: None, from }))?)
    }

    pub(super) fn set_balancing(&mut self, on: bool) -> Result<(), Fail> {
        self.txn.put(&Row::Balancing.key(), encode(&on))?;
        if on { Ok(()) } else { self.cancel_balancing() }
    }

    fn cancel_balancing(&mut self) -> Result<(), Fail> {
        let mut planned =
            Row::Move.all::<Move>(&self.txn)?.into_iter().filter(|known| known.from.is_some() && known.end.is_none());
        planned.try_for_each(|known| self.end_move(known.number, &MoveEnd::Cancelled))
    }

    fn running_move(&self, number: u64) -> Result<Move, Fail> {
        Ok(self.txn.row::<Move>(&Row::Move.of(number))?.filter(|known| known.end.is_none()).ok_or(ErrorKind::Changed)?)
    }

    pub(super) fn end_move(&mut self, number: u64, end: &MoveEnd) -> Result<(), Fail> {
        Ok(self.txn.put(&Row::Move.of(number), encode(&Move { end: Some(end.clone()), ..self.running_move(number)? }))?)
    }
}

/// Transfers.
impl Apply<'_> {
    fn last_transfer(&self) -> Result<Option<(Transfer, bool)>, StorageError> {
        self.txn.row(&Row::Last.key())
    }

    pub(super) fn undecided(&self, number: u64) -> Result<Transfer, Fail> {
        Ok(self.last_transfer()?.filter(|(last, is_open)| *is_open && last.number == number).ok_or(ErrorKind::Changed)?.0)
    }

    pub(super) fn begin_transfer(&mut self, transfer: Transfer) -> Result<(), Fail> {
        if transfer.from.max(transfer.to).0 >= self.header.zone_count() {
            return Err(ErrorKind::InvalidArgument.into());
        }
        if transfer.number != self.last_transfer()?.map_or(1, |(last, _)| last.number + 1) {
            return Err(ErrorKind::Changed.into());
        }
        self.abort_transfer()?;
        self.make_trash_for_zones()?;
        self.txn.put(&Row::Last.key(), encode(&(transfer, true)))?;
        Ok(self.tell([transfer.from, transfer.to], TransferOrder::Open(transfer))?)
    }

    /// Does nothing unless one is open.
    pub(in crate::apply) fn abort_transfer(&mut self) -> Result<(), Fail> {
        let Some((transfer, true)) = self.last_transfer()? else { return Ok(()) };
        Ok(self.close_transfer(transfer, TransferOrder::Abort)?)
    }

    /// A carry has no purpose.
    pub(super) fn commit_transfer(
        &mut self,
        transfer: Transfer,
        purpose: Option<Purpose>,
        waybill: &Waybill,
    ) -> Result<(), Fail> {
        let (Transfer { from, to, .. }, mut holders) = (transfer, Vec::new());
        for session in &waybill.sessions {
            // Such a session keeps its locks for now, but can join no further zone (law 33).
            if self.is_fenced(*session)? {
                return Err(ErrorKind::Changed.into());
            }
            holders.extend((self.is_open(*session)? && !to.is_first()).then_some(*session));
        }
        if let Some(Purpose::Move(number) | Purpose::Balance(number)) = purpose {
            let running = self.running_move(number)?;
            self.txn.put(&Row::Move.of(number), encode(&Move { inodes: running.inodes + waybill.inodes, ..running }))?;
        }
        holders.into_iter().try_for_each(|session| self.join(session, to))?;
        for &directory in &waybill.members {
            let key = Row::Visit.of(directory.0);
            let (home, since) = self.txn.row::<Visit>(&key)?.map_or((from, self.header.time), |visit| (visit.home, visit.since));
            if purpose == Some(Purpose::Visit) && home != to {
                self.txn.put(&key, encode(&Visit { directory, home, host: to, since, inodes: waybill.inodes }))?;
            } else {
                self.txn.delete(&key)?;
            }
        }
        self.close_transfer(transfer, TransferOrder::Commit(waybill.usage.clone()))?;
        for (target, amount) in &waybill.usage {
            self.divide(*target, |division| division.shift(from, to, *amount))?;
        }
        Ok(waybill.neighbours.iter().try_for_each(|(zone, inos)| self.tell([*zone], TransferOrder::Repoint(inos.clone(), to)))?)
    }

    fn close_transfer(&mut self, transfer: Transfer, decision: TransferOrder) -> Result<(), StorageError> {
        self.txn.put(&Row::Last.key(), encode(&(transfer, false)))?;
        self.tell([transfer.from, transfer.to], decision)
    }

    /// Zone 0 carries its own orders out at once.
    pub(super) fn tell(&mut self, zones: impl IntoIterator<Item = ZoneId>, order: TransferOrder) -> Result<(), StorageError> {
        let mut zones = BTreeSet::from_iter(zones);
        if zones.remove(&ZoneId::FIRST) {
            self.follow_transfer(&order)?;
        }
        self.order(zones, Order::Transfer(order))
    }
}
