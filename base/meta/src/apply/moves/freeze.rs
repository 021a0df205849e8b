//! The source of a transfer freezes what is to leave, and lets requests for it wait until zone 0 has decided.

use crate::anchors::way_above;
use crate::apply::{Apply, Fail};
use crate::inode::Inode;
use crate::kv::StorageError;
use crate::moves::places::{member_for, onward};
use crate::moves::plan::Planner;
use crate::moves::{Mark, Prepared, Row};
use crate::plant::{self, MetaFault};
use crate::row::encode;
use crate::txn::SharedRead;
use crate::{Event, key};
use farshore_types::zone::{Obstacle, Purpose, Transfer};
use farshore_types::{ErrorKind, Ino, JournalAction, Op, SessionId};

impl Apply<'_> {
    pub(super) fn freeze_directories(&mut self, transfer: Transfer, purpose: Purpose, asked: &[Ino]) -> Result<(), Fail> {
        if self.has_frozen()? {
            return Ok(());
        }
        if !self.is_settled()? {
            return Ok(self.refuse_transfer(asked.iter().map(|ino| (*ino, Obstacle::Busy)).collect())?);
        }
        let mut planner = Planner::new(&self.txn, purpose, asked)?;
        let prepared = planner.plan(transfer)?;
        let Planner { recalls, claimed, .. } = planner;
        self.claim(&claimed, recalls)?;
        self.freeze_all(&prepared.waybill.members)?;
        Ok(self.txn.put(&Row::Prepared.key(), encode(&prepared))?)
    }

    pub(super) fn has_frozen(&self) -> Result<bool, StorageError> {
        Ok(self.txn.row::<Prepared>(&Row::Prepared.key())?.is_some_and(|known| !known.waybill.members.is_empty()))
    }

    /// Recalls the leases that keep these directories from being frozen, and gives no new ones.
    pub(super) fn claim(&mut self, directories: &[Ino], recalls: Vec<(SessionId, Ino)>) -> Result<(), StorageError> {
        recalls.into_iter().for_each(|(holder, directory)| self.event(Event::Recalled { holder, directory }));
        self.put_marks(directories, Mark::Claimed)
    }

    pub(super) fn freeze_all(&mut self, directories: &[Ino]) -> Result<(), StorageError> {
        for directory in directories {
            self.put_marks(&way_above(&self.txn, *directory)?, Mark::Above)?;
        }
        self.put_marks(directories, Mark::Frozen)
    }

    pub(super) fn refuse_transfer(&mut self, obstacles: Vec<(Ino, Obstacle)>) -> Result<(), StorageError> {
        self.txn.put(&Row::Prepared.key(), encode(&Prepared { obstacles, ..Prepared::default() }))
    }

    fn put_marks(&mut self, directories: &[Ino], mark: Mark) -> Result<(), StorageError> {
        directories.iter().try_for_each(|ino| self.txn.put(&Row::Mark.of(ino.0), encode(&mark)))
    }

    /// A file has the mark of its directory, unless a carry is about to replace it.
    fn mark_of(&self, ino: Ino) -> Result<Option<Mark>, StorageError> {
        let inode = if self.transfer()?.is_some() { self.txn.row::<Inode>(&key::inode(ino))? } else { None };
        let Some(inode) = inode else { return Ok(None) };
        match self.txn.row(&Row::Mark.of(ino.0))? {
            None if !inode.is_directory() => self.txn.row(&Row::Mark.of(member_for(&self.txn, ino, &inode)?.0)),
            own => Ok(own),
        }
    }

    pub(in crate::apply) fn is_frozen(&self, ino: Ino) -> Result<bool, StorageError> {
        let is_exempt = plant::has(MetaFault::NoFreeze) && self.inode(ino).is_ok_and(|inode| !inode.is_directory());
        Ok(self.mark_of(ino)? == Some(Mark::Frozen) && !is_exempt)
    }

    /// Fails with `Stale` for an inode in another zone, and the leader then tells the client where to ask. Waits for one that is frozen.
    pub(in crate::apply) fn check_resident(&mut self, ino: Ino) -> Result<(), Fail> {
        if ino == Ino::ROOT && !self.header.zone().is_first() {
            return Err(ErrorKind::Protected.into());
        }
        if onward(&self.txn, ino)?.is_some() {
            return Err(ErrorKind::Stale.into());
        }
        if self.is_frozen(ino)? { self.await_transfer() } else { Ok(()) }
    }

    /// Waits while a transfer is about to take something out of the tree at a directory.
    pub(in crate::apply) fn check_tree_stays(&mut self, ino: Ino) -> Result<(), Fail> {
        if let Some(Mark::Above | Mark::Frozen) = self.mark_of(ino)? { self.await_transfer() } else { Ok(()) }
    }

    /// Checks all inodes of an operation.
    pub(in crate::apply) fn check_residents(&mut self, op: &Op) -> Result<(), Fail> {
        op.residents().try_for_each(|ino| self.check_resident(ino))?;
        match *op {
            Op::CloneTree(farshore_types::CloneAction::Begin { source, .. }) => self.check_tree_stays(source),
            Op::Journal { action: JournalAction::Lease { ino }, .. } if self.mark_of(ino)? == Some(Mark::Claimed) => {
                Err(ErrorKind::Leased.into())
            }
            _ => Ok(()),
        }
    }
}
