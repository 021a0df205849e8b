//! Keeps an orphan that has come from another zone, until the clients that held it open there have had the time to follow (law 44). Pure.

use crate::plant::{ZoneFault, has_zone_fault};

use farshore_types::{LocalTime, LogIndex};
use std::collections::VecDeque;
use std::time::Duration;

/// The shortest time between two samples, in microseconds.
const SAMPLE_US: u64 = 1_000_000;

#[derive(Debug, Default)]
pub struct Arrivals {
    /// Since when all clusters have had an index, the oldest first.
    samples: VecDeque<(LocalTime, LogIndex)>,
    followed: LogIndex,
}

impl Arrivals {
    /// Takes the index that all clusters have `applied`. Returns the one up to which the holders of arrived inodes are known.
    pub fn advance(&mut self, applied: LogIndex, now: LocalTime, session_lease: Duration) -> LogIndex {
        if self.samples.back().is_none_or(|(last, _)| now >= last + SAMPLE_US) {
            self.samples.push_back((now, applied));
        }
        while let Some((_, index)) = self.samples.pop_front_if(|(since, _)| now > *since + super::patience_us(session_lease)) {
            self.followed = index;
        }
        if has_zone_fault(ZoneFault::ArrivalsNotAwaited) { applied } else { self.followed }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_arrival_counts_a_lease_after_the_last_cluster_has_applied_it() {
        let mut arrivals = Arrivals::default();
        let mut at = |second: u64, applied| arrivals.advance(LogIndex(applied), second * 1_000_000, Duration::from_secs(30)).0;
        assert_eq!([at(0, 5), at(20, 9), at(30, 9), at(31, 12), at(51, 12)], [0, 0, 0, 5, 9]);
    }
}
