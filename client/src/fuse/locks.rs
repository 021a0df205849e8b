//! The locks of flock(2) and fcntl(2) (law 33).
//!
//! The kernel sends no unlock when a file is closed. A process's POSIX locks end at the flush of any of its descriptors. Locks of an open
//! file, which are those of flock(2) and OFD locks, end when the volume releases its handle.
//!
//! The kernel turns EINTR into a restart of the call, which a program would see as errno 512 if no signal were pending. So a request fails
//! with EINTR only after the kernel has interrupted it.

use super::caller::{Caller, Thread};
use super::file::OpenFile;
use super::interrupts::Interrupt;
use super::shared::{Answer, Shared, errno};
use super::takeover::Waiter;
use crate::volume::LockOutcome;
use farshore_types::{FileLock, LockAction, LockFamily, LockMode, LogIndex};
use fuser::{Errno, FileHandle, LockOwner, ReplyEmpty, ReplyLock, Request};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Converts the kernel's description of a lock. `kind` is `F_RDLCK`, `F_WRLCK` or `F_UNLCK`.
pub(super) fn lock_of(family: LockFamily, owner: LockOwner, (start, end): (u64, u64), kind: i32, pid: u32) -> FileLock {
    let mode = if kind == libc::F_RDLCK { LockMode::Shared } else { LockMode::Exclusive };
    FileLock { family, owner: owner.0, pid, mode, start, end }
}

pub(super) fn action_of(kind: i32, waits: bool) -> LockAction {
    match kind {
        libc::F_UNLCK => LockAction::Unlock,
        _ if waits => LockAction::Wait,
        _ => LockAction::Try,
    }
}

impl Shared {
    pub(super) fn getlk(self: &Arc<Self>, request: &Request, handle: FileHandle, lock: FileLock, reply: ReplyLock) {
        let shared = self.clone();
        let work = async move {
            let file = shared.file(handle)?;
            shared.volume.test_lock(&file.handle, lock).await.map_err(errno)
        };
        self.answer(request, reply, work, |reply, other: Option<FileLock>| match other {
            Some(FileLock { mode: LockMode::Shared, start, end, pid, .. }) => reply.locked(start, end, libc::F_RDLCK, pid),
            Some(FileLock { start, end, pid, .. }) => reply.locked(start, end, libc::F_WRLCK, pid),
            None => reply.locked(0, 0, libc::F_UNLCK, 0),
        });
    }

    /// Takes none of the places of running requests: a thousand waiters must not keep the holder from its unlock.
    pub(super) fn setlk(
        self: &Arc<Self>,
        request: &Request,
        handle: FileHandle,
        lock: FileLock,
        action: LockAction,
        reply: ReplyEmpty,
    ) {
        let caller = Caller::of(request);
        // Listens at once, so that fuser never keeps an interrupt for later, which a takeover would lose.
        let interrupt = self.interrupts.listen(caller.request);
        self.admit(reply, move |shared, reply| async move {
            shared.takeover.completed().await;
            match shared.change_lock((caller, interrupt), handle, lock, action).await {
                Ok(()) => reply.ok(),
                Err(errno) => reply.fail(errno),
            }
        });
    }

    async fn change_lock(
        &self,
        (caller, interrupt): (Caller, Interrupt),
        handle: FileHandle,
        lock: FileLock,
        action: LockAction,
    ) -> Result<(), Errno> {
        let file = self.file(handle)?;
        let held = self.volume.held_mode(&file.handle, &lock);
        if action == LockAction::Unlock && held.is_none() {
            return Ok(());
        }
        let releases = held == Some(LockMode::Exclusive) && (action == LockAction::Unlock || lock.mode == LockMode::Shared);
        if releases && self.files.any(|open| open.handle.ino() == file.handle.ino() && open.is_mappable()) {
            // Stores into a mapping belong to what is committed first.
            tokio::select! {
                () = self.drop_pages(file.handle.ino(), 0) => {}
                errno = self.stops(caller, &interrupt) => return Err(errno),
            }
        }
        let mut call = self.volume.start_lock(&file.handle, lock, action);
        let (queued, waiter) = (call.queued(), Waiter { request: caller.request, thread: caller.thread, handle: handle.0, lock });
        let outcome = tokio::select! {
            biased;
            outcome = call.outcome() => Ok(outcome),
            errno = self.stops(caller, &interrupt) => Err(errno),
            // Any signal ends a wait for other holders, as on a local file system. Programs limit such a wait with a timer.
            () = async { queued.await; self.takeover.waiters.list_until(waiter, interrupt.arrived()).await } => Err(Errno::EINTR),
        };
        let outcome = match outcome {
            Ok(outcome) => outcome,
            // The lock may have been granted in the same moment. The program then gets it.
            Err(errno) => call.give_up().ok_or(errno)?,
        };
        match outcome.map_err(errno)? {
            LockOutcome::Locked(_) => Err(Errno::EAGAIN),
            LockOutcome::Done(None) => Ok(()),
            LockOutcome::Done(Some(version)) => tokio::select! {
                () = self.catch_up(&file, version) => Ok(()),
                errno = self.stops(caller, &interrupt) => Err(errno),
            },
        }
    }

    /// Makes the kernel drop all that is older than the grant of a lock: names, attributes, and the pages of the locked file.
    async fn catch_up(&self, file: &OpenFile, version: LogIndex) {
        self.invalidations.completed().await;
        if file.locked_version.load(Ordering::Acquire) != version.0 {
            self.drop_pages(file.handle.ino(), 0).await;
            file.locked_version.store(version.0, Ordering::Release);
        }
    }

    /// Resolves when the mount ends, or a signal asks the caller to end.
    async fn stops(&self, caller: Caller, interrupt: &Interrupt) -> Errno {
        tokio::select! {
            () = self.closed() => Errno::EIO,
            () = async { interrupt.arrived().await; caller.ends().await } => Errno::EINTR,
        }
    }

    /// Releases the POSIX locks of a process that closes a descriptor. A process that is killed closes its files one after another, so what it
    /// has written to the others is committed first. It would otherwise overwrite the next holder's data.
    pub(super) async fn unlock_at_close(&self, file: &OpenFile, owner: LockOwner, thread: Thread) -> Result<(), Errno> {
        let lock = FileLock::whole(LockFamily::Record, owner.0);
        if self.volume.held_mode(&file.handle, &lock) == Some(LockMode::Exclusive) {
            for (_, other) in self.files.all() {
                if other.handle.flags().write && other.handle.is_dirty() && !thread.is_bystander_of(&other.writers).await {
                    self.volume.flush_for_writer(&other.handle).await;
                }
            }
        }
        self.volume.unlock(&file.handle, lock).await.map_err(errno)
    }
}
