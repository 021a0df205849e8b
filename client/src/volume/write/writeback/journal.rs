//! One journal of a running client: its state, its files, and the calls that wait for it.

use super::Journals;
use super::ahead::Cursors;
use super::rules::{Plan, Record, WriteBackOptions, WriteBackState};
use crate::error::{FsError, FsErrorKind};
use crate::session::OpError;
use crate::session::streams::Consistency;
use crate::volume::write::staging::{Directory, Segments, Stored};
use bytes::Bytes;
use farshore_macros::SendSync;
use farshore_types::zone::ZoneId;
use farshore_types::{JournalAction, Locked, LogTime, MAX_STAGED_TEXT, Op, Reply, Uuid};
use farshore_wire::boot_us;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Interval of the journal's periodic work, such as making its files durable.
pub(super) const TICK: Duration = Duration::from_millis(250);
/// How long the primary must be silent before [`Journal::reads_on`].
const READS_ON_AFTER: Duration = Duration::from_secs(1);
/// A record with at most this many bytes of data is written by the thread that has the call, which saves two thread switches.
const INLINE_BYTES_MAX: usize = 128 << 10;

/// The result of an attempt to keep an operation back.
pub(super) enum Attempt {
    Kept(Reply),
    /// Any plan but [`Plan::Keep`].
    Planned(Plan),
    /// The disk did not take the record.
    Failed(io::Error),
}

/// What became of the records after the cluster had refused one.
pub(super) struct Conflict {
    pub reason: String,
    /// The sequence of the first record that was not applied.
    pub first: u64,
    /// The path of the conflict directory.
    pub directory: String,
}

#[derive(SendSync)]
pub(super) struct Journal {
    pub id: Uuid,
    pub path: PathBuf,
    pub zone: ZoneId,
    pub journals: Arc<Journals>,
    /// Tells this process from other owners of the journal.
    pub claim: u64,
    /// The session and the number of failovers with which the journal began here. Its leases are trusted in no other.
    pub generation: u64,
    failovers: u32,
    /// Locked from a plan until its record is kept, and whenever leases are chosen for a release. It is locked before `state`.
    segments: Mutex<Segments>,
    state: Mutex<WriteBackState>,
    /// The place of the data of each write that is not applied. It is locked after `state`, if both are.
    pub stored: Mutex<BTreeMap<u64, Stored>>,
    /// Wakes the calls that wait for the state to change.
    changed: Notify,
    /// Wake the tasks that commit records, and that release leases.
    pub to_commit: Notify,
    pub to_release: Notify,
    pub cursors: Cursors,
    /// Locked during a request for inode numbers.
    pub numbering: tokio::sync::Mutex<()>,
    /// Why the last attempt to commit has failed.
    pub failure: Mutex<Option<String>>,
    pub conflict: Arc<OnceLock<Conflict>>,
    /// Whether the disk has failed, so that the journal's files must stay.
    pub has_lost_disk: AtomicBool,
    /// The segments that could not be read to their ends when the journal was adopted, or its directory if some are missing.
    pub unreadable: OnceLock<Vec<PathBuf>>,
    has_warned: AtomicBool,
    is_gone: AtomicBool,
}

/// Runs blocking work on another thread.
pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(io::Error::other(error)))
}

impl Journal {
    /// `stored` has the place of the data of each write in `state`.
    pub fn new(
        journals: &Arc<Journals>,
        (id, path, zone): (Uuid, PathBuf, ZoneId),
        segments: Segments,
        (state, stored): (WriteBackState, BTreeMap<u64, Stored>),
    ) -> Arc<Journal> {
        let (changed, to_commit, to_release, numbering, failure, conflict, has_lost_disk, unreadable, has_warned, is_gone) =
            Default::default();
        Arc::new(Journal {
            id,
            path,
            zone,
            journals: journals.clone(),
            claim: rand::random(),
            generation: journals.session.generation(),
            failovers: journals.session.failovers(),
            segments: Mutex::new(segments),
            state: Mutex::new(state),
            stored: Mutex::new(stored),
            changed,
            to_commit,
            to_release,
            cursors: Cursors::default(),
            numbering,
            failure,
            conflict,
            has_lost_disk,
            unreadable,
            has_warned,
            is_gone,
        })
    }

