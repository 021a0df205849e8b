//! Makes and removes directories that lie in another zone than their parents. [`crate::parts`] describes the rows.
//!
//! A zone cannot read another's state, so it trusts a session that may write everywhere to say what it has done there. Whatever that says, a
//! top that has content is never removed. The session of a confined token may only remove tops, and the other zone confirms each step.

mod anchors;
mod junctions;
mod schedules;
mod tops;

use super::{Apply, Fail};
use crate::access::within;
use crate::change::Touched;
use crate::parts::{SPREADING, TopRow, obstacle, part_key, top_row};
use crate::row::{Window, encode};
use farshore_types::zone::{PartOp, Premise, ZoneId};
use farshore_types::{Access, ErrorKind, Ino, InodeFlags, Op, Reply, SessionId};

impl Apply<'_> {
    pub(super) fn part_op(&mut self, session: SessionId, op: &PartOp, window: &mut Window) -> Result<Reply, Fail> {
        let grant = self.grant.ok_or(ErrorKind::Denied)?;
        let adds = matches!(op, PartOp::MakeTop { .. } | PartOp::Attach { .. } | PartOp::Release { .. });
        match (grant.access, grant.is_confined()) {
            (Access::ReadWrite, false) => {}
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
        }
    }

    fn check_confined_step(&mut self, session: SessionId, root: Ino, step: &PartOp) -> Result<(), Fail> {
        match *step {
            PartOp::Seal { top, .. } if top != root && within(&self.txn, top, root)? => Ok(()),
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
        if on && self.is_scheduled(&self.way_up(ino)?, None)? {
            return Err(ErrorKind::Unsupported.into());
        }
        let key = part_key(SPREADING, ino);
        if on { self.txn.put(&key, encode(&())) } else { self.txn.delete(&key) }?;
        directory.flags.set(InodeFlags::SPREADS, on);
        directory.changed(self.stamp());
        self.put_inode(ino, &directory)?;
        self.touch(Touched::Inode(ino));
        self.tell_holder(ino)?;
        Ok(Reply::Attr(directory.attr(ino)))
    }

    fn check_other_zone(&self, zone: ZoneId) -> Result<(), ErrorKind> {
        if zone != self.header.zone() && zone.0 < self.header.zone_count() { Ok(()) } else { Err(ErrorKind::InvalidArgument) }
    }

    pub(super) fn check_zones_possible(&self) -> Result<(), Fail> {
        obstacle(&self.txn)?.map_or(Ok(()), |_| Err(ErrorKind::Unsupported.into()))
    }

    /// Makes the directories in which clients show the trash and the snapshots of the further zones. That waits for the first session
    /// that joins one, or the first transfer, because a load needs a volume that has issued no number.
    pub(super) fn make_reserved_directories(&mut self) -> Result<(), Fail> {
        let root = self.inode(Ino::ROOT)?;
        if self.first_id(self.header.next_ino, 2, 2).is_ok() {
            self.trash_top()?;
            self.snapshots_directory(&root)?;
        }
        Ok(())
    }
}
