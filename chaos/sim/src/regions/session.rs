//! The session of a simulated mount. The client's real [`Streams`] makes every decision, and this module does what it says, as
//! `client/src/session` does: it keeps the requests and queries in flight, the open inodes, and the cached attributes of these.
//!
//! It never waits. `mount` has the tasks that connect, and that pass frames and time to it.

mod promised;

use super::script::{Client, Role};
use crate::common::Common;
use crate::identity::frame;
use crate::nodes::US;
use crate::plant::{self, Fault};
use crate::trace::now_us;
use farshore_client::internal::promises::{Holder, Ticket};
use farshore_client::internal::streams::{
    QueryClass, Question, ReadingHello, Route, Source, Streams, WritingHello, WritingWelcome,
};
use farshore_history::mounts::Closed;
use farshore_types::{
    AnyOp, BucketId, Capabilities, ClusterId, EpochId, ErrorKind, Incarnation, Ino, LogIndex, Outcome, Query, QueryReply, Rank,
    RegionId, SessionId, SessionInfo,
};
use farshore_wire::v1::{
    self, ClientFrame, client_frame::Frame as In, hello::Kind, refused::Kind as Why, server_frame::Frame as Out,
};
use farshore_wire::{decode, encode, header};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// While the primary is the source, the cache answers only if a message has arrived within so many microseconds.
const CONTACT_US: u64 = 100_000;

/// The answer to a change.
pub struct Done {
    pub outcome: Outcome,
    pub closed: Closed,
}

/// The answer to a query, and the connection on which it came.
#[derive(Clone)]
pub struct Answer {
    pub result: Result<QueryReply, ErrorKind>,
    /// `None` if the mount has answered under a promise.
    pub source: Option<Source>,
    pub failovers: u32,
    /// Whether a late region has answered, because the primary was away too. Only the reads of open files go on so.
    pub is_late: bool,
}

/// What a connection began with.
#[derive(Clone)]
pub enum Greeting {
    /// With the inodes that the hello lists.
    Writing(WritingHello, Vec<u64>),
    Reading(ReadingHello),
}

/// A connection that was welcomed.
struct Line {
    greeting: Greeting,
    send: mpsc::Sender<ClientFrame>,
    failovers: u32,
    heard_us: u64,
    /// The highest index that the region was asked to report.
    awaited: Option<LogIndex>,
    /// Dropping it ends the connection's task.
    _end: oneshot::Sender<()>,
}

struct Pending {
    sequence: u64,
    op: AnyOp,
    answer: oneshot::Sender<Done>,
}

struct Asked {
    query: Query,
    class: QueryClass,
    ticket: Option<Ticket>,
    /// The id, route and question with which it was last sent; `None` if it must be sent.
    sent: Option<(u64, Route, Question)>,
    answer: oneshot::Sender<Answer>,
}

pub struct Session {
    common: Arc<Common>,
    name: String,
    client: Client,
    streams: Streams<(u64, Outcome)>,
    holder: Holder,
    /// Whether the mount is cut off without knowing it.
    pub is_cut_off: bool,
    /// The source that the trace has named last.
    source: Source,
    id: SessionId,
    /// Whether the primary has welcomed this id.
    is_known: bool,
    /// Counts the sessions that have ended.
    pub generation: u64,
    /// Counts the histories that this client has left.
    pub histories: u64,
    /// The count of failovers in the primary's last welcome.
    failovers: u32,
    /// For a write-back mount: the inodes that others have changed or recalled, until its journal takes them.
    pub invalidated: Vec<Ino>,
    writing: Option<Line>,
    reading: Option<Line>,
    last_sequence: u64,
    requests: VecDeque<Pending>,
    last_query: u64,
    queries: Vec<Asked>,
    /// The number of users of each open inode.
    opens: BTreeMap<Ino, u32>,
    attributes: BTreeMap<Ino, Answer>,
}

