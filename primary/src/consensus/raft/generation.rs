//! Makes a node the only member of its cluster without a quorum, and keeps the former members out afterwards (decision 0099).
//!
//! The upper half of a Raft term is the generation of the cluster's last recovery. Nodes of different generations exchange no Raft
//! messages. A former member must not even learn the new term: with another former member it could win an election above that term.

use super::consensus::OpenRaft;
use super::types::{Entry, EntryPayload, LeaderId, LogId, Membership, Types, Vote};
use super::{Member, PeerError, ProposeError};
use crate::machine::proposal::Proposal;
use farshore_wire::recovery::first_epoch;
use openraft::AsyncRuntime;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

/// Bits of a term that count elections.
const ELECTION_BITS: u32 = 32;
/// The leader in whose name a recovery appends its entry. No node has this id.
const NO_NODE: u64 = 0;

pub fn generation_of_term(term: u64) -> u32 {
    (term >> ELECTION_BITS) as u32
}

impl<R: AsyncRuntime> OpenRaft<R> {
    /// This node's term; 0 if it has never heard of one. The metrics alone would lag behind a start and a recovery.
    pub(super) fn term(&self) -> u64 {
        self.raft.metrics().borrow_watched().vote.leader_id.term.max(self.lowest_term.load(Ordering::SeqCst))
    }

    /// Runs a peer's call that carries this leader's or candidate's term, unless the peer is of another generation.
    pub(super) async fn within_generation(
        &self,
        sender: LeaderId,
        call: impl Future<Output = Result<Vec<u8>, PeerError>>,
    ) -> Result<Vec<u8>, PeerError> {
        let check = || match self.term() {
            own if own == 0 || generation_of_term(own) == generation_of_term(sender.term) => Ok(()),
            _ => Err(PeerError("`farshore node recover` has separated this node from the caller".to_owned())),
        };
        check()?;
        let answer = call.await;
        // A recovery may have begun meanwhile, and then the answer has its term.
        check().and(answer)
    }

    /// Refuses a shared entry of an epoch before this node's generation. The lost members may have given its index to another entry.
    pub(super) fn check_epoch(&self, proposal: &Proposal) -> Result<(), ProposeError> {
        let Proposal::Shared(entry) = proposal else { return Ok(()) };
        let first = first_epoch(generation_of_term(self.term()));
        if first > 0 && farshore_meta::epoch_of_entry(entry).is_none_or(|epoch| epoch.number < first) {
            return Err(ProposeError::NotLeader { leader: None });
        }
        Ok(())
    }

    /// Appends a membership of this node alone after `kept`, as a leader of the new generation would. The node then elects itself.
    pub(super) async fn append_sole_membership(&self, generation: u32, kept: LogId, own: Member) -> Result<(), String> {
        let term = (u64::from(generation) << ELECTION_BITS).max(self.term() + 1);
        self.lowest_term.fetch_max(term, Ordering::SeqCst);
        let leader_id = LeaderId { term, node_id: NO_NODE };
        let membership = Membership::new(vec![BTreeSet::from([self.own.0])], BTreeMap::from([(self.own.0, own)]));
        let payload = EntryPayload::Membership(membership.map_err(|error| error.to_string())?);
        let request = AppendEntriesRequest::<Types<R>> {
            vote: Vote { leader_id, committed: true },
            prev_log_id: Some(kept),
            entries: vec![Entry { log_id: LogId { leader_id, index: kept.index + 1 }, payload }],
            leader_commit: None,
        };
        match self.raft.append_entries(request).await.map_err(|error| error.to_string())? {
            AppendEntriesResponse::Success => Ok(()),
            _ => Err("its log or its vote has changed meanwhile".to_owned()),
        }
    }
}