    /// Makes a new journal below `root`: first its directory, so that whatever the cluster has of it can be found and ended.
    pub async fn begin(
        journals: &Arc<Journals>,
        root: PathBuf,
        zone: ZoneId,
        options: WriteBackOptions,
    ) -> Result<Arc<Journal>, FsError> {
        let (id, shown) = (Uuid(rand::random()), root.display().to_string());
        let (key, top) = (journals.uploads.disk_key()?, journals.session.grant().root);
        let directory = blocking(move || Directory::create(&root, id, key, top)?.in_zone(zone)).await;
        let directory = directory.map_err(|error| FsError::io(format!("make a directory in {shown}: {error}")))?;
        let (place, state) = ((id, directory.path.clone(), zone), WriteBackState::new(options, boot_us()));
        let journal = Journal::new(journals, place, Segments::new(directory), (state, BTreeMap::new()));
        // `join` polls the first request first, and the session keeps their order.
        let (opened, _) = futures::future::join(journal.open(false, journal.generation), journal.take_numbers()).await;
        if let Err(error) = opened {
            if matches!(error, OpError::Refused(_)) {
                // The next search for abandoned journals removes the directory if this cannot.
                let _ = journal.exclusively(false, |_, segments| segments.discard()).await;
            }
            return Err(FsError::of_op(error, "open a journal"));
        }
        journal.start();
        Ok(journal)
    }

