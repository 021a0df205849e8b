//! Takes a clone across junctions (law 45). [`crate::clones`] describes the rows.
//!
//! A branch gets its junction while it is empty, and with that the anchors of the clone's destination. So its zone checks the quotas while
//! the session fills it. Only the end of the clone above decides whether it is kept.

use crate::anchors::{Anchors, of_top};
use crate::apply::{Apply, Fail};
use crate::clones::{self, BranchRow, CloneRow, TOP, branch_row};
use crate::inode::Inode;
use crate::key;
use crate::kv::StorageError;
use crate::parts::{ANCHORS, BRANCHES, Hold, TRUNKS, junctions_at, part_key, top_row};
use crate::row::encode;
use crate::txn::SharedRead;
use farshore_types::zone::{Branch, CloneStep, Premise, ZoneId};
use farshore_types::{CloneAction, Cloner, ErrorKind, Ino, InodeFlags, JobId, LogIndex, MAX_CLONER_GROUPS, Op, Reply, SessionId};

/// The steps of the session.
impl Apply<'_> {
    pub(super) fn clone_across_zones(&mut self, session: SessionId, step: &CloneStep) -> Result<Reply, Fail> {
        let begin_at =
            |ino, cloner: &Cloner| Op::CloneTree(CloneAction::Begin { source: ino, parent: ino, cloner: cloner.clone() });
        match *step {
            CloneStep::Trunk { parent, ref cloner } => {
                self.guarded(session, &begin_at(parent, cloner), None, |apply| apply.begin_clone(session, None, parent, cloner))
            }
            CloneStep::Branch { source, branch, ref cloner, gid } => {
                self.guarded(session, &begin_at(source, cloner), None, |apply| {
                    apply.begin_branch(session, source, branch, (cloner, gid))
                })
            }
            CloneStep::Attach { clone, source, top } => self.attach_branch(session, clone, source, top),
        }
    }

    fn is_confined(&self) -> bool {
        self.grant.is_none_or(|grant| grant.is_confined())
    }

    pub(in crate::apply) fn trunk_of(&self, clone: Ino) -> Result<Ino, StorageError> {
        let row = if self.header.zones.is_some() { branch_row(&self.txn, clone)? } else { None };
        Ok(row.map_or(clone, |row| row.branch.trunk))
    }

    fn begin_branch(
        &mut self,
        session: SessionId,
        source: Ino,
        branch: Branch,
        (cloner, gid): (&Cloner, Option<u32>),
    ) -> Result<Reply, Fail> {
        let (above, original) = (ZoneId::of_id(branch.of.0), self.inode(source)?);
        self.check_other_zone(above).map_err(|_| ErrorKind::Changed)?;
        if cloner.groups.len() > MAX_CLONER_GROUPS || !original.is_directory() {
            return Err(ErrorKind::InvalidArgument.into());
        }
        if original.nlink == 0 {
            return Err(ErrorKind::NotFound.into());
        }
        let top = Ino(self.first_id(self.header.next_ino, 1, 1)?);
        let mut row = CloneRow::new(top, (Some(session), self.header.time), Ino::ROOT, cloner.clone(), gid);
        let planned = self.plan_copy(&row, source, Ino::ROOT)?;
        self.put_copy(&mut row, planned, None, 0)?;
        self.store_top(top, above, Some(Hold { session, seal: None }))?;
        self.txn.put(&part_key(BRANCHES, top), encode(&BranchRow { branch, is_trusted: !self.is_confined() }))?;
        self.put_clone(&row)?;
        Ok(Reply::Cloning(row.progress))
    }

    fn attach_branch(&mut self, session: SessionId, clone: Ino, source: Ino, top: Ino) -> Result<Reply, Fail> {
        let (mut row, trunk) = (self.own_clone(session, clone)?, self.trunk_of(clone)?);
        self.check_foreign_top(top, ZoneId::of_id(top.0))?;
        let is_first = trunk == clone && self.dentry(clone, TOP)?.is_none();
        let next = (!is_first).then(|| self.after_entry(clone, source)).transpose()?;
        let (parent, name) = next.as_ref().map_or((clone, TOP), |(copy, pending)| (*copy, &pending.after));
        if self.dentry(parent, name)?.is_some() {
            return Err(ErrorKind::Exists.into());
        }
        let anchors = match self.txn.row(&part_key(TRUNKS, clone))? {
            Some(given) => given,
            None if trunk == clone => self.anchors_at(&self.way_up(row.parent)?)?,
            None => of_top(&self.txn, clone)?,
        };
        // A repeated attempt must name the same anchors, because the branch takes only the first.
        if trunk == clone {
            self.txn.put(&part_key(TRUNKS, clone), encode(&anchors))?;
        }
        if self.is_confined() || !anchors.is_empty() {
            self.await_premise(top, Premise::Branch(Branch { of: clone, trunk }, anchors))?;
        }
        self.attach_copy((parent, name), top)?;
        if let Some((copy, pending)) = next {
            self.txn.put(&clones::pending(clone, copy), encode(&pending))?;
        }
        (row.heard, row.progress.items) = (self.header.time, row.progress.items + 1);
        self.put_clone(&row)?;
        Ok(Reply::Cloning(row.progress))
    }

    fn anchors_at(&self, way: &[Ino]) -> Result<Vec<Ino>, StorageError> {
        Anchors::read(&self.txn)?.along(&self.txn, way)
    }

    /// Counts the junctions of a clone for the directory in which it is about to appear. Fails with `Changed` if they would need other anchors.
    pub(in crate::apply) fn carry_branches(&mut self, clone: Ino, parent: Ino) -> Result<(), Fail> {
        let Some(given) = self.txn.row::<Vec<Ino>>(&part_key(TRUNKS, clone))? else { return Ok(()) };
        let (way, carried) = (self.way_up(parent)?, junctions_at(&self.txn, clone)?.cast_signed());
        self.check_outside_branches(&way)?;
        if self.anchors_at(&way)? != given {
            return Err(ErrorKind::Changed.into());
        }
        self.count_junctions((vec![clone], -carried))?;
        Ok(self.count_junctions((way, carried))?)
    }

    /// No permit shows what will lie above a branch, so junctions that entered one could come to form a loop.
    pub(super) fn check_outside_branches(&self, way: &[Ino]) -> Result<(), Fail> {
        match way.last() {
            Some(top) if branch_row(&self.txn, *top)?.is_some() => Err(ErrorKind::Leased.into()),
            _ => Ok(()),
        }
    }
}

