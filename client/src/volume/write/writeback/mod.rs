//! Write-back: keeps changes in a journal on the client's disk, and commits them in the background (decision 0118). This module carries
//! out what [`super::writeback::rules`] decides.
//!
//! A client has one journal at a time. It begins with the first change, and the next one begins only after it is finished. While it is
//! ending, changes wait for it and then go directly to the cluster.
//!
//! `calls` has the places at which the volume's operations meet the journal. `journal` is one journal, `uploads` and `drain` commit its
//! records, `upkeep` has its other tasks, `ahead` guesses its next leases, and `rescue` makes its conflict directory. `adopt`
//! finishes the journals that other processes have left. `zones` moves the journal between zones.

mod adopt;
mod ahead;
mod calls;
mod drain;
mod journal;
mod rescue;
pub mod rules;
mod through;
mod unapplied;
mod upkeep;
mod uploads;
mod zones;

pub(in crate::volume) use adopt::{Journals, adopt_all, adopt_later};
pub(in crate::volume) use calls::Way;

use super::writeback::rules::{Plan, WriteBackOptions, WriteBackState};
use crate::error::FsError;
use crate::invalidation::Invalidation;
use crate::session::while_awake;
use bytes::Bytes;
use farshore_macros::SendSync;
use farshore_types::quota::WHOLE_JOURNAL;
use farshore_types::zone::ZoneId;
use farshore_types::{Attr, Ino, Locked, LogTime, NodeKind, Op, Outcome, Uuid};
use farshore_wire::boot_us;
use journal::{Attempt, Conflict, Journal};
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;
use through::{Explanations, Unleased};
use tokio::time::Instant;

/// How long the client asks for no lease on an inode after it had to give one back, or got none.
const AVOID_FOR: Duration = Duration::from_secs(2);
/// The same for a directory that has too many names for a lease.
const AVOID_LARGE_FOR: Duration = Duration::from_secs(60);
/// If the cluster recalls two journals within this time, another writer is trying to get their reserved room. The client then asks for no lease
/// for as long. This outlasts [`Session::RECALL_PAUSES`].
const YIELD_FOR: Duration = Duration::from_secs(3);
/// Most inodes that are avoided. At this bound all are forgotten.
const AVOIDED_MAX: usize = 4096;
/// Most plans for one operation. A rename may need four leases, a quota all of them again, and a full disk one more attempt.
const PLANS_MAX: usize = 12;
/// How much of the disk cache makes room at least when the journal's disk is full, in bytes.
const FREED_MIN: u64 = 64 << 20;

/// The inodes for which the client must not ask for a lease now.
#[derive(Default)]
struct Barred {
    /// How many operations on each go directly to the cluster. The answer to a lease might lack them.
    direct: HashMap<Ino, usize>,
    /// [`WHOLE_JOURNAL`] stands for all inodes.
    avoided: HashMap<Ino, Instant>,
    /// The journal that the cluster has last recalled, and when.
    recalled: Option<(Uuid, Instant)>,
}

#[derive(SendSync)]
pub(in crate::volume) struct WriteBack {
    journals: Arc<Journals>,
    root: PathBuf,
    options: WriteBackOptions,
    /// The journal's task keeps it alive.
    current: Mutex<Weak<Journal>>,
    /// That of the first journal that has had a conflict, or else that of the last one.
    conflict: Mutex<Arc<OnceLock<Conflict>>>,
    /// Locked while a journal begins.
    beginning: tokio::sync::Mutex<()>,
    /// Locked before a journal's state, if both are.
    barred: Mutex<Barred>,
    explanations: Explanations,
    series: Mutex<zones::Series>,
}

/// An operation that goes directly to the cluster. Its inodes get no lease while this exists.
pub(in crate::volume) struct Direct {
    writeback: Arc<WriteBack>,
    inos: Vec<Ino>,
}

impl Drop for Direct {
    fn drop(&mut self) {
        let mut barred = self.writeback.barred.locked();
        for ino in &self.inos {
            barred.direct.entry(*ino).and_modify(|count| *count -= 1);
        }
        barred.direct.retain(|_, count| *count > 0);
    }
}

