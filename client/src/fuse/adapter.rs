//! Receives the kernel's requests from fuser and passes each to its handler, which runs on tokio unless it can answer at once. Copies
//! the names that a request only borrows.

use super::attr::{Changes, ino};
use super::control;
use super::profile::Operation;
use super::shared::Shared;
use fuser::{
    BsdFileFlags, CopyFileRangeFlags, Errno, FileHandle, Filesystem, INodeNo, InitFlags, IoctlFlags, KernelConfig, LockOwner,
    OpenFlags, PollEvents, PollFlags, PollNotifier, RenameFlags, Request, TimeOrNow, WriteFlags,
};
use fuser::{
    ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry, ReplyIoctl, ReplyLseek,
    ReplyOpen, ReplyPoll, ReplyStatfs, ReplyWrite, ReplyXattr,
};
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
/// When another client has changed a file, [`notify`](super::notify) or the next open has its pages dropped.
const OPTIONAL_CAPABILITIES: [InitFlags; 3] = [
    InitFlags::FUSE_DO_READDIRPLUS.union(InitFlags::FUSE_READDIRPLUS_AUTO),
    InitFlags::FUSE_PARALLEL_DIROPS,
    // A link's target never changes and its inode number is never issued again (law 7).
    InitFlags::FUSE_CACHE_SYMLINKS,
];

/// Implements the file system trait of fuser.
pub(super) struct Adapter {
    pub shared: Arc<Shared>,
}

impl Adapter {
    fn timed(&self, operation: Operation, handler: impl FnOnce()) {
        self.shared.profile.time(operation, handler);
    }
}

fn bytes(name: &OsStr) -> Vec<u8> {
    name.as_bytes().to_vec()
}

