//! Checks the permissions of requests that name inodes instead of paths, for a mount that cannot leave that to the kernel.

use super::caller::{Caller, READ, SEARCH, WRITE};
use super::{Cause, Step};
use crate::volume::{Permissions, SetAttr, Volume};
use farshore_macros::boxed;
use farshore_types::{ErrorKind, Ino, NewNode, NodeKind, Op, RenameMode};

/// What a request is about to do.
#[derive(Debug)]
pub(crate) enum Need {
    /// Looks a name up in a directory, or executes a file.
    Search(Ino),
    Open {
        ino: Ino,
        read: bool,
        write: bool,
    },
    Make(Ino, NewNode),
    /// The inode, and the name of its extended attribute.
    ReadXattr(Ino, Vec<u8>),
    ChangeXattr(Ino, Vec<u8>),
    /// Links, removes or renames.
    Names(Op),
    /// `is_open`: the length is set through a handle, whose open was checked.
    Change {
        ino: Ino,
        change: SetAttr,
        is_open: bool,
    },
}

async fn permissions(volume: &Volume, ino: Ino) -> Step<Permissions> {
    Ok(volume.permissions(&volume.getattr(ino).await?).await?)
}

impl Caller {
    #[boxed]
    pub(crate) async fn check_need(&self, volume: &Volume, need: Need) -> Step<()> {
        match need {
            Need::Search(ino) => self.check(SEARCH, &permissions(volume, ino).await?, "search the directory or execute the file"),
            Need::Open { ino, read, write } => {
                let wanted = if read { READ } else { 0 } | if write { WRITE } else { 0 };
                self.check(wanted, &permissions(volume, ino).await?, "open it")
            }
            Need::Make(_, NewNode::CharDevice(1..) | NewNode::BlockDevice(_)) if !self.is_root() => {
                Err(Cause::NotPermitted("only root may make a device"))
            }
            Need::Make(parent, _) => self.check_create(&permissions(volume, parent).await?),
            Need::ReadXattr(ino, name) => self.check_read_xattr(&permissions(volume, ino).await?, &name),
            Need::ChangeXattr(ino, name) => self.check_change_xattr(&permissions(volume, ino).await?, &name),
            Need::Names(op) => self.check_names(volume, op).await,
            Need::Change { ino, change, is_open } => self.check_change(&permissions(volume, ino).await?, change, is_open),
        }
    }

    async fn check_names(&self, volume: &Volume, op: Op) -> Step<()> {
        match op {
            Op::Link { ino, new_parent, .. } => {
                self.check_link(&permissions(volume, ino).await?)?;
                self.check_create(&permissions(volume, new_parent).await?)
            }
            Op::Unlink { parent, name }
            | Op::UnlinkInode { parent, name, .. }
            | Op::UnlinkVersion { parent, name, .. }
            | Op::Rmdir { parent, name } => {
                self.check_remove(&permissions(volume, parent).await?, &volume.lookup(parent, &name).await?)
            }
            Op::Rename { parent, name, new_parent, new_name, mode } => {
                let (from, to) = (permissions(volume, parent).await?, permissions(volume, new_parent).await?);
                let check_move = |moved: &Permissions| match moved.kind {
                    NodeKind::Directory if parent != new_parent => {
                        self.check(WRITE, moved, "move the directory into another one")
                    }
                    _ => Ok(()),
                };
                let source = volume.permissions(&volume.lookup(parent, &name).await?).await?;
                self.check_remove(&from, &source)?;
                check_move(&source)?;
                match volume.lookup(new_parent, &new_name).await {
                    Ok(target) if mode == RenameMode::Exchange => {
                        self.check_remove(&to, &target).and(check_move(&volume.permissions(&target).await?))
                    }
                    Ok(target) => self.check_remove(&to, &target),
                    Err(error) if error.is(ErrorKind::NotFound) => self.check_create(&to),
                    Err(error) => Err(error.into()),
                }
            }
            _ => Err(Cause::NotPermitted("the operation has no rule for other users than root")),
        }
    }

    fn check_change(&self, attr: &Permissions, change: SetAttr, is_open: bool) -> Step<()> {
        if change.size.is_some() {
            // The kernel adds only the times and the cleared set-id bits to a truncation.
            return if is_open { Ok(()) } else { self.check(WRITE, attr, "write to the file") };
        }
        self.chown(attr, change.uid, change.gid)?;
        self.set_times(attr, change.atime, change.mtime)?;
        match change.mode {
            Some(mode) if self.chmod(attr, mode)?.mode != Some(mode) => {
                Err(Cause::NotPermitted("only a member of the file's group may set the set-group-id bit"))
            }
            _ => Ok(()),
        }
    }
}
