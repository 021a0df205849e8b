//! Keeps usage up to date, and refuses changes that exceed a quota (decision 0124).
//!
//! While usage is counted, the transaction remembers what its recent writes have replaced, and [`Apply::settle_usage`] derives the new
//! usage from that. So code that writes inodes needs no call to be counted. Each operation of a client runs inside
//! [`Apply::metered_op`], which takes all its effects back if it has exceeded a limit.

use super::{Apply, Fail};
use crate::QuotaRefusal;
use crate::kv::StorageError;
use crate::quotas::book::larger;
use crate::quotas::delta::Deltas;
use crate::quotas::shares::Room;
use crate::quotas::{ACCOUNTING, Accounting, Phase, Used, charged, parts_key, quota_key, used_key};
use crate::row::{Window, encode};
use crate::txn::{Recent, SharedRead, SharedTxn};
use farshore_types::quota::{Amount, Limits, QuotaTarget};
use farshore_types::zone::PartOp;
use farshore_types::{AnyOp, ExtendedOp, JournalAction, Op, Reply, SessionId, Uuid};
use std::collections::BTreeMap;

/// What an entry knows about the quotas.
pub(crate) struct Meter {
    /// `None` on a volume without quotas.
    pub accounting: Option<Accounting>,
    /// Whether the present writes may be taken back.
    is_checking: bool,
}

impl Meter {
    pub fn begin(txn: &mut SharedTxn) -> Result<Meter, StorageError> {
        let accounting: Option<Accounting> = txn.row(ACCOUNTING)?;
        txn.remember_writes(accounting.is_some());
        Ok(Meter { accounting, is_checking: false })
    }
}

/// How a change is checked.
#[derive(Clone, Copy)]
struct Check {
    /// The journal whose reservation the change uses.
    journal: Option<Uuid>,
}

/// A change that does not fit.
struct Excess {
    /// The first of the quotas with the least `room`.
    target: QuotaTarget,
    room: Room,
    growth: BTreeMap<QuotaTarget, Amount>,
}

/// `None` for an operation that no quota refuses. A full quota never prevents a removal.
fn check_of(op: &AnyOp) -> Option<Check> {
    let journal = match op {
        AnyOp::Basic(Op::Journal { journal, action: JournalAction::Apply { .. } })
        | AnyOp::Extended(ExtendedOp::Apply { journal, .. }) => Some(*journal),
        AnyOp::Extended(ExtendedOp::Part(PartOp::MakeTop { .. } | PartOp::Clone(_))) => return Some(Check { journal: None }),
        // It commits a transfer, which cannot be taken back, so it checks its growth beforehand.
        AnyOp::Extended(ExtendedOp::Part(PartOp::Carry(_))) => return None,
        _ => None,
    };
    match *op.effective()? {
        Op::Unlink { .. } | Op::UnlinkInode { .. } | Op::UnlinkVersion { .. } | Op::Rmdir { .. } | Op::Journal { .. } => None,
        _ => Some(Check { journal }),
    }
}

