//! Files that this client has created under a lease on their directory, before the cluster knows of them.
//!
//! If the metadata cache allows it, a program gets its new file at once. The client sends the creation together with
//! the file's first commit, or after [`UNSENT_MAX`]. It also sends it before any request that could show whether the
//! file exists: another operation on names in its zone, or a query about the file or its directory.
//!
//! The inode numbers come from the cluster, in ranges. The cluster requires that they are used in ascending order, so
//! sending a creation also sends all earlier ones.
//!
//! A creation can still fail, for example because the volume is full or the session has ended. The file's close and
//! fsync then return the error.

use crate::error::FsError;
use crate::session::{Done, OpError, Session, while_awake};
use crate::volume::cache_time;
use crate::volume::observer::CacheObserver;
use crate::volume::table::OpenInode;
use farshore_macros::SendSync;
use farshore_types::zone::ZoneId;
use farshore_types::{Attr, ErrorKind, Ino, Locked, LogIndex, LogTime, MAX_NAME, NewNode, NodeKind, Op, Query, Reply, Timestamp};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::Instant;

/// How long a creation waits at most. Including the way to the cluster, it arrives within the one second for which
/// other clients may see old names.
const UNSENT_MAX: Duration = Duration::from_millis(500);
/// Most creations without an answer. Beyond it the cluster creates new files.
const CREATIONS_MAX: usize = 256;
/// Most leases that one operation releases.
const RELEASE_MAX: usize = 512;
/// Inode numbers in one range.
const RANGE: u32 = 256;

/// The progress of a creation.
#[derive(Clone, Debug)]
enum Stage {
    /// Only this client knows of it.
    Unsent,
    Sent,
    Done(Result<(), FsError>),
}

/// A file that this client has created, and whose creation has no answer yet.
pub(in crate::volume) struct Creation {
    op: Op,
    parent: Ino,
    name: Vec<u8>,
    inode: Arc<OpenInode>,
    /// When it was made.
    at: LogTime,
    /// The session that may send it, and the history in which the file is open.
    generation: u64,
    history: u64,
    stage: watch::Sender<Stage>,
    /// Whether all handles of the file are closed, so that the cluster need not hold it open.
    abandoned: AtomicBool,
    all: Arc<Creations>,
}

impl std::fmt::Debug for Creation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Creation({}, {:?})", self.inode.ino, *self.stage.borrow())
    }
}

/// Inode numbers for new files. `of` is the session and the connection for which they are valid.
#[derive(Debug, Default)]
struct Numbers {
    next: u64,
    left: u32,
    of: (u64, u64),
}

/// A file that the cluster does not know of yet.
pub(in crate::volume) struct LocalFile {
    pub inode: Arc<OpenInode>,
    /// The history in which it is open.
    pub history: u64,
    pub attr: Attr,
}

/// All creations of one client.
#[derive(SendSync)]
pub(in crate::volume) struct Creations {
    session: Arc<Session>,
    caches: Arc<CacheObserver>,
    call_timeout: Duration,
    /// Creations without an answer, by inode number. All lie in one zone, because only one stream keeps an order.
    pending: Mutex<BTreeMap<Ino, Arc<Creation>>>,
    /// Those of a zone are locked while a new file gets its inode number and is added to `pending`, which a dead zone can make last.
    numbers: Mutex<BTreeMap<ZoneId, Arc<tokio::sync::Mutex<Numbers>>>>,
    /// Locked while creations are passed to the session, which keeps them in order.
    sending: tokio::sync::Mutex<()>,
    /// Locked while recalled leases are on their way into the session's queue.
    releasing: tokio::sync::Mutex<()>,
    /// Signals that a creation waits to be sent.
    waits: Notify,
}

impl Creation {
    /// Passes the creation to the session, if that was not done before. Later requests of the session come after it.
    pub async fn send(&self) -> Result<(), FsError> {
        if !self.is_unsent() {
            return Ok(());
        }
        self.all.send(Bound::Included(self.inode.ino)).await.map_err(|error| FsError::of_op(error, self.context()))
    }

