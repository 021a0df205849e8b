//! Epochs and lineages (law 8), and the hash chain over shared entries (law 1).

use crate::{ClusterId, LogIndex};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Hash over all shared entries up to an index; all zeros for the empty history.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Chain(pub [u8; 32]);

impl fmt::Debug for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Chain({:02x}{:02x}{:02x}{:02x})", self.0[0], self.0[1], self.0[2], self.0[3])
    }
}

/// Identifies an epoch. Equal numbers of different clusters are different epochs (law 8).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct EpochId {
    /// From 1; 0 stands for "before the first epoch".
    pub number: u64,
    pub cluster: ClusterId,
}

impl fmt::Display for EpochId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.number, self.cluster)
    }
}

/// Orders epochs: of two histories, the one whose newest epoch has the higher rank wins. A failover outranks all switchovers that it did
/// not know of, so a region that returns never takes the volume back by itself (decision 0088).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Rank {
    /// See [`Epoch::failovers`].
    pub failovers: u32,
    pub epoch: EpochId,
}

/// An attempt at a switchover. An epoch has at most one, as its last entry, so the epoch's id names the attempt (law 21).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Freeze {
    /// The cluster that decides: it starts the next epoch, or voids the attempt.
    pub to: ClusterId,
    /// Whether that cluster may start the epoch while its bucket lacks blocks.
    pub allow_behind: bool,
}

/// One epoch of a volume: a time in which one cluster may write (law 8).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Epoch {
    pub id: EpochId,
    pub parent: EpochId,
    /// The last index before this epoch: its first entry, which is its start record, is `start + 1`.
    pub start: LogIndex,
    /// The chain at `start`.
    pub chain: Chain,
    /// Whether the epoch follows a [`Freeze`], as that switchover was decided. Then nothing is lost, and issued ids stay valid (law 10).
    pub planned: bool,
    /// The failover count. A planned start keeps the parent's; a failover takes one more than the highest count that it knows.
    pub failovers: u32,
}

impl Epoch {
    pub fn rank(&self) -> Rank {
        Rank { failovers: self.failovers, epoch: self.id }
    }
}

/// All epochs of a history, oldest first. Each one's parent is the one before it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage(pub Vec<Epoch>);

impl Lineage {
    /// The newest epoch; `None` before the first start.
    pub fn head(&self) -> Option<&Epoch> {
        self.0.last()
    }

    /// The newest epoch's id, or `0@0` before the first start.
    pub fn head_id(&self) -> EpochId {
        self.head().map(|epoch| epoch.id).unwrap_or_default()
    }

    /// The rank of the newest epoch; the lowest one before the first start.
    pub fn rank(&self) -> Rank {
        self.head().map(Epoch::rank).unwrap_or_default()
    }

    /// Whether this is a history of the same volume as `other`, in which each epoch continues the one before it (law 19).
    pub fn is_related_to(&self, other: &Lineage) -> bool {
        let continues =
            |pair: &[Epoch]| pair[1].parent == pair[0].id && pair[1].rank() > pair[0].rank() && pair[1].start > pair[0].start;
        self.0.windows(2).all(continues) && (other.0.is_empty() || self.0.first() == other.0.first())
    }

    /// Whether the entry that `epoch` made at `index` belongs to this history.
    pub fn has(&self, epoch: EpochId, index: LogIndex) -> bool {
        self.at(index).is_some_and(|at| at.id == epoch)
    }

    /// The epoch to which the entry at `index` belongs.
    pub fn at(&self, index: LogIndex) -> Option<&Epoch> {
        self.0.iter().rev().find(|epoch| epoch.start < index)
    }

    /// The last index (inclusive) that two lineages share; `None` when the lineages are equal.
    pub fn fork_index(&self, other: &Lineage) -> Option<LogIndex> {
        for (mine, theirs) in self.0.iter().zip(&other.0) {
            if mine != theirs {
                return Some(mine.start.min(theirs.start));
            }
        }
        let shared = self.0.len().min(other.0.len());
        self.0[shared..].first().or(other.0[shared..].first()).map(|epoch| epoch.start)
    }

    /// Converts an index that was reported on lineage `of`: only the part up to the fork counts on this one (law 14).
    pub fn reach(&self, figure: LogIndex, of: &Lineage) -> LogIndex {
        self.fork_index(of).map_or(figure, |fork| figure.min(fork))
    }

    /// Whether this lineage lacks entries that `cluster` has written as the primary of lineage `of`, where it has applied up to `applied`.
    pub fn cuts_off(&self, cluster: ClusterId, applied: LogIndex, of: &Lineage) -> bool {
        of.head().is_some() && of.head_id().cluster == cluster && self.reach(applied, of) < applied
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epoch(number: u64, cluster: u8, start: u64) -> Epoch {
        Epoch { id: EpochId { number, cluster: ClusterId(cluster) }, start: LogIndex(start), ..Epoch::default() }
    }

    #[test]
    fn law_8_the_same_number_of_another_cluster_is_a_fork() {
        let first = epoch(1, 0, 0);
        let us = Lineage(vec![first]);
        let eu = Lineage(vec![first, epoch(2, 1, 24)]);
        let ap = Lineage(vec![first, epoch(2, 2, 30)]);
        assert_eq!(us.fork_index(&us), None);
        assert_eq!(us.fork_index(&eu), Some(LogIndex(24)));
        assert_eq!(eu.fork_index(&ap), Some(LogIndex(24)));
        assert_eq!(ap.reach(LogIndex(50), &eu), LogIndex(24));
        assert_eq!(us.at(LogIndex(1)), Some(&first));
        assert_eq!(eu.at(LogIndex(24)), Some(&first));
        assert_eq!(eu.at(LogIndex(25)).map(|e| e.id.number), Some(2));
    }
}
