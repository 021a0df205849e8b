//! Consensus by openraft. The other parts of a node use it as [`Consensus`], without openraft's own calls and errors.

use super::ProposeError;
use super::interface::{Consensus, MembershipStep, Pending, Progress};
use super::log::{LogFailure, RaftLog};
use super::read_index::{ConfirmAsk, QuorumCheck, is_quorum};
use super::snapshot::{Checkpoints, Meta};
use super::types::{LogId, Payload, Types, Vote};
use super::{LogStore, Machine, Member, Network, PeerCall, PeerError, PeerTransport, generation_of_term};
use crate::config::NodeConfig;
use crate::consensus::voting::vote_of;
use crate::host::SharedHost;
use crate::machine::proposal::Proposal;
use crate::machine::state::State;
use farshore_types::NodeId;
use farshore_wire::admin::MemberView;
use openraft::alias::{InstantOf, SnapshotOf, VoteOf};
use openraft::errors::{ClientWriteError, RaftError};
use openraft::impls::ProgressResponder;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use openraft::{AsyncRuntime, ChangeMembers, Config, Instant, Raft, ReadPolicy, ServerState, Snapshot, SnapshotPolicy};
use serde::{Serialize, de::DeserializeOwned};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tonic::async_trait;

/// Upper bound of the bytes that a log entry adds to a proposal.
const ENVELOPE_BYTES: usize = 1024;
/// Most entries in one replication message (law 27).
const APPEND_ENTRIES: u64 = 256;
/// A member counts as answering if it answered the leader within this many longest election timeouts.
const HEARD: u32 = 2;

/// Consensus could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("consensus could not start: {0}")]
    Raft(String),
    #[error(transparent)]
    Log(#[from] LogFailure),
    #[error("the Raft settings contradict each other: {0}")]
    Config(String),
}

/// The parts of a node that consensus uses.
pub struct ConsensusParts<R> {
    pub log_store: LogStore<R>,
    pub machine: Machine<R>,
    pub state: State,
    pub log: Arc<dyn RaftLog>,
    pub transport: Arc<dyn PeerTransport>,
    pub host: SharedHost,
}

/// openraft, and what this node adds to it.
pub struct OpenRaft<R: AsyncRuntime> {
    pub(super) raft: Raft<Types<R>, Machine<R>>,
    pub(super) own: NodeId,
    state: State,
    /// The longest time that a follower waits before it asks for votes.
    pub(super) election_max: Duration,
    pub(super) log: Arc<dyn RaftLog>,
    pub(super) transport: Arc<dyn PeerTransport>,
    pub(super) host: SharedHost,
    pub(super) quorum_check: QuorumCheck,
    /// The term with which this node started, or that of a recovery since.
    pub(super) lowest_term: AtomicU64,
}

fn raft_config(node: &NodeConfig, elects: bool) -> Result<Arc<Config>, StartError> {
    let config = Config {
        cluster_name: node.volume.clone(),
        heartbeat_interval: node.heartbeat.as_millis() as u64,
        election_timeout_min: node.election.0.as_millis() as u64,
        election_timeout_max: node.election.1.as_millis() as u64,
        max_payload_entries: APPEND_ENTRIES,
        enable_pre_vote: Some(true),
        // A leader sends entries before its own disk has them. If it led on in the same term after a crash, it could reuse the
        // index of an entry that it lost and that a follower has. Two entries would then have the same log id.
        enable_leader_restore: Some(false),
        enable_elect: elects,
        // Our own checkpoints decide how far the log is purged, because mirrors may still need it (law 25).
        snapshot_policy: SnapshotPolicy::Never,
        // A node that lost entries says so in several answers, and one of them may come after the node has the entries again. openraft
        // would take that for a second loss, which it does not expect. Such a node has no vote until it is healed (law 24).
        allow_log_reversion: Some(true),
        max_in_snapshot_log_to_keep: u64::MAX / 2,
        ..Config::default()
    };
    config.validate().map(Arc::new).map_err(|error| StartError::Config(error.to_string()))
}

impl<R: AsyncRuntime> OpenRaft<R> {
    /// Starts consensus. `elects` is false for a node without a vote, because it must not ask for votes either (law 24).
    pub async fn start(config: &NodeConfig, elects: bool, parts: ConsensusParts<R>) -> Result<Self, StartError> {
        let ConsensusParts { log_store, machine, state, log, transport, host } = parts;
        let lowest_term = AtomicU64::new(vote_of(&*log)?.map_or(0, |vote| vote.leader_id.term));
        let network = Network::<R>::new(transport.clone());
        let raft = Raft::new(config.id.0, raft_config(config, elects)?, network, log_store, machine).await;
        let raft = raft.map_err(|error| StartError::Raft(error.to_string()))?;
        let (own, election_max) = (config.id, config.election.1);
        Ok(OpenRaft { raft, own, state, election_max, log, transport, host, quorum_check: QuorumCheck::default(), lowest_term })
    }

