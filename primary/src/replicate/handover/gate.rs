//! Decides whether a node whose state says "primary" may serve as the primary (law 19).
//!
//! Another cluster may have become the primary while the node was down or paused. So the node first asks the other clusters, and serves
//! once all have answered or [`ASK_US`] has passed. Under `fencing = "witness"` it serves only while it has leases instead.

use super::history::Evidence;
use farshore_types::{ClusterId, Lineage, LocalTime, Rank};
use std::collections::BTreeSet;

/// A node that was away for longer than this asks again, in microseconds.
const AWAY_US: u64 = 5_000_000;
/// How long the node waits for the answers.
const ASK_US: u64 = 5_000_000;
/// How long a voter's lease lasts, from before the primary asked for it.
pub const LEASE_US: u64 = 8_000_000;
pub(crate) const MAY_BE_COPY: &str =
    "it has started after a reboot or on a copy of its disks, and asks its bucket for some seconds whether it runs elsewhere too";

/// All times are on the node's boot clock.
#[derive(Debug, Default)]
pub struct Gate {
    /// When the node last ran in a cluster with a leader. `None` for a node that is not connected to other clusters.
    awake_us: Option<LocalTime>,
    /// When the node began to ask; `None` before its cluster first had a leader.
    returned_us: Option<LocalTime>,
    /// The clusters whose leaders have not answered since then.
    unheard: BTreeSet<ClusterId>,
    /// The newest lineage that the node has heard of. Its cluster may not have committed it yet.
    heard: Lineage,
    /// Under a witness: the count of failovers for which a majority has granted leases, and when the leases expire.
    lease: Option<(u32, LocalTime)>,
    /// The epoch of which the cluster was shown to have lost entries. The cluster never serves in it again.
    halted: Option<(Rank, Evidence)>,
    /// Whether the cluster is going back to `recoverable`. It can record what that undoes only while nobody writes.
    pub goes_back: bool,
    /// Whether the node has started in a new place, and does not know yet whether its original runs elsewhere.
    pub may_be_copy: bool,
}

impl Gate {
    /// The gate of a node that starts now. `others` are the other clusters on the roster.
    pub fn new(now: LocalTime, others: BTreeSet<ClusterId>, has_witness: bool) -> Gate {
        Gate {
            awake_us: Some(now),
            returned_us: None,
            unheard: others,
            heard: Lineage::default(),
            lease: has_witness.then_some((0, 0)),
            halted: None,
            goes_back: false,
            may_be_copy: false,
        }
    }

    /// Records that the node runs, and that its cluster has a leader.
    pub fn awake(&mut self, now: LocalTime, others: &BTreeSet<ClusterId>) {
        if self.returned_us.is_none() || self.was_away(now) {
            (self.returned_us, self.unheard) = (Some(now), others.clone());
        }
        self.unheard.retain(|cluster| others.contains(cluster));
        self.awake_us = Some(now);
    }

    fn was_away(&self, now: LocalTime) -> bool {
        self.awake_us.is_some_and(|awake| now.saturating_sub(awake) > AWAY_US)
    }

    /// Records that a cluster's leader has answered a request that was sent at `asked`.
    pub fn answered(&mut self, cluster: ClusterId, asked: LocalTime) {
        if Some(asked) >= self.returned_us {
            self.unheard.remove(&cluster);
        }
    }

    /// Records that this node has started an epoch, which is the newest one as far as anybody can know.
    pub fn started(&mut self) {
        self.unheard.clear();
    }

    /// Whether the epoch's cluster has answered since this node was last away, and nobody has reported a newer epoch.
    pub fn is_confirmed(&self, rank: Rank, now: LocalTime) -> bool {
        !self.was_away(now) && !self.unheard.contains(&rank.epoch.cluster) && self.news(rank).is_none()
    }

    pub fn unheard(&self) -> &BTreeSet<ClusterId> {
        &self.unheard
    }

