//! Changes extended attributes: sets and removes them, passes default ACLs on, clears file capabilities, and removes the attributes of a
//! purged inode. Clients check who may do so, as they do for all permissions.

use super::{Apply, Fail};
use crate::change::Touched;
use crate::inode::Inode;
use crate::key;
use crate::kv::{Space, StorageError};
use crate::row::encode;
use crate::slice_index::ExtentKey;
use crate::txn::SharedRead;
use crate::xattrs::{XattrRow, stored_acl};
use farshore_types::xattr::{
    ACCESS_ACL, CAPABILITY, DEFAULT_ACL, IMPORT_XATTR, MAX_XATTR_BYTES, MAX_XATTR_VALUE, MAX_XATTRS, Namespace, XATTRS_SINCE,
};
use farshore_types::{
    Acl, ErrorKind, ExtentOrder, Ino, InodeFlags, JobId, MAX_ACL_BYTES, NodeKind, Reply, SET_GID, Timestamp, XattrMode,
};

/// So many bytes of a removed attribute count as one unit of an entry's work, because they go into its before-image.
const BYTES_PER_WORK: usize = 256;

/// The attributes of an inode besides the one that an operation changes.
#[derive(Default)]
struct Others {
    count: usize,
    /// Of names and values.
    bytes: usize,
    flags: InodeFlags,
}

