//! Advisory locks on open files (law 33, decision 0110).
//!
//! The cluster keeps the locks. Taking one revalidates the file's cached state, and releasing one first commits the file's changes.
//!
//! `request` carries out one request, and `held` records the locks that this client holds. `read_only` has the locks of a reader that cannot
//! take any at the primary, and `wal` keeps SQLite's WAL mode to one client.

mod held;
mod read_only;
mod request;
#[cfg(feature = "fuse")]
mod takeover;
mod wal;

pub(super) use held::{InodeLocks, LockedFiles};
pub(super) use read_only::LockedVersion;
#[cfg(feature = "fuse")]
pub(super) use takeover::LocksState;

use super::Volume;
use super::files::FileHandle;
use crate::config::MetadataChoice;
use crate::error::FsError;
use crate::session::{OpError, while_awake};
use farshore_macros::boxed;
use farshore_types::{FileLock, Ino, LockAction, LockMode, LogIndex};
use request::LockRequest;
use std::time::Duration;
use tokio::sync::{oneshot, watch};

/// The result of a request about a lock.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(not(feature = "fuse"), allow(dead_code, reason = "only a mount needs the version"))]
pub(crate) enum LockOutcome {
    /// Nothing was in the way. Has the file's version if the cluster has granted a lock.
    Done(Option<LogIndex>),
    /// This lock is in the way.
    Locked(FileLock),
}

type LockAnswer = Result<LockOutcome, FsError>;

/// A running request. If this is dropped, a request that waits leaves the queue, and a release goes on.
pub(crate) struct LockCall {
    answer: oneshot::Receiver<LockAnswer>,
    queued: watch::Receiver<bool>,
    timeout: Duration,
}

impl LockCall {
    /// Waits for the result. The client's timeout applies only until the request waits for other holders.
    pub async fn outcome(&mut self) -> LockAnswer {
        let (queued, timeout) = (self.queued(), self.timeout);
        let times_out = async move {
            if while_awake(timeout, queued).await.is_some() {
                std::future::pending::<()>().await;
            }
        };
        let failed = |error| Err(FsError::of_op(error, "a request about a lock"));
        tokio::select! {
            biased;
            answer = &mut self.answer => answer.unwrap_or_else(|_| failed(OpError::Closed)),
            () = times_out => self.give_up().unwrap_or_else(|| failed(OpError::Unknown)),
        }
    }

    /// Resolves when the request waits for other holders, or has ended.
    pub fn queued(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut queued = self.queued.clone();
        async move { drop(queued.wait_for(|queued| *queued).await) }
    }

    /// Returns the result if there is one by now. Otherwise the request takes no lock.
    pub fn give_up(&mut self) -> Option<LockAnswer> {
        self.answer.close();
        self.answer.try_recv().ok()
    }

    async fn in_the_way(mut self) -> Result<Option<FileLock>, FsError> {
        Ok(if let LockOutcome::Locked(other) = self.outcome().await? { Some(other) } else { None })
    }
}

#[doc(hidden)]
impl Volume {
    /// Takes a lock, and waits for it however long others hold it. The lock lasts until [`Volume::unlock`], or until the handle through
    /// which its owner last took a lock is released. A caller that drops the future leaves the queue, but may have got the lock just then.
    #[boxed]
    pub async fn lock(&self, handle: &FileHandle, lock: FileLock) -> Result<(), FsError> {
        self.start_lock(handle, lock, LockAction::Wait).outcome().await.map(drop)
    }

    /// As [`Volume::lock`], but does not wait for other holders. Returns a lock that is in the way, or `None` if the lock was taken.
    #[boxed]
    pub async fn try_lock(&self, handle: &FileHandle, lock: FileLock) -> Result<Option<FileLock>, FsError> {
        self.start_lock(handle, lock, LockAction::Try).in_the_way().await
    }

    /// Returns a held lock that conflicts with this one. Takes nothing.
    #[boxed]
    pub async fn test_lock(&self, handle: &FileHandle, lock: FileLock) -> Result<Option<FileLock>, FsError> {
        self.start_lock(handle, lock, LockAction::Test).in_the_way().await
    }

    /// Commits the file's changes, and then releases what the lock's owner holds in the lock's range. If the commit fails, so does this
    /// call, and the client releases the lock as soon as the commit has succeeded. Asks no cluster if the owner holds nothing there.
    #[boxed]
    pub async fn unlock(&self, handle: &FileHandle, lock: FileLock) -> Result<(), FsError> {
        if self.held_mode(handle, &lock).is_none() {
            return Ok(());
        }
        self.start_lock(handle, lock, LockAction::Unlock).outcome().await.map(drop)
    }

    /// Starts a request with any action but `Cancel`.
    pub(crate) fn start_lock(&self, handle: &FileHandle, lock: FileLock, action: LockAction) -> LockCall {
        let request = LockRequest {
            session: self.session.clone(),
            open: self.open.clone(),
            caches: self.caches.clone(),
            inode: handle.inode().clone(),
            handle: handle.clone(),
            is_read_only: self.is_read_only(),
            reads_in_region: matches!(self.config.metadata, MetadataChoice::Mirror { .. }),
            _running: self.open.locked.requests.clone(),
        };
        let ((sender, answer), (queues, queued)) = (oneshot::channel(), watch::channel(false));
        if action == LockAction::Unlock {
            let ends_handle = handle.is_released();
            tokio::spawn(async move {
                request.release(lock, ends_handle, sender).await;
                // The end of this sender would stop the caller's timeout.
                drop(queues);
            });
        } else {
            tokio::spawn(request.take(lock, action, queues, sender));
        }
        LockCall { answer, queued, timeout: self.config.call_timeout }
    }

    /// The strongest mode in which the lock's owner holds any of the lock's bytes.
    pub(crate) fn held_mode(&self, handle: &FileHandle, lock: &FileLock) -> Option<LockMode> {
        let held = handle.inode().locks.own().held_by(lock);
        held.iter().map(|held| held.mode).max_by_key(|mode| *mode == LockMode::Exclusive)
    }

    /// Whether this client holds a lock on the file.
    pub fn has_locks(&self, ino: Ino) -> bool {
        self.open.get(ino).is_some_and(|inode| inode.locks.has_any())
    }

    /// Releases the locks that end with a handle. A release that fails goes on in the background.
    pub(super) async fn release_locks(&self, handle: &FileHandle) {
        let owners: Vec<_> =
            handle.inode().locks.own().handles.iter().filter(|it| *it.1 == handle.id()).map(|it| *it.0).collect();
        for (family, owner) in owners {
            if let Err(error) = self.unlock(handle, FileLock::whole(family, owner)).await {
                tracing::warn!("a closed file stays locked for now: {error}");
            }
        }
    }
}
