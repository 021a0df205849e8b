//! Open files: open, create, release.
//!
//! Close-to-open consistency of the kernel's caches: if an open finds another version of the file than that of the
//! cached pages, the kernel drops the pages (no `FOPEN_KEEP_CACHE`). It does so after the answer, so every open asks for that until a read or a release
//! shows that one of them is complete. If the kernel may have attributes of another version, the mount invalidates those before it answers.
//!
//! A name that the kernel has cached may lead to an inode that is gone. The mount then answers ESTALE, so that the
//! kernel looks the name up again and repeats the call, which [`super::retries`] helps.

use super::ROOT_UID;
use super::attr::{GENERATION, file_attr};
use super::caller::{Caller, Thread, Writers};
use super::guard::Visitor;
use super::kernel_cache::PageDrop;
use super::retries::{CHANGES_MAX, Retry};
use super::shared::{Answer, Shared, errno, errno_of_names};
use crate::fs::Need;
use farshore_types::{Attr, ErrorKind, Ino, InodeFlags, Locked, NewNode};
use fuser::{Errno, FileHandle, FopenFlags, OpenAccMode, OpenFlags, ReplyCreate, ReplyEmpty, ReplyOpen, Request};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

/// The flag that the kernel adds to the open of execve(2).
const FMODE_EXEC: i32 = 0x20;

/// A file that is open through this mount.
#[derive(Debug)]
pub(super) struct OpenFile {
    pub handle: crate::volume::FileHandle,
    pub writers: Writers,
    /// Whether its writes bypass the page cache.
    pub is_direct: bool,
    /// Whether a flush only releases locks.
    pub only_unlocks: bool,
    /// The version of the file for which a lock through this handle last dropped the kernel's pages.
    pub locked_version: AtomicU64,
    /// The [`PageDrop`] that its open has asked of the kernel. It is 0 if there is none, or once that is known to be complete.
    pub page_drop: AtomicU64,
}

impl OpenFile {
    fn new(handle: crate::volume::FileHandle, attr: &Attr, page_drop: Option<PageDrop>) -> OpenFile {
        let is_direct = !flags_of_appender(handle.flags(), attr).is_empty();
        OpenFile {
            handle,
            writers: Writers::default(),
            is_direct,
            only_unlocks: false,
            locked_version: AtomicU64::new(0),
            page_drop: AtomicU64::new(page_drop.map_or(0, PageDrop::get)),
        }
    }

    /// Whether a program may change the file through a shared mapping. The kernel does not say which files are mapped.
    pub fn is_mappable(&self) -> bool {
        self.handle.flags().read && self.handle.flags().write
    }
}

/// Most refused opens that are remembered. The oldest is forgotten first.
const REOPENS_MAX: usize = 4096;

/// Refused opens of removed files that are still open here, or lie in the trash. The request does not say whether it came by an outdated
/// name. After ESTALE the kernel resolves the path again, and only a path in `/proc` or in the trash leads to the same inode a second time.
#[derive(Debug, Default)]
pub(super) struct Reopens(pub Mutex<VecDeque<(Thread, Ino)>>);

impl Reopens {
    /// Whether this thread's last such open was of this inode. If not, the caller must refuse this one. A file in the trash stays known,
    /// because the kernel opens it once more for an ioctl, and repeats that open never.
    fn is_repeated(&self, caller: Thread, attr: &Attr) -> bool {
        let mut refused = self.0.locked();
        let last = refused.iter().position(|(thread, _)| *thread == caller).and_then(|at| refused.remove(at));
        let is_repeated = last == Some((caller, attr.ino));
        if !is_repeated || !attr.is_orphan() {
            refused.truncate(REOPENS_MAX - 1);
            refused.push_front((caller, attr.ino));
        }
        is_repeated
    }
}

/// Converts the flags of an open. A file that is also read may be mapped, and the pages of a mapping are written at their own offsets. So
/// its handle does not append, and each write says whether it does.
fn open_flags(flags: OpenFlags, uid: u32) -> crate::volume::OpenFlags {
    let mode = flags.acc_mode();
    crate::volume::OpenFlags {
        read: mode != OpenAccMode::O_WRONLY,
        write: mode != OpenAccMode::O_RDONLY,
        append: flags.0 & libc::O_APPEND != 0 && mode != OpenAccMode::O_RDWR,
        truncate: false,
        keep_set_id: uid == ROOT_UID,
    }
}

