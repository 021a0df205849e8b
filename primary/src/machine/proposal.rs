//! The payload of the entries in a cluster's Raft log. The first byte is the format's version; postcard of [`Proposal`] follows.
//!
//! The order of the variants is part of the persisted format: append, never reorder.

use super::state::Stopped;
use crate::machine::history::Evidence;
use farshore_syncer::LocalOp;
use farshore_types::loss::LossRecord;
use farshore_types::{Chain, ClusterId, Digest, EpochId, Lineage, LogIndex, Rank, SessionId, TokenId, VolumeRecord};
use farshore_wire::handover::Ballot;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Version of the proposal's encoding.
const VERSION: u8 = 1;
/// Position of [`Proposal::ResetCommit`] among the variants, which a test checks.
const RESET_COMMIT: u8 = 8;

/// One entry of a cluster's own Raft log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Proposal {
    /// A shared entry of this cluster as primary: canonical bytes. Its index and chain are assigned in apply (law 1).
    Shared(#[serde(with = "serde_bytes")] Vec<u8>),
    /// A shared entry of the followed primary, which the judge checks in apply (law 3).
    Mirrored {
        index: LogIndex,
        previous: Chain,
        epoch: EpochId,
        #[serde(with = "serde_bytes")]
        canonical: Vec<u8>,
    },
    /// The lineage that this cluster follows from now on, unless it knows a newer one. It fences a primary (laws 8, 19).
    Follow { lineage: Lineage },
    /// The volume that this cluster mirrors; the first entry of a mirror.
    Home { volume: VolumeRecord },
    /// A change of this cluster's ledger and other local state.
    Local(LocalOp),
    /// Goes back to `to` through before-images and follows `lineage` (law 20).
    Rewind { to: LogIndex, lineage: Lineage },
    /// Begins to replace the shared state by a snapshot of the primary. The rows travel through this Raft log, so that
    /// every node of the cluster has them, in order, before any of them takes effect (law 19).
    ResetBegin { snapshot: [u8; 16], index: LogIndex, chain: Chain, digest: Digest, lineage: Lineage },
    /// Rows of the snapshot, in key order.
    ResetRows { snapshot: [u8; 16], rows: Vec<(Vec<u8>, Vec<u8>)> },
    /// Makes the rows the shared state if their digest is the announced one. Otherwise it changes nothing.
    ResetCommit { snapshot: [u8; 16] },
    /// The digest at this index differs from the primary's, so this cluster is no longer a mirror.
    Diverged { index: LogIndex },
    /// Forgets before-images and log positions below this index; it is at or below every floor of the roster (law 20).
    Trim { below: LogIndex },
    /// Addresses of another cluster's nodes, so that this cluster still finds it after its nodes were replaced.
    Nodes { cluster: ClusterId, addresses: Vec<String> },
    /// This mirror has left the volume. Deletions ignore its floor from now on, so the mirror never starts an epoch (law 14).
    Retire,
    /// This cluster will not start the epoch after `attempt` as planned, so that epoch's primary may go on (law 21).
    Void { attempt: EpochId },
    /// Records of the tail that ends with this epoch and index (law 22).
    Losses { end: (Rank, LogIndex), records: Vec<LossRecord> },
    /// Leaves the recorded tail that ends with this chain, for the followed lineage (law 20).
    Rejoin { chain: Chain },
    /// Forgets some records of losses that are dismissed.
    ForgetLosses,
    /// Gives no more leases to epochs with fewer failovers than this bid, unless as many were promised before.
    Promise(Ballot),
    /// This primary has lost entries of the epoch with this rank, and makes no more in it (law 19).
    Halt { rank: Rank, evidence: Evidence },
    /// The history that ends with this chain shares its entries up to `index` with the followed one, and no more (law 8).
    Common { chain: Chain, index: LogIndex },
    /// Changes the list of the clients that may trust promises of this cluster. A new leader waits for them (law 29).
    Holders { added: Vec<SessionId>, removed: Vec<SessionId> },
    /// The primary has revoked these tokens, in entries that this mirror has not applied yet (law 20).
    Revoked(Vec<TokenId>),
}

/// An entry of the log that this node cannot decode. The node stops; it never guesses (law 4).
#[derive(Debug, thiserror::Error)]
pub enum ProposalError {
    #[error("an entry has format version {0}, this node knows {VERSION}: upgrade it")]
    Version(u8),
    #[error("an entry is empty")]
    Empty,
    #[error("an entry cannot be decoded: {0}")]
    Malformed(postcard::Error),
}

