//! Operations on names: make, unlink, rmdir, link. The kernel checks permissions (`default_permissions`). This module keeps link
//! counts and times as POSIX requires.

use super::op::{MAX_LINKS, check_name};
use super::{Apply, Fail};
use crate::change::{Passage, Touched};
use crate::inode::{Body, Inode, Lease};
use crate::key;
use crate::kv::{Space, StorageError};
use crate::row::{Dentry, encode, key_id};
use crate::txn::SharedRead;
use crate::unnamed::Unnamed;
use farshore_types::{ErrorKind, Ino, InodeFlags, LogIndex, MAX_SYMLINK, NewNode, NodeKind, Reply, SET_GID, SessionId};

/// All bits that a mode may have.
pub(super) const MODE_BITS: u16 = 0o7777;
/// The mode that every symbolic link shows; it has no effect.
const SYMLINK_MODE: u16 = 0o777;

/// The inode that a request creates.
pub(super) struct NewInode<'a> {
    pub node: &'a NewNode,
    pub mode: u16,
    pub uid: u32,
    pub gid: u32,
    /// The inode's number, from the range of this session, or without one from a journal's; `None`: the next free number.
    pub number: Option<(Option<SessionId>, Ino)>,
    /// The session that gets the lease, if the inode is a directory.
    pub holder: Option<SessionId>,
}

