//! The task that drives a session: it connects, sends requests, delivers answers, and reconnects when the stream ends.
//!
//! States: searching for the leader (callers wait in their queues), and connected. On a new connection the driver first
//! resends all requests without an answer, under the same sequences (law 10).
//!
//! After a silence of a lease, for example because the machine was suspended, the driver drops the caches and connects again
//! before it sends anything (law 11). So it learns whether the session still exists, and no request is in doubt because it was
//! sent to a connection that had long ended. If only the node is silent for a lease, the driver drops the caches and keeps the
//! connection, whose line may just be slow.
//!
//! Outgoing frames wait in a bounded outbox of the driver. So the driver goes on reading when the peer does not read.
//! Otherwise the two could deadlock.

use super::discovery::Leader;
use super::link::{self, Finder, Link, frame};
use super::mirror::{Mirror, retirement};
use super::region::RegionConfig;
use super::streams::{QueryClass, Streams, WritingHello};
use super::takeover::{Step, Vacancy};
use super::window::Window;
use super::zones::Ties;
use super::{Observer, OpRequest, OpWaiter, QueryAnswer, QueryOptions, QueryRequest, Shared};
use crate::backoff;
use crate::buckets::health::Reports;
use crate::buckets::stores::Stores;
use farshore_types::{BlockKey, EpochId, Grant, Ino, Query, Rank, SessionId, SessionInfo};
use farshore_wire::boot_us;
use farshore_wire::tls::Identity;
use farshore_wire::v1::{self, client_frame::Frame as Send, server_frame::Frame as Recv};
use futures::future::{BoxFuture, OptionFuture};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};
use tokio_stream::StreamExt;

/// Most requests in one frame.
pub(super) const BATCH_MAX: usize = 256;
/// Most frames in the outbox. When it is full, the driver takes nothing more from the queues.
pub(super) const OUTBOX_MAX: usize = 16;
/// Most queries without an answer.
pub(super) const QUERIES_MAX: usize = 4096;
/// First and longest delay before the driver resends requests that the cluster could not serve yet.
pub(super) const RESEND_FIRST: Duration = Duration::from_millis(5);
pub(super) const RESEND_MAX: Duration = Duration::from_millis(500);
/// The driver waits after more than `SHORT_LIVED_MAX` connections in a row that each lasted less than `SHORT_LIVED`.
const SHORT_LIVED: Duration = Duration::from_secs(1);
const SHORT_LIVED_MAX: u32 = 2;
/// How long the driver collects closes, to send them together.
const CLOSES_WAIT: Duration = Duration::from_millis(100);
/// Interval between checks whether this client or its node was silent for too long. The timers of a suspended machine stand still.
pub(super) const SILENCE_CHECK_EVERY: Duration = Duration::from_millis(250);

/// What a session sends in its hello, and the nodes to try.
#[derive(Clone, Debug)]
pub(crate) struct SessionConfig {
    pub identity: Identity,
    pub volume: String,
    pub group: u64,
    pub kind: v1::hello::Kind,
    pub info: SessionInfo,
    pub nodes: Vec<String>,
    /// The newest epoch that the client knows of when it starts.
    pub rank: Rank,
    /// The mirror that a reader has chosen. All other sessions use the primary.
    pub mirror: Option<Mirror>,
    /// The region in which a writer reads while that region is a mirror.
    pub region: Option<RegionConfig>,
    pub reports: Reports,
    /// The buckets, which follow the volume's record.
    pub stores: Arc<Stores>,
}

pub(super) struct QueryWaiter {
    pub(super) query: Query,
    pub(super) class: QueryClass,
    pub(super) options: QueryOptions,
    pub(super) answer: oneshot::Sender<QueryAnswer>,
}

/// Why a connection ended.
pub(super) enum End {
    Closed,
    /// Connect again and resend requests without an answer.
    Broken(String),
    /// The node does not serve the session. It may have named the leader.
    Moved(Option<String>),
    /// Connect again with a new session.
    SessionLost(String),
    /// Connect again with a new session, because the cluster has another history.
    Stale(String),
    /// The node is silent, and another one leads a newer epoch.
    Outranked(Leader),
    /// Connect again with the session of another process.
    Vacated(oneshot::Sender<Vacancy>),
}

