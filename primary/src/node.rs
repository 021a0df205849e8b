//! One node of a metadata cluster: its consensus, its state, and the memory of a leader. Only the state decides whether the node
//! serves as primary or as mirror (law 23).

use crate::admin::{Admin, Examiner};
use crate::consensus::heal::Healing;
use crate::consensus::members::Members;
use crate::consensus::peers::Peers;
use crate::consensus::raft::log::RaftLog;
use crate::consensus::raft::snapshot::{CheckpointError, Checkpoints, SnapshotBody};
use crate::consensus::raft::types::Response;
use crate::consensus::raft::{Consensus, PeerCall, PeerError, PeerTransport, ProposeError, decode_call, encode_answer};
use crate::consensus::shared_log::SharedLog;
use crate::consensus::voting::VotingState;
use crate::host::SharedHost;
use crate::machine::state::{State, Stopped};
use crate::machine::store::SharedStore;
use crate::replicate::dispatch::Dispatch;
use crate::replicate::feed::Feed;
use crate::replicate::ledgers::Ledgers;
use crate::replicate::listing::FullSync;
use crate::replicate::observe::{Figures, Observations};
use crate::serve::audit::AuditLog;
use crate::serve::ingress::{ClientRegistry, Ingress, Queues};
use crate::serve::merges::MergeLeases;
use crate::serve::repacks::RepackLeases;
use crate::zones::link::Link;
use farshore_macros::SendSync;
use farshore_types::zone::ZoneId;
use farshore_types::{Chain, ClusterId, LogIndex, NodeId, Rank, SharedBody, SharedEntry};
use farshore_wire::admin::{AdminAnswer, AdminCall, NewMember};
use farshore_wire::v1::{ChangelogFrame, SnapshotChunk, TailFrame};
use farshore_wire::view::{LagView, RegionFigures};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};

/// Identity and settings of a node.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    pub name: String,
    /// The name of the group: that of the volume, and of a further zone's number.
    pub volume: String,
    pub region: String,
    pub cluster: ClusterId,
    pub id: NodeId,
    /// Addresses of the cluster's other nodes in the topology. A node that has lost its data asks them.
    pub peers: Vec<String>,
    /// The highest version of the state machine that this node knows (law 4).
    pub machine: u32,
    /// Microseconds between full syncs.
    pub full_sync_every_us: u64,
    /// Interval between a leader's heartbeats, and the timeout of one replication message.
    pub heartbeat: Duration,
    /// Shortest and longest election timeout. A follower draws a new one between them each time.
    pub election: (Duration, Duration),
    /// A checkpoint is due after so many entries of the Raft log.
    pub checkpoint_entries: u64,
    /// Bytes of log kept for mirrors that are away; past it they must take a snapshot (law 25).
    pub log_retention: u64,
    /// A client that is silent for longer uses nothing from its caches. Its session may end (law 11).
    pub session_lease: Duration,
}

impl NodeConfig {
    pub fn zone(&self) -> ZoneId {
        ZoneId::of_group(&self.volume).1
    }

    pub fn volume_name(&self) -> &str {
        ZoneId::of_group(&self.volume).0
    }
}

/// The parts that a node is started with.
pub struct NodeParts {
    pub config: NodeConfig,
    pub store: SharedStore,
    pub log: Arc<dyn RaftLog>,
    pub checkpoints: Arc<Checkpoints>,
    pub transport: Arc<dyn PeerTransport>,
    pub host: SharedHost,
}

/// The shared dependencies of a node's parts. Each part takes only those that it needs.
pub(crate) struct NodeDeps {
    pub config: Arc<NodeConfig>,
    pub consensus: Arc<dyn Consensus>,
    pub state: State,
    pub log: Arc<dyn RaftLog>,
    pub checkpoints: Arc<Checkpoints>,
    pub transport: Arc<dyn PeerTransport>,
    pub host: SharedHost,
    pub registry: Arc<ClientRegistry>,
}

/// A running node. Ingress and the reconcile loop use its parts. A part knows only the others that it gets in [`Node::of`].
#[derive(SendSync)]
pub struct Node {
    pub config: Arc<NodeConfig>,
    pub consensus: Arc<dyn Consensus>,
    pub state: State,
    pub peers: Arc<Peers>,
    pub(crate) healing: Arc<Healing>,
    pub log: Arc<dyn RaftLog>,
    pub checkpoints: Arc<Checkpoints>,
    pub host: SharedHost,
    pub registry: Arc<ClientRegistry>,
    pub(crate) ingress: Ingress,
    pub(crate) shared_log: Arc<SharedLog>,
    pub(crate) ledgers: Arc<Ledgers>,
    pub(crate) dispatch: Arc<Dispatch>,
    pub(crate) merges: MergeLeases,
    pub(crate) repacks: RepackLeases,
    pub(crate) full_sync: Arc<FullSync>,
    pub observations: Arc<Observations>,
    pub(crate) figures: Arc<Figures>,
    pub(crate) members: Arc<Members>,
    pub(crate) feed: Arc<Feed>,
    pub(crate) admin: Admin,
}

