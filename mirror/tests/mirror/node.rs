//! A node in this process, whose cluster is silent and whose store can be made to fail.

use farshore_meta::kv::{KvRead, KvWrite, Memory, Order, Row, Space, StorageError, Store};
use farshore_mirror::{MirrorConfig, Upstream};
use farshore_primary::host::{OsHost, SharedHost};
use farshore_primary::raft::snapshot::{Checkpoints, SnapshotBody};
use farshore_primary::raft::{MemoryLog, PeerCall, PeerError, PeerFuture, PeerTransport};
use farshore_primary::voting::VotingState;
use farshore_primary::{MACHINE_VERSION, Node, NodeConfig, NodeParts, SharedStore};
use farshore_types::{
    ClusterId, Control, Digest, Ino, NewNode, NodeId, Op, Sequence, SessionId, SessionInfo, SessionRequest, SharedBody,
    VolumeRecord,
};
use farshore_wire::admin::{AdminAnswer, AdminCall, NewMember};
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub const VOLUME: &str = "v";
pub const GROUP: u64 = 5;
pub const SESSION: SessionId = SessionId([7; 16]);
/// Why a row cannot be read.
pub const CAUSE: &str = "no such sector";

/// A store in memory. Reads of one local row fail once a test has named its key; by default all succeed.
#[derive(Clone, Default)]
pub struct FailingStore {
    store: Memory,
    unreadable: Arc<Mutex<Option<&'static [u8]>>>,
}

impl FailingStore {
    pub fn fail_reads_of(&self, key: &'static [u8]) {
        *self.unreadable.lock().unwrap() = Some(key);
    }
}

struct Reader<'s> {
    kv: Box<dyn KvRead + 's>,
    unreadable: Option<&'static [u8]>,
}

type Rows<'a> = Box<dyn Iterator<Item = Row<'a>> + 'a>;

impl KvRead for Reader<'_> {
    fn get<'a>(&'a self, space: Space, key: &[u8]) -> Result<Option<&'a [u8]>, StorageError> {
        if space == Space::Local && self.unreadable == Some(key) {
            return Err(StorageError::Backend(CAUSE.to_owned()));
        }
        self.kv.get(space, key)
    }

    fn range<'a>(&'a self, space: Space, from: &[u8], to: Option<&[u8]>, order: Order) -> Result<Rows<'a>, StorageError> {
        self.kv.range(space, from, to, order)
    }
}

impl Store for FailingStore {
    fn read(&self) -> Result<Box<dyn KvRead + '_>, StorageError> {
        Ok(Box::new(Reader { kv: self.store.read()?, unreadable: *self.unreadable.lock().unwrap() }))
    }

    fn write(&self) -> Result<Box<dyn KvWrite + '_>, StorageError> {
        self.store.write()
    }

    fn replace(&self) -> Result<Box<dyn KvWrite + '_>, StorageError> {
        self.store.replace()
    }
}

struct Silent;

impl PeerTransport for Silent {
    fn call<'a>(&'a self, _: u64, _: &'a str, _: PeerCall, _: Vec<u8>, _: Duration) -> PeerFuture<'a> {
        Box::pin(async { Err(PeerError("there is no peer".to_owned())) })
    }

    fn snapshot<'a>(&'a self, _: u64, _: &'a str, _: Vec<u8>, _: SnapshotBody) -> PeerFuture<'a> {
        Box::pin(async { Err(PeerError("there is no peer".to_owned())) })
    }
}

/// Node 1 of a region's cluster, and its store.
async fn start(cluster: u8, region: &str, log: MemoryLog, host: SharedHost) -> (Arc<Node>, FailingStore) {
    let config = NodeConfig {
        name: format!("{region}-a"),
        volume: VOLUME.to_owned(),
        region: region.to_owned(),
        cluster: ClusterId(cluster),
        id: NodeId(1),
        peers: vec![],
        machine: MACHINE_VERSION,
        full_sync_every_us: 1 << 50,
        heartbeat: Duration::from_millis(50),
        election: (Duration::from_millis(200), Duration::from_millis(400)),
        checkpoint_entries: 1_000_000,
        log_retention: 1 << 40,
        session_lease: Duration::from_secs(60),
    };
    let store = FailingStore::default();
    let parts = NodeParts {
        config,
        store: SharedStore::new(store.clone()),
        log: Arc::new(log),
        checkpoints: Arc::new(Checkpoints::in_memory()),
        transport: Arc::new(Silent),
        host,
    };
    (farshore_primary_tokio::start(parts).await.unwrap(), store)
}