pub(crate) struct Driver {
    pub(super) config: SessionConfig,
    pub(super) observer: Arc<dyn Observer>,
    pub(super) shared: Arc<Shared>,
    pub(super) ops: mpsc::Receiver<OpRequest>,
    pub(super) queries: mpsc::Receiver<QueryRequest>,
    fallbacks: mpsc::Receiver<BlockKey>,
    closed: watch::Receiver<bool>,
    /// The rights of the last welcome. The driver translates outgoing and incoming inode numbers with this grant.
    pub(super) grant: Grant,
    pub(super) is_denied: bool,
    /// What the last welcome has said of promises.
    pub(super) gets_promises: bool,
    /// The end of the last certificate whose expiry was logged.
    pub(super) told_expiry: u64,
    pub(super) finder: Finder,
    /// The addresses of the group's nodes, as the last welcome has named them.
    pub(super) members: BTreeSet<String>,
    pub(super) session: SessionId,
    /// Whether the cluster has welcomed this session before.
    pub(super) opened: bool,
    /// Whether the last welcome was that of a writer, whose session is in the shared state.
    pub(super) is_registered: bool,
    /// Whether the caches were dropped after a silence, and nothing has arrived since.
    pub(super) expired: bool,
    pub(super) epoch: EpochId,
    /// The index and the chain of the last welcome, which name its history within `epoch` (law 9).
    pub(super) welcomed_at: (u64, bytes::Bytes),
    /// The highest rank that this client has seen, in any history. A cluster with a lower one refuses it (law 9).
    pub(super) rank: Rank,
    /// The node that the session is sending its hello to; empty between attempts.
    pub(super) tried: watch::Sender<String>,
    /// What the last hello has said of the reading stream.
    pub(super) declared: Option<WritingHello>,
    /// The inodes that were open just before this hello, if the session may have two streams.
    pub(super) listed: BTreeSet<Ino>,
    pub(super) window: Window<OpWaiter>,
    /// Closes that were sent, each with the last sequence before it. A close is removed once all sequences up to that
    /// one are answered.
    pub(super) closes: VecDeque<(u64, Ino)>,
    pub(super) asked: BTreeMap<u64, QueryWaiter>,
    pub(super) next_query: u64,
    pub(super) outbox: VecDeque<v1::ClientFrame>,
    /// When to send the collected closes.
    pub(super) close_at: Option<Instant>,
    /// When to resend all requests without an answer.
    pub(super) resend_at: Option<Instant>,
    pub(super) resends: u32,
    pub(super) ties: Ties,
}

impl Driver {
    pub(super) fn new(
        config: SessionConfig,
        observer: Arc<dyn Observer>,
        shared: Arc<Shared>,
        ops: mpsc::Receiver<OpRequest>,
        queries: mpsc::Receiver<QueryRequest>,
        fallbacks: mpsc::Receiver<BlockKey>,
        closed: watch::Receiver<bool>,
    ) -> Driver {
        let finder = Finder::new(config.nodes.clone());
        let session = shared.region.as_ref().map_or_else(link::new_session_id, |region| region.first_session);
        Driver {
            rank: config.rank,
            ties: Ties::new(&shared.common),
            tried: watch::Sender::new(String::new()),
            config,
            observer,
            shared,
            ops,
            queries,
            fallbacks,
            closed,
            grant: Grant::ALL,
            is_denied: false,
            gets_promises: false,
            finder,
            members: BTreeSet::new(),
            session,
            opened: false,
            is_registered: false,
            told_expiry: 0,
            expired: false,
            epoch: EpochId::default(),
            welcomed_at: Default::default(),
            declared: None,
            listed: BTreeSet::new(),
            window: Window::new(),
            closes: VecDeque::new(),
            asked: BTreeMap::new(),
            next_query: 1,
            outbox: VecDeque::new(),
            close_at: None,
            resend_at: None,
            resends: 0,
        }
    }

