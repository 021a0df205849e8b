//! Nodes for unit tests of their parts: without openraft, and without tasks that run by themselves.

use crate::apply;
use crate::config::NodeConfig;
use crate::consensus::NodeDeps;
use crate::consensus::raft::log::RaftLog;
use crate::consensus::raft::snapshot::{Checkpoints, SnapshotBody};
use crate::consensus::raft::types::{LeaderId, Response, Vote};
use crate::consensus::raft::{
    Consensus, Member, MembershipStep, MemoryLog, PeerCall, PeerError, PeerFuture, PeerTransport, Pending, Progress, ProposeError,
};
use crate::consensus::voting::VotingState;
use crate::host::OsHost;
use crate::machine::proposal::Proposal;
use crate::machine::state::State;
use crate::machine::store::SharedStore;
use crate::node::Node;
use crate::serve::ingress::ClientRegistry;
use crate::{ApplyContext, MACHINE_VERSION};
use farshore_meta::kv::{Memory, Store};
use farshore_types::{
    BucketId, ClusterId, Control, Incarnation, Ino, NewNode, NewSlice, NodeId, Op, RaftIndex, RegionId, RegionRecord, Reply,
    Sequence, SessionId, SessionInfo, SessionRequest, SharedBody, SliceId, Uuid, VolumeRecord,
};
use farshore_wire::admin::{AdminAnswer, AdminCall, MemberView};
use futures::FutureExt;
use std::collections::BTreeMap;
use std::future::ready;
use std::io::Read;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tonic::async_trait;

const VOLUME: &str = "v";
const REGIONS: [&str; 2] = ["us", "eu"];
/// The id of the node.
pub const OWN: u64 = 1;
/// The region of [`volume_with_bucket`] that has only a bucket.
pub const AP: RegionId = RegionId(2);
const WRITER: SessionId = SessionId([3; 16]);

/// Leads a cluster, and applies each proposal at once.
pub struct FakeConsensus {
    cluster: ClusterId,
    store: SharedStore,
    entries: AtomicU64,
    pub leads: AtomicBool,
    /// Proofs of lead wait while a test holds this.
    pub proof: tokio::sync::Mutex<()>,
    pub members: Mutex<Vec<MemberView>>,
    /// The changes of the members that were carried out.
    pub steps: Mutex<Vec<MembershipStep>>,
}

/// A member that votes.
pub fn voter(id: u64) -> MemberView {
    MemberView { id, name: format!("n{id}"), address: format!("n{id}:1"), voter: true, ..MemberView::default() }
}

/// The volume of both regions.
pub fn volume() -> VolumeRecord {
    VolumeRecord::sample(VOLUME, &REGIONS)
}

/// The same volume with a third region `ap`, which has only a bucket.
pub fn volume_with_bucket() -> VolumeRecord {
    let mut volume = volume();
    volume.regions.push(RegionRecord::first(AP, "ap", None, Uuid([8; 16])));
    volume
}

/// Carries out an operation of the session that [`write`] opens, which takes the sequences up to 3.
pub async fn ask(node: &Node, sequence: u64, op: Op) -> Reply {
    let (sequence, acknowledged) = (Sequence(sequence), Sequence(sequence - 1));
    let request = SessionRequest { session: WRITER, sequence, acknowledged, at: None, op: op.into() };
    match node.propose_shared(SharedBody::Batch(vec![request])).await.unwrap() {
        Response::Shared { mut outcomes, .. } => outcomes.remove(0).unwrap(),
        other => panic!("{other:?}"),
    }
}

/// Formats the volume, and writes a file of so many blocks to a region's bucket. Each block has 100 bytes, and the checksum 7.
pub async fn write(node: &Node, volume: VolumeRecord, region: RegionId, blocks: u32) -> Ino {
    assert_eq!(node.admin(AdminCall::Format { volume }).await, AdminAnswer::Done);
    let bucket = Some(BucketId { region, incarnation: Incarnation(0) });
    let info = SessionInfo { host: String::new(), mount: String::new(), options: String::new(), bucket };
    node.propose_shared(SharedBody::Control(Control::OpenSession { session: WRITER, info })).await.unwrap();
    let make = Op::Make { parent: Ino::ROOT, name: b"f".to_vec(), node: NewNode::File, mode: 0o644, uid: 0, gid: 0 };
    let Reply::Attr(attr) = ask(node, 1, make).await else { panic!("a file has attributes") };
    let Reply::Slices { first, .. } = ask(node, 2, Op::AllocSlices { count: blocks }).await else { panic!("ids are issued") };
    let slice =
        |at: u32| NewSlice { chunk: 0, position: 100 * at, id: SliceId(first.0 + u64::from(at)), size: 100, checksums: vec![7] };
    ask(node, 3, Op::CommitSlices { ino: attr.ino, slices: (0..blocks).map(slice).collect(), clear_set_id: false }).await;
    attr.ino
}

/// The node [`OWN`] of a cluster, which it leads alone. Its peers do not answer, and its log is empty.
pub fn node(cluster: u8) -> (Node, Arc<FakeConsensus>) {
    node_on(cluster, Arc::new(MemoryLog::default()))
}

