//! Reads and changes the attributes at a path.

use super::caller::WRITE;
use super::{Caller, Cause, FileSystem, Result, Step};
use crate::volume::{Permissions, SetAttr};
use farshore_types::{Attr, ErrorKind, NodeKind, TimeChange};
use std::ops::Deref;
use std::path::Path;

/// The attributes of a file, a directory or another inode. It dereferences to an [`Attr`], which has `size`, `mode`, `uid`, `gid`, the
/// times, and a `version` that changes with every committed change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Metadata(pub(super) Attr);

impl Metadata {
    /// Whether it is a regular file.
    pub fn is_file(&self) -> bool {
        self.kind == NodeKind::File
    }

    /// Whether it is a directory.
    pub fn is_dir(&self) -> bool {
        self.kind == NodeKind::Directory
    }

    /// Whether it is a symbolic link.
    pub fn is_symlink(&self) -> bool {
        self.kind == NodeKind::Symlink
    }
}

impl Deref for Metadata {
    type Target = Attr;

    fn deref(&self) -> &Attr {
        &self.0
    }
}

impl FileSystem {
    /// The attributes at a path. Follows a symbolic link at its end.
    pub async fn metadata(&self, path: impl AsRef<Path>) -> Result<Metadata> {
        self.on_path("metadata", path.as_ref(), |fs, path| async move { fs.find(&path, true).await.map(Metadata) }).await
    }

    /// The attributes at a path. Those of a symbolic link are the link's own.
    pub async fn symlink_metadata(&self, path: impl AsRef<Path>) -> Result<Metadata> {
        self.on_path("symlink_metadata", path.as_ref(), |fs, path| async move { fs.find(&path, false).await.map(Metadata) }).await
    }

    /// Sets the permission, set-id and sticky bits, as chmod(2) does.
    pub async fn set_permissions(&self, path: impl AsRef<Path>, mode: u16) -> Result<()> {
        self.change("set_permissions", path.as_ref(), move |caller, attr| caller.chmod(attr, mode)).await
    }

    /// Sets the owner and the group, as chown(2) does. `None` leaves one as it is.
    pub async fn set_owner(&self, path: impl AsRef<Path>, uid: Option<u32>, gid: Option<u32>) -> Result<()> {
        self.change("set_owner", path.as_ref(), move |caller, attr| caller.chown(attr, uid, gid)).await
    }

    /// Sets the times of the last access and the last modification, as utimensat(2) does. `None` leaves one as it is.
    pub async fn set_times(&self, path: impl AsRef<Path>, atime: Option<TimeChange>, mtime: Option<TimeChange>) -> Result<()> {
        self.change("set_times", path.as_ref(), move |caller, attr| caller.set_times(attr, atime, mtime)).await
    }

    /// Cuts a file off, or extends it with zeros, as truncate(2) does.
    pub async fn set_len(&self, path: impl AsRef<Path>, size: u64) -> Result<()> {
        let truncate = move |caller: &Caller, attr: &Permissions| {
            if attr.kind == NodeKind::Directory {
                return Err(Cause::refused(ErrorKind::IsDirectory, "truncate"));
            }
            caller.check(WRITE, attr, "write to the file")?;
            Ok(caller.truncation(attr, size))
        };
        self.change("set_len", path.as_ref(), truncate).await
    }

    /// Applies the change that `decide` derives from the present attributes.
    async fn change(
        &self,
        operation: &'static str,
        path: &Path,
        decide: impl FnOnce(&Caller, &Permissions) -> Step<SetAttr> + Send + 'static,
    ) -> Result<()> {
        let work = |fs: FileSystem, path: std::sync::Arc<Path>| async move {
            let attr = fs.volume.permissions(&fs.find(&path, true).await?).await?;
            fs.volume.setattr(attr.ino, decide(&fs.caller, &attr)?).await?;
            Ok(())
        };
        self.on_path(operation, path, work).await
    }
}
