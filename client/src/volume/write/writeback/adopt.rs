//! What all journals of a client share, and the adoption of those that other processes have left. Every client that writes adopts them,
//! with or without write-back of its own. The cluster knows each journal's last applied record, and fences its former owner (law 10).

use super::Direct;
use super::journal::{Journal, blocking};
use super::rules::WriteBackState;
use super::uploads::{READERS_MAX, UPLOAD_BYTES_MAX};
use crate::config::ClientConfig;
use crate::error::FsError;
use crate::invalidation::Invalidation;
use crate::session::{Observer, OpError, Session, while_awake};
use crate::volume::observer::CacheObserver;
use crate::volume::table::{OpenInode, OpenInodes};
use crate::volume::write::buffer::Uploads;
use crate::volume::write::staging::{Directory, Segments, journals_root};
use crate::volume::{Recovered, Volume};
use farshore_macros::{SendSync, boxed};
use farshore_types::zone::ZoneId;
use farshore_types::{Change, Ino, JournalAction, KeptBack, Locked, Op, Reply, Uuid};
use farshore_wire::boot_us;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// Interval between searches for the journals of clients that have ended.
const SCAN_EVERY: Duration = Duration::from_secs(60);
/// Interval between checks for a failover, which may have undone the end of a journal.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// Most closed journals that are remembered. If a failover goes back to an older one, an operator must dismiss it.
const CLOSED_MAX: usize = 32;

/// A journal that this client has closed, and the volume's failovers before that.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Closed {
    pub id: Uuid,
    pub zone: ZoneId,
    pub claim: u64,
    pub failovers: u32,
}

#[derive(SendSync)]
pub(in crate::volume) struct Journals {
    pub(super) session: Arc<Session>,
    pub(super) uploads: Arc<Uploads>,
    pub(super) caches: Arc<CacheObserver>,
    /// Weak, because the open inodes hold this.
    open: Weak<OpenInodes>,
    pub(super) block_size: u32,
    pub(super) call_timeout: Duration,
    pub(super) stalled_after: Duration,
    /// One permit for each byte that is read from a journal for an upload.
    pub(super) upload_memory: Semaphore,
    /// One permit for each thread that reads them.
    pub(super) readers: Semaphore,
    running: Mutex<Vec<Weak<Journal>>>,
    /// What those journals have that this client will adopt when the cluster answers.
    waiting: Mutex<BTreeMap<Uuid, KeptBack>>,
    closed: Mutex<VecDeque<Closed>>,
}

impl Journals {
    pub fn new(
        (config, block_size): (&ClientConfig, u32),
        session: Arc<Session>,
        uploads: Arc<Uploads>,
        caches: Arc<CacheObserver>,
        open: &Arc<OpenInodes>,
    ) -> Arc<Journals> {
        let (open, call_timeout, stalled_after) = (Arc::downgrade(open), config.call_timeout, config.stalled_after);
        let (upload_memory, (running, waiting, closed)) = (Semaphore::new(UPLOAD_BYTES_MAX as usize), Default::default());
        Arc::new(Journals {
            session,
            uploads,
            caches,
            open,
            block_size,
            call_timeout,
            stalled_after,
            upload_memory,
            readers: Semaphore::new(READERS_MAX),
            running,
            waiting,
            closed,
        })
    }

    pub(super) fn add(&self, journal: &Arc<Journal>) {
        let mut running = self.running.locked();
        running.retain(|journal| journal.strong_count() > 0);
        running.push(Arc::downgrade(journal));
    }

    pub(super) fn open_inode(&self, ino: Ino) -> Option<Arc<OpenInode>> {
        self.open.upgrade()?.get(ino)
    }

    pub(super) fn is_open(&self, ino: Ino) -> bool {
        self.open_inode(ino).is_some()
    }

    /// Prepares a new name in the root for the conflict directory of this journal. The client's own journal, if it is another one, must
    /// give the root's lease back: it would not show the name, and the cluster would refuse its next change there.
    pub(super) async fn leave_root(&self, rescued: Uuid) -> Result<Option<Direct>, FsError> {
        let writeback = self.open.upgrade().and_then(|open| open.writeback.get().cloned());
        let Some(writeback) = writeback.filter(|own| own.current().is_none_or(|journal| journal.id != rescued)) else {
            return Ok(None);
        };
        writeback.direct(vec![Ino::ROOT]).await.map(Some)
    }

    /// Whether the client has lost an exclusive lock (law 33).
    pub(super) fn is_fenced(&self) -> bool {
        self.caches.is_fenced()
    }

