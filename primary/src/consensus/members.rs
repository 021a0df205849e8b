//! Changes the cluster's members. The leader adds a node as a learner, makes it a voter once it has caught up, and removes nodes.
//! Every step can be repeated, and the next leader finishes a change that was interrupted.
//!
//! A node's id is drawn with its directory and never used again. A node that lost its directory is a new node, since it does not
//! know how it voted. The state of every node remembers which nodes were removed ([`local::removed`]).

use super::peers::Peers;
use super::raft::{Consensus, Member, MembershipStep, ProposeError};
use crate::consensus::NodeDeps;
use crate::host::SharedHost;
use crate::machine::local;
use crate::machine::state::{State, Stopped};
use farshore_types::NodeId;
use farshore_wire::admin::{CAUGHT_UP, MemberView, MembersView, NewMember};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Longest wait until another node has taken over the leadership.
const HAND_OVER: Duration = Duration::from_secs(3);
const HAND_OVER_POLL: Duration = Duration::from_millis(10);

/// Why the members were not changed.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    #[error("this node does not lead")]
    NotLeader { leader: Option<String> },
    #[error("no member has the id {0}")]
    Unknown(u64),
    #[error("{0} was taken out of this cluster: its directory cannot come back, give the node an empty one")]
    Removed(String),
    #[error(
        "{name} is a member already, with another directory: put this one in its place with `farshore node replace {name} --with {name}`"
    )]
    NameTaken { name: String },
    #[error("{address} is the address of the member {name}")]
    AddressTaken { address: String, name: String },
    #[error("{address} does not answer as node {id}: {why}")]
    Silent { address: String, id: u64, why: String },
    #[error("{name} knows version {known} of the state machine, the volume is at version {needed}: upgrade it first")]
    TooOld { name: String, known: u32, needed: u32 },
    #[error("{name} still lacks {}", farshore_types::counted(*.behind, "entry"))]
    Behind { name: String, behind: u64 },
    #[error("{name} has not reported yet how much of the log it holds")]
    NotSeen { name: String },
    #[error("{0} is the only node that votes: a cluster needs one")]
    Last(String),
    #[error("{voters} nodes would vote afterwards, of which only {there} answer: start the others first")]
    NoQuorum { voters: usize, there: usize },
    #[error("the change is under way or its outcome is unknown: {0}")]
    Indeterminate(String),
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

impl From<ProposeError> for MemberError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader { leader } => MemberError::NotLeader { leader },
            error @ ProposeError::Unsupported(_) => MemberError::Indeterminate(error.to_string()),
            ProposeError::Unknown(why) => MemberError::Indeterminate(why),
        }
    }
}

/// The members of the cluster that this node leads.
pub struct Members {
    own: NodeId,
    consensus: Arc<dyn Consensus>,
    state: State,
    host: SharedHost,
    peers: Arc<Peers>,
}

impl Members {
    pub(crate) fn new(deps: &NodeDeps, peers: Arc<Peers>) -> Members {
        let (consensus, state) = (deps.consensus.clone(), deps.state.clone());
        Members { own: deps.config.id, consensus, state, host: deps.host.clone(), peers }
    }

    /// The members as the leader knows them.
    pub fn view(&self) -> Result<MembersView, Stopped> {
        let removed = self.state.read(local::all_removed)?.into_iter().map(|id| id.0).collect();
        let (changing, members) = (self.consensus.is_changing(), self.consensus.members());
        Ok(MembersView { leader: self.own.0, changing, members, removed })
    }