    fn is_unsent(&self) -> bool {
        matches!(*self.stage.borrow(), Stage::Unsent)
    }

    /// Waits until the cluster has created the file, or returns why it has not.
    pub async fn outcome(&self) -> Result<(), FsError> {
        self.send().await?;
        let mut stage = self.stage.subscribe();
        let done = stage.wait_for(|stage| matches!(stage, Stage::Done(_)));
        match while_awake(self.all.call_timeout, done).await {
            Some(Ok(stage)) => match &*stage {
                Stage::Done(done) => done.clone(),
                _ => unreachable!("`wait_for` returns at this stage only"),
            },
            _ => Err(FsError::of_op(OpError::Unknown, self.context())),
        }
    }

    /// Records that all handles of the file are closed.
    pub fn abandon(&self) {
        self.abandoned.store(true, Ordering::Release);
        // The answer may have arrived before `abandoned` was set.
        if matches!(*self.stage.borrow(), Stage::Done(Ok(()))) {
            self.all.session.closed(self.inode.ino, self.history);
        }
    }

    /// The directory and the name.
    pub fn parent_and_name(&self) -> (Ino, Vec<u8>) {
        (self.parent, self.name.clone())
    }

    fn is(&self, parent: Ino, name: &[u8]) -> bool {
        self.parent == parent && self.name == name
    }

    fn context(&self) -> String {
        format!("make {} in {}", farshore_types::name::quoted(&self.name), self.parent)
    }
}

impl Creations {
    pub fn new(session: Arc<Session>, caches: Arc<CacheObserver>, call_timeout: Duration) -> Arc<Creations> {
        let (pending, numbers, sending, releasing, waits) = Default::default();
        Arc::new(Creations { session, caches, call_timeout, pending, numbers, sending, releasing, waits })
    }

    fn zone_of(&self, ino: Ino) -> ZoneId {
        self.session.zone_of(ino.0)
    }

