//! Names and attributes: lookup, getattr, setattr, make, remove, rename, link, readlink, statfs.

use super::attr::{Changes, GENERATION, file_attr, statx_attr};
use super::caller::Thread;
use super::changes::Subject;
use super::file::gone;
use super::kernel_names::Name;
use super::removed::Removed;
use super::shared::{Answer, Shared, errno, errno_of_names};
use crate::fs::Need;
use crate::volume::Remover;
use crate::volume::SetAttr;
use crate::{FsError, StatFs};
use farshore_types::{Attr, Ino, MAX_NAME, NewNode, NodeKind, Op, RenameMode};
use fuser::{
    Errno, FileHandle, Owner, RenameFlags, ReplyAttr, ReplyData, ReplyEmpty, ReplyEntry, ReplyStatfs, ReplyStatx, Request,
};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

/// Block size in the answer of statfs, in bytes.
const STATFS_BLOCK: u32 = 4096;
/// Free inodes in the answer of statfs.
const FREE_INODES: u64 = 1 << 30;

/// How long a lookup waits for the kernel to drop the old name of a directory that has moved. If the caller is renaming the directory back, it
/// has locked the old parent. The name then goes when the kernel has given up its first attempt, and before the second one.
const OLD_NAME_WITHIN: Duration = Duration::from_millis(500);

/// What a request does to the inode with whose attributes it is answered.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    Reads,
    Changes,
}

/// The node that mknod creates for a mode and a device number; `None` for a type that mknod cannot create.
fn node_of(mode: u32, rdev: u32) -> Option<NewNode> {
    match mode & libc::S_IFMT {
        0 | libc::S_IFREG => Some(NewNode::File),
        libc::S_IFIFO => Some(NewNode::Fifo),
        libc::S_IFSOCK => Some(NewNode::Socket),
        libc::S_IFCHR => Some(NewNode::CharDevice(rdev)),
        libc::S_IFBLK => Some(NewNode::BlockDevice(rdev)),
        _ => None,
    }
}

/// Converts the flags of renameat2; `None` for unknown or contradictory flags.
fn rename_mode(flags: RenameFlags, (uid, gid): (u32, u32)) -> Option<RenameMode> {
    const KEEPING_WHITEOUT: u32 = libc::RENAME_WHITEOUT | libc::RENAME_NOREPLACE;
    match flags.bits() {
        0 => Some(RenameMode::Replace),
        libc::RENAME_NOREPLACE => Some(RenameMode::NoReplace),
        libc::RENAME_EXCHANGE => Some(RenameMode::Exchange),
        libc::RENAME_WHITEOUT => Some(RenameMode::Whiteout { replace: true, uid, gid }),
        KEEPING_WHITEOUT => Some(RenameMode::Whiteout { replace: false, uid, gid }),
        _ => None,
    }
}

/// Figures for the kernel: (blocks, free blocks, inodes, free inodes).
fn statfs_figures(used_bytes: u64, used_inodes: u64) -> (u64, u64, u64, u64) {
    let free = StatFs::FREE_BYTES / u64::from(STATFS_BLOCK);
    let used = used_bytes.div_ceil(u64::from(STATFS_BLOCK));
    (used.saturating_add(free), free, used_inodes.saturating_add(FREE_INODES), FREE_INODES)
}

impl Shared {
    /// Answers with an entry, which the kernel caches for the time in the settings. The kernel does not cache errors.
    fn entry(
        self: &Arc<Self>,
        request: &Request,
        reply: ReplyEntry,
        (parent, name): (Ino, Vec<u8>),
        effect: Effect,
        work: impl Future<Output = Result<Attr, Errno>> + Send + 'static,
    ) {
        let (shared, since) = (self.clone(), self.kernel.changes.stamp());
        self.answer(request, reply, work, move |reply, attr: Attr| {
            let [attr_ttl, entry_ttl] = shared.send_entry((parent, &name), &attr, since).map(Option::unwrap_or_default);
            if effect == Effect::Changes {
                shared.kernel.changed(parent);
                shared.changed_to(&attr);
            }
            reply.entry_with_ttls(&attr_ttl, &entry_ttl, &file_attr(&attr, shared.root()), GENERATION);
        });
    }

