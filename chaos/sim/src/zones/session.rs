//! A client's session, with a stream to each zone that it uses. It makes one call at a time, and ends when a call gets no answer.

use crate::identity::{Identity, frame};
use crate::net::{End, Group};
use crate::plant::{self, Fault};
use crate::scripted::world::{History, Sent, World};
use crate::trace::now_us;
use crate::upstream::{Connection, connect};
use farshore_client::internal::histories::Histories;
use farshore_types::zone::{Meeting, MeetingKind, NEEDS_MEETING, ZoneId};
use farshore_types::{
    AnyOp, ClusterId, EpochId, ErrorKind, Ino, Locked, Op, Query, QueryReply, Rank, Reply, Sequence, SessionId,
};
use farshore_wire::v1::{
    ClientFrame, Goodbye, Place, Queries, QueryRequest, Renew, Request, Requests, client_frame::Frame as In, hello::Kind,
    refused::Kind as Why, server_frame::Frame as Out,
};
use farshore_wire::{decode, encode};
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use prost::bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// The longest wait for the answer to a call.
const PATIENCE: Duration = Duration::from_secs(6);
/// The pause between two attempts to connect, and between two looks at the session's other streams.
const PAUSE: Duration = Duration::from_millis(150);
/// The pause before a request that waits for another zone is sent again.
const RESEND: Duration = Duration::from_millis(80);
/// A stream renews its session after so many microseconds, and connects again after a silence of so many.
const RENEWAL_US: u64 = 500_000;
const SILENCE_US: u64 = 1_500_000;
/// A call follows its inode through at most so many zones, and asks for at most so many meetings.
const HOPS_MAX: usize = 12;

/// An answer, with the zone's index and the history in which it was given.
pub struct Answer<T> {
    pub result: Result<T, ErrorKind>,
    pub index: u64,
    pub history: History,
    /// Whether the zone has refused the call because an inode has moved.
    is_sent_on: bool,
}

/// What a reply and the answer to a query have in common.
struct Heard {
    result: Bytes,
    index: u64,
    places: Vec<Place>,
}

struct Call {
    /// The sequence of a request, or the id of a query.
    number: u64,
    frame: In,
    answer: oneshot::Sender<(Heard, History)>,
}

/// What the streams of a session share.
struct Client {
    world: Arc<World>,
    id: SessionId,
    kind: Kind,
    region: ClusterId,
    secret: String,
    /// `None` once the session is over.
    histories: Mutex<Option<Histories>>,
}

/// Dropping a session kills its client.
pub struct Session {
    client: Arc<Client>,
    streams: BTreeMap<ZoneId, mpsc::Sender<Call>>,
    sequences: BTreeMap<ZoneId, u64>,
    queries: u64,
    /// The last that it has heard of the inodes that have moved.
    pub places: BTreeMap<Ino, ZoneId>,
    /// The lock under which the session makes its changes: its zone, and the index at which it was given.
    pub lock: Option<(ZoneId, u64)>,
}

impl Drop for Session {
    fn drop(&mut self) {
        *self.client.histories.locked() = None;
    }
}

impl Session {
    /// A writer goes to a primary, and must call zone 0 first. A reader stays in its region.
    pub fn new(world: &Arc<World>, kind: Kind, region: ClusterId, secret: String) -> Session {
        let (id, histories) = (SessionId(world.common.dice.id()), Mutex::new(Some(Histories::default())));
        let client = Arc::new(Client { world: world.clone(), id, kind, region, secret, histories });
        let streams = BTreeMap::from([(ZoneId::FIRST, Stream::start(client.clone(), ZoneId::FIRST))]);
        Session { client, streams, sequences: BTreeMap::new(), queries: 0, places: BTreeMap::new(), lock: None }
    }

    pub fn id(&self) -> SessionId {
        self.client.id
    }