/// Lets a file that only appends bypass the page cache, which would split a write at the border of a page into two requests. The kernel
/// clears set-id bits only on the way through the cache.
fn flags_of_appender(flags: crate::volume::OpenFlags, attr: &Attr) -> FopenFlags {
    let has_set_id = u32::from(attr.mode) & (libc::S_ISUID | libc::S_ISGID) != 0;
    let is_privileged = has_set_id || attr.flags.has_any(InodeFlags::CAPABILITY);
    if flags.append && flags.write && !is_privileged { FopenFlags::FOPEN_DIRECT_IO } else { FopenFlags::empty() }
}

/// Converts the error of an operation on an inode. If the inode is gone, it is ESTALE, and the kernel looks the name up again.
pub(super) fn gone(error: crate::FsError) -> Errno {
    if error.is(ErrorKind::NotFound) { Errno::ESTALE } else { errno(error) }
}

impl Shared {
    pub(super) fn file(&self, handle: FileHandle) -> Result<Arc<OpenFile>, Errno> {
        self.files.get(handle.0).ok_or(Errno::EBADF)
    }

    /// To be called for a request that the kernel sends only after it has completed the file's open.
    pub(super) fn open_completed(&self, file: &OpenFile) {
        if let Some(drop) = PageDrop::new(file.page_drop.swap(0, Ordering::AcqRel)) {
            self.kernel.dropped(file.handle.ino(), drop);
        }
    }

    /// Gives an open file its handle number. If too many files are open, or the mount is ending, releases the file and fails.
    async fn number(&self, file: OpenFile) -> Result<FileHandle, Errno> {
        let ino = file.handle.ino();
        match self.files.insert(file) {
            Ok(number) => Ok(FileHandle(number)),
            Err(file) => {
                self.kernel.close(ino);
                if let Err(error) = self.volume.release(file.handle).await {
                    tracing::warn!("could not release a file after its open failed: {error}");
                }
                Err(if self.ending.has_begun() { Errno::EIO } else { Errno::ENFILE })
            }
        }
    }

    pub(super) fn open(self: &Arc<Self>, request: &Request, ino: Ino, flags: OpenFlags, reply: ReplyOpen) {
        let shared = self.clone();
        let wanted = open_flags(flags, self.ids(request).0);
        let (caller, visitor) = (Caller::of(request), self.visitor(request));
        let permit = self.permit(request, || match flags.0 & FMODE_EXEC {
            0 => Need::Open { ino, read: wanted.read, write: wanted.write },
            _ => Need::Search(ino),
        });
        let work = async move {
            let retry = shared.retries.take(caller.thread);
            let opened = async {
                permit.check().await?;
                if !retry.as_ref().is_some_and(|retry| retry.has_found(ino)) {
                    shared.guard_path(visitor, ino, Need::Open { ino, read: wanted.read, write: wanted.write }).await?;
                }
                shared.open_named(visitor, ino, wanted, retry.as_ref()).await
            };
            let (handle, attr) = opened.await.inspect_err(|errno| shared.retries.note(caller.thread, *errno))?;
            shared.kernel.summaries.learn(&attr);
            if wanted.write && !attr.flags.allow_write(flags.0 & libc::O_APPEND != 0) {
                let _ = shared.volume.release(handle).await;
                return Err(Errno::EPERM);
            }
            if wanted.read && flags.0 & libc::O_NOATIME == 0 {
                shared.accessed(ino, Some(&attr));
            }
            let mut answer = flags_of_appender(wanted, &attr);
            let page_drop = shared.kernel.open(ino, attr.version);
            if page_drop.is_none() {
                answer |= FopenFlags::FOPEN_KEEP_CACHE;
            }
            // Without a flush, the locks that are taken through this file end only when the kernel releases it.
            if !wanted.write && !shared.volume.has_locks(ino) {
                answer |= FopenFlags::FOPEN_NOFLUSH;
            }
            let file = OpenFile { only_unlocks: !wanted.write, ..OpenFile::new(handle, &attr, page_drop) };
            let number = shared.number(file).await?;
            if !shared.kernel.has_attributes_of(ino, attr.version)
                && let Some(attributes) = shared.attributes.get()
            {
                shared.kernel.changed(ino);
                let since = shared.kernel.changes.stamp();
                attributes.forget(ino).await;
                shared.kernel.attributes_dropped(&attr, since);
            }
            Ok((number, answer))
        };
        let shared = self.clone();
        let done = |reply: ReplyOpen, (number, flags)| reply.opened(number, flags);
        self.answer_or(request, reply, work, done, move |(number, _)| shared.release_abandoned(number));
    }