    fn pending(&self) -> MutexGuard<'_, BTreeMap<Ino, Arc<Creation>>> {
        self.pending.locked()
    }

    fn numbers_of(&self, zone: ZoneId) -> Arc<tokio::sync::Mutex<Numbers>> {
        self.numbers.locked().entry(zone).or_default().clone()
    }

    /// Whether this client may create a file of this name before the cluster knows of it. Returns the file's group.
    fn may_create(&self, parent: Ino, name: &[u8], gid: u32) -> Option<u32> {
        if name.len() > MAX_NAME {
            return None;
        }
        self.caches.metadata.may_create_locally(parent, name, gid, cache_time(&self.session, parent))
    }

    /// Creates a file that the cluster does not know of yet, and opens its inode with `enter`. Returns `None` if the
    /// cluster must create the file.
    pub async fn create(
        self: &Arc<Self>,
        parent: Ino,
        name: &[u8],
        (mode, uid, gid): (u16, u32, u32),
        enter: impl FnOnce(Ino) -> Arc<OpenInode>,
    ) -> Option<LocalFile> {
        self.may_create(parent, name, gid)?;
        let session = self.session.in_zone(self.zone_of(parent));
        let mut numbers = self.numbers_of(session.zone()).lock_owned().await;
        let of = (session.generation(), session.connections());
        if numbers.left == 0 || numbers.of != of {
            // Checks again before it asks for numbers, since the wait for the lock may have been long.
            self.may_create(parent, name, gid)?;
            let taken = self.take_numbers(&session, of).await;
            *numbers =
                taken.inspect_err(|error| tracing::debug!("no inode numbers, so the cluster creates new files: {error}")).ok()?;
        }
        // The lease may have been recalled meanwhile. Checks it while `pending` is locked, so that a later recall finds
        // the new file there.
        let mut pending = self.pending();
        let is_in_order = pending.keys().next().is_none_or(|other| self.zone_of(*other) == session.zone());
        let group = self.may_create(parent, name, gid).filter(|_| is_in_order && pending.len() < CREATIONS_MAX)?;
        let ino = Ino(numbers.next);
        let at = self.session.now();
        let btime = Some(Timestamp::from_log_time(at));
        let attr = Attr { btime, ..new_file(ino, (mode, uid, group), at) };
        if !self.caches.metadata.begin_local_create(parent, name, &attr) {
            return None;
        }
        (numbers.next, numbers.left) = (numbers.next + 1, numbers.left - 1);
        let (node, name) = (NewNode::File, name.to_vec());
        let op = Op::MakeAs { parent, name: name.clone(), node, mode, uid, gid, ino: Some(ino), lease: false };
        let (inode, generation, history) = (enter(ino), of.0, self.session.history());
        let (stage, abandoned) = (watch::Sender::new(Stage::Unsent), AtomicBool::new(false));
        let all = self.clone();
        let of = inode.clone();
        let creation = Arc::new(Creation { op, parent, name, inode: of, at, generation, history, stage, abandoned, all });
        self.caches.metadata.created_locally(&attr);
        inode.begin_creation(creation.clone());
        pending.insert(ino, creation);
        if !self.session.holds_timers() {
            self.waits.notify_one();
        }
        Some(LocalFile { inode, history, attr })
    }

    /// Gets a new range of inode numbers. It makes the earlier numbers void, so creations that use them are sent first.
    async fn take_numbers(self: &Arc<Self>, session: &Session, of: (u64, u64)) -> Result<Numbers, OpError> {
        self.send_in(session.zone()).await?;
        match session.call(Op::AllocInos { count: RANGE }).await?.0 {
            Reply::Inos { first, count } => Ok(Numbers { next: first.0, left: count, of }),
            other => {
                tracing::warn!("unexpected answer to a request for inode numbers: {other:?}");
                Err(OpError::Refused(ErrorKind::Io))
            }
        }
    }

    /// A number for an inode that the caller makes itself. It keeps the guard until then, because a later number would make this one void.
    pub async fn number_in(self: &Arc<Self>, zone: ZoneId) -> Result<(Ino, impl Send), OpError> {
        let (mut numbers, session) = (self.numbers_of(zone).lock_owned().await, self.session.in_zone(zone));
        *numbers = Numbers::default();
        let taken = self.take_numbers(&session, (session.generation(), session.connections())).await?;
        Ok((Ino(taken.next), numbers))
    }

    /// Passes all creations to the session. Later requests of the session come after them.
    pub async fn send_all(self: &Arc<Self>) -> Result<(), OpError> {
        if self.pending().is_empty() { Ok(()) } else { self.send(Bound::Unbounded).await }
    }

    /// The same for the creations of one zone. No change waits for those of another, which may be down.
    pub async fn send_in(self: &Arc<Self>, zone: ZoneId) -> Result<(), OpError> {
        let has_any = self.pending().keys().next().is_some_and(|ino| self.zone_of(*ino) == zone);
        if has_any { self.send(Bound::Unbounded).await } else { Ok(()) }
    }

    async fn send(self: &Arc<Self>, last: Bound<Ino>) -> Result<(), OpError> {
        let _guard = self.sending.lock().await;
        let up_to: Vec<_> = self.pending().range((Bound::Unbounded, last)).map(|(_, creation)| creation.clone()).collect();
        for creation in up_to.into_iter().filter(|creation| creation.is_unsent()) {
            if creation.generation != self.session.generation() {
                self.complete(&creation, Err(FsError::of_op(OpError::SessionLost, creation.context())));
                continue;
            }
            let answer = self.session.begin(creation.op.clone(), (true, Some(creation.at)), creation.generation).await?;
            creation.stage.send_replace(Stage::Sent);
            tokio::spawn(self.clone().await_answer(creation, answer));
        }
        Ok(())
    }

    async fn await_answer(self: Arc<Self>, creation: Arc<Creation>, answer: oneshot::Receiver<Result<Done, OpError>>) {
        let done = match answer.await.unwrap_or(Err(OpError::Closed)) {
            Ok(Done { reply: Reply::Attr(attr), index, opened }) => {
                self.caches.metadata.end_local_create(creation.parent, &attr, index, cache_time(&self.session, attr.ino));
                self.opened(&creation, opened).await;
                Ok(())
            }
            Ok(Done { reply, .. }) => {
                Err(FsError::refused(ErrorKind::Io, format!("{}: unexpected answer {reply:?}", creation.context())))
            }
            Err(error) => Err(FsError::of_op(error, creation.context())),
        };
        self.complete(&creation, done);
    }

    /// Makes the cluster hold the file open, unless all its handles are closed.
    async fn opened(&self, creation: &Creation, opened: Option<u64>) {
        let ino = creation.inode.ino;
        let history = match opened {
            Some(history) => history,
            None => {
                let history = self.session.count_open(ino);
                if let Err(error) = self.session.query(Query::Open { ino }).await {
                    tracing::debug!(%ino, "the cluster does not hold a new file open: {error}");
                }
                history
            }
        };
        if creation.abandoned.load(Ordering::Acquire) {
            self.session.closed(ino, history);
        }
    }

    fn complete(&self, creation: &Creation, done: Result<(), FsError>) {
        if let Err(error) = &done {
            tracing::warn!(ino = %creation.inode.ino, "the cluster could not create a file that a program has open: {error}");
            self.caches.metadata.fail_local_create(creation.parent, creation.inode.ino);
        }
        self.pending().remove(&creation.inode.ino);
        creation.inode.end_creation(done.clone());
        creation.stage.send_replace(Stage::Done(done));
    }

    /// Waits for the creations on which the answer to `query` depends. Ignores their errors, which the close of each
    /// file returns.
    pub async fn wait_for_query(self: &Arc<Self>, query: &Query) {
        let concerns = |creation: &Creation| match query {
            Query::Lookup { parent, name } => creation.is(*parent, name),
            Query::ReadDir { ino, .. } => creation.parent == *ino,
            Query::GetAttr { ino } | Query::Parent { ino } => creation.inode.ino == *ino || creation.parent == *ino,
            Query::Open { ino }
            | Query::Slices { ino, .. }
            | Query::DoubtfulSlices { ino, .. }
            | Query::PathOf { ino }
            | Query::ReadLink { ino }
            | Query::Xattrs { ino } => creation.inode.ino == *ino,
            Query::Seek { ino, .. } | Query::TestLock { ino, .. } | Query::Usage { ino } => creation.inode.ino == *ino,
            Query::Close { .. } | Query::StatFs | Query::NextMerge | Query::Sources { .. } | Query::Endangered { .. } => false,
        };
        let _ = self.wait_where(concerns).await;
    }

    /// Waits for the creation of files that `op` removes, renames, links or replaces. Fails if one could not be
    /// created, since its name may then belong to another client's file.
    pub async fn wait_for_names(self: &Arc<Self>, op: &Op) -> Result<(), FsError> {
        match op {
            Op::Unlink { .. } | Op::UnlinkInode { .. } | Op::UnlinkVersion { .. } | Op::Rename { .. } => {
                let names = op.names();
                self.wait_where(|creation| names.iter().any(|(parent, name)| creation.is(*parent, name))).await
            }
            Op::Link { ino, .. } => self.wait_where(|creation| creation.inode.ino == *ino).await,
            _ => Ok(()),
        }
    }

    /// Waits for all creations in a directory.
    pub async fn wait_in(self: &Arc<Self>, dir: Ino) -> Result<(), FsError> {
        self.wait_where(|creation| creation.parent == dir).await
    }

    /// Waits for all creations in the zones that `op` changes.
    pub async fn wait_in_zones_of(self: &Arc<Self>, op: &Op) -> Result<(), FsError> {
        self.wait_where(|creation| op.subjects().any(|ino| self.zone_of(ino) == self.zone_of(creation.parent))).await
    }

    /// Waits for all current creations.
    pub async fn wait_all(self: &Arc<Self>) -> Result<(), FsError> {
        self.wait_where(|_| true).await
    }

    async fn wait_where(self: &Arc<Self>, which: impl Fn(&Creation) -> bool) -> Result<(), FsError> {
        let all: Vec<_> = self.pending().values().filter(|creation| which(creation)).cloned().collect();
        futures::future::join_all(all.iter().map(|creation| creation.outcome())).await.into_iter().collect()
    }

    /// Sends creations that have waited long enough, and releases recalled leases, until `stop` is true.
    pub async fn run(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        let mut due: Option<Instant> = None;
        loop {
            let at = due.unwrap_or_else(Instant::now);
            tokio::select! {
                () = async { drop(stop.wait_for(|stop| *stop).await) } => break,
                () = self.waits.notified(), if due.is_none() => due = Some(Instant::now() + UNSENT_MAX),
                () = tokio::time::sleep_until(at), if due.is_some() => {
                    // If the session's queue is full, tries again later.
                    due = self.release_leases().await.is_err().then(|| Instant::now() + UNSENT_MAX);
                }
                () = self.caches.metadata.recalled.notified() => {
                    if self.release_leases().await.is_err() {
                        due.get_or_insert_with(|| Instant::now() + UNSENT_MAX);
                    }
                }
            }
        }
        // If the volume was not shut down, some creations may be unsent. Nothing will send them now, so they fail.
        let left: Vec<_> = self.pending().values().cloned().collect();
        for creation in left.into_iter().filter(|creation| creation.is_unsent()) {
            self.complete(&creation, Err(FsError::of_op(OpError::Closed, creation.context())));
        }
    }

    /// Sends all creations, and then the release of the recalled leases. The client creates nothing more under a lease
    /// once it is in this list. Does not wait for the answers, so that the next recall is handled at once.
    async fn release_leases(self: &Arc<Self>) -> Result<(), OpError> {
        let _releasing = self.releasing.lock().await;
        let generation = self.session.generation();
        let mut dirs = self.caches.metadata.take_recalled(cache_time(&self.session, Ino::ROOT));
        dirs.sort_by_cached_key(|dir| self.zone_of(*dir));
        let mut sent = 0;
        let done = async {
            self.send_all().await?;
            let of_zones = dirs.chunk_by(|one, other| self.zone_of(*one) == self.zone_of(*other));
            let batches: Vec<&[Ino]> = of_zones.flat_map(|dirs| dirs.chunks(RELEASE_MAX)).collect();
            for dirs in batches {
                let session = self.session.in_zone(self.zone_of(dirs[0]));
                let answer = session.begin(Op::ReleaseLeases { dirs: dirs.to_vec() }, (false, None), generation).await?;
                tokio::spawn(answer);
                sent += dirs.len();
            }
            Ok(())
        }
        .await;
        self.caches.metadata.put_back(&dirs[sent..]);
        done
    }

    /// Returns when the releases of all leases are in the session's queue.
    #[cfg(feature = "fuse")]
    pub async fn release_all_leases(self: &Arc<Self>) -> Result<(), OpError> {
        self.caches.metadata.recall_all();
        self.release_leases().await
    }
}

/// The attributes that the cluster will give the file, but with a version below all others.
fn new_file(ino: Ino, (mode, uid, gid): (u16, u32, u32), at: LogTime) -> Attr {
    let time = Timestamp::from_log_time(at);
    let (kind, nlink, size, rdev) = (NodeKind::File, 1, 0, 0);
    let (atime, mtime, ctime, version) = (time, time, time, LogIndex(0));
    Attr {
        ino,
        kind,
        mode,
        uid,
        gid,
        nlink,
        size,
        holes: 0,
        rdev,
        atime,
        mtime,
        ctime,
        version,
        flags: Default::default(),
        btime: None,
    }
}