    pub(super) fn remember(&self, journal: Closed) {
        let mut closed = self.closed.locked();
        closed.truncate(CLOSED_MAX - 1);
        closed.push_front(journal);
    }

    /// Removes a journal and its leases from the cluster. Without `adopt` that is refused if the journal has another claim.
    async fn close(&self, zone: ZoneId, journal: Uuid, claim: u64, adopt: bool) -> Result<(), OpError> {
        let session = self.session_in(zone);
        loop {
            // A `Close` by a session that does not own the journal would do nothing.
            let generation = self.session.generation();
            let action = JournalAction::Open { claim, adopt, directory: String::new() };
            session.call(Op::Journal { journal, action }).await?;
            let (reply, _) = session.call(Op::Journal { journal, action: JournalAction::Close }).await?;
            if reply == Reply::Done && generation == self.session.generation() {
                return Ok(());
            }
        }
    }

    /// Closes the journals again that were closed before a failover. The volume may be back at a moment when one of them was open, and
    /// would report its client as lost.
    async fn close_again(&self) {
        let failovers = self.session.failovers();
        let doubtful: Vec<Closed> = self.closed.locked().iter().filter(|it| it.failovers != failovers).copied().collect();
        for journal in doubtful {
            if !matches!(self.close(journal.zone, journal.id, journal.claim, false).await, Ok(()) | Err(OpError::Refused(_))) {
                return;
            }
            self.closed.locked().iter_mut().filter(|it| **it == journal).for_each(|it| it.failovers = failovers);
        }
    }

    /// Commits or saves the records of a journal, and adds the outcome to `all`. If this gives up waiting, the work goes on.
    async fn adopt(self: &Arc<Self>, directory: Directory, all: &mut Recovered) -> Result<(), FsError> {
        let block_size = self.block_size;
        let context = format!("adopt the journal {}", directory.path.display());
        let read = blocking(move || {
            let place = (directory.id, directory.path.clone(), directory.zone()?);
            let (segments, found) = Segments::read(directory, block_size)?;
            let damaged = segments.damaged()?;
            Ok((!segments.has_only_damage()?).then_some((place, segments, found, damaged)))
        });
        let Some((place, segments, found, mut damaged)) =
            read.await.map_err(|error| FsError::io(format!("{context}: {error}")))?
        else {
            return Ok(());
        };
        let (mut records, mut stored) = (Vec::new(), BTreeMap::new());
        for (record, data) in found {
            stored.extend((record.bytes() > 0).then_some((record.sequence, data)));
            records.push(record);
        }
        let missing = segments.missing();
        let journal = Journal::new(self, place, segments, (WriteBackState::adopted(records, boot_us()), stored));
        let opened = while_awake(self.stalled_after, journal.open(true, journal.generation)).await;
        let opened = opened.unwrap_or(Err(OpError::Unknown));
        match opened {
            Ok(_) | Err(OpError::Refused(_)) => self.waiting.locked().remove(&journal.id),
            Err(_) => self.waiting.locked().insert(journal.id, journal.state().kept()),
        };
        let applied = opened.map_err(|error| match error {
            OpError::Refused(farshore_types::ErrorKind::Denied) => {
                FsError::of_op(error, format!("{context}, which needs a read-write token for the same directory as its writer's"))
            }
            _ => FsError::of_op(error, context),
        })?;
        if damaged.is_empty() && missing > Some(applied) {
            damaged.push(journal.path.clone());
        }
        if !damaged.is_empty() {
            journal.unreadable.get_or_init(|| damaged);
        }
        journal.forget(applied, |state| state.applied(applied, boot_us()));
        let (files, bytes) = written(&journal.state());
        journal.start();
        let finished = journal.finished(self.stalled_after).await;
        // The cluster sends a session no invalidations for its own changes.
        self.caches.invalidated(vec![Invalidation::Reset]);
        finished?;
        match journal.conflict.get() {
            Some(conflict) => all.conflicts.push(conflict.directory.clone()),
            None => (all.files, all.bytes) = (all.files + files, all.bytes + bytes),
        }
        Ok(())
    }

    /// Adopts the journals below `root` whose clients have ended. Returns the first error after it has tried all.
    async fn adopt_abandoned(self: &Arc<Self>, root: PathBuf) -> Result<Recovered, FsError> {
        let (mut all, mut done) = (Recovered::default(), Ok(()));
        let (key, top) = (self.uploads.disk_key()?, self.session.grant().root);
        for directory in blocking(move || Directory::take_abandoned(&root, key, top)).await.map_err(unreadable)? {
            done = done.and(self.adopt(directory, &mut all).await);
        }
        done.map(|()| all)
    }
}

