//! Runs the [`Holder`] for a session: callers ask it before the cluster, and the driver carries its frames.

use super::driver::{Driver, OUTBOX_MAX};
use super::link::frame;
use super::promises::{Answer, DEFAULT_METADATA_CACHE, Due, Holder, Look, Ticket};
use super::{Observer, OpError, QueryAnswer, QueryOptions, Session, Shared};
use farshore_types::zone::ZoneId;
use farshore_types::{ErrorKind, Grant, Ino, Locked, LogIndex, Query, QueryReply};
use farshore_wire::v1::{self, client_frame::Frame as Send};
use farshore_wire::{boot_us, decode};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// How long a query waits for a promise that is on its way, before it goes to the cluster after all.
const PATIENCE: Duration = Duration::from_millis(250);

/// The memory that the holders of all zones share.
#[derive(Debug)]
pub(super) struct Memory {
    /// In files.
    capacity: AtomicUsize,
    used_bytes: AtomicUsize,
}

impl Default for Memory {
    fn default() -> Memory {
        Memory { capacity: DEFAULT_METADATA_CACHE.into(), used_bytes: AtomicUsize::new(0) }
    }
}

#[derive(Debug)]
pub(super) struct Promises {
    holder: Mutex<Holder>,
    memory: Arc<Memory>,
    /// Wakes the driver.
    pub news: Notify,
    /// Wakes the queries that wait for the answer to a request.
    answered: Notify,
}

impl Promises {
    pub fn new(memory: Arc<Memory>) -> Promises {
        Promises { holder: Mutex::default(), memory, news: Notify::new(), answered: Notify::new() }
    }

    pub fn with<T>(&self, work: impl FnOnce(&mut Holder, u64) -> T) -> T {
        let (mut holder, Memory { capacity, used_bytes }) = (self.holder.locked(), &*self.memory);
        let before = holder.bytes();
        holder.set_bytes_elsewhere(used_bytes.load(Ordering::Relaxed) - before);
        if let files = capacity.load(Ordering::Relaxed)
            && files != holder.capacity()
        {
            holder.set_capacity(files);
        }
        let result = work(&mut holder, boot_us());
        if holder.bytes() != before {
            used_bytes.fetch_add(holder.bytes().wrapping_sub(before), Ordering::Relaxed);
        }
        if holder.take_news() {
            self.news.notify_one();
        }
        result
    }

    /// Takes an answer that its stream hands on.
    pub fn keep(
        &self,
        (query, ticket): (&Query, Ticket),
        (result, answer): (&Result<QueryReply, ErrorKind>, &v1::Answer),
        grant: &Grant,
        observer: &dyn Observer,
    ) {
        let covers: Vec<Option<Ino>> = answer.covers.iter().map(|ino| (*ino != 0).then(|| grant.translate(Ino(*ino)))).collect();
        // The lock keeps the slices of a lost history from arriving after the caches were dropped.
        self.with(|holder, now_us| {
            if holder.answered(ticket, Answer { query, result, index: LogIndex(answer.log_index), covers: &covers }, now_us) {
                observer.found_slices(decode(&answer.slices).unwrap_or_default());
            }
        });
    }
}

impl Session {
    /// The answer to a query, if a promise gives it at once or after a renewal or a listing. It reflects every change that was acknowledged
    /// before the call. An open must have been counted.
    pub(crate) async fn promised(&self, query: &Query) -> Option<QueryAnswer> {
        self.promised_in(self.zone_of_query(query), query).await
    }

    /// The same by the promises of this zone, whatever inode the query names.
    pub(crate) async fn promised_in(&self, zone: ZoneId, query: &Query) -> Option<QueryAnswer> {
        let shared = &self.router.opened(zone)?.shared;
        let (promises, deadline) = (&shared.promises, Instant::now() + PATIENCE);
        let mut may_list = true;
        loop {
            let answered = promises.answered.notified();
            match promises.with(|holder, now_us| holder.look(query, now_us)) {
                Look::Found(result, index) => return Some(result.map(|reply| (reply, index)).map_err(OpError::Refused)),
                // A region answers sooner than the primary.
                Look::Soon if shared.reads_in_region() => return None,
                Look::Soon => tokio::time::timeout_at(deadline, answered).await.ok()?,
                Look::Ask if std::mem::take(&mut may_list) => {
                    let (page, ticket) = promises.with(|holder, now_us| holder.list_ahead(query, now_us))?;
                    if let Err(OpError::Unknown) = Box::pin(
                        self.query_in(page, QueryOptions { ticket: Some((shared.zone, ticket)), ..QueryOptions::default() }),
                    )
                    .await
                    {
                        // The call has used up its time.
                        return Some(Err(OpError::Unknown));
                    }
                }
                Look::Ask => return None,
            }
        }
    }

