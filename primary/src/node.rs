//! One node of a metadata cluster: its consensus, its state, and the memory of a leader. Only the state decides whether the node
//! serves as primary or as mirror (law 23).

use crate::admin::{Admin, Examiner, Operators};
use crate::config::NodeConfig;
use crate::consensus::heal::Healing;
use crate::consensus::members::Members;
use crate::consensus::peers::Peers;
use crate::consensus::raft::log::RaftLog;
use crate::consensus::raft::snapshot::{CheckpointError, Checkpoints, SnapshotBody};
use crate::consensus::raft::types::Response;
use crate::consensus::raft::{Consensus, PeerCall, PeerError, ProposeError, decode_call, encode_answer};
use crate::host::SharedHost;
use crate::machine::local;
use crate::machine::state::{State, Stopped};
use crate::replicate::dispatch::Dispatch;
use crate::replicate::feed::Feed;
use crate::replicate::ledgers::Ledgers;
use crate::replicate::listing::FullSync;
use crate::replicate::observe::{Figures, Observations};
use crate::replicate::shared_log::SharedLog;
use crate::serve::audit::AuditLog;
use crate::serve::block_rights::Keeper;
use crate::serve::ingress::{ClientRegistry, Ingress};
use crate::serve::merges::MergeLeases;
use crate::serve::repacks::RepackLeases;
use farshore_macros::SendSync;
use farshore_types::{Chain, LogIndex, Rank, SharedBody, SharedEntry, VolumeRecord};
use farshore_wire::admin::{AdminAnswer, AdminCall, NewMember};
use farshore_wire::v1::{ChangelogFrame, SnapshotChunk, TailFrame};
use farshore_wire::view::{LagView, RegionFigures};
use std::sync::Arc;
use tokio::sync::mpsc;

/// A running node. Ingress and the reconcile loop use its parts. A part knows only the others that it gets in `start.rs`.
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
    pub(crate) operators: Operators,
}

impl Node {
    /// The volume's record as clients get it. The stored one has the nodes with which each cluster began, and this one the present nodes.
    pub(crate) fn volume_for_clients(&self) -> Result<Option<VolumeRecord>, Stopped> {
        let own = self.consensus.member_addresses();
        self.state.read(|kv| {
            let mut volume = local::known_volume(kv)?;
            // The record names the nodes of zone 0.
            for region in volume.iter_mut().filter(|_| self.config.zone().is_first()).flat_map(|volume| &mut volume.regions) {
                let Some(cluster) = region.cluster else { continue };
                let present = if cluster == self.config.cluster { own.clone() } else { local::nodes_of(kv, cluster)? };
                if !present.is_empty() {
                    region.nodes = present;
                }
            }
            Ok(volume)
        })
    }

    /// Writes and verifies a checkpoint of the stored state. Blocks. If the state cannot be read, the node stops.
    pub fn take_checkpoint(&self) -> Result<SnapshotBody, CheckpointError> {
        let taken = self.checkpoints.take(self.state.store()).inspect_err(|error| error.stop_if_of_state(&self.registry));
        taken.map(|(_, body)| body)
    }

    /// Creates the cluster from these nodes. Does nothing if it exists already.
    pub async fn initialize(&self, new: &[NewMember]) -> Result<(), String> {
        Admin(self).initialize(new).await
    }

    /// Answers an operator's call.
    pub async fn admin(&self, call: AdminCall) -> AdminAnswer {
        Admin(self).answer(call, crate::serve::access::Principal::OPERATOR).await
    }

    /// Lets the node answer [`AdminCall::Examine`]. The first examiner stays.
    pub fn set_examiner(&self, examiner: Examiner) {
        self.operators.examiner.get_or_init(|| examiner);
    }

    /// Lets the node serve clients that have no credentials of a bucket. The first keeper stays.
    pub fn set_keeper(&self, keeper: Keeper) {
        self.operators.keeper.get_or_init(|| keeper);
    }

    /// Lets the node scrub its buckets in the background while it leads. The first call counts.
    pub fn set_scrub(&self, spec: farshore_types::topology::ScrubSpec) {
        self.dispatch.scrub.get_or_init(|| spec);
    }

    /// Lets the node record what it answers. To be called before it serves; the first log stays.
    pub fn set_audit_log(&self, mut log: AuditLog) {
        self.config.volume_name().clone_into(&mut log.volume);
        self.operators.audit.get_or_init(|| log);
    }

    pub fn audit_log(&self) -> Option<&AuditLog> {
        self.operators.audit.get()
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