    /// Opens an inode. Fails with ESTALE if another client has replaced or removed it while the kernel had its name cached, or if a
    /// failover may have undone that name.
    async fn open_named(
        &self,
        visitor: Visitor,
        ino: Ino,
        wanted: crate::volume::OpenFlags,
        retry: Option<&Retry>,
    ) -> Result<(crate::volume::FileHandle, Attr), Errno> {
        let (handle, attr) = self.open_file(ino, wanted).await.map_err(gone)?;
        // A file in the trash has 0 links too. It is meant only if the kernel finds it again after resolving the path anew.
        let may_reopen = || (!attr.is_orphan() || self.kernel.is_open(ino)) && self.reopens.is_repeated(visitor.thread, &attr);
        let may_be_undone =
            retry.is_none() && self.volume.session().has_left_history() && self.invalidations.doubts_names(visitor.since.time());
        if !may_be_undone && (attr.nlink > 0 || retry.is_some_and(|retry| retry.has_found(ino)) || may_reopen()) {
            return Ok((handle, attr));
        }
        let _ = self.volume.release(handle).await;
        Err(Errno::ESTALE)
    }

    /// Creates a name, which another client may have made after the kernel had looked it up. Without `O_EXCL` the kernel must then look it
    /// up again, and open that file with the permission checks that this needs.
    async fn create_named(
        &self,
        (thread, ids): (Thread, (u32, u32)),
        (parent, name): (Ino, &[u8]),
        (mode, flags, wanted): (u16, OpenFlags, crate::volume::OpenFlags),
    ) -> Result<(crate::volume::FileHandle, Attr), Errno> {
        let retry = self.retries.take(thread);
        for _ in 0..CHANGES_MAX {
            match self.volume.create(parent, name, mode, ids, wanted).await {
                Err(error) if error.is(ErrorKind::Exists) && flags.0 & libc::O_EXCL == 0 => {}
                made => return made.map_err(errno_of_names),
            }
            if retry.is_none() {
                break;
            }
            let wanted = crate::volume::OpenFlags { truncate: flags.0 & libc::O_TRUNC != 0, ..wanted };
            if let Some(opened) = Box::pin(self.open_taken((thread, ids), (parent, name), wanted)).await? {
                return Ok(opened);
            }
        }
        self.retries.note(thread, Errno::ESTALE);
        Err(Errno::ESTALE)
    }

    /// Without a name, it creates a file for `O_TMPFILE`.
    pub(super) fn create(
        self: &Arc<Self>,
        (request, owner): (&Request, fuser::Owner),
        parent: Ino,
        name: Option<Vec<u8>>,
        mode_and_umask: (u32, u32),
        flags: OpenFlags,
        reply: ReplyCreate,
    ) {
        let shared = self.clone();
        let (thread, (uid, gid)) = (Thread(request.pid()), self.owner(request, owner));
        let wanted = open_flags(flags, uid);
        let permit = self.permit(request, || Need::Make(parent, NewNode::File));
        let visitor = self.visitor(request);
        let since = visitor.since;
        let work = async move {
            permit.check().await?;
            shared.guard_entries(visitor, parent).await?;
            let mode = shared.new_mode(parent, mode_and_umask).await?;
            let (handle, attr) = match &name {
                Some(name) => shared.create_named((thread, (uid, gid)), (parent, name), (mode, flags, wanted)).await?,
                None => shared.volume.create_unnamed(parent, mode, (uid, gid), wanted).await.map_err(errno_of_names)?,
            };
            let page_drop = shared.kernel.open(attr.ino, attr.version);
            let number = shared.number(OpenFile::new(handle, &attr, page_drop)).await?;
            let ttls = match name {
                Some(name) => shared.send_entry((parent, &name), &attr, since),
                None => [shared.send_attributes(&attr, since), None],
            };
            shared.kernel.changed(parent);
            shared.changed_to(&attr);
            Ok((shared, number, attr, ttls.map(Option::unwrap_or_default)))
        };
        let done =
            move |reply: ReplyCreate, (shared, number, attr, [attr_ttl, entry_ttl]): (Arc<Shared>, _, Attr, [Duration; 2])| {
                reply.created_with_ttls(
                    &attr_ttl,
                    &entry_ttl,
                    &file_attr(&attr, shared.root()),
                    GENERATION,
                    number,
                    flags_of_appender(wanted, &attr),
                );
            };
        self.answer_or(request, reply, work, done, |(shared, number, ..)| shared.release_abandoned(number));
    }

