//! The input of the invariants: every node's disk at one instant, the reference model, the buckets, and the clients'
//! answers. It consists of plain values, so that a test can violate each invariant.

use crate::bucket::Bucket;
use crate::client_reports::Answered;
use crate::model::Model;
use farshore_types::{Chain, ClusterId, Digest, LogIndex, RaftIndex};
use std::collections::BTreeMap;

/// The state of one node, whether it runs or not.
#[derive(Clone, Debug, Default)]
pub struct NodeState {
    pub name: String,
    pub cluster: ClusterId,
    pub running: bool,
    pub index: LogIndex,
    pub chain: Chain,
    pub digest: Digest,
    /// Shared entries that appeared since the last check: the index, and the chain recorded there (`None`: no record).
    pub fresh: Vec<(LogIndex, Option<Chain>)>,
    pub data_synced: Option<LogIndex>,
    pub floor: LogIndex,
    /// The floors that this node knows of other clusters.
    pub known_floors: Vec<(ClusterId, LogIndex)>,
    /// The lowest index to which before-images reach.
    pub trimmed: LogIndex,
    /// The last applied entry of the node's Raft log, and the last one that is durable in the log or in a checkpoint.
    pub applied: RaftIndex,
    pub durable: RaftIndex,
    /// The number of owed, unverified or damaged blocks.
    pub blocks_behind: u64,
    /// The number of dropped blocks whose objects wait for deletion.
    pub deletions_held: u64,
    pub diverged: bool,
    /// Whether a snapshot brought the node here, so that it never had the entries in between.
    pub skipped: bool,
}

/// The world at one instant.
pub struct WorldState<'a> {
    pub primary: ClusterId,
    pub nodes: Vec<NodeState>,
    pub model: &'a Model,
    pub buckets: &'a BTreeMap<ClusterId, Bucket>,
    pub answers: Vec<Answered>,
    /// The highest floor of each cluster in any check so far, this one included. A floor stays promised even if the node that applied it is gone
    /// and its followers have not applied it yet.
    pub promised: BTreeMap<ClusterId, LogIndex>,
}

impl WorldState<'_> {
    /// The highest floor that any node of a cluster has committed.
    pub fn floor(&self, cluster: ClusterId) -> LogIndex {
        self.nodes.iter().filter(|node| node.cluster == cluster).map(|node| node.floor).max().unwrap_or_default()
    }

    pub fn mirrors(&self) -> impl Iterator<Item = &NodeState> {
        self.nodes.iter().filter(|node| node.cluster != self.primary)
    }

    pub fn primaries(&self) -> impl Iterator<Item = &NodeState> {
        self.nodes.iter().filter(|node| node.cluster == self.primary)
    }
}
