//! A session with the cluster that leads the volume.
//!
//! Keeps the client's part of exactly-once (law 10): every operation has a sequence, and an operation without an answer
//! is sent again under the same one. When the session ends, the next one repeats what the cluster has certainly not
//! applied. Other operations without an answer fail. The session also has the list of open inodes, which it sends at the
//! start of every connection. Files stay open across sessions, as long as the history is the same (laws 9, 11).
//!
//! One task (`driver`) drives the stream. Callers send it requests through bounded queues and wait for the answer until
//! their deadline. `requests` sends them, `answers` handles the answers, `window` keeps the sequences, `link` finds the leader and
//! connects, `discovery` searches for the primary in all clusters, `contact` measures silence, and `clock` knows the cluster's time.
//! `region` adds a second stream, on which a client in a mirror's region reads. `leased` repeats what a journal's lease has stopped.
//! `promised` answers queries from memory, by the rules in `promises`. `zones` gives each further zone a driver of its own.

mod answers;
mod clock;
mod closes;
mod contact;
mod denied;
mod discovery;
mod driver;
mod ended;
mod handshake;
mod leased;
pub(crate) mod link;
mod mirror;
mod opens;
mod pipelined;
mod promised;
pub mod promises;
mod quotas;
mod region;
mod requests;
mod shared;
pub mod streams;
#[cfg_attr(not(feature = "fuse"), allow(dead_code, reason = "only a mount is taken over"))]
mod takeover;
mod window;
mod zones;

pub(crate) use crate::error::OpError;
pub(crate) use contact::while_awake;
pub(crate) use driver::SessionConfig;
pub(crate) use leased::RECALL_GRACE;
pub(crate) use mirror::Mirror;
pub(crate) use pipelined::{PendingAnswer, TOGETHER_MAX};
pub(crate) use region::RegionConfig;
#[cfg(feature = "fuse")]
pub(crate) use takeover::{PausedSession, SessionState, Vacancy};
pub use zones::histories;
pub(crate) use zones::{MOVED, ZoneContact};

use crate::config::ClientConfig;
use crate::error::ConnectError;
use crate::session::streams::QueryClass;
use farshore_macros::{SendSync, boxed};
use farshore_types::pack::SparsePack;
use farshore_types::zone::ZoneId;
use farshore_types::{
    Access, AnyOp, BlockKey, BucketId, ErrorKind, Grant, Ino, Locked, LogIndex, LogTime, Op, Query, QueryReply, Reply,
    VolumeRecord,
};
use farshore_wire::boot_us;
use farshore_wire::v1;
use farshore_wire::v1::query_request::Caching;
use futures::FutureExt;
use shared::{Common, Shared};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Length limit of the queue of operations, and of that of queries. When it is full, callers wait.
const QUEUE_MAX: usize = 1024;
/// Length limit of the queue of reports, which get no answer. When it is full, reports are dropped, since they are only hints.
const FALLBACKS_MAX: usize = 4096;
/// How long one cluster may take to give the volume's record before the next one is asked too. The first cluster's record is
/// usually the newest.
const HEAD_START: Duration = Duration::from_secs(1);

/// Receives the session's events for the caches. The driver's task makes the calls, in the order of the stream.
pub(crate) trait Observer: Send + Sync + 'static {
    fn invalidated(&self, items: Vec<crate::invalidation::Invalidation>);
    /// The session has a new connection, so invalidations may have been lost (law 29).
    fn reset(&self);
    /// The session ended, and a new one follows. Its leases have ended too.
    fn session_lost(&self);
    /// The next session is in another history, so all open inodes are stale (law 9).
    fn history_left(&self) {}
    /// The turn of a request that waits for a lock on this file has come.
    fn lock_ready(&self, _: Ino) {}
    /// A lookup or a listing has brought the slices of small files.
    fn found_slices(&self, _: farshore_types::promise::FoundSlices) {}
    /// Whether the client has lost an exclusive lock, so that no change of a file may be sent (law 33).
    fn is_fenced(&self) -> bool {
        false
    }
}

/// The answer to a successful operation.
#[derive(Debug)]
pub(crate) struct Done {
    pub reply: Reply,
    pub index: LogIndex,
    /// The history in which the session holds the created inode open; `None` if it does not.
    pub opened: Option<u64>,
}

type OpAnswer = Result<Done, OpError>;
type QueryAnswer = Result<(QueryReply, LogIndex), OpError>;