    fn attributes(
        self: &Arc<Self>,
        request: &Request,
        reply: ReplyAttr,
        effect: Effect,
        work: impl Future<Output = Result<Attr, Errno>> + Send + 'static,
    ) {
        let (shared, since) = (self.clone(), self.kernel.changes.stamp());
        self.answer(request, reply, work, move |reply, attr: Attr| {
            let ttl = shared.send_attributes(&attr, since).unwrap_or_default();
            if effect == Effect::Changes {
                shared.changed_to(&attr);
            }
            reply.attr(&ttl, &file_attr(&attr, shared.root()));
        });
    }

    /// Records that a request has changed an inode, which now has these attributes.
    pub(super) fn changed_to(&self, attr: &Attr) {
        self.kernel.changed(attr.ino);
        self.kernel.summaries.learn(attr);
    }

    pub(super) fn lookup(self: &Arc<Self>, request: &Request, parent: Ino, name: Vec<u8>, reply: ReplyEntry) {
        if name.len() > MAX_NAME {
            return reply.fail(Errno::ENAMETOOLONG);
        }
        let (shared, visitor, permit) = (self.clone(), self.visitor(request), self.permit(request, || Need::Search(parent)));
        self.entry(request, reply, (parent, name.clone()), Effect::Reads, async move {
            permit.check().await?;
            let query = async {
                let found = match shared.retries.is_resolving(visitor.thread) {
                    true => Box::pin(shared.look_up_again(visitor.thread, parent, &name)).await,
                    false => shared.volume.lookup(parent, &name).await,
                };
                found.map_err(errno_of_names).inspect_err(|_| shared.kernel.changes.record(Subject::Name(parent, &name)))
            };
            let attr = shared.with_present_access(parent, query, |attr| vec![attr]).await?;
            shared.guard_path(visitor, parent, Need::Search(parent)).await?;
            if attr.kind == NodeKind::Directory
                && let Some(old) = shared.kernel.names.name_elsewhere(attr.ino, parent)
            {
                let _ = tokio::time::timeout(OLD_NAME_WITHIN, shared.invalidations.drop_name(old)).await;
            }
            Ok(attr)
        });
    }

    pub(super) fn getattr(self: &Arc<Self>, request: &Request, ino: Ino, reply: ReplyAttr) {
        let (shared, thread) = (self.clone(), Thread(request.pid()));
        // The kernel also asks this for the permissions of an open.
        let work = async move { shared.present_attr(ino).await.inspect_err(|errno| shared.retries.note(thread, *errno)) };
        self.attributes(request, reply, Effect::Reads, work);
    }

    pub(super) async fn present_attr(&self, ino: Ino) -> Result<Attr, Errno> {
        let found = self.volume.getattr(ino).await;
        found.or_else(|error| self.if_removed(error, |of| of.attr(ino).or_else(|| self.removed_by_others(ino))))
    }

    /// As getattr, with the birth time. The kernel also sends this right after a lookup, whose answer has no room for that.
    pub(super) fn statx(self: &Arc<Self>, request: &Request, ino: Ino, flags: u32, reply: ReplyStatx) {
        let (shared, since) = (self.clone(), self.kernel.changes.stamp());
        let done = move |reply: ReplyStatx, (attr, age): (Attr, Duration)| {
            let ttl = shared.send_attributes(&attr, since).unwrap_or_default();
            reply.statx(&ttl.saturating_sub(age), &statx_attr(&attr, shared.root()));
        };
        let is_forced = flags & libc::AT_STATX_FORCE_SYNC as u32 != 0;
        if let Some(found) = self.volume.just_found(ino).filter(|(_, age)| *age < self.attr_ttl() && !is_forced) {
            return done(reply, found);
        }
        let shared = self.clone();
        self.answer(request, reply, async move { Ok((shared.present_attr(ino).await?, Duration::ZERO)) }, done);
    }

