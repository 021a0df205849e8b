//! Estimates the copy rate into a region's bucket, and the time until the backlog is copied. Pure; the leader takes a sample
//! about every second.

use farshore_types::LocalTime;
use std::collections::VecDeque;

/// How far back the samples go, and the shortest pause between two of them.
const WINDOW_US: LocalTime = 60_000_000;
const SAMPLE_US: LocalTime = 1_000_000;
/// The period over which the copy rate is averaged. It is shorter than the window, because copies start slowly on an unknown link.
const RATE_US: LocalTime = 30_000_000;
/// The least time spent copying from which a rate is estimated.
const BUSY_MIN_US: LocalTime = 5_000_000;
/// Owed bytes that copies will move within this time are not a backlog.
const IN_FLIGHT_SECONDS: f64 = 10.0;
/// The window is split into this many parts, to distinguish steady arrivals from a burst.
const PARTS: u64 = 6;

/// A ledger's counters at one time, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sample {
    pub at: LocalTime,
    /// Bytes copied since the ledger began, including the progress of running copies.
    pub copied: u64,
    /// Bytes still owed, less the progress of running copies.
    pub owed: u64,
    /// Bytes that became owed since the ledger began.
    pub owed_ever: u64,
    pub is_paused: bool,
}

/// The figures that an operator sees. `None`: not known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Forecast {
    pub bytes_per_second: Option<u64>,
    /// `None` also if blocks come faster than they are copied.
    pub seconds_left: Option<u64>,
}

/// The samples of the last minute.
#[derive(Clone, Debug, Default)]
pub struct CopyRate(VecDeque<Sample>);

impl CopyRate {
    /// Whether it is time for a sample.
    pub fn is_due(&self, now: LocalTime) -> bool {
        self.0.back().is_none_or(|last| now >= last.at.saturating_add(SAMPLE_US))
    }

    pub fn note(&mut self, sample: Sample) {
        self.0.push_back(sample);
        // One sample stays at or before the window's begin.
        while self.0.get(1).is_some_and(|second| second.at.saturating_add(WINDOW_US) <= sample.at) {
            self.0.pop_front();
        }
    }

    pub fn forecast(&self) -> Forecast {
        let Some(last) = self.0.back() else { return Forecast::default() };
        let (owed, rate) = (last.owed as f64, self.rate());
        let seconds = match rate {
            _ if last.owed == 0 => Some(0.0),
            Some(_) if last.is_paused => None,
            // The owed bytes are in flight, not a backlog. The measured rate then only equals the arrival rate, so arrivals are
            // not subtracted.
            Some(rate) if owed <= rate * IN_FLIGHT_SECONDS => Some(owed / rate),
            Some(rate) => Some(rate - self.arrivals()).filter(|gain| *gain > 0.0).map(|gain| owed / gain),
            None => None,
        };
        Forecast { bytes_per_second: rate.map(|rate| rate as u64), seconds_left: seconds.map(|seconds| seconds.ceil() as u64) }
    }

    /// The bytes a second that were copied while there was something to copy.
    fn rate(&self) -> Option<f64> {
        let begin = self.0.back()?.at.saturating_sub(RATE_US);
        let (mut busy_us, mut copied) = (0, 0.0);
        for (from, to) in self.0.iter().zip(self.0.iter().skip(1)) {
            if from.at >= begin && from.owed > 0 && !from.is_paused {
                busy_us += to.at - from.at;
                // The difference may be negative: an abandoned copy loses its progress.
                copied += to.copied as f64 - from.copied as f64;
            }
        }
        (busy_us >= BUSY_MIN_US).then(|| copied.max(0.0) * 1e6 / busy_us as f64)
    }