pub(crate) struct OpRequest {
    pub op: AnyOp,
    pub waiter: OpWaiter,
}

/// The caller that waits for an operation's answer.
#[derive(Debug)]
pub(crate) struct OpWaiter {
    pub answer: oneshot::Sender<OpAnswer>,
    /// Whether the session is to hold open the inode that the operation creates.
    pub open: bool,
    /// When the change was made, if that was earlier ([`Session::now`]).
    pub at: Option<LogTime>,
    /// Generation of the only session that may send the operation; `None`: any.
    pub of_session: Option<u64>,
    /// The history to which the inode numbers in the operation belong.
    pub of_history: u64,
}

/// What a query asks for besides its answer.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct QueryOptions {
    /// A mirror answers such a lookup only when it has caught up, also if the name exists (law 34).
    pub barrier: bool,
    /// It counts only in its zone, which the query may have to leave.
    pub ticket: Option<(ZoneId, promises::Ticket)>,
    /// The answer may lack what other clients keep back.
    pub is_guess: bool,
    /// The client has held the inode open in another zone.
    pub reopens: bool,
    /// Is sent in place of the query.
    pub meeting: Option<farshore_types::zone::Meeting>,
}

impl QueryOptions {
    fn caching(self) -> i32 {
        let unkept = if self.is_guess { Caching::Guess } else { Caching::None };
        self.ticket.map_or(unkept, |(_, ticket)| ticket.caching).into()
    }
}

pub(crate) struct QueryRequest {
    pub query: Query,
    pub class: QueryClass,
    pub options: QueryOptions,
    pub answer: oneshot::Sender<QueryAnswer>,
}

/// A session. All clones of an `Arc` of it share its streams.
#[derive(Debug, SendSync)]
pub struct Session {
    /// The zone that gets the requests which name no inode.
    zone: ZoneId,
    router: Arc<zones::Router>,
    common: Arc<Common>,
    call_timeout: Duration,
    /// The calls for whose answers callers have waited.
    pub(crate) calls: Arc<crate::timer::Timer>,
}

impl Session {
    /// Starts the driver of zone 0. The first connection is made in the background; callers wait for it. `known` is an earlier welcome.
    pub(crate) fn start(
        config: SessionConfig,
        known: &v1::Welcome,
        observer: Arc<dyn Observer>,
        call_timeout: Duration,
    ) -> Session {
        let common = Arc::new(Common::new(&config, known));
        let router = Arc::new(zones::Router::start(config, observer.clone(), common.clone()));
        common.quotas.locked().router = Arc::downgrade(&router);
        let session = Session { zone: ZoneId::FIRST, router, common, call_timeout, calls: Arc::default() };
        session.keep_open(observer);
        session
    }

    /// Executes an operation exactly once, and waits for its answer.
    #[boxed]
    pub async fn call(&self, op: Op) -> Result<(Reply, LogIndex), OpError> {
        let done = self.call_to(op, false).await?;
        Ok((done.reply, done.index))
    }

    /// As [`Session::call`], for a change that was made at this time.
    pub(crate) async fn call_at(&self, op: Op, at: Option<LogTime>) -> Result<(Reply, LogIndex), OpError> {
        let done = self.call_past_leases(op.into(), false, at).await.0?;
        Ok((done.reply, done.index))
    }

    /// As [`Session::call`]. With `open`, the session also holds open the inode that the operation creates, as if
    /// [`Session::count_open`] and [`Query::Open`] had followed. [`Done::opened`] says whether it does.
    pub(crate) async fn call_to(&self, op: impl Into<AnyOp>, open: bool) -> OpAnswer {
        self.call_past_leases(op.into(), open, None).await.0
    }

    /// Sends a query, again after every lost connection, and waits for the answer.
    #[boxed]
    pub async fn query(&self, query: Query) -> Result<QueryReply, OpError> {
        self.query_at(query).await.map(|(reply, _)| reply)
    }

    /// As [`Session::query`], with the index of the state that answered.
    #[boxed]
    pub async fn query_at(&self, query: Query) -> QueryAnswer {
        self.query_in(query, QueryOptions::default()).await
    }

    /// Asks without recalling any lease, so the answer may lack what other clients keep back.
    pub(crate) async fn query_for_guess(&self, query: Query) -> QueryAnswer {
        self.query_in(query, QueryOptions { is_guess: true, ..QueryOptions::default() }).await
    }

