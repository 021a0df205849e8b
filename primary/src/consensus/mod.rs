//! How the nodes of a cluster agree on one log: Raft, its members and votes, and the start and repair of a node's files.

pub mod boot;
pub(crate) mod heal;
pub mod members;
pub(crate) mod peers;
pub mod raft;
pub mod voting;

use crate::config::NodeConfig;
use crate::host::SharedHost;
use crate::machine::state::State;
use raft::log::RaftLog;
use raft::snapshot::Checkpoints;
use raft::{Consensus, PeerTransport};
use std::sync::Arc;

/// The shared dependencies of a node's parts. Each part takes only those that it needs.
pub(crate) struct NodeDeps {
    pub config: Arc<NodeConfig>,
    pub consensus: Arc<dyn Consensus>,
    pub state: State,
    pub log: Arc<dyn RaftLog>,
    pub checkpoints: Arc<Checkpoints>,
    pub transport: Arc<dyn PeerTransport>,
    pub host: SharedHost,
}
