//! Receives the kernel's requests from fuser and passes each to its handler, which runs on tokio unless it can answer at once. Copies
//! the names that a request only borrows.

use super::attr::Changes;
use super::locks::{action_of, lock_of};
use super::profile::{Operation, trace};
use super::shared::{Answer, Shared};
use super::xattrs::xattr_mode;
use super::{chattr, control};
use farshore_types::{Ino, LOCK_TO_END, LockFamily, XattrMode};
use fuser::{
    BsdFileFlags, CopyFileRangeFlags, Errno, FileHandle, Filesystem, INodeNo, InitFlags, IoctlFlags, KernelConfig, LockOwner,
    OpenFlags, Owner, PollEvents, PollFlags, PollNotifier, RenameFlags, Request, TimeOrNow, WriteFlags,
};
use fuser::{
    ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry, ReplyIoctl, ReplyLseek,
    ReplyOpen, ReplyPoll, ReplyStatfs, ReplyWrite, ReplyXattr,
};
use fuser::{ReplyLock, ReplyStatx, RequestId, StatxMask};
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

/// Largest write request in bytes.
const MAX_WRITE: u32 = 1 << 20;
/// Most background requests (readahead, release) that the kernel has in flight.
const MAX_BACKGROUND: u16 = 64;
/// Kernel features that the mount requests. It works without them.
///
/// `FUSE_AUTO_INVAL_DATA` is not among them: the kernel would drop all pages of a file after each write, which moves the file's time.
/// When another client has changed a file, [`invalidations`](super::invalidations) or the next open has its pages dropped.
const OPTIONAL_CAPABILITIES: [InitFlags; 5] = [
    InitFlags::FUSE_DO_READDIRPLUS.union(InitFlags::FUSE_READDIRPLUS_AUTO),
    InitFlags::FUSE_PARALLEL_DIROPS,
    // The kernel checks ACLs, and leaves the umask to the mount, because a default ACL takes its place.
    InitFlags::FUSE_POSIX_ACL.union(InitFlags::FUSE_DONT_MASK),
    // A link's target never changes and its inode number is never issued again (law 7).
    InitFlags::FUSE_CACHE_SYMLINKS,
    InitFlags::FUSE_HANDLE_KILLPRIV_V2,
];

/// Implements the file system trait of fuser.
pub(super) struct Adapter {
    pub shared: Arc<Shared>,
}

impl Adapter {
    fn ino(&self, node: INodeNo) -> Ino {
        self.shared.root().ino(node)
    }

    fn timed(&self, operation: Operation, request: &Request, inode: INodeNo, handler: impl FnOnce()) {
        self.shared.profile.time(operation, request, inode, handler);
    }
}

fn bytes(name: &OsStr) -> Vec<u8> {
    name.as_bytes().to_vec()
}