/// The entries of the leaders.
impl Apply<'_> {
    pub(in crate::apply) fn anchor_branch(
        &mut self,
        top: Ino,
        session: SessionId,
        branch: Branch,
        anchors: &[Ino],
    ) -> Result<(), Fail> {
        let holder = top_row(&self.txn, top)?.and_then(|row| row.hold).map(|hold| hold.session);
        if holder != Some(session) || branch_row(&self.txn, top)?.is_none_or(|row| row.branch != branch) {
            return Err(ErrorKind::Denied.into());
        }
        if self.txn.bytes(&part_key(ANCHORS, top))?.is_none() {
            self.replace_anchors(top, anchors)?;
            self.note_foreign_anchors(&Anchors::read(&self.txn)?, anchors)?;
        }
        Ok(self.txn.put(&part_key(BRANCHES, top), encode(&BranchRow { branch, is_trusted: true }))?)
    }

    /// It stops when the budget is spent, and the leader then repeats it.
    pub(in crate::apply) fn settle_branches(&mut self, after: LogIndex, tops: &[(Ino, bool)]) -> Result<(), StorageError> {
        for &(top, is_kept) in tops {
            let rows = branch_row(&self.txn, top)?.zip(top_row(&self.txn, top)?.filter(|row| row.since <= after));
            let Some((BranchRow { branch, is_trusted }, row)) = rows else { continue };
            self.delete_present(&key::job(JobId::CloneTree(top)))?;
            if !self.delete_some(clones::pending_all(top))?
                || (is_trusted && !self.delete_some(clones::linked_all(branch.trunk))?)
            {
                break;
            }
            self.txn.delete(&part_key(BRANCHES, top))?;
            if is_kept { self.store_top(top, row.above, None) } else { self.discard_branch(top) }?;
        }
        Ok(())
    }

    /// Turns the top into the holder of a clone that was given up.
    fn discard_branch(&mut self, top: Ino) -> Result<(), StorageError> {
        let inode = self.named_inode(top)?;
        self.clear_anchors(top)?;
        self.purge_xattrs(top, inode.flags)?;
        self.dissolve_top(top, &mut Inode { nlink: 0, flags: InodeFlags::NONE, ..inode })?;
        let nobody = Cloner { uid: 0, gid: 0, groups: Vec::new(), umask: 0, preserve: false };
        self.put_clone(&CloneRow::new(top, (None, self.header.time), Ino::ROOT, nobody, None))
    }
}