impl WriteBack {
    fn new(journals: Arc<Journals>, root: PathBuf, options: WriteBackOptions) -> WriteBack {
        let (current, conflict, beginning, barred, explanations, series) = Default::default();
        WriteBack { journals, root, options, current, conflict, beginning, barred, explanations, series }
    }

    fn current(&self) -> Option<Arc<Journal>> {
        self.current.locked().upgrade().filter(|journal| !journal.is_gone())
    }

    /// Keeps an operation back, with the data of its slices. `at` is its time, if it was made earlier. Returns `None` if it must go
    /// directly to the cluster. `flushing` is the open file whose flush lock the caller holds.
    pub async fn keep(
        self: &Arc<Self>,
        op: &Op,
        (at, blocks): (Option<LogTime>, Vec<Bytes>),
        flushing: Option<Ino>,
    ) -> Result<Option<Outcome>, FsError> {
        let Some(zone) = self.enter_zone(op).await else { return Ok(None) };
        let mut has_freed = false;
        for _ in 0..PLANS_MAX {
            let journal = self.current();
            let attempt = match &journal {
                Some(journal) if journal.zone != zone => return Ok(None),
                Some(journal) => {
                    journal.wait(self.journals.call_timeout, |state| state.may_plan(op, boot_us())).await?;
                    journal.append(op.clone(), at, blocks.clone()).await
                }
                None => Attempt::Planned(first_lease(op).map_or(Plan::Direct, Plan::Lease)),
            };
            let goes_on = match (attempt, journal) {
                (Attempt::Kept(reply), _) => return Ok(Some(Ok(reply))),
                (Attempt::Planned(Plan::Refuse(kind)), _) => return Ok(Some(Err(kind))),
                (Attempt::Planned(Plan::Lease(ino)), _) if self.journals.session.zone_of(ino.0) == zone => {
                    self.in_task(self.clone().lease(op.clone(), ino, flushing == Some(ino))).await
                }
                (Attempt::Planned(Plan::Numbers), Some(journal)) => {
                    self.in_task(async move { journal.take_numbers().await }).await
                }
                (Attempt::Planned(_), _) => false,
                (Attempt::Failed(error), journal) => {
                    let wanted = blocks.iter().map(|block| block.len() as u64).sum::<u64>().max(FREED_MIN);
                    let may_free = error.kind() == std::io::ErrorKind::StorageFull && !std::mem::replace(&mut has_freed, true);
                    let has_room = may_free && self.journals.uploads.free_cache(wanted).await > 0;
                    if let Some(journal) = journal.filter(|_| !has_room) {
                        journal.cannot_write(&error);
                    }
                    has_room
                }
            };
            if !goes_on {
                break;
            }
        }
        if let Some(journal) = self.current().filter(|journal| journal.state().is_outgrown_by(op)) {
            journal.change(WriteBackState::end);
        }
        Ok(None)
    }

    /// Runs a request to its end, also if the caller gives up. `false` if it has failed, or takes longer than a call may.
    async fn in_task(&self, request: impl Future<Output = bool> + Send + 'static) -> bool {
        matches!(while_awake(self.journals.call_timeout, tokio::spawn(request)).await, Some(Ok(true)))
    }

