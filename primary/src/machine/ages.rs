//! Lower bounds for the ages of entries, on this node's boot clock. An entry's timestamp comes from a leader's wall clock. If that clock
//! was ahead, the timestamp lies in the future and makes the entry look younger than it is.

use farshore_types::{LocalTime, LogIndex};
use std::collections::VecDeque;

/// Shortest time between two samples.
const EVERY_US: u64 = 1_000_000;
/// Most samples (law 27). They reach back for an hour or more.
const SAMPLES_MAX: usize = 3600;

/// Which entries this node had applied at which time.
#[derive(Default)]
pub struct EntryAges {
    /// The last entry at a time. Both grow from sample to sample.
    samples: VecDeque<(LogIndex, LocalTime)>,
}

impl EntryAges {
    /// Records the last applied entry. Called whenever figures are computed, which is twice a second while a mirror is fed.
    pub fn record(&mut self, last: LogIndex, now: LocalTime) {
        // After a rewind, the higher indices name other entries.
        while self.samples.back().is_some_and(|(index, _)| *index > last) {
            self.samples.pop_back();
        }
        if self.samples.back().is_some_and(|(index, at)| *index == last || now.saturating_sub(*at) < EVERY_US) {
            return;
        }
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back((last, now));
    }

    /// Microseconds for which this node has had the entry, at least.
    pub fn at_least(&self, index: LogIndex, now: LocalTime) -> u64 {
        let sample = self.samples.partition_point(|(last, _)| *last < index);
        self.samples.get(sample).map_or(0, |(_, at)| now.saturating_sub(*at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    #[test]
    fn an_entry_is_as_old_as_the_first_sample_that_has_it() {
        let mut ages = EntryAges::default();
        assert_eq!(ages.at_least(LogIndex(1), 9 * SECOND), 0, "nothing is known");
        ages.record(LogIndex(5), 10 * SECOND);
        ages.record(LogIndex(7), 10 * SECOND + 1);
        let at_40 = |ages: &EntryAges, index| ages.at_least(LogIndex(index), 40 * SECOND) / SECOND;
        assert_eq!([3, 5, 6].map(|index| at_40(&ages, index)), [30, 30, 0]);
        ages.record(LogIndex(7), 12 * SECOND);
        ages.record(LogIndex(7), 39 * SECOND);
        assert_eq!([5, 6, 7, 8].map(|index| at_40(&ages, index)), [30, 28, 28, 0]);
        ages.record(LogIndex(6), 35 * SECOND);
        assert_eq!([5, 6, 7].map(|index| at_40(&ages, index)), [30, 5, 0], "a rewind took the last entries back");
    }

    #[test]
    fn law_27_samples_are_bounded_and_an_older_entry_is_as_old_as_the_first() {
        let mut ages = EntryAges::default();
        let last = 2 * SAMPLES_MAX as u64;
        (1..=last).for_each(|at| ages.record(LogIndex(at), at * SECOND));
        assert_eq!(ages.samples.len(), SAMPLES_MAX);
        assert_eq!(ages.at_least(LogIndex(1), last * SECOND), (SAMPLES_MAX as u64 - 1) * SECOND);
    }
}
