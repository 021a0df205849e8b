//! Creates, removes and renames names.

use super::Resolved;
use super::caller::WRITE;
use super::{Cause, FileSystem, Result, Step, bytes, names_directory};
use crate::error::FsError;
use crate::session::streams::{Consistency, Source};
use crate::volume::Entry;
use farshore_macros::boxed;
use farshore_types::{Attr, ErrorKind, NewNode, NodeKind, RenameMode};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

/// The mode of a new directory or symbolic link, before the umask.
const ALL_PERMISSIONS: u16 = 0o777;

impl FileSystem {
    /// Creates a directory, whose parent must exist. Its mode is 777 without the bits of the caller's umask.
    pub async fn create_dir(&self, path: impl AsRef<Path>) -> Result<()> {
        self.on_path("create_dir", path.as_ref(), |fs, path| async move { fs.make(&path, NewNode::Directory).await }).await
    }

    /// Creates a directory and all its missing parents. It is no error if the directory exists, or if another client creates it meanwhile.
    pub async fn create_dir_all(&self, path: impl AsRef<Path>) -> Result<()> {
        self.on_path("create_dir_all", path.as_ref(), |fs, path| async move { fs.make_directories(&path).await }).await
    }

    /// Creates a symbolic link at `link` that points to `target`. The target need not exist.
    pub async fn symlink(&self, target: impl AsRef<Path>, link: impl AsRef<Path>) -> Result<()> {
        let node = NewNode::Symlink(bytes(target.as_ref()).to_vec());
        self.on_path("symlink", link.as_ref(), |fs, link| async move { fs.make(&link, node).await }).await
    }

    /// The target of a symbolic link.
    pub async fn read_link(&self, path: impl AsRef<Path>) -> Result<PathBuf> {
        let read = self.on_path("read_link", path.as_ref(), |fs, path| async move {
            let attr = fs.find(&path, false).await?;
            if attr.kind != NodeKind::Symlink {
                return Err(Cause::refused(ErrorKind::InvalidArgument, "it is not a symbolic link"));
            }
            Ok(OsString::from_vec(fs.volume.readlink(attr.ino).await?).into())
        });
        read.await
    }

    /// Gives the file at `original` the further name `link`. Does not follow a symbolic link at the end of `original`.
    pub async fn hard_link(&self, original: impl AsRef<Path>, link: impl AsRef<Path>) -> Result<()> {
        let link = link.as_ref().to_owned();
        let linked = self.on_path("hard_link", original.as_ref(), |fs, original| async move {
            let attr = fs.find(&original, false).await?;
            let Entry { directory, name } = fs.vacant(&link, attr.kind).await?;
            fs.caller.check_link(&fs.volume.permissions(&attr).await?)?;
            fs.volume.link(attr.ino, directory.ino, &name).await?;
            Ok(())
        });
        linked.await
    }

    /// Removes a name that is not a directory. A file that is open stays readable and writable until it is closed.
    pub async fn remove_file(&self, path: impl AsRef<Path>) -> Result<()> {
        let removed = self.on_path("remove_file", path.as_ref(), |fs, path| async move {
            let (Entry { directory, name }, _) = fs.removable(&path).await?;
            Ok(fs.volume.unlink(directory.ino, &name).await?)
        });
        removed.await
    }

    /// Removes an empty directory.
    pub async fn remove_dir(&self, path: impl AsRef<Path>) -> Result<()> {
        let removed = self.on_path("remove_dir", path.as_ref(), |fs, path| async move {
            let (Entry { directory, name }, _) = fs.removable(&path).await?;
            Ok(fs.volume.rmdir(directory.ino, &name).await?)
        });
        removed.await
    }

    /// Renames a file or a directory in one step, and replaces what is at `to`.
    pub async fn rename(&self, from: impl AsRef<Path>, to: impl AsRef<Path>) -> Result<()> {
        self.rename_with(from, to, RenameMode::Replace).await
    }

    /// As [`rename`](Self::rename), but it can also refuse to replace, exchange the two names, or leave a whiteout, as renameat2(2) does.
    /// Only root may give the whiteout another owner than the caller.
    pub async fn rename_with(&self, from: impl AsRef<Path>, to: impl AsRef<Path>, mode: RenameMode) -> Result<()> {
        let to = to.as_ref().to_owned();
        self.on_path("rename", from.as_ref(), |fs, from| async move { fs.move_name(&from, &to, mode).await }).await
    }

