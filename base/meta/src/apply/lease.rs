//! Leases on directories. While a session holds the lease, no other session changes the directory's names. So the holder can
//! confirm a new name to programs before the cluster has it. The holder also gets inode numbers in advance, for the inodes that
//! it creates there.
//!
//! A session gets the lease with a directory that it makes, if it asks for it, and keeps it until it releases the lease or ends.
//! An operation of another session on the directory's names fails with [`ErrorKind::Leased`]. That session then recalls the
//! lease, which notifies the holder by an invalidation, and tries again. If the holder has not released the lease a second after
//! the answer, the waiting session takes it with another recall. Apply measures no time: the session that waits does (law 6).
//! Leases are shared state, so that the next leader keeps them.

use super::{Apply, Fail};
use crate::change::Event;
use crate::inode::{Body, Inode};
use crate::key;
use crate::kv::StorageError;
use crate::row::{InoRange, encode};
use crate::txn::SharedRead;
use farshore_types::{ErrorKind, Ino, Reply, SessionId, SliceId};

/// Most numbers of one [`farshore_types::Op::AllocInos`], inclusive.
pub const MAX_ALLOC_INOS: u32 = 65_536;
/// Most directories of one [`farshore_types::Op::ReleaseLeases`], inclusive.
pub const MAX_RELEASED_LEASES: usize = 1024;

impl Apply<'_> {
    /// Fails with `Leased` if another session holds the directory. Removes a lease whose holder's session has ended.
    pub(super) fn check_holder(&self, inode: &mut Inode) -> Result<(), Fail> {
        let Body::Directory { lease: slot @ Some(_) } = &mut inode.body else { return Ok(()) };
        match *slot {
            Some(lease) if self.session == Some(lease.holder) => Ok(()),
            Some(lease) if self.is_open(lease.holder)? => Err(ErrorKind::Leased.into()),
            _ => {
                *slot = None;
                Ok(())
            }
        }
    }

    pub(super) fn is_open(&self, session: SessionId) -> Result<bool, StorageError> {
        Ok(self.txn.bytes(&key::window(session))?.is_some())
    }

    pub(super) fn alloc_inos(&mut self, session: SessionId, count: u32) -> Result<Reply, Fail> {
        let next = self.first_id(self.header.next_ino, count, MAX_ALLOC_INOS)?;
        self.header.next_ino += u64::from(count);
        self.txn.put(&key::ino_range(session), encode(&InoRange { next, end: next + u64::from(count) }))?;
        Ok(Reply::Inos { first: Ino(next), count })
    }

    /// The session's inode numbers after it has used `ino`; lower ones become void. A number from before an unplanned start is
    /// refused: the lost history may have used it (law 7).
    pub(super) fn ino_range_from(&self, session: SessionId, ino: Ino) -> Result<InoRange, Fail> {
        let ino_range: InoRange = self.txn.row(&key::ino_range(session))?.ok_or(ErrorKind::InvalidArgument)?;
        if !(ino_range.next..ino_range.end).contains(&ino.0) {
            return Err(ErrorKind::InvalidArgument.into());
        }
        if !self.header.slot_is_open(SliceId(ino.0).slot()) {
            return Err(ErrorKind::Stale.into());
        }
        Ok(InoRange { next: ino.0 + 1, ..ino_range })
    }

    pub(super) fn release_leases(&mut self, session: SessionId, dirs: &[Ino]) -> Result<Reply, Fail> {
        if !(1..=MAX_RELEASED_LEASES).contains(&dirs.len()) {
            return Err(ErrorKind::InvalidArgument.into());
        }
        for dir in dirs {
            self.release_lease(session, *dir)?;
        }
        Ok(Reply::Done)
    }

    fn release_lease(&mut self, session: SessionId, dir: Ino) -> Result<(), StorageError> {
        if let Some(mut inode) = self.txn.row::<Inode>(&key::inode(dir))?
            && let Body::Directory { lease: slot @ Some(_) } = &mut inode.body
            && slot.is_some_and(|lease| lease.holder == session)
        {
            *slot = None;
            self.put_inode(dir, &inode)?;
        }
        Ok(())
    }

    pub(super) fn recall(&mut self, dir: Ino, name: &[u8], take: bool) -> Result<Reply, Fail> {
        super::op::check_name(name)?;
        let below = self.dentry(dir, name)?.map(|dentry| dentry.ino);
        for ino in [Some(dir), below].into_iter().flatten() {
            self.recall_one(ino, take)?;
        }
        Ok(Reply::Done)
    }

    fn recall_one(&mut self, ino: Ino, take: bool) -> Result<(), StorageError> {
        let Some(mut inode) = self.txn.row::<Inode>(&key::inode(ino))? else { return Ok(()) };
        let Body::Directory { lease: slot } = &mut inode.body else { return Ok(()) };
        let Some(lease) = slot.as_mut().filter(|lease| Some(lease.holder) != self.session) else { return Ok(()) };
        // Every recall notifies the holder, which may have missed an earlier notice while it reconnected.
        self.event(Event::Recalled { holder: lease.holder, directory: ino });
        // A session may take the lease only after an earlier recall has notified the holder.
        if (take && lease.recalled) || !self.is_open(lease.holder)? {
            *slot = None;
        } else {
            lease.recalled = true;
        }
        self.put_inode(ino, &inode)
    }
}
