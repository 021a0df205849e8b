//! The open inodes of this client, with their unsent changes: written data, attributes and the creation.
//!
//! The metadata cache has what the cluster has answered about an inode, as long as the inode is open.

use super::cache::MetadataCache;
use super::locks::{InodeLocks, LockedFiles};
use super::names::attributes::SetAttr;
use super::write::buffer::{Committed, Writer};
use super::write::creations::Creation;
use super::write::staging::stranded::Stranded;
use super::write::vouching::Unsynced;
use super::write::writeback::WriteBack;
use crate::error::FsError;
use bytes::Bytes;
use farshore_macros::SendSync;
use farshore_types::{Attr, Ino, Locked, LogIndex, LogTime, NodeKind, Op};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// Attributes that were set through this client and are not sent yet.
#[derive(Debug, Default)]
struct DirtyAttributes {
    unsent: Unsent,
    /// When the time of modification was set. A later write replaces it.
    mtime_set: LogTime,
    since: Option<Instant>,
}

/// Attributes to send.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Unsent {
    pub change: SetAttr,
    /// The time of the last change, on the cluster's clock.
    pub at: LogTime,
    /// Number of changes that were ever added, for [`OpenInode::attributes_sent`].
    pub serial: u64,
}

/// An open inode.
#[derive(SendSync)]
pub(crate) struct OpenInode {
    pub ino: Ino,
    pub writer: Writer,
    pub(super) locks: InodeLocks,
    pub(super) unsynced: Unsynced,
    cache: Arc<MetadataCache>,
    writeback: Option<Arc<WriteBack>>,
    dirty_attributes: Mutex<DirtyAttributes>,
    /// Locked while an open or a close is sent to the cluster, so that they cannot overtake each other.
    pub opening: tokio::sync::Mutex<()>,
    /// Number of open handles that may write.
    writable: AtomicUsize,
    existence: Mutex<Existence>,
    /// The directory and the name, if this client has created the file. After a failover nobody else may know them.
    pub made_as: OnceLock<(Ino, Vec<u8>)>,
    /// Whether this client has created the file without a name, and has not given it one.
    pub(super) is_unnamed: AtomicBool,
    /// Set by the first read of an imported file.
    pub imported: OnceLock<Arc<super::read::imported::ImportedFile>>,
}

/// Whether the cluster has the inode.
#[derive(Debug, Default)]
enum Existence {
    #[default]
    Created,
    Pending(Arc<Creation>),
    Failed(FsError),
}

impl std::fmt::Debug for OpenInode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "OpenInode({})", self.ino)
    }
}

impl OpenInode {
    pub fn add_writable_handle(&self) {
        self.writable.fetch_add(1, Ordering::AcqRel);
    }

    pub fn remove_writable_handle(&self) {
        self.writable.fetch_sub(1, Ordering::AcqRel);
    }

    /// Whether a handle that may write is open: its close commits the dirty attributes.
    pub fn is_writable(&self) -> bool {
        self.writable.load(Ordering::Acquire) > 0
    }

    /// Whether a handle other than the caller's can write. `writes` says whether the caller's handle can.
    pub fn has_other_writer(&self, writes: bool) -> bool {
        self.writable.load(Ordering::Acquire) > writes.into()
    }

