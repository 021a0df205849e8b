//! A client that controls each frame of the protocol, so that it can resend a request whether or not it got the answer.

use crate::{World, wait_for};
use farshore_types::{
    DirEntry, ErrorKind, Ino, MACHINE_VERSION, NewNode, NodeKind, Op, Outcome, Query, QueryReply, Reply, SessionInfo,
};
use farshore_wire::tls::Identity;
use farshore_wire::v1::session_client::SessionClient;
use farshore_wire::v1::{self, client_frame::Frame as Send, server_frame::Frame as Recv};
use farshore_wire::v1::{hello::Kind, refused::Kind as Why};
use farshore_wire::{decode, encode, header};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;

const VOLUME: &str = "demo";
const SOON: Duration = Duration::from_secs(60);
/// The longest wait for an answer. A dead node never answers.
const PATIENCE: Duration = Duration::from_secs(10);
const FRAMES: usize = 16;
const DIAL_EVERY: Duration = Duration::from_millis(10);
/// The most entries that one query lists.
const LISTED: u32 = 1000;

/// A writer's session with a [`World`]. It names no version and no feature, so it is treated as the oldest client.
pub struct Caller<'w> {
    world: &'w World,
    runtime: Runtime,
    session: [u8; 16],
    stream: Option<Stream>,
    /// The number of queries so far.
    queries: u64,
    /// The number of requests that [`Caller::call`] has sent.
    calls: u64,
    /// The names in all invalidations that came before an answer to a query.
    pub names_heard: Vec<Vec<u8>>,
}

struct Stream {
    out: mpsc::Sender<v1::ClientFrame>,
    inbound: Streaming<v1::ServerFrame>,
}

