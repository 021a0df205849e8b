//! Makes and removes directories that lie in another zone than their parents. [`crate::parts`] describes the rows.
//!
//! A zone cannot read another's state, so it trusts a session that may write everywhere to say what it has done there. Whatever that says, a
//! top that has content is never removed. The session of a confined token may only remove tops, and the other zone confirms each step.

mod anchors;
mod branches;
mod junctions;
mod snapshots;
mod tops;

use super::{Apply, Fail};
use crate::access::within_at;
use crate::change::Touched;
use crate::kv::StorageError;
use crate::parts::{PINS, SPREADING, TopRow, part_key, top_row};
use crate::row::{Window, encode};
use farshore_types::zone::{PartOp, Premise, ZoneId};
use farshore_types::{Access, ErrorKind, Ino, InodeFlags, Op, Reply, SessionId};

impl Apply<'_> {
    pub(super) fn part_op(&mut self, session: SessionId, op: &PartOp, window: &mut Window) -> Result<Reply, Fail> {
        let grant = self.grant.ok_or(ErrorKind::Denied)?;
        let adds = matches!(op, PartOp::MakeTop { .. } | PartOp::Attach { .. } | PartOp::Release { .. });
        match (grant.access, grant.is_confined()) {
            // These steps have the checks of a clone.
            (Access::ReadWrite | Access::Append, _) if matches!(op, PartOp::Clone(_)) => {}
            (Access::ReadWrite, false) => {}
            // Both zones check it against the token's directory.
            (Access::ReadWrite, true) if matches!(op, PartOp::Carry(_)) => {}
            (Access::Append, false) if adds => {}
            (Access::ReadWrite, true) => self.check_confined_step(session, grant.root, op)?,
            _ => return Err(ErrorKind::Denied.into()),
        }
        if self.header.zone_count() < 2 {
            return Err(ErrorKind::InvalidArgument.into());
        }
        match op {
            PartOp::MakeTop { above, inherited, mode, uid, gid } => {
                self.make_top(session, *above, inherited, (*mode, *uid, *gid))
            }
            PartOp::Attach { parent, name, top, zone, .. } => {
                let mkdir = op.effective().ok_or(ErrorKind::InvalidArgument)?;
                self.guarded(session, &mkdir, Some(*top), |apply| apply.attach(*parent, name, *top, *zone))
            }
            PartOp::Seal { top, parent, name } => self.seal(session, *top, *parent, name),
            PartOp::Detach { top, op: op @ (Op::Rmdir { .. } | Op::Rename { .. }) } => {
                self.guarded(session, op, Some(*top), |apply| apply.dispatch(session, op, window))
            }
            PartOp::Detach { .. } => Err(ErrorKind::InvalidArgument.into()),
            PartOp::Release { top, has_junction } => self.release_top(*top, session, *has_junction),
            PartOp::Spread { directory, on } => self.set_spread(*directory, *on),
            PartOp::Revive { top, above } => self.revive(session, *top, *above),
            PartOp::Pin { directory, on } => self.check_resident(*directory).and_then(|()| self.set_pin(*directory, *on)),
            PartOp::Clone(step) => self.clone_across_zones(session, step),
            PartOp::Carry(rename) => self.carry(rename, grant.root),
        }
    }

    fn check_confined_step(&mut self, session: SessionId, root: Ino, step: &PartOp) -> Result<(), Fail> {
        match *step {
            PartOp::Seal { top, .. } if top != root && within_at(self.header.version, &self.txn, top, root)? => Ok(()),
            PartOp::Seal { top, .. } => self.check_resident(top).and(Err(ErrorKind::NotFound.into())),
            PartOp::Detach { top, ref op } => {
                self.authorize(op)?;
                self.check_residents(op)?;
                if self.is_local(top)? {
                    return Err(ErrorKind::Changed.into());
                }
                let (parent, _) = op.names().pop().ok_or(ErrorKind::InvalidArgument)?;
                self.await_premise(top, Premise::Sealed { parent })
            }
            PartOp::Release { top, has_junction } => match top_row(&self.txn, top)? {
                Some(TopRow { above, hold: Some(hold), .. }) if hold.session == session => {
                    self.await_premise(top, Premise::Junction { above, exists: has_junction })
                }
                _ => Ok(()),
            },
            _ => Err(ErrorKind::Denied.into()),
        }
    }

    fn set_spread(&mut self, ino: Ino, on: bool) -> Result<Reply, Fail> {
        self.check_resident(ino)?;
        self.check_unleased(ino, self.session)?;
        let mut directory = self.directory(ino)?;
        let key = part_key(SPREADING, ino);
        if on { self.txn.put(&key, encode(&())) } else { self.txn.delete(&key) }?;
        directory.flags.set(InodeFlags::SPREADS, on);
        directory.changed(self.stamp());
        self.put_inode(ino, &directory)?;
        self.touch(Touched::Inode(ino));
        self.tell_holder(ino)?;
        Ok(Reply::Attr(directory.attr(ino)))
    }

    pub(super) fn set_pin(&mut self, ino: Ino, on: bool) -> Result<Reply, Fail> {
        if !self.is_local(ino)? || self.is_frozen(ino)? {
            return Err(ErrorKind::Changed.into());
        }
        let inode = self.inode(ino)?;
        inode.is_directory().then_some(()).ok_or(ErrorKind::NotDirectory)?;
        // These never move.
        let on = on && !inode.flags.has_any(InodeFlags::SNAPSHOT.with(InodeFlags::TRASH));
        if on { self.txn.put(&part_key(PINS, ino), encode(&())) } else { self.txn.delete(&part_key(PINS, ino)) }?;
        Ok(Reply::Done)
    }

    fn check_other_zone(&self, zone: ZoneId) -> Result<(), ErrorKind> {
        if zone != self.header.zone() && zone.0 < self.header.zone_count() { Ok(()) } else { Err(ErrorKind::InvalidArgument) }
    }

    /// Makes the directory in which clients show the trash of the further zones. That waits for the first session that joins one, or the
    /// first transfer, because a load needs a volume that has issued no number.
    pub(super) fn make_trash_for_zones(&mut self) -> Result<(), StorageError> {
        if self.first_id(self.header.next_ino, 1, 1).is_ok() {
            self.trash_top()?;
        }
        Ok(())
    }
}
