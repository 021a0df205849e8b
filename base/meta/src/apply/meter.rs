//! Keeps usage up to date, and refuses changes that exceed a quota (decision 0124).
//!
//! While usage is counted, the transaction remembers what its recent writes have replaced, and [`Apply::settle_usage`] derives the new
//! usage from that. So code that writes inodes needs no call to be counted. Each operation of a client runs inside
//! [`Apply::metered_op`], which takes all its effects back if it has exceeded a limit.

use super::{Apply, Fail};
use crate::kv::StorageError;
use crate::quotas::delta::Deltas;
use crate::quotas::{ACCOUNTING, Accounting, Phase, Used, quota_key, used, used_key};
use crate::row::{Window, encode};
use crate::txn::{Recent, SharedRead, SharedTxn};
use farshore_types::quota::{Amount, Limits, QuotaTarget};
use farshore_types::{AnyOp, ExtendedOp, JournalAction, Op, Reply, SessionId, Uuid};

/// The journals are recalled when a quota's free room is less than this many times what they have reserved.
const RECALL_FACTOR: u64 = 2;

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

/// `None` for an operation that no quota refuses. A full quota never prevents a removal.
fn check_of(op: &AnyOp) -> Option<Check> {
    let journal = match op {
        AnyOp::Basic(Op::Journal { journal, action: JournalAction::Apply { .. } })
        | AnyOp::Extended(ExtendedOp::Apply { journal, .. }) => Some(*journal),
        _ => None,
    };
    match *op.effective()? {
        Op::Unlink { .. } | Op::UnlinkInode { .. } | Op::Rmdir { .. } | Op::Journal { .. } => None,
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
        let deltas = Deltas::of(&self.txn, &recent, phase)?;
        if let Some(target) = self.exceeded(&deltas, check)? {
            self.take_back(recent)?;
            self.roll_back(savepoint);
            // The room that is missing may be reserved, and then the next attempt can have it.
            self.recall_reservations(target)?;
            return Err(target.refusal().into());
        }
        self.store_usage(&deltas)?;
        Ok(value)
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

    /// The first quota that has no room for these changes. If there is none, it takes them from the journal's reservation, or recalls
    /// the reservations if room gets short.
    fn exceeded(&mut self, deltas: &Deltas, check: Check) -> Result<Option<QuotaTarget>, StorageError> {
        let (mut most, mut exceeded, mut short) = (Amount::ZERO, None, Vec::new());
        for (target, delta) in deltas.changed() {
            let growth = delta.growth();
            if growth == Amount::ZERO {
                continue;
            }
            let Some(limits) = self.txn.row::<Limits>(&quota_key(target))? else { continue };
            most = Amount { bytes: most.bytes.max(growth.bytes), inodes: most.inodes.max(growth.inodes) };
            let (after, reserved) = (used(&self.txn, target)?.amount().plus(growth), self.reserved(target)?);
            let parts = [
                (limits.bytes, growth.bytes, after.bytes, reserved.bytes),
                (limits.inodes, growth.inodes, after.inodes, reserved.inodes),
            ];
            for (limit, growth, after, reserved) in parts {
                let Some(limit) = limit.filter(|_| growth > 0) else { continue };
                exceeded = exceeded.or((after.saturating_add(reserved) > limit).then_some(target));
                short.extend((after.saturating_add(reserved.saturating_mul(RECALL_FACTOR)) > limit).then_some(target));
            }
        }
        if let Some(journal) = check.journal
            && self.use_reservation(journal, most)?
        {
            return Ok(None);
        }
        for target in short.into_iter().filter(|_| exceeded.is_none()) {
            self.recall_reservations(target)?;
        }
        Ok(exceeded)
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
        let deltas = Deltas::of(&self.txn, &recent, phase)?;
        self.store_usage(&deltas)
    }

    /// No inode may have been written since the deltas were derived.
    pub(super) fn store_usage(&mut self, deltas: &Deltas) -> Result<(), StorageError> {
        let is_counted = self.counted_phase().is_some();
        for (target, delta) in deltas.changed().filter(|_| is_counted) {
            let now = delta.applied_to(used(&self.txn, target)?);
            if now == Used::default() {
                self.txn.delete(&used_key(target))?;
            } else {
                self.txn.put(&used_key(target), encode(&now))?;
            }
        }
        for directory in &deltas.purged {
            self.delete_quota(QuotaTarget::Directory(*directory))?;
        }
        self.txn.take_recent();
        Ok(())
    }
}