impl Apply<'_> {
    /// The birth time of an inode that the present request makes.
    pub(super) fn birth_time(&self) -> Option<Timestamp> {
        (self.header.version >= XATTRS_SINCE).then_some(self.now)
    }

    pub(super) fn set_xattr(
        &mut self,
        ino: Ino,
        (name, value): (&[u8], Option<&[u8]>),
        mode: XattrMode,
        clear_set_gid: bool,
    ) -> Result<Reply, Fail> {
        let namespace = if name == IMPORT_XATTR { Namespace::Trusted } else { Namespace::of(name)? };
        let mut inode = self.inode(ino)?;
        inode.check_change(false)?;
        if name == IMPORT_XATTR {
            self.check_importer(value)?;
            self.begin_import(ino, &mut inode)?;
        }
        let value = match namespace {
            Namespace::Acl => take_acl(&mut inode, name, value, clear_set_gid)?,
            Namespace::User if !matches!(inode.kind(), NodeKind::File | NodeKind::Directory) => {
                return Err(ErrorKind::NotPermitted.into());
            }
            _ if value.is_some_and(|value| value.len() > MAX_XATTR_VALUE) => return Err(ErrorKind::XattrTooLarge.into()),
            _ => value.map(<[u8]>::to_vec),
        };
        let key = key::xattr(ino, name);
        // Linux ignores the mode for an ACL, and removes a missing one without an error.
        if namespace != Namespace::Acl {
            let exists = self.txn.bytes(&key)?.is_some();
            if exists && mode == XattrMode::Create {
                return Err(ErrorKind::Exists.into());
            }
            if !exists && (mode == XattrMode::Replace || value.is_none()) {
                return Err(ErrorKind::NoXattr.into());
            }
        }
        let others = self.other_xattrs(ino, name)?;
        inode.flags.set(InodeFlags::XATTRS, false);
        inode.flags.set(others.flags, true);
        match value {
            Some(value) if others.count >= MAX_XATTRS || others.bytes + name.len() + value.len() > MAX_XATTR_BYTES => {
                return Err(ErrorKind::XattrsFull.into());
            }
            Some(value) => self.put_xattr(ino, &mut inode, name, value)?,
            None => self.txn.delete(&key)?,
        }
        inode.changed(self.stamp());
        self.put_inode(ino, &inode)?;
        self.touch(Touched::Inode(ino));
        Ok(Reply::Attr(inode.attr(ino)))
    }

    fn put_xattr(&mut self, ino: Ino, inode: &mut Inode, name: &[u8], value: Vec<u8>) -> Result<(), StorageError> {
        inode.flags.set(InodeFlags::of_xattr(name), true);
        self.txn.put(&key::xattr(ino, name), encode(&XattrRow(value)))
    }

    fn other_xattrs(&self, ino: Ino, except: &[u8]) -> Result<Others, StorageError> {
        let (all, mut others) = (key::xattrs(ino), Others::default());
        for row in self.txn.rows(&all, &all.end())? {
            let (key, bytes) = row?;
            let name = &key[all.len()..];
            if name != except {
                others.count += 1;
                // The first byte of a row is its version.
                others.bytes += name.len() + bytes.len().saturating_sub(1);
                others.flags.set(InodeFlags::of_xattr(name), true);
            }
        }
        Ok(others)
    }

    /// Gives a new inode the ACLs that follow from its directory's default ACL. Its mode keeps only the permissions that this ACL has too.
    pub(super) fn inherit_acls(&mut self, (parent, dir): (Ino, &Inode), ino: Ino, inode: &mut Inode) -> Result<(), StorageError> {
        if !dir.flags.has_any(InodeFlags::DEFAULT_ACL) || inode.kind() == NodeKind::Symlink {
            return Ok(());
        }
        let key = key::xattr(parent, DEFAULT_ACL);
        let row = self.txn.row::<XattrRow>(&key)?;
        let XattrRow(value) = row.ok_or_else(|| StorageError::damaged(Space::Shared, &key, "a flagged ACL has no row"))?;
        self.take_default_acl((stored_acl(&key, &value)?, value), ino, inode)
    }

    /// The same, for a default ACL and its bytes.
    pub(super) fn take_default_acl(
        &mut self,
        (acl, value): (Acl, Vec<u8>),
        ino: Ino,
        inode: &mut Inode,
    ) -> Result<(), StorageError> {
        inode.mode &= acl.over_mode(inode.mode);
        if inode.is_directory() {
            self.put_xattr(ino, inode, DEFAULT_ACL, value)?;
        }
        if acl.is_minimal() {
            return Ok(());
        }
        let access = acl.with_mode(inode.mode).to_bytes();
        self.put_xattr(ino, inode, ACCESS_ACL, access)
    }

    /// Removes the file capabilities of an inode whose content or owner changes. The caller stores the inode.
    pub(super) fn clear_capability(&mut self, ino: Ino, inode: &mut Inode) -> Result<(), StorageError> {
        if !inode.flags.has_any(InodeFlags::CAPABILITY) {
            return Ok(());
        }
        inode.flags.set(InodeFlags::CAPABILITY, false);
        self.txn.delete(&key::xattr(ino, CAPABILITY))
    }

    /// Removes the attributes of an inode that is being purged, and leaves to its job what exceeds the entry's budget.
    pub(super) fn purge_xattrs(&mut self, ino: Ino, flags: InodeFlags) -> Result<(), StorageError> {
        if !flags.has_any(InodeFlags::XATTRS) || self.remove_xattrs(ino)? {
            return Ok(());
        }
        self.txn.put(&key::job(JobId::Reclaim(ino)), encode(&ExtentKey { chunk: 0, order: ExtentOrder::INLINE }))
    }

    /// Removes attributes of a purged inode until the budget is spent. Returns whether none is left.
    pub(super) fn remove_xattrs(&mut self, ino: Ino) -> Result<bool, StorageError> {
        let all = key::xattrs(ino);
        loop {
            let first = self.txn.rows(&all, &all.end())?.next().transpose()?.map(|(key, bytes)| (key.to_vec(), bytes.len()));
            let Some((key, length)) = first else { return Ok(true) };
            if self.budget == 0 {
                return Ok(false);
            }
            self.txn.delete(&key)?;
            self.spend(1 + length / BYTES_PER_WORK);
        }
    }
}

/// Checks a new ACL, and sets the mode from an access ACL. Returns the value to store: none for an access ACL that the mode can express.
fn take_acl(inode: &mut Inode, name: &[u8], value: Option<&[u8]>, clear_set_gid: bool) -> Result<Option<Vec<u8>>, ErrorKind> {
    if inode.kind() == NodeKind::Symlink {
        return Err(ErrorKind::Unsupported);
    }
    let Some(value) = value else { return Ok(None) };
    if value.len() > MAX_ACL_BYTES {
        return Err(ErrorKind::XattrTooLarge);
    }
    let acl = Acl::parse(value).ok_or(ErrorKind::InvalidArgument)?;
    if name == DEFAULT_ACL {
        return if inode.is_directory() { Ok(Some(acl.to_bytes())) } else { Err(ErrorKind::NotDirectory) };
    }
    inode.mode = acl.over_mode(if clear_set_gid { inode.mode & !SET_GID } else { inode.mode });
    Ok((!acl.is_minimal()).then(|| acl.to_bytes()))
}