impl Filesystem for Adapter {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        self.shared.takeover.offered(config);
        for wish in OPTIONAL_CAPABILITIES {
            if config.add_capabilities(wish).is_err() {
                tracing::debug!("the kernel does not support all of {wish:?}");
            }
        }
        let locks = InitFlags::FUSE_POSIX_LOCKS | InitFlags::FUSE_FLOCK_LOCKS;
        if config.add_capabilities(locks).is_err() {
            tracing::warn!("the kernel does not pass locks on, so other mounts do not see the locks of this one");
        }
        let super::MountSettings { idmap, root_squash, .. } = self.shared.settings;
        if idmap && (root_squash.is_some() || config.add_capabilities(InitFlags::FUSE_ALLOW_IDMAP).is_err()) {
            return Err(io::Error::other("mapped ids need Linux 6.12, a mount that other users may access, and no root squash"));
        }
        config.set_max_write(MAX_WRITE).expect("1 MiB lies within fuser's bound");
        config.set_max_background(MAX_BACKGROUND).expect("the bound is not 0");
        Ok(())
    }

    fn destroy(&self) {
        self.shared.end_all_files();
    }

    fn interrupt(&self, _: &Request, interrupted: RequestId) -> Result<(), Errno> {
        self.shared.interrupts.deliver(interrupted.0)
    }

    fn lookup(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        self.timed(Operation::Lookup, request, parent, || self.shared.lookup(request, self.ino(parent), bytes(name), reply));
    }

    fn forget(&self, request: &Request, number: INodeNo, _: u64) {
        trace("forget", request, number, || {
            // The kernel uses the volume's own inode numbers, so the mount keeps no table of them, except of those without a name. The
            // kernel forgets such an inode in one step.
            self.shared.removed.forget(self.ino(number));
        });
        self.shared.takeover.readers.park_after_forget(number);
    }

    fn getattr(&self, request: &Request, number: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        self.timed(Operation::Getattr, request, number, || self.shared.getattr(request, self.ino(number), reply));
    }

    fn statx(&self, request: &Request, number: INodeNo, _: Option<FileHandle>, flags: u32, _: StatxMask, reply: ReplyStatx) {
        self.timed(Operation::Getattr, request, number, || self.shared.statx(request, self.ino(number), flags, reply));
    }

    fn setattr(
        &self,
        request: &Request,
        number: INodeNo,
        mode: Option<u32>,
        uid: Option<u32>,
        gid: Option<u32>,
        size: Option<u64>,
        atime: Option<TimeOrNow>,
        mtime: Option<TimeOrNow>,
        _ctime: Option<SystemTime>,
        handle: Option<FileHandle>,
        _crtime: Option<SystemTime>,
        _chgtime: Option<SystemTime>,
        _bkuptime: Option<SystemTime>,
        _flags: Option<BsdFileFlags>,
        clears_set_id: bool,
        reply: ReplyAttr,
    ) {
        let changes = (Changes::from_kernel(mode, uid, gid, atime, mtime), clears_set_id);
        self.timed(Operation::Setattr, request, number, || {
            self.shared.setattr(request, self.ino(number), handle, size, changes, reply)
        });
    }

    fn readlink(&self, request: &Request, number: INodeNo, reply: ReplyData) {
        self.timed(Operation::Readlink, request, number, || self.shared.readlink(request, self.ino(number), reply));
    }

    fn mknod(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        umask: u32,
        rdev: u32,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        self.timed(Operation::Mknod, request, parent, || {
            self.shared.mknod((request, owner), self.ino(parent), bytes(name), (mode, umask), rdev, reply)
        });
    }

    fn mkdir(&self, request: &Request, parent: INodeNo, name: &OsStr, mode: u32, umask: u32, owner: Owner, reply: ReplyEntry) {
        self.timed(Operation::Mkdir, request, parent, || {
            self.shared.mkdir((request, owner), self.ino(parent), bytes(name), (mode, umask), reply)
        });
    }

    fn unlink(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.timed(Operation::Unlink, request, parent, || self.shared.unlink(request, self.ino(parent), bytes(name), reply));
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.timed(Operation::Rmdir, request, parent, || self.shared.rmdir(request, self.ino(parent), bytes(name), reply));
    }

    fn symlink(&self, request: &Request, parent: INodeNo, name: &OsStr, target: &Path, owner: Owner, reply: ReplyEntry) {
        self.timed(Operation::Symlink, request, parent, || {
            self.shared.symlink((request, owner), self.ino(parent), bytes(name), bytes(target.as_os_str()), reply)
        });
    }

    fn rename(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        owner: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        self.timed(Operation::Rename, request, parent, || {
            self.shared.rename(
                (request, owner),
                (self.ino(parent), bytes(name)),
                (self.ino(new_parent), bytes(new_name)),
                flags,
                reply,
            )
        });
    }

    fn link(&self, request: &Request, number: INodeNo, new_parent: INodeNo, new_name: &OsStr, reply: ReplyEntry) {
        self.timed(Operation::Link, request, number, || {
            self.shared.link(request, self.ino(number), self.ino(new_parent), bytes(new_name), reply)
        });
    }

    fn open(&self, request: &Request, number: INodeNo, flags: OpenFlags, _clears_set_id: bool, reply: ReplyOpen) {
        self.timed(Operation::Open, request, number, || self.shared.open(request, self.ino(number), flags, reply));
    }

    fn create(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        umask: u32,
        flags: i32,
        _clears_set_id: bool,
        owner: Owner,
        reply: ReplyCreate,
    ) {
        self.timed(Operation::Create, request, parent, || {
            self.shared.create((request, owner), self.ino(parent), Some(bytes(name)), (mode, umask), OpenFlags(flags), reply)
        });
    }

    fn tmpfile(
        &self,
        request: &Request,
        parent: INodeNo,
        mode: u32,
        umask: u32,
        flags: i32,
        _: bool,
        owner: Owner,
        reply: ReplyCreate,
    ) {
        self.timed(Operation::Create, request, parent, || {
            self.shared.create((request, owner), self.ino(parent), None, (mode, umask), OpenFlags(flags), reply)
        });
    }

    fn read(
        &self,
        request: &Request,
        number: INodeNo,
        handle: FileHandle,
        offset: u64,
        size: u32,
        flags: OpenFlags,
        _owner: Option<LockOwner>,
        reply: ReplyData,
    ) {
        if flags.0 & libc::O_NOATIME == 0 {
            self.shared.accessed(self.ino(number), None);
        }
        self.timed(Operation::Read, request, number, || self.shared.read(request, handle, offset, size, reply));
    }

    fn write(
        &self,
        request: &Request,
        number: INodeNo,
        handle: FileHandle,
        offset: u64,
        data: &[u8],
        write_flags: WriteFlags,
        open_flags: OpenFlags,
        _owner: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        self.shared.profile.wrote(data.len());
        let flags = (write_flags, open_flags);
        self.timed(Operation::Write, request, number, || self.shared.write(request, handle, offset, data, flags, reply));
    }

    fn flush(&self, request: &Request, number: INodeNo, handle: FileHandle, owner: LockOwner, reply: ReplyEmpty) {
        self.timed(Operation::Flush, request, number, || self.shared.flush(request, handle, owner, reply));
    }

    fn release(
        &self,
        request: &Request,
        number: INodeNo,
        handle: FileHandle,
        _flags: OpenFlags,
        _owner: Option<LockOwner>,
        _flush: bool,
        reply: ReplyEmpty,
    ) {
        self.timed(Operation::Release, request, number, || self.shared.release(handle, reply));
    }

    fn fsync(&self, request: &Request, number: INodeNo, handle: FileHandle, _datasync: bool, reply: ReplyEmpty) {
        self.timed(Operation::Fsync, request, number, || self.shared.fsync(request, handle, reply));
    }

    fn getlk(
        &self,
        request: &Request,
        number: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        start: u64,
        end: u64,
        kind: i32,
        pid: u32,
        reply: ReplyLock,
    ) {
        let lock = lock_of(LockFamily::Record, owner, (start, end), kind, pid);
        trace("getlk", request, number, || self.shared.getlk(request, handle, lock, reply));
    }

    fn setlk(
        &self,
        request: &Request,
        number: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        start: u64,
        end: u64,
        kind: i32,
        pid: u32,
        waits: bool,
        reply: ReplyEmpty,
    ) {
        let lock = lock_of(LockFamily::Record, owner, (start, end), kind, pid);
        trace("setlk", request, number, || self.shared.setlk(request, handle, lock, action_of(kind, waits), reply));
    }

    fn flock(
        &self,
        request: &Request,
        number: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        kind: i32,
        pid: u32,
        waits: bool,
        reply: ReplyEmpty,
    ) {
        let lock = lock_of(LockFamily::Flock, owner, (0, LOCK_TO_END), kind, pid);
        trace("flock", request, number, || self.shared.setlk(request, handle, lock, action_of(kind, waits), reply));
    }

    fn opendir(&self, request: &Request, number: INodeNo, _flags: OpenFlags, reply: ReplyOpen) {
        self.timed(Operation::Opendir, request, number, || self.shared.opendir(request, self.ino(number), reply));
    }

    fn readdir(&self, request: &Request, number: INodeNo, handle: FileHandle, offset: u64, reply: ReplyDirectory) {
        self.timed(Operation::Readdir, request, number, || self.shared.readdir(request, self.ino(number), handle, offset, reply));
    }

    fn readdirplus(&self, request: &Request, number: INodeNo, handle: FileHandle, offset: u64, reply: ReplyDirectoryPlus) {
        self.timed(Operation::Readdir, request, number, || self.shared.readdir(request, self.ino(number), handle, offset, reply));
    }

    fn releasedir(&self, request: &Request, number: INodeNo, handle: FileHandle, _flags: OpenFlags, reply: ReplyEmpty) {
        trace("releasedir", request, number, || {
            self.shared.dirs.remove(handle.0);
            self.shared.controls.end(handle);
            reply.ok();
        });
    }

    fn fsyncdir(&self, request: &Request, dir: INodeNo, _: FileHandle, _datasync: bool, reply: ReplyEmpty) {
        self.timed(Operation::Fsyncdir, request, dir, || self.shared.fsyncdir(request, self.ino(dir), reply));
    }

    fn statfs(&self, request: &Request, number: INodeNo, reply: ReplyStatfs) {
        self.timed(Operation::Statfs, request, number, || self.shared.statfs(request, self.ino(number), reply));
        self.shared.takeover.readers.park();
    }

    fn lseek(&self, request: &Request, number: INodeNo, handle: FileHandle, offset: i64, whence: i32, reply: ReplyLseek) {
        trace("lseek", request, number, || self.shared.lseek(request, handle, offset, whence, reply));
    }

    fn fallocate(
        &self,
        request: &Request,
        number: INodeNo,
        handle: FileHandle,
        offset: u64,
        length: u64,
        mode: i32,
        reply: ReplyEmpty,
    ) {
        self.timed(Operation::Fallocate, request, number, || self.shared.fallocate(request, handle, offset, length, mode, reply));
    }

    fn setxattr(&self, request: &Request, number: INodeNo, name: &OsStr, value: &[u8], flags: i32, _: u32, reply: ReplyEmpty) {
        trace("setxattr", request, number, || match xattr_mode(flags) {
            Some(mode) => self.shared.setxattr(request, self.ino(number), (bytes(name), Some(value.to_vec())), mode, reply),
            None => reply.fail(Errno::EINVAL),
        });
    }

    fn getxattr(&self, request: &Request, number: INodeNo, name: &OsStr, room: u32, reply: ReplyXattr) {
        self.timed(Operation::Getxattr, request, number, || {
            self.shared.getxattr(request, self.ino(number), name.as_bytes(), room, reply)
        });
    }

    fn listxattr(&self, request: &Request, number: INodeNo, room: u32, reply: ReplyXattr) {
        trace("listxattr", request, number, || self.shared.listxattr(request, self.ino(number), room, reply));
    }

    fn removexattr(&self, request: &Request, number: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let (ino, removal) = (self.ino(number), (bytes(name), None));
        trace("removexattr", request, number, || self.shared.setxattr(request, ino, removal, XattrMode::Set, reply));
    }

    fn ioctl(
        &self,
        request: &Request,
        number: INodeNo,
        handle: FileHandle,
        flags: IoctlFlags,
        command: u32,
        data: &[u8],
        room: u32,
        reply: ReplyIoctl,
    ) {
        trace("ioctl", request, number, || {
            if chattr::is_ours(command) {
                return self.shared.chattr(request, self.ino(number), command, (data, room), reply);
            }
            let is_ours = flags.contains(IoctlFlags::FUSE_IOCTL_DIR) && control::is_ours(command);
            match is_ours.then(|| self.shared.control(request, handle, command, data)) {
                Some(Ok(answer)) => reply.ioctl(answer.len() as i32, &answer),
                Some(Err(errno)) => reply.fail(errno),
                None => reply.fail(Errno::ENOTTY),
            }
        });
    }

    fn copy_file_range(
        &self,
        request: &Request,
        number: INodeNo,
        source: FileHandle,
        from: u64,
        _: INodeNo,
        target: FileHandle,
        to: u64,
        length: u64,
        _flags: CopyFileRangeFlags,
        reply: ReplyWrite,
    ) {
        trace("copy_file_range", request, number, || {
            self.shared.copy_range(request, (source, from), (target, to), length, reply)
        });
    }

    // After the first ENOSYS, the kernel no longer sends this request.
    fn poll(
        &self,
        request: &Request,
        number: INodeNo,
        _: FileHandle,
        _: PollNotifier,
        _events: PollEvents,
        _flags: PollFlags,
        reply: ReplyPoll,
    ) {
        trace("poll", request, number, || reply.fail(Errno::ENOSYS));
    }
}
