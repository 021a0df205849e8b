//! Heals a node that lost acknowledged entries or its vote: the node fetches entries from its peers, and has no vote until it has
//! them all (law 24). Its [`VotingState`] says what it may do meanwhile.
//!
//! 1. *Lost*: the node asks all peers for their votes and adopts the highest one, so that no leader with an older vote can count
//!    this node in its quorum.
//! 2. *Healing*: the node asks the leader, which says where its log ends, and from then on accepts that this node's log is
//!    shorter than before. The node follows the leader, but does not vote.
//! 3. When the node has applied all entries up to that end, it is a member again.

use super::raft::log::{LogFailure, RaftLog};
use super::raft::types::LogId;
use super::raft::{Consensus, Observer, PeerCall, PeerError, PeerTransport};
use super::voting::{LeaderView, PeerVote, VoteInquiry, VoteQuery, VotingState, learn_vote, refill_target, vote_of};
use crate::consensus::NodeDeps;
use crate::host::SharedHost;
use crate::machine::state::State;
use farshore_types::{Locked, NodeId};
use farshore_wire::admin::NewMember;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

/// Pause between two steps.
const PAUSE: Duration = Duration::from_millis(100);
/// Timeout of one peer's answer. The next round asks the peer again.
const ANSWER: Duration = Duration::from_secs(1);

/// Heals one node. Uses the node's log and its peers. `state` serves only to stop the node when the log fails.
pub struct Healing {
    own: NodeId,
    /// Addresses of the peers in the topology, for a node that knows no members yet.
    topology: Vec<String>,
    consensus: Arc<dyn Consensus>,
    log: Arc<dyn RaftLog>,
    state: State,
    transport: Arc<dyn PeerTransport>,
    voting_state: Mutex<VotingState>,
    /// Whether a leader knows that this node heals, and so accepts a shorter log.
    announced: AtomicBool,
}

impl Healing {
    pub(crate) fn new(deps: &NodeDeps, voting_state: VotingState) -> Self {
        Healing {
            own: deps.config.id,
            topology: deps.config.peers.clone(),
            consensus: deps.consensus.clone(),
            log: deps.log.clone(),
            state: deps.state.clone(),
            transport: deps.transport.clone(),
            voting_state: Mutex::new(voting_state),
            announced: AtomicBool::new(false),
        }
    }