    /// Runs until the session is closed.
    pub async fn run(mut self) {
        let mut closed = self.closed.clone();
        // Discovery interrupts a search once for each epoch, so that a slow hello gets through in the end.
        let (mut short_lived, mut was_redirected) = (0, false);
        loop {
            let discovery = self.discover(std::mem::take(&mut was_redirected));
            let link = tokio::select! {
                () = self.closed_between_hellos() => return,
                () = retirement(self.config.identity.clone(), self.config.volume.clone(), self.config.mirror.clone()) => {
                    self.leave_mirror("the mirror was removed");
                    continue;
                }
                found = discovery => {
                    self.switch_to(found);
                    was_redirected = true;
                    continue;
                }
                link = self.connect() => link,
            };
            let Some(link) = link else {
                self.leave_mirror("this region's cluster is fenced");
                continue;
            };
            let connected = Instant::now();
            let mut wait = Duration::ZERO;
            let end = self.serve(link).await;
            self.end_promises();
            self.take_back_unsent();
            self.tell_streams(Streams::writing_lost);
            match end {
                End::Closed => return,
                // The node may still work, so the driver tries it first again, and then the others.
                End::Broken(reason) => {
                    tracing::debug!(volume = self.config.volume, reason, "session stream ended, connecting again")
                }
                End::Moved(leader) => wait = self.finder.failed(leader.as_deref()),
                End::SessionLost(reason) => self.lose_session(&reason),
                End::Stale(reason) => self.leave_history(&reason),
                End::Outranked(found) => self.switch_to(found),
                End::Vacated(vacated) => {
                    let Some(()) = self.adopt(vacated).await else { return };
                }
            }
            // Avoids a tight loop with a node that accepts the session and drops it at once.
            short_lived = if connected.elapsed() < SHORT_LIVED { short_lived + 1 } else { 0 };
            if short_lived > SHORT_LIVED_MAX {
                wait = wait.max(backoff::delay(RESEND_FIRST, RESEND_MAX, short_lived - SHORT_LIVED_MAX));
            }
            tokio::select! {
                _ = closed.wait_for(|closed| *closed) => return,
                _ = tokio::time::sleep(wait) => {}
            }
        }
    }

    /// Ends when the session is closed. A writer's hello that is under way may open a session, which would then last for a lease. So it
    /// gets a moment for its welcome, after which the driver says goodbye.
    fn closed_between_hellos(&self) -> impl Future<Output = ()> + use<> {
        let (mut closed, mut tried, shared) = (self.closed.clone(), self.tried.subscribe(), self.shared.clone());
        let is_writer = self.config.kind == v1::hello::Kind::Writer;
        async move {
            drop(closed.wait_for(|closed| *closed).await);
            if is_writer && !shared.orders.is_detached() {
                drop(tokio::time::timeout(link::GOODBYE_TIMEOUT, tried.wait_for(String::is_empty)).await);
            }
        }
    }

    /// Number of the region whose bucket this client asks first. A reader registers no bucket, and usually asks that of its own
    /// region first.
    fn first_region(&self) -> u32 {
        self.shared.common.bucket().map_or_else(|| self.config.reports.region(), |bucket| u32::from(bucket.region.0))
    }

