//! Writes to open files, and the calls that wait for their commit: flush and fsync.

use super::caller::Caller;
use super::shared::{Answer, Shared, errno};
use bytes::Bytes;
use farshore_types::Ino;
use fuser::{Errno, FileHandle, LockOwner, OpenFlags, ReplyEmpty, ReplyWrite, Request, WriteFlags};
use std::sync::Arc;
use std::time::Duration;

/// How long close(2) waits for the commit if only other living processes have written to the file.
const BYSTANDER_WAITS: Duration = Duration::from_millis(100);
/// How long close(2) waits while nothing moves, if the caller is in a PID namespace that this process does not see.
const UNSEEN_CLOSE_WAITS: Duration = Duration::from_secs(30);

impl Shared {
    /// Answers on this thread if the data fits into the write buffer, which saves a copy of the data. `present` are the flags of the open
    /// file as they are for this write: fcntl(2) may have set or cleared `O_APPEND`, and pwritev2(2) may add `O_DSYNC`.
    pub(super) fn write(
        self: &Arc<Self>,
        request: &Request,
        handle: FileHandle,
        offset: u64,
        data: &[u8],
        (flags, present): (WriteFlags, OpenFlags),
        reply: ReplyWrite,
    ) {
        let written = |length: usize| u32::try_from(length).expect("a write request has at most 1 MiB");
        let file = match self.file(handle) {
            Ok(file) => file,
            Err(errno) => return reply.fail(errno),
        };
        let (caller, ino) = (Caller::of(request), file.handle.ino());
        let is_of_cache = flags.contains(WriteFlags::FUSE_WRITE_CACHE);
        if !is_of_cache {
            if self.ending.has_begun() {
                return reply.fail(Errno::EIO);
            }
            file.writers.add(caller.thread);
        }
        let appends = !is_of_cache && present.0 & libc::O_APPEND != 0;
        // The kernel follows a synchronous write with an fsync only on the way through the page cache.
        let is_synchronous = file.is_direct && present.0 & libc::O_DSYNC != 0;
        let clears_set_id = flags.contains(WriteFlags::FUSE_WRITE_KILL_SUIDGID) && self.may_have_set_id(file.handle.ino());
        // A full block is uploaded by a task.
        let runtime = self.runtime.enter();
        let is_plain = appends == file.handle.flags().append && !clears_set_id && !is_synchronous;
        let done = if is_plain { self.volume.write_now(&file.handle, offset, data) } else { None };
        drop(runtime);
        // Not every kernel drops the pages that such a write outdates.
        let bypassed = Some(file.handle.ino()).filter(|_| file.is_direct);
        if let Some(length) = done.filter(|_| !bypassed.is_some_and(|ino| self.kernel.bypassed(ino))) {
            if is_of_cache {
                self.ending.pages_taken();
            }
            self.kernel.changed(ino);
            return reply.written(written(length));
        }
        let (shared, data) = (self.clone(), Bytes::copy_from_slice(data));
        let to_commit = is_synchronous.then(|| file.handle.clone());
        let work = async move {
            if clears_set_id {
                shared.clear_set_id(file.handle.ino()).await?;
            }
            match done {
                Some(length) => Ok(length),
                None if appends => shared.volume.append(&file.handle, data).await.map_err(errno),
                None => shared.volume.write_at(&file.handle, offset, data).await.map_err(errno),
            }
        };
        // A program that gets EINTR may repeat the write, so an interrupted write that still waits must not happen.
        self.admit(reply, move |shared, reply| async move {
            let write = async { shared.wait_for(caller, work).await? };
            let done = if is_of_cache { shared.ending.take_pages(write).await } else { write.await };
            shared.kernel.changed(ino);
            if let Some(ino) = bypassed.filter(|ino| shared.kernel.bypassed(*ino)) {
                shared.drop_pages(ino, offset).await;
            }
            let done = match (done, to_commit) {
                (Ok(length), Some(handle)) => shared.commit_write(caller, handle).await.map(|()| length),
                (done, _) => done,
            };
            match done {
                Ok(length) => reply.written(written(length)),
                Err(errno) => reply.fail(errno),
            }
        });
    }

    /// Commits a synchronous write. The commit goes on if the caller gives up. That is not EINTR, after which it would append the data again.
    async fn commit_write(&self, caller: Caller, handle: crate::volume::FileHandle) -> Result<(), Errno> {
        let volume = self.volume.clone();
        let commit = self.runtime.spawn(async move { volume.fsync(&handle).await.map_err(errno) });
        self.wait_for(caller, commit).await.ok().and_then(Result::ok).unwrap_or(Err(Errno::EIO))
    }

    /// Makes the kernel drop a file's attributes, and write back and drop its pages from `offset` on.
    pub(super) async fn drop_pages(&self, ino: Ino, offset: u64) {
        self.kernel.changed(ino);
        if let Some(attributes) = self.attributes.get() {
            attributes.forget_with_pages(ino, offset).await;
        }
    }

    /// Waits for new files that the mount has not sent yet. All other changes of names were durable before they were
    /// answered (law 24).
    pub(super) fn fsyncdir(self: &Arc<Self>, request: &Request, dir: Ino, reply: ReplyEmpty) {
        let shared = self.clone();
        let work = async move { shared.volume.fsync_names(dir).await.map_err(errno) };
        self.answer(request, reply, work, |reply, ()| reply.ok());
    }

    /// Commits written data when a descriptor is closed. A child process closes inherited descriptors during exec, and meanwhile the kernel
    /// blocks every program that lists processes. So a process waits only [`BYSTANDER_WAITS`] for data that other living processes have
    /// written. If that commit fails, the writer gets the error at its next call.
    pub(super) fn flush(self: &Arc<Self>, request: &Request, handle: FileHandle, owner: LockOwner, reply: ReplyEmpty) {
        let shared = self.clone();
        let caller = Caller::of(request);
        let work = async move {
            let file = shared.file(handle)?;
            if !caller.thread.is_bystander_of(&file.writers).await {
                let flushed = if file.only_unlocks { Ok(()) } else { shared.volume.flush(&file.handle).await };
                let unlocked = shared.unlock_at_close(&file, owner, caller.thread).await;
                return flushed.map_err(errno).and(unlocked);
            }
            shared.unlock_at_close(&file, owner, caller.thread).await?;
            let volume = shared.volume.clone();
            let flush = shared.runtime.spawn(async move { volume.flush_for_writer(&file.handle).await });
            // The flush goes on after the timeout.
            let _ = tokio::time::timeout(BYSTANDER_WAITS, flush).await;
            Ok(())
        };
        if caller.thread.is_seen() {
            return self.answer(request, reply, work, |reply, ()| reply.ok());
        }
        // The caller may be a killed process, which nothing else could free. The commit goes on.
        let (shared, work) = (self.clone(), self.runtime.spawn(work));
        let bounded = async move {
            tokio::select! {
                done = work => done.unwrap_or(Err(Errno::EIO)),
                () = shared.volume.stalled(UNSEEN_CLOSE_WAITS) => Err(Errno::EIO),
            }
        };
        self.answer(request, reply, bounded, |reply, ()| reply.ok());
    }

    pub(super) fn fsync(self: &Arc<Self>, request: &Request, handle: FileHandle, reply: ReplyEmpty) {
        let shared = self.clone();
        let work = async move {
            let file = shared.file(handle)?;
            shared.volume.fsync(&file.handle).await.map_err(errno)
        };
        self.answer(request, reply, work, |reply, ()| reply.ok());
    }
}
