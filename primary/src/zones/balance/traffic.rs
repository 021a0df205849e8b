//! Counts a leader's requests, and keeps an even sample of their inodes. Pure.

use super::SAMPLE;
use farshore_types::Ino;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// The load is that of the last period of so many microseconds.
pub(super) const PERIOD_US: u64 = 10_000_000;

#[derive(Debug, Default)]
pub(crate) struct Traffic {
    began_us: Option<u64>,
    count: u64,
    sample: Vec<Ino>,
    /// The requests in a second of the last period, and its sample.
    last: (u64, Vec<Ino>),
}

impl Traffic {
    /// Does nothing while nobody asks for the result, as with one zone and in a mirror.
    pub fn record(&mut self, inos: impl Iterator<Item = Ino>, now_us: u64) {
        if self.began_us.is_none_or(|began| now_us >= began + 2 * PERIOD_US) {
            return;
        }
        for ino in inos {
            self.count += 1;
            // Reservoir sampling. A fixed stride could fall in step with programs that take turns.
            let drawn = BuildHasherDefault::<DefaultHasher>::default().hash_one(self.count) % self.count;
            if self.sample.len() < SAMPLE {
                self.sample.push(ino);
            } else if let Some(replaced) = self.sample.get_mut(drawn as usize) {
                *replaced = ino;
            }
        }
    }

    pub(super) fn last_period(&mut self, now_us: u64) -> &(u64, Vec<Ino>) {
        let length = now_us.saturating_sub(*self.began_us.get_or_insert(now_us));
        if length >= PERIOD_US {
            let last = (self.count * 1_000_000 / length, std::mem::take(&mut self.sample));
            *self = Traffic { began_us: Some(now_us), last, ..Traffic::default() };
        }
        &self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_even_over_its_period_and_over_programs_that_take_turns() {
        let mut traffic = Traffic::default();
        traffic.record((0..100_000).map(Ino), 0);
        assert_eq!(traffic.last_period(0), &(0, vec![]));
        traffic.record((0..100_000).map(|count| Ino(count / 50_000 * 2 + count % 2)), 0);
        let (load, sample) = traffic.last_period(PERIOD_US).clone();
        assert_eq!((load, sample.len()), (10_000, SAMPLE));
        assert!((0..4).all(|ino| sample.iter().filter(|it| it.0 == ino).count().abs_diff(SAMPLE / 4) < SAMPLE / 16));
        assert_eq!(traffic.last_period(2 * PERIOD_US), &(0, vec![]));
    }
}
