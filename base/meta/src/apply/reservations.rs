//! Reserves room in the quotas for the changes that journals keep back (decision 0124).
//!
//! A reservation is one amount. It is taken from each quota in its *scope*, and the journal gets leases only on inodes whose quotas are all
//! in that scope. A lease widens the scope if the quotas have room for the whole amount. Otherwise the journal must end, and the session's next
//! one gets an amount that they have room for. The reservation of a client that knows no scopes is taken from every quota.

use super::{Apply, Fail};
use crate::access::within_at;
use crate::change::Event;
use crate::inode::Inode;
use crate::journals::{JournalRow, holder};
use crate::key::{self, Key};
use crate::kv::StorageError;
use crate::quotas::scopes::{Scope, reserved_from, reserved_key, scope_key, wanted_key};
use crate::quotas::shares::capped;
use crate::quotas::{Accounting, Phase, Reservation, counting, delta, journal_ids, quota_key, records, reservation_key};
use crate::row::{Dentry, encode, key_id};
use crate::txn::SharedRead;
use farshore_types::quota::{Amount, Limits, QuotaTarget, SCOPES_SINCE, WHOLE_JOURNAL};
use farshore_types::{ErrorKind, Ino, NodeKind, SessionId, Uuid};
use std::collections::{BTreeMap, BTreeSet};

/// A journal gets this part of the room that the fullest quota of its scope has left.
const RESERVED_PART: u64 = 8;
/// The largest reservation.
const RESERVED_MAX: Amount = Amount { bytes: 16 << 30, inodes: 1 << 20 };
/// A journal that would get less gets nothing, and its client writes through.
const RESERVED_MIN: Amount = Amount { bytes: 1 << 20, inodes: 16 };
/// Most quotas that a journal hands on to the next one. An inode to which more apply gets no lease.
const WANTED_MAX: usize = 16;
/// Most quotas in a scope. A journal that needs more must end.
const SCOPE_MAX: usize = 4 * WANTED_MAX;
/// Most leases that the move of a directory looks at. A journal whose search is cut short counts as having one below the directory.
const LEASES_SEARCHED: usize = 16_384;

/// The life of a reservation.
impl Apply<'_> {
    /// Gives a new journal its reservation, if the volume has quotas.
    pub(super) fn reserve(&mut self, journal: Uuid, session: SessionId) -> Result<(), StorageError> {
        self.settle_usage()?;
        let has_quotas = self.has_quotas()?;
        let Some(accounting) = self.meter.accounting.filter(|_| has_quotas) else { return Ok(()) };
        let is_scoped = self.header.version.min(self.client_version(session)?) >= SCOPES_SINCE;
        let mut quotas: Vec<QuotaTarget> = if is_scoped {
            self.txn.row(&wanted_key(session))?.unwrap_or_default()
        } else {
            records(&self.txn, accounting.phase)?.iter().map(|quota| quota.target).collect()
        };
        quotas.extend((!quotas.contains(&QuotaTarget::Volume)).then_some(QuotaTarget::Volume));
        let (mut left, mut scope) = (RESERVED_MAX, Scope::default());
        for target in quotas {
            let Some(share) = self.share_of(target)? else { continue };
            if !is_scoped || target == QuotaTarget::Volume || share.covers(RESERVED_MIN) {
                left = Amount { bytes: left.bytes.min(share.bytes), inodes: left.inodes.min(share.inodes) };
                scope.quotas.push(target);
            }
        }
        if accounting.phase != Phase::Complete || !left.covers(RESERVED_MIN) {
            left = Amount::ZERO;
        }
        self.txn.put(&reservation_key(journal), encode(&Reservation { left, is_recalled: false }))?;
        if !is_scoped {
            let reserved = accounting.reserved.plus(left);
            return self.put_accounting(Accounting { reserved, has_unrecalled: true, ..accounting });
        }
        self.change_reserved(&scope.quotas, |reserved| reserved.plus(left))?;
        self.txn.put(&scope_key(journal), encode(&scope))
    }

    /// The most that one journal may reserve from a quota now; `None` if there is no such quota.
    fn share_of(&self, target: QuotaTarget) -> Result<Option<Amount>, StorageError> {
        let Some(limits) = self.txn.row::<Limits>(&quota_key(target))? else { return Ok(None) };
        let (limits, taken) = (capped(limits, self.share(target)?.share), self.taken(target)?);
        let part = |limit: Option<u64>, taken: u64| limit.map_or(u64::MAX, |limit| limit.saturating_sub(taken) / RESERVED_PART);
        Ok(Some(Amount { bytes: part(limits.bytes, taken.bytes), inodes: part(limits.inodes, taken.inodes) }))
    }

    /// What all journals have reserved from a quota.
    pub(super) fn reserved(&self, target: QuotaTarget) -> Result<Amount, StorageError> {
        let from_all = self.meter.accounting.map_or(Amount::ZERO, |accounting| accounting.reserved);
        Ok(from_all.plus(reserved_from(&self.txn, target)?))
    }

    fn change_reserved(&mut self, quotas: &[QuotaTarget], change: impl Fn(Amount) -> Amount) -> Result<(), StorageError> {
        for target in quotas {
            match change(reserved_from(&self.txn, *target)?) {
                Amount::ZERO => self.delete_all(reserved_key(*target))?,
                reserved => self.txn.put(&reserved_key(*target), encode(&reserved))?,
            }
        }
        Ok(())
    }

    pub(super) fn reservation(&self, journal: Uuid) -> Result<Option<Reservation>, StorageError> {
        if self.meter.accounting.is_none() { Ok(None) } else { self.txn.row(&reservation_key(journal)) }
    }

    fn scope(&self, journal: Uuid) -> Result<Option<Scope>, StorageError> {
        self.txn.row(&scope_key(journal))
    }

    /// Returns whether a change of the journal was promised this growth. A journal that is older than all quotas was promised any.
    pub(super) fn use_reservation(&mut self, journal: Uuid, growth: Amount) -> Result<bool, StorageError> {
        let Some(reservation) = self.reservation(journal)? else { return Ok(true) };
        if !reservation.left.covers(growth) {
            return Ok(false);
        }
        self.txn.put(&reservation_key(journal), encode(&Reservation { left: reservation.left.minus(growth), ..reservation }))?;
        self.unreserve(journal, growth).map(|()| true)
    }

    pub(super) fn release_reservation(&mut self, journal: Uuid) -> Result<(), StorageError> {
        let Some(reservation) = self.reservation(journal)? else { return Ok(()) };
        self.txn.delete(&reservation_key(journal))?;
        self.unreserve(journal, reservation.left)?;
        let Some(scope) = self.scope(journal)? else { return Ok(()) };
        self.txn.delete(&scope_key(journal))?;
        let Some(JournalRow { owner, .. }) = self.txn.row(&key::journal(journal))? else { return Ok(()) };
        if scope.wanted.is_empty() || !self.is_open(owner)? {
            return self.forget_wanted_quotas(owner);
        }
        self.txn.put(&wanted_key(owner), encode(&scope.wanted))
    }

    pub(super) fn forget_wanted_quotas(&mut self, session: SessionId) -> Result<(), StorageError> {
        self.delete_all(wanted_key(session))
    }

    fn unreserve(&mut self, journal: Uuid, amount: Amount) -> Result<(), StorageError> {
        match (self.scope(journal)?, self.meter.accounting) {
            (Some(scope), _) => self.change_reserved(&scope.quotas, |reserved| reserved.minus(amount)),
            (None, Some(all)) => self.put_accounting(Accounting { reserved: all.reserved.minus(amount), ..all }),
            (None, None) => Ok(()),
        }
    }
}