/// What programs ask for.
impl Session {
    pub fn new(common: Arc<Common>, name: String, client: Client) -> Self {
        let (id, first) = (SessionId(common.dice.id()), Rank { failovers: 0, epoch: EpochId { number: 1, cluster: US } });
        let mut streams = Streams::new(id, client.region, client.consistency, first);
        let mut holder = Holder::default();
        match plant::planted() {
            Some(Fault::Streams(fault)) => streams.plant(fault),
            Some(Fault::Holder(fault)) => holder.plant(fault),
            _ => {}
        }
        Session {
            common,
            name,
            client,
            source: streams.source(),
            streams,
            holder,
            is_cut_off: false,
            id,
            is_known: false,
            generation: 0,
            histories: 0,
            failovers: 0,
            invalidated: vec![],
            writing: None,
            reading: None,
            last_sequence: 0,
            requests: VecDeque::new(),
            last_query: 0,
            queries: vec![],
            opens: BTreeMap::new(),
            attributes: BTreeMap::new(),
        }
    }

    /// Sends a change. If the session ends before the answer, the receiver fails.
    pub fn call(&mut self, op: impl Into<AnyOp>) -> oneshot::Receiver<Done> {
        let op = op.into();
        let (answer, receiver) = oneshot::channel();
        self.last_sequence += 1;
        self.requests.push_back(Pending { sequence: self.last_sequence, op, answer });
        self.send_requests(self.requests.len() - 1);
        receiver
    }

    /// Counts a user of an inode, before its `Open` is sent.
    pub fn begin_use(&mut self, ino: Ino) {
        *self.opens.entry(ino).or_default() += 1;
    }

    /// After the last user, both clusters hear of the close.
    pub fn end_use(&mut self, ino: Ino) {
        let Some(users) = self.opens.get_mut(&ino) else { return };
        *users -= 1;
        if *users == 0 {
            self.opens.remove(&ino);
            self.attributes.remove(&ino);
            for source in [Source::Primary, Source::Region] {
                self.send_query(source, &Query::Close { ino }, false, None);
            }
        }
    }

    /// The attributes of an open inode, if they may be shown without a query.
    pub fn cached(&self, ino: Ino) -> Option<Answer> {
        let is_recent = match self.streams.source() {
            Source::Region => self.streams.region_serves(now_us()),
            Source::Primary => self.writing.as_ref().is_some_and(|line| now_us() < line.heard_us + CONTACT_US),
        };
        self.attributes.get(&ino).filter(|_| is_recent).map(|answer| Answer { is_late: false, ..answer.clone() })
    }

    /// Whether the mount reads at the primary although its region is a mirror.
    pub fn is_on_detour(&self) -> bool {
        self.streams.is_detoured()
    }

    /// The generation and the count of failovers. Leases are trusted only while both stay the same.
    pub fn tenure(&self) -> (u64, u32) {
        (self.generation, self.failovers)
    }

    pub fn has_requests(&self) -> bool {
        !self.requests.is_empty()
    }
}

/// Connections.
impl Session {
    /// The first frame of a new connection to this source; `None` if the mount needs none.
    pub fn hello(&self, source: Source) -> Option<(Greeting, ClientFrame)> {
        let bucket = Some(BucketId { region: RegionId(self.client.region.0), incarnation: Incarnation(1) });
        let info = SessionInfo { host: self.name.clone(), mount: "/sim".to_owned(), options: String::new(), bucket };
        let mut hello = v1::Hello {
            header: Some(header(self.common.volume(), 0)),
            info: encode(&info),
            machine: Capabilities::CURRENT.version,
            features: Capabilities::CURRENT.features.0,
            open: self.opens.keys().map(|ino| ino.0).collect(),
            ..v1::Hello::default()
        };
        let (greeting, id, kind) = if source == Source::Region {
            let reading = self.streams.reading_hello()?;
            hello.reading = true;
            (Greeting::Reading(reading), reading.session, Kind::Reader)
        } else {
            let writing = self.streams.writing_hello();
            let epoch = writing.history.unwrap_or_default().epoch;
            (hello.epoch_number, hello.epoch_cluster) = (epoch.number, u32::from(epoch.cluster.0));
            (hello.highest_index, hello.rank, hello.resumes) = (writing.seen.0, encode(&writing.newest), self.is_known);
            hello.reads_at = writing.reads_at.map(|cluster| u32::from(cluster.0));
            (Greeting::Writing(writing, hello.open.clone()), self.id, Kind::Writer)
        };
        Some((greeting, frame(In::Hello(v1::Hello { session: id.0.to_vec().into(), kind: kind.into(), ..hello }))))
    }

