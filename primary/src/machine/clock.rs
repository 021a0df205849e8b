//! What a node remembers of wall clocks, so that no single reading of one deletes anything (law 6).
//!
//! Retention compares a stored time with a date. The node knows for how long it has run, and the earliest time that its own clock and the
//! log's entries have shown in each part of that. Whatever has an earlier time than all readings of the last day was not made in that day,
//! however wrong the clocks were. The node keeps this in a file; without it, everything is kept for its whole period once more.

use farshore_types::{LocalTime, LogTime};
use farshore_wire::JumpWatch;
use std::time::Duration;

/// Shortest span of a sample.
const SPAN_US: u64 = 1_000_000;
/// Most samples (law 27). At the bound, neighbours are joined as long as a sample spans at most one part in [`PRECISION`] of its age.
const SAMPLES_MAX: usize = 2048;
const PRECISION: u64 = 32;
/// A longer time between two readings counts as this much: the boot clock of a virtual machine may jump too.
const STEP_MAX_US: u64 = 60_000_000;
/// The first bytes of the file. The last one is its version.
const MAGIC: &[u8; 5] = b"FCLK\x01";

/// A span of the node's running time, which lasts until the next sample begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sample {
    begins_us: u64,
    /// The earliest time that was read in it.
    earliest_us: u64,
}

/// The readings of wall clocks during the time for which this node has run.
#[derive(Clone, Debug, Default)]
pub struct ClockHistory {
    samples: Vec<Sample>,
    running_us: u64,
    /// The boot clock and the log's time at the last reading.
    last: Option<(LocalTime, LogTime)>,
    /// The jumps of this node's own clock.
    pub watch: JumpWatch,
}

impl ClockHistory {
    /// Takes a reading of this node's clocks, and the time of the last applied entry.
    pub(crate) fn read(&mut self, wall_us: u64, boot_us: LocalTime, log: LogTime) {
        self.watch.read(wall_us, boot_us);
        let (last_boot_us, last_log) = self.last.replace((boot_us, log)).unwrap_or((boot_us, log));
        self.running_us += boot_us.saturating_sub(last_boot_us).min(STEP_MAX_US);
        let earliest_us = if log == last_log { wall_us } else { wall_us.min(log.0) };
        let newest = self.samples.last_mut().map(|newest| {
            newest.earliest_us = newest.earliest_us.min(earliest_us);
            newest.begins_us
        });
        if newest.is_none_or(|begins_us| begins_us + SPAN_US <= self.running_us) {
            self.samples.push(Sample { begins_us: self.running_us, earliest_us });
        }
        if self.samples.len() > SAMPLES_MAX {
            self.thin();
        }
    }

    fn thin(&mut self) {
        let mut thinned = Vec::<Sample>::with_capacity(SAMPLES_MAX);
        let ends = self.samples.iter().skip(1).map(|next| next.begins_us).chain([self.running_us]);
        for (sample, end_us) in self.samples.iter().zip(ends) {
            match thinned.last_mut().filter(|last| end_us - last.begins_us <= (self.running_us - end_us) / PRECISION) {
                Some(last) => last.earliest_us = last.earliest_us.min(sample.earliest_us),
                None => thinned.push(*sample),
            }
        }
        self.samples = thinned;
    }

    /// What has an earlier time is older than `keep`, by the clock that now shows `wall_us` and in time that has really passed.
    pub fn expired_before(&self, keep: Duration, wall_us: u64) -> u64 {
        let keep_us = u64::try_from(keep.as_micros()).unwrap_or(u64::MAX);
        let then = self.running_us.checked_sub(keep_us);
        let first = then.and_then(|then| self.samples.partition_point(|sample| sample.begins_us <= then).checked_sub(1));
        let earliest_us = first.and_then(|first| self.samples[first..].iter().map(|sample| sample.earliest_us).min());
        earliest_us.unwrap_or(0).min(wall_us.saturating_sub(keep_us))
    }