    async fn query_in(&self, query: Query, options: QueryOptions) -> QueryAnswer {
        let is_open = self.first().region.is_some() && query.subject().is_some_and(|ino| self.common.opens().count(ino) > 0);
        let class = QueryClass::of(&query, is_open);
        self.send_query(query, class, options).await
    }

    /// As [`Session::query_at`]. The class decides which stream may answer.
    pub(crate) async fn query_as(&self, query: Query, class: QueryClass) -> QueryAnswer {
        self.send_query(query, class, QueryOptions::default()).await
    }

    async fn send_query(&self, query: Query, class: QueryClass, options: QueryOptions) -> QueryAnswer {
        let attempt = || async {
            let zone = self.zone_of_query(&query);
            Ok((zone, self.query_stream(self.router.stream(zone), query.clone(), class, options).await?))
        };
        let (zone, answer) = self.following([query.subject(), None], attempt).await?;
        match answer {
            (QueryReply::Path(Some(path)), index) if self.sees_zones() => {
                Ok((QueryReply::Path(Box::pin(self.complete_path(zone, path)).await?), index))
            }
            other => Ok(other),
        }
    }

    async fn query_stream(&self, stream: &zones::Stream, query: Query, class: QueryClass, options: QueryOptions) -> QueryAnswer {
        self.check_version(query.since())?;
        if let Some(region) = &stream.shared.region {
            return self.query_source(region, query, class, options).await;
        }
        let (answer, receiver) = oneshot::channel();
        self.ask((&stream.shared, &stream.queries), QueryRequest { query, class, options, answer }, receiver).await
    }

    async fn ask<R, T>(
        &self,
        (shared, queue): (&Shared, &mpsc::Sender<R>),
        request: R,
        receiver: oneshot::Receiver<Result<T, OpError>>,
    ) -> Result<T, OpError> {
        let ask = async {
            queue.send(request).await.map_err(|_| OpError::Closed)?;
            receiver.await.map_err(|_| OpError::Closed)?
        };
        let (began, asked_us) = (std::time::Instant::now(), boot_us());
        let answer = within(self.call_timeout, ask).await;
        if matches!(answer, Ok(_) | Err(OpError::Refused(ErrorKind::NotFound))) {
            shared.contact.confirmed(asked_us);
        }
        self.calls.record(began);
        answer
    }

    /// Reports that a reader had to fetch a block from another region. Drops the report if too many wait, since it is
    /// only a hint.
    pub(crate) fn report_fallback(&self, block: BlockKey) {
        let _ = self.router.stream(self.issuer_of(block.slice)).fallbacks_queue().try_send(block);
    }

    /// The bucket to which this client uploads; `None` for a reader.
    pub(crate) fn bucket(&self) -> Option<BucketId> {
        self.common.bucket()
    }

    /// The rights of the last welcome.
    pub(crate) fn grant(&self) -> Grant {
        *self.common.grant.locked()
    }

    /// Whether the token forbids overwriting file content, even with the same bytes.
    pub fn only_appends(&self) -> bool {
        self.grant().access == Access::Append
    }

    /// Whether the token may be used from this address. The cluster sees only the client's own, so a server asks this for its callers.
    pub fn allows_address(&self, address: std::net::IpAddr) -> bool {
        farshore_wire::token::allows_address(&self.common.networks.locked(), address)
    }

    /// Sets the bucket that later sessions register. The current session must register it with [`Op::UseBucket`].
    pub(crate) fn set_bucket(&self, bucket: BucketId) {
        *self.common.bucket.locked() = Some(bucket);
    }

    /// Whether the volume has reached the version `since` of the state machine, which introduced an operation or a query.
    pub(crate) fn knows(&self, since: u32) -> bool {
        self.common.version() >= since
    }

    pub(crate) fn may_lack_blocks(&self) -> bool {
        self.common.lacking_zones.load(Ordering::Acquire) > 0
    }

    pub(crate) fn packs(&self) -> bool {
        self.common.packing.load(Ordering::Acquire)
    }

    pub(crate) fn take_leased_pack(&self) -> Option<SparsePack> {
        self.router.opened(self.zone)?.shared.leased_pack.locked().take()
    }

    /// How often the cluster has begun to say that blocks may be lost.
    pub(crate) fn warnings(&self) -> u64 {
        self.common.warnings.load(Ordering::Acquire)
    }