    /// Adds a node as a learner. It may have the name and address of the member `instead_of`, which it replaces. A member that
    /// answers with its own id at another address gets that address, and keeps its vote.
    pub async fn add(&self, new: &NewMember, instead_of: Option<u64>) -> Result<(), MemberError> {
        if self.state.read(|kv| local::removed(kv, NodeId(new.id)))?.is_some() {
            return Err(MemberError::Removed(new.name.clone()));
        }
        let needed = self.state.header()?.version;
        let members = self.consensus.members();
        let known_address = members.iter().find(|known| known.id == new.id).map(|known| &known.address);
        if known_address == Some(&new.address) {
            return Ok(());
        }
        for known in members.iter().filter(|known| Some(known.id) != instead_of && known.id != new.id) {
            if known.name == new.name {
                return Err(MemberError::NameTaken { name: new.name.clone() });
            }
            if known.address == new.address {
                return Err(MemberError::AddressTaken { address: new.address.clone(), name: known.name.clone() });
            }
        }
        let standing = self.peers.standing_at(new.id, &new.address).await;
        let silent = |why: String| MemberError::Silent { address: new.address.clone(), id: new.id, why };
        let known = standing.map_err(|error| silent(error.0))?.machine;
        if known < needed {
            return Err(MemberError::TooOld { name: new.name.clone(), known, needed });
        }
        // The question to the new node took time; see `change`.
        self.consensus.confirm_lead().await?;
        let member = Member::new(&new.name, &new.address);
        if let Some(from) = known_address {
            tracing::info!(name = %new.name, %from, to = %new.address, "a member moves");
            return Ok(self.consensus.move_member(new.id, member).await?);
        }
        tracing::info!(name = %new.name, address = %new.address, "a node joins as a learner");
        Ok(self.consensus.add_learner(new.id, member).await?)
    }

    /// Makes the learner `add` a voter and removes the member `remove`, in one joint change.
    pub async fn change(&self, add: Option<u64>, remove: Option<u64>) -> Result<(), MemberError> {
        self.consensus.finish_membership_change().await?;
        let members = self.consensus.members();
        let by_id: BTreeMap<u64, &MemberView> = members.iter().map(|member| (member.id, member)).collect();
        let mut steps = vec![];
        let mut voters: BTreeSet<u64> = members.iter().filter(|member| member.voter).map(|member| member.id).collect();
        if let Some(id) = add.filter(|id| !voters.contains(id)) {
            check_caught_up(by_id.get(&id).ok_or(MemberError::Unknown(id))?)?;
            voters.insert(id);
            steps.push(MembershipStep::Promote(id));
        }
        if let Some(id) = remove {
            match by_id.get(&id) {
                None if self.state.read(|kv| local::removed(kv, NodeId(id)))?.is_some() => {}
                None => return Err(MemberError::Unknown(id)),
                Some(member) if !voters.remove(&id) => steps.push(MembershipStep::RemoveLearner(member.id)),
                Some(member) if voters.is_empty() => return Err(MemberError::Last(member.name.clone())),
                Some(_) => steps.push(MembershipStep::RemoveVoter(id)),
            }
        }
        if steps.is_empty() {
            return Ok(());
        }
        let stay: Vec<&MemberView> = voters.iter().filter_map(|id| by_id.get(id).copied()).collect();
        let there = self.count_answering(&stay).await;
        if there <= stay.len() / 2 {
            return Err(MemberError::NoQuorum { voters: stay.len(), there });
        }
        if remove == Some(self.own.0) {
            // The only voter has nobody to hand over to until the new node votes.
            if let Some(id) = add.filter(|_| members.iter().filter(|member| member.voter).count() == 1) {
                self.consensus.confirm_lead().await?;
                self.consensus.change_members(&[MembershipStep::Promote(id)]).await?;
            }
            // This node first hands over the leadership, so that no call waits for an election. The next leader removes it.
            self.transfer_leadership().await.map_err(MemberError::Indeterminate)?;
            return Err(MemberError::NotLeader { leader: self.consensus.leader_address().await });
        }
        // This node may have lost and regained the leadership while it asked the members. A leader must not change the members before an
        // entry of its own term is committed, and openraft does not check that (decision 0001).
        self.consensus.confirm_lead().await?;
        tracing::info!(?add, ?remove, "the members change");
        Ok(self.consensus.change_members(&steps).await?)
    }