    pub(super) fn release(self: &Arc<Self>, handle: FileHandle, reply: ReplyEmpty) {
        let Some(file) = self.files.remove(handle.0) else { return reply.fail(Errno::EBADF) };
        self.open_completed(&file);
        self.kernel.close(file.handle.ino());
        self.admit(reply, move |shared, reply| async move {
            // Nobody waits for the answer, since close(2) returns the result of flush. But the kernel lets only a few such
            // requests run at a time, and this may wait for the bucket.
            reply.ok();
            shared.end_file(&file).await;
        });
    }

    async fn end_file(&self, file: &OpenFile) {
        if let Err(error) = self.volume.release_unheard(file.handle.clone()).await {
            tracing::warn!("a file was closed before everything was committed: {error}");
            if self.ending.has_begun() {
                self.ending.commit_failed(&error);
            }
        }
    }

    /// Releases a file whose caller gave up before the open completed. The kernel never got the handle.
    fn release_abandoned(self: &Arc<Self>, handle: FileHandle) {
        if let Some(file) = self.files.remove(handle.0) {
            self.kernel.close(file.handle.ino());
            let shared = self.clone();
            self.runtime.spawn(async move { shared.end_file(&file).await });
        }
    }

    /// Releases the files that the kernel did not release. Called once on a thread of the mount, after the last request.
    pub(super) fn end_all_files(self: &Arc<Self>) {
        let files = self.files.drain();
        self.ending.disconnect(&files, self.connection.get());
        if files.is_empty() {
            return;
        }
        let (done, wait) = mpsc::channel::<()>();
        let shared = self.clone();
        self.runtime.spawn(async move {
            // The owner of the mount shuts the volume down, and stages what is not committed by then.
            let all = futures::future::join_all(files.iter().map(|file| shared.end_file(file)));
            shared.volume.while_moving(all).await;
            // `done` is dropped here, or when the runtime stops. Both end the wait below.
            drop(done);
        });
        let _ = wait.recv();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FsError;

    #[test]
    fn flags_of_an_open_are_taken_apart() {
        let read = open_flags(OpenFlags(libc::O_RDONLY), 1000);
        assert!(read.read && !read.write && !read.append && !read.keep_set_id);
        let write = open_flags(OpenFlags(libc::O_WRONLY | libc::O_APPEND), 0);
        assert!(!write.read && write.write && write.append && write.keep_set_id);
        let both = open_flags(OpenFlags(libc::O_RDWR | libc::O_APPEND), 1000);
        assert!(both.read && both.write && !both.append && !both.truncate);
    }

    #[test]
    fn an_inode_that_is_gone_is_stale_and_a_name_that_is_gone_is_not() {
        let missing = || FsError::refused(ErrorKind::NotFound, "test");
        assert_eq!(i32::from(gone(missing())), libc::ESTALE);
        assert_eq!(i32::from(errno(missing())), libc::ENOENT);
        assert_eq!(i32::from(gone(FsError::refused(ErrorKind::IsDirectory, "test"))), libc::EISDIR);
        let stale = || FsError::refused(ErrorKind::Stale, "test");
        assert_eq!((i32::from(errno(stale())), i32::from(errno_of_names(stale()))), (libc::ESTALE, libc::ENOENT));
    }
}
