//! Commits the records of a journal. Their data is uploaded in any order, and their steps are sent in order, many at a time and without
//! waiting for each answer. The cluster applies no step after one that it has refused, so after any failure it says where to go on (law 10).

use super::adopt::Closed;
use super::journal::Journal;
use super::rules::WriteBackState;
use super::uploads::Prepared;
use crate::backoff;
use crate::error::FsError;
use crate::invalidation::Invalidation;
use crate::session::{Done, MOVED, OpError, TOGETHER_MAX};
use crate::volume::write::buffer::CommitFailure;
use farshore_types::{ErrorKind, JournalAction, Locked, Reply};
use farshore_wire::boot_us;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Most steps whose answers are awaited. It leaves room in the session's window for leases and other requests.
const WINDOW: usize = 3 * TOGETHER_MAX;
/// No further batch is begun while so many steps are being uploaded, or wait to be sent.
const UNSENT_MAX: usize = 2048;
/// First and longest delay after a failure.
const AGAIN_FIRST: Duration = Duration::from_millis(10);
const AGAIN_MAX: Duration = Duration::from_secs(5);
/// A disk that has failed every attempt for so long counts as dead.
const DISK_DEAD_AFTER: Duration = Duration::from_secs(3);

/// The answers that are awaited, each with the last record of its step.
type Answers = FuturesOrdered<BoxFuture<'static, (u64, Result<Done, OpError>)>>;

/// Waits for this time, or without one for ever.
async fn after(time: Option<Duration>) {
    match time {
        None => std::future::pending().await,
        // A timer would round this up to a millisecond.
        Some(Duration::ZERO) => {}
        Some(time) => tokio::time::sleep(time).await,
    }
}

/// Why commits cannot go on.
#[derive(Clone)]
pub(super) enum Stop {
    /// Another attempt may succeed.
    Again(String),
    /// The journal's disk fails.
    Disk(String),
    /// The oldest record will never be applied.
    Conflict(String),
}

impl From<FsError> for Stop {
    fn from(error: FsError) -> Stop {
        Stop::Again(error.to_string())
    }
}

impl From<OpError> for Stop {
    fn from(error: OpError) -> Stop {
        Stop::Again(error.to_string())
    }
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Stop {
        match error.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
                Stop::Conflict(format!("the journal is damaged: {error}"))
            }
            // The machine lacks something for the moment.
            _ if matches!(error.raw_os_error(), None | Some(libc::EMFILE | libc::ENFILE | libc::ENOMEM | libc::EINTR)) => {
                Stop::Again(format!("the journal's disk: {error}"))
            }
            _ => Stop::Disk(format!("the journal's disk has failed: {error}")),
        }
    }
}

impl Journal {
    /// Returns when the journal is finished and removed.
    pub async fn drain(self: &Arc<Self>) {
        let (mut failures, mut failing_since) = (0, None);
        loop {
            let stop = self.attempt(&mut failures).await.err();
            let is_disk = matches!(stop, Some(Stop::Disk(_)));
            failing_since = failing_since.filter(|_| failures > 0).or(Some(Instant::now())).filter(|_| is_disk);
            match stop {
                None => return,
                Some(Stop::Disk(reason)) if failing_since.is_some_and(|since| since.elapsed() >= DISK_DEAD_AFTER) => {
                    tracing::error!(
                        "{}: {reason}; changes are written through until a journal can be begun",
                        self.path.display()
                    );
                    self.has_lost_disk.store(true, Ordering::Release);
                    self.rescue(reason).await;
                }
                Some(Stop::Conflict(reason)) => self.rescue(reason).await,
                Some(Stop::Again(reason) | Stop::Disk(reason)) => {
                    tracing::debug!(journal = %self.id, "commits begin again: {reason}");
                    *self.failure.locked() = Some(reason);
                    let longest = if is_disk { DISK_DEAD_AFTER / 4 } else { AGAIN_MAX };
                    tokio::time::sleep(backoff::delay(AGAIN_FIRST, longest, failures)).await;
                    failures = failures.saturating_add(1);
                }
            }
        }
    }

    async fn attempt(self: &Arc<Self>, failures: &mut u32) -> Result<(), Stop> {
        if self.journals.is_fenced() {
            return Err(Stop::Again("a program has lost an exclusive lock, and must close the locked file".to_owned()));
        }
        let (generation, failovers) = (self.journals.session.generation(), self.journals.session.failovers());
        let opened = self.open(false, generation).await;
        match opened {
            Ok(applied) => {
                // Their answers may have been lost, and with them what the cache would have learnt.
                if !self.state().is_applied(applied) {
                    self.journals.caches.metadata.invalidated(&Invalidation::Reset);
                }
                self.forget(applied, |state| state.resume(applied, boot_us()));
            }
            // This client cannot know which of its records the new owner has found.
            Err(OpError::Refused(ErrorKind::NotPermitted)) => {
                self.exclusively(false, |journal, _| {
                    journal.change(WriteBackState::end);
                    Ok(())
                })
                .await?;
                if self.state().kept().changes > 0 {
                    return Err(Stop::Conflict("another client has adopted the journal".to_owned()));
                }
            }
            Err(error) => return Err(error.into()),
        }
        self.send_steps(generation, failures).await?;
        if self.unreadable.get().is_some() && self.conflict.get().is_none() {
            return Err(Stop::Conflict("the journal is damaged".to_owned()));
        }
        // Without its row in the cluster, a record that was found again would be taken for a conflict. That is right for a disk that has
        // failed: if it returns, the conflict directory gets the data that it lacks.
        let has_disk = !self.has_lost_disk.load(Ordering::Acquire);
        self.exclusively(false, move |_, segments| if has_disk { segments.clear() } else { Ok(()) }).await?;
        while self.call(JournalAction::Close, generation).await? != Reply::Done {
            self.journals.uploads.progress.moved();
        }
        if opened.is_ok() {
            self.journals.remember(Closed { id: self.id, zone: self.zone, claim: self.claim, failovers });
        }
        Ok(self.exclusively(false, move |_, segments| if has_disk { segments.discard() } else { Ok(()) }).await?)
    }