    /// Counts the members that answer now. Earlier answers do not count: if a node has died since, the changed cluster might
    /// never have a quorum.
    async fn count_answering(&self, members: &[&MemberView]) -> usize {
        let asked = members
            .iter()
            .map(|member| async { member.id == self.own.0 || self.peers.standing_at(member.id, &member.address).await.is_ok() });
        futures::future::join_all(asked).await.into_iter().filter(|there| *there).count()
    }

    /// Hands the leadership to the voter that lacks the fewest entries, so that a planned stop delays no call. Returns when
    /// another node leads.
    pub async fn transfer_leadership(&self) -> Result<(), String> {
        if !self.consensus.is_leader() {
            return Ok(());
        }
        let mut others = self.consensus.members();
        others.retain(|member| member.voter && member.id != self.own.0 && member.answers == Some(true));
        others.sort_by_key(|member| member.behind.unwrap_or(u64::MAX));
        let mut chosen = None;
        for other in others {
            let standing = self.peers.standing_at(other.id, &other.address).await;
            if standing.is_ok_and(|standing| !standing.stopping) {
                chosen = Some(other);
                break;
            }
        }
        let Some(to) = chosen else { return Err("no other node that votes answers".to_owned()) };
        tracing::info!(to = %to.name, "the leadership is handed over");
        self.consensus.transfer_leader(to.id).await?;
        for _ in 0..HAND_OVER.as_millis() / HAND_OVER_POLL.as_millis() {
            let leader = self.consensus.leader().await.filter(|leader| *leader != self.own);
            if !self.consensus.is_leader()
                && let Some(leader) = leader
            {
                self.state.observer.handed_over(self.consensus.address_of(leader));
                return Ok(());
            }
            self.host.sleep(HAND_OVER_POLL).await;
        }
        Err(format!("{} did not take over within {HAND_OVER:?}", to.name))
    }
}

fn check_caught_up(learner: &MemberView) -> Result<(), MemberError> {
    let name = learner.name.clone();
    match learner.behind {
        None => Err(MemberError::NotSeen { name }),
        Some(behind) if behind > CAUGHT_UP => Err(MemberError::Behind { name, behind }),
        Some(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::{self, OWN, voter};

    #[tokio::test]
    async fn a_cluster_keeps_a_voter_and_a_quorum() {
        let (node, consensus) = fake::node(0);
        assert!(matches!(node.members.change(None, Some(OWN)).await, Err(MemberError::Last(_))));
        *consensus.members.lock().unwrap() = vec![voter(OWN), voter(2), voter(3)];
        let refused = node.members.change(None, Some(2)).await;
        assert!(matches!(refused, Err(MemberError::NoQuorum { voters: 2, there: 1 })), "the third one is silent: {refused:?}");
        assert_eq!(*consensus.steps.lock().unwrap(), []);
        *consensus.members.lock().unwrap() = vec![voter(OWN), voter(2)];
        node.members.change(None, Some(2)).await.unwrap();
        assert_eq!(*consensus.steps.lock().unwrap(), [MembershipStep::RemoveVoter(2)]);
    }

    #[tokio::test]
    async fn the_leadership_is_confirmed_again_before_the_members_change() {
        let (node, consensus) = fake::node(0);
        *consensus.members.lock().unwrap() = vec![voter(OWN), voter(2)];
        consensus.leads.store(false, std::sync::atomic::Ordering::Relaxed);
        assert!(matches!(node.members.change(None, Some(2)).await, Err(MemberError::NotLeader { .. })));
        assert_eq!(*consensus.steps.lock().unwrap(), []);
    }

    #[test]
    fn a_learner_votes_once_it_lacks_no_more_than_is_on_its_way() {
        let learner = |behind| MemberView { name: "d".to_owned(), behind, ..MemberView::default() };
        assert!(check_caught_up(&learner(Some(CAUGHT_UP))).is_ok());
        let behind = CAUGHT_UP + 1;
        assert!(matches!(check_caught_up(&learner(Some(behind))), Err(MemberError::Behind { behind: b, .. }) if b == behind));
        assert!(matches!(check_caught_up(&learner(None)), Err(MemberError::NotSeen { .. })));
    }
}
