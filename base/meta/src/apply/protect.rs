//! The immutable and the append-only flag. Apply enforces them, so they hold for every client, also for one that does not know them.
//!
//! Merges and salvages are allowed, because they keep a file's bytes and attributes.

use super::content::Precondition;
use super::{Apply, Fail};
use crate::change::Touched;
use crate::inode::Inode;
use crate::row::Dentry;
use crate::slice_index;
use farshore_types::{ErrorKind, Ino, InodeFlags, NewSlice, NodeKind, Reply};

impl Inode {
    /// Refuses every change of an immutable inode, and that of an append-only one unless it `only_adds`. Only the cluster changes
    /// a directory of the trash.
    pub(super) fn check_change(&self, only_adds: bool) -> Result<(), ErrorKind> {
        if self.is_trash_directory() {
            return Err(ErrorKind::NotPermitted);
        }
        if self.flags.allow_write(only_adds) { Ok(()) } else { Err(ErrorKind::Protected) }
    }
}

impl Apply<'_> {
    pub(super) fn set_flags(&mut self, ino: Ino, flags: InodeFlags) -> Result<Reply, Fail> {
        let mut inode = self.inode(ino)?;
        if flags != flags.protections() || !matches!(inode.kind(), NodeKind::File | NodeKind::Directory) {
            return Err(ErrorKind::InvalidArgument.into());
        }
        if inode.is_trash_directory() {
            return Err(ErrorKind::NotPermitted.into());
        }
        if inode.flags.has_any(InodeFlags::SNAPSHOT) {
            return Err(ErrorKind::Protected.into());
        }
        inode.flags.set(InodeFlags::PROTECTIONS, false);
        inode.flags.set(flags, true);
        inode.changed(self.stamp());
        self.put_inode(ino, &inode)?;
        self.touch(Touched::Inode(ino));
        Ok(Reply::Attr(inode.attr(ino)))
    }

    /// Refuses an inode that has either flag.
    pub(super) fn check_unprotected(&self, ino: Ino) -> Result<(), Fail> {
        Ok(self.inode(ino)?.check_change(false)?)
    }

    /// Refuses to remove, move or replace a name if its directory or its inode has either flag.
    pub(super) fn check_removable(&self, dir: &Inode, dentry: Dentry) -> Result<(), Fail> {
        let is_free = dir.flags.allow_write(false) && self.named_inode(dentry.ino)?.flags.allow_write(false);
        if is_free { Ok(()) } else { Err(ErrorKind::Protected.into()) }
    }

    /// Refuses new slices for an immutable file of this size, and for an append-only one unless their new bytes lie beyond its end.
    pub(super) fn check_commit(&self, inode: &Inode, size: u64, new: &[&NewSlice], condition: Precondition) -> Result<(), Fail> {
        inode.check_own_content()?;
        if inode.flags.protections().is_empty() {
            return Ok(());
        }
        let mut copied = 0;
        if let Precondition::Newest(replaced) = condition {
            for id in replaced {
                copied += slice_index::find(&self.txn, *id)?.map_or(0, |(record, _)| u64::from(record.size));
            }
        }
        let appends = |slice: &&NewSlice| slice.file_start() + copied >= size;
        Ok(inode.check_change(new.iter().all(appends))?)
    }
}
