//! A client's session, with a stream to each zone that it uses. It makes one call at a time, and ends when a call gets no answer.

use super::world::{History, Sent, World};
use crate::identity::{Identity, frame};
use crate::net::{End, Group};
use crate::plant::{self, Fault};
use crate::regions::CLUSTERS;
use crate::trace::now_us;
use crate::upstream::{Connection, connect};
use farshore_client::histories::Histories;
use farshore_types::zone::ZoneId;
use farshore_types::{AnyOp, ClusterId, EpochId, ErrorKind, Locked, Query, QueryReply, Rank, Reply, Sequence, SessionId};
use farshore_wire::v1::{
    ClientFrame, Goodbye, Queries, QueryRequest, Renew, Request, Requests, client_frame::Frame as In, hello::Kind,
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

/// An answer, with the zone's index and the history in which it was given.
pub struct Answer<T> {
    pub result: Result<T, ErrorKind>,
    pub index: u64,
    pub history: History,
}

struct Call {
    /// The sequence of a request, or the id of a query.
    number: u64,
    frame: In,
    answer: oneshot::Sender<(Bytes, u64, History)>,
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
        Session { client, streams, sequences: BTreeMap::new(), queries: 0, lock: None }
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
        let (bytes, index, history) = self.call(zone, sequence, requests).await?;
        let result: Result<Reply, ErrorKind> = decode(&bytes).ok()?;
        match &result {
            Ok(_) => world.record().requests.get_mut(&key)?.succeeded = Some((now_us(), history)),
            Err(error) => world.say(format!("{}#{sequence} fails in zone {zone}: {error:?}", self.id())),
        }
        Some(Answer { result, index, history })
    }

    pub async fn query(&mut self, zone: ZoneId, query: Query) -> Option<Answer<QueryReply>> {
        self.queries += 1;
        let queries = vec![QueryRequest { id: self.queries, query: encode(&query), ..QueryRequest::default() }];
        let (bytes, index, history) = self.call(zone, self.queries, In::Queries(Queries { queries })).await?;
        Some(Answer { result: decode(&bytes).ok()?, index, history })
    }

    pub async fn close(mut self) {
        self.call(ZoneId::FIRST, 0, In::Goodbye(Goodbye {})).await;
    }

    async fn call(&mut self, zone: ZoneId, number: u64, frame: In) -> Option<(Bytes, u64, History)> {
        let stream = self.streams.entry(zone).or_insert_with(|| Stream::start(self.client.clone(), zone));
        let ((answer, answered), world) = (oneshot::channel(), &self.client.world);
        let newest = world.common.witness.get().filter(|_| self.client.kind == Kind::Writer).map(|_| world.rank());
        stream.try_send(Call { number, frame, answer }).ok()?;
        let (bytes, index, history) = SimRuntime::timeout(PATIENCE, answered).await.ok()?.ok()?;
        let is_refusal = matches!(decode::<Result<(), ErrorKind>>(&bytes), Ok(Err(_)));
        if let Some(newest) = newest.filter(|newest| history.0.failovers < newest.failovers && !is_refusal) {
            world.judge(Err(format!("witness: zone {zone} of a former primary serves after the start of {}", newest.epoch)));
        }
        Some((bytes, index, history))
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
        let places = CLUSTERS.into_iter().flat_map(|cluster| net.places(Group { cluster, zone: self.zone }));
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
                        _ => self.answer(reply.sequence, reply.outcome, reply.log_index),
                    }
                }
            }
            Out::Answers(answers) => answers.answers.into_iter().for_each(|it| self.answer(it.id, it.result, it.log_index)),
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

    fn answer(&mut self, number: u64, bytes: Bytes, index: u64) {
        self.identity.saw(index);
        if let Some(call) = self.unanswered.take_if(|call| call.number == number) {
            drop(call.answer.send((bytes, index, self.client.world.history(self.rank))));
        }
    }
}
