//! Measures how fast the mirror catches up with its primary. Only views use the result.

use std::collections::VecDeque;

/// The measuring window, the shortest window that gives a result, and the time between two samples, in microseconds.
const SPAN_US: u64 = 30_000_000;
const SPAN_MIN_US: u64 = 3_000_000;
const STEP_US: u64 = 1_000_000;

/// The mirror's progress and its goal at one time: entries, or bytes of a snapshot.
#[derive(Clone, Copy, Debug)]
struct ProgressSample {
    us: u64,
    done: u64,
    goal: u64,
}

/// The samples of the last [`SPAN_US`], oldest first.
#[derive(Debug, Default)]
pub struct Pace(VecDeque<ProgressSample>);

impl Pace {
    /// Records how far the mirror is at `us`. Ignores samples that come too often.
    pub fn mark(&mut self, us: u64, done: u64, goal: u64) {
        if self.0.back().is_some_and(|last| us < last.us + STEP_US) {
            return;
        }
        self.0.push_back(ProgressSample { us, done, goal });
        while self.0.front().is_some_and(|first| first.us + SPAN_US < us) {
            self.0.pop_front();
        }
    }

    /// The first and the last sample, and the seconds between them.
    fn ends(&self) -> Option<(ProgressSample, ProgressSample, f64)> {
        let (first, last) = (*self.0.front()?, *self.0.back()?);
        let us = last.us - first.us;
        (us >= SPAN_MIN_US).then_some((first, last, us as f64 / 1e6))
    }

    /// The mirror's progress per second, in entries or in bytes of a snapshot.
    pub fn per_second(&self) -> Option<f64> {
        self.ends().map(|(first, last, seconds)| last.done.saturating_sub(first.done) as f64 / seconds)
    }

    /// The time until the mirror reaches the goal, which may advance meanwhile. `None` if the gap is not shrinking.
    pub fn seconds_left(&self) -> Option<f64> {
        let (first, last, seconds) = self.ends()?;
        let left = |mark: ProgressSample| mark.goal.saturating_sub(mark.done) as f64;
        let closer = (left(first) - left(last)) / seconds;
        (closer > 0.0).then(|| left(last) / closer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Marks every half second for a minute: `done` and `goal` grow by so much a second.
    fn pace(done: u64, goal: u64) -> Pace {
        let mut pace = Pace::default();
        for half in 0..120 {
            pace.mark(7 + half * 500_000, half * done / 2, 60_000 + half * goal / 2);
        }
        pace
    }

    #[test]
    fn the_time_left_counts_what_is_added_meanwhile() {
        let fast = pace(600, 100);
        assert_eq!(fast.per_second(), Some(600.0));
        // After 59 s it lacks 30,500 entries, and comes closer by 500 a second.
        assert_eq!(fast.seconds_left(), Some(61.0));
        assert_eq!(pace(100, 0).seconds_left(), Some(541.0));
    }

    #[test]
    fn law_28_what_is_not_known_yet_or_never_ends_is_no_figure() {
        assert_eq!(pace(100, 100).seconds_left(), None);
        assert_eq!(pace(0, 100).seconds_left(), None);
        let mut young = Pace::default();
        young.mark(0, 0, 9);
        young.mark(STEP_US, 5, 9);
        assert_eq!((young.per_second(), young.seconds_left()), (None, None));
    }

    #[test]
    fn law_27_only_the_last_marks_are_kept() {
        assert_eq!(pace(1, 1).0.len() as u64, SPAN_US / STEP_US + 1);
    }
}
