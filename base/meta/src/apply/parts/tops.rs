//! The steps in the zone of a top. One session at a time holds a top, and only its holder changes the junction.

use crate::apply::op::check_name;
use crate::apply::tree::NewInode;
use crate::apply::{Apply, Fail};
use crate::change::{Event, Touched};
use crate::clones::branch_row;
use crate::inode::{Body, Inode};
use crate::key;
use crate::kv::StorageError;
use crate::parts::{Hold, TOPS, TopRow, hold_key, part_key, top_row};
use crate::row::{Dentry, encode};
use crate::trash::{Origin, origin};
use crate::txn::SharedRead;
use farshore_types::trash::name_in_trash;
use farshore_types::zone::{Inherited, ZoneId};
use farshore_types::{Acl, ErrorKind, Ino, InodeFlags, LogIndex, MAX_ACL_BYTES, NewNode, NodeKind, Reply, SET_GID, SessionId};

impl Apply<'_> {
    pub(super) fn make_top(
        &mut self,
        session: SessionId,
        above: ZoneId,
        inherited: &Inherited,
        (mode, uid, gid): (u16, u32, u32),
    ) -> Result<Reply, Fail> {
        self.check_other_zone(above)?;
        let parse = |value: &[u8]| Acl::parse(value).filter(|_| value.len() <= MAX_ACL_BYTES).ok_or(ErrorKind::InvalidArgument);
        let acl = inherited.default_acl.as_deref().map(parse).transpose()?;
        let like_parent =
            Inode { mode: inherited.gid.map_or(0, |_| SET_GID), gid: inherited.gid.unwrap_or(gid), ..self.inode(Ino::ROOT)? };
        let top = Ino(self.first_id(self.header.next_ino, 1, 1)?);
        self.header.next_ino += 1;
        let new = NewInode { node: &NewNode::Directory, mode, uid, gid, number: None, holder: None };
        let mut inode = self.new_inode((Ino::ROOT, &like_parent), &new, Body::Directory { lease: None });
        if let Some(acl) = acl {
            let bytes = acl.to_bytes();
            self.take_default_acl((acl, bytes), top, &mut inode)?;
        }
        self.put_new_inode(top, &inode)?;
        self.charge(0, 1)?;
        self.hold((top, inode), above, Hold { session, seal: None })
    }

    pub(super) fn seal(&mut self, session: SessionId, top: Ino, parent: Ino, name: &[u8]) -> Result<Reply, Fail> {
        check_name(name)?;
        self.check_resident(top)?;
        // Its junction may be about to arrive, or may have done so.
        if self.transfer()?.is_some_and(|open| open.to == self.header.zone()) {
            self.await_transfer()?;
        }
        let is_plain = self.txn.row::<Inode>(&key::inode(top))?.is_some_and(|inode| !inode.is_removed());
        let TopRow { above, hold, .. } =
            top_row(&self.txn, top)?.ok_or(if is_plain { ErrorKind::Changed } else { ErrorKind::NotFound })?;
        self.check_unheld(hold)?;
        let inode = self.named_inode(top)?;
        inode.check_change(false)?;
        self.check_unleased(top, Some(session))?;
        self.check_droppable(top)?;
        self.tell_holder(top)?;
        let seal = Origin { time: self.header.time, parent, name: name.to_vec(), home: Ino::ROOT };
        self.hold((top, inode), above, Hold { session, seal: Some(seal) })
    }

    pub(super) fn revive(&mut self, session: SessionId, top: Ino, above: ZoneId) -> Result<Reply, Fail> {
        self.check_other_zone(above)?;
        let mut inode = self.inode(top)?;
        if !inode.is_directory() {
            return Err(ErrorKind::NotDirectory.into());
        }
        if !inode.is_trashed() {
            return Err(ErrorKind::NotFound.into());
        }
        inode.check_change(false)?;
        self.set_anchors(top, &[])?;
        let (seal, mut bin) = (origin(&self.txn, top)?, self.named_inode(inode.parent)?);
        self.delete_entry(inode.parent, &name_in_trash(seal.parent, top, &seal.name))?;
        bin.nlink -= 1;
        self.put_modified(inode.parent, bin)?;
        self.leave_trash(top, &mut inode)?;
        self.reparent(top, &mut inode, Ino::ROOT);
        inode.changed(self.stamp());
        self.put_inode(top, &inode)?;
        self.touch(Touched::Inode(top));
        self.hold((top, inode), above, Hold { session, seal: Some(seal) })
    }

    fn hold(&mut self, (top, mut inode): (Ino, Inode), above: ZoneId, hold: Hold) -> Result<Reply, Fail> {
        self.txn.put(&hold_key(hold.session, top), encode(&()))?;
        self.put_top((top, &mut inode), above, Some(hold))?;
        self.put_inode(top, &inode)?;
        Ok(Reply::Attr(inode.attr(top)))
    }

    /// As [`Apply::put_top`], for a directory that has its row already.
    pub(super) fn store_top(&mut self, top: Ino, above: ZoneId, hold: Option<Hold>) -> Result<(), StorageError> {
        let mut inode = self.named_inode(top)?;
        self.put_top((top, &mut inode), above, hold)?;
        self.put_inode(top, &inode)
    }

    /// The caller stores the inode.
    pub(in crate::apply) fn put_top(
        &mut self,
        (top, inode): (Ino, &mut Inode),
        above: ZoneId,
        hold: Option<Hold>,
    ) -> Result<(), StorageError> {
        inode.flags.set(InodeFlags::TOP, true);
        self.txn.put(&part_key(TOPS, top), encode(&TopRow { above, since: self.index, hold }))
    }

    /// Fails with `Leased` if there is a hold. As with a lock, the leader then expires a holder that is silent (law 33).
    fn check_unheld(&mut self, hold: Option<Hold>) -> Result<(), Fail> {
        let Some(Hold { session: holder, .. }) = hold else { return Ok(()) };
        if self.session != Some(holder) && self.is_open(holder)? {
            self.event(Event::LockContended { holder });
        }
        Err(ErrorKind::Leased.into())
    }

    pub(super) fn check_unsealed(&mut self, ino: Ino) -> Result<(), Fail> {
        self.check_unheld(top_row(&self.txn, ino)?.and_then(|row| row.hold).filter(|hold| hold.seal.is_some()))
    }

    /// Ends the hold of a session that has ended. It may be repeated.
    pub(in crate::apply) fn settle_top(
        &mut self,
        top: Ino,
        session: SessionId,
        has_junction: bool,
        after: LogIndex,
    ) -> Result<(), Fail> {
        if top_row(&self.txn, top)?.is_some_and(|row| row.since > after) {
            return Err(ErrorKind::Changed.into());
        }
        if self.is_open(session)? {
            return Err(ErrorKind::InvalidArgument.into());
        }
        self.release_top(top, session, has_junction).map(drop)
    }

    /// Makes a top a directory without a name, which the caller removes.
    pub(super) fn dissolve_top(&mut self, top: Ino, inode: &mut Inode) -> Result<(), StorageError> {
        self.txn.delete(&part_key(TOPS, top))?;
        inode.flags.set(InodeFlags::TOP, false);
        self.put_inode(top, inode)
    }

    /// Does nothing unless the session holds the top. It has no say about a branch.
    pub(super) fn release_top(&mut self, top: Ino, session: SessionId, has_junction: bool) -> Result<Reply, Fail> {
        let (above, seal) = match top_row(&self.txn, top)? {
            Some(TopRow { above, hold: Some(hold), .. }) if hold.session == session && branch_row(&self.txn, top)?.is_none() => {
                (above, hold.seal)
            }
            _ => return Ok(Reply::Done),
        };
        let mut inode = self.named_inode(top)?;
        self.txn.delete(&hold_key(session, top))?;
        if has_junction || !self.has_none(&key::entries(top))? {
            self.put_top((top, &mut inode), above, None)?;
            return Ok(Reply::Attr(inode.attr(top)));
        }
        self.dissolve_top(top, &mut inode)?;
        Ok(Reply::Removed(match seal {
            Some(origin) if self.has_trash() && self.has_numbers_for_trash()? => self.move_to_trash(top, inode, &origin)?,
            _ => self.drop_name(Dentry { ino: top, kind: NodeKind::Directory }, Ino::ROOT)?,
        }))
    }
}
