//! A node's durable voting state, and the messages by which nodes tell each other their votes.
//!
//! A node whose disk lost entries that it had acknowledged, or a vote that it had given, must not vote as before, because an
//! acknowledged entry could be lost (law 24). Its voting state says so until the node is healed, also after restarts.
//! `docs/internals/decisions/0020-recovery-of-a-damaged-node.md` has the argument.

use super::raft::log::{LogFailure, RaftLog};
use super::raft::types::{LogId, Vote};
use serde::{Deserialize, Serialize};

/// The small file that stores the voting state, beside the log.
pub const VOTING_STATE: &str = "voting-state";
/// The small files of consensus itself.
pub const VOTE: &str = "vote";
pub const PURGED: &str = "purged";
/// Longest stored reason, in bytes. The whole voting state must fit into a small file (law 27).
const WHY_MAX: usize = 1024;

/// A node's right to vote, lead and follow. The variants are persisted: append, never reorder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VotingState {
    /// The node may do everything.
    Member,
    /// The node does not know how it voted before, so it answers no leader and no candidate.
    Lost { why: String },
    /// The node knows its vote, but may lack entries that it had acknowledged. It neither votes nor leads until it has applied
    /// openraft's index `until`, which was the end of a leader's log when the node asked. It follows no leader before it knows
    /// `until`.
    Healing { why: String, until: Option<u64> },
}

impl VotingState {
    pub fn lost(why: impl Into<String>) -> VotingState {
        VotingState::Lost { why: cut(why.into()) }
    }

    pub fn healing(why: impl Into<String>) -> VotingState {
        VotingState::Healing { why: cut(why.into()), until: None }
    }

    /// Loads the stored voting state. A log without one is either new, and its node has no vote, or from an older version, and
    /// its node is a member.
    pub fn load(log: &dyn RaftLog) -> Result<VotingState, LogFailure> {
        let kept = log.load_small(VOTING_STATE)?.map(|bytes| VotingState::decode(&bytes)).transpose()?;
        let is_new =
            || Ok::<_, LogFailure>(log.last().0 == 0 && log.load_small(VOTE)?.is_none() && log.load_small(PURGED)?.is_none());
        match kept {
            Some(kept) => Ok(kept),
            None if is_new()? => Ok(VotingState::lost("its directory was empty")),
            None => Ok(VotingState::Member),
        }
    }

    /// Stores the voting state. It is durable when this returns.
    pub fn store(&self, log: &dyn RaftLog) -> Result<(), LogFailure> {
        log.store_small(VOTING_STATE, &self.encode())
    }

    pub fn encode(&self) -> Vec<u8> {
        postcard::to_stdvec(self).expect("a voting state always serialises into memory")
    }

    pub fn decode(bytes: &[u8]) -> Result<VotingState, LogFailure> {
        postcard::from_bytes(bytes).map_err(|error| LogFailure(format!("the node's voting state cannot be read: {error}")))
    }

    /// The description of this state that `status` shows; `None` for a member.
    pub fn trouble(&self) -> Option<String> {
        match self {
            VotingState::Member => None,
            VotingState::Lost { why } => Some(format!(
                "{why}: this node has no vote and accepts no entries until every other node of its cluster has reported its vote"
            )),
            VotingState::Healing { why, until: None } => {
                Some(format!("{why}: this node has no vote until a leader has said how far it must be refilled"))
            }
            VotingState::Healing { why, .. } => {
                Some(format!("{why}: this node has no vote until it is refilled from the others"))
            }
        }
    }
}

fn cut(mut why: String) -> String {
    let mut end = why.len().min(WHY_MAX);
    while !why.is_char_boundary(end) {
        end -= 1;
    }
    why.truncate(end);
    why
}

/// The vote that a log stores.
pub fn vote_of(log: &dyn RaftLog) -> Result<Option<Vote>, LogFailure> {
    let bytes = log.load_small(VOTE)?;
    bytes
        .map(|bytes| postcard::from_bytes(&bytes).map_err(|error| LogFailure(format!("the vote cannot be read: {error}"))))
        .transpose()
}

/// The query of a node without a vote, with its own id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteQuery {
    pub node: u64,
}

/// A peer's answer to a [`VoteQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerVote {
    /// Whether the peer has neither entries nor a vote.
    pub blank: bool,
    /// The highest vote that the peer has given or heard of; `None` if it has lost its own.
    pub vote: Option<Vote>,
    /// Present if the peer leads by `vote`.
    pub leads: Option<LeaderView>,
}

/// The extra fields in a leader's answer. A leader that sends this also accepts that the asking node's log is shorter than before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderView {
    pub last: Option<LogId>,
    /// Whether a majority has confirmed that the asking node is no voter, and so cannot have lost a vote.
    pub no_voter: bool,
}

/// The result of one round of queries by a node that lost its vote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VoteInquiry {
    /// The answers are not enough, for this reason.
    Wait(&'static str),
    /// There is no cluster yet.
    Nothing,
    /// The node never had a vote.
    NeverVoted,
    /// The node cannot have given a higher vote than this one.
    Vote(Vote),
}