    fn lock(&self) -> MutexGuard<'_, VotingState> {
        self.voting_state.locked()
    }

    pub fn voting_state(&self) -> VotingState {
        self.lock().clone()
    }

    /// Accepts a peer's call, or says why not.
    pub fn admit(&self, call: PeerCall) -> Result<(), PeerError> {
        let follows = self.announced.load(Ordering::SeqCst);
        match (&*self.lock(), call) {
            (VotingState::Member, _) | (_, PeerCall::Heal | PeerCall::Found) => Ok(()),
            (VotingState::Healing { .. }, PeerCall::Append | PeerCall::Snapshot | PeerCall::Confirm) if follows => Ok(()),
            _ => Err(PeerError("this node lost data and has no vote until its peers have refilled it".to_owned())),
        }
    }

    async fn step(&self) -> Result<(), LogFailure> {
        match self.voting_state() {
            VotingState::Member => Ok(()),
            VotingState::Lost { why } => self.regain_vote(why).await,
            VotingState::Healing { why, until } if until.is_none() || !self.announced.load(Ordering::SeqCst) => {
                let votes = self.ask(&self.possible_leaders()).await;
                // A standby node that has started during an election has adopted a vote, but no leader refills a node that it does not list.
                if self.consensus.members().is_empty() && learn_vote(&votes) == VoteInquiry::NeverVoted {
                    self.log.forget_failure()?;
                    return self.enter(VotingState::Member);
                }
                let Some(found) = refill_target(vote_of(&*self.log)?, &votes) else { return Ok(()) };
                self.enter(VotingState::Healing { why, until: Some(until.unwrap_or(found)) })?;
                self.announced.store(true, Ordering::SeqCst);
                Ok(())
            }
            VotingState::Healing { until, .. } => {
                if self.consensus.progress().applied.map(|id| id.index) >= until {
                    self.log.forget_failure()?;
                    self.enter(VotingState::Member)?;
                    tracing::info!("this node is refilled from the others and has its vote again");
                }
                Ok(())
            }
        }
    }

    async fn regain_vote(&self, why: String) -> Result<(), LogFailure> {
        let votes = self.ask(&self.others()).await;
        if !matches!(self.voting_state(), VotingState::Lost { .. }) {
            // A peer has founded the cluster meanwhile, with this node as a member.
            return Ok(());
        }
        match learn_vote(&votes) {
            VoteInquiry::Wait(what) => tracing::debug!(what, "the vote cannot be learned yet"),
            VoteInquiry::Nothing => {}
            VoteInquiry::NeverVoted => self.enter(VotingState::Member)?,
            VoteInquiry::Vote(vote) => {
                if self.consensus.adopt(vote).await {
                    self.enter(VotingState::healing(why))?;
                }
            }
        }
        Ok(())
    }

    /// Asks the other nodes for their votes. Returns the answers in the order of `others`, with `None` for a node that does not
    /// answer.
    async fn ask(&self, others: &[(u64, String)]) -> Vec<Option<PeerVote>> {
        let question = encode(&VoteQuery { node: self.own.0 });
        let answers = others.iter().map(|(id, address)| {
            let call = self.transport.call(*id, address, PeerCall::Heal, question.clone(), ANSWER);
            async move { postcard::from_bytes(&call.await.ok()?).ok() }
        });
        futures::future::join_all(answers).await
    }

    /// Returns what is wrong with this node although it runs (law 28).
    pub fn trouble(&self) -> Option<String> {
        self.voting_state().trouble()
    }

    /// Returns the other members. While this node knows none, it returns the peers of the topology, with id 0 because their ids
    /// are unknown.
    fn others(&self) -> Vec<(u64, String)> {
        let members = self.consensus.other_members();
        if members.is_empty() {
            return self.topology.iter().map(|address| (0, address.clone())).collect();
        }
        members.into_iter().map(|member| (member.id, member.address)).collect()
    }

    /// Returns the other members and the peers of the topology, because the lost entries may have changed the members.
    fn possible_leaders(&self) -> Vec<(u64, String)> {
        let mut all = self.others();
        let further = Vec::from_iter(self.topology.iter().filter(|peer| all.iter().all(|(_, address)| address != *peer)));
        all.extend(further.into_iter().map(|address| (0, address.clone())));
        all
    }

    /// Stores the state before it takes effect: a node that restarts in between must not vote.
    fn enter(&self, voting_state: VotingState) -> Result<(), LogFailure> {
        voting_state.store(&*self.log)?;
        let is_member = voting_state == VotingState::Member;
        *self.lock() = voting_state;
        if is_member {
            self.consensus.elect();
        }
        Ok(())
    }

    /// Ends the healing of a node that an operator has made the only member of its cluster: nobody can refill it any more.
    pub(crate) fn give_up(&self) -> Result<(), LogFailure> {
        if self.voting_state() == VotingState::Member {
            return Ok(());
        }
        self.log.forget_failure()?;
        self.enter(VotingState::Member)
    }

    fn is_blank(&self) -> Result<bool, LogFailure> {
        let unapplied = self.consensus.progress().applied.is_none();
        Ok(unapplied && self.log.last().0 == 0 && vote_of(&*self.log)?.is_none())
    }

    /// Answers a peer that lost its vote, or entries.
    pub async fn answer_vote_query(&self, question: VoteQuery) -> Result<PeerVote, PeerError> {
        // Uses the stored vote, because `progress` may lag behind. A vote is stored before it is sent.
        let kept = self.state.or_stop(vote_of(&*self.log))?;
        let progress = self.consensus.progress();
        let blank = self.state.or_stop(self.is_blank())?;
        let lost = matches!(self.voting_state(), VotingState::Lost { .. });
        let leads = progress.leads && kept.is_some_and(|kept| kept.leader_id == progress.vote.leader_id);
        let mut reply = PeerVote { blank, vote: if lost { None } else { kept.or(Some(progress.vote)) }, leads: None };
        if leads && !lost {
            // Must come before the end of the log is read, so that all entries already sent to that node lie below that end.
            if !self.consensus.allow_shorter_log(question.node).await {
                return Ok(reply);
            }
            let is_voter = self.consensus.members().iter().any(|member| member.voter && member.id == question.node);
            let no_voter = !is_voter && self.consensus.confirm_lead().await.is_ok();
            reply.leads = Some(LeaderView { last: self.state.or_stop(self.last_log_id())?, no_voter });
        }
        Ok(reply)
    }

    pub(crate) fn last_log_id(&self) -> Result<Option<LogId>, LogFailure> {
        let last = self.log.last();
        if last.0 == 0 {
            return Ok(self.consensus.progress().applied);
        }
        let records = self.log.read(last, last, 1)?;
        let entry = records.first().map(|(_, bytes)| postcard::from_bytes::<super::raft::types::Entry>(bytes));
        match entry.transpose() {
            Ok(entry) => Ok(entry.map(|entry| entry.log_id)),
            Err(error) => Err(LogFailure(format!("the last entry cannot be read: {error}"))),
        }
    }

    /// Joins a cluster that another node founds. Returns false if this node has entries or a vote already.
    pub fn join_new_cluster(&self) -> Result<bool, PeerError> {
        let blank = self.state.or_stop(self.is_blank())?;
        if blank {
            self.state.or_stop(self.enter(VotingState::Member))?;
        }
        Ok(blank)
    }

    /// Founds a cluster of these members. Fails if one of them has entries or a vote already: a node whose disk was replaced must
    /// not found the cluster again that the others belong to.
    pub async fn found(&self, members: &[NewMember]) -> Result<(), String> {
        let others = members.iter().filter(|member| member.id != self.own.0);
        let others: Vec<(u64, String)> = others.map(|member| (member.id, member.address.clone())).collect();
        for (reply, (_, address)) in self.ask(&others).await.iter().zip(&others) {
            match reply {
                None => {
                    return Err(format!("the node at {address} does not answer: bootstrapping a cluster needs all its nodes"));
                }
                Some(reply) if !reply.blank => {
                    return Err(format!("the node at {address} belongs to a cluster already: this node joins it by itself"));
                }
                Some(_) => {}
            }
        }
        for (id, address) in &others {
            let answer = self.transport.call(*id, address, PeerCall::Found, vec![], ANSWER).await;
            let founded = answer.ok().and_then(|answer| postcard::from_bytes::<bool>(&answer).ok());
            if founded != Some(true) {
                return Err(format!("the node at {address} did not join the new cluster"));
            }
        }
        self.join_new_cluster().map_err(|error| error.0)?;
        Ok(())
    }
}