    pub fn record_lineage(&mut self, lineage: &Lineage) {
        if lineage.rank() > self.heard.rank() {
            self.heard = lineage.clone();
        }
    }

    /// The lineage that the node has heard of, if it outranks `committed`.
    pub fn news(&self, committed: Rank) -> Option<&Lineage> {
        (self.heard.rank() > committed).then_some(&self.heard)
    }

    /// Records that a majority has given the leases that were asked for at `asked`.
    pub fn leased(&mut self, failovers: u32, asked: LocalTime) {
        self.lease = self.lease.max(Some((failovers, asked + LEASE_US)));
    }

    /// Closes the gate for the rest of this epoch. Returns whether that is news.
    pub fn halt(&mut self, epoch: Rank, evidence: Evidence) -> bool {
        let is_news = self.halted.is_none_or(|(known, _)| known < epoch);
        if is_news {
            self.halted = Some((epoch, evidence));
        }
        is_news
    }

    pub fn halted(&self, epoch: Rank) -> Option<Evidence> {
        self.halted.filter(|(known, _)| *known == epoch).map(|(_, evidence)| evidence)
    }

    /// Why the node must not answer as the primary of this epoch now; `None` if it may.
    pub fn closed(&self, now: LocalTime, epoch: Rank) -> Option<&'static str> {
        if self.news(epoch).is_some() {
            return Some("it has heard of a newer epoch");
        }
        if let Some(evidence) = self.halted(epoch) {
            return Some(evidence.cause());
        }
        if self.goes_back {
            return Some("it is going back to the last state whose blocks are all in its bucket");
        }
        if self.may_be_copy {
            return Some(MAY_BE_COPY);
        }
        if let Some((failovers, until)) = self.lease {
            return (failovers != epoch.failovers || now >= until)
                .then_some("it has no leases from a majority of the clusters and the witness");
        }
        let asks =
            self.was_away(now) || (!self.unheard.is_empty() && self.returned_us.is_none_or(|returned| now < returned + ASK_US));
        asks.then_some("it was away, and asks the other clusters whether it is still the primary")
    }

    /// When the leases of a volume with a witness end.
    pub(crate) fn leased_until(&self) -> LocalTime {
        self.lease.map_or(LocalTime::MAX, |(_, until)| until)
    }

    /// Whether the leases of a volume with a witness last until then.
    pub fn lasts_until(&self, time: LocalTime) -> bool {
        time <= self.leased_until()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::Epoch;

    const EU: ClusterId = ClusterId(1);

    fn is_open(gate: &Gate, now: LocalTime) -> bool {
        gate.closed(now, Rank::default()).is_none()
    }

    #[test]
    fn law_19_a_node_that_was_away_asks_before_it_serves() {
        let others = BTreeSet::from([EU]);
        let mut gate = Gate::new(0, others.clone(), false);
        assert!(!is_open(&gate, 1));
        gate.answered(EU, 0);
        assert!(is_open(&gate, AWAY_US));
        let back = AWAY_US + 1;
        assert!(!is_open(&gate, back), "a request may come before the node has noticed its pause");
        gate.awake(back, &others);
        gate.answered(EU, 1);
        assert!(!is_open(&gate, back + ASK_US - 1), "an answer from before the pause says nothing");
        assert!(is_open(&gate, back + ASK_US));
        assert_eq!(gate.unheard(), &others);
        gate.record_lineage(&Lineage(vec![Epoch { failovers: 1, ..Epoch::default() }]));
        assert!(!is_open(&gate, back + ASK_US));
    }

    #[test]
    fn under_a_witness_only_leases_open_the_gate() {
        let mut gate = Gate::new(0, BTreeSet::new(), true);
        assert!(!is_open(&gate, ASK_US));
        gate.leased(0, 10);
        assert!(is_open(&gate, 9 + LEASE_US) && !is_open(&gate, 10 + LEASE_US));
        assert!(gate.closed(11, Rank { failovers: 1, ..Rank::default() }).is_some());
    }
}
