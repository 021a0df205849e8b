//! The members of a cluster, as the calls of operators name and list them.

use super::CAUGHT_UP;
use serde::{Deserialize, Serialize};

/// A node that joins a cluster, as it describes itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewMember {
    /// Drawn when the node's directory is created; never reused.
    pub id: u64,
    pub name: String,
    /// `host:port` that others dial.
    pub address: String,
}

/// A member of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberView {
    pub id: u64,
    pub name: String,
    pub address: String,
    /// Whether it votes; a learner only follows.
    pub voter: bool,
    /// Entries of the cluster's log that the member has not yet confirmed to the leader; `null` if the leader does not know.
    pub behind: Option<u64>,
    /// Whether the member has answered the leader recently; `null` on other nodes.
    pub answers: Option<bool>,
}

/// Answer of [`super::AdminCall::Members`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembersView {
    pub leader: u64,
    /// Whether a change of the voters is under way.
    pub changing: bool,
    pub members: Vec<MemberView>,
    /// Ids of removed nodes. They can never join again.
    pub removed: Vec<u64>,
}

impl MembersView {
    /// The voters that do not answer the leader or have not caught up. Call it on the leader's own view.
    pub fn unhealthy_voters(&self) -> impl Iterator<Item = &MemberView> {
        let lags = |behind: Option<u64>| behind.is_none_or(|behind| behind > CAUGHT_UP);
        self.members.iter().filter(move |member| member.voter && (member.answers != Some(true) || lags(member.behind)))
    }
}
