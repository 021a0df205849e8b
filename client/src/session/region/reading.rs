//! The task of the reading stream. It keeps a connection to the leader of the region's cluster, sends queries there, and passes on the
//! region's positions and invalidations.
//!
//! The stream has no state that outlives a connection. Unanswered queries are dropped with it, and their callers ask again.

use super::Region;
use crate::session::answers::invalidations_of;
use crate::session::driver::{BATCH_MAX, OUTBOX_MAX, QUERIES_MAX};
use crate::session::link::{self, Finder, Link, frame};
use crate::session::streams::{Question, ReadingHello, TICK};
use crate::session::{Observer, OpError, QueryOptions, QueryRequest, SessionConfig, Shared};
use farshore_types::{BlockKey, ErrorKind, Grant, Locked, LogIndex, Query, QueryReply, SessionInfo};
use farshore_wire::tls::Identity;
use farshore_wire::v1::{self, client_frame::Frame as Out, server_frame::Frame as In};
use farshore_wire::{boot_us, decode, encode};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Interval, MissedTickBehavior};
use tokio_stream::StreamExt;

/// A leader reports its position ten times a second, so a connection ends after this much silence. That includes a suspension of this
/// client, after which the frames that have waited would seem recent.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Why a connection ended.
enum End {
    /// The client needs another connection, or none.
    Outdated,
    /// The node does not serve. It may have named the leader.
    Failed(Option<String>),
}

pub(in crate::session) struct Reader {
    identity: Identity,
    volume: String,
    group: u64,
    info: SessionInfo,
    /// Number of the region whose bucket the client asks first.
    region_number: u32,
    region: Arc<Region>,
    finder: Finder,
    queries: mpsc::Receiver<QueryRequest>,
    fallbacks: mpsc::Receiver<BlockKey>,
}

/// The state of one connection.
struct Connection<'a> {
    region: &'a Region,
    shared: &'a Shared,
    observer: &'a dyn Observer,
    grant: Grant,
    asked: BTreeMap<u64, (Question, QueryRequest)>,
    last_query: u64,
    /// The highest index that the region was asked to report.
    awaited: Option<LogIndex>,
    outbox: VecDeque<v1::ClientFrame>,
}