    fn existence(&self) -> MutexGuard<'_, Existence> {
        self.existence.locked()
    }

    /// Records that this client has created the file, and that the cluster does not know of it yet.
    pub fn begin_creation(&self, creation: Arc<Creation>) {
        *self.existence() = Existence::Pending(creation);
    }

    /// Records the result of the creation.
    pub fn end_creation(&self, done: Result<(), FsError>) {
        *self.existence() = done.map_or_else(Existence::Failed, |()| Existence::Created);
    }

    /// The creation of this inode, if it has no answer yet.
    pub fn creation(&self) -> Option<Arc<Creation>> {
        if let Existence::Pending(creation) = &*self.existence() { Some(creation.clone()) } else { None }
    }

    /// Waits until the cluster has the inode. Fails if its creation has failed.
    pub async fn wait_created(&self) -> Result<(), FsError> {
        if let Some(creation) = self.creation() {
            return creation.outcome().await;
        }
        if let Existence::Failed(error) = &*self.existence() { Err(error.clone()) } else { Ok(()) }
    }

    /// With write-back, waits until all that is kept back is committed, and the file's lease is released.
    pub async fn leave_journal(&self) -> Result<(), FsError> {
        let Some(writeback) = &self.writeback else { return Ok(()) };
        writeback.direct(vec![self.ino]).await.map(drop)
    }

    fn dirty(&self) -> MutexGuard<'_, DirtyAttributes> {
        self.dirty_attributes.locked()
    }

    /// Keeps a change, which is made at this time, until [`OpenInode::attributes_sent`]. A later change of the same attribute
    /// replaces it.
    pub fn add_dirty_attributes(&self, change: SetAttr, at: LogTime) {
        let mut dirty = self.dirty();
        if change.mtime.is_some() {
            dirty.mtime_set = at;
        }
        let Unsent { change: before, serial, .. } = dirty.unsent;
        dirty.unsent = Unsent { change: before.then(change), at, serial: serial + 1 };
        dirty.since.get_or_insert_with(Instant::now);
    }

    /// The attributes to send.
    pub fn dirty_attributes(&self) -> Option<Unsent> {
        let (modified, _) = self.writer.modified();
        let dirty = self.dirty();
        dirty.since?;
        let mut unsent = dirty.unsent;
        unsent.change.mtime = unsent.change.mtime.filter(|_| modified < dirty.mtime_set);
        Some(unsent)
    }

    /// How long the oldest change has waited.
    pub fn dirty_attributes_for(&self) -> Option<Duration> {
        self.dirty().since.map(|since| since.elapsed())
    }

    /// Whether nothing is left to commit. The dirty attributes of a stranded inode do not count, since they are never sent.
    pub fn is_clean(&self) -> bool {
        self.writer.is_clean() && (self.dirty_attributes().is_none() || self.writer.is_stranded())
    }

    /// Forgets the changes after they were sent or discarded, unless another one was added after `serial`.
    pub fn attributes_sent(&self, serial: u64) {
        let mut dirty = self.dirty();
        if dirty.unsent.serial == serial {
            (dirty.unsent.change, dirty.since) = Default::default();
        }
    }
}

impl Committed for OpenInode {
    fn begin(&self) -> BoxFuture<'_, Result<(), FsError>> {
        let creation = self.creation();
        let begin = async move {
            self.writer.check()?;
            self.leave_journal().await?;
            if let Some(creation) = creation { creation.send().await } else { Ok(()) }
        };
        begin.boxed()
    }

    fn created(&self) -> BoxFuture<'_, Result<(), FsError>> {
        self.wait_created().boxed()
    }

    fn keep(&self, op: Op, at: LogTime, blocks: Vec<Bytes>) -> BoxFuture<'_, Result<bool, FsError>> {
        let keep = async move {
            // Data that is written under a lock must not outlive the lock (law 33).
            let Some(writeback) = self.writeback.as_ref().filter(|_| !self.locks.has_any()) else { return Ok(false) };
            Ok(matches!(writeback.keep(&op, (Some(at), blocks), Some(self.ino)).await?, Some(Ok(_))))
        };
        keep.boxed()
    }

    fn committed(&self, attr: Attr, index: LogIndex) {
        if !self.writer.is_stranded() {
            self.cache.committed(&attr, index);
        }
    }

    fn size(&self) -> u64 {
        let kept = self.writeback.as_ref().and_then(|writeback| writeback.attr(self.ino));
        kept.map_or_else(|| self.cache.length(self.ino), |attr| attr.size)
    }
}

type MakeWriter = Box<dyn Fn(Ino) -> Writer + Send + Sync>;

/// All open inodes, each with the number of its users.
#[derive(Default, SendSync)]
pub(crate) struct OpenInodes {
    pub(super) cache: Arc<MetadataCache>,
    pub(super) locked: LockedFiles,
    inodes: Mutex<HashMap<Ino, (Arc<OpenInode>, usize)>>,
    /// Handles that programs have closed although changes could not be committed yet. Each has the history in which it was opened.
    lingering: Mutex<Vec<(Arc<OpenInode>, u64)>>,
    /// Inodes that have left the table with uncommitted data, until that is staged.
    stranded: Mutex<Vec<Stranded>>,
    /// Those that have left it without a name, as long as a handle has them.
    stranded_unnamed: Mutex<Vec<Weak<OpenInode>>>,
    /// Set once, before the first inode is opened. Writers need a session, which needs this table.
    make_writer: OnceLock<MakeWriter>,
    /// Set before the first inode is opened, if the client keeps changes back.
    pub(super) writeback: OnceLock<Arc<WriteBack>>,
}