    /// openraft's metrics as they are now.
    fn metrics(&self) -> openraft::RaftMetrics<Types<R>> {
        metrics_of(&self.raft)
    }

    /// Whether this node leads, and a majority has answered messages that are younger than `within`.
    fn has_heard_quorum(&self, within: Duration) -> bool {
        use openraft::async_runtime::watch::WatchReceiver;
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        // Only a leader has heartbeats.
        let Some(heartbeats) = &metrics.heartbeat else { return false };
        let is_recent = |at: Option<&InstantOf<Types<R>>>| at.is_some_and(|at| at.elapsed() < within);
        let heard = heartbeats.iter().filter(|(_, at)| is_recent(at.as_deref())).map(|(id, _)| *id);
        is_quorum(&metrics.membership_config, &heard.chain([self.own.0]).collect())
    }

    fn is_heard(&self, at: Option<&InstantOf<Types<R>>>) -> bool {
        at.is_some_and(|at| at.elapsed() < self.election_max * HEARD)
    }
}

fn metrics_of<R: AsyncRuntime>(raft: &Raft<Types<R>, Machine<R>>) -> openraft::RaftMetrics<Types<R>> {
    use openraft::async_runtime::watch::WatchReceiver;
    raft.metrics().borrow_watched().clone()
}

#[async_trait]
impl<R: AsyncRuntime> Consensus for OpenRaft<R> {
    fn is_leader(&self) -> bool {
        self.raft.is_leader()
    }

    async fn leader(&self) -> Option<NodeId> {
        self.raft.current_leader().await.map(NodeId)
    }

    async fn confirm_lead(&self) -> Result<(), ProposeError> {
        let Err(error) = self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await else { return Ok(()) };
        tracing::debug!(%error, "not the leader");
        let leader = if self.is_leader() { None } else { self.leader_address().await };
        Err(ProposeError::NotLeader { leader })
    }

    async fn prove_lead(&self) -> Result<(), ProposeError> {
        if self.is_confirmed_by_quorum().await { Ok(()) } else { self.confirm_lead().await }
    }

    async fn submit(&self, proposal: &Proposal) -> Result<Pending, ProposeError> {
        self.state.check_version(proposal.since())?;
        self.check_epoch(proposal)?;
        let payload = proposal.encode();
        // The log would also refuse so large an entry, and Raft would treat that as a broken disk.
        if payload.len() > farshore_changelog::MAX_ENTRY_BYTES - ENVELOPE_BYTES {
            return Err(ProposeError::Unknown(format!("an entry of {} bytes is too large for the log", payload.len())));
        }
        let (responder, pending) = ProgressResponder::complete_only();
        let sent = self.raft.client_write_ff(Payload(payload), Some(responder)).await;
        sent.map_err(|error| ProposeError::Unknown(error.to_string()))?;
        let raft = self.raft.clone();
        Ok(Box::pin(async move {
            match pending.await {
                Ok(Ok(response)) => Ok(response.data),
                Ok(Err(ClientWriteError::ForwardToLeader(to))) => {
                    let membership = metrics_of(&raft).membership_config;
                    let leader = to.leader_id.and_then(|id| membership.membership().get_node(&id));
                    Err(ProposeError::NotLeader { leader: leader.map(|member| member.address.clone()) })
                }
                Ok(Err(error)) => Err(ProposeError::Unknown(error.to_string())),
                Err(_) => Err(ProposeError::Unknown("the node stopped before it answered".to_owned())),
            }
        }))
    }

    fn progress(&self) -> Progress {
        use openraft::async_runtime::watch::WatchReceiver;
        // Borrows the metrics instead of cloning them, because every entry of requests comes here.
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leads =
            metrics.state == ServerState::Leader && metrics.vote.committed && metrics.vote.leader_id.node_id == self.own.0;
        Progress { applied: metrics.last_applied, purged: metrics.purged, vote: metrics.vote, leads }
    }