    /// Sends a request, and records when it was sent and answered.
    pub async fn change(&mut self, zone: ZoneId, op: AnyOp) -> Option<Answer<Reply>> {
        let world = self.client.world.clone();
        let sequence = *self.sequences.entry(zone).and_modify(|last| *last += 1).or_insert(1);
        let request = match &op {
            AnyOp::Basic(op) => Request { sequence, op: encode(op), ..Request::default() },
            AnyOp::Extended(op) => Request { sequence, extended_op: encode(op), ..Request::default() },
        };
        let key = (zone, (self.id(), Sequence(sequence)));
        world.record().requests.insert(key, Sent { op, sent_us: now_us(), succeeded: None, lock: self.lock });
        let requests = In::Requests(Requests { acknowledged: sequence - 1, requests: vec![request] });
        let answer = self.call(zone, sequence, requests, |bytes| decode(bytes).ok()).await?;
        match &answer.result {
            Ok(_) => world.record().requests.get_mut(&key)?.succeeded = Some((now_us(), answer.history)),
            Err(error) => world.say(format!("{}#{sequence} fails in zone {zone}: {error:?}", self.id())),
        }
        Some(answer)
    }

    pub async fn query(&mut self, zone: ZoneId, query: Query) -> Option<Answer<QueryReply>> {
        self.send_query(zone, QueryRequest { query: encode(&query), ..QueryRequest::default() }).await
    }

    async fn send_query(&mut self, zone: ZoneId, request: QueryRequest) -> Option<Answer<QueryReply>> {
        self.queries += 1;
        let queries = vec![QueryRequest { id: self.queries, ..request }];
        self.call(zone, self.queries, In::Queries(Queries { queries }), |bytes| decode(bytes).ok()).await
    }

    pub async fn close(mut self) {
        self.call(ZoneId::FIRST, 0, In::Goodbye(Goodbye {}), |_| Some(Ok(()))).await;
    }

    async fn call<T>(
        &mut self,
        zone: ZoneId,
        number: u64,
        frame: In,
        parse: fn(&Bytes) -> Option<Result<T, ErrorKind>>,
    ) -> Option<Answer<T>> {
        let stream = self.streams.entry(zone).or_insert_with(|| Stream::start(self.client.clone(), zone));
        let ((answer, answered), world) = (oneshot::channel(), &self.client.world);
        let newest = world.common.witness.get().filter(|_| self.client.kind == Kind::Writer).map(|_| world.rank());
        stream.try_send(Call { number, frame, answer }).ok()?;
        let (Heard { result, index, places }, history) = SimRuntime::timeout(PATIENCE, answered).await.ok()?.ok()?;
        let result = parse(&result)?;
        if let Some(newest) = newest.filter(|newest| history.0.failovers < newest.failovers && result.is_ok()) {
            world.judge(Err(format!("witness: zone {zone} of a former primary serves after the start of {}", newest.epoch)));
        }
        self.places.extend(places.iter().map(|place| (Ino(place.ino), ZoneId(place.zone as u16))));
        Some(Answer { is_sent_on: result.is_err() && !places.is_empty(), result, index, history })
    }
}

/// The calls that follow their inodes (law 44).
impl Session {
    pub fn zone_of(&self, ino: Ino) -> ZoneId {
        self.places.get(&ino).copied().unwrap_or(ZoneId::of_id(ino.0))
    }

    pub async fn change_at(&mut self, ino: Ino, op: AnyOp) -> Option<Answer<Reply>> {
        for _ in 0..HOPS_MAX {
            let answer = self.change(self.zone_of(ino), op.clone()).await?;
            if !answer.is_sent_on {
                return Some(answer);
            }
        }
        None
    }

    pub async fn query_at(&mut self, ino: Ino, query: Query) -> Option<Answer<QueryReply>> {
        self.follow(ino, QueryRequest { query: encode(&query), ..QueryRequest::default() }).await
    }

    pub async fn reopen(&mut self, ino: Ino) -> Option<Answer<QueryReply>> {
        self.follow(ino, QueryRequest { query: encode(&Query::Open { ino }), reopens: true, ..QueryRequest::default() }).await
    }

    async fn follow(&mut self, ino: Ino, request: QueryRequest) -> Option<Answer<QueryReply>> {
        for _ in 0..HOPS_MAX {
            let answer = self.send_query(self.zone_of(ino), request.clone()).await?;
            if !answer.is_sent_on {
                return Some(answer);
            }
        }
        None
    }