impl Proposal {
    /// The version of the state machine that introduced this entry (law 4). The content of shared entries has versions of its own,
    /// which `SharedLog` and the primary's apply check.
    pub fn since(&self) -> u32 {
        match self {
            Proposal::Local(op) => op.since(),
            Proposal::Losses { records, .. } => records.iter().map(LossRecord::since).fold(1, u32::max),
            Proposal::Halt { evidence, .. } => evidence.since(),
            Proposal::Common { .. } => 2,
            Proposal::Holders { .. } => farshore_types::promise::CLIENT_PROMISES_SINCE,
            Proposal::Revoked(_) => 4,
            Proposal::Shared(_)
            | Proposal::Mirrored { .. }
            | Proposal::Follow { .. }
            | Proposal::Home { .. }
            | Proposal::Rewind { .. }
            | Proposal::ResetBegin { .. }
            | Proposal::ResetRows { .. }
            | Proposal::ResetCommit { .. }
            | Proposal::Diverged { .. }
            | Proposal::Trim { .. }
            | Proposal::Nodes { .. }
            | Proposal::Void { .. }
            | Proposal::Rejoin { .. }
            | Proposal::ForgetLosses
            | Proposal::Promise(_)
            | Proposal::Retire => 1,
        }
    }

    pub fn encode(&self) -> Arc<[u8]> {
        postcard::to_extend(self, vec![VERSION]).expect("proposals always serialise into memory").into()
    }

    /// Whether these are the bytes of a [`Proposal::ResetCommit`], which has a transaction of its own.
    pub fn is_reset_commit(bytes: &[u8]) -> bool {
        bytes.first() == Some(&VERSION) && bytes.get(1) == Some(&RESET_COMMIT)
    }

    pub fn decode(bytes: &[u8]) -> Result<Proposal, ProposalError> {
        match bytes.split_first() {
            None => Err(ProposalError::Empty),
            Some((&VERSION, rest)) => postcard::from_bytes(rest).map_err(ProposalError::Malformed),
            Some((&version, _)) => Err(ProposalError::Version(version)),
        }
    }
}

/// A proposal was not carried out, or it is not known whether it was.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Certainly not carried out.
    #[error("this node does not lead")]
    NotLeader { leader: Option<String> },
    /// Certainly not carried out: the volume has not reached this version of the state machine, which introduced the entry (law 4).
    #[error("this needs version {0} of the volume: upgrade the nodes of all clusters, then run `farshore upgrade`")]
    Unsupported(u32),
    /// The node stopped or lost its leadership meanwhile, so the proposal may have been carried out.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
}

impl From<Stopped> for ProposeError {
    fn from(stopped: Stopped) -> Self {
        ProposeError::Unknown(stopped.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_26_the_encoding_is_fixed() {
        assert_eq!(&*Proposal::Trim { below: LogIndex(300) }.encode(), [1, 10, 0xac, 0x02]);
        assert_eq!(&*Proposal::Shared(vec![7, 8]).encode(), [1, 0, 2, 7, 8]);
        let nodes = Proposal::Nodes { cluster: ClusterId(1), addresses: vec!["h:1".to_owned()] };
        assert_eq!(&*nodes.encode(), [1, 11, 1, 1, 3, b'h', b':', b'1']);
        let rank = Rank { failovers: 1, epoch: EpochId { number: 2, cluster: ClusterId(3) } };
        assert_eq!(&*Proposal::Halt { rank, evidence: Evidence::Bucket }.encode(), [1, 18, 1, 2, 3, 4]);
        let common = Proposal::Common { chain: Chain([9; 32]), index: LogIndex(5) };
        assert_eq!(&*common.encode(), [&[1, 19][..], &[9; 32], &[5]].concat());
        let holders = Proposal::Holders { added: vec![SessionId([4; 16])], removed: vec![] };
        assert_eq!(&*holders.encode(), [&[1, 20, 1][..], &[4; 16], &[0]].concat());
        assert_eq!(&*Proposal::Revoked(vec![TokenId([6; 8])]).encode(), [&[1, 21, 1][..], &[6; 8]].concat());
        let mirrored = Proposal::Mirrored {
            index: LogIndex(5),
            previous: Chain([9; 32]),
            epoch: EpochId { number: 2, cluster: ClusterId(1) },
            canonical: vec![1],
        };
        let expected = [&[1, 1, 5][..], &[9; 32], &[2, 1, 1, 1]].concat();
        assert_eq!(&*mirrored.encode(), expected);
        assert_eq!(Proposal::decode(&expected).ok(), Some(mirrored));
        farshore_mutate::each(&expected, |bytes| Proposal::decode(bytes).is_ok());
    }

    #[test]
    fn a_reset_commit_is_distinguished_from_all_others() {
        let commit = Proposal::ResetCommit { snapshot: [3; 16] }.encode();
        assert!(Proposal::is_reset_commit(&commit));
        assert!(!Proposal::is_reset_commit(&Proposal::Diverged { index: LogIndex(8) }.encode()));
        assert!(!Proposal::is_reset_commit(&[]));
    }

    #[test]
    fn law_4_an_unknown_version_is_not_guessed_at() {
        assert!(matches!(Proposal::decode(&[2, 0, 0]), Err(ProposalError::Version(2))));
        assert!(matches!(Proposal::decode(&[]), Err(ProposalError::Empty)));
        assert!(matches!(Proposal::decode(&[1, 200]), Err(ProposalError::Malformed(_))));
    }
}
