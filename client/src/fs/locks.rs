//! Advisory locks on open files, which exclude other programs and the programs on mounts.

use super::{Cause, File, Result};
use farshore_macros::boxed;
use farshore_types::{ErrorKind, FileLock, LOCK_TO_END, LockFamily, LockMode};
use std::ops::{Bound, RangeBounds};

/// Locks belong to the file and its clones, and end when the last of them is closed. Those on the whole file are the locks of flock(2), and
/// those on ranges are the OFD locks of fcntl(2). As on Linux, the two kinds do not conflict with each other.
///
/// After a lock is taken, reads see all that earlier holders wrote. Releasing it first commits what was written to the file. A read-only
/// client refuses exclusive locks. One of a mirror shows a file as it was at the grant while it holds a shared one. If the future of a waiting call is
/// dropped, the call leaves the queue, but it may have got the lock just then.
///
/// If the client's session ends while it holds a lock, calls on the file fail with `ESTALE`. If the lock was exclusive, so do calls on all
/// files that are open for writing, and the client refuses every change with `EIO` until the lock is released or its file is closed.
impl File {
    /// Takes an exclusive lock on the whole file, and waits for it however long others hold it.
    #[boxed]
    pub async fn lock(&self) -> Result<()> {
        self.wait_for_lock("lock", self.whole(LockMode::Exclusive)).await
    }

    /// Takes a shared lock on the whole file, and waits for it however long others hold it.
    #[boxed]
    pub async fn lock_shared(&self) -> Result<()> {
        self.wait_for_lock("lock_shared", self.whole(LockMode::Shared)).await
    }

    /// Takes an exclusive lock on the whole file if it is free, and returns whether it did.
    #[boxed]
    pub async fn try_lock(&self) -> Result<bool> {
        self.lock_if_free("try_lock", self.whole(LockMode::Exclusive)).await
    }

    /// Takes a shared lock on the whole file if it is free, and returns whether it did.
    #[boxed]
    pub async fn try_lock_shared(&self) -> Result<bool> {
        self.lock_if_free("try_lock_shared", self.whole(LockMode::Shared)).await
    }

    /// Commits written data, and releases the lock on the whole file, if this file holds it.
    #[boxed]
    pub async fn unlock(&self) -> Result<()> {
        self.release_lock("unlock", self.whole(LockMode::Exclusive)).await
    }

    /// Locks a range of bytes, and waits for it however long others hold it. The range may lie beyond the file's end.
    pub async fn lock_range(&self, range: impl RangeBounds<u64>, mode: LockMode) -> Result<()> {
        self.wait_for_lock("lock_range", self.ranged("lock_range", range, mode)?).await
    }

    /// Locks a range of bytes if it is free, and returns whether it did.
    pub async fn try_lock_range(&self, range: impl RangeBounds<u64>, mode: LockMode) -> Result<bool> {
        self.lock_if_free("try_lock_range", self.ranged("try_lock_range", range, mode)?).await
    }

    /// Commits written data, and releases what this file holds of a range.
    pub async fn unlock_range(&self, range: impl RangeBounds<u64>) -> Result<()> {
        self.release_lock("unlock_range", self.ranged("unlock_range", range, LockMode::Exclusive)?).await
    }

    fn whole(&self, mode: LockMode) -> FileLock {
        FileLock { mode, pid: std::process::id(), ..FileLock::whole(LockFamily::Flock, self.handle().id() as u64) }
    }

    fn ranged(&self, operation: &'static str, range: impl RangeBounds<u64>, mode: LockMode) -> Result<FileLock> {
        let start = match range.start_bound() {
            Bound::Included(start) => Some(*start),
            Bound::Excluded(before) => before.checked_add(1),
            Bound::Unbounded => Some(0),
        };
        let end = match range.end_bound() {
            Bound::Included(end) => Some(*end),
            Bound::Excluded(after) => after.checked_sub(1),
            Bound::Unbounded => Some(LOCK_TO_END),
        };
        let invalid = || Cause::refused(ErrorKind::InvalidArgument, "a locked range has at least one byte, and ends below 2^63");
        let valid = start.zip(end).filter(|(start, end)| start <= end && *end <= LOCK_TO_END);
        let (start, end) = valid.ok_or_else(|| self.call(operation).failed(invalid()))?;
        Ok(FileLock { family: LockFamily::Record, start, end, ..self.whole(mode) })
    }

    #[boxed]
    async fn wait_for_lock(&self, operation: &'static str, lock: FileLock) -> Result<()> {
        self.call(operation).run(async { Ok(self.volume().lock(self.handle(), lock).await?) }).await
    }

    #[boxed]
    async fn lock_if_free(&self, operation: &'static str, lock: FileLock) -> Result<bool> {
        self.call(operation).run(async { Ok(self.volume().try_lock(self.handle(), lock).await?.is_none()) }).await
    }

    #[boxed]
    async fn release_lock(&self, operation: &'static str, lock: FileLock) -> Result<()> {
        self.call(operation).run(async { Ok(self.volume().unlock(self.handle(), lock).await?) }).await
    }
}
