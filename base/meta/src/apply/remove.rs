//! Removes names and inodes. Unlink, rmdir and a rename over an existing name all use [`Apply::drop_name`], unless the inode
//! goes to the trash. Only [`Apply::orphan`] handles an inode without a name, and only [`Apply::purge`] frees one.

use super::{Apply, Fail};
use crate::change::{Event, Touched};
use crate::inode::Body;
use crate::key;
use crate::kv::StorageError;
use crate::parts::{PINS, SPREADING, part_key};
use crate::row::{Dentry, encode};
use crate::txn::SharedRead;
use farshore_types::zone::Notice;
use farshore_types::{Attr, ErrorKind, Ino, NodeKind};

impl Apply<'_> {
    /// Checks that a directory may be removed: it is empty, and no other session has the lease on it. A holder may have made
    /// names that the cluster does not have yet.
    pub(super) fn check_droppable(&self, directory: Ino) -> Result<(), Fail> {
        self.check_holder(&mut self.named_inode(directory)?)?;
        if self.has_none(&key::entries(directory))? { Ok(()) } else { Err(ErrorKind::NotEmpty.into()) }
    }

    /// Updates the inode of an entry that was deleted from `parent` or is being replaced, and returns its attributes. A directory
    /// must be empty.
    pub(super) fn drop_name(&mut self, dentry: Dentry, parent: Ino) -> Result<Attr, StorageError> {
        let ino = dentry.ino;
        let mut inode = self.named_inode(ino)?;
        assert_eq!(inode.is_directory(), dentry.kind == NodeKind::Directory, "an entry has the kind of its inode");
        if inode.is_directory() {
            assert_eq!(inode.nlink, 2, "an empty directory has its name and its own entry");
            inode.nlink = 0;
        } else {
            assert!(inode.nlink > 0, "a name counts as a link");
            self.uncount_name(ino, &mut inode, parent)?;
        }
        if let Some(home) = self.leave_trash(ino, &mut inode)? {
            self.reparent(ino, &mut inode, home);
        }
        // The inode's directory may be purged while the inode is still open. Reparenting keeps the inode inside the client's root.
        if let Some(grant) = self.grant.filter(|grant| grant.is_confined() && inode.nlink == 0) {
            self.reparent(ino, &mut inode, grant.root);
        }
        inode.changed(self.stamp());
        self.put_inode(ino, &inode)?;
        self.touch(Touched::Inode(ino));
        if inode.nlink == 0 {
            self.orphan(ino)?;
        }
        Ok(inode.attr(ino))
    }

    /// Marks an inode that has no name as an orphan. It keeps its content until a purge, since only the leader knows
    /// which sessions have it open.
    pub(super) fn orphan(&mut self, ino: Ino) -> Result<(), StorageError> {
        self.txn.put(&key::orphan(ino), encode(&()))?;
        self.event(Event::Orphaned(ino));
        Ok(())
    }

    /// Frees an orphan and its content, of which a job may have to remove the rest; ignores other inodes. The leader proposes this when no
    /// session has the inode open.
    pub(super) fn purge(&mut self, ino: Ino) -> Result<(), StorageError> {
        let orphan = key::orphan(ino);
        if self.txn.bytes(&orphan)?.is_none() || self.is_frozen(ino)? {
            return Ok(());
        }
        let inode = self.named_inode(ino)?;
        assert_eq!(inode.nlink, 0, "an orphan has no name");
        let is_directory = inode.is_directory();
        self.forget_anchors(ino, &inode)?;
        inode.moved.iter().flat_map(|moved| &moved.trail).try_for_each(|zone| self.notify(*zone, Notice::Purged(ino)))?;
        self.purge_xattrs(ino, inode.flags)?;
        if let Body::File { mut inline, .. } = inode.body {
            self.cut(ino, (0, None), &mut inline, &mut Vec::new())?;
        }
        if inode.flags.has_any(farshore_types::InodeFlags::SPREADS) {
            self.txn.delete(&part_key(SPREADING, ino))?;
        }
        if self.header.zones.is_some() && is_directory {
            self.delete_present(&part_key(PINS, ino))?;
        }
        self.txn.delete(&orphan)?;
        self.txn.delete(&key::inode(ino))?;
        self.charge(0, -1)?;
        self.touch(Touched::Inode(ino));
        Ok(())
    }
}