/// The number of files that the records make or write, and the bytes of their data.
fn written(state: &WriteBackState) -> (u64, u64) {
    let files = state.records().filter_map(|record| match &record.change {
        Change::Make { ino, node: farshore_types::NewNode::File, .. } | Change::Write { ino, .. } => Some(*ino),
        _ => None,
    });
    (files.collect::<BTreeSet<Ino>>().len() as u64, state.kept().bytes)
}

fn unreadable(error: io::Error) -> FsError {
    FsError::io(format!("the directory of journals: {error}"))
}

/// Adopts the abandoned journals below these roots, and logs the outcome.
pub(in crate::volume) async fn adopt_all(journals: &Arc<Journals>, roots: &[PathBuf]) {
    for root in roots {
        match journals.adopt_abandoned(root.clone()).await {
            Ok(Recovered { files: 0, .. }) => {}
            Ok(Recovered { files, bytes, .. }) => {
                tracing::info!(
                    "{bytes} bytes of {} from an earlier journal are committed now",
                    farshore_types::counted(files, "file")
                )
            }
            Err(error) => tracing::warn!("an earlier journal could not be committed yet: {error}"),
        }
    }
}

/// Repeats [`adopt_all`] and [`Journals::close_again`] from time to time, until `stop` is true or the volume is gone.
pub(in crate::volume) async fn adopt_later(journals: Arc<Journals>, roots: Vec<PathBuf>, mut stop: watch::Receiver<bool>) {
    let scan = async {
        loop {
            tokio::time::sleep(SCAN_EVERY).await;
            adopt_all(&journals, &roots).await;
        }
    };
    // This gets some time to finish, because a journal that it has opened would stay listed.
    let mut stopped = stop.clone();
    let close = async {
        while tokio::time::timeout(CHECK_EVERY, stopped.wait_for(|stop| *stop)).await.is_err() {
            journals.close_again().await;
        }
    };
    let patience = async {
        drop(stop.wait_for(|stop| *stop).await);
        tokio::time::sleep(CHECK_EVERY).await;
    };
    tokio::select! {
        () = close => {}
        () = patience => {}
        () = scan => {}
    }
}

#[doc(hidden)]
impl Volume {
    /// What this client has acknowledged to programs and not committed yet, with the journals that it has adopted.
    pub fn kept_back(&self) -> KeptBack {
        let running: Vec<Arc<Journal>> = self.journals.running.locked().iter().filter_map(Weak::upgrade).collect();
        let waiting: Vec<KeptBack> = self.journals.waiting.locked().values().copied().collect();
        running.iter().map(|journal| journal.state().kept()).chain(waiting).fold(KeptBack::default(), |all, one| KeptBack {
            changes: all.changes + one.changes,
            bytes: all.bytes + one.bytes,
            oldest: all.oldest.into_iter().chain(one.oldest).min(),
        })
    }

    /// Commits the journals that clients which have ended have left below `directory`, which was their cache directory.
    #[boxed]
    pub async fn upload_journals(&self, directory: &Path) -> Result<Recovered, FsError> {
        self.writable(|| "upload journals".to_owned())?;
        self.journals.adopt_abandoned(journals_root(directory, self.record.uuid)).await
    }

    /// As [`Volume::upload_journals`] for one journal, even if its directory is locked, as it stays when a host hangs. If its client still
    /// runs, that is fenced, and saves what it has not seen committed in a conflict directory.
    #[boxed]
    pub async fn adopt_journal(&self, directory: &Path, journal: Uuid) -> Result<Recovered, FsError> {
        self.writable(|| format!("adopt the journal {journal}"))?;
        let (root, mut all) = (journals_root(directory, self.record.uuid), Recovered::default());
        let key = self.uploads.disk_key()?;
        let directory = blocking(move || Directory::seize(&root, journal, key)).await.map_err(unreadable)?;
        self.journals.adopt(directory, &mut all).await.map(|()| all)
    }

    /// Removes a journal and its leases from the cluster, because its disk is gone. If the disk is found later, all its records go to a
    /// conflict directory.
    #[boxed]
    pub async fn dismiss_journal(&self, journal: Uuid) -> Result<(), FsError> {
        for zone in (0..self.zone_count()).map(ZoneId) {
            let closed = self.journals.close(zone, journal, rand::random(), true).await;
            closed.map_err(|error| FsError::of_op(error, format!("dismiss the journal {journal}")))?;
        }
        Ok(())
    }
}