/// Scopes.
impl Apply<'_> {
    /// Takes the quotas that apply to an inode into the scope of a journal that asks for its lease.
    pub(super) fn cover_lease(&mut self, journal: Uuid, ino: Ino, inode: &Inode) -> Result<(), Fail> {
        let Some(scope) = self.scope(journal)? else { return Ok(()) };
        self.settle_usage()?;
        let quotas = self.with_quota(counting(&self.txn, ino, inode)?.into_keys())?;
        self.cover(journal, scope, &quotas)
    }

    /// Does the same for the journals with leases below a directory that moves under further quotas. Fails with `Leased` while one must end.
    pub(super) fn cover_moved(&mut self, moved: Dentry, from: Ino, to: Ino) -> Result<(), Fail> {
        if moved.kind != NodeKind::Directory || from == to || self.has_none(&Key::tag(key::SCOPE_TAG))? {
            return Ok(());
        }
        let [from, to] = [from, to].map(|directory| delta::ancestry(&self.txn, &BTreeMap::new(), directory));
        let left = BTreeSet::from_iter(from?);
        let entered = self.with_quota(to?.into_iter().filter(|above| !left.contains(above)).map(QuotaTarget::Directory))?;
        let mut unsearched = LEASES_SEARCHED;
        for journal in journal_ids(&self.txn)?.into_iter().filter(|_| !entered.is_empty()) {
            let lacks_one = |scope: &Scope| entered.iter().any(|target| !scope.quotas.contains(target));
            let Some(scope) = self.scope(journal)?.filter(lacks_one) else { continue };
            if holder(&self.txn, journal)?.is_some() && self.may_lease_below(journal, moved.ino, &mut unsearched)? {
                match self.cover(journal, scope, &entered) {
                    Err(Fail::Kind(ErrorKind::QuotaExceeded)) => self.recall_journal(journal)?,
                    Err(Fail::Kind(ErrorKind::Changed)) => {}
                    covered => {
                        covered?;
                        continue;
                    }
                }
                return Err(ErrorKind::Leased.into());
            }
        }
        Ok(())
    }

    fn with_quota(&self, targets: impl Iterator<Item = QuotaTarget>) -> Result<Vec<QuotaTarget>, StorageError> {
        let has_quota = |target| self.txn.bytes(&quota_key(target)).map(|row| row.map(|_| target)).transpose();
        targets.filter_map(has_quota).collect()
    }

    fn may_lease_below(&self, journal: Uuid, directory: Ino, unsearched: &mut usize) -> Result<bool, StorageError> {
        let all = key::leased_inodes(journal);
        for row in self.txn.rows(&all, &all.end())? {
            *unsearched = unsearched.saturating_sub(1);
            if *unsearched == 0 || within_at(self.header.version, &self.txn, Ino(key_id(row?.0, all.len())?), directory)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Widens a journal's scope. Fails with `Changed`, and recalls the journal, if only a smaller reservation would fit, and with
    /// `QuotaExceeded` if none would.
    fn cover(&mut self, journal: Uuid, before: Scope, quotas: &[QuotaTarget]) -> Result<(), Fail> {
        let left = self.reservation(journal)?.map_or(Amount::ZERO, |reservation| reservation.left);
        let new: Vec<QuotaTarget> = quotas.iter().copied().filter(|target| !before.quotas.contains(target)).collect();
        let shares = new.iter().filter_map(|target| self.share_of(*target).transpose()).collect::<Result<Vec<_>, _>>()?;
        let fits = shares.iter().all(|share| share.covers(left)) && before.quotas.len() + new.len() <= SCOPE_MAX;
        if quotas.len() > WANTED_MAX || !(fits || shares.iter().all(|share| share.covers(RESERVED_MIN))) {
            return Err(ErrorKind::QuotaExceeded.into());
        }
        let mut scope = before.clone();
        if !quotas.iter().all(|target| scope.wanted.contains(target)) {
            let earlier = before.wanted.iter().filter(|target| !quotas.contains(target));
            scope.wanted = quotas.iter().chain(earlier).copied().take(WANTED_MAX).collect();
        }
        if fits {
            self.change_reserved(&new, |reserved| reserved.plus(left))?;
            scope.quotas.extend(new);
        }
        if scope != before {
            self.txn.put(&scope_key(journal), encode(&scope))?;
        }
        if !fits {
            self.recall_journal(journal)?;
            return Err(ErrorKind::Changed.into());
        }
        Ok(())
    }
}

/// Recalls.
impl Apply<'_> {
    /// Whether a journal must end, because it began before the present quotas, or because room is short.
    pub(super) fn is_journal_recalled(&self, journal: Uuid) -> Result<bool, StorageError> {
        Ok(self.has_quotas()? && self.reservation(journal)?.is_none_or(|reservation| reservation.is_recalled))
    }

    /// Asks the journals that hold room of a quota to end, unless they were asked before.
    pub(super) fn recall_reservations(&mut self, target: QuotaTarget) -> Result<(), StorageError> {
        let Some(accounting) = self.meter.accounting else { return Ok(()) };
        if accounting.has_unrecalled && accounting.reserved != Amount::ZERO {
            self.mark_recalled(|scope| scope.is_none())?;
            self.notify_recalled()?;
        }
        if reserved_from(&self.txn, target)? == Amount::ZERO {
            return Ok(());
        }
        for journal in journal_ids(&self.txn)? {
            if self.scope(journal)?.is_some_and(|scope| scope.quotas.contains(&target)) && !self.is_journal_recalled(journal)? {
                self.recall_journal(journal)?;
            }
        }
        Ok(())
    }

    pub(super) fn recall_all_reservations(&mut self) -> Result<(), StorageError> {
        self.mark_recalled(|_| true)
    }

    /// `is_meant` must accept at least the journals without a scope.
    fn mark_recalled(&mut self, is_meant: impl Fn(Option<Scope>) -> bool) -> Result<(), StorageError> {
        let Some(accounting) = self.meter.accounting else { return Ok(()) };
        for journal in journal_ids(&self.txn)? {
            if is_meant(self.scope(journal)?) {
                self.mark_one(journal)?;
            }
        }
        self.put_accounting(Accounting { has_unrecalled: false, ..accounting })
    }

    fn mark_one(&mut self, journal: Uuid) -> Result<(), StorageError> {
        let Some(reservation) = self.reservation(journal)? else { return Ok(()) };
        self.txn.put(&reservation_key(journal), encode(&Reservation { is_recalled: true, ..reservation }))
    }

    fn recall_journal(&mut self, journal: Uuid) -> Result<(), StorageError> {
        self.mark_one(journal)?;
        self.notify_one(journal)
    }

    pub(super) fn notify_recalled(&mut self) -> Result<(), StorageError> {
        for journal in journal_ids(&self.txn)? {
            if self.is_journal_recalled(journal)? {
                self.notify_one(journal)?;
            }
        }
        Ok(())
    }

    fn notify_one(&mut self, journal: Uuid) -> Result<(), StorageError> {
        if let Some(holder) = holder(&self.txn, journal)? {
            self.event(Event::Recalled { holder, directory: WHOLE_JOURNAL });
        }
        Ok(())
    }
}