impl Filesystem for Adapter {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        for wish in OPTIONAL_CAPABILITIES {
            if config.add_capabilities(wish).is_err() {
                tracing::debug!("the kernel does not support all of {wish:?}");
            }
        }
        config.set_max_write(MAX_WRITE).expect("1 MiB lies within fuser's bound");
        config.set_max_background(MAX_BACKGROUND).expect("the bound is not 0");
        Ok(())
    }

    fn destroy(&mut self) {
        self.shared.end_all_files();
    }

    fn lookup(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        self.timed(Operation::Lookup, || self.shared.lookup(request, ino(parent), bytes(name), reply));
    }

    fn forget(&self, _: &Request, number: INodeNo, _: u64) {
        // The kernel uses the volume's own inode numbers, so the mount keeps no table of them, except of those without a name. The
        // kernel forgets such an inode in one step.
        self.shared.removed.forget(ino(number));
    }

    fn getattr(&self, request: &Request, number: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        self.timed(Operation::Getattr, || self.shared.getattr(request, ino(number), reply));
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
        reply: ReplyAttr,
    ) {
        self.timed(Operation::Setattr, || {
            self.shared.setattr(request, ino(number), handle, size, Changes::from_kernel(mode, uid, gid, atime, mtime), reply)
        });
    }

    fn readlink(&self, request: &Request, number: INodeNo, reply: ReplyData) {
        self.timed(Operation::Readlink, || self.shared.readlink(request, ino(number), reply));
    }

    fn mknod(&self, request: &Request, parent: INodeNo, name: &OsStr, mode: u32, _umask: u32, rdev: u32, reply: ReplyEntry) {
        self.timed(Operation::Mknod, || self.shared.mknod(request, ino(parent), bytes(name), mode, rdev, reply));
    }

    fn mkdir(&self, request: &Request, parent: INodeNo, name: &OsStr, mode: u32, _umask: u32, reply: ReplyEntry) {
        self.timed(Operation::Mkdir, || self.shared.mkdir(request, ino(parent), bytes(name), mode, reply));
    }

    fn unlink(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.timed(Operation::Unlink, || self.shared.unlink(request, ino(parent), bytes(name), reply));
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.timed(Operation::Rmdir, || self.shared.rmdir(request, ino(parent), bytes(name), reply));
    }

    fn symlink(&self, request: &Request, parent: INodeNo, name: &OsStr, target: &Path, reply: ReplyEntry) {
        self.timed(Operation::Symlink, || {
            self.shared.symlink(request, ino(parent), bytes(name), bytes(target.as_os_str()), reply)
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
        reply: ReplyEmpty,
    ) {
        self.timed(Operation::Rename, || {
            self.shared.rename(request, (ino(parent), bytes(name)), (ino(new_parent), bytes(new_name)), flags, reply)
        });
    }

    fn link(&self, request: &Request, number: INodeNo, new_parent: INodeNo, new_name: &OsStr, reply: ReplyEntry) {
        self.timed(Operation::Link, || self.shared.link(request, ino(number), ino(new_parent), bytes(new_name), reply));
    }

    fn open(&self, request: &Request, number: INodeNo, flags: OpenFlags, reply: ReplyOpen) {
        self.timed(Operation::Open, || self.shared.open(request, ino(number), flags, reply));
    }

    fn create(&self, request: &Request, parent: INodeNo, name: &OsStr, mode: u32, _umask: u32, flags: i32, reply: ReplyCreate) {
        self.timed(Operation::Create, || self.shared.create(request, ino(parent), bytes(name), mode, OpenFlags(flags), reply));
    }

    fn read(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        size: u32,
        _flags: OpenFlags,
        _owner: Option<LockOwner>,
        reply: ReplyData,
    ) {
        self.timed(Operation::Read, || self.shared.read(request, handle, offset, size, reply));
    }

    fn write(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        data: &[u8],
        write_flags: WriteFlags,
        _flags: OpenFlags,
        _owner: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        self.shared.profile.wrote(data.len());
        self.timed(Operation::Write, || self.shared.write(request, handle, offset, data, write_flags, reply));
    }

    fn flush(&self, request: &Request, _: INodeNo, handle: FileHandle, _owner: LockOwner, reply: ReplyEmpty) {
        self.timed(Operation::Flush, || self.shared.flush(request, handle, reply));
    }

    fn release(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _flags: OpenFlags,
        _owner: Option<LockOwner>,
        _flush: bool,
        reply: ReplyEmpty,
    ) {
        self.timed(Operation::Release, || self.shared.release(handle, reply));
    }

    fn fsync(&self, request: &Request, _: INodeNo, handle: FileHandle, _datasync: bool, reply: ReplyEmpty) {
        self.timed(Operation::Fsync, || self.shared.fsync(request, handle, reply));
    }

    fn opendir(&self, _: &Request, _: INodeNo, _flags: OpenFlags, reply: ReplyOpen) {
        self.timed(Operation::Opendir, || self.shared.opendir(reply));
    }

    fn readdir(&self, request: &Request, number: INodeNo, handle: FileHandle, offset: u64, reply: ReplyDirectory) {
        self.timed(Operation::Readdir, || self.shared.readdir(request, ino(number), handle, offset, reply));
    }

    fn readdirplus(&self, request: &Request, number: INodeNo, handle: FileHandle, offset: u64, reply: ReplyDirectoryPlus) {
        self.timed(Operation::Readdir, || self.shared.readdir(request, ino(number), handle, offset, reply));
    }

    fn releasedir(&self, _: &Request, _: INodeNo, handle: FileHandle, _flags: OpenFlags, reply: ReplyEmpty) {
        self.shared.dirs.remove(handle.0);
        self.shared.controls.end(handle);
        reply.ok();
    }

    fn fsyncdir(&self, request: &Request, dir: INodeNo, _: FileHandle, _datasync: bool, reply: ReplyEmpty) {
        self.timed(Operation::Fsyncdir, || self.shared.fsyncdir(request, ino(dir), reply));
    }

    fn statfs(&self, request: &Request, _: INodeNo, reply: ReplyStatfs) {
        self.timed(Operation::Statfs, || self.shared.statfs(request, reply));
    }

    fn fallocate(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        length: u64,
        mode: i32,
        reply: ReplyEmpty,
    ) {
        self.timed(Operation::Fallocate, || self.shared.fallocate(request, handle, offset, length, mode, reply));
    }

    // After the first ENOSYS, the kernel no longer sends these requests. It does seek and copy itself, and refuses
    // extended attributes.

    fn setxattr(&self, _: &Request, _: INodeNo, _: &OsStr, _: &[u8], _flags: i32, _position: u32, reply: ReplyEmpty) {
        reply.error(Errno::ENOSYS);
    }

    fn getxattr(&self, _: &Request, _: INodeNo, _: &OsStr, _size: u32, reply: ReplyXattr) {
        reply.error(Errno::ENOSYS);
    }

    fn listxattr(&self, _: &Request, _: INodeNo, _size: u32, reply: ReplyXattr) {
        reply.error(Errno::ENOSYS);
    }

    fn removexattr(&self, _: &Request, _: INodeNo, _: &OsStr, reply: ReplyEmpty) {
        reply.error(Errno::ENOSYS);
    }

    fn lseek(&self, _: &Request, _: INodeNo, _: FileHandle, _offset: i64, _whence: i32, reply: ReplyLseek) {
        reply.error(Errno::ENOSYS);
    }

    fn ioctl(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        flags: IoctlFlags,
        command: u32,
        data: &[u8],
        _out: u32,
        reply: ReplyIoctl,
    ) {
        let is_ours = flags.contains(IoctlFlags::FUSE_IOCTL_DIR) && control::is_ours(command);
        match is_ours.then(|| self.shared.control(request, handle, command, data)) {
            Some(Ok(answer)) => reply.ioctl(answer.len() as i32, &answer),
            Some(Err(errno)) => reply.error(errno),
            None => reply.error(Errno::ENOTTY),
        }
    }

    fn poll(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: PollNotifier,
        _events: PollEvents,
        _flags: PollFlags,
        reply: ReplyPoll,
    ) {
        reply.error(Errno::ENOSYS);
    }

    fn copy_file_range(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _offset_in: u64,
        _: INodeNo,
        _: FileHandle,
        _offset_out: u64,
        _len: u64,
        _flags: CopyFileRangeFlags,
        reply: ReplyWrite,
    ) {
        reply.error(Errno::ENOSYS);
    }
}