/// Starts healing if this node needs it. Reports a failure of the log to `observer`.
pub fn spawn(healing: &Arc<Healing>, observer: Arc<dyn Observer>, host: &SharedHost) {
    if let Some(trouble) = healing.trouble() {
        tracing::warn!(%trouble, "this node has no vote and must be healed");
        host.spawn(run(Arc::downgrade(healing), observer, host.clone()));
    }
}

async fn run(healing: Weak<Healing>, observer: Arc<dyn Observer>, host: SharedHost) {
    loop {
        let Some(healing) = healing.upgrade() else { return };
        if observer.has_stopped() || healing.voting_state() == VotingState::Member {
            return;
        }
        if let Err(failure) = healing.step().await {
            observer.stopped(&failure.to_string());
            return;
        }
        drop(healing);
        host.sleep(PAUSE).await;
    }
}

fn encode<T: serde::Serialize>(value: &T) -> Vec<u8> {
    postcard::to_stdvec(value).expect("a message always serialises into memory")
}

#[cfg(test)]
mod tests {
    use crate::consensus::voting::VOTE;
    use crate::fake;

    #[tokio::test]
    async fn law_24_a_vote_that_cannot_be_read_stops_the_node_that_a_peer_asks() {
        let (node, _) = fake::node(0);
        node.log.store_small(VOTE, &[0xFF; 3]).unwrap();
        assert_eq!(node.registry.stop_reason(), None);
        node.healing.join_new_cluster().unwrap_err();
        assert!(node.registry.stop_reason().is_some());
    }
}
