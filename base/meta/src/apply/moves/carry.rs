//! Renames a file into another zone by a transfer of that file alone (law 44).
//!
//! Each zone checks its half of the rename, and freezes its directory, so that the checks stay true. The client's request then commits the
//! transfer in zone 0. So the rename happens once and lies in one cut, and neither zone can refuse it any more.

use crate::access::within_at;
use crate::apply::op::check_name;
use crate::apply::rename::EntryName;
use crate::apply::{Apply, Fail, outcome};
use crate::inode::Inode;
use crate::key;
use crate::kv::{Space, StorageError};
use crate::moves::cargo::{self, Cargo};
use crate::moves::plan::{Planner, amount_of};
use crate::moves::{Prepared, Row};
use crate::quotas::{counting, quota_key};
use crate::row::{Dentry, decode, encode};
use crate::txn::SharedRead;
use farshore_types::quota::{Amount, QuotaTarget};
use farshore_types::zone::{
    Carry, NEEDS_MEETING, Obstacle, Premise, Purpose, ReadyCarry, Transfer, TransferOrder, Waybill, ZoneId,
};
use farshore_types::{ErrorKind, Grant, Ino, InodeFlags, LogIndex, NodeKind, Op, RenameMode, Reply, SessionId};

/// A waiting request, by its session and the entry since which it has had its premise.
type Request = (SessionId, LogIndex);
/// The waybill of a zone's half, and the inodes to freeze.
type Half = Result<(Waybill, Vec<Ino>), Obstacle>;

fn damaged() -> StorageError {
    StorageError::damaged(Space::Shared, &Row::Carry.key(), "its file is missing")
}

/// The preparation.
impl Apply<'_> {
    pub(super) fn prepare_carry(&mut self, transfer: Transfer, carry: &Carry) -> Result<(), Fail> {
        let ([old, new], mode) = carry.rename.carried_names().ok_or(ErrorKind::InvalidArgument)?;
        if self.transfer()?.is_none() || self.has_frozen()? {
            return Ok(());
        }
        let is_source = transfer.from == self.header.zone();
        let name = if is_source { old } else { new };
        let half = match outcome(self.carrying_directory(name, carry.root))? {
            _ if !self.is_settled()? => Ok(Err(Obstacle::Busy)),
            Ok(None) => Ok(Err(Obstacle::Fixed)),
            Ok(Some(directory)) if is_source => outcome(self.check_departure(transfer, &directory, old))?,
            Ok(Some(directory)) => outcome(self.check_arrival(&directory, new, mode))?,
            Err(refusal) => Err(refusal),
        };
        match half.unwrap_or_else(|refusal| Err(Obstacle::Refused(refusal))) {
            Ok((waybill, frozen)) => {
                self.freeze_all(&frozen)?;
                self.txn.put(&Row::Carry.key(), encode(carry))?;
                Ok(self.txn.put(&Row::Prepared.key(), encode(&Prepared { waybill, ..Prepared::default() }))?)
            }
            Err(obstacle) => Ok(self.refuse_transfer(vec![(name.0, obstacle)])?),
        }
    }

    /// `None` for a directory of the trash, which an expiry changes also while it is frozen.
    fn carrying_directory(&self, (ino, name): EntryName, root: Ino) -> Result<Option<Inode>, Fail> {
        check_name(name)?;
        if !self.is_local(ino)? || !within_at(self.header.version, &self.txn, ino, root)? {
            return Err(ErrorKind::Stale.into());
        }
        if ino == Ino::ROOT && !self.header.zone().is_first() {
            return Err(ErrorKind::Protected.into());
        }
        let is_of_trash = self.inode(ino)?.flags.has_any(InodeFlags::TRASH);
        (!is_of_trash).then(|| self.changeable_directory(ino)).transpose()
    }

    fn check_departure(&mut self, transfer: Transfer, directory: &Inode, (parent, name): EntryName) -> Result<Half, Fail> {
        let source = self.dentry(parent, name)?;
        if let Some(obstacle) = self.claim_name(parent, source)? {
            return Ok(Err(obstacle));
        }
        let source = source.ok_or(ErrorKind::NotFound)?;
        self.check_removable(directory, source)?;
        let file = self.named_inode(source.ino)?;
        if file.is_directory() || file.nlink != 1 {
            return Ok(Err(Obstacle::Linked));
        }
        let waybill = Planner::new(&self.txn, Purpose::Visit, &[])?.carry(transfer, source.ino, file)?;
        Ok(waybill.map(|waybill| (waybill, vec![parent])).ok_or(Obstacle::TooLarge))
    }

    fn check_arrival(&mut self, directory: &Inode, (parent, name): EntryName, mode: RenameMode) -> Result<Half, Fail> {
        let (_, file) = self.staged_file()?.ok_or(ErrorKind::InvalidArgument)?;
        if let Some(obstacle) = self.claim_name(parent, self.dentry(parent, name)?)? {
            return Ok(Err(obstacle));
        }
        self.check_no_top_name((parent, name))?;
        let (mut growth, mut frozen) = (amount_of(file.size()), vec![parent]);
        match self.rename_target(directory, (parent, name), mode)? {
            Some(_) if mode.keeps_target() => return Err(ErrorKind::Exists.into()),
            Some(Dentry { kind: NodeKind::Directory, .. }) => return Err(ErrorKind::IsDirectory.into()),
            Some(Dentry { ino, .. }) => {
                growth = growth.minus(amount_of(self.named_inode(ino)?.size()));
                // It may have names in other directories.
                frozen.push(ino);
            }
            None => {}
        }
        let mut usage = Vec::new();
        for target in counting(&self.txn, parent, directory)?.into_keys().filter(|it| matches!(it, QuotaTarget::Directory(_))) {
            usage.extend(self.txn.bytes(&quota_key(target))?.map(|_| (target, growth)));
        }
        Ok(Ok((Waybill { members: vec![parent], usage, ..Waybill::default() }, frozen)))
    }

    /// The holder of a lease may have changed the name already, so this comes before its checks.
    fn claim_name(&mut self, directory: Ino, named: Option<Dentry>) -> Result<Option<Obstacle>, StorageError> {
        let mut planner = Planner::new(&self.txn, Purpose::Visit, &[])?;
        let obstacle = planner.obstacle_to_carry(directory, named.map(|dentry| dentry.ino))?;
        let Planner { recalls, claimed, .. } = planner;
        self.claim(&claimed, recalls).map(|()| obstacle)
    }

    fn staged_file(&self) -> Result<Option<(Ino, Inode)>, StorageError> {
        let [Cargo::Inode(file)] = &cargo::staged(&self.txn)?[..] else { return Ok(None) };
        Ok(Some((file.ino, decode(&key::inode(file.ino), &file.row)?)))
    }
}

