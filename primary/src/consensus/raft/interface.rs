//! Consensus as the other parts of a node see it: without openraft and the type of its runtime. A test can substitute another
//! implementation.

use super::snapshot::Checkpoints;
use super::types::{LogId, Response, Vote};
use super::{Member, PeerCall, PeerError, ProposeError};
use crate::machine::proposal::Proposal;
use farshore_types::NodeId;
use farshore_wire::admin::MemberView;
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;
use tonic::async_trait;

/// The answer to a proposal in flight.
pub type Pending = BoxFuture<'static, Result<Response, ProposeError>>;

/// This node's progress by openraft's metrics, which may lag behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    pub applied: Option<LogId>,
    /// The last purged entry of the log.
    pub purged: Option<LogId>,
    pub vote: Vote,
    /// Whether this node leads by `vote`.
    pub leads: bool,
}

/// One step of a change of the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipStep {
    /// Makes a learner a voter.
    Promote(u64),
    /// Removes a voter from the cluster.
    RemoveVoter(u64),
    /// Removes a learner from the cluster.
    RemoveLearner(u64),
}

/// One node's part in the consensus of its cluster.
#[async_trait]
pub trait Consensus: Send + Sync {
    /// Whether this node believes that it leads. Only [`Consensus::confirm_lead`] proves it.
    fn is_leader(&self) -> bool;

    /// The id of the leader, as far as it is known here.
    async fn leader(&self) -> Option<NodeId>;

    /// Waits until this node has proven, after the call began, that it leads, and has applied all entries that were committed
    /// before. Later reads are linearizable (ReadIndex).
    async fn confirm_lead(&self) -> Result<(), ProposeError>;

    /// Waits until this node has proven, after the call began, that it leads, and that its state holds every entry that was
    /// acknowledged before. Later reads are linearizable. Costs less than [`Consensus::confirm_lead`].
    async fn prove_lead(&self) -> Result<(), ProposeError>;

    /// Hands a proposal to consensus; the order of calls is the order in the log. Refuses a proposal of a version that the volume has
    /// not reached.
    async fn submit(&self, proposal: &Proposal) -> Result<Pending, ProposeError>;

    /// Proposes and waits until it is applied here.
    async fn propose(&self, proposal: &Proposal) -> Result<Response, ProposeError> {
        self.submit(proposal).await?.await
    }

    /// This node's progress.
    fn progress(&self) -> Progress;

    /// The members as this node knows them. Fields that only a leader knows are `None` on other nodes.
    fn members(&self) -> Vec<MemberView>;

    /// Whether this node leads, and a majority of each set of voters has answered it lately. It proves nothing, but costs no message.
    fn hears_quorum(&self) -> bool;

    /// Every member but this node.
    fn other_members(&self) -> Vec<MemberView>;

    /// Addresses of the members.
    fn member_addresses(&self) -> Vec<String> {
        self.members().into_iter().map(|member| member.address).collect()
    }

    /// The address of a member.
    fn address_of(&self, id: NodeId) -> Option<String> {
        self.members().into_iter().find(|member| member.id == id.0).map(|member| member.address)
    }

    /// The leader's address, as far as it is known here.
    async fn leader_address(&self) -> Option<String> {
        let leader = self.leader().await?;
        self.address_of(leader)
    }

    /// Whether a change of the voters is under way.
    fn is_changing(&self) -> bool;

    /// Whether a joint configuration is committed: until the change is finished, the old and the new voters must each have a
    /// majority.
    fn is_in_joint_config(&self) -> bool;

    /// Finishes a change that is in its joint configuration, if there is one.
    async fn finish_membership_change(&self) -> Result<(), ProposeError>;

    /// Adds a node as a learner.
    async fn add_learner(&self, id: u64, member: Member) -> Result<(), ProposeError>;

    /// Gives a member another address.
    async fn move_member(&self, id: u64, member: Member) -> Result<(), ProposeError>;

    /// Carries out all steps in one joint change.
    async fn change_members(&self, steps: &[MembershipStep]) -> Result<(), ProposeError>;

    /// The generation of this cluster's last recovery; 0 if it had none (decision 0099).
    fn generation(&self) -> u32;

    /// Makes this node the only member, without a quorum, in a term of this generation. Drops the entries after `kept`.
    async fn force_sole_member(&self, generation: u32, kept: LogId, own: Member) -> Result<(), String>;

    /// Asks a voter to take over the leadership; it may decline.
    async fn transfer_leader(&self, to: u64) -> Result<(), String>;

    /// Creates the cluster from these members.
    async fn initialize(&self, members: BTreeMap<u64, Member>) -> Result<(), String>;

    /// Whether the cluster was created. Fails with the cause if consensus no longer runs, even if it died silently.
    async fn is_initialized(&self) -> Result<bool, String>;

    /// Answers one of Raft's own calls.
    async fn answer(&self, call: PeerCall, body: &[u8]) -> Result<Vec<u8>, PeerError>;

    /// Installs a snapshot that a peer sends. The body is kept as a checkpoint first (law 25).
    async fn install_snapshot(
        &self,
        checkpoints: &Arc<Checkpoints>,
        meta: &[u8],
        from: Box<dyn Read + Send>,
    ) -> Result<Vec<u8>, PeerError>;

    /// Asks for a checkpoint now.
    async fn checkpoint(&self) -> Result<(), ProposeError>;

    /// Allows the log to be purged up to this openraft index (inclusive).
    async fn purge_log(&self, upto: u64) -> Result<(), ProposeError>;

    /// Lets this node ask for votes from now on, because it has its own vote again.
    fn elect(&self);

    /// Adopts a vote as if its candidate had asked this node for it. The candidate does not hear of it, so it is no vote for the
    /// candidate. Returns whether this node now has that vote or a higher one.
    async fn adopt(&self, vote: Vote) -> bool;

    /// Lets this leader accept once that the log of the node `of` is shorter than before. Returns false if consensus has stopped.
    async fn allow_shorter_log(&self, of: u64) -> bool;

    /// Runs or parks the timer by which this node sends heartbeats and stands for election. A consensus without one does nothing.
    fn run_timer(&self, _runs: bool) {}

    /// Sends one round of heartbeats in place of that timer, if this node leads. With `unless_heard`, it sends none if a majority has
    /// answered heartbeats of that age or less.
    async fn send_heartbeats(&self, _unless_heard: Option<Duration>) {}

    /// Stops consensus.
    async fn shutdown(&self);
}
