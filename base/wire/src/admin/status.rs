//! What a node says about itself, and a leader about its cluster.

use super::MemberView;
#[cfg(doc)]
use super::{AdminCall, SESSIONS_SHOWN};
use crate::cache_group::CacheGroupView;
use crate::parts::Parts;
use crate::usage::{NodeUsage, OperationStats, SessionCount};
use crate::view::{NodeView, RegionFigures, SessionView, StagedView, VolumeView};
use farshore_types::Role;
use serde::{Deserialize, Serialize};

/// Answer of [`AdminCall::Health`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Health {
    pub name: String,
    pub region: String,
    pub cluster: u8,
    pub node: u64,
    pub pid: u32,
    pub initialized: bool,
    pub formatted: bool,
    pub leader: Option<u64>,
    pub leader_address: Option<String>,
    pub is_leader: bool,
    /// Whether this node can serve requests in its role.
    pub ready: bool,
    pub volume: Option<String>,
    pub applied: u64,
    pub epoch: u64,
    /// The epoch's failover count, which outranks its number ([`farshore_types::Rank`]).
    #[serde(default)]
    pub failovers: u32,
    /// The role of the node's cluster.
    pub role: Role,
    /// Notices for the operator about handovers and fencing, as sentences. Only a leader has any.
    #[serde(default)]
    pub notices: Vec<String>,
    /// Whether the node has not yet ruled out that a copy of its cluster uses the same buckets. Only a leader ever does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_copied: bool,
    /// The region whose cluster started `epoch`: the primary, as far as this node knows.
    #[serde(default)]
    pub primary: Option<String>,
    /// The problem that this node has although it runs, as a sentence.
    #[serde(default)]
    pub trouble: Option<String>,
    /// Digest of the shared state at `applied`.
    #[serde(default)]
    pub digest: Option<String>,
    /// The cluster's members, as far as this node knows.
    #[serde(default)]
    pub members: Vec<MemberView>,
    /// The highest state machine version that this node supports.
    #[serde(default)]
    pub machine: u32,
    /// The last second in which the node's certificate is valid, since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_expires: Option<u64>,
    /// A digest of the settings that the node has read at its start.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub settings: String,
    /// The version of the node's program.
    #[serde(default)]
    pub version: String,
    /// The node's wall clock, in microseconds since 1970; 0 if it does not say.
    #[serde(default)]
    pub wall_us: u64,
    #[serde(default)]
    pub parts: Parts,
    #[serde(default)]
    pub usage: Option<NodeUsage>,
    /// Whether the volume's group is idle on this node, and so does its periodic work less often.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_resting: bool,
}

/// A call that a leader has carried out for an operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallView {
    /// Microseconds since 1970, on the leader's clock.
    pub time_us: u64,
    /// As in the audit log.
    pub action: String,
    pub detail: String,
}

/// The leader's answer to [`AdminCall::Status`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterStatus {
    pub nodes: Vec<NodeView>,
    pub volume: Option<VolumeView>,
    /// At most [`SESSIONS_SHOWN`].
    pub sessions: Vec<SessionView>,
    #[serde(default)]
    pub staged: Vec<StagedView>,
    /// Sessions that are not listed.
    #[serde(default)]
    pub more_sessions: u64,
    pub figures: Option<RegionFigures>,
    /// All connected sessions.
    #[serde(default)]
    pub session_counts: Vec<SessionCount>,
    /// The connected sessions whose clients are older than the leader's program; at most [`SESSIONS_SHOWN`].
    #[serde(default)]
    pub old_clients: Vec<SessionView>,
    /// The requests to buckets in the last reports of this cluster's clients.
    #[serde(default)]
    pub operations: Vec<OperationStats>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traffic: Option<crate::usage::Traffic>,
    /// The last calls that changed something, oldest first.
    #[serde(default)]
    pub calls: Vec<CallView>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cache_groups: Vec<CacheGroupView>,
}