    /// Takes a connection. The result resolves when the session no longer wants it.
    pub fn welcomed(
        &mut self,
        greeting: Greeting,
        welcome: &v1::Welcome,
        send: mpsc::Sender<ClientFrame>,
    ) -> oneshot::Receiver<()> {
        let epoch = EpochId { number: welcome.epoch_number, cluster: ClusterId(welcome.epoch_cluster as u8) };
        let (rank, (end, ended)) = (Rank { failovers: welcome.failovers, epoch }, oneshot::channel());
        let line =
            Line { greeting: greeting.clone(), send, failovers: rank.failovers, heard_us: now_us(), awaited: None, _end: end };
        match greeting {
            Greeting::Reading(hello) => {
                if self.streams.reading_welcomed(hello, rank) {
                    self.attributes.clear();
                }
                self.reading = Some(line);
            }
            Greeting::Writing(hello, listed) => {
                if self.streams.writing_welcomed(hello, WritingWelcome { session: self.id, rank }) {
                    (self.writing, self.is_known, self.failovers) = (Some(line), true, rank.failovers);
                    self.attributes.clear();
                    self.holder.connected();
                    self.send_requests(0);
                    // The region may have opened these while the hello was on its way.
                    let unlisted: Vec<Ino> = self.opens.keys().copied().filter(|ino| !listed.contains(&ino.0)).collect();
                    for ino in unlisted {
                        self.send_query(Source::Primary, &Query::Open { ino }, false, None);
                    }
                }
            }
        }
        self.advance();
        ended
    }

    /// The primary has refused a hello, or has ended its connection with this reason.
    pub fn refused(&mut self, why: Why) {
        if why == Why::Stale {
            self.streams.history_left();
            self.histories += 1;
        }
        if matches!(why, Why::Stale | Why::SessionLost) {
            self.common.trace.say(format!("{} ends its session: {why:?}", self.name));
            self.end();
        }
    }

    /// Gives the session up. The outcomes of its unanswered requests are unknown (law 10).
    pub fn end(&mut self) {
        self.lose(Source::Primary);
        self.requests.clear();
        self.attributes.clear();
        (self.id, self.is_known, self.last_sequence) = (SessionId(self.common.dice.id()), false, 0);
        self.generation += 1;
    }

    /// Ends the connection to a source, if there is one.
    pub fn lose(&mut self, source: Source) {
        if self.line(source).take().is_none() {
            return;
        }
        match source {
            Source::Primary => {
                self.streams.writing_lost();
                self.end_promises();
            }
            Source::Region => self.streams.reading_lost(),
        }
        for asked in &mut self.queries {
            asked.sent = asked.sent.filter(|(_, route, _)| route.source != source);
        }
    }

    fn line(&mut self, source: Source) -> &mut Option<Line> {
        match source {
            Source::Primary => &mut self.writing,
            Source::Region => &mut self.reading,
        }
    }

    /// Without a connection the frame is dropped. A connection that takes no more frames ends.
    fn send(&mut self, source: Source, message: In) {
        if !self.is_cut_off && self.line(source).as_ref().is_some_and(|line| line.send.try_send(frame(message)).is_err()) {
            self.lose(source);
        }
    }