impl Node {
    /// Makes the parts of a node, and starts their tasks. `flushed` signals each flush of the log.
    pub(crate) fn run(deps: NodeDeps, voting_state: VotingState, flushed: Arc<Notify>) -> Arc<Node> {
        let (node, queues) = Node::of(deps, voting_state);
        let node = Arc::new(node);
        crate::serve::ingress::spawn(&node, queues, flushed);
        crate::reconcile::spawn(&node);
        crate::consensus::heal::spawn(&node.healing, &node.registry, &node.host);
        node.prove_checkpoints();
        node
    }

    /// Makes the parts of a node. Nothing runs yet.
    pub(crate) fn of(deps: NodeDeps, voting_state: VotingState) -> (Node, Queues) {
        let peers = Arc::new(Peers::new(&deps));
        let healing = Arc::new(Healing::new(&deps, voting_state));
        let observations = Arc::new(Observations::default());
        let shared_log = Arc::new(SharedLog::new(&deps, Link::new(&deps, peers.clone(), observations.clone())));
        let ledgers = Arc::new(Ledgers::new(&deps, shared_log.clone()));
        let dispatch = Arc::new(Dispatch::new(&deps, ledgers.clone()));
        let full_sync = Arc::new(FullSync::new(&deps, ledgers.clone(), dispatch.clone()));
        let figures = Arc::new(Figures::new(&deps, dispatch.clone(), observations.clone()));
        let members = Arc::new(Members::new(&deps, peers.clone()));
        let feed = Arc::new(Feed::new(&deps, peers.clone(), figures.clone(), observations.clone()));
        let admin = Admin {
            config: deps.config.clone(),
            consensus: deps.consensus.clone(),
            state: deps.state.clone(),
            registry: deps.registry.clone(),
            shared_log: shared_log.clone(),
            healing: healing.clone(),
            members: members.clone(),
            peers: peers.clone(),
            figures: figures.clone(),
            feed: feed.clone(),
            ledgers: ledgers.clone(),
            dispatch: dispatch.clone(),
            full_sync: full_sync.clone(),
            observations: observations.clone(),
            host: deps.host.clone(),
            examiner: Default::default(),
            audit: Default::default(),
            log: deps.log.clone(),
            calls: Default::default(),
            recovering: Default::default(),
            recounts: Default::default(),
            dumps: Default::default(),
            checkpoints: deps.checkpoints.clone(),
            cache_groups: Default::default(),
        };
        let NodeDeps { config, consensus, state, log, checkpoints, host, registry, .. } = deps;
        let (ingress, queues) = Ingress::new();
        let node = Node {
            config,
            consensus,
            state,
            peers,
            healing,
            log,
            checkpoints,
            host,
            registry,
            ingress,
            shared_log,
            ledgers,
            dispatch,
            merges: MergeLeases::default(),
            repacks: RepackLeases::default(),
            full_sync,
            observations,
            figures,
            members,
            feed,
            admin,
        };
        (node, queues)
    }

    /// Verifies the checkpoints of an earlier process, in the background.
    fn prove_checkpoints(self: &Arc<Self>) {
        let (checkpoints, proving) = (self.checkpoints.clone(), Arc::downgrade(self));
        self.host.run(Box::new(move || {
            if let Err(error) = checkpoints.prove(|| Some(proving.upgrade()?.state.store().clone())) {
                tracing::error!(%error, "a damaged checkpoint was not replaced");
                proving.upgrade().inspect(|node| error.stop_if_of_state(&node.registry));
            }
        }));
    }

    /// Writes and verifies a checkpoint of the stored state. Blocks. If the state cannot be read, the node stops.
    pub fn take_checkpoint(&self) -> Result<SnapshotBody, CheckpointError> {
        let taken = self.checkpoints.take(self.state.store()).inspect_err(|error| error.stop_if_of_state(&self.registry));
        taken.map(|(_, body)| body)
    }

    /// Creates the cluster from these nodes. Does nothing if it exists already.
    pub async fn initialize(&self, new: &[NewMember]) -> Result<(), String> {
        self.admin.initialize(new).await
    }

