//! Distinguishes a task that keeps failing from one that failed once and was not retried since.

use farshore_types::LocalTime;

/// A task counts as failing after this many consecutive failures.
const IN_A_ROW: u32 = 3;
/// A failure is forgotten after this time, which is longer than any backoff between two attempts.
const REMEMBERED_US: LocalTime = 120_000_000;

/// The failures since the last success: the times of the first and the last, and their number.
#[derive(Clone, Copy, Debug, Default)]
pub struct Failures(Option<(LocalTime, LocalTime, u32)>);

impl Failures {
    fn recent(self, now: LocalTime) -> Option<(LocalTime, LocalTime, u32)> {
        self.0.filter(|(_, last, _)| now.saturating_sub(*last) < REMEMBERED_US)
    }

    /// Adds a failure at `now`.
    #[must_use]
    pub fn and_one_at(self, now: LocalTime) -> Failures {
        Failures(Some(self.recent(now).map_or((now, now, 1), |(first, _, count)| (first, now, count.saturating_add(1)))))
    }

    /// The time of the first failure, if the task counts as failing.
    pub fn since(self, now: LocalTime) -> Option<LocalTime> {
        self.recent(now).filter(|(_, _, count)| *count >= IN_A_ROW).map(|(first, ..)| first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_that_go_on_count() {
        let twice = Failures::default().and_one_at(5).and_one_at(6);
        assert_eq!(
            [twice.since(7), twice.and_one_at(7).since(8), twice.and_one_at(7).since(7 + REMEMBERED_US)],
            [None, Some(5), None]
        );
        assert_eq!(twice.and_one_at(6 + REMEMBERED_US).since(7 + REMEMBERED_US), None);
    }
}