    /// Starts the journal's task. It ends when the journal is finished, or the volume is shut down.
    pub fn start(self: &Arc<Self>) {
        self.journals.add(self);
        let journal = self.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = journal.drain() => {}
                () = journal.release_leases() => {}
                () = journal.report() => {}
                () = journal.tend() => {}
            }
            journal.is_gone.store(true, Ordering::Release);
            journal.changed.notify_waiters();
        });
    }

    pub fn is_gone(&self) -> bool {
        self.is_gone.load(Ordering::Acquire)
    }

    pub fn state(&self) -> MutexGuard<'_, WriteBackState> {
        self.state.locked()
    }

    /// Changes the state, and wakes all who wait for that.
    pub fn change<T>(&self, change: impl FnOnce(&mut WriteBackState) -> T) -> T {
        let mut state = self.state();
        let result = change(&mut state);
        let (has_recalled, is_urgent) = (state.has_recalled(), state.is_ending() || state.is_awaited(0..=u64::MAX));
        drop(state);
        if has_recalled {
            self.to_release.notify_one();
        }
        if is_urgent {
            self.to_commit.notify_one();
        }
        self.changed.notify_waiters();
        result
    }

    /// Ends the journal if its leases may be out of force (law 11).
    pub fn check_session(&self) {
        let session = self.session();
        if (session.generation(), session.failovers()) != (self.generation, self.failovers) || session.is_cut_off() {
            self.change(WriteBackState::end);
        }
    }

    /// Whether reads must not wait for a lease to go back, because the primary is silent and the client has [`Consistency::Region`].
    pub fn reads_on(&self) -> bool {
        let session = self.session();
        session.silent_for() >= READS_ON_AFTER
            && session.failovers() == self.failovers
            && matches!(session.reading(), Some((Consistency::Region, _)))
    }

    /// Sends a request about this journal in the session of this generation, and waits for its answer however long it takes.
    pub async fn call(&self, action: JournalAction, generation: u64) -> Result<Reply, OpError> {
        let answer = self.session().begin(Op::Journal { journal: self.id, action }, (false, None), generation).await?;
        Ok(answer.await.unwrap_or(Err(OpError::Closed))?.reply)
    }

    /// Makes the session of this generation the journal's owner. Returns the sequence of the last applied record.
    pub async fn open(&self, adopt: bool, generation: u64) -> Result<u64, OpError> {
        let directory = Some(self.path.display().to_string()).filter(|path| path.len() <= MAX_STAGED_TEXT).unwrap_or_default();
        match self.call(JournalAction::Open { claim: self.claim, adopt, directory }, generation).await? {
            Reply::Journal { applied } => Ok(applied),
            Reply::Reserved { applied, room } => {
                self.state().reserved(room);
                Ok(applied)
            }
            _ => Err(OpError::Refused(farshore_types::ErrorKind::Io)),
        }
    }

    /// Runs `work` while no record is being kept. Work that `is_short` runs on this thread if it need not wait.
    pub async fn exclusively<T: Send + 'static>(
        self: &Arc<Self>,
        is_short: bool,
        work: impl FnOnce(&Journal, &mut Segments) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        if is_short && let Ok(mut segments) = self.segments.try_lock() {
            return work(self, &mut segments);
        }
        let journal = self.clone();
        blocking(move || work(&journal, &mut journal.segments.locked())).await
    }

    /// Keeps an operation back if the plan allows it.
    pub async fn append(self: &Arc<Self>, op: Op, at: Option<LogTime>, blocks: Vec<Bytes>) -> Attempt {
        self.check_session();
        let is_short = blocks.iter().map(Bytes::len).sum::<usize>() <= INLINE_BYTES_MAX;
        let work = move |journal: &Journal, segments: &mut Segments| journal.append_to(segments, &op, at, &blocks);
        self.exclusively(is_short, work).await.unwrap_or_else(Attempt::Failed)
    }

    fn append_to(&self, segments: &mut Segments, op: &Op, at: Option<LogTime>, blocks: &[Bytes]) -> io::Result<Attempt> {
        let at = at.unwrap_or_else(|| self.journals.session.now());
        let state = self.state();
        let change = match state.plan(op, at) {
            Plan::Keep(change) if self.may_move_junctions(&state, &change) => return Ok(Attempt::Planned(Plan::Direct)),
            Plan::Keep(change) => change,
            other => return Ok(Attempt::Planned(other)),
        };
        let (loses_name, sequence) = (state.loses_name(&change), state.last_sequence() + 1);
        drop(state);
        if loses_name.is_some_and(|ino| self.journals.is_open(ino)) {
            return Ok(Attempt::Planned(Plan::Direct));
        }
        let record = Record { sequence, at, failovers: self.failovers, change };
        let stored = segments.append(&record, blocks)?;
        if !blocks.is_empty() {
            self.stored.locked().insert(sequence, stored);
        }
        let (mut state, now_us) = (self.state(), boot_us());
        let before = state.batch_due_in(now_us);
        let reply = state.keep(record, now_us);
        // Most records only join a batch, and need not wake another thread.
        if state.batch_due_in(now_us) != before {
            self.to_commit.notify_one();
        }
        Ok(Attempt::Kept(reply))
    }

    /// Logs once that the disk takes no record.
    pub fn cannot_write(&self, error: &io::Error) {
        if !self.has_warned.swap(true, Ordering::AcqRel) {
            let path = self.path.display();
            let fix = if error.raw_os_error() == Some(libc::EIO) { "the journal's disk has failed" } else { "make room there" };
            tracing::warn!("{path} takes no more, so changes are committed before their calls return; {fix}: {error}");
        }
    }

    /// Waits for a condition. Fails when nothing has moved for `patience` (law 27).
    pub async fn wait(&self, patience: Duration, until: impl Fn(&WriteBackState) -> bool) -> Result<(), FsError> {
        let (began, progress) = (Instant::now(), &self.journals.uploads.progress);
        loop {
            let (changed, is_gone) = (self.changed.notified(), self.is_gone());
            if until(&self.state()) {
                return Ok(());
            }
            if is_gone {
                return Err(FsError::new(FsErrorKind::Closed, self.left()));
            }
            if progress.still_since(began) >= patience {
                let reason = progress.reason().or_else(|| self.failure.locked().clone());
                return Err(progress.given_up(format!(
                    "{}: {}",
                    self.left(),
                    reason.as_deref().unwrap_or("the cluster does not answer")
                )));
            }
            let _ = tokio::time::timeout(TICK, changed).await;
        }
    }

    fn left(&self) -> String {
        let changes = farshore_types::counted(self.state().kept().changes, "change");
        format!(
            "the journal {} still has {changes}, which this or the next mount with that directory commits",
            self.path.display()
        )
    }

    /// Waits until all present records are applied. Fails if they went to a conflict directory instead.
    pub async fn commit(&self, patience: Duration) -> Result<(), FsError> {
        let last = self.state().last_sequence();
        self.commit_through(last, patience).await?;
        self.check_conflict()
    }

    /// Lets the records up to this one go out now, and waits until they are applied or saved in a conflict directory.
    pub async fn commit_through(&self, last: u64, patience: Duration) -> Result<(), FsError> {
        self.change(|state| state.hurry(last));
        self.wait(patience, |state| state.is_applied(last)).await
    }

    /// Waits until a journal that is ending is gone.
    pub async fn finished(&self, patience: Duration) -> Result<(), FsError> {
        self.wait(patience, |state| self.is_finished(state)).await
    }

    pub fn is_finished(&self, state: &WriteBackState) -> bool {
        self.is_gone() && state.is_finished()
    }

    pub fn check_conflict(&self) -> Result<(), FsError> {
        Conflict::check(&self.conflict)
    }
}

impl Conflict {
    pub fn check(conflict: &OnceLock<Conflict>) -> Result<(), FsError> {
        conflict.get().map_or(Ok(()), |conflict| Err(conflict.error()))
    }

    pub fn error(&self) -> FsError {
        let Conflict { reason, directory, .. } = self;
        FsError::io(format!(
            "changes that were kept back could not be applied, because {reason}; {directory} lists them, and has what can be read of their data"
        ))
    }
}
