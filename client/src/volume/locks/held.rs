//! The locks that this client holds, and what becomes of them when its session ends (law 33).
//!
//! The client cannot know which data a lock protects: a database's lock also covers its journal, and a lock file covers anything. So after
//! it has lost an exclusive lock, the client is *fenced*. It changes nothing in the volume until the lock's owner has let go of it.

use super::LockedVersion;
use crate::volume::table::{OpenInode, OpenInodes};
use farshore_types::{ErrorKind, FileLock, LockAction, LockFamily, LockMode, LockTable, Locked, SessionId, SessionLock};
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::Notify;

/// Where the locks of a file are kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Keeper {
    /// Only in this client, because it reads in a mirror's region, or the volume's version has no locks for it.
    #[default]
    Client,
    /// In the cluster, for the session of this generation.
    Session(u64),
    /// Nowhere any more: their session has ended, and their owners have not let go of them yet.
    Lost,
}

/// This client's locks on one file.
#[derive(Debug, Default)]
pub(super) struct OwnLocks {
    /// Has waiting requests only if the keeper is the client.
    pub table: LockTable,
    pub keeper: Keeper,
    /// The handle through which each owner last took a lock. The end of that handle releases the owner's locks.
    pub handles: BTreeMap<(LockFamily, u64), usize>,
    /// What a reader shows of the file while it holds a lock that only it knows of.
    pub version: Option<Arc<LockedVersion>>,
}

impl OwnLocks {
    /// Carries out a request on this client's table. Returns a lock that is in its way.
    pub fn apply(&mut self, lock: FileLock, action: LockAction, handle: usize) -> Result<Option<FileLock>, ErrorKind> {
        let against = self.table.apply(SessionLock { session: SessionId::default(), lock }, action)?;
        if self.held_by(&FileLock::whole(lock.family, lock.owner)).is_empty() {
            self.handles.remove(&(lock.family, lock.owner));
        } else if against.is_empty() && matches!(action, LockAction::Try | LockAction::Wait) {
            self.handles.insert((lock.family, lock.owner), handle);
        }
        Ok(against.first().map(|it| it.lock))
    }

    /// What the lock's owner holds in the lock's range, in order.
    pub fn held_by(&self, lock: &FileLock) -> Vec<FileLock> {
        let own = self.table.held.iter().map(|it| it.lock).filter(|held| held.owner == lock.owner && held.overlaps(lock));
        let mut own: Vec<FileLock> =
            own.map(|held| FileLock { start: held.start.max(lock.start), end: held.end.min(lock.end), ..held }).collect();
        own.sort_unstable_by_key(|held| held.start);
        own
    }

    fn has_exclusive(&self) -> bool {
        self.table.held.iter().any(|it| it.lock.mode == LockMode::Exclusive)
    }
}

/// The locks of an open inode.
#[derive(Debug, Default)]
pub(crate) struct InodeLocks {
    /// Locked from the beginning of a request until its answer is recorded, so that `own` follows the cluster's table.
    pub(super) turn: tokio::sync::Mutex<()>,
    /// Signals that the turn of a waiting request has come.
    pub ready: Notify,
    own: Mutex<OwnLocks>,
}

impl InodeLocks {
    pub(super) fn own(&self) -> MutexGuard<'_, OwnLocks> {
        self.own.locked()
    }

    /// The version of the file that this client must show, because it holds a lock for which no writer waits.
    pub fn version(&self) -> Option<Arc<LockedVersion>> {
        self.own().version.clone()
    }

    /// Whether this client holds a lock on the file.
    pub fn has_any(&self) -> bool {
        !self.own().table.held.is_empty()
    }
}

/// All files on which the cluster has given this client locks.
#[derive(Debug, Default)]
pub(crate) struct LockedFiles {
    /// By address, because a stranded inode has the same number as its successor.
    inodes: Mutex<HashMap<usize, Arc<OpenInode>>>,
    is_fenced: AtomicBool,
    /// Signals that messages of the cluster may have been lost, so that all waiting requests are repeated.
    pub reconnected: Notify,
    /// Each request that runs or waits holds a clone.
    pub requests: Arc<()>,
}

impl LockedFiles {
    /// Changes the locks of an inode. The end of a session comes wholly before or after `change`.
    pub(super) fn change<T>(&self, inode: &Arc<OpenInode>, change: impl FnOnce(&mut OwnLocks) -> T) -> T {
        let mut inodes = self.inodes.locked();
        let mut own = inode.locks.own();
        let result = change(&mut own);
        let (address, was_lost) = (Arc::as_ptr(inode) as usize, own.keeper == Keeper::Lost);
        if own.table.is_empty() {
            (own.keeper, own.version) = (Keeper::Client, None);
            inodes.remove(&address);
        } else if own.keeper != Keeper::Client {
            inodes.insert(address, inode.clone());
        }
        drop(own);
        if was_lost && !inodes.values().any(|inode| fences(inode)) && self.is_fenced.swap(false, Ordering::SeqCst) {
            tracing::info!("all exclusive locks that were lost are released, and this client accepts changes again");
        }
        result
    }

    /// Whether a program has lost an exclusive lock, and has not released it yet.
    pub fn is_fenced(&self) -> bool {
        self.is_fenced.load(Ordering::SeqCst)
    }

    /// Whether the data that programs write now may be written under an exclusive lock.
    pub fn has_exclusive(&self) -> bool {
        self.inodes.locked().values().any(|inode| inode.locks.own().has_exclusive())
    }

    /// Strands the files whose locks have ended with the session. If a lock was exclusive, also strands all that are being written.
    pub fn session_lost(&self, open: &OpenInodes) {
        let inodes = self.inodes.locked();
        let mut was_exclusive = false;
        for inode in inodes.values() {
            let mut own = inode.locks.own();
            if std::mem::replace(&mut own.keeper, Keeper::Lost) == Keeper::Lost {
                continue;
            }
            let pids: Vec<u32> = own.table.held.iter().map(|it| it.lock.pid).collect();
            tracing::error!(ino = %inode.ino, ?pids, "locks have ended with the session; their processes must close the file");
            was_exclusive |= own.has_exclusive();
        }
        if was_exclusive && !self.is_fenced.swap(true, Ordering::SeqCst) {
            tracing::error!(
                "this client refuses all changes until every process that has lost an exclusive lock closes its file or ends"
            );
        }
        let is_written = |inode: &OpenInode| inode.is_writable() || !inode.is_clean();
        open.strand(|inode| {
            let keeper = inode.locks.own().keeper;
            keeper == Keeper::Lost || (was_exclusive && is_written(inode))
        });
    }
}

fn fences(inode: &OpenInode) -> bool {
    let own = inode.locks.own();
    own.keeper == Keeper::Lost && own.has_exclusive()
}