    #[boxed]
    async fn move_name(&self, from: &Path, to: &Path, mode: RenameMode) -> Step<()> {
        if let RenameMode::Whiteout { uid, gid, .. } = mode
            && self.caller.uid() != 0
            && (uid, gid) != (self.caller.uid(), self.caller.gid())
        {
            return Err(Cause::NotPermitted("only root may give a whiteout another owner"));
        }
        let (old, moved) = self.removable(from).await?;
        let (new, replaced) = self.entry(to).await?;
        if names_directory(to) && moved.kind != NodeKind::Directory && mode != RenameMode::Exchange {
            return Err(Cause::refused(ErrorKind::NotDirectory, "the new path ends in a slash"));
        }
        let replaced = replaced.ok().filter(|_| !mode.keeps_target());
        match &replaced {
            Some(replaced) => self.caller.check_remove(&new.directory, replaced)?,
            None => self.caller.check_create(&new.directory)?,
        }
        // A directory that gets another parent is changed itself: its `..` leads elsewhere.
        for attr in [Some(moved), replaced.filter(|_| mode == RenameMode::Exchange)].into_iter().flatten() {
            if attr.kind == NodeKind::Directory && old.directory.ino != new.directory.ino {
                self.caller.check(WRITE, &self.volume.permissions(&attr).await?, "move the directory into another one")?;
            }
        }
        Ok(self.volume.rename(old.directory.ino, &old.name, new.directory.ino, &new.name, mode).await?)
    }

    #[boxed]
    async fn make(&self, path: &Path, node: NewNode) -> Step<()> {
        let Entry { directory, name } = self.vacant(path, node.kind()).await?;
        let mode = self.new_mode(ALL_PERMISSIONS, &directory).await?;
        self.volume.make(directory.ino, &name, node, mode, self.caller.uid(), self.caller.gid()).await?;
        Ok(())
    }

    #[boxed]
    async fn make_directories(&self, path: &Path) -> Step<()> {
        let mut missing = vec![];
        for ancestor in path.ancestors().filter(|ancestor| !ancestor.as_os_str().is_empty()).collect::<Vec<_>>() {
            match self.find(ancestor, true).await {
                Ok(attr) if attr.kind == NodeKind::Directory => break,
                Ok(_) => return Err(Cause::refused(ErrorKind::Exists, "create")),
                Err(Cause::Volume(error)) if error.is(ErrorKind::NotFound) => {
                    missing.push(ancestor.components().collect::<PathBuf>())
                }
                Err(cause) => return Err(cause),
            }
        }
        while let Some(directory) = missing.pop() {
            if let Err(cause) = self.make(&directory, NewNode::Directory).await
                && !self.is_directory(&directory).await
            {
                return Err(cause);
            }
        }
        Ok(())
    }

    async fn is_directory(&self, path: &Path) -> bool {
        self.find(path, true).await.is_ok_and(|attr| attr.kind == NodeKind::Directory)
    }

    /// The directory entry that a path names, and its inode if it exists.
    #[boxed]
    async fn entry(&self, path: &Path) -> Step<(Entry, std::result::Result<Attr, FsError>)> {
        let Resolved { entry, found } = self.walk(path, false).await?;
        let last = bytes(path).rsplit(|byte| *byte == b'/').find(|part| !part.is_empty());
        let entry = entry.filter(|_| last != Some(b".".as_slice()));
        Ok((entry.ok_or_else(|| Cause::refused(ErrorKind::InvalidArgument, "the path is the root, or ends in a dot"))?, found))
    }

    /// An entry that exists, and that the caller may remove.
    #[boxed]
    async fn removable(&self, path: &Path) -> Step<(Entry, Attr)> {
        let (entry, found) = self.entry(path).await?;
        let attr = found?;
        self.caller.check_remove(&entry.directory, &attr)?;
        Ok((entry, attr))
    }

    /// An entry that is not known to exist, and that the caller may create for an inode of this kind.
    #[boxed]
    pub(super) async fn vacant(&self, path: &Path, kind: NodeKind) -> Step<Entry> {
        let (entry, missing) = match self.walk(path, false).await? {
            Resolved { entry: Some(entry), found: Err(missing) } => (entry, missing),
            Resolved { entry: Some(entry), .. } if self.primary_decides(path, &entry, kind) => return Ok(entry),
            _ => return Err(Cause::refused(ErrorKind::Exists, "create")),
        };
        if names_directory(path) && kind != NodeKind::Directory {
            return Err(missing.into());
        }
        self.caller.check_create(&entry.directory)?;
        Ok(entry)
    }

    /// Whether to send a creation although its name was found. A mirror may still show a name that another region has removed, and the
    /// primary refuses the creation if the name does exist.
    pub(super) fn primary_decides(&self, path: &Path, entry: &Entry, kind: NodeKind) -> bool {
        let reading = self.volume.reading().map(|reading| (reading.consistency, reading.source));
        reading == Some((Consistency::CloseToOpen, Source::Region))
            && (!names_directory(path) || (kind == NodeKind::Directory && bytes(path).ends_with(b"/")))
            && self.caller.check_create(&entry.directory).is_ok()
    }
}
