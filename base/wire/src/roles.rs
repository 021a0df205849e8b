//! The roles that views show for regions and nodes. Both follow from the one [`Role`] that a cluster derives from its state.

use farshore_types::Role;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The role of a region. In JSON it is one word: `unknown`, `data`, or the cluster's role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RegionRole {
    /// No cluster names the region.
    #[default]
    Unknown,
    /// The region has only a bucket, so only data is recoverable there.
    Data,
    #[serde(untagged)]
    Cluster(Role),
}

impl From<Role> for RegionRole {
    fn from(role: Role) -> RegionRole {
        RegionRole::Cluster(role)
    }
}

impl PartialEq<Role> for RegionRole {
    fn eq(&self, role: &Role) -> bool {
        *self == RegionRole::Cluster(*role)
    }
}

impl fmt::Display for RegionRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RegionRole::Unknown => f.pad("unknown"),
            RegionRole::Data => f.pad("data"),
            RegionRole::Cluster(role) => role.fmt(f),
        }
    }
}

/// The role of a node, as `status` shows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeRole {
    Leader,
    Follower,
    MirrorLeader,
    MirrorFollower,
    /// A voter of a fenced cluster.
    Fenced,
    /// The node does not vote yet.
    Learner,
    /// The node follows its cluster without a vote, as the topology declares.
    HotStandby,
    /// The node is declared, and does not run.
    ColdStandby,
    /// The node runs, but its cluster does not list it.
    NoMember,
    /// The node does not answer.
    #[default]
    Down,
}

impl NodeRole {
    /// The role of a member of a cluster that has the role `cluster`.
    pub fn of_member(cluster: Role, votes: bool, leads: bool) -> NodeRole {
        match (cluster, leads) {
            _ if !votes => NodeRole::Learner,
            (Role::Fenced, _) => NodeRole::Fenced,
            (Role::Mirror | Role::Retired, true) => NodeRole::MirrorLeader,
            (Role::Mirror | Role::Retired, false) => NodeRole::MirrorFollower,
            (Role::Primary | Role::Frozen | Role::Unassigned, true) => NodeRole::Leader,
            (Role::Primary | Role::Frozen | Role::Unassigned, false) => NodeRole::Follower,
        }
    }

    /// Whether the node leads a cluster that is not fenced.
    pub fn leads(self) -> bool {
        matches!(self, NodeRole::Leader | NodeRole::MirrorLeader)
    }

    /// The role's name in output and in JSON.
    pub fn label(self) -> &'static str {
        match self {
            NodeRole::Leader => "leader",
            NodeRole::Follower => "follower",
            NodeRole::MirrorLeader => "mirror-leader",
            NodeRole::MirrorFollower => "mirror-follower",
            NodeRole::Fenced => "fenced",
            NodeRole::Learner => "learner",
            NodeRole::HotStandby => "hot-standby",
            NodeRole::ColdStandby => "cold-standby",
            NodeRole::NoMember => "no-member",
            NodeRole::Down => "down",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json, to_value};

    #[test]
    fn a_role_is_the_same_word_in_json_and_in_tables() {
        for role in [RegionRole::Unknown, RegionRole::Data, Role::Primary.into(), Role::Retired.into()] {
            assert_eq!(to_value(role).unwrap(), json!(role.to_string()));
            assert_eq!(from_value::<RegionRole>(json!(role.to_string())).unwrap(), role);
        }
        use NodeRole::*;
        for role in [Leader, Follower, MirrorLeader, MirrorFollower, Fenced, Learner, HotStandby, ColdStandby, NoMember, Down] {
            assert_eq!(to_value(role).unwrap(), json!(role.label()));
        }
    }
}
