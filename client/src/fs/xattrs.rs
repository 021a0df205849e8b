//! Reads and changes the extended attributes, the ACLs and the flags at a path. All calls follow a symbolic link at its end.

use super::caller::{READ, STICKY, WRITE};
use super::{Caller, Cause, FileSystem, Result, Step};
use crate::volume::Permissions;
use farshore_macros::boxed;
use farshore_types::xattr::Namespace;
use farshore_types::{ErrorKind, InodeFlags, NodeKind, XattrMode};
use std::path::Path;

impl FileSystem {
    /// The value of an extended attribute, or `None` if there is none of this name. [`Acl::parse`](super::Acl::parse) reads that of an ACL.
    pub async fn xattr(&self, path: impl AsRef<Path>, name: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>> {
        let name = name.as_ref().to_vec();
        let read = self.on_path("xattr", path.as_ref(), |fs, path| async move {
            let inode = fs.volume.permissions(&fs.find(&path, true).await?).await?;
            fs.caller.check_read_xattr(&inode, &name)?;
            Ok(fs.volume.xattr(&inode, &name).await?)
        });
        read.await
    }

    /// The names of the extended attributes, in byte order. Only root sees those in `trusted.`.
    pub async fn list_xattrs(&self, path: impl AsRef<Path>) -> Result<Vec<Vec<u8>>> {
        let listed = self.on_path("list_xattrs", path.as_ref(), |fs, path| async move {
            let all = fs.volume.xattrs(&fs.find(&path, true).await?).await?;
            let names = all.iter().map(|xattr| xattr.name.clone());
            Ok(names.filter(|name| Namespace::of(name).is_ok_and(|it| fs.caller.is_root() || it != Namespace::Trusted)).collect())
        });
        listed.await
    }

    /// Sets an extended attribute, as setxattr(2) does. [`Acl::to_bytes`](super::Acl::to_bytes) gives the value of an ACL.
    pub async fn set_xattr(
        &self,
        path: impl AsRef<Path>,
        name: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        mode: XattrMode,
    ) -> Result<()> {
        self.change_xattr("set_xattr", path.as_ref(), (name.as_ref().to_vec(), Some(value.as_ref().to_vec())), mode).await
    }

    /// Removes an extended attribute, as removexattr(2) does.
    pub async fn remove_xattr(&self, path: impl AsRef<Path>, name: impl AsRef<[u8]>) -> Result<()> {
        self.change_xattr("remove_xattr", path.as_ref(), (name.as_ref().to_vec(), None), XattrMode::Set).await
    }

    /// Replaces the flags [`InodeFlags::IMMUTABLE`] and [`InodeFlags::APPEND_ONLY`], as chattr(1) does. Only root may.
    pub async fn set_flags(&self, path: impl AsRef<Path>, flags: InodeFlags) -> Result<()> {
        let set = self.on_path("set_flags", path.as_ref(), |fs, path| async move {
            let attr = fs.find(&path, true).await?;
            if !fs.caller.is_root() {
                return Err(Cause::NotPermitted("only root may change the immutable and the append-only flag"));
            }
            fs.volume.set_flags(attr.ino, flags).await?;
            Ok(())
        });
        set.await
    }

    #[boxed]
    async fn change_xattr(
        &self,
        operation: &'static str,
        path: &Path,
        (name, value): (Vec<u8>, Option<Vec<u8>>),
        mode: XattrMode,
    ) -> Result<()> {
        let changed = self.on_path(operation, path, |fs, path| async move {
            let inode = fs.volume.permissions(&fs.find(&path, true).await?).await?;
            fs.caller.check_change_xattr(&inode, &name)?;
            fs.volume
                .change_xattr(inode.ino, (&name, value.as_deref()), mode, !fs.caller.acts_as_member(inode.gid), None)
                .await?;
            Ok(())
        });
        changed.await
    }
}

fn namespace(name: &[u8]) -> Step<Namespace> {
    Namespace::of(name).map_err(|kind| Cause::refused(kind, "the name of an extended attribute"))
}

impl Caller {
    pub(super) fn check_read_xattr(&self, inode: &Permissions, name: &[u8]) -> Step<()> {
        match namespace(name)? {
            Namespace::User => self.check(READ, inode, "read the file"),
            Namespace::Trusted if !self.is_root() => Err(Cause::refused(ErrorKind::NoXattr, "only root sees `trusted.`")),
            Namespace::Trusted | Namespace::Security | Namespace::Acl => Ok(()),
        }
    }

    pub(super) fn check_change_xattr(&self, inode: &Permissions, name: &[u8]) -> Step<()> {
        let is_sticky = inode.kind == NodeKind::Directory && inode.mode & STICKY != 0;
        match namespace(name)? {
            _ if self.is_root() => Ok(()),
            Namespace::Trusted | Namespace::Security => Err(Cause::NotPermitted("only root may change this namespace")),
            Namespace::Acl if self.acts_as_owner(inode) => Ok(()),
            Namespace::Acl => Err(Cause::NotPermitted("only the owner may change an ACL")),
            Namespace::User if is_sticky && !self.acts_as_owner(inode) => {
                Err(Cause::NotPermitted("only the owner may change the attributes of a sticky directory"))
            }
            Namespace::User => self.check(WRITE, inode, "write to the file"),
        }
    }
}
