//! A journal's work besides its commits: it gets and releases leases, gets inode numbers, reports to the cluster, and keeps its files
//! durable and few.

use super::journal::{Journal, TICK, blocking};
use super::rules::WriteBackState;
use super::through::Unleased;
use crate::invalidation::Invalidation;
use crate::session::{OpError, PendingAnswer};
use farshore_types::{
    AnyOp, DirEntry, ErrorKind, ExtendedOp, Ino, JournalAction, KeptBack, NodeKind, Op, Query, QueryReply, Reply,
};
use farshore_wire::boot_us;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Inode numbers in one range.
const RANGE: u32 = 8192;
/// Most names of a directory that the client reads in order to use its lease, and the names of one query.
const NAMES_MAX: usize = 16_384;
const PAGE: u32 = 4096;
/// Interval between reports while the backlog changes.
const REPORT_EVERY: Duration = Duration::from_secs(1);

impl Journal {
    /// Gets leases that the state has allowed to ask for, and waits only for that of `ino`.
    pub async fn lease(self: &Arc<Self>, ino: Ino, guesses: Vec<Ino>) -> Result<(), Unleased> {
        let needed = AnyOp::from(Op::Journal { journal: self.id, action: JournalAction::Lease { ino } });
        let ahead = guesses.iter().map(|ino| ExtendedOp::LeaseAhead { journal: self.id, ino: *ino }.into());
        let requests = std::iter::once(needed).chain(ahead).map(|op| (op, None)).collect();
        let mut answers = self.session().begin_together(requests, self.generation).await.unwrap_or_default().into_iter();
        let (own, journal) = (answers.next(), self.clone());
        if !guesses.is_empty() {
            tokio::spawn(async move {
                let grants: Vec<_> = guesses.into_iter().map(|ino| journal.take_lease(ino, answers.next(), true)).collect();
                futures::future::join_all(grants).await;
            });
        }
        self.take_lease(ino, own, false).await
    }

    /// Waits for the answer to a request for a lease, which is missing if the session has not taken the request.
    async fn take_lease(&self, ino: Ino, answer: Option<PendingAnswer>, is_guess: bool) -> Result<(), Unleased> {
        let answer = futures::future::OptionFuture::from(answer).await.and_then(Result::ok).unwrap_or(Err(OpError::Closed));
        match answer.map(|done| done.reply) {
            Ok(Reply::Attr(attr)) if attr.ino == ino => {
                let names = if attr.kind == NodeKind::Directory { self.names(ino).await } else { Ok(Some(BTreeMap::new())) };
                let reason = if matches!(names, Ok(None)) { Unleased::Large } else { Unleased::Passing };
                self.change(|state| {
                    state.granted(attr, names.ok().flatten(), boot_us());
                    if is_guess {
                        state.mark_guess(ino);
                    }
                    state.is_held(ino).then_some(()).ok_or(reason)
                })
            }
            Err(OpError::Refused(kind)) => self.change(|state| {
                state.refused(ino);
                if kind == ErrorKind::Leased {
                    state.contended(boot_us());
                }
                Err(match kind {
                    ErrorKind::QuotaExceeded => Unleased::Quota,
                    ErrorKind::Changed => Unleased::NeedsNextJournal,
                    // A journal that is recalled gets this answer too.
                    ErrorKind::Protected if !state.is_ending() => Unleased::Protected,
                    _ => Unleased::Passing,
                })
            }),
            // The journal may have the lease, and only its end is certain to release it.
            Ok(_) | Err(_) => self.change(|state| {
                state.refused(ino);
                state.end();
                Err(Unleased::Passing)
            }),
        }
    }

    /// All names of a directory; `None` if there are too many.
    async fn names(&self, ino: Ino) -> Result<Option<BTreeMap<Vec<u8>, Ino>>, OpError> {
        let mut names: BTreeMap<Vec<u8>, Ino> = BTreeMap::new();
        while names.len() < NAMES_MAX {
            let after = names.last_key_value().map(|(name, _)| name.clone());
            let (entries, more) = self.page(ino, after, PAGE).await?;
            names.extend(entries.into_iter().map(|entry| (entry.name, entry.attr.ino)));
            if !more {
                return Ok(Some(names));
            }
        }
        Ok(None)
    }

    /// Entries of a directory as the cluster has them, and whether more follow.
    pub async fn page(&self, ino: Ino, after: Option<Vec<u8>>, limit: u32) -> Result<(Vec<DirEntry>, bool), OpError> {
        match self.journals.session.query(Query::ReadDir { ino, after, limit }).await? {
            QueryReply::Entries { entries, more } => Ok((entries, more)),
            _ => Err(OpError::Unknown),
        }
    }

    /// Gets inode numbers if few are left. Returns whether there are enough.
    pub async fn take_numbers(&self) -> bool {
        let _numbering = self.numbering.lock().await;
        if !self.state().needs_numbers() {
            return true;
        }
        let Ok(Reply::Inos { first, count }) = self.call(JournalAction::AllocInos { count: RANGE }, self.generation).await else {
            return false;
        };
        self.state().add_numbers(first, count);
        true
    }