    async fn serve(&mut self, mut link: Link) -> End {
        self.welcome(&link);
        let mut renew = link.renewals();
        let mut check = tokio::time::interval(SILENCE_CHECK_EVERY);
        check.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut ops, mut queries, mut fallbacks) = (Vec::new(), Vec::new(), Vec::new());
        let mut closed = self.closed.clone();
        let mut closed = std::pin::pin!(async move { drop(closed.wait_for(|closed| *closed).await) });
        let shared = self.shared.clone();
        let mut discovery: Option<BoxFuture<'static, Leader>> = None;
        let mut successor: Option<BoxFuture<'static, String>> = None;
        loop {
            let now_us = boot_us();
            self.expire_caches(now_us);
            if shared.contact.sent_nothing_for_a_lease(now_us) {
                return End::Broken("this client was silent for longer than a lease".to_owned());
            }
            if let Some(end) = self.follow_region().or_else(|| self.follow_zones()) {
                return end;
            }
            let takes_ops = match self.next_step() {
                Step::Serve => true,
                Step::Hold => false,
                Step::Vacate(vacated) => {
                    self.end_promises();
                    tokio::spawn(link::say_goodbye(link));
                    return End::Vacated(vacated);
                }
            };
            let promises_at = self.send_for_promises();
            let has_space = self.outbox.len() < OUTBOX_MAX;
            let (op_limit, query_limit) = if has_space { self.room(takes_ops) } else { (0, 0) };
            tokio::select! {
                received = link.inbound.next() => match (received, boot_us()) {
                    // The message may have waited as long as this client has slept. Its replies to operations still count.
                    (Some(Ok(message)), now_us) if shared.contact.sent_nothing_for_a_lease(now_us) => {
                        if matches!(message.frame, Some(Recv::Replies(_)))
                            && let Some(end) = self.received(message)
                        {
                            return end;
                        }
                    }
                    (Some(Ok(message)), now_us) => {
                        self.record_contact(&message, now_us);
                        if let Some(end) = self.received(message) { return end }
                    }
                    (Some(Err(status)), _) => return End::Broken(status.to_string()),
                    (None, _) => return End::Broken("the node closed the stream".to_owned()),
                },
                permit = link.out.reserve(), if !self.outbox.is_empty() => match (permit, boot_us()) {
                    (Ok(_), now_us) if shared.contact.sent_nothing_for_a_lease(now_us) => {}
                    (Ok(permit), now_us) => {
                        permit.send(self.outbox.pop_front().expect("guarded by the branch's condition"));
                        shared.contact.sent(now_us);
                    }
                    (Err(_), _) => return End::Broken("the stream takes no more frames".to_owned()),
                },
                taken = self.ops.recv_many(&mut ops, op_limit), if op_limit > 0 => {
                    if taken == 0 { return End::Closed }
                    self.send_new(ops.drain(..));
                }
                taken = self.queries.recv_many(&mut queries, query_limit), if query_limit > 0 => {
                    if taken == 0 { return End::Closed }
                    self.ask_new(queries.drain(..));
                }
                taken = self.fallbacks.recv_many(&mut fallbacks, BATCH_MAX), if has_space => {
                    if taken == 0 { return End::Closed }
                    let region = self.first_region();
                    self.outbox.push_back(link::prioritise(fallbacks.drain(..), region));
                }
                _ = renew.tick(), if has_space => {
                    let renewal = self.renewal();
                    self.outbox.push_back(frame(Send::Renew(renewal)));
                }
                () = self.config.reports.changed() => renew.reset_immediately(),
                Some(()) = OptionFuture::from(self.resend_at.map(sleep_until)) => self.resend_all(),
                () = shared.closed.notified(), if self.close_at.is_none() => self.close_at = Some(Instant::now() + CLOSES_WAIT),
                Some(()) = OptionFuture::from(self.close_at.map(sleep_until)), if has_space => self.send_closes(),
                _ = check.tick() => {
                    discovery = self.needs_discovery().then(|| discovery.take().unwrap_or_else(|| self.discover(true)));
                    successor = self.is_node_silent().then(|| successor.take().unwrap_or_else(|| self.successor_of(&self.finder.node())));
                }
                Some(node) = OptionFuture::from(successor.as_mut()) => return End::Moved(Some(node)),
                Some(found) = OptionFuture::from(discovery.as_mut()) => return End::Outranked(found),
                () = shared.orders.changed.notified() => {}
                () = shared.promises.news.notified() => {}
                Some(()) = OptionFuture::from(promises_at.map(sleep_until)) => {}
                () = shared.region_changed() => {}
                _ = self.ties.lead.changed() => {}
                () = &mut closed => break,
            }
        }
        self.leave(link).await
    }

    /// How many operations and how many queries the driver may take from the queues now.
    fn room(&self, takes_ops: bool) -> (usize, usize) {
        if self.ties.is_held || self.is_outdated() {
            return (0, 0);
        }
        let ops = if takes_ops { self.window.free_slots() } else { 0 };
        (ops.min(BATCH_MAX), QUERIES_MAX.saturating_sub(self.asked.len()).min(BATCH_MAX))
    }

    async fn leave(&mut self, link: Link) -> End {
        self.end_promises();
        if self.shared.orders.is_detached() {
            return End::Closed;
        }
        // A command may end before its next renewal, and the cluster must still hear of the lost blocks that it has met (law 15).
        let last = frame(Send::Renew(self.health_report()));
        let has_losses = |it: &v1::Renew| !(it.absent.is_empty() && it.damaged.is_empty() && it.conflicts.is_empty());
        self.outbox.push_back(last);
        self.outbox.retain(|unsent| matches!(&unsent.frame, Some(Send::Renew(renewal)) if has_losses(renewal)));
        let report = async {
            while let Some(unsent) = self.outbox.pop_front() {
                drop(link.out.send(unsent).await);
            }
        };
        drop(tokio::time::timeout(link::GOODBYE_TIMEOUT, report).await);
        link::say_goodbye(link).await;
        End::Closed
    }

    /// Whether requests are outstanding while the node is silent.
    pub(super) fn is_node_silent(&self) -> bool {
        (self.window.acknowledged() < self.window.last() || !self.asked.is_empty())
            && self.shared.contact.silent_for(boot_us()) >= SILENCE_CHECK_EVERY
    }

    pub(super) fn observe_index(&self, index: u64) {
        self.shared.highest_index.fetch_max(index, Ordering::AcqRel);
    }
}