impl OpenInodes {
    pub fn set_writers(&self, make: MakeWriter) {
        assert!(self.make_writer.set(make).is_ok(), "writers are set once");
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Ino, (Arc<OpenInode>, usize)>> {
        self.inodes.locked()
    }

    /// Begins a use of an inode; [`OpenInodes::leave`] ends it.
    pub fn enter(&self, ino: Ino) -> Arc<OpenInode> {
        let make = self.make_writer.get().expect("connect sets writers before anyone can open");
        let mut inodes = self.lock();
        let (inode, users) = inodes.entry(ino).or_insert_with(|| {
            self.cache.begin_use(ino);
            let (dirty_attributes, opening, writable, existence, made_as, is_unnamed, imported) = Default::default();
            let (writer, locks, cache) = (make(ino), InodeLocks::default(), self.cache.clone());
            let writeback = self.writeback.get().cloned();
            let inode = OpenInode {
                ino,
                writer,
                locks,
                unsynced: Unsynced::default(),
                cache,
                writeback,
                dirty_attributes,
                opening,
                writable,
                existence,
                made_as,
                is_unnamed,
                imported,
            };
            (Arc::new(inode), 0)
        });
        *users += 1;
        inode.clone()
    }

    /// Whether the inode has more than one use.
    pub fn is_shared(&self, ino: Ino) -> bool {
        self.lock().get(&ino).is_some_and(|(_, users)| *users > 1)
    }

    /// Ends a use. Returns whether it was the inode's last one.
    pub fn leave(&self, inode: &OpenInode) -> bool {
        let (ino, mut inodes) = (inode.ino, self.lock());
        // A stranded inode has left the table, which may have a new one with its number.
        let entry = inodes.get_mut(&ino).filter(|(present, _)| std::ptr::eq(Arc::as_ptr(present), inode));
        let Some((_, users)) = entry else { return false };
        *users -= 1;
        let last = *users == 0;
        if last {
            inodes.remove(&ino);
            self.cache.end_use(ino);
        }
        last
    }

    /// Takes inodes out of the table, so that the next open begins anew and sees none of their unsent changes (law 9).
    pub fn strand(&self, which: impl Fn(&OpenInode) -> bool) {
        self.lock().retain(|ino, (inode, _)| {
            if !which(inode) {
                return true;
            }
            inode.writer.strand();
            if inode.is_unnamed.load(Ordering::Acquire) {
                self.stranded_unnamed.locked().push(Arc::downgrade(inode));
            }
            if !inode.writer.is_clean() {
                inode.writer.hold_staged();
                let attr = self.cache.last_known(*ino).unwrap_or_else(|| Attr::zero(*ino, NodeKind::File));
                self.stranded.locked().push((inode.clone(), attr));
            }
            self.cache.end_use(*ino);
            false
        });
    }

    /// Whether a file was stranded before it got a name. The cluster may still have it, with only a part of its content.
    pub fn is_stranded_unnamed(&self, ino: Ino) -> bool {
        let mut all = self.stranded_unnamed.locked();
        all.retain(|inode| inode.strong_count() > 0);
        all.iter().filter_map(Weak::upgrade).any(|inode| inode.ino == ino)
    }

    /// Takes the inodes with stranded data, including those whose writers were stranded by a refused commit.
    pub fn take_stranded(&self) -> Vec<Stranded> {
        self.strand(|inode| inode.writer.is_stranded());
        std::mem::take(&mut *self.stranded.locked())
    }

    /// Keeps a closed handle's use of its inode until the changes are committed.
    pub fn linger(&self, inode: Arc<OpenInode>, history: u64) {
        self.lingering.locked().push((inode, history));
    }

    /// Takes the lingering handles whose changes are committed.
    pub fn take_committed(&self) -> Vec<(Arc<OpenInode>, u64)> {
        let mut lingering = self.lingering.locked();
        lingering.extract_if(.., |(inode, _)| inode.is_clean()).collect()
    }

    /// The inode, if it is open.
    pub fn get(&self, ino: Ino) -> Option<Arc<OpenInode>> {
        self.lock().get(&ino).map(|(inode, _)| inode.clone())
    }

    /// Inodes with data or attributes that are not committed, the oldest first.
    pub fn dirty(&self) -> Vec<Arc<OpenInode>> {
        let all: Vec<Arc<OpenInode>> = self.lock().values().map(|(inode, _)| inode.clone()).collect();
        let age = |inode: &OpenInode| inode.writer.dirty_for().max(inode.dirty_attributes_for());
        let mut dirty: Vec<_> = all.into_iter().filter_map(|inode| Some((age(&inode)?, inode))).collect();
        dirty.sort_by_key(|(age, _)| std::cmp::Reverse(*age));
        dirty.into_iter().map(|(_, inode)| inode).collect()
    }
}