    /// Refuses a request that needs a version which the volume has not reached. An older node could not decode the request (law 4).
    fn check_version(&self, since: u32) -> Result<(), OpError> {
        if self.knows(since) { Ok(()) } else { Err(OpError::Refused(ErrorKind::Unsupported)) }
    }

    /// Number of the current session, counted from 1.
    pub fn generation(&self) -> u64 {
        self.common.generation.load(Ordering::Acquire)
    }

    /// Number of the history that this client has seen, counted from 1. File handles of an older one are stale (law 9).
    pub(crate) fn history(&self) -> u64 {
        self.common.history.load(Ordering::Acquire)
    }

    pub(crate) fn has_left_history(&self) -> bool {
        self.history() > 1
    }

    /// How many failovers the volume has had. After each, the same index may name another state.
    pub(crate) fn failovers(&self) -> u32 {
        self.common.failovers.load(Ordering::Acquire)
    }

    /// How often the session has connected.
    pub fn connections(&self) -> u64 {
        self.stream().shared.connections.load(Ordering::Acquire)
    }

    /// The highest index that any answer carried. On a volume with several zones, only the answers of zone 0 count.
    pub fn highest_index(&self) -> LogIndex {
        LogIndex(self.stream().shared.highest_index())
    }

    /// Sends the close of an inode soon, together with others, unless the inode is open again by then.
    pub(crate) fn close_soon(&self, ino: Ino) {
        self.stream_of(ino.0).shared.close_soon(ino);
    }

    /// The time of a change that is made now, on the cluster's clock. Results increase strictly.
    pub(crate) fn now(&self) -> LogTime {
        self.common.clock.now(boot_us())
    }

    /// Time since the last message from the cluster. The client has received all invalidations that the cluster sent before it.
    pub(crate) fn silent_for(&self) -> Duration {
        self.stream().shared.contact.silent_for(boot_us())
    }

    /// Whether this client, zone 0 or this zone was silent for longer than a session lease. The client answers nothing from its caches
    /// then (law 11).
    pub(crate) fn is_cut_off(&self) -> bool {
        let now_us = boot_us();
        self.first().contact.is_cut_off(now_us) || self.stream().shared.contact.is_cut_off(now_us)
    }

    /// For tests, which a busy machine can hold up at any point: the cache takes the last contact for recent, and no timer sends a file that
    /// was created locally.
    #[doc(hidden)]
    pub fn hold_timers(&self) {
        self.common.holds_timers.store(true, Ordering::Relaxed);
    }

    pub(crate) fn holds_timers(&self) -> bool {
        self.common.holds_timers.load(Ordering::Relaxed)
    }

    /// Asks the driver to end the session, and does not wait.
    pub(crate) fn close(&self) {
        self.router.closed.send_replace(true);
    }

    /// Whether the session was asked to end.
    pub(crate) fn is_closed(&self) -> bool {
        *self.router.closed.borrow()
    }

    /// Ends the session. Waits until the driver has stopped, at most the call timeout.
    #[boxed]
    pub async fn shutdown(&self) {
        self.close();
        let _ = tokio::time::timeout(self.call_timeout, self.router.closed.closed()).await;
    }
}

/// Maps a timeout to [`OpError::Unknown`], since the operation may still take effect.
async fn within<T>(limit: Duration, ask: impl Future<Output = Result<T, OpError>>) -> Result<T, OpError> {
    while_awake(limit, ask).await.unwrap_or(Err(OpError::Unknown))
}

/// Gets the volume's record from the cluster, with a separate reader's session. A writer needs the record before it can
/// open its own session. A hanging cluster does not block the requests to the other clusters.
pub(crate) async fn fetch_record(config: &ClientConfig, limit: Duration) -> Result<(VolumeRecord, v1::Welcome), ConnectError> {
    let spare = &config.other_nodes();
    let mut searches = Vec::new();
    for cluster in &config.clusters {
        if config.uses(cluster) && !cluster.nodes.is_empty() {
            let wait = HEAD_START * searches.len() as u32;
            let search = async move {
                tokio::time::sleep(wait).await;
                link::fetch_record(&config.identity, &config.volume, &cluster.nodes, spare, config.rank, limit).await
            };
            searches.push(search.boxed());
        }
    }
    if searches.is_empty() {
        return Err(ConnectError::NoNodes { what: format!("volume `{}`", config.volume) });
    }
    futures::future::select_all(searches).await.0
}