/// Node 1 of the cluster of `us`, a member without entries. The empty log alone would be that of a node that lost its vote (law 24).
pub async fn member() -> Arc<Node> {
    let log = MemoryLog::default();
    VotingState::Member.store(&log).unwrap();
    start(0, "us", log, Arc::new(OsHost)).await.0
}

/// The leader of a new cluster of one node, and its store.
pub async fn leader(cluster: u8, region: &str) -> (Arc<Node>, FailingStore) {
    leader_on(cluster, region, MemoryLog::default(), Arc::new(OsHost)).await
}

/// The same with a given log and machine.
pub async fn leader_on(cluster: u8, region: &str, log: MemoryLog, host: SharedHost) -> (Arc<Node>, FailingStore) {
    let (node, store) = start(cluster, region, log, host).await;
    node.initialize(&[NewMember { id: 1, name: format!("{region}-a"), address: region.to_owned() }]).await.unwrap();
    until("the only node to lead", || node.consensus.is_leader()).await;
    (node, store)
}

pub async fn until(what: &str, mut is: impl FnMut() -> bool) {
    for _ in 0..1200 {
        if is() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    panic!("waited in vain for {what}");
}

/// The primary `us` with an open session, and `eu`, which is to mirror it and has this log. [`follow`] starts the tail.
pub async fn two_clusters(log: MemoryLog) -> (Arc<Node>, Arc<Node>, FailingStore) {
    let (us, _) = leader(0, "us").await;
    let (eu, store) = leader_on(1, "eu", log, Arc::new(OsHost)).await;
    assert_eq!(us.admin(AdminCall::Format { volume: volume() }).await, AdminAnswer::Done);
    assert_eq!(eu.admin(AdminCall::Follow { volume: volume() }).await, AdminAnswer::Done);
    assert_eq!(us.admin(AdminCall::RosterAdd { cluster: 1 }).await, AdminAnswer::Done);
    open_session(&us).await;
    (us, eu, store)
}

pub async fn open_session(primary: &Node) {
    let info = SessionInfo { host: "h".into(), mount: String::new(), options: String::new(), bucket: None };
    primary.propose_shared(SharedBody::Control(Control::OpenSession { session: SESSION, info })).await.unwrap();
}

/// Lets a node follow `us` through `upstream`.
pub fn follow(node: &Arc<Node>, upstream: Arc<dyn Upstream>) {
    farshore_mirror::spawn(node, upstream, MirrorConfig { others: vec![(ClusterId(0), vec!["us".to_owned()])], witness: None });
}

/// Commits operations of the session as one entry. The first one has this sequence.
pub async fn request(node: &Node, sequence: u64, ops: Vec<Op>) {
    let request = |(sequence, op): (u64, Op)| SessionRequest {
        session: SESSION,
        sequence: Sequence(sequence),
        acknowledged: Sequence(sequence - 1),
        at: None,
        op: op.into(),
    };
    node.propose_shared(SharedBody::Batch((sequence..).zip(ops).map(request).collect())).await.unwrap();
}

/// Makes a file.
pub fn make(name: &str) -> Op {
    Op::Make { parent: Ino::ROOT, name: name.into(), node: NewNode::File, mode: 0o644, uid: 0, gid: 0 }
}

pub fn applied(node: &Node) -> u64 {
    node.state.header().unwrap().index.0
}

/// The digest of a node's shared state.
pub fn digest(node: &Node) -> Digest {
    farshore_meta::digest(&*node.state.store().read().unwrap()).unwrap()
}

pub async fn until_equal(primary: &Node, mirror: &Node) {
    until("the mirror to be equal", || applied(primary) == applied(mirror) && digest(primary) == digest(mirror)).await;
}

/// The volume of both regions.
pub fn volume() -> VolumeRecord {
    VolumeRecord::sample(VOLUME, &["us", "eu"])
}