    /// The content of the file: the running time, the two numbers of each sample, and a checksum.
    pub fn encode(&self) -> Vec<u8> {
        let numbers = self.samples.iter().flat_map(|sample| [sample.begins_us, sample.earliest_us]);
        let mut bytes = MAGIC.to_vec();
        bytes.extend([self.running_us].into_iter().chain(numbers).flat_map(u64::to_le_bytes));
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    /// `None` if the file is damaged, or of another version.
    pub fn decode(bytes: &[u8]) -> Option<ClockHistory> {
        let (body, _) = bytes.split_last_chunk().filter(|(body, sum)| crc32c::crc32c(body).to_le_bytes() == **sum)?;
        let (numbers, []) = body.strip_prefix(MAGIC)?.as_chunks() else { return None };
        let numbers: Vec<u64> = numbers.iter().copied().map(u64::from_le_bytes).collect();
        let (&running_us, pairs) = numbers.split_first()?;
        let (pairs, []) = pairs.as_chunks() else { return None };
        let samples: Vec<Sample> = pairs.iter().map(|&[begins_us, earliest_us]| Sample { begins_us, earliest_us }).collect();
        let is_in_order = samples.iter().map(|sample| sample.begins_us).chain([running_us, u64::MAX / 2]).is_sorted();
        is_in_order.then(|| ClockHistory { samples, running_us, ..ClockHistory::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000_000;
    const DAY: u64 = 1440 * MINUTE;
    const KEEP: Duration = Duration::from_micros(DAY);
    /// The right time when the boot clock shows 0.
    const BEGIN: u64 = 20_000 * DAY;

    /// Reads a right clock once a minute.
    fn run(history: &mut ClockHistory, minutes: std::ops::RangeInclusive<u64>) {
        minutes.for_each(|minute| history.read(BEGIN + minute * MINUTE, minute * MINUTE, LogTime(1)));
    }

    #[test]
    fn law_6_a_clock_that_is_ahead_lets_nothing_expire_early() {
        let mut history = ClockHistory::default();
        run(&mut history, 0..=1000);
        history.read(BEGIN + 30 * DAY, 30 * DAY, LogTime(BEGIN + 30 * DAY));
        assert_eq!(history.expired_before(KEEP, BEGIN + 30 * DAY), 0, "not even if the boot clock jumps too");
        let mut history = ClockHistory::default();
        run(&mut history, 0..=1500);
        assert_eq!(history.expired_before(KEEP, BEGIN + 30 * DAY), BEGIN + 60 * MINUTE);
    }

    #[test]
    fn law_6_what_a_clock_that_was_behind_has_dated_is_kept_for_its_whole_period() {
        for (wall, log) in [(BEGIN - 30 * DAY, 1), (BEGIN + 101 * MINUTE, BEGIN - 30 * DAY)] {
            let mut history = ClockHistory::default();
            run(&mut history, 0..=100);
            history.read(wall, 101 * MINUTE, LogTime(log));
            history.last = history.last.map(|(boot, _)| (boot, LogTime(1)));
            run(&mut history, 102..=1540);
            assert_eq!(history.expired_before(KEEP, BEGIN + 1540 * MINUTE), BEGIN - 30 * DAY);
            run(&mut history, 1541..=1550);
            assert_eq!(history.expired_before(KEEP, BEGIN + 1550 * MINUTE), BEGIN + 110 * MINUTE);
        }
    }

    #[test]
    fn law_27_a_year_has_a_bounded_number_of_samples_and_delays_little() {
        let (mut history, end) = (ClockHistory::default(), 365 * DAY);
        run(&mut history, 0..=end / MINUTE);
        assert!(history.samples.len() <= SAMPLES_MAX);
        for days in [1, 14, 300] {
            let late = BEGIN + end - days * DAY - history.expired_before(days as u32 * KEEP, BEGIN + end);
            assert!(late <= days * DAY / PRECISION, "{days}: {late}");
        }
    }

    #[test]
    fn law_26_the_file_has_golden_bytes_and_the_running_time_goes_on_after_a_restart() {
        let mut history = ClockHistory::default();
        history.read(7, 0, LogTime(1));
        history.read(9, 2, LogTime(1));
        let bytes = history.encode();
        assert_eq!(bytes[..29], [&b"FCLK\x01"[..], &2_u64.to_le_bytes(), &[0; 8], &7_u64.to_le_bytes()].concat());
        farshore_mutate::each(&bytes, |bytes| ClockHistory::decode(bytes).is_some());

        let mut history = ClockHistory::default();
        run(&mut history, 0..=1000);
        let mut restarted = ClockHistory::decode(&history.encode()).unwrap();
        run(&mut restarted, 5000..=5500);
        assert_eq!(restarted.expired_before(KEEP, BEGIN + 5500 * MINUTE), BEGIN + 60 * MINUTE);
    }
}
