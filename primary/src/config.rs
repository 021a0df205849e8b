//! What a node is, and how it is set up.

use farshore_types::zone::ZoneId;
use farshore_types::{ClusterId, NodeId};
use std::time::Duration;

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
