//! Sets and deletes quotas, and counts usage in a job (decision 0124).
//!
//! The job [`JobId::CountUsage`] passes the inodes in order of their numbers. Changes of the inodes that it has passed are counted as
//! they happen, and it finds the others as they are when it arrives. So writers go on, and the result is exact.

use super::{Apply, Fail};
use crate::inode::Inode;
use crate::key::{self, Key};
use crate::kv::StorageError;
use crate::quotas::book::Division;
use crate::quotas::delta::Deltas;
use crate::quotas::shares::{book_key, share_key};
use crate::quotas::{ACCOUNTING, Accounting, Phase, journal_ids, quota_key};
use crate::row::{decode, encode, key_id};
use crate::txn::SharedRead;
use farshore_types::quota::{Amount, Limits, QuotaChange, QuotaTarget};
use farshore_types::zone::ZoneId;
use farshore_types::{ErrorKind, Ino, JobId};

/// Most quotas of one volume, inclusive. At this bound, a new one fails with `NoSpace`.
pub const MAX_QUOTAS: usize = 10_000;

/// Quotas.
impl Apply<'_> {
    pub(super) fn change_quota(&mut self, change: &QuotaChange) -> Result<(), Fail> {
        self.settle_usage()?;
        match *change {
            QuotaChange::Set { target, bytes, inodes } => self.set_quota(target, bytes, inodes)?,
            QuotaChange::Delete { target } => self.delete_quota(target)?.then_some(()).ok_or(ErrorKind::NotFound)?,
            QuotaChange::Recount if self.meter.accounting.is_some() => self.enter_phase(Phase::Clearing)?,
            QuotaChange::Recount => {}
        }
        Ok(())
    }

    fn set_quota(&mut self, target: QuotaTarget, bytes: Option<u64>, inodes: Option<u64>) -> Result<(), Fail> {
        self.volume.as_ref().ok_or(ErrorKind::NotFound)?;
        // A further zone takes every quota, and reports one whose directory it lacks.
        if let QuotaTarget::Directory(ino) = target
            && self.header.zone().is_first()
            && (self.is_local(ino)? || ZoneId::of_id(ino.0).0 >= self.header.zone_count())
        {
            let directory = self.inode(ino)?;
            directory.is_directory().then_some(()).ok_or(ErrorKind::NotDirectory)?;
            (directory.nlink > 0).then_some(()).ok_or(ErrorKind::NotFound)?;
            // The root's quota is the volume's.
            (ino != Ino::ROOT).then_some(()).ok_or(ErrorKind::InvalidArgument)?;
        }
        let (row, all) = (quota_key(target), Key::tag(key::QUOTA_TAG));
        let known: Option<Limits> = self.txn.row(&row)?;
        if known.is_none() && self.txn.keys(&all, &all.end())?.len() >= MAX_QUOTAS {
            return Err(ErrorKind::NoSpace.into());
        }
        let former = known.unwrap_or_default();
        let changed = |new: Option<u64>, old: Option<u64>| new.or(old).filter(|limit| *limit > 0);
        let limits = Limits { bytes: changed(bytes, former.bytes), inodes: changed(inodes, former.inodes) };
        self.txn.put(&row, encode(&limits))?;
        if self.meter.accounting.is_none() {
            self.enter_phase(Phase::Counting(Ino::ROOT))?;
            // A small volume is counted by this entry.
            self.count_usage()?;
        }
        if limits != former {
            self.recall_all_reservations()?;
            self.divide(target, Division::revoke_all)?;
        }
        if let (QuotaTarget::Directory(ino), None) = (target, known) {
            self.anchor_changed(ino)?;
        }
        Ok(self.notify_recalled()?)
    }

    /// Returns whether there was such a quota. Counting ends with the last one.
    pub(super) fn delete_quota(&mut self, target: QuotaTarget) -> Result<bool, StorageError> {
        if self.txn.bytes(&quota_key(target))?.is_none() {
            return Ok(false);
        }
        self.txn.delete(&quota_key(target))?;
        [share_key(target), book_key(target)].into_iter().try_for_each(|key| self.delete_all(key))?;
        if let QuotaTarget::Directory(ino) = target {
            self.anchor_changed(ino)?;
        }
        if !self.has_quotas()? {
            for journal in journal_ids(&self.txn)? {
                self.release_reservation(journal)?;
            }
            self.enter_phase(Phase::Clearing)?;
        }
        Ok(true)
    }

    pub(super) fn has_quotas(&self) -> Result<bool, StorageError> {
        Ok(self.meter.accounting.is_some() && !self.has_none(&Key::tag(key::QUOTA_TAG))?)
    }

    pub(super) fn put_accounting(&mut self, accounting: Accounting) -> Result<(), StorageError> {
        if self.meter.accounting.replace(accounting).is_none() {
            self.txn.remember_writes(true);
        }
        self.txn.put(ACCOUNTING, encode(&accounting))
    }
}

/// The job.
impl Apply<'_> {
    fn enter_phase(&mut self, phase: Phase) -> Result<(), StorageError> {
        let new = Accounting { phase, reserved: Amount::ZERO, has_unrecalled: false };
        self.put_accounting(Accounting { phase, ..self.meter.accounting.unwrap_or(new) })?;
        let job = key::job(JobId::CountUsage);
        if phase == Phase::Complete { self.txn.delete(&job) } else { self.txn.put(&job, encode(&())) }
    }

    pub(super) fn count_usage(&mut self) -> Result<(), StorageError> {
        self.settle_usage()?;
        match self.meter.accounting.map(|accounting| accounting.phase) {
            Some(Phase::Clearing) => self.clear_usage(),
            Some(Phase::Counting(next)) => self.count_from(next),
            Some(Phase::Complete) | None => self.txn.delete(&key::job(JobId::CountUsage)),
        }
    }

    fn clear_usage(&mut self) -> Result<(), StorageError> {
        let all = Key::tag(key::USED_TAG);
        let rows = self.txn.rows(&all, &all.end())?.take(self.budget).map(|row| row.map(|(key, _)| key.to_vec()));
        let keys = rows.collect::<Result<Vec<Vec<u8>>, StorageError>>()?;
        keys.iter().try_for_each(|key| self.txn.delete(key))?;
        self.spend(keys.len());
        if self.budget == 0 {
            return Ok(());
        }
        if self.has_quotas()? {
            return self.enter_phase(Phase::Counting(Ino::ROOT));
        }
        self.meter.accounting = None;
        self.txn.remember_writes(false);
        self.txn.delete(ACCOUNTING)?;
        self.txn.delete(&key::job(JobId::CountUsage))
    }

    fn count_from(&mut self, next: Ino) -> Result<(), StorageError> {
        let (mut inodes, mut phase) = (Vec::new(), Phase::Complete);
        for row in self.txn.rows(&key::inode(next), &Key::tag(key::INODE_TAG).end())? {
            let (key, value) = row?;
            let ino = Ino(key_id(key, 1)?);
            if inodes.len() >= self.budget {
                phase = Phase::Counting(ino);
                break;
            }
            inodes.push((ino, decode::<Inode>(key, value)?));
        }
        self.spend(inodes.len());
        let mut deltas = Deltas::new(&self.header);
        deltas.include(&self.txn, &inodes)?;
        self.store_usage(&deltas)?;
        self.enter_phase(phase)
    }
}