    /// Answers an operator's call.
    pub async fn admin(&self, call: AdminCall) -> AdminAnswer {
        self.admin.answer(call, crate::serve::access::Principal::OPERATOR).await
    }

    /// Lets the node answer [`AdminCall::Examine`]. The first examiner stays.
    pub fn set_examiner(&self, examiner: Examiner) {
        self.admin.examiner.get_or_init(|| examiner);
    }

    /// Lets the node scrub its buckets in the background while it leads. The first call counts.
    pub fn set_scrub(&self, spec: farshore_types::topology::ScrubSpec) {
        self.dispatch.scrub.get_or_init(|| spec);
    }

    /// Lets the node record what it answers. To be called before it serves; the first log stays.
    pub fn set_audit_log(&self, mut log: AuditLog) {
        self.config.volume_name().clone_into(&mut log.volume);
        self.admin.audit.get_or_init(|| log);
    }

    pub fn audit_log(&self) -> Option<&AuditLog> {
        self.admin.audit.get()
    }

    /// The chain at `cursor`, and the canonical bytes of 1 to `limit` entries after it; `None` if there are none, or the logs lack them.
    pub async fn canonical_after(&self, cursor: LogIndex, limit: u64) -> Option<(Chain, Vec<prost::bytes::Bytes>)> {
        self.feed.read_after(cursor, limit).await.ok().flatten()
    }

    /// Proposes a shared entry of the present epoch.
    pub async fn propose_shared(&self, body: SharedBody) -> Result<Response, ProposeError> {
        self.shared_log.propose(body).await
    }

    /// Feeds one mirror until either side ends the stream.
    pub async fn serve_tail(&self, input: mpsc::Receiver<TailFrame>, output: mpsc::Sender<ChangelogFrame>) {
        self.feed.serve_tail(input, output).await;
    }

    /// The shared entries above the first index, up to the second (inclusive); only the last of them if the logs lack the others.
    pub async fn entries(&self, range: (LogIndex, LogIndex)) -> Result<Vec<SharedEntry>, Stopped> {
        self.feed.entries(range).await
    }

    /// Why this node must not answer as the primary of this epoch now; `None` if it may (law 19).
    pub(crate) fn closed(&self, epoch: Rank) -> Option<&'static str> {
        self.feed.closed(epoch)
    }

    /// Streams a snapshot to a mirror that needs one.
    pub async fn serve_shared_snapshot(&self, input: mpsc::Receiver<TailFrame>, output: mpsc::Sender<SnapshotChunk>) {
        self.feed.serve_shared_snapshot(input, output).await;
    }

    /// The figures of this cluster's own region.
    pub fn figures(&self) -> Result<RegionFigures, Stopped> {
        self.figures.own()
    }

    /// Returns every region's lag, as observed by this cluster.
    pub async fn lag(&self) -> Result<LagView, Stopped> {
        self.figures.lag().await
    }

    /// Hands the leadership to another voter. Returns when that node leads.
    pub async fn transfer_leadership(&self) -> Result<(), String> {
        self.members.transfer_leadership().await
    }

    /// Answers a call of a peer.
    pub async fn handle_peer(&self, call: PeerCall, body: &[u8]) -> Result<Vec<u8>, PeerError> {
        self.healing.admit(call)?;
        if call == PeerCall::Append {
            self.peers.heard(self.host.boot_us());
        }
        match call {
            PeerCall::Standing | PeerCall::Entries => self.peers.answer(call, body),
            PeerCall::Heal => encode_answer(self.healing.answer_vote_query(decode_call(body)?).await),
            PeerCall::Zone | PeerCall::OpenCut => {
                Ok(farshore_wire::encode(&Box::pin(self.answer_zone(decode_call(body)?)).await).into())
            }
            PeerCall::Found => encode_answer(self.healing.join_new_cluster()),
            _ => self.consensus.answer(call, body).await,
        }
    }

    /// Installs a snapshot that a peer sends.
    pub async fn handle_snapshot(&self, meta: &[u8], from: Box<dyn std::io::Read + Send>) -> Result<Vec<u8>, PeerError> {
        self.healing.admit(PeerCall::Snapshot)?;
        self.peers.heard(self.host.boot_us());
        self.consensus.install_snapshot(&self.checkpoints, meta, from).await
    }

    /// Stops consensus; the node answers nothing afterwards.
    pub async fn shutdown(&self) {
        self.registry.stop();
        self.consensus.shutdown().await;
    }
}
