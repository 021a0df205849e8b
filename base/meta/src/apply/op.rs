//! Dispatches operations, and makes the checks that all of them need.

use super::content::Precondition;
use super::tree::NewInode;
use super::{Apply, Fail};
use crate::inode::Inode;
use crate::key;
use crate::kv::StorageError;
use crate::row::{Dentry, Window};
use crate::txn::SharedRead;
use crate::unnamed::Unnamed;
use farshore_types::{AnyOp, ErrorKind, ExtendedOp, Ino, MAX_NAME, NewNode, Op, Reply, Sequence, SessionId};
use std::slice::from_ref;

/// Most links to one inode, inclusive. A directory has 2, and one more for each subdirectory.
pub const MAX_LINKS: u32 = i32::MAX as u32;

impl Apply<'_> {
    pub(super) fn op(&mut self, session: SessionId, op: &AnyOp, window: &mut Window) -> Result<Reply, Fail> {
        if op.since() > self.header.version {
            return Err(ErrorKind::Unsupported.into());
        }
        match op {
            AnyOp::Basic(op) => self.guarded(session, op, None, |apply| apply.dispatch(session, op, window)),
            AnyOp::Extended(ExtendedOp::WritePacked(write)) => {
                self.guarded(session, &write.op(), None, |apply| apply.commit_packed(session, window, write))
            }
            AnyOp::Extended(ExtendedOp::Apply { journal, sequence, change }) => {
                self.apply_extended_change(session, window, (*journal, *sequence), change)
            }
            AnyOp::Extended(ExtendedOp::LeaseAhead { journal, ino }) => self.lease_ahead(session, window, *journal, *ino),
            AnyOp::Extended(ExtendedOp::Repack(repack)) => self.repack(session, window, repack),
            AnyOp::Extended(ExtendedOp::Part(op)) => self.part_op(session, op, window),
            AnyOp::Extended(ExtendedOp::AsOwner { uid, op: op @ (Op::SetAttr { ino, .. } | Op::SetXattr { ino, .. }) }) => self
                .guarded(session, op, None, |apply| {
                    (apply.inode(*ino)?.uid == *uid).then_some(()).ok_or(ErrorKind::NotPermitted)?;
                    apply.dispatch(session, op, window)
                }),
            AnyOp::Extended(ExtendedOp::AsOwner { .. }) => Err(ErrorKind::InvalidArgument.into()),
        }
    }

    /// Lets `perform` carry out an operation, unless the session's rights, a journal's lease or another zone are in the way. It may make
    /// or remove this `junction`.
    pub(super) fn guarded(
        &mut self,
        session: SessionId,
        op: &Op,
        junction: Option<Ino>,
        perform: impl FnOnce(&mut Self) -> Result<Reply, Fail>,
    ) -> Result<Reply, Fail> {
        self.authorize(op)?;
        let perform = |apply: &mut Self| {
            if apply.header.zones.is_some() { apply.beside_zones(op, junction, perform) } else { perform(apply) }
        };
        if matches!(op, Op::Journal { .. }) || !self.has_journals()? {
            perform(self)
        } else {
            self.beside_journals(session, op, perform)
        }
    }

    pub(super) fn dispatch(&mut self, session: SessionId, op: &Op, window: &mut Window) -> Result<Reply, Fail> {
        match op {
            Op::Journal { journal, action } => self.journal(session, window, *journal, action),
            Op::Make { parent, name, node, mode, uid, gid } => {
                let (mode, uid, gid) = (*mode, *uid, *gid);
                self.make(*parent, name, &NewInode { node, mode, uid, gid, number: None, holder: None })
            }
            Op::MakeAs { parent, name, node, mode, uid, gid, ino, lease } => {
                let (mode, uid, gid, number) = (*mode, *uid, *gid, ino.map(|ino| (Some(session), ino)));
                self.make(*parent, name, &NewInode { node, mode, uid, gid, number, holder: lease.then_some(session) })
            }
            Op::Unlink { parent, name } => self.unlink(*parent, name, None),
            Op::UnlinkInode { parent, name, ino } => self.unlink(*parent, name, Some((*ino, None))),
            Op::UnlinkVersion { parent, name, ino, version } => self.unlink(*parent, name, Some((*ino, Some(*version)))),
            Op::Rmdir { parent, name } => self.rmdir(*parent, name),
            Op::Rename { parent, name, new_parent, new_name, mode } => {
                self.rename((*parent, name), (*new_parent, new_name), *mode)
            }
            Op::Link { ino, new_parent, new_name } => self.link(*ino, *new_parent, new_name),
            Op::SetAttr { ino, mode, uid, gid, atime, mtime } => self.set_attr(*ino, *mode, (*uid, *gid), (*atime, *mtime)),
            Op::SetXattr { ino, name, value, mode, clear_set_gid } => {
                self.set_xattr(*ino, (name, value.as_deref()), *mode, *clear_set_gid)
            }
            Op::SetFlags { ino, flags } => self.set_flags(*ino, *flags),
            Op::SetAtime { ino } => self.set_atime(*ino),
            Op::Truncate { ino, size } => self.check_unprotected(*ino).and_then(|()| self.truncate(*ino, *size)),
            Op::CommitSlices { ino, slices, clear_set_id } => {
                self.commit_slices(session, window, (*ino, Precondition::Always), slices, *clear_set_id)
            }
            Op::AllocSlices { count } => self.alloc_slices(session, window, *count),
            Op::CloseSlices { below } => self.close_slices(session, window, *below),
            Op::AllocInos { count } => self.alloc_inos(session, *count),
            Op::ReleaseLeases { dirs } => self.release_leases(session, dirs),
            Op::Recall { dir, name, take } => self.recall(*dir, name, *take),
            Op::CommitStaged { ino, version, slices, clear_set_id } => {
                self.commit_slices(session, window, (*ino, Precondition::Version(*version)), slices, *clear_set_id)
            }
            Op::ReportStaged { staging, data } => self.report_staged(session, *staging, data.as_ref()),
            Op::CommitAppend { ino, slice, replaced, clear_set_id } => {
                self.commit_slices(session, window, (*ino, Precondition::Newest(replaced)), from_ref(slice), *clear_set_id)
            }
            Op::AppendSlices { ino, slices, clear_set_id } => self.append_slices(session, window, *ino, slices, *clear_set_id),
            Op::Lock { ino, lock, action } => self.lock(session, *ino, *lock, *action),
            Op::Merge(merge) => self.merge(session, window, merge),
            Op::Salvage(salvage) => self.salvage(session, window, salvage),
            Op::Punch { ino, offset, length, extend, clear_set_id } => {
                self.punch(*ino, (*offset, *length), *extend, *clear_set_id)
            }
            Op::MakeUnnamed { parent, mode, uid, gid } => {
                let new = NewInode { node: &NewNode::File, mode: *mode, uid: *uid, gid: *gid, number: None, holder: None };
                self.make_unnamed(*parent, &new, Unnamed { session, sequence: Sequence(window.high.0 + 1) })
            }
            Op::CloneTree(action) => self.clone_tree(session, action),
            Op::Extend { ino, size } => self.extend(*ino, *size),
            Op::UseBucket { bucket } => self.use_bucket(session, window, *bucket),
            Op::ShareSlices { source, ino, ranges, clear_set_id } => self.share_slices(*source, *ino, ranges, *clear_set_id),
        }
    }

    /// Reads a directory in which this session may change names.
    pub(super) fn directory(&self, ino: Ino) -> Result<Inode, Fail> {
        let mut inode = self.changeable_directory(ino)?;
        self.check_holder(&mut inode).map(|()| inode)
    }

    /// Fails with `NotFound` if the directory was removed and is still open.
    pub(super) fn changeable_directory(&self, ino: Ino) -> Result<Inode, Fail> {
        let inode = self.inode(ino)?;
        if !inode.is_directory() {
            return Err(ErrorKind::NotDirectory.into());
        }
        if inode.is_removed() {
            return Err(ErrorKind::NotFound.into());
        }
        inode.check_change(true)?;
        Ok(inode)
    }

    pub(super) fn dentry(&self, parent: Ino, name: &[u8]) -> Result<Option<Dentry>, StorageError> {
        self.txn.row(&key::entry(parent, name))
    }
}

/// Refuses an invalid name for a directory entry. The kernel resolves `.` and `..` itself.
pub(super) fn check_name(name: &[u8]) -> Result<(), Fail> {
    if name.len() > MAX_NAME {
        return Err(ErrorKind::NameTooLong.into());
    }
    if matches!(name, b"" | b"." | b"..") || name.iter().any(|byte| matches!(byte, b'/' | 0)) {
        return Err(ErrorKind::InvalidArgument.into());
    }
    Ok(())
}