    fn members(&self) -> Vec<MemberView> {
        let metrics = self.metrics();
        let membership = metrics.membership_config;
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let last = metrics.last_log_index.unwrap_or(0);
        let view = |(id, member): (&u64, &Member)| {
            let matched = metrics.replication.as_ref().map(|all| all.get(id).and_then(|at| at.as_ref()).map(|at| at.index));
            let own = *id == self.own.0;
            MemberView {
                id: *id,
                name: member.name.clone(),
                address: member.address.clone(),
                voter: voters.contains(id),
                behind: if own { Some(0) } else { matched.flatten().map(|at| last.saturating_sub(at)) },
                answers: metrics.heartbeat.as_ref().map(|all| own || self.is_heard(all.get(id).and_then(|at| at.as_deref()))),
            }
        };
        membership.nodes().map(view).collect()
    }

    fn hears_quorum(&self) -> bool {
        self.has_heard_quorum(self.election_max * HEARD)
    }

    fn other_members(&self) -> Vec<MemberView> {
        self.members().into_iter().filter(|member| member.id != self.own.0).collect()
    }

    fn is_changing(&self) -> bool {
        self.metrics().membership_config.get_joint_config().len() > 1
    }

    fn is_in_joint_config(&self) -> bool {
        let metrics = self.metrics();
        let membership = metrics.membership_config;
        membership.get_joint_config().len() > 1 && *membership.log_id() <= metrics.last_applied
    }

    async fn finish_membership_change(&self) -> Result<(), ProposeError> {
        if !self.is_in_joint_config() {
            return Ok(());
        }
        self.confirm_lead().await?;
        changed(self.raft.change_membership(ChangeMembers::AddVoterIds(BTreeSet::new()), false).await)
    }

    async fn add_learner(&self, id: u64, member: Member) -> Result<(), ProposeError> {
        changed(self.raft.add_learner(id, member, false).await)
    }

    async fn move_member(&self, id: u64, member: Member) -> Result<(), ProposeError> {
        changed(self.raft.change_membership(ChangeMembers::SetNodes([(id, member)].into()), true).await)
    }

    async fn change_members(&self, steps: &[MembershipStep]) -> Result<(), ProposeError> {
        let of = |step: &MembershipStep| match *step {
            MembershipStep::Promote(id) => ChangeMembers::AddVoterIds(BTreeSet::from([id])),
            MembershipStep::RemoveVoter(id) => ChangeMembers::RemoveVoters(BTreeSet::from([id])),
            MembershipStep::RemoveLearner(id) => ChangeMembers::RemoveNodes(BTreeSet::from([id])),
        };
        let batch = ChangeMembers::Batch(steps.iter().map(of).collect());
        changed(self.raft.change_membership(batch, false).await)
    }

    fn generation(&self) -> u32 {
        generation_of_term(self.term())
    }

    async fn force_sole_member(&self, generation: u32, kept: LogId, own: Member) -> Result<(), String> {
        self.append_sole_membership(generation, kept, own).await
    }

    async fn transfer_leader(&self, to: u64) -> Result<(), String> {
        self.raft.trigger().transfer_leader(to).await.map_err(|error| error.to_string())
    }

    async fn initialize(&self, members: BTreeMap<u64, Member>) -> Result<(), String> {
        self.raft.initialize(members).await.map_err(|error| error.to_string())
    }

    async fn is_initialized(&self) -> Result<bool, String> {
        // openraft's own call logs an error if its caller has gone, as one who probes the health may. So that only says why the core
        // has stopped. Every log begins with a membership.
        let (sender, answer) = tokio::sync::oneshot::channel();
        let asked = self.raft.external_request(|state| {
            let _ = sender.send(state.membership_state.effective().log_id().is_some() || state.vote_ref().leader_id.term > 0);
        });
        asked.await.map_err(|fatal| fatal.to_string())?;
        match answer.await {
            Ok(is_initialized) => Ok(is_initialized),
            Err(_) => self.raft.is_initialized().await.map_err(|fatal| fatal.to_string()),
        }
    }