    /// Sends the unanswered requests from this position on.
    fn send_requests(&mut self, from: usize) {
        let Some(acknowledged) = self.requests.front().map(|first| first.sequence - 1) else { return };
        let request = |pending: &Pending| v1::Request::new(pending.sequence, &pending.op);
        let requests = self.requests.iter().skip(from).map(request).collect();
        self.send(Source::Primary, In::Requests(v1::Requests { acknowledged, requests }));
    }

    /// Gives the query the id `last_query`.
    fn send_query(&mut self, source: Source, query: &Query, fresh: bool, ticket: Option<Ticket>) {
        let caching = ticket.map(|ticket| ticket.caching).unwrap_or_default().into();
        self.last_query += 1;
        let queries = vec![v1::QueryRequest { id: self.last_query, query: encode(query), fresh, caching, ..Default::default() }];
        self.send(source, In::Queries(v1::Queries { queries }));
    }
}

/// Time and frames.
impl Session {
    pub fn tick(&mut self) {
        if self.client.role != Role::Probe {
            self.streams.tick(now_us());
        }
        self.advance();
    }

    pub fn renew(&mut self) {
        for source in [Source::Primary, Source::Region] {
            let (region, wants_answer) = (u32::from(self.client.region.0), source == Source::Primary);
            self.send(source, In::Renew(v1::Renew { region, wants_answer, ..v1::Renew::default() }));
        }
    }

    /// Takes a frame of the present connection to a source. A refusal goes to [`Session::refused`] instead.
    pub fn received(&mut self, source: Source, message: Out) {
        let Some(line) = self.line(source) else { return };
        line.heard_us = now_us();
        match message {
            Out::Replies(replies) => replies.replies.iter().for_each(|reply| self.replied(reply)),
            Out::Answers(answers) => answers.answers.iter().for_each(|answer| self.answered(source, answer)),
            Out::Position(position) => {
                let age = position.age_ms.map(|ms| Duration::from_millis(u64::from(ms)));
                self.streams.region_reported(LogIndex(position.applied), age, now_us());
            }
            Out::Invalidations(message) if source == Source::Primary || self.streams.obeys_region() => {
                self.holder.recalled(message.recalled.iter().copied().map(Ino), message.recall_serial, now_us());
                self.attributes.retain(|ino, _| !message.reset && !message.inodes.contains(&ino.0));
                if self.client.role == Role::WriteBack {
                    self.invalidated.extend(message.inodes.iter().copied().map(Ino));
                }
            }
            Out::Promised(promised) => self.holder.promised(&promised, self.streams.source() == Source::Primary, now_us()),
            _ => {}
        }
        self.advance();
    }

    fn replied(&mut self, reply: &v1::Reply) {
        // An earlier reply of the same frame may have ended the connection.
        if self.writing.is_none() {
            return;
        }
        match decode::<Outcome>(&reply.outcome) {
            Err(_) => self.common.trace.broken("a reply cannot be decoded"),
            Ok(Err(ErrorKind::SessionLost)) => self.refused(Why::SessionLost),
            Ok(Err(kind)) if kind.is_retryable() || kind == ErrorKind::Fenced => self.lose(Source::Primary),
            Ok(outcome) => {
                if let Some(replied) = self.streams.replied(LogIndex(reply.log_index), (reply.sequence, outcome), now_us()) {
                    self.deliver(replied);
                }
            }
        }
    }

    fn deliver(&mut self, (sequence, outcome): (u64, Outcome)) {
        let Some(failovers) = self.writing.as_ref().map(|line| line.failovers) else { return };
        // A reply out of turn belongs to a request that was sent twice, and so is answered twice.
        let Some(pending) = self.requests.pop_front_if(|pending| pending.sequence == sequence) else { return };
        let region = (self.streams.source() == Source::Region).then_some(self.client.region.0);
        // The program may have ended.
        let _ = pending.answer.send(Done { outcome, closed: Closed { at: now_us(), failovers, region } });
    }