    /// Keeps an inode that another client has removed, with the attributes that the kernel was sent last.
    ///
    /// When the kernel asks for the attributes, it has no name of the inode any more: [`invalidations`](super::invalidations) drops names before
    /// attributes. A setattr may still arrive through such a stale name, so only getattr calls this.
    fn removed_by_others(&self, ino: Ino) -> Option<Attr> {
        let attr = Attr { nlink: 0, ..self.kernel.last_attributes(ino)? };
        self.removed.keep(attr.clone());
        Some(attr)
    }

    /// The answer for an inode that the cluster no longer has, if it is one that the kernel still uses. A file that is open for reading
    /// or writing has lost its content with the session, and must not look like an empty one.
    fn if_removed(&self, error: FsError, answer: impl FnOnce(&Removed) -> Option<Attr>) -> Result<Attr, Errno> {
        let error = gone(error);
        if error.code() != libc::ESTALE {
            return Err(error);
        }
        answer(&self.removed).filter(|attr| !self.kernel.is_open(attr.ino)).ok_or(error)
    }

    /// The kernel names the handle for `ftruncate`, but not for `fchmod`, `fchown` or `futimens`.
    pub(super) fn setattr(
        self: &Arc<Self>,
        request: &Request,
        ino: Ino,
        handle: Option<FileHandle>,
        size: Option<u64>,
        (changes, clears_set_id): (Changes, bool),
        reply: ReplyAttr,
    ) {
        let shared = self.clone();
        if size.is_none() && changes.is_empty() {
            let (uid, _) = self.ids(request);
            return self.attributes(request, reply, Effect::Changes, async move { shared.set_nothing(uid, ino).await });
        }
        let Changes { mode, uid, gid, atime, mtime } = changes;
        let change = SetAttr { mode, uid, gid, size, atime, mtime };
        let need = move || Need::Change { ino, change, is_open: handle.is_some() };
        let (visitor, permit) = (self.visitor(request), self.permit(request, need));
        let changes_access = mode.is_some() || uid.or(gid).is_some();
        let owner = self.as_owner(visitor, ino).filter(|_| changes_access);
        self.attributes(request, reply, Effect::Changes, async move {
            permit.check().await?;
            shared.guard_attributes(visitor, ino, need()).await?;
            if atime.is_some() {
                shared.accesses.cancel(ino);
            }
            // Directories number their handles apart from files.
            if let Some(file) = handle.and_then(|handle| shared.file(handle).ok()).filter(|file| file.handle.ino() == ino) {
                shared.volume.valid(&file.handle).map_err(errno)?;
            }
            let change = if clears_set_id { shared.clearing_set_id(ino, change).await? } else { change };
            let done = Box::pin(shared.volume.setattr_as(ino, change, owner)).await;
            if let (Ok(attr), true) = (&done, changes_access) {
                shared.kernel.access.changed_here(attr);
            }
            done.or_else(|error| shared.if_removed(error, |of| of.change(ino, change)))
        });
    }

    pub(super) fn readlink(self: &Arc<Self>, request: &Request, ino: Ino, reply: ReplyData) {
        let volume = self.volume.clone();
        let work = async move { volume.readlink(ino).await.map_err(gone) };
        self.answer(request, reply, work, |reply, target: Vec<u8>| reply.data(&target));
    }

    /// `mode` comes with the caller's umask.
    fn make(
        self: &Arc<Self>,
        (request, owner): (&Request, Owner),
        parent: Ino,
        name: Vec<u8>,
        node: NewNode,
        mode: (u32, u32),
        reply: ReplyEntry,
    ) {
        let (shared, (uid, gid)) = (self.clone(), self.owner(request, owner));
        let (visitor, permit) = (self.visitor(request), self.permit(request, || Need::Make(parent, node.clone())));
        self.entry(request, reply, (parent, name.clone()), Effect::Changes, async move {
            permit.check().await?;
            shared.guard_entries(visitor, parent).await?;
            let mode = shared.new_mode(parent, mode).await?;
            shared.volume.make(parent, &name, node, mode, uid, gid).await.map_err(errno_of_names)
        });
    }

