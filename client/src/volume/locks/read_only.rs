//! The shared locks of a reader that depends on no other region (law 33). A mirror commits nothing, so no writer can wait for such a lock.
//!
//! It has the same effect on its holder all the same. It is granted only in a state in which no writer holds a conflicting lock,
//! and the client shows that version of the file until its last lock ends. All its programs see that version, because they share the
//! kernel's pages. Once the file has changed, further requests wait for that end, as they would behind a writer.

use super::request::LockRequest;
use super::{LockAnswer, LockOutcome};
use crate::error::FsError;
use crate::invalidation::Invalidation;
use crate::session::Observer;
use crate::volume::cache_time;
use crate::volume::names::entries::unexpected;
use crate::volume::names::queries::{ask_slices, attr_in};
use farshore_types::{Attr, CHUNK_SIZE, ErrorKind, ExtentView, FileLock, LockAction, Locked, LogIndex, Query, QueryReply};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// The slices of so many chunks are fetched for a grant. Later chunks can be read only until the file changes.
const CHUNKS_AT_GRANT: u64 = 64;
/// Most chunks whose slices are kept. Further ones are asked for at each read (law 27).
const CHUNKS_MAX: usize = 1024;
/// How often the file may change during one attempt before its writer counts as being in the way.
const CHANGES_MAX: usize = 4;

type Slices = Arc<[ExtentView]>;

/// A file as it was when a lock was granted.
#[derive(Debug)]
pub(crate) struct LockedVersion {
    pub(super) attr: Attr,
    slices: Mutex<BTreeMap<u32, Slices>>,
}

impl LockedVersion {
    /// `slices` are those of the first chunks.
    pub(super) fn new(attr: Attr, slices: Vec<Slices>) -> LockedVersion {
        LockedVersion { attr, slices: Mutex::new((0..).zip(slices).collect()) }
    }

    /// The attributes for reads. They have no holes, because the cluster finds only the present ones.
    pub fn content_attributes(&self) -> Attr {
        Attr { holes: 0, ..self.attr.clone() }
    }

    /// The present attributes, with all that describes the content as it was. A change of permissions counts at once.
    pub fn over(&self, present: Attr) -> Attr {
        let Attr { size, holes, mtime, version, .. } = self.attr;
        Attr { size, holes, mtime, version, ..present }
    }

    pub fn slices(&self, chunk: u32) -> Option<Slices> {
        self.slices.locked().get(&chunk).cloned()
    }

    /// Takes the slices of a chunk. Fails unless the file has still had this version afterwards.
    pub fn add_slices(&self, chunk: u32, slices: Slices, afterwards: &Attr) -> Result<(), FsError> {
        if afterwards.version != self.attr.version {
            let what =
                format!("read of inode {} as it was when it was locked; release the lock, and take it again", self.attr.ino);
            return Err(FsError::refused(ErrorKind::Stale, what));
        }
        let mut known = self.slices.locked();
        if known.len() < CHUNKS_MAX {
            known.insert(chunk, slices);
        }
        Ok(())
    }

    /// For slices whose blocks are gone. A merge replaces slices, and keeps the version.
    pub fn forget_slices(&self) {
        self.slices.locked().clear();
    }
}

impl LockRequest {
    pub(super) async fn hold_version(&self, lock: FileLock, action: LockAction) -> LockAnswer {
        if action == LockAction::Test {
            return match self.test_at_cluster(lock).await? {
                (Some(other), _) => Ok(LockOutcome::Locked(other)),
                (None, _) => self.apply_here(lock, action),
            };
        }
        let writer = FileLock::whole(lock.family, 0);
        for _ in 0..CHANGES_MAX {
            let held = self.inode.locks.version();
            let shown = match &held {
                Some(held) => held.clone(),
                None => Arc::new(self.present_version().await?),
            };
            let (against, version) = self.test_at_cluster(lock).await?;
            self.revalidate(version);
            let has_changed = version != shown.attr.version;
            if has_changed
                && action == LockAction::Wait
                && self.inode.locks.own().handles.contains_key(&(lock.family, lock.owner))
            {
                return Err(self.refusal("the file has changed since its owner's first lock; release that one first"));
            }
            if let Some(other) = against.or((has_changed && held.is_some()).then_some(writer)) {
                return Ok(LockOutcome::Locked(other));
            }
            if !has_changed && shown.attr.size == 0 {
                return Err(self.refusal(
                    "the file is empty, so its lock stands for other files, which this client cannot keep from changing; \
                     read at the primary, on a volume of version 4 or later",
                ));
            }
            if !has_changed {
                self.apply_here(lock, LockAction::Try)?;
                self.inode.locks.own().version = Some(shown);
                return Ok(LockOutcome::Done(Some(version)));
            }
        }
        Ok(LockOutcome::Locked(writer))
    }

    /// After the last lock: makes the caches above this client drop the version that it has shown, unless that is the present one.
    pub(super) fn leave_version(&self, shown: &LockedVersion) {
        let ino = self.inode.ino;
        let present = self.open.cache.content_attributes(ino, cache_time(&self.session, ino));
        if present.is_none_or(|present| present.version != shown.attr.version) {
            self.caches.invalidated(vec![Invalidation::Inode(ino)]);
        }
    }

    /// The attributes and the slices belong together if the file still has that version afterwards.
    async fn present_version(&self) -> Result<LockedVersion, FsError> {
        let (ino, cache) = (self.inode.ino, &self.open.cache);
        let attr = match cache.content_attributes(ino, cache_time(&self.session, ino)) {
            Some(attr) => attr,
            None => self.ask_attr().await?,
        };
        let of_chunk = |chunk: u32| async move {
            match cache.slices(ino, chunk, cache_time(&self.session, ino)) {
                Some(slices) => Ok(slices),
                None => ask_slices(&self.session, cache, ino, chunk).await,
            }
        };
        let chunks = attr.size.div_ceil(CHUNK_SIZE).min(CHUNKS_AT_GRANT) as u32;
        Ok(LockedVersion::new(attr, futures::future::try_join_all((0..chunks).map(of_chunk)).await?))
    }

    /// A writer's lock that is in the way, and the file's version in the same state. A volume before version 4 names no lock.
    async fn test_at_cluster(&self, lock: FileLock) -> Result<(Option<FileLock>, LogIndex), FsError> {
        let query = Query::TestLock { ino: self.inode.ino, lock };
        if !self.session.knows(query.since()) {
            return Ok((None, self.ask_attr().await?.version));
        }
        match self.ask(query).await? {
            QueryReply::TestLock { against, version } => Ok((against, version)),
            other => Err(unexpected(&other, self.context())),
        }
    }

    async fn ask_attr(&self) -> Result<Attr, FsError> {
        let (ino, since) = (self.inode.ino, self.open.cache.seq());
        let answer = attr_in(self.session.query_at(Query::GetAttr { ino }).await, || self.context())?;
        self.open.cache.answered(&answer, since, cache_time(&self.session, ino));
        Ok(answer.0)
    }

    pub(super) async fn ask(&self, query: Query) -> Result<QueryReply, FsError> {
        self.session.query(query).await.map_err(|error| FsError::of_op(error, self.context()))
    }
}