impl Apply<'_> {
    pub(super) fn make(&mut self, parent: Ino, name: &[u8], new: &NewInode) -> Result<Reply, Fail> {
        let NewInode { node, number, holder, .. } = *new;
        check_name(name)?;
        let body = new_body(node, holder)?;
        let mut dir = self.directory(parent)?;
        let is_directory = node.kind() == NodeKind::Directory;
        if is_directory && dir.nlink >= MAX_LINKS {
            let taken = self.dentry(parent, name)?.is_some();
            return Err(if taken { ErrorKind::Exists } else { ErrorKind::TooManyLinks }.into());
        }
        let (ino, ino_range) = match number {
            Some((Some(session), ino)) => (ino, Some((session, self.ino_range_from(session, ino)?))),
            Some((None, ino)) => (ino, None),
            None => (Ino(self.first_id(self.header.next_ino, 1, 1)?), None),
        };
        if !self.put_absent_entry(parent, name, Dentry { ino, kind: node.kind() })? {
            return Err(ErrorKind::Exists.into());
        }
        match ino_range {
            Some((session, ino_range)) => self.txn.put(&key::ino_range(session), encode(&ino_range))?,
            None => self.header.next_ino += u64::from(number.is_none()),
        }
        let mut inode = self.new_inode((parent, &dir), new, body);
        self.inherit_acls((parent, &dir), ino, &mut inode)?;
        self.put_new_inode(ino, &inode)?;
        dir.nlink += u32::from(is_directory);
        self.put_modified(parent, dir)?;
        self.charge(0, 1)?;
        Ok(Reply::Attr(inode.attr(ino)))
    }

    /// Creates a file without a name. The directory does not change, so another session's lease on it is no obstacle.
    pub(super) fn make_unnamed(&mut self, parent: Ino, new: &NewInode, unnamed: Unnamed) -> Result<Reply, Fail> {
        let dir = self.inode(parent)?;
        if !dir.is_directory() {
            return Err(ErrorKind::NotDirectory.into());
        }
        if dir.is_removed() {
            return Err(ErrorKind::NotFound.into());
        }
        dir.check_change(true)?;
        let ino = Ino(self.first_id(self.header.next_ino, 1, 1)?);
        self.header.next_ino += 1;
        // The directory may be purged while the file is open, and the file must stay inside the client's root.
        let home = self.grant.filter(|grant| grant.is_confined()).map_or(parent, |grant| grant.root);
        let named = self.new_inode((home, &dir), new, Body::File { size: 0, inline: None });
        let mut inode = Inode { nlink: 0, unnamed: Some(unnamed), ..named };
        self.inherit_acls((parent, &dir), ino, &mut inode)?;
        self.put_new_inode(ino, &inode)?;
        self.orphan(ino)?;
        self.charge(0, 1)?;
        Ok(Reply::Attr(inode.attr(ino)))
    }

    /// A new inode, with what it inherits from its directory.
    pub(super) fn new_inode(&self, (parent, dir): (Ino, &Inode), new: &NewInode, body: Body) -> Inode {
        let NewInode { node, mode, uid, gid, .. } = *new;
        let inherits = dir.mode & SET_GID != 0;
        let mode = match node {
            NewNode::Symlink(_) => SYMLINK_MODE,
            NewNode::Directory if inherits => mode & MODE_BITS | SET_GID,
            _ => mode & MODE_BITS,
        };
        Inode {
            body,
            mode,
            uid,
            gid: if inherits { dir.gid } else { gid },
            nlink: if *node == NewNode::Directory { 2 } else { 1 },
            parent,
            version: self.index,
            ctime: self.now,
            mtime: None,
            atime: None,
            btime: self.birth_time(),
            flags: InodeFlags::NONE,
            cuts: Vec::new(),
            holes: 0,
            unnamed: None,
            moved: None,
        }
    }

    /// `expected` is the inode that the name must have, and perhaps its version.
    pub(super) fn unlink(&mut self, parent: Ino, name: &[u8], expected: Option<(Ino, Option<LogIndex>)>) -> Result<Reply, Fail> {
        check_name(name)?;
        let dir = self.source_directory(parent)?;
        let dentry = self.dentry(parent, name)?.ok_or(ErrorKind::NotFound)?;
        if let Some((ino, version)) = expected
            && (ino != dentry.ino || version.is_some() && version != Some(self.named_inode(ino)?.shown_version()))
        {
            return Err(ErrorKind::Changed.into());
        }
        self.check_removable(&dir, dentry)?;
        if dentry.kind == NodeKind::Directory {
            return Err(ErrorKind::IsDirectory.into());
        }
        self.delete_entry(parent, name)?;
        let removed = self.remove_name(dentry, parent, name)?;
        self.put_modified(parent, dir)?;
        Ok(Reply::Removed(removed))
    }

    pub(super) fn rmdir(&mut self, parent: Ino, name: &[u8]) -> Result<Reply, Fail> {
        check_name(name)?;
        let mut dir = self.source_directory(parent)?;
        let dentry = self.dentry(parent, name)?.ok_or(ErrorKind::NotFound)?;
        self.check_removable(&dir, dentry)?;
        if dentry.kind != NodeKind::Directory {
            return Err(ErrorKind::NotDirectory.into());
        }
        self.check_droppable(dentry.ino)?;
        self.delete_entry(parent, name)?;
        let removed = self.remove_name(dentry, parent, name)?;
        dir.nlink -= 1;
        self.put_modified(parent, dir)?;
        Ok(Reply::Removed(removed))
    }

    pub(super) fn link(&mut self, ino: Ino, new_parent: Ino, new_name: &[u8]) -> Result<Reply, Fail> {
        check_name(new_name)?;
        let mut inode = self.inode(ino)?;
        if inode.is_directory() {
            return Err(ErrorKind::NotPermitted.into());
        }
        let dir = self.directory(new_parent)?;
        if self.dentry(new_parent, new_name)?.is_some() {
            return Err(ErrorKind::Exists.into());
        }
        inode.check_change(false)?;
        if inode.is_removed() && inode.unnamed.is_none() {
            // As on a local disk, a file that has lost its last name gets no new one.
            return Err(ErrorKind::NotFound.into());
        }
        if inode.nlink >= MAX_LINKS {
            return Err(ErrorKind::TooManyLinks.into());
        }
        if inode.nlink == 1 {
            self.count_link(ino, inode.parent, true)?;
        }
        if inode.unnamed.take().is_some() {
            // A purge that the leader has proposed already ignores an inode that is no orphan.
            self.txn.delete(&key::orphan(ino))?;
            inode.parent = new_parent;
        } else {
            self.count_link(ino, new_parent, true)?;
        }
        self.changes
            .passages
            .extend((inode.parent != new_parent).then_some(Passage { directory: new_parent, subdirectory: None }));
        inode.nlink += 1;
        inode.changed(self.stamp());
        self.put_inode(ino, &inode)?;
        self.touch(Touched::Inode(ino));
        self.put_new_entry(new_parent, new_name, Dentry { ino, kind: inode.kind() })?;
        self.put_modified(new_parent, dir)?;
        Ok(Reply::Attr(inode.attr(ino)))
    }

    /// Adds an entry if the name is free, and returns whether it did.
    fn put_absent_entry(&mut self, parent: Ino, name: &[u8], dentry: Dentry) -> Result<bool, StorageError> {
        let absent = self.txn.put_absent(&key::entry(parent, name), encode(&dentry))?;
        if absent {
            self.touch_name(parent, name, dentry);
        }
        Ok(absent)
    }

    /// Adds an entry whose name the caller has found to be free.
    fn put_new_entry(&mut self, parent: Ino, name: &[u8], dentry: Dentry) -> Result<(), StorageError> {
        self.txn.put_new(&key::entry(parent, name), encode(&dentry))?;
        self.touch_name(parent, name, dentry);
        Ok(())
    }

    pub(super) fn put_entry(&mut self, parent: Ino, name: &[u8], dentry: Dentry) -> Result<(), StorageError> {
        self.txn.put(&key::entry(parent, name), encode(&dentry))?;
        self.touch_name(parent, name, dentry);
        Ok(())
    }

    fn touch_name(&mut self, parent: Ino, name: &[u8], dentry: Dentry) {
        self.touch(Touched::Entry { parent, name: name.to_vec() });
        let passage = Passage { directory: parent, subdirectory: (dentry.kind == NodeKind::Directory).then_some(dentry.ino) };
        self.changes.passages.extend(matches!(dentry.kind, NodeKind::Directory | NodeKind::Symlink).then_some(passage));
    }

    pub(super) fn delete_entry(&mut self, parent: Ino, name: &[u8]) -> Result<(), StorageError> {
        self.txn.delete(&key::entry(parent, name))?;
        self.touch(Touched::Entry { parent, name: name.to_vec() });
        Ok(())
    }

    /// Stores a directory whose names changed.
    pub(super) fn put_modified(&mut self, ino: Ino, mut dir: Inode) -> Result<(), StorageError> {
        assert!(dir.nlink >= 2, "a directory that has a name and an own entry has two links");
        dir.modified(self.stamp());
        self.put_inode(ino, &dir)?;
        self.touch(Touched::Inode(ino));
        Ok(())
    }

    /// Takes one name, in `parent`, off the link count of an inode that is not a directory.
    pub(super) fn uncount_name(&mut self, ino: Ino, inode: &mut Inode, parent: Ino) -> Result<(), StorageError> {
        if inode.nlink > 1 {
            self.count_link(ino, parent, false)?;
        }
        inode.nlink -= 1;
        if inode.nlink == 1 {
            let last = self.last_link(ino)?;
            self.reparent(ino, inode, last);
        }
        Ok(())
    }

    /// Adds or removes one name in `parent`'s link row of an inode with several links.
    pub(super) fn count_link(&mut self, ino: Ino, parent: Ino, more: bool) -> Result<(), StorageError> {
        let key = key::link(ino, parent);
        let count: u32 = self.txn.row(&key)?.unwrap_or_default();
        let count = if more { count.checked_add(1) } else { count.checked_sub(1) };
        match count {
            Some(0) => self.txn.delete(&key),
            Some(count) => self.txn.put(&key, encode(&count)),
            None => Err(StorageError::damaged(Space::Shared, &key, "links were miscounted")),
        }
    }

    /// Returns the directory of the only name that is left, and deletes its link row: the inode's `parent` replaces it.
    fn last_link(&mut self, ino: Ino) -> Result<Ino, StorageError> {
        let all = key::links(ino);
        let rows = self.txn.keys(&all, &all.end())?;
        let [row] = rows.as_slice() else {
            return Err(StorageError::damaged(Space::Shared, &all, "an inode with one link left does not have one link row"));
        };
        self.txn.delete(row)?;
        Ok(Ino(key_id(row, all.len())?))
    }
}

pub(super) fn new_body(node: &NewNode, holder: Option<SessionId>) -> Result<Body, Fail> {
    Ok(match node {
        NewNode::File => Body::File { size: 0, inline: None },
        NewNode::Directory => Body::Directory { lease: holder.map(|holder| Lease { holder, recalled: false }) },
        NewNode::Symlink(target) if target.len() > MAX_SYMLINK => return Err(ErrorKind::NameTooLong.into()),
        NewNode::Symlink(target) if target.is_empty() || target.contains(&0) => return Err(ErrorKind::InvalidArgument.into()),
        NewNode::Symlink(target) => Body::Symlink { target: target.clone() },
        NewNode::Fifo => Body::Fifo,
        NewNode::Socket => Body::Socket,
        NewNode::CharDevice(rdev) => Body::CharDevice { rdev: *rdev },
        NewNode::BlockDevice(rdev) => Body::BlockDevice { rdev: *rdev },
    })
}