/// Evaluates one round of queries, with `None` for a node that did not answer. All other nodes must answer: a candidate stores
/// its own vote before it asks for others, so the one that this node voted for still knows that vote.
pub fn learn_vote(answers: &[Option<PeerVote>]) -> VoteInquiry {
    if answers.iter().flatten().any(|answer| answer.leads.is_some_and(|lead| lead.no_voter)) {
        return VoteInquiry::NeverVoted;
    }
    if answers.iter().any(Option::is_none) {
        return VoteInquiry::Wait("another node of this cluster does not answer");
    }
    if answers.iter().flatten().all(|answer| answer.blank) {
        return VoteInquiry::Nothing;
    }
    if answers.iter().flatten().any(|answer| answer.vote.is_none()) {
        return VoteInquiry::Wait("another node of this cluster has lost its vote as well");
    }
    let votes = answers.iter().flatten().filter_map(|answer| answer.vote);
    match votes.reduce(|one, other| if other > one { other } else { one }) {
        Some(vote) => VoteInquiry::Vote(vote),
        None => VoteInquiry::Wait("no other node of this cluster knows a vote"),
    }
}

/// Returns up to which index a node with the vote `own` must be refilled: the end of the log of the leader that it may follow.
pub fn refill_target(own: Option<Vote>, answers: &[Option<PeerVote>]) -> Option<u64> {
    let leading = answers.iter().flatten().filter(|answer| answer.leads.is_some() && answer.vote >= own);
    let newest = leading.reduce(|one, other| if other.vote > one.vote { other } else { one })?;
    newest.leads.map(|lead| lead.last.map_or(0, |last| last.index))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::raft::MemoryLog;
    use crate::consensus::raft::types::LeaderId;

    fn vote(term: u64, node: u64) -> Vote {
        Vote { leader_id: LeaderId { term, node_id: node }, committed: true }
    }

    fn follower(term: u64, node: u64) -> Option<PeerVote> {
        Some(PeerVote { blank: false, vote: Some(vote(term, node)), leads: None })
    }

    fn leader(term: u64, node: u64, index: u64) -> Option<PeerVote> {
        let last = Some(LogId { leader_id: LeaderId { term, node_id: node }, index });
        Some(PeerVote { leads: Some(LeaderView { last, no_voter: false }), ..follower(term, node).unwrap() })
    }

    fn blank() -> Option<PeerVote> {
        Some(PeerVote { blank: true, vote: None, leads: None })
    }

    #[test]
    fn law_24_a_lost_vote_is_learned_from_all_others_or_not_at_all() {
        assert_eq!(learn_vote(&[follower(3, 1), follower(5, 2)]), VoteInquiry::Vote(vote(5, 2)));
        assert!(matches!(learn_vote(&[follower(3, 1), None]), VoteInquiry::Wait(_)), "the silent one may have been given a vote");
        assert!(matches!(learn_vote(&[follower(3, 1), blank()]), VoteInquiry::Wait(_)), "it lost its vote as well");
        assert_eq!(learn_vote(&[blank(), blank()]), VoteInquiry::Nothing);
        assert_eq!(learn_vote(&[]), VoteInquiry::Nothing, "a cluster of one");
        let mut answer = leader(5, 2, 9);
        answer.as_mut().unwrap().leads.as_mut().unwrap().no_voter = true;
        assert_eq!(learn_vote(&[None, answer]), VoteInquiry::NeverVoted);
    }

    #[test]
    fn law_24_a_leader_of_an_older_vote_sets_no_goal() {
        assert_eq!(refill_target(Some(vote(5, 2)), &[leader(3, 1, 40), follower(5, 2)]), None);
        assert_eq!(refill_target(Some(vote(5, 2)), &[leader(3, 1, 40), leader(6, 2, 30)]), Some(30));
        assert_eq!(refill_target(None, &[leader(3, 1, 40), None]), Some(40));
    }

    #[test]
    fn law_26_the_bytes_of_a_voting_state_stay() {
        assert_eq!(VotingState::Member.encode(), [0]);
        assert_eq!(VotingState::lost("ab").encode(), [1, 2, b'a', b'b']);
        assert_eq!(VotingState::healing("ab").encode(), [2, 2, b'a', b'b', 0]);
        let until = VotingState::Healing { why: "ab".to_owned(), until: Some(300) };
        assert_eq!(until.encode(), [2, 2, b'a', b'b', 1, 0xAC, 2]);
        assert_eq!(VotingState::decode(&until.encode()).unwrap(), until);
        assert!(VotingState::decode(&[9]).is_err());
        farshore_mutate::each(&until.encode(), |bytes| VotingState::decode(bytes).is_ok());
    }

    #[test]
    fn a_log_without_a_voting_state_is_new_or_an_older_nodes() {
        let log = MemoryLog::default();
        assert!(matches!(VotingState::load(&log).unwrap(), VotingState::Lost { .. }));
        log.store_small(VOTE, &[]).unwrap();
        assert_eq!(VotingState::load(&log).unwrap(), VotingState::Member);
        let long = VotingState::healing("é".repeat(4000));
        long.store(&log).unwrap();
        assert_eq!(VotingState::load(&log).unwrap(), long);
        assert!(long.encode().len() <= farshore_changelog::MAX_SMALL_BYTES);
    }
}