impl<'w> Caller<'w> {
    /// Opens a session at the leader of the region's cluster.
    pub fn open(world: &'w World, region: &str, session: [u8; 16]) -> Caller<'w> {
        let mut caller = Caller::new(world, session);
        caller.connect(|| world.leader(region), false);
        caller
    }

    /// Opens a session at this node, which must be the leader.
    pub fn open_at(world: &'w World, node: &str, session: [u8; 16]) -> Caller<'w> {
        let mut caller = Caller::new(world, session);
        caller.connect(|| Some(node.to_owned()), false);
        caller
    }

    /// Opens a session at the node that listens on `address`, once that node leads; `None` if it does not lead within `bound`.
    pub fn open_within(world: &'w World, address: &str, session: [u8; 16], bound: Duration) -> Option<Caller<'w>> {
        let mut caller = Caller::new(world, session);
        let end = Instant::now() + bound;
        while caller.stream.is_none() && Instant::now() < end {
            caller.stream = caller.runtime.block_on(dial(&world.identity(), address, session, false));
            std::thread::sleep(DIAL_EVERY);
        }
        caller.stream.is_some().then_some(caller)
    }

    /// Opens a session of this kind with another identity than the operator's, or says why the node refuses it.
    pub fn open_as(
        world: &'w World,
        identity: &Identity,
        address: &str,
        kind: Kind,
        session: [u8; 16],
    ) -> Result<Caller<'w>, Why> {
        Caller::open_of_version(world, identity, address, (kind, MACHINE_VERSION), session)
    }

    /// The same for a client that knows no later version than this one.
    pub fn open_of_version(
        world: &'w World,
        identity: &Identity,
        address: &str,
        client: (Kind, u32),
        session: [u8; 16],
    ) -> Result<Caller<'w>, Why> {
        let mut caller = Caller::new(world, session);
        let answer =
            wait_for("the node to answer", SOON, || caller.runtime.block_on(greet(identity, address, client, session, false)));
        caller.stream = Some(answer.map_err(|refused| refused.kind())?);
        Ok(caller)
    }

    /// All names in the volume with their attributes, including versions.
    pub fn tree(&mut self) -> Vec<DirEntry> {
        let mut found = vec![];
        let mut directories = vec![Ino::ROOT];
        while let Some(ino) = directories.pop() {
            let QueryReply::Entries { entries, more: false } = self.query(&Query::ReadDir { ino, after: None, limit: LISTED })
            else {
                panic!("a short listing")
            };
            directories.extend(entries.iter().filter(|entry| entry.attr.kind == NodeKind::Directory).map(|entry| entry.attr.ino));
            found.extend(entries);
        }
        found
    }

    fn new(world: &'w World, session: [u8; 16]) -> Caller<'w> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime can be made");
        Caller { world, runtime, session, stream: None, queries: 0, calls: 0, names_heard: vec![] }
    }

    /// Continues the session at the present leader.
    pub fn resume(&mut self, region: &str) {
        self.stream = None;
        let world = self.world;
        self.connect(|| world.leader(region), true);
    }

    fn connect(&mut self, leader: impl Fn() -> Option<String>, resumes: bool) {
        let stream = wait_for("a session at the leader", SOON, || {
            let address = self.world.address(&leader()?)?;
            self.runtime.block_on(dial(&self.world.identity(), &address, self.session, resumes))
        });
        self.stream = Some(stream);
    }

    fn send(&mut self, frame: Send) {
        let stream = self.stream.as_ref().expect("it is connected");
        let frame = v1::ClientFrame { frame: Some(frame) };
        self.runtime.block_on(stream.out.send(frame)).expect("the stream takes frames");
    }

    /// Sends requests, numbered from `first`, without waiting for answers. Acknowledges the answers up to `acknowledged`.
    pub fn say(&mut self, acknowledged: u64, first: u64, ops: &[Op]) {
        let requests =
            (first..).zip(ops).map(|(sequence, op)| v1::Request { sequence, op: encode(op), ..Default::default() }).collect();
        self.send(Send::Requests(v1::Requests { acknowledged, requests }));
    }

    /// Sends requests, numbered from `first`, and waits for all answers.
    pub fn ask(&mut self, acknowledged: u64, first: u64, ops: &[Op]) -> Vec<Outcome> {
        self.say(acknowledged, first, ops);
        let mut answers = BTreeMap::new();
        while answers.len() < ops.len() {
            let Recv::Replies(replies) = self.receive() else { continue };
            for reply in replies.replies.into_iter().filter(|reply| reply.sequence >= first) {
                answers.insert(reply.sequence, decode::<Outcome>(&reply.outcome).expect("an outcome"));
            }
        }
        answers.into_values().collect()
    }

    /// Sends the request after the last one that this method has sent, and waits for its reply. The request must succeed.
    pub fn call(&mut self, op: Op) -> Reply {
        self.calls += 1;
        self.ask(self.calls - 1, self.calls, std::slice::from_ref(&op)).remove(0).unwrap_or_else(|kind| panic!("{kind}"))
    }

    /// Makes an empty file in the root directory by [`Caller::call`].
    pub fn create(&mut self, name: &str) -> Ino {
        match self.call(Op::Make { parent: Ino::ROOT, name: name.into(), node: NewNode::File, mode: 0o644, uid: 0, gid: 0 }) {
            Reply::Attr(attr) => attr.ino,
            other => panic!("{other:?}"),
        }
    }

    /// Sends one request. Returns `false` if the node ends the session or stays silent instead of answering.
    pub fn is_answered(&mut self, sequence: u64, op: &Op) -> bool {
        self.say(sequence - 1, sequence, std::slice::from_ref(op));
        let end = Instant::now() + SOON;
        while Instant::now() < end {
            match self.hear() {
                Some(Recv::Replies(all)) if all.replies.iter().any(|reply| reply.sequence == sequence) => return true,
                Some(Recv::Refused(_)) | None => break,
                Some(_) => {}
            }
        }
        false
    }

    /// Sends a worker's empty report. Returns why the node ends the session, if it does.
    pub fn report(&mut self) -> Option<Why> {
        self.send(Send::Completions(Default::default()));
        self.refusal()
    }

    /// Asks a question. Returns why the node ends the session instead of answering, if it does.
    pub fn refusal(&mut self) -> Option<Why> {
        let queries =
            vec![v1::QueryRequest { id: u64::MAX, query: encode(&Query::GetAttr { ino: Ino::ROOT }), ..Default::default() }];
        let frame = v1::ClientFrame { frame: Some(Send::Queries(v1::Queries { queries })) };
        // The session may have ended already. Then its refusal waits to be read.
        let _ = self.stream.as_ref().expect("it is connected").out.try_send(frame);
        loop {
            match self.receive() {
                Recv::Refused(refused) => return Some(refused.kind()),
                Recv::Answers(_) => return None,
                _ => {}
            }
        }
    }

    /// Renews the session. Returns whether the node answers the renewal.
    pub fn renew(&mut self) -> bool {
        self.send(Send::Renew(v1::Renew { wants_answer: true, ..Default::default() }));
        // A node answers a close without asking its peers, and after the renewal.
        let queries =
            vec![v1::QueryRequest { id: u64::MAX, query: encode(&Query::Close { ino: Ino::ROOT }), ..Default::default() }];
        self.send(Send::Queries(v1::Queries { queries }));
        let mut is_answered = false;
        loop {
            match self.receive() {
                Recv::Renewed(_) => is_answered = true,
                Recv::Answers(_) => return is_answered,
                _ => {}
            }
        }
    }

    pub fn query(&mut self, query: &Query) -> QueryReply {
        self.query_if_answered(query).expect("the node answers in time")
    }

    /// The answer to a query; `None` if the node does not answer in time or ends the session.
    pub fn query_if_answered(&mut self, query: &Query) -> Option<QueryReply> {
        Some(self.result_of(query)?.unwrap_or_else(|kind| panic!("{query:?}: {kind:?}")))
    }

    /// Whether the cluster has this inode, with or without a name.
    pub fn finds(&mut self, ino: Ino) -> bool {
        !matches!(self.result_of(&Query::GetAttr { ino }).expect("the node answers in time"), Err(ErrorKind::Stale))
    }

    /// The answer to a query, also if it is an error; `None` as for [`Caller::query_if_answered`].
    fn result_of(&mut self, query: &Query) -> Option<Result<QueryReply, ErrorKind>> {
        self.queries += 1;
        let id = self.queries;
        self.send(Send::Queries(v1::Queries {
            queries: vec![v1::QueryRequest { id, query: encode(query), ..Default::default() }],
        }));
        loop {
            match self.hear()? {
                Recv::Answers(answers) => {
                    let Some(answer) = answers.answers.into_iter().find(|answer| answer.id == id) else { continue };
                    return Some(decode(&answer.result).expect("an answer"));
                }
                Recv::Refused(_) => return None,
                Recv::Invalidations(all) => self.names_heard.extend(all.entries.iter().map(|entry| entry.name.to_vec())),
                _ => {}
            }
        }
    }

    fn receive(&mut self) -> Recv {
        self.hear().expect("the node answers in time")
    }

    fn hear(&mut self) -> Option<Recv> {
        let stream = self.stream.as_mut().expect("it is connected");
        let message = async { tokio::time::timeout(PATIENCE, stream.inbound.message()).await };
        self.runtime.block_on(message).ok()?.ok()??.frame
    }
}

/// Many readers that say hello and nothing more. Their sessions end with this, or with their leases.
pub struct Crowd {
    _streams: Vec<Stream>,
    _runtime: Runtime,
}

impl Crowd {
    pub fn open(world: &World, address: &str, readers: u128) -> Crowd {
        const ON_ONE_CONNECTION: usize = 100;
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime can be made");
        let (identity, mut streams) = (world.identity(), vec![]);
        runtime.block_on(async {
            for numbers in Vec::from_iter(1..=readers).chunks(ON_ONE_CONNECTION) {
                let client = farshore_wire::dial::session(&identity, address, PATIENCE).await.expect("the node listens");
                for number in numbers {
                    let answer =
                        greet_on(client.clone(), &identity, (Kind::Reader, MACHINE_VERSION), number.to_le_bytes(), false).await;
                    streams.push(answer.expect("the node answers").expect("the node takes a reader"));
                }
            }
        });
        Crowd { _streams: streams, _runtime: runtime }
    }
}

/// Opens a stream; `None` if the node does not accept the session now.
async fn dial(identity: &Identity, address: &str, session: [u8; 16], resumes: bool) -> Option<Stream> {
    let answer = greet(identity, address, (Kind::Writer, MACHINE_VERSION), session, resumes).await?;
    answer
        .inspect_err(|why| assert!(!matches!(why.kind(), Why::SessionLost | Why::Stale), "the session is gone: {}", why.text))
        .ok()
}

/// Says hello; `None` if the node does not answer.
async fn greet(
    identity: &Identity,
    address: &str,
    (kind, machine): (Kind, u32),
    session: [u8; 16],
    resumes: bool,
) -> Option<Result<Stream, v1::Refused>> {
    let client = farshore_wire::dial::session(identity, address, PATIENCE).await.ok()?;
    greet_on(client, identity, (kind, machine), session, resumes).await
}

async fn greet_on(
    mut client: SessionClient<Channel>,
    identity: &Identity,
    (kind, machine): (Kind, u32),
    session: [u8; 16],
    resumes: bool,
) -> Option<Result<Stream, v1::Refused>> {
    let (out, outgoing) = mpsc::channel(FRAMES);
    let info = SessionInfo { host: "live".to_owned(), mount: String::new(), options: String::new(), bucket: None };
    let hello = v1::Hello {
        header: Some(v1::Header { token: identity.token(), ..header(VOLUME, 0) }),
        session: session.to_vec().into(),
        kind: kind.into(),
        info: encode(&info),
        resumes,
        machine,
        ..Default::default()
    };
    out.try_send(v1::ClientFrame { frame: Some(Send::Hello(hello)) }).expect("the queue is new and empty");
    let first = async {
        let mut inbound =
            client.open(farshore_wire::dial::request(identity, ReceiverStream::new(outgoing))).await.ok()?.into_inner();
        let first = inbound.message().await.ok()??;
        Some((inbound, first.frame?))
    };
    match tokio::time::timeout(PATIENCE, first).await.ok()?? {
        (inbound, Recv::Welcome(_)) => Some(Ok(Stream { out, inbound })),
        (_, Recv::Refused(refused)) => Some(Err(refused)),
        _ => None,
    }
}