    /// Asks for a lease that an operation needs, and returns whether another plan may keep the operation back.
    async fn lease(self: Arc<Self>, op: Op, ino: Ino, is_flushing: bool) -> bool {
        if self.is_avoided(ino) {
            return false;
        }
        let Some(journal) = self.begun(self.journals.session.zone_of(ino.0)).await else {
            self.avoid(ino, AVOID_FOR);
            return false;
        };
        if !self.ask(&journal, ino, is_flushing) {
            // Another call may have asked a moment earlier.
            let is_answered = journal.wait(self.journals.call_timeout, |state| !state.is_asked(ino)).await.is_ok();
            return is_answered && journal.state().is_held(ino);
        }
        let mut guesses = journal.guess(&op, ino).await;
        guesses.retain(|ino| !self.is_avoided(*ino) && self.ask(&journal, *ino, false));
        let reason = match journal.lease(ino, guesses).await {
            Ok(()) if !journal.state().has_no_room() => return true,
            Ok(()) => Unleased::Quota,
            Err(reason) => reason,
        };
        if reason == Unleased::NeedsNextJournal {
            journal.change(WriteBackState::end);
            let is_finished = journal.finished(self.journals.stalled_after).await.is_ok();
            // This client has caused the recall itself.
            let mut barred = self.barred.locked();
            barred.recalled = None;
            barred.avoided.remove(&WHOLE_JOURNAL);
            return is_finished;
        }
        self.avoid(ino, if reason == Unleased::Large { AVOID_LARGE_FOR } else { AVOID_FOR });
        self.explanations.give(&self.journals.session, ino, reason).await;
        false
    }

    /// Records that the caller asks for a lease. Returns `false` if it must not.
    fn ask(&self, journal: &Journal, ino: Ino, is_flushing: bool) -> bool {
        let may_ask = {
            let barred = self.barred.locked();
            journal.covers(ino) && !barred.direct.contains_key(&ino) && journal.state().ask(ino, boot_us())
        };
        // A commit of an open file may be under way, unless the caller holds the file's flush lock.
        if may_ask && !is_flushing && self.journals.is_open(ino) {
            journal.change(|state| state.refused(ino));
            return false;
        }
        may_ask
    }

    fn is_avoided(&self, ino: Ino) -> bool {
        let barred = self.barred.locked();
        [ino, WHOLE_JOURNAL].iter().filter_map(|ino| barred.avoided.get(ino)).any(|until| Instant::now() < *until)
    }

    /// The present journal. Begins one in this zone if there is none.
    async fn begun(&self, zone: ZoneId) -> Option<Arc<Journal>> {
        let _beginning = self.beginning.lock().await;
        if let Some(journal) = self.current() {
            return Some(journal);
        }
        match Journal::begin(&self.journals, self.root.clone(), zone, self.options).await {
            Ok(journal) => {
                *self.current.locked() = Arc::downgrade(&journal);
                if self.check_conflicts().is_ok() {
                    *self.conflict.locked() = journal.conflict.clone();
                }
                Some(journal)
            }
            Err(error) => {
                tracing::warn!("no journal can be begun, so changes are committed before their calls return: {error}");
                None
            }
        }
    }

    fn avoid(&self, ino: Ino, time: Duration) {
        let mut barred = self.barred.locked();
        if barred.avoided.len() >= AVOIDED_MAX {
            barred.avoided.clear();
        }
        barred.avoided.insert(ino, Instant::now() + time);
    }

    /// Prepares an operation that goes directly to the cluster and changes these inodes, as [`Plan::Direct`] says. Fails if changes of
    /// these inodes go to a conflict directory while it waits for them.
    pub async fn direct(self: &Arc<Self>, inos: Vec<Ino>) -> Result<Direct, FsError> {
        for ino in &inos {
            *self.barred.locked().direct.entry(*ino).or_default() += 1;
        }
        let direct = Direct { writeback: self.clone(), inos };
        let Some(journal) = self.current() else { return Ok(direct) };
        for ino in &direct.inos {
            // The next lease on a directory would read all its names again.
            if self.attr(*ino).is_some_and(|attr| attr.kind == NodeKind::Directory) {
                self.avoid(*ino, AVOID_FOR);
            }
            journal.change(|state| state.recall(*ino));
        }
        let (last, own) = {
            let state = journal.state();
            let own = direct.inos.iter().map(|ino| state.last_change(*ino)).max();
            (state.last_sequence(), own.filter(|own| !state.is_applied(*own)))
        };
        journal.change(|state| state.hurry(last));
        let is_ready = |state: &WriteBackState| state.is_applied(last) && !direct.inos.iter().any(|ino| state.concerns(*ino));
        journal.wait(self.journals.call_timeout, is_ready).await?;
        let is_returning_room = journal.state().is_returning_room();
        // No quota spans zones, so the room in a dead zone is of no use to a change in another.
        if is_returning_room
            && (!self.journals.session.is_silent(journal.zone) || direct.inos.iter().any(|ino| journal.covers(*ino)))
        {
            // The client's own reservation must not be why a quota refuses the operation. If the journal hangs, the operation tries anyway.
            let _ = Box::pin(journal.finished(self.journals.stalled_after)).await;
        }
        match journal.conflict.get() {
            Some(conflict) if own.is_some_and(|own| own >= conflict.first) => Err(conflict.error()),
            _ => Ok(direct),
        }
    }