impl Apply<'_> {
    /// Applies a session's operation within the quotas.
    pub(super) fn metered_op(&mut self, session: SessionId, op: &AnyOp, window: &mut Window) -> Result<Reply, Fail> {
        let Some(check) = self.meter.accounting.and_then(|_| check_of(op)) else { return self.op(session, op, window) };
        let mut changed = *window;
        let reply = self.checked(check, |apply| apply.op(session, op, &mut changed))?;
        *window = changed;
        Ok(reply)
    }

    fn checked<T>(&mut self, check: Check, step: impl FnOnce(&mut Self) -> Result<T, Fail>) -> Result<T, Fail> {
        self.settle_usage()?;
        let Some(phase) = self.counted_phase() else { return step(self) };
        let savepoint = self.savepoint();
        self.meter.is_checking = true;
        let done = step(self);
        self.meter.is_checking = false;
        let value = done?;
        let recent = self.txn.take_recent();
        let deltas = Deltas::of(&self.txn, &self.header, &recent, phase)?;
        if let Some(excess) = self.exceeded(deltas.growth(), check)? {
            self.take_back(recent)?;
            self.roll_back(savepoint);
            return self.refuse_excess(excess);
        }
        self.store_usage(&deltas)?;
        Ok(value)
    }

    /// Waits or fails unless this zone's shares have room for this growth.
    pub(super) fn require_room(&mut self, growth: &[(QuotaTarget, Amount)]) -> Result<(), Fail> {
        self.settle_usage()?;
        self.exceeded(growth.iter().copied(), Check { journal: None })?.map_or(Ok(()), |excess| self.refuse_excess(excess))
    }

    /// Always fails.
    fn refuse_excess<T>(&mut self, Excess { target, room, growth }: Excess) -> Result<T, Fail> {
        if room == Room::Elsewhere {
            self.wait_for_room(target, growth)?;
        }
        // The room that is missing may be reserved, and then the next attempt can have it.
        self.recall_reservations(target)?;
        let has_given_up = room == Room::Elsewhere;
        self.changes.refusals.extend(self.session.map(|session| QuotaRefusal { session, target, has_given_up }));
        Err(target.refusal().into())
    }

    fn take_back(&mut self, recent: Recent) -> Result<(), StorageError> {
        for (key, value) in recent {
            match value {
                Some(value) => self.txn.put(&key, value)?,
                None => self.txn.delete(&key)?,
            }
        }
        self.txn.take_recent();
        Ok(())
    }

    /// If all quotas have room for these changes, it takes them from the journal's reservation, or recalls the reservations if room gets
    /// short.
    fn exceeded(&mut self, growths: impl Iterator<Item = (QuotaTarget, Amount)>, check: Check) -> Result<Option<Excess>, Fail> {
        let (mut all, mut exceeded, mut short) = (BTreeMap::new(), None, Vec::new());
        let since = self.waiting_request()?.since;
        for (target, growth) in growths {
            let Some(limits) = self.txn.row::<Limits>(&quota_key(target))? else { continue };
            let (row, reserved) = (self.share(target)?, self.reserved(target)?);
            let taken = charged(&self.txn, target)?.plus(reserved);
            let room = row.room(limits, taken, growth, since);
            if room > exceeded.map_or(Room::Free, |(_, worst)| worst) {
                exceeded = Some((target, room));
            }
            // The journals are recalled when the free room is less than twice what they have reserved.
            short.extend((row.room(limits, taken.plus(reserved), growth, since) != Room::Free).then_some(target));
            all.insert(target, growth);
        }
        if let Some(journal) = check.journal
            && self.use_reservation(journal, all.values().copied().fold(Amount::ZERO, larger))?
        {
            return Ok(None);
        }
        for target in short.into_iter().filter(|_| exceeded.is_none()) {
            self.recall_reservations(target)?;
        }
        Ok(exceeded.map(|(target, room)| Excess { target, room, growth: all }))
    }

    fn counted_phase(&self) -> Option<Phase> {
        self.meter.accounting.map(|accounting| accounting.phase).filter(|phase| *phase != Phase::Clearing)
    }

    /// Brings the rows of usage up to date with all writes so far. Inside a checked step it does nothing.
    pub(super) fn settle_usage(&mut self) -> Result<(), StorageError> {
        if self.meter.is_checking {
            return Ok(());
        }
        let recent = self.txn.take_recent();
        let Some(Accounting { phase, .. }) = self.meter.accounting.filter(|_| !recent.is_empty()) else { return Ok(()) };
        let deltas = Deltas::of(&self.txn, &self.header, &recent, phase)?;
        self.store_usage(&deltas)
    }

    /// No inode may have been written since the deltas were derived.
    pub(super) fn store_usage(&mut self, deltas: &Deltas) -> Result<(), StorageError> {
        let is_counted = self.counted_phase().is_some();
        let of_targets = deltas.changed().map(|(target, delta)| (used_key(target), delta));
        let of_parts = deltas.changed_parts().map(|(anchor, delta)| (parts_key(anchor), delta));
        for (key, delta) in of_targets.chain(of_parts).filter(|_| is_counted) {
            let now = delta.applied_to(self.txn.row(&key)?.unwrap_or_default());
            if now == Used::default() {
                self.txn.delete(&key)?;
            } else {
                self.txn.put(&key, encode(&now))?;
            }
        }
        // With several zones, the next tally ends such a quota in all of them.
        if self.header.zones.is_none() {
            deltas.purged.iter().try_for_each(|directory| self.delete_quota(QuotaTarget::Directory(*directory)).map(drop))?;
        }
        self.txn.take_recent();
        Ok(())
    }
}