    pub(super) fn mknod(
        self: &Arc<Self>,
        request: (&Request, Owner),
        parent: Ino,
        name: Vec<u8>,
        mode: (u32, u32),
        rdev: u32,
        reply: ReplyEntry,
    ) {
        match node_of(mode.0, rdev) {
            Some(node) => self.make(request, parent, name, node, mode, reply),
            None => reply.fail(Errno::EINVAL),
        }
    }

    pub(super) fn mkdir(
        self: &Arc<Self>,
        request: (&Request, Owner),
        parent: Ino,
        name: Vec<u8>,
        mode: (u32, u32),
        reply: ReplyEntry,
    ) {
        self.make(request, parent, name, NewNode::Directory, mode, reply);
    }

    pub(super) fn symlink(
        self: &Arc<Self>,
        request: (&Request, Owner),
        parent: Ino,
        name: Vec<u8>,
        target: Vec<u8>,
        reply: ReplyEntry,
    ) {
        const LINK_MODE: u32 = 0o777;
        self.make(request, parent, name, NewNode::Symlink(target), (LINK_MODE, 0), reply);
    }

    /// Removes or moves a name.
    fn change_names(self: &Arc<Self>, request: &Request, op: Op, reply: ReplyEmpty) {
        let (shared, visitor, permit) = (self.clone(), self.visitor(request), self.permit(request, || Need::Names(op.clone())));
        let remover = Remover { thread: request.pid(), process_of: |thread| Thread(thread).process() };
        let work = async move {
            permit.check().await?;
            let names: Vec<Name> = op.names().into_iter().map(|(parent, name)| (parent, name.into())).collect();
            for (parent, _) in &names {
                shared.guard_entries(visitor, *parent).await?;
            }
            let is_exchange = matches!(op, Op::Rename { mode: RenameMode::Exchange, .. });
            if let [from, to] = &names[..] {
                shared.kernel.names.renaming(from, to);
            }
            let removed = shared.volume.change_names(op, remover).await;
            names.iter().for_each(|(parent, name)| shared.kernel.name_changed(*parent, name));
            shared.kernel.changes.record(Subject::LinkCounts);
            if let (Ok([from, to]), true) = (<[Name; 2]>::try_from(names), removed.is_ok()) {
                shared.kernel.names.renamed(from, to, is_exchange);
            }
            removed.map_err(errno_of_names)
        };
        let shared = self.clone();
        self.answer(request, reply, work, move |reply, removed| {
            removed.into_iter().for_each(|attr| shared.removed.keep(attr));
            reply.ok();
        });
    }

    pub(super) fn unlink(self: &Arc<Self>, request: &Request, parent: Ino, name: Vec<u8>, reply: ReplyEmpty) {
        self.change_names(request, Op::Unlink { parent, name }, reply);
    }

    pub(super) fn rmdir(self: &Arc<Self>, request: &Request, parent: Ino, name: Vec<u8>, reply: ReplyEmpty) {
        self.change_names(request, Op::Rmdir { parent, name }, reply);
    }

    pub(super) fn rename(
        self: &Arc<Self>,
        (request, owner): (&Request, Option<Owner>),
        (parent, name): (Ino, Vec<u8>),
        (new_parent, new_name): (Ino, Vec<u8>),
        flags: RenameFlags,
        reply: ReplyEmpty,
    ) {
        // Only a rename that leaves a whiteout has an owner, and only such a one needs it.
        let ids = owner.map(|owner| self.owner(request, owner)).unwrap_or_default();
        let Some(mode) = rename_mode(flags, ids) else { return reply.fail(Errno::EINVAL) };
        let op = Op::Rename { parent, name, new_parent, new_name, mode };
        self.change_names(request, op, reply);
    }