    /// Makes a change of two inodes, in a meeting if it needs one.
    pub async fn change_both(&mut self, inos: [Ino; 2], mut kind: MeetingKind, op: Op) -> Option<Result<Reply, ErrorKind>> {
        for _ in 0..HOPS_MAX {
            let (id, meets) = (
                self.queries,
                matches!(kind, MeetingKind::WithPermit | MeetingKind::WithTrees(..))
                    || self.zone_of(inos[0]) != self.zone_of(inos[1]),
            );
            if meets {
                match self.meet(Meeting::Arrange { id, inos, kind }).await?.result {
                    Ok(_) => {}
                    Err(ErrorKind::Busy) => {
                        SimRuntime::sleep(RESEND).await;
                        continue;
                    }
                    Err(error) => return Some(Err(error)),
                }
            }
            let answer = self.change(self.zone_of(inos[0]), op.clone().into()).await?;
            if meets {
                self.meet(Meeting::Leave { id }).await?;
                match (&answer.result, kind) {
                    (Ok(_), MeetingKind::WithPermit) => self.client.world.note("rename with a permit"),
                    (Ok(_), _) => self.client.world.note("change in a meeting"),
                    (Err(ErrorKind::InvalidArgument), MeetingKind::WithPermit) => self.client.world.note("loop refused"),
                    (Err(_), _) => {}
                }
            }
            match answer.result {
                Err(NEEDS_MEETING) => kind = MeetingKind::WithPermit,
                _ if answer.is_sent_on => {}
                result => return Some(result),
            }
        }
        None
    }

    async fn meet(&mut self, meeting: Meeting) -> Option<Answer<QueryReply>> {
        self.send_query(ZoneId::FIRST, QueryRequest { meeting: encode(&meeting), ..QueryRequest::default() }).await
    }
}

struct Stream {
    client: Arc<Client>,
    zone: ZoneId,
    identity: Identity,
    rank: Rank,
    calls: mpsc::Receiver<Call>,
    unanswered: Option<Call>,
    /// Whether that call has just been answered with `Busy`.
    is_put_off: bool,
}

impl Stream {
    fn start(client: Arc<Client>, zone: ZoneId) -> mpsc::Sender<Call> {
        let ((sender, calls), identity) = (mpsc::channel(1), Identity::new(client.id.0, client.kind));
        let stream = Stream { client, zone, identity, rank: Rank::default(), calls, unanswered: None, is_put_off: false };
        drop(SimRuntime::spawn(stream.run()));
        sender
    }

    async fn run(mut self) {
        while self.client.histories.locked().is_some() {
            if let Some(at) = self.choose_node()
                && let Some(connection) = connect(&self.client.world.common.net, self.client.region, at).await
            {
                self.converse(connection).await;
            }
            SimRuntime::sleep(PAUSE).await;
        }
    }

    /// Any node that believes that it serves this client, also a deposed one.
    fn choose_node(&self) -> Option<usize> {
        let Client { world, kind, region, .. } = &*self.client;
        let net = &world.common.net;
        let serves = |at: &usize| {
            let Some(life) = net.life(*at).filter(|life| life.node.consensus.is_leader()) else { return false };
            let is_primary = || life.node.state.role().is_ok_and(|role| role.is_primary());
            net.is_open(End::Client(*region), End::Node(*at))
                && if *kind == Kind::Writer { is_primary() } else { net.cluster(*at) == *region }
        };
        let places = world.script.regions.iter().flat_map(|&cluster| net.places(Group { cluster, zone: self.zone }));
        net.dice.pick(&places.filter(serves).collect::<Vec<_>>())
    }

    fn hello(&self) -> ClientFrame {
        let Client { world, region, secret, .. } = &*self.client;
        let mut first = self.identity.hello(&self.zone.group_name(world.common.volume()), "sim", *region);
        if let Some(In::Hello(hello)) = &mut first.frame {
            hello.rank = encode(&self.rank);
            hello.header.get_or_insert_default().token = secret.clone().into_bytes().into();
        }
        first
    }