fn ticks() -> Interval {
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

impl Reader {
    pub(super) fn new(
        config: &SessionConfig,
        nodes: Vec<String>,
        region: Arc<Region>,
        queries: mpsc::Receiver<QueryRequest>,
        fallbacks: mpsc::Receiver<BlockKey>,
    ) -> Reader {
        Reader {
            identity: config.identity.clone(),
            volume: config.volume.clone(),
            group: config.group,
            info: config.info.clone(),
            region_number: config.reports.region(),
            region,
            finder: Finder::new(nodes),
            queries,
            fallbacks,
        }
    }

    /// Runs until the session is closed. It says no goodbye: after a takeover the id belongs to another process, and otherwise the end of
    /// the session reaches the region through the changelog.
    pub(in crate::session) async fn run(
        mut self,
        shared: Arc<Shared>,
        observer: Arc<dyn Observer>,
        mut closed: watch::Receiver<bool>,
    ) {
        let region = self.region.clone();
        let ticking = async {
            let mut ticks = ticks();
            loop {
                ticks.tick().await;
                region.update(|streams, now_us| streams.tick(now_us));
                let in_region = if region.read(|streams| streams.is_detoured()) { 0.0 } else { 1.0 };
                metrics::gauge!("farshore_reads_in_region", "region" => region.name.clone()).set(in_region);
            }
        };
        tokio::select! {
            () = async { drop(closed.wait_for(|closed| *closed).await) } => {}
            () = ticking => {}
            () = self.keep_connected(&shared, &*observer) => {}
        }
    }

    async fn keep_connected(&mut self, shared: &Shared, observer: &dyn Observer) {
        let region = self.region.clone();
        loop {
            let Some(wanted) = region.read(|streams| streams.reading_hello()) else {
                region.wakes_reading.notified().await;
                continue;
            };
            // Collects changes before the hello lists the open inodes, so that none is missed in between.
            *region.unreported.locked() = Some(BTreeSet::new());
            let (node, hello) = (self.finder.node(), self.hello(wanted, shared));
            let opened = link::open(&self.identity, &node, self.finder.connect_timeout(), hello).await;
            let wait = match opened {
                Ok(link) => {
                    self.finder.served();
                    self.finder.learn(&link.welcome.nodes);
                    let mut connection = Connection::new(&region, shared, observer, &link);
                    let end = self.serve(link, wanted, &mut connection).await;
                    // The route changes before the unanswered queries are dropped, so that their callers wait for the next one.
                    region.update(|streams, _| streams.reading_lost());
                    match end {
                        End::Outdated => Duration::ZERO,
                        End::Failed(leader) => self.finder.failed(leader.as_deref()),
                    }
                }
                Err(error) => {
                    tracing::debug!(volume = self.volume, "no reading stream: {}", error.text(&node));
                    self.finder.not_opened(&error)
                }
            };
            *region.unreported.locked() = None;
            tokio::time::sleep(wait).await;
        }
    }

    /// Names no epoch, since [`Streams`](crate::session::streams::Streams) compares the region's history with the primary's.
    fn hello(&self, wanted: ReadingHello, shared: &Shared) -> v1::Hello {
        let info = SessionInfo { bucket: shared.common.bucket(), ..self.info.clone() };
        let hello = link::hello(&self.volume, self.group, wanted.session, v1::hello::Kind::Reader, encode(&info));
        let grant = *shared.common.grant.locked();
        let open = shared.common.opens().tell_all().map(|ino| grant.translate(ino).0).collect();
        v1::Hello { reading: true, open, ..hello }
    }

    async fn serve(&mut self, mut link: Link, hello: ReadingHello, connection: &mut Connection<'_>) -> End {
        let region = connection.region;
        if region.update(|streams, _| streams.reading_welcomed(hello, link::rank(&link.welcome))) {
            connection.observer.reset();
        }
        let (mut renew, mut ticks, mut heard_us) = (link.renewals(), ticks(), boot_us());
        let is_silent = |heard_us: u64| Duration::from_micros(boot_us().saturating_sub(heard_us)) > SILENCE_MAX;
        let (mut queries, mut fallbacks) = (Vec::new(), Vec::new());
        loop {
            let (wanted, awaited) = region.read(|streams| (streams.reading_hello(), streams.awaited()));
            if wanted != Some(hello) {
                return End::Outdated;
            }
            let has_space = connection.outbox.len() < OUTBOX_MAX;
            if has_space {
                connection.await_index(awaited);
            }
            let query_limit = if has_space { QUERIES_MAX.saturating_sub(connection.asked.len()).min(BATCH_MAX) } else { 0 };
            tokio::select! {
                received = link.inbound.next() => {
                    let Some(Ok(message)) = received.filter(|_| !is_silent(heard_us)) else { return End::Failed(None) };
                    heard_us = boot_us();
                    if let Some(In::Nodes(nodes)) = &message.frame {
                        self.finder.learn(&nodes.addresses);
                    }
                    if let Some(end) = connection.received(message) { return end }
                }
                permit = link.out.reserve(), if !connection.outbox.is_empty() => {
                    let Ok(permit) = permit else { return End::Failed(None) };
                    permit.send(connection.outbox.pop_front().expect("guarded by the branch's condition"));
                }
                _ = self.queries.recv_many(&mut queries, query_limit), if query_limit > 0 => connection.ask(queries.drain(..)),
                _ = self.fallbacks.recv_many(&mut fallbacks, BATCH_MAX), if has_space => {
                    connection.outbox.push_back(link::prioritise(fallbacks.drain(..), self.region_number));
                }
                _ = renew.tick(), if has_space => {
                    // The client's health reports go to the primary.
                    connection.outbox.push_back(frame(Out::Renew(v1::Renew { region: self.region_number, ..Default::default() })));
                }
                _ = ticks.tick() => {
                    if is_silent(heard_us) { return End::Failed(None) }
                    connection.asked.retain(|_, (_, request)| !request.answer.is_closed());
                    if has_space { connection.report_opens() }
                }
                () = region.wakes_reading.notified() => {}
            }
        }
    }
}

impl<'a> Connection<'a> {
    fn new(region: &'a Region, shared: &'a Shared, observer: &'a dyn Observer, link: &Link) -> Self {
        let grant = link.grant;
        // A client that has not reached the primary yet knows its rights only from the region.
        *shared.common.grant.locked() = grant;
        shared.common.networks.locked().clone_from(&link.welcome.networks);
        let (asked, outbox) = (BTreeMap::new(), VecDeque::new());
        Connection { region, shared, observer, grant, asked, last_query: 0, awaited: None, outbox }
    }

    fn await_index(&mut self, awaited: Option<LogIndex>) {
        if let Some(index) = awaited.filter(|_| awaited > self.awaited) {
            self.awaited = awaited;
            self.outbox.push_back(frame(Out::AwaitIndex(v1::AwaitIndex { index: index.0 })));
        }
    }

    fn request(&mut self, query: Query, fresh: bool, options: QueryOptions) -> v1::QueryRequest {
        let (barrier, caching) = (options.barrier && fresh, options.caching());
        self.last_query += 1;
        v1::QueryRequest {
            id: self.last_query,
            query: encode(&query.translated(&self.grant)),
            fresh,
            barrier,
            caching,
            ..Default::default()
        }
    }

    fn push_queries(&mut self, queries: &[v1::QueryRequest]) {
        let frames = queries.chunks(BATCH_MAX).map(|queries| frame(Out::Queries(v1::Queries { queries: queries.to_vec() })));
        self.outbox.extend(frames);
    }

    fn ask(&mut self, requests: impl Iterator<Item = QueryRequest>) {
        let mut queries = Vec::new();
        for request in requests.filter(|request| !request.answer.is_closed()) {
            let question = self.region.read(|streams| streams.question(request.class));
            queries.push(self.request(request.query.clone(), question.is_fresh, request.options));
            self.asked.insert(self.last_query, (question, request));
        }
        self.push_queries(&queries);
    }

    /// Sends the closes, and opens the files that this client has created, so that the region sends their invalidations too. An inode that
    /// is opened after this check has its own query, which follows the close.
    fn report_opens(&mut self) {
        let unreported = self.region.unreported.locked().as_mut().map(std::mem::take).unwrap_or_default();
        let news: Vec<Query> = {
            let mut opens = self.shared.common.opens();
            let news_of = |ino| if opens.tell(ino) { Query::Open { ino } } else { Query::Close { ino } };
            unreported.into_iter().map(news_of).collect()
        };
        let queries: Vec<_> = news.into_iter().map(|query| self.request(query, false, QueryOptions::default())).collect();
        self.push_queries(&queries);
    }

    fn received(&mut self, message: v1::ServerFrame) -> Option<End> {
        match message.frame? {
            In::Answers(answers) => return answers.answers.into_iter().find_map(|answer| self.answered(answer)),
            In::Refused(refused) => return Some(End::Failed(Some(refused.leader))),
            In::Position(position) => {
                let age = position.age_ms.map(|ms| Duration::from_millis(u64::from(ms)));
                self.region.update(|streams, now_us| streams.region_reported(LogIndex(position.applied), age, now_us));
            }
            In::Invalidations(message) if self.region.read(|streams| streams.obeys_region()) => {
                if message.reset {
                    self.observer.reset();
                } else {
                    self.observer.invalidated(invalidations_of(message, &self.grant));
                }
            }
            _ => {}
        }
        None
    }

    fn answered(&mut self, answer: v1::Answer) -> Option<End> {
        let result = match decode::<Result<QueryReply, ErrorKind>>(&answer.result) {
            Ok(Err(kind)) if kind.is_retryable() => return Some(End::Failed(None)),
            Ok(result) => result.map(|reply| reply.translated(&self.grant)),
            Err(_) => return Some(End::Failed(None)),
        };
        let ((question, request), index) = (self.asked.remove(&answer.id)?, LogIndex(answer.log_index));
        if self.region.update(|streams, now_us| streams.region_answered(question, index, now_us)) {
            if let Ok(QueryReply::Attr(attr)) = &result {
                self.shared.common.clock.observe(attr.ctime);
            }
            if let Some((_, ticket)) = request.options.ticket.filter(|(zone, _)| zone.is_first()) {
                self.shared.promises.keep((&request.query, ticket), (&result, &answer), &self.grant, self.observer);
            }
            let _ = request.answer.send(result.map(|reply| (reply, index)).map_err(OpError::Refused));
        }
        None
    }
}