/// The decision, in zone 0.
impl Apply<'_> {
    pub(super) fn offer_carry(&mut self, request: Request, prepared: &Result<ReadyCarry, ErrorKind>) -> Result<(), Fail> {
        if prepared.as_ref().is_err_and(|refusal| refusal.is_retryable()) {
            return Err(ErrorKind::InvalidArgument.into());
        }
        self.confirm(request.0, request.1, true)?;
        Ok(self.txn.put(&Row::Ready.key(), encode(&(request, prepared.clone())))?)
    }

    /// The request waits from before the freeze on. So none of its session that waits for the transfer can be in its way.
    pub(in crate::apply) fn carry(&mut self, rename: &Op, root: Ino) -> Result<Reply, Fail> {
        let ([(parent, _), _], _) = rename.carried_names().ok_or(ErrorKind::InvalidArgument)?;
        self.await_premise(parent, Premise::Carried(Carry { rename: rename.clone(), root }))?;
        let own = self.waiting_request()?;
        let ready: Option<(Request, Result<ReadyCarry, ErrorKind>)> = self.txn.row(&Row::Ready.key())?;
        let (_, prepared) = ready.filter(|(request, _)| *request == (own.session, own.since)).ok_or(NEEDS_MEETING)?;
        let done = outcome(prepared.map_or_else(|refusal| Err(refusal.into()), |prepared| self.commit_carry(prepared)))?;
        // `Busy` says that it waits for room.
        if done != Err(ErrorKind::Busy) {
            self.txn.delete(&Row::Ready.key())?;
        }
        Ok(done?)
    }

    /// The room in the quotas that the file enters comes from zone 0's shares, because only a request can wait for room.
    fn commit_carry(&mut self, ReadyCarry { number, mut waybill, mut growth }: ReadyCarry) -> Result<Reply, Fail> {
        let transfer = outcome(self.undecided(number))?.map_err(|_| NEEDS_MEETING)?;
        let has = |usage: &[(QuotaTarget, Amount)], target: &QuotaTarget| usage.iter().any(|(other, _)| other == target);
        waybill.usage.retain(|(target, _)| !matches!(target, QuotaTarget::Directory(_)) || has(&growth, target));
        growth.retain(|(target, amount)| !has(&waybill.usage, target) && *amount != Amount::ZERO);
        self.require_room(&growth)?;
        // The client knows neither the file's new attributes nor what it has replaced, so it needs all invalidations.
        let session = self.session.take();
        let committed = outcome(self.commit_transfer(transfer, None, &waybill));
        self.session = session;
        committed?.map_err(|_| NEEDS_MEETING)?;
        if !transfer.to.is_first() && !growth.is_empty() {
            self.shift_shares(&growth, false)?;
            self.tell([transfer.to], TransferOrder::Room(growth.clone()))?;
            for (target, amount) in growth {
                self.divide(target, |division| division.shift(ZoneId::FIRST, transfer.to, amount))?;
            }
        }
        Ok(Reply::Done)
    }
}

/// The two halves.
impl Apply<'_> {
    /// Carries out this zone's half of a committed carry, with the departure or the arrival of its file.
    pub(super) fn follow_carry(&mut self, Transfer { from, to, .. }: Transfer, carry: &Carry) -> Result<(), StorageError> {
        let ([(parent, name), (new_parent, new_name)], _) = carry.rename.carried_names().ok_or_else(damaged)?;
        if from == self.header.zone() {
            self.delete_entry(parent, name)?;
            self.put_modified(parent, self.named_inode(parent)?)?;
            return self.depart(to);
        }
        let (ino, _) = self.staged_file()?.ok_or_else(damaged)?;
        if let Some(target) = self.dentry(new_parent, new_name)? {
            let grant = self.grant.replace(Grant { root: carry.root, ..Grant::ALL });
            self.remove_name(target, new_parent, new_name)?;
            self.grant = grant;
        }
        self.arrive(from)?;
        let mut file = Inode { parent: new_parent, ..self.named_inode(ino)? };
        file.changed(self.stamp());
        // The version counts on from the entry of the arrival, which is this one.
        file.moved.iter_mut().for_each(|moved| moved.version = moved.version.next());
        self.put_inode(ino, &file)?;
        self.put_entry(new_parent, new_name, Dentry { ino, kind: file.kind() })?;
        self.put_modified(new_parent, self.named_inode(new_parent)?)
    }
}
