//! Proves the leadership for reads (law 9) at a lower cost than openraft's own proof, which sends a heartbeat to every follower
//! and occupies openraft's core in each round.
//!
//! A leader asks the other voters whether they have given, or heard of, a vote above its own. If a majority, including the
//! leader, has not, no node with a higher vote was elected before the leader asked. So every entry that was acknowledged until
//! then was acknowledged by this leader, which had applied it, or by a leader of an earlier term. All committed entries of
//! earlier terms lie below the first entry of the leader's own term, which must be applied here. This is Raft's ReadIndex
//! (Ongaro's dissertation, section 6.4) with one difference: the leader does not wait for entries that are committed but not
//! applied, because nobody has an answer to them yet.
//!
//! The leader first asks only the voters that made the fastest majority when it last asked all. It asks the others if those do
//! not answer. In either case a majority must answer.
//!
//! A node stores a vote before it tells anybody, so a peer answers from its stored vote. If a peer cannot answer, for example
//! because it runs an older build, openraft's own proof decides.

use super::PeerCall;
use super::consensus::OpenRaft;
use super::log::RaftLog;
use super::types::{LeaderId, StoredMembership};
use crate::consensus::voting::vote_of;
use farshore_types::Locked;
use futures::StreamExt;
use futures::future::OptionFuture;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{AsyncRuntime, ServerState};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How long the other voters may take to answer before openraft's own proof is used.
const ASK: Duration = Duration::from_millis(100);
/// After a query without a majority's answer, only openraft's own proof is used for this long.
const BACKOFF_US: u64 = 1_000_000;
/// How long the voters that are asked first may take before the others are asked too.
const FIRST: Duration = Duration::from_millis(10);
/// How long only the fastest voters are asked before all are asked again.
const NEAREST_US: u64 = 1_000_000;

/// A leader's query whether the peer knows no vote above this one. The answer is a bool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmAsk {
    pub leader: LeaderId,
}

/// A leader's memory of its queries.
#[derive(Default)]
pub struct QuorumCheck {
    /// No voter is asked before this time, in microseconds on the boot clock.
    backoff_until: AtomicU64,
    nearest: Mutex<Nearest>,
}

/// The fastest majority when all voters were asked, including this node.
#[derive(Default)]
struct Nearest {
    voters: BTreeSet<u64>,
    /// Until this time only these voters are asked, in microseconds on the boot clock.
    until: u64,
}

impl QuorumCheck {
    /// Returns which of `others` are asked first: the fastest ones, or all if the fastest are no longer a majority.
    fn first(&self, now: u64, membership: &StoredMembership, others: &BTreeSet<u64>) -> BTreeSet<u64> {
        let nearest = self.nearest.locked();
        let enough = now < nearest.until && is_quorum(membership, &nearest.voters);
        if enough { nearest.voters.intersection(others).copied().collect() } else { others.clone() }
    }

    /// Records the voters that made the first majority when all were asked, including this node.
    fn answered(&self, now: u64, voters: BTreeSet<u64>) {
        *self.nearest.locked() = Nearest { voters, until: now + NEAREST_US };
    }
}

impl<R: AsyncRuntime> OpenRaft<R> {
    /// Whether this node leads by a vote above which a majority knows none. If not, openraft's own proof decides.
    pub(super) async fn is_confirmed_by_quorum(&self) -> bool {
        let now = self.host.boot_us();
        if now < self.quorum_check.backoff_until.load(Ordering::Relaxed) {
            return false;
        }
        let Some((leader, membership)) = self.own_lead() else { return false };
        let confirmed = self.knows_no_higher_vote(now, leader, &membership).await;
        if !confirmed {
            // A voter that does not answer would delay every batch of reads.
            self.quorum_check.backoff_until.store(now + BACKOFF_US, Ordering::Relaxed);
        }
        confirmed
    }

    async fn knows_no_higher_vote(&self, now: u64, leader: LeaderId, membership: &StoredMembership) -> bool {
        if !permits(&*self.log, leader) {
            return false;
        }
        let own = self.own.0;
        let body = postcard::to_stdvec(&ConfirmAsk { leader }).expect("a question always serialises into memory");
        let ask = |id: u64| {
            let address = membership.membership().get_node(&id).map(|member| member.address.as_str());
            let answer = address.map(|address| self.transport.call(id, address, PeerCall::Confirm, body.clone(), ASK));
            async move {
                let body = OptionFuture::from(answer).await.and_then(Result::ok);
                (id, body.and_then(|body| postcard::from_bytes(&body).ok()))
            }
        };
        let others: BTreeSet<u64> = membership.voter_ids().filter(|voter| *voter != own).collect();
        let first = self.quorum_check.first(now, membership, &others);
        let mut later: Vec<u64> = others.difference(&first).copied().collect();
        let mut answers: FuturesUnordered<_> = first.into_iter().map(ask).collect();
        let mut confirmed = BTreeSet::from([own]);
        while !is_quorum(membership, &confirmed) {
            let answer =
                if later.is_empty() { answers.next().await } else { R::timeout(FIRST, answers.next()).await.ok().flatten() };
            match answer {
                Some((id, Some(true))) => drop(confirmed.insert(id)),
                Some((_, Some(false))) => return false,
                _ if !later.is_empty() => answers.extend(later.drain(..).map(ask)),
                Some((_, None)) => {}
                None => return false,
            }
        }
        if later.is_empty() {
            self.quorum_check.answered(now, confirmed);
        }
        true
    }