    /// Whether the client's own rule lets it use this connection (law 9); `None` if it never will.
    fn may_call(&self) -> Option<bool> {
        let histories = self.client.histories.locked();
        let histories = histories.as_ref().filter(|it| it.unchecked().all(|zone| zone != self.zone))?;
        Some(histories.may_use() || plant::is(Fault::HistoryOfOneZone))
    }

    /// Returns when the connection is of no more use.
    async fn converse(&mut self, mut connection: Connection) -> Option<()> {
        connection.send.send(self.hello()).await.ok()?;
        let first = SimRuntime::timeout(Duration::from_micros(SILENCE_US), connection.receive.recv()).await;
        self.hear(first.ok()??.frame?)?;
        let (mut is_sent, mut heard_us, mut renewed_us) = (false, now_us(), 0);
        while now_us() < heard_us + SILENCE_US {
            if std::mem::take(&mut self.is_put_off) {
                SimRuntime::sleep(RESEND).await;
                is_sent = false;
            }
            if self.may_call()?
                && !is_sent
                && let Some(call) = &self.unanswered
            {
                connection.send.send(frame(call.frame.clone())).await.ok()?;
                is_sent = true;
            }
            if now_us() > renewed_us + RENEWAL_US {
                connection.send.send(frame(In::Renew(Renew { wants_answer: true, ..Renew::default() }))).await.ok()?;
                renewed_us = now_us();
            }
            tokio::select! {
                biased;
                message = connection.receive.recv() => {
                    self.hear(message?.frame?)?;
                    heard_us = now_us();
                }
                call = self.calls.recv() => (self.unanswered, is_sent) = (Some(call?), false),
                () = SimRuntime::sleep(PAUSE) => {}
            }
        }
        None
    }

    /// `None` ends the connection.
    fn hear(&mut self, message: Out) -> Option<()> {
        match message {
            Out::Welcome(welcome) => {
                let epoch = EpochId { number: welcome.epoch_number, cluster: ClusterId(welcome.epoch_cluster as u8) };
                let (rank, mut histories) = (Rank { failovers: welcome.failovers, epoch }, self.client.histories.locked());
                if self.zone.is_first() {
                    histories.take_if(|it| !it.first_welcomed(rank, welcome.zones.len() as u16 + 1));
                } else if !histories.as_mut()?.welcomed(self.zone, rank) {
                    return None;
                }
                self.rank = rank;
                self.identity.welcomed(&welcome);
            }
            Out::Replies(replies) => {
                for reply in replies.replies {
                    match decode::<Result<Reply, ErrorKind>>(&reply.outcome).ok()? {
                        Err(ErrorKind::Busy) => self.is_put_off = true,
                        Err(error) if error.is_retryable() => return None,
                        _ => self.answer(
                            reply.sequence,
                            Heard { result: reply.outcome, index: reply.log_index, places: reply.places },
                        ),
                    }
                }
            }
            Out::Answers(answers) => {
                for it in answers.answers {
                    self.answer(it.id, Heard { result: it.result, index: it.log_index, places: it.places });
                }
            }
            Out::Refused(refused) => {
                self.client.world.say(format!(
                    "zone {} refuses {}: {:?}, {}",
                    self.zone,
                    self.client.id,
                    refused.kind(),
                    refused.text
                ));
                // The holder of a revoked token goes on in the other zones for as long as they let it.
                let is_ignored =
                    (plant::is(Fault::HistoryOfOneZone) || refused.kind() == Why::Denied) && self.unanswered.is_none();
                if matches!(refused.kind(), Why::SessionLost | Why::Stale | Why::Denied) && !is_ignored {
                    *self.client.histories.locked() = None;
                }
                return None;
            }
            _ => {}
        }
        Some(())
    }

    fn answer(&mut self, number: u64, heard: Heard) {
        self.identity.saw(heard.index);
        if let Some(call) = self.unanswered.take_if(|call| call.number == number) {
            drop(call.answer.send((heard, self.client.world.history(self.rank))));
        }
    }
}