    /// Waits until all that is kept back now is committed. Fails when nothing has moved for `patience`.
    pub async fn commit(&self, patience: Duration) -> Result<(), FsError> {
        let Some(journal) = self.current() else { return Ok(()) };
        journal.commit(patience).await
    }

    /// Ends the journal, and waits until it is gone. Fails when nothing has moved for `patience`.
    pub async fn finish(&self, patience: Duration) -> Result<(), FsError> {
        let Some(journal) = self.current() else { return Ok(()) };
        journal.change(WriteBackState::end);
        journal.finished(patience).await?;
        journal.check_conflict()
    }

    /// Fails if a change that this client has kept back was ever not applied.
    pub fn check_conflicts(&self) -> Result<(), FsError> {
        Conflict::check(&self.conflict.locked())
    }

    /// Looks at a leased inode. `None` if the cluster must be asked.
    async fn look<T>(&self, ino: Ino, look: impl Fn(&WriteBackState) -> T) -> Result<Option<T>, FsError> {
        while let Some(journal) = self.current() {
            journal.check_session();
            let reads_on = journal.reads_on();
            {
                let state = journal.state();
                // No release is sent while the inode has records, so an open that is answered here is registered before it.
                if state.is_held(ino) || (reads_on && !state.is_applied(state.last_change(ino))) {
                    return Ok(Some(look(&state)));
                }
                if !state.is_leaving(ino) {
                    return Ok(None);
                }
            }
            if reads_on {
                // The region has all changes of the inode. The cache has not followed them.
                self.journals.caches.metadata.invalidated(&Invalidation::Inode(ino));
                return Ok(None);
            }
            journal.wait(self.journals.call_timeout, |state| !state.is_leaving(ino) || journal.reads_on()).await?;
        }
        Ok(None)
    }

    /// Waits until the cluster has the present changes of an inode.
    async fn commit_of(&self, ino: Ino) -> Result<(), FsError> {
        let Some(journal) = self.current() else { return Ok(()) };
        let last = journal.state().last_change(ino);
        journal.commit_through(last, self.journals.call_timeout).await
    }

    /// The attributes of an inode with the changes that are kept back, if it has a lease.
    pub fn attr(&self, ino: Ino) -> Option<Attr> {
        let journal = self.current()?;
        journal.state().attr(ino)
    }

    /// A recall arrives as an invalidation. The leader repeats it for as long as somebody waits, so a lost one does no harm.
    pub fn invalidated(&self, items: &[Invalidation]) {
        let Some(journal) = self.current() else { return };
        for item in items {
            let Invalidation::Inode(ino) = item else { continue };
            if *ino == WHOLE_JOURNAL {
                let before = self.barred.locked().recalled.replace((journal.id, Instant::now()));
                if before.is_some_and(|(id, at)| id != journal.id && at.elapsed() < YIELD_FOR) {
                    self.avoid(WHOLE_JOURNAL, YIELD_FOR);
                }
            }
            if journal.change(|state| state.wanted(*ino, boot_us())) {
                self.avoid(*ino, AVOID_FOR);
            }
        }
    }
}

/// The lease with which an operation begins a journal. A lone change of attributes is faster without one.
fn first_lease(op: &Op) -> Option<Ino> {
    let begins = match op {
        Op::CommitSlices { .. } | Op::AppendSlices { .. } | Op::Truncate { size: 0, .. } => true,
        _ => !op.names().is_empty(),
    };
    op.subjects().next().filter(|_| begins)
}