    fn answered(&mut self, source: Source, answer: &v1::Answer) {
        let Some(failovers) = self.line(source).as_ref().map(|line| line.failovers) else { return };
        let Some(at) = self.queries.iter().position(|asked| asked.sent.is_some_and(|(id, ..)| id == answer.id)) else { return };
        let Some((.., question)) = self.queries[at].sent.take() else { return };
        let Ok(result) = decode::<Result<QueryReply, ErrorKind>>(&answer.result) else {
            return self.common.trace.broken("an answer cannot be decoded");
        };
        let (index, is_probe) = (LogIndex(answer.log_index), self.client.role == Role::Probe);
        let is_used = match (&result, source) {
            (Err(kind), _) if kind.is_retryable() || *kind == ErrorKind::Fenced => return self.lose(source),
            (Err(ErrorKind::Leased), Source::Region) => {
                // Only the primary can recall a lease.
                self.queries[at].class = QueryClass::Referred;
                false
            }
            (_, Source::Region) => is_probe || self.streams.region_answered(question, index, now_us()),
            (_, Source::Primary) => self.streams.primary_answered(question.class, index),
        };
        if is_used {
            let is_late = source == Source::Region && !self.streams.region_serves(now_us());
            let (asked, found) = (self.queries.remove(at), Answer { result, source: Some(source), failovers, is_late });
            self.keep(&asked, &found, answer);
            self.hand_on(&asked.query, found, asked.answer);
        }
    }

    fn hand_on(&mut self, query: &Query, answer: Answer, to: oneshot::Sender<Answer>) {
        if let Query::GetAttr { ino } = query
            && self.opens.contains_key(ino)
        {
            self.attributes.insert(*ino, answer.clone());
        }
        // The program may have stopped waiting.
        let _ = to.send(answer);
    }

    /// Does all that [`Streams`] asks for after an event.
    fn advance(&mut self) {
        for replied in self.streams.take_released() {
            self.deliver(replied);
        }
        if self.streams.is_writing_outdated() {
            self.lose(Source::Primary);
        }
        if let Some(Line { greeting: Greeting::Reading(hello), .. }) = &self.reading
            && Some(*hello) != self.streams.reading_hello()
        {
            self.lose(Source::Region);
        }
        if let (Some(line), Some(index)) = (&mut self.reading, self.streams.awaited())
            && line.awaited < Some(index)
        {
            line.awaited = Some(index);
            self.send(Source::Region, In::AwaitIndex(v1::AwaitIndex { index: index.0 }));
        }
        if std::mem::replace(&mut self.source, self.streams.source()) != self.source {
            self.common.trace.say(format!("{} reads at {:?}", self.name, self.source));
        }
        self.send_for_promises();
        self.queries.retain(|asked| !asked.answer.is_closed());
        (0..self.queries.len()).for_each(|at| self.route(at));
    }

    /// Sends the query at this position, unless it must wait or is on its way by the right route.
    fn route(&mut self, at: usize) {
        let question = self.streams.question(self.queries[at].class);
        let is_probing = self.client.role == Role::Probe && question.class != QueryClass::Referred;
        let route = if is_probing && self.streams.reading_hello().is_some() {
            Some(Route { source: Source::Region, is_fresh: question.is_fresh })
        } else {
            self.streams.route(question.class, now_us())
        };
        let Some(route) = route else { return };
        if self.line(route.source).is_some() && self.queries[at].sent.is_none_or(|(_, sent, _)| sent != route) {
            self.queries[at].sent = Some((self.last_query + 1, route, question));
            let query = self.queries[at].query.clone();
            self.send_query(route.source, &query, route.is_fresh, self.queries[at].ticket);
        }
    }
}