    /// Releases the leases that are due. Never returns.
    pub async fn release_leases(self: &Arc<Self>) {
        loop {
            let _ = timeout(TICK, self.to_release.notified()).await;
            if !self.state().has_recalled() {
                continue;
            }
            let inos = self.exclusively(true, |journal, _| Ok(journal.state().releasable())).await.unwrap_or_default();
            if inos.is_empty() {
                continue;
            }
            let opens: Vec<_> =
                inos.iter().copied().filter(|ino| self.journals.is_open(*ino)).map(|ino| self.register_open(ino)).collect();
            futures::future::join_all(opens).await;
            // If the session has ended, so has the journal, whose `Close` ends the leases.
            while let Err(error) = self.call(JournalAction::Release { inos: inos.clone() }, self.generation).await {
                if self.journals.session.generation() != self.generation {
                    break;
                }
                tracing::debug!(journal = %self.id, "leases cannot be released yet: {error}");
                sleep(TICK).await;
            }
            // The cache has not followed the changes of these inodes.
            for ino in &inos {
                self.journals.caches.metadata.invalidated(&Invalidation::Inode(*ino));
            }
            self.journals.caches.metadata.discard_all(inos.clone());
            self.change(|state| state.released(&inos));
        }
    }

    /// Tells the cluster of an open that was answered under the lease, so that it keeps the file if its name is removed.
    async fn register_open(&self, ino: Ino) {
        let session = &self.journals.session;
        // While this counts as an open, no close of the file can overtake the query.
        let history = session.count_open(ino);
        if let Err(error) = session.query(Query::Open { ino }).await {
            tracing::debug!(%ino, "the cluster does not hold a file open: {error}");
        }
        session.closed(ino, history);
    }

    /// Tells the cluster what is kept back, and gives up the leases if others wait while nothing moves. Never returns.
    pub async fn report(&self) {
        let (mut reported, mut reported_at) = ((KeptBack::default(), false), Instant::now());
        let (mut busy_since, mut is_stalled) = (Instant::now(), false);
        loop {
            sleep(TICK).await;
            self.take_numbers().await;
            // Leases that were released after the end of their session stay in the cluster, and their recalls are not recognised.
            let is_wanted = self.state().is_wanted() || self.journals.session.generation() != self.generation;
            let kept = self.state().kept();
            if kept.changes == 0 {
                busy_since = Instant::now();
            }
            if !is_stalled && is_wanted && self.journals.uploads.progress.still_since(busy_since) >= self.journals.stalled_after {
                tracing::warn!(journal = %self.id, "commits have stalled, so other clients no longer wait for what is kept back");
                self.change(WriteBackState::end);
                is_stalled = true;
            }
            let is_urgent = (kept.changes == 0, is_stalled) != (reported.0.changes == 0, reported.1);
            if is_urgent || (kept != reported.0 && reported_at.elapsed() >= REPORT_EVERY) {
                let action = JournalAction::Report { kept, is_stalled };
                if self.call(action, self.journals.session.generation()).await.is_ok() {
                    (reported, reported_at) = ((kept, is_stalled), Instant::now());
                }
            }
        }
    }

    /// Does the periodic work that needs no answer of the cluster. Returns when the volume is shut down.
    pub async fn tend(self: &Arc<Self>) {
        let mut has_failed = false;
        loop {
            sleep(TICK).await;
            self.check_session();
            let mut idle = self.state().idle(boot_us());
            idle.retain(|ino| !self.journals.is_open(*ino) || self.state().is_guess(*ino));
            self.change(|state| {
                idle.into_iter().for_each(|ino| state.recall(ino));
                if state.is_unused(boot_us()) {
                    state.end();
                }
            });
            // A failed sync is not repeated (law 24): the journal takes no more, and commits what it has.
            if let Err(error) = self.tend_files().await
                && !std::mem::replace(&mut has_failed, true)
            {
                tracing::error!("{} cannot be made durable or trimmed; check its disk: {error}", self.path.display());
                self.change(WriteBackState::end);
            }
            if self.journals.session.is_closed() {
                return;
            }
        }
    }

    async fn tend_files(self: &Arc<Self>) -> io::Result<()> {
        let unsynced = self.exclusively(false, |journal, segments| {
            let oldest = journal.state().records().next().map(|record| record.sequence);
            segments.trim(oldest)?;
            Ok((segments.take_unsynced(), segments.last()))
        });
        let (unsynced, last) = unsynced.await?;
        if unsynced.is_empty() {
            return Ok(());
        }
        blocking(move || unsynced.iter().try_for_each(|file| file.sync())).await?;
        self.exclusively(false, move |_, segments| {
            segments.note_durable(last);
            Ok(())
        })
        .await
    }
}