/// The same with another log.
pub fn node_on(cluster: u8, log: Arc<dyn RaftLog>) -> (Node, Arc<FakeConsensus>) {
    let cluster = ClusterId(cluster);
    let store = SharedStore::new(Memory::new());
    let consensus = Arc::new(FakeConsensus {
        cluster,
        store: store.clone(),
        entries: AtomicU64::new(0),
        leads: AtomicBool::new(true),
        proof: Default::default(),
        members: Mutex::new(vec![voter(OWN)]),
        steps: Mutex::default(),
    });
    let host = Arc::new(OsHost);
    let registry = Arc::new(ClientRegistry::new(host.clone()));
    let of = NodeDeps {
        config: Arc::new(config(cluster)),
        consensus: consensus.clone(),
        state: State::new(store, cluster, registry.clone()),
        log,
        checkpoints: Arc::new(Checkpoints::in_memory()),
        transport: Arc::new(Silent),
        host,
    };
    (Node::of(of, registry, VotingState::Member).0, consensus)
}

fn config(cluster: ClusterId) -> NodeConfig {
    NodeConfig {
        name: "n1".to_owned(),
        volume: VOLUME.to_owned(),
        region: REGIONS[usize::from(cluster.0)].to_owned(),
        cluster,
        id: NodeId(OWN),
        peers: vec![],
        machine: MACHINE_VERSION,
        full_sync_every_us: 1 << 50,
        heartbeat: Duration::from_millis(50),
        election: (Duration::from_millis(200), Duration::from_millis(400)),
        checkpoint_entries: 1_000_000,
        log_retention: 1 << 40,
        session_lease: Duration::from_secs(60),
    }
}

struct Silent;

impl PeerTransport for Silent {
    fn call<'a>(&'a self, _: u64, _: &'a str, _: PeerCall, _: Vec<u8>, _: Duration) -> PeerFuture<'a> {
        ready(Err(PeerError("there is no peer".to_owned()))).boxed()
    }

    fn snapshot<'a>(&'a self, _: u64, _: &'a str, _: Vec<u8>, _: SnapshotBody) -> PeerFuture<'a> {
        ready(Err(PeerError("there is no peer".to_owned()))).boxed()
    }
}

#[async_trait]
impl Consensus for FakeConsensus {
    fn is_leader(&self) -> bool {
        self.leads.load(Ordering::Relaxed)
    }

    async fn leader(&self) -> Option<NodeId> {
        self.is_leader().then_some(NodeId(OWN))
    }

    async fn confirm_lead(&self) -> Result<(), ProposeError> {
        if self.is_leader() { Ok(()) } else { Err(ProposeError::NotLeader { leader: None }) }
    }

    async fn prove_lead(&self) -> Result<(), ProposeError> {
        drop(self.proof.lock().await);
        self.confirm_lead().await
    }

    async fn submit(&self, proposal: &Proposal) -> Result<Pending, ProposeError> {
        self.confirm_lead().await?;
        let index = RaftIndex(self.entries.fetch_add(1, Ordering::Relaxed) + 1);
        let own = ApplyContext { cluster: self.cluster, machine: MACHINE_VERSION };
        let old = self.store.read().unwrap();
        let mut kv = self.store.write().unwrap();
        let response = apply(&mut *kv, own, index, &proposal.encode(), Some(&*old)).unwrap().response;
        kv.commit().unwrap();
        Ok(ready(Ok(response)).boxed())
    }

    fn progress(&self) -> Progress {
        let vote = Vote { leader_id: LeaderId { term: 1, node_id: OWN }, committed: true };
        Progress { applied: None, purged: None, vote, leads: self.is_leader() }
    }

    fn members(&self) -> Vec<MemberView> {
        self.members.lock().unwrap().clone()
    }

    fn hears_quorum(&self) -> bool {
        self.members().iter().all(|member| member.answers != Some(false))
    }

    fn other_members(&self) -> Vec<MemberView> {
        self.members().into_iter().filter(|member| member.id != OWN).collect()
    }

    fn is_changing(&self) -> bool {
        false
    }

    fn is_in_joint_config(&self) -> bool {
        false
    }

    async fn finish_membership_change(&self) -> Result<(), ProposeError> {
        Ok(())
    }

    async fn add_learner(&self, _: u64, _: Member) -> Result<(), ProposeError> {
        Ok(())
    }

    async fn move_member(&self, _: u64, _: Member) -> Result<(), ProposeError> {
        Ok(())
    }

    async fn change_members(&self, steps: &[MembershipStep]) -> Result<(), ProposeError> {
        self.steps.lock().unwrap().extend(steps);
        Ok(())
    }

    fn generation(&self) -> u32 {
        0
    }

    async fn force_sole_member(&self, _: u32, _: crate::consensus::raft::types::LogId, _: Member) -> Result<(), String> {
        Err("the fake has no log".to_owned())
    }

    async fn transfer_leader(&self, _: u64) -> Result<(), String> {
        Ok(())
    }

    async fn initialize(&self, _: BTreeMap<u64, Member>) -> Result<(), String> {
        Ok(())
    }

    async fn is_initialized(&self) -> Result<bool, String> {
        Ok(true)
    }

    async fn answer(&self, call: PeerCall, _: &[u8]) -> Result<Vec<u8>, PeerError> {
        Err(PeerError(format!("{call:?} is not answered")))
    }

    async fn install_snapshot(&self, _: &Arc<Checkpoints>, _: &[u8], _: Box<dyn Read + Send>) -> Result<Vec<u8>, PeerError> {
        Err(PeerError("no snapshot is installed".to_owned()))
    }

    async fn checkpoint(&self) -> Result<(), ProposeError> {
        Ok(())
    }

    async fn purge_log(&self, _: u64) -> Result<(), ProposeError> {
        Ok(())
    }

    fn elect(&self) {}

    async fn adopt(&self, _: Vote) -> bool {
        false
    }

    async fn allow_shorter_log(&self, _: u64) -> bool {
        false
    }

    async fn shutdown(&self) {}
}
