//! Decides when a bucket was out of sight, so that the ledger may be wrong about it and a full sync is due.

use crate::machine::role::Tenure;
use farshore_types::{Epoch, LocalTime};
use farshore_wire::health::BucketObservation;
use farshore_wire::recovery::is_recovery;

/// A bucket that answered no client for so long may have been restored or rebuilt meanwhile.
const OUTAGE_US: u64 = 60_000_000;

/// A leader's memory of one bucket.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sight {
    down_since: Option<LocalTime>,
    /// Whether the bucket was out of sight, and no full sync has begun since.
    pub needs_listing: bool,
}

impl Sight {
    /// The memory with which a leader goes from one tenure to the next, whose epoch is `epoch`. A failover to another region means that
    /// this one may have been lost. Before a recovery, the lost nodes may have deleted blocks that the survivor still has in its files.
    pub fn after(self, before: Tenure, now: Tenure, epoch: Option<&Epoch>) -> Sight {
        let is_suspect = !now.role.is_primary() || epoch.is_some_and(is_recovery);
        let was_there = before.rank.epoch.number > 0;
        let has_missed = was_there && is_suspect && now.rank.failovers > before.rank.failovers;
        Sight { needs_listing: self.needs_listing || has_missed, ..self }
    }

    /// Takes what the clients of all regions report about the bucket.
    pub fn observe<'a>(&mut self, reports: impl Iterator<Item = &'a BucketObservation>, now: LocalTime) {
        let (clients, down) = reports.fold((0, 0), |(clients, down), report| (clients + report.clients, down + report.down));
        if clients > down {
            self.needs_listing |= self.down_since.take().is_some_and(|since| now.saturating_sub(since) >= OUTAGE_US);
        } else if down > 0 {
            self.down_since.get_or_insert(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_is_listed_when_it_returns_from_a_long_outage() {
        let mut sight = Sight::default();
        let mut observe = |clients, down, now| {
            sight.observe([BucketObservation { clients, down, ..BucketObservation::default() }].iter(), now);
            sight.needs_listing
        };
        assert!(!observe(2, 2, 0) && !observe(2, 1, OUTAGE_US - 1), "the outage was short");
        assert!(!observe(2, 2, OUTAGE_US) && !observe(0, 0, 3 * OUTAGE_US), "nobody has seen it return");
        assert!(observe(1, 0, 3 * OUTAGE_US));
    }
}