    /// Returns when the journal is finished.
    async fn send_steps(&self, generation: u64, failures: &mut u32) -> Result<(), Stop> {
        let (mut uploads, mut answers) = (FuturesOrdered::new(), Answers::new());
        // The steps that are uploaded and not sent, each with the time from which it waits for no others.
        let mut ready: VecDeque<(Prepared, Instant)> = VecDeque::new();
        // The steps before a failed one may still be applied, and must not be taken for a part of the conflict.
        let mut stopped: Option<Stop> = None;
        let gather = self.state().gather();
        loop {
            let takes_batch = stopped.is_none() && uploads.len() + ready.len() < UNSENT_MAX;
            let batch = if takes_batch { self.state().next_batch(boot_us()) } else { None };
            if let Some(batch) = batch {
                uploads.extend(self.prepare_all(batch));
                continue;
            }
            let count = ready.len().min(TOGETHER_MAX);
            let send_in = self.send_in(&ready, !uploads.is_empty()).filter(|_| answers.len() + count <= WINDOW);
            if let Some(stop) = stopped.take_if(|_| ready.is_empty() && answers.is_empty()) {
                return Err(stop);
            }
            if self.state().is_finished() {
                return Ok(());
            }
            let batch_in = self.state().batch_due_in(boot_us()).filter(|_| takes_batch);
            // In this order, all steps that are ready go out together.
            tokio::select! {
                biased;
                Some((last, answer)) = answers.next() => {
                    self.answered(last, answer)?;
                    *failures = 0;
                }
                Some(prepared) = uploads.next() => match prepared {
                    Ok(prepared) => ready.push_back((prepared, Instant::now() + gather)),
                    Err(stop) => (stopped, uploads) = (Some(stop), FuturesOrdered::new()),
                },
                () = after(send_in) => self.send(ready.drain(..count).map(|(step, _)| step).collect(), generation, &mut answers).await?,
                () = after(batch_in) => {}
                () = self.to_commit.notified() => {}
            }
        }
    }

    /// How long the steps that are ready still wait for further ones; `None` without any.
    fn send_in(&self, ready: &VecDeque<(Prepared, Instant)>, has_uploads: bool) -> Option<Duration> {
        let ((first, until), (last, _)) = ready.front().zip(ready.back())?;
        let state = self.state();
        let is_awaited = state.is_awaited(*first.sequences.start()..=*last.sequences.end());
        let waits = has_uploads && ready.len() < TOGETHER_MAX && !is_awaited && state.has_room(boot_us());
        Some(if waits { until.saturating_duration_since(Instant::now()) } else { Duration::ZERO })
    }

    async fn send(&self, steps: Vec<Prepared>, generation: u64, answers: &mut Answers) -> Result<(), Stop> {
        let split = |Prepared { sequences, op, at, issued }| ((op, Some(at)), (*sequences.end(), issued));
        let (requests, sent): (Vec<_>, Vec<_>) = steps.into_iter().map(split).unzip();
        for ((last, issued), answer) in sent.into_iter().zip(self.session().begin_together(requests, generation).await?) {
            answers.push_back(Box::pin(async move {
                // The slice ids stay open until the answer.
                let _issued = issued;
                (last, answer.await.unwrap_or(Err(OpError::Closed)))
            }));
        }
        Ok(())
    }

    /// Takes the answer to the step that ends with the record `last`.
    fn answered(&self, last: u64, answer: Result<Done, OpError>) -> Result<(), Stop> {
        match answer {
            Ok(Done { reply, index, .. }) => {
                // The cache learns of the commit first, so that a reader finds the data in the journal or in the file's slices.
                if let Reply::Attr(attr) | Reply::Removed(attr) = &reply {
                    self.journals.caches.metadata.committed(attr, index);
                }
                self.journals.uploads.progress.moved();
                self.forget(last, |state| {
                    state.applied(last, boot_us());
                    if let Reply::Attr(attr) = &reply {
                        state.recount(attr);
                    }
                });
                Ok(())
            }
            Err(MOVED) => Err(Stop::Conflict("one of their files or directories has moved to another zone".to_owned())),
            Err(error) => Err(match self.journals.uploads.commit_failed(error) {
                CommitFailure::Refused(ErrorKind::Changed) => {
                    Stop::Conflict("another client has changed the same file".to_owned())
                }
                CommitFailure::Refused(kind) => Stop::Conflict(format!("the cluster refused one of them: {kind}")),
                CommitFailure::VoidIds | CommitFailure::NotNow | CommitFailure::Unknown => error.into(),
            }),
        }
    }

    /// Lets `remove` take the records up to `through` out of the state, and forgets where their data is.
    pub fn forget(&self, through: u64, remove: impl FnOnce(&mut WriteBackState)) {
        self.change(remove);
        let mut stored = self.stored.locked();
        while stored.first_key_value().is_some_and(|(sequence, _)| *sequence <= through) {
            stored.pop_first();
        }
    }
}
