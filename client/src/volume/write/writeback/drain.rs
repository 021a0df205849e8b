//! Commits the records of a journal. Their data is uploaded in any order, and their steps are sent in order, without waiting for each
//! answer. The cluster applies no step after one that it has refused, so after any failure it says where to go on (law 10).

use super::journal::{Journal, blocking};
use super::rules::{Record, Step, WriteBackState};
use crate::backoff;
use crate::error::FsError;
use crate::invalidation::Invalidation;
use crate::session::{Done, OpError};
use crate::volume::write::buffer::{CommitFailure, Issued, SliceStream};
use crate::volume::write::staging::Stored;
use farshore_types::{Change, ErrorKind, JournalAction, Locked, NewSlice, Op, Reply};
use farshore_wire::boot_us;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Most steps whose data is being uploaded, or whose answers are awaited. It leaves room in the session's window for other requests.
const WINDOW: usize = 896;
/// Most bytes that all journals of a client have in memory for uploads.
pub(super) const UPLOAD_BYTES_MAX: u32 = 32 << 20;
/// Most bytes of one slice that are read at a time, unless one block has more.
const READ_BYTES_MAX: u32 = 8 << 20;
/// First and longest delay after a failure.
const AGAIN_FIRST: Duration = Duration::from_millis(10);
const AGAIN_MAX: Duration = Duration::from_secs(5);
/// A disk that has failed every attempt for so long counts as dead.
const DISK_DEAD_AFTER: Duration = Duration::from_secs(3);

/// Why commits cannot go on.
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
        let generation = self.journals.session.generation();
        match self.open(false, generation).await {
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
        Ok(self.exclusively(false, move |_, segments| if has_disk { segments.discard() } else { Ok(()) }).await?)
    }

    /// Returns when the journal is finished.
    async fn send_steps(&self, generation: u64, failures: &mut u32) -> Result<(), Stop> {
        let session = &self.journals.session;
        let mut uploads = FuturesOrdered::new();
        let mut answers: FuturesOrdered<BoxFuture<'static, (u64, Result<Done, OpError>)>> = FuturesOrdered::new();
        loop {
            while uploads.len() + answers.len() < WINDOW {
                let Some(step) = self.state().next_step() else { break };
                uploads.push_back(self.prepare(step));
            }
            if self.state().is_finished() {
                return Ok(());
            }
            tokio::select! {
                Some(prepared) = uploads.next() => {
                    let (Step { first, record }, issued) = match prepared {
                        Ok(prepared) => prepared,
                        // The steps before it may still be applied, and must not be taken for a part of the conflict.
                        Err(stop) => {
                            while let Some((last, answer)) = answers.next().await {
                                self.answered(last, answer).await?;
                            }
                            return Err(stop);
                        }
                    };
                    let action = JournalAction::Apply { first, last: record.sequence, change: record.change };
                    let answer = session.begin(Op::Journal { journal: self.id, action }, (false, Some(record.at)), generation).await?;
                    let last = record.sequence;
                    answers.push_back(Box::pin(async move {
                        // The slice ids stay open until the answer.
                        let _issued = issued;
                        (last, answer.await.unwrap_or(Err(OpError::Closed)))
                    }));
                }
                Some((last, answer)) = answers.next() => {
                    self.answered(last, answer).await?;
                    *failures = 0;
                }
                () = self.to_commit.notified() => {}
            }
        }
    }

    async fn prepare(&self, step: Step) -> Result<(Step, Vec<Issued>), Stop> {
        let Step { first, mut record } = step;
        if record.failovers != self.journals.session.failovers() {
            return Err(Stop::Conflict("the volume has failed over since".to_owned()));
        }
        let (uploaded, issued) = self.upload(&record).await?;
        if let Change::Write { slices, .. } = &mut record.change {
            *slices = uploaded;
        }
        Ok((Step { first, record }, issued))
    }

    /// Uploads the data of a record. Returns its slices under their ids, which must be kept until the commit is answered.
    pub async fn upload(&self, record: &Record) -> Result<(Vec<NewSlice>, Vec<Issued>), Stop> {
        let Some(stored) = self.stored.locked().get(&record.sequence).cloned() else { return Ok(Default::default()) };
        let mut uploads = Vec::new();
        for (slice, stored) in stored.slices(record) {
            uploads.push(self.upload_slice(slice.clone(), stored));
        }
        Ok(futures::future::try_join_all(uploads).await?.into_iter().unzip())
    }

    async fn upload_slice(&self, slice: NewSlice, stored: Stored) -> Result<(NewSlice, Issued), Stop> {
        let (block_size, count) = (self.journals.block_size, slice.checksums.len());
        let at_once = (READ_BYTES_MAX / block_size).max(1);
        let mut stream = SliceStream::new(self.journals.uploads.clone());
        // The slice keeps its share to the end. If each part queued anew, the oldest commit would wait for the data of all later steps.
        let bytes = (at_once * block_size).min(slice.size).min(UPLOAD_BYTES_MAX);
        let _memory = self.journals.upload_memory.acquire_many(bytes).await;
        for first in (0..count).step_by(at_once as usize) {
            let (slice, stored, indexes) = (slice.clone(), stored.clone(), first..count.min(first + at_once as usize));
            stream.push_all(blocking(move || stored.blocks(&slice, indexes, block_size)).await?).await?;
        }
        let (issued, checksums) =
            stream.finish().ok_or_else(|| Stop::Conflict("the journal has a slice without data".to_owned()))?;
        Ok((NewSlice { id: issued.id, checksums, ..slice }, issued))
    }

    /// Takes the answer to the step that ends with the record `last`.
    async fn answered(&self, last: u64, answer: Result<Done, OpError>) -> Result<(), Stop> {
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
            Err(error) => Err(match self.journals.uploads.commit_failed(error).await {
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