    /// The bytes a second that become owed steadily: the median of the window's parts. A burst is owed already, and says nothing
    /// about what will come.
    fn arrivals(&self) -> f64 {
        let (Some(first), Some(last)) = (self.0.front(), self.0.back()) else { return 0.0 };
        let at = |part: u64| {
            let time = first.at + (last.at - first.at) * part / PARTS;
            self.0.iter().take_while(|sample| sample.at <= time).last().unwrap_or(first)
        };
        let mut parts: Vec<f64> = (0..PARTS)
            .map(|part| (at(part), at(part + 1)))
            .map(|(from, to)| (to.owed_ever - from.owed_ever) as f64 * 1e6 / (to.at - from.at).max(1) as f64)
            .collect();
        parts.sort_by(f64::total_cmp);
        parts[(PARTS as usize - 1) / 2]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// A region that copies at `rate`, for `seconds`, while `arrives` says what becomes owed in each second.
    fn region(seconds: u64, rate: u64, arrives: impl Fn(u64) -> u64) -> CopyRate {
        let mut window = CopyRate::default();
        let mut sample = Sample { owed_ever: 900 * MIB, copied: 900 * MIB, ..Sample::default() };
        for second in 0..=seconds {
            sample.at = 7 + second * 1_000_000;
            assert!(window.is_due(sample.at));
            window.note(sample);
            let copied = sample.owed.min(rate);
            let new = arrives(second);
            sample.copied += copied;
            sample.owed = sample.owed + new - copied;
            sample.owed_ever += new;
        }
        window
    }

    fn right(forecast: Forecast, rate: u64, left: u64) {
        let near = |found: Option<u64>, expected: u64| found.is_some_and(|found| found.abs_diff(expected) * 5 <= expected);
        assert!(
            near(forecast.bytes_per_second, rate) && near(forecast.seconds_left, left),
            "{forecast:?}, not {rate} and {left}"
        );
    }

    #[test]
    fn a_burst_is_owed_and_does_not_come_again() {
        // 32 MiB come at once after a quiet time; ten seconds later 22 MiB are left.
        let burst = region(110, MIB, |second| if second == 100 { 32 * MIB } else { 0 });
        right(burst.forecast(), MIB, 23);
        let written_for_20_seconds = region(60, MIB, |second| if second < 20 { 10 * MIB } else { 0 });
        right(written_for_20_seconds.forecast(), MIB, 141);
    }

    #[test]
    fn blocks_that_come_steadily_take_time_too() {
        let half = region(200, MIB, |second| if second == 100 { 100 * MIB } else { MIB / 2 });
        // Half of the rate remains for what is owed.
        right(half.forecast(), MIB, 100);
        let keeps_up = region(200, MIB, |_| MIB / 2);
        assert_eq!(keeps_up.forecast().seconds_left, Some(1));
        let too_many = region(200, MIB, |_| 2 * MIB);
        assert_eq!(too_many.forecast(), Forecast { bytes_per_second: Some(MIB), seconds_left: None });
    }

    #[test]
    fn a_slow_begin_does_not_spoil_the_first_minute() {
        let mut window = CopyRate::default();
        for second in 0..=60 {
            let copied = (0..second).map(|second| MIB * (second + 1).min(20) / 20).sum::<u64>();
            window.note(Sample {
                at: second * SAMPLE_US,
                copied,
                owed: 200 * MIB - copied,
                owed_ever: 200 * MIB,
                is_paused: false,
            });
        }
        right(window.forecast(), MIB, 200 - 50);
    }

    #[test]
    fn nothing_is_claimed_without_a_measurement() {
        assert_eq!(CopyRate::default().forecast(), Forecast::default());
        assert_eq!(region(100, MIB, |_| 0).forecast(), Forecast { bytes_per_second: None, seconds_left: Some(0) });
        assert_eq!(region(3, MIB, |_| 32 * MIB).forecast(), Forecast::default());
        assert_eq!(region(60, 0, |_| MIB).forecast(), Forecast { bytes_per_second: Some(0), seconds_left: None });
    }

    #[test]
    fn law_27_the_window_is_bounded_and_a_pause_is_no_slowness() {
        let mut window = region(1000, MIB, |second| if second == 0 { 10_000 * MIB } else { 0 });
        assert!(window.0.len() as u64 <= WINDOW_US / SAMPLE_US + 2);
        let rate = window.forecast().bytes_per_second;
        let mut last = *window.0.back().unwrap();
        for _ in 0..20 {
            last.is_paused = true;
            last.at += SAMPLE_US;
            window.note(last);
        }
        let paused = window.forecast();
        assert_eq!((paused.seconds_left, paused.bytes_per_second.is_some()), (None, true));
        assert!(paused.bytes_per_second.unwrap().abs_diff(rate.unwrap()) < MIB / 10);
    }
}
