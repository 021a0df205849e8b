//! Rename, with the modes of renameat2: replace, no-replace, exchange and whiteout.

use super::op::{MAX_LINKS, check_name};
use super::tree::NewInode;
use super::{Apply, Fail};
use crate::change::{Passage, Touched};
use crate::inode::Inode;
use crate::kv::{Space, StorageError};
use crate::row::Dentry;
use farshore_types::{ErrorKind, Ino, NewNode, NodeKind, RenameMode, Reply};

/// Most ancestors that a rename checks. Moving a directory to a deeper parent fails.
pub const MAX_DEPTH: usize = 65_536;

/// A name in a directory.
pub(super) type EntryName<'a> = (Ino, &'a [u8]);

/// The directories of both names; `to` is `None` when both names are in the same directory.
struct Parents {
    from: Inode,
    to: Option<Inode>,
}

impl Parents {
    fn to(&mut self) -> &mut Inode {
        self.to.as_mut().unwrap_or(&mut self.from)
    }
}

impl Apply<'_> {
    pub(super) fn rename(&mut self, old: EntryName, new: EntryName, mode: RenameMode) -> Result<Reply, Fail> {
        check_name(old.1)?;
        check_name(new.1)?;
        let only_takes = old.0 != new.0 && matches!(mode, RenameMode::Replace | RenameMode::NoReplace);
        let from = if only_takes { self.source_directory(old.0)? } else { self.directory(old.0)? };
        let to = if old.0 == new.0 { None } else { Some(self.directory(new.0)?) };
        let mut parents = Parents { from, to };
        let source = self.dentry(old.0, old.1)?.ok_or(ErrorKind::NotFound)?;
        if parents.from.is_trash_directory() && !self.named_inode(source.ino)?.is_trashed() {
            return Err(ErrorKind::NotPermitted.into());
        }
        self.check_not_below(source, old.0, new.0)?;
        let target = self.rename_target(parents.to(), new, mode)?;
        self.check_removable(&parents.from, source)?;
        match (mode, target) {
            (_, Some(_)) if mode.keeps_target() => Err(ErrorKind::Exists.into()),
            (RenameMode::Exchange, None) => Err(ErrorKind::NotFound.into()),
            // Both names refer to one inode: POSIX requires that rename does nothing.
            (_, Some(target)) if target.ino == source.ino => Ok(Reply::Done),
            (RenameMode::Exchange, Some(target)) => self.exchange(old, new, source, target, parents),
            (RenameMode::Whiteout { uid, gid, .. }, target) => {
                // With a free inode number, nothing can refuse the whiteout once the name has moved.
                self.first_id(self.header.next_ino, 1, 1)?;
                let reply = self.replace(old, new, source, target, parents)?;
                let whiteout = NewInode { node: &NewNode::CharDevice(0), mode: 0, uid, gid, number: None, holder: None };
                self.make(old.0, old.1, &whiteout).map(|_| reply)
            }
            (_, target) => self.replace(old, new, source, target, parents),
        }
    }

    /// What has the new name. Fails if that is not the expected version, or is protected from being replaced.
    pub(super) fn rename_target(&self, directory: &Inode, new: EntryName, mode: RenameMode) -> Result<Option<Dentry>, Fail> {
        let target = self.dentry(new.0, new.1)?;
        if let RenameMode::ReplaceVersion { ino, version } = mode
            && (target.map(|target| target.ino) != Some(ino) || self.named_inode(ino)?.shown_version() != version)
        {
            return Err(ErrorKind::Changed.into());
        }
        if let Some(target) = target.filter(|_| !mode.keeps_target()) {
            self.check_removable(directory, target)?;
        }
        Ok(target)
    }

    /// Refuses to move a directory into itself or into a directory below it.
    fn check_not_below(&self, moved: Dentry, from: Ino, to: Ino) -> Result<(), Fail> {
        if moved.kind != NodeKind::Directory || from == to {
            return Ok(());
        }
        let mut at = to;
        for _ in 0..MAX_DEPTH {
            if at == moved.ino {
                return Err(ErrorKind::InvalidArgument.into());
            }
            if at == Ino::ROOT {
                return Ok(());
            }
            at = self.named_inode(at)?.parent;
        }
        Err(ErrorKind::InvalidArgument.into())
    }

    fn replace(
        &mut self,
        old: EntryName,
        new: EntryName,
        source: Dentry,
        target: Option<Dentry>,
        mut parents: Parents,
    ) -> Result<Reply, Fail> {
        let moves_directory = source.kind == NodeKind::Directory;
        let drops_directory = target.is_some_and(|target| target.kind == NodeKind::Directory);
        if let Some(target) = target {
            match (moves_directory, drops_directory) {
                (true, false) => return Err(ErrorKind::NotDirectory.into()),
                (false, true) => return Err(ErrorKind::IsDirectory.into()),
                (true, true) => self.check_droppable(target.ino)?,
                (false, false) => {}
            }
        }
        if moves_directory && !drops_directory && old.0 != new.0 && parents.to().nlink >= MAX_LINKS {
            return Err(ErrorKind::TooManyLinks.into());
        }
        self.cover_moved(source, old.0, new.0)?;
        self.delete_entry(old.0, old.1)?;
        let removed = target.map(|target| self.remove_name(target, new.0, new.1)).transpose()?;
        if parents.from.is_trash_directory() {
            // The target may have gone into the very bin that the source leaves.
            parents.from = self.named_inode(old.0)?;
            self.remember_last_name(source.ino, new)?;
        }
        self.put_entry(new.0, new.1, source)?;
        self.relink(source.ino, old.0, new.0)?;
        parents.from.nlink -= u32::from(moves_directory);
        parents.to().nlink += u32::from(moves_directory);
        parents.to().nlink -= u32::from(drops_directory);
        self.put_parents(old.0, new.0, parents)?;
        Ok(removed.map_or(Reply::Done, Reply::Removed))
    }

    fn exchange(
        &mut self,
        old: EntryName,
        new: EntryName,
        source: Dentry,
        target: Dentry,
        mut parents: Parents,
    ) -> Result<Reply, Fail> {
        self.check_not_below(target, new.0, old.0)?;
        let [source_directory, target_directory] = [source, target].map(|dentry| u32::from(dentry.kind == NodeKind::Directory));
        if old.0 != new.0 {
            let overflows = |parent: &Inode, gains: u32, loses: u32| parent.nlink - loses + gains > MAX_LINKS;
            if overflows(&parents.from, target_directory, source_directory)
                || overflows(parents.to(), source_directory, target_directory)
            {
                return Err(ErrorKind::TooManyLinks.into());
            }
        }
        self.cover_moved(source, old.0, new.0)?;
        self.cover_moved(target, new.0, old.0)?;
        self.put_entry(old.0, old.1, target)?;
        self.put_entry(new.0, new.1, source)?;
        self.relink(source.ino, old.0, new.0)?;
        self.relink(target.ino, new.0, old.0)?;
        parents.from.nlink = parents.from.nlink - source_directory + target_directory;
        let to = parents.to();
        to.nlink = to.nlink - target_directory + source_directory;
        self.put_parents(old.0, new.0, parents)?;
        Ok(Reply::Done)
    }

    fn put_parents(&mut self, from: Ino, to: Ino, parents: Parents) -> Result<(), StorageError> {
        if let Some(inode) = parents.to {
            self.put_modified(to, inode)?;
        }
        self.put_modified(from, parents.from)
    }

    /// Updates an inode after one of its names moved from one directory to the other.
    fn relink(&mut self, ino: Ino, from: Ino, to: Ino) -> Result<(), StorageError> {
        let mut inode = self.named_inode(ino)?;
        if inode.nlink == 0 {
            return Err(StorageError::damaged(Space::Shared, &crate::key::inode(ino), "it has a name and 0 links"));
        }
        if self.leave_trash(ino, &mut inode)?.is_some() {
            self.forget_anchors(ino, &inode)?;
        }
        if inode.is_directory() || inode.nlink == 1 {
            self.reparent(ino, &mut inode, to);
        } else if from != to {
            self.count_link(ino, from, false)?;
            self.count_link(ino, to, true)?;
        }
        self.changes.passages.extend((inode.parent != to).then_some(Passage { directory: to, subdirectory: None }));
        inode.changed(self.stamp());
        self.put_inode(ino, &inode)?;
        self.touch(Touched::Inode(ino));
        Ok(())
    }
}