    /// Returns the vote by which this node leads, and the membership, if an entry of the node's own term is applied. openraft's
    /// metrics may lag behind: the query to the voters, and this node's stored vote, are the proof.
    fn own_lead(&self) -> Option<(LeaderId, Arc<StoredMembership>)> {
        // Borrows the metrics instead of cloning them, because every batch of reads comes here.
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.vote.leader_id;
        let leads = metrics.state == ServerState::Leader && metrics.vote.committed && leader.node_id == self.own.0;
        let applied = metrics.last_applied.is_some_and(|last| last.leader_id == leader);
        (leads && applied).then(|| (leader, metrics.membership_config.clone()))
    }

    /// Answers a leader's [`ConfirmAsk`].
    pub(super) fn permits(&self, ask: ConfirmAsk) -> bool {
        permits(&*self.log, ask.leader)
    }
}

/// Whether the log's stored vote is not above the leader's. Returns false if the vote cannot be read.
fn permits(log: &dyn RaftLog, leader: LeaderId) -> bool {
    vote_of(log).is_ok_and(|kept| kept.is_none_or(|kept| kept.leader_id <= leader))
}

/// Whether these are a majority of every set of voters that is in force.
pub(super) fn is_quorum(membership: &StoredMembership, confirmed: &BTreeSet<u64>) -> bool {
    membership.membership().get_joint_config().iter().all(|voters| voters.intersection(confirmed).count() > voters.len() / 2)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "these are tests")]

    use super::*;
    use crate::consensus::raft::MemoryLog;
    use crate::consensus::raft::types::Membership;
    use crate::consensus::voting::VOTE;
    use openraft::impls::Vote;
    use std::collections::BTreeMap;

    fn leader(term: u64, node_id: u64) -> LeaderId {
        LeaderId { term, node_id }
    }

    #[test]
    fn law_9_a_peer_that_gave_a_higher_vote_permits_no_reads() {
        let log = MemoryLog::default();
        assert!(permits(&log, leader(1, 1)), "it has no vote yet");
        for committed in [false, true] {
            log.store_small(VOTE, &postcard::to_stdvec(&Vote { leader_id: leader(3, 2), committed }).unwrap()).unwrap();
            for (asks, permitted) in [((2, 9), false), ((3, 1), false), ((3, 2), true), ((3, 3), true), ((4, 1), true)] {
                assert_eq!(permits(&log, leader(asks.0, asks.1)), permitted, "{asks:?}");
            }
        }
        log.store_small(VOTE, &[0xFF; 3]).unwrap();
        assert!(!permits(&log, leader(9, 1)), "a vote that cannot be read may be any");
    }

    fn voters<const N: usize>(sets: [&[u64]; N]) -> StoredMembership {
        let sets = sets.map(|set| set.iter().copied().collect());
        let nodes: BTreeMap<u64, _> = (1..=6).map(|id| (id, crate::consensus::raft::Member::new("n", "127.0.0.1:1"))).collect();
        StoredMembership::new(None, Membership::new(sets.to_vec(), nodes).unwrap())
    }

    #[test]
    fn those_who_answered_first_are_asked_alone_while_they_are_enough() {
        let (three, five) = (voters([&[1, 2, 3]]), voters([&[1, 2, 3, 4, 5]]));
        let quorum_check = QuorumCheck::default();
        let first = |now, membership: &StoredMembership| {
            let others = membership.voter_ids().filter(|id| *id != 1).collect();
            quorum_check.first(now, membership, &others).into_iter().collect::<Vec<_>>()
        };
        assert_eq!(first(0, &three), [2, 3], "nobody has answered yet");
        quorum_check.answered(5, BTreeSet::from([1, 3]));
        assert_eq!((first(5, &three), first(4 + NEAREST_US, &three)), (vec![3], vec![3]));
        assert_eq!(first(5 + NEAREST_US, &three), [2, 3], "another one may be nearer by now");
        assert_eq!(first(5, &five), [2, 3, 4, 5], "there are more voters since");
        assert_eq!(first(5, &voters([&[1, 2, 4]])), [2, 4], "who answered votes no longer");
        assert_eq!(first(5, &voters([&[1, 2, 3], &[1, 4, 5]])), [2, 3, 4, 5], "of one set, not of the other");
        quorum_check.answered(5, BTreeSet::from([1, 3, 5]));
        assert_eq!((first(5, &five), first(5, &three)), (vec![3, 5], vec![3]));
    }

    #[test]
    fn law_9_a_majority_of_each_set_of_voters_is_needed() {
        let membership = voters([&[1, 2, 3], &[3, 4, 5, 6]]);
        for (confirmed, enough) in [
            (&[1, 2, 3, 4][..], false),
            (&[1, 2, 3, 4, 5], true),
            (&[2, 3, 4, 5], true),
            (&[3, 4, 5, 6], false),
            (&[1, 2, 4, 5], false),
            (&[1, 2, 4, 5, 6], true),
        ] {
            assert_eq!(is_quorum(&membership, &confirmed.iter().copied().collect()), enough, "{confirmed:?}");
        }
    }
}