    async fn answer(&self, call: PeerCall, body: &[u8]) -> Result<Vec<u8>, PeerError> {
        match call {
            PeerCall::Append => {
                let request: AppendEntriesRequest<Types<R>> = decode_call(body)?;
                let sender = request.vote.leader_id;
                self.within_generation(sender, async { encode_answer(self.raft.append_entries(request).await) }).await
            }
            PeerCall::Vote | PeerCall::PreVote => {
                let request: VoteRequest<Types<R>> = decode_call(body)?;
                let sender = request.vote.leader_id;
                let answer = async {
                    match call {
                        PeerCall::Vote => encode_answer(self.raft.vote(request).await),
                        _ => encode_answer(self.raft.pre_vote(request).await),
                    }
                };
                self.within_generation(sender, answer).await
            }
            PeerCall::TransferLeader => {
                let request: TransferLeaderRequest<Types<R>> = decode_call(body)?;
                let sender = request.from_leader().leader_id;
                let taken = async { self.raft.handle_transfer_leader(request).await.map_err(RaftError::<Types<R>>::Fatal) };
                self.within_generation(sender, async { encode_answer(taken.await) }).await
            }
            PeerCall::Confirm => {
                let ask: ConfirmAsk = decode_call(body)?;
                self.within_generation(ask.leader, async { encode_answer(Ok::<_, PeerError>(self.permits(ask))) }).await
            }
            other => Err(PeerError(format!("{other:?} is no call of Raft"))),
        }
    }

    async fn install_snapshot(
        &self,
        checkpoints: &Arc<Checkpoints>,
        meta: &[u8],
        mut from: Box<dyn Read + Send>,
    ) -> Result<Vec<u8>, PeerError> {
        let (vote, meta): (VoteOf<Types<R>>, Meta) = decode_call(meta)?;
        let install = async move {
            tracing::info!(at = ?meta.last_log_id, "receiving a snapshot from the leader");
            let (done, received) = tokio::sync::oneshot::channel();
            let (checkpoints, of) = (checkpoints.clone(), meta.clone());
            self.host.run(Box::new(move || drop(done.send(checkpoints.receive(&of, &mut *from)))));
            let received = received.await.map_err(|_| PeerError("the thread that receives snapshots died".to_owned()))?;
            let snapshot = received.map_err(|error| PeerError(error.to_string()))?;
            let snapshot: SnapshotOf<Types<R>, _> = Snapshot { meta, snapshot };
            encode_answer(self.raft.install_full_snapshot(vote, snapshot).await.map_err(RaftError::<Types<R>>::Fatal))
        };
        self.within_generation(vote.leader_id, install).await
    }

    async fn checkpoint(&self) -> Result<(), ProposeError> {
        self.raft.trigger().snapshot().await.map_err(|error| ProposeError::Unknown(error.to_string()))
    }

    async fn purge_log(&self, upto: u64) -> Result<(), ProposeError> {
        self.raft.trigger().purge_log(upto).await.map_err(|error| ProposeError::Unknown(error.to_string()))
    }

    fn elect(&self) {
        self.raft.runtime_config().elect(true);
    }

    async fn adopt(&self, vote: Vote) -> bool {
        let asked = Vote { committed: false, ..vote };
        // Claims the longest possible log for the candidate. Otherwise openraft would compare it with this node's log, which has
        // lost entries.
        let last = LogId { leader_id: vote.leader_id, index: u64::MAX };
        let answered = self.raft.vote(VoteRequest::<Types<R>>::new(asked, Some(last))).await;
        answered.is_ok_and(|answered| answered.vote >= asked)
    }

    async fn allow_shorter_log(&self, of: u64) -> bool {
        self.raft.trigger().allow_next_revert(&of, true).await.is_ok()
    }

    fn run_timer(&self, runs: bool) {
        self.raft.runtime_config().tick(runs);
    }

    async fn send_heartbeats(&self, unless_heard: Option<Duration>) {
        if !unless_heard.is_some_and(|within| self.has_heard_quorum(within)) {
            // This fails only if consensus has stopped, which the node reports elsewhere.
            let _ = self.raft.trigger().heartbeat().await;
        }
    }

    async fn shutdown(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "consensus did not stop cleanly");
        }
    }
}

fn changed<T, R: AsyncRuntime>(result: Result<T, RaftError<Types<R>, ClientWriteError<Types<R>>>>) -> Result<(), ProposeError> {
    match result {
        Ok(_) => Ok(()),
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => {
            Err(ProposeError::NotLeader { leader: to.leader_node.map(|member| member.address) })
        }
        Err(error) => Err(ProposeError::Unknown(error.to_string())),
    }
}

/// Decodes a peer's message.
pub fn decode_call<T: DeserializeOwned>(body: &[u8]) -> Result<T, PeerError> {
    postcard::from_bytes(body).map_err(|error| PeerError(format!("a Raft message cannot be decoded: {error}")))
}

/// Encodes the answer to a peer's message.
pub fn encode_answer<T: Serialize, E: std::fmt::Display>(result: Result<T, E>) -> Result<Vec<u8>, PeerError> {
    let value = result.map_err(|error| PeerError(error.to_string()))?;
    Ok(postcard::to_stdvec(&value).expect("Raft's messages always serialise into memory"))
}