    /// Asks the cluster, and keeps what promises cover of the answer. `barrier` is as in [`QueryOptions`].
    pub(crate) async fn query_and_keep(&self, query: Query, barrier: bool) -> QueryAnswer {
        let shared = self.router.opened(self.zone_of_query(&query)).map(|stream| &stream.shared);
        let ticket = shared.and_then(|shared| Some((shared.zone, shared.promises.with(|holder, _| holder.ticket(&query))?)));
        self.query_in(query, QueryOptions { barrier, ticket, ..QueryOptions::default() }).await
    }

    /// Answers by a promise, or else by the cluster.
    pub(crate) async fn read(&self, query: Query, barrier: bool) -> QueryAnswer {
        if let Some(answer) = self.promised(&query).await {
            return answer;
        }
        if let Query::Open { ino } = query {
            self.common.opens().tell(ino);
        }
        self.query_and_keep(query, barrier).await
    }

    pub(crate) fn metadata_cache(&self) -> usize {
        self.common.promised.capacity.load(Ordering::Relaxed)
    }

    pub(crate) fn set_metadata_cache(&self, files: usize) {
        self.common.promised.capacity.store(files, Ordering::Relaxed);
        self.streams().for_each(|stream| stream.shared.promises.news.notify_one());
    }
}

impl Shared {
    /// Whether a file that was opened under a promise is still open. If so, the region hears of it soon, and the primary must too.
    fn report_open(&self, ino: Ino) -> bool {
        let is_open = self.common.opens().tell(ino);
        if is_open {
            self.tell_region(ino);
        }
        is_open
    }
}

impl Driver {
    /// Begins to use promises, if the leader gives them.
    pub(super) fn begin_promises(&self) {
        if self.gets_promises {
            self.shared.promises.with(|holder, _| holder.connected());
        }
    }

    pub(super) fn end_promises(&self) {
        for ino in self.shared.promises.with(|holder, _| holder.disconnected()) {
            self.shared.report_open(ino);
        }
        self.shared.promises.answered.notify_waiters();
    }

    /// Puts the holder's frames into the outbox. Returns when the next one is due.
    pub(super) fn send_for_promises(&mut self) -> Option<Instant> {
        while self.outbox.len() < OUTBOX_MAX {
            match self.shared.promises.with(|holder, now_us| (holder.due(now_us), now_us)) {
                (Due::Nothing(at_us), now_us) => return Some(Instant::now() + Duration::from_micros(at_us? - now_us)),
                (Due::Request(mut request), _) => {
                    self.translate(&mut request.directories);
                    self.outbox.push_back(frame(Send::PromiseRequest(request)));
                }
                (Due::Report(mut report), _) => {
                    report.open.retain(|ino| self.shared.report_open(Ino(*ino)));
                    self.translate(&mut report.released);
                    if report != v1::PromiseReport::default() {
                        self.outbox.push_back(frame(Send::PromiseReport(report)));
                    }
                }
            }
        }
        None
    }

    pub(super) fn take_promised(&self, mut promised: v1::Promised) {
        self.translate(&mut promised.directories);
        let is_own_source = !self.shared.reads_in_region();
        self.shared.promises.with(|holder, now_us| holder.promised(&promised, is_own_source, now_us));
        self.shared.promises.answered.notify_waiters();
    }

    pub(super) fn take_recalls(&self, message: &v1::Invalidations) {
        let directories = message.recalled.iter().map(|ino| self.grant.translate(Ino(*ino)));
        self.shared.promises.with(|holder, now_us| holder.recalled(directories, message.recall_serial, now_us));
    }

    fn translate(&self, directories: &mut [u64]) {
        directories.iter_mut().for_each(|ino| *ino = self.grant.translate(Ino(*ino)).0);
    }
}