    pub(super) fn link(self: &Arc<Self>, request: &Request, ino: Ino, new_parent: Ino, new_name: Vec<u8>, reply: ReplyEntry) {
        let (shared, visitor) = (self.clone(), self.visitor(request));
        let permit = self.permit(request, || Need::Names(Op::Link { ino, new_parent, new_name: new_name.clone() }));
        self.entry(request, reply, (new_parent, new_name.clone()), Effect::Changes, async move {
            permit.check().await?;
            shared.guard_entries(visitor, new_parent).await?;
            // A new name would keep a file within reach that only an outdated one leads to.
            shared.guard_path(visitor, ino, Need::Search(ino)).await?;
            shared.volume.link(ino, new_parent, &new_name).await.map_err(errno_of_names)
        });
    }

    pub(super) fn statfs(self: &Arc<Self>, request: &Request, ino: Ino, reply: ReplyStatfs) {
        let volume = self.volume.clone();
        let work = async move {
            let (figures, usage) = futures::future::join(volume.statfs(), volume.limits(ino)).await;
            // The cluster may not have the inode yet, or any more. The volume's figures are then the answer.
            figures.map(|figures| (figures, usage.unwrap_or_default())).map_err(errno)
        };
        self.answer(request, reply, work, |reply, (figures, usage)| {
            let (blocks, free, files, files_free) = statfs_figures(figures.used_bytes, figures.used_inodes);
            let block = u64::from(STATFS_BLOCK);
            let (blocks, free) = usage.space.map_or((blocks, free), |space| (space.limit / block, space.free() / block));
            let (files, files_free) = usage.inodes.map_or((files, files_free), |inodes| (inodes.limit, inodes.free()));
            reply.statfs(blocks, free, free, files, files_free, STATFS_BLOCK, MAX_NAME as u32, STATFS_BLOCK);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mknod_makes_what_the_type_says_and_nothing_else() {
        assert_eq!(node_of(0o644, 5), Some(NewNode::File));
        assert_eq!(node_of(libc::S_IFREG | 0o644, 0), Some(NewNode::File));
        assert_eq!(node_of(libc::S_IFIFO, 0), Some(NewNode::Fifo));
        assert_eq!(node_of(libc::S_IFSOCK, 0), Some(NewNode::Socket));
        assert_eq!(node_of(libc::S_IFCHR, 0x103), Some(NewNode::CharDevice(0x103)));
        assert_eq!(node_of(libc::S_IFBLK, 0x800), Some(NewNode::BlockDevice(0x800)));
        assert_eq!(node_of(libc::S_IFDIR, 0), None);
        assert_eq!(node_of(libc::S_IFLNK, 0), None);
    }

    #[test]
    fn rename_flags_are_honoured_or_refused() {
        let rename_mode = |flags| rename_mode(flags, (1, 2));
        assert_eq!(rename_mode(RenameFlags::empty()), Some(RenameMode::Replace));
        assert_eq!(rename_mode(RenameFlags::RENAME_NOREPLACE), Some(RenameMode::NoReplace));
        assert_eq!(rename_mode(RenameFlags::RENAME_EXCHANGE), Some(RenameMode::Exchange));
        assert_eq!(rename_mode(RenameFlags::RENAME_NOREPLACE | RenameFlags::RENAME_EXCHANGE), None);
        assert_eq!(rename_mode(RenameFlags::RENAME_WHITEOUT), Some(RenameMode::Whiteout { replace: true, uid: 1, gid: 2 }));
        assert_eq!(rename_mode(RenameFlags::RENAME_WHITEOUT | RenameFlags::RENAME_EXCHANGE), None);
    }

    #[test]
    fn statfs_shows_use_and_a_fixed_rest() {
        let (blocks, free, files, files_free) = statfs_figures(4097, 12);
        assert_eq!((blocks - free, files - files_free), (2, 12));
        assert_eq!(free * u64::from(STATFS_BLOCK), StatFs::FREE_BYTES);
        assert_eq!(statfs_figures(0, u64::MAX).2, u64::MAX);
    }
}
