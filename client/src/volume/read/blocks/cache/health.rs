//! A circuit breaker for a disk. Pure.
//!
//! After [`FAILURES_MAX`] failures in a row a disk is left alone for [`ALONE_FOR`]. Then one attempt shows whether it works again.

use std::time::{Duration, Instant};

/// Failures in a row after which a disk is left alone.
pub(super) const FAILURES_MAX: u32 = 3;
pub(super) const ALONE_FOR: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Health {
    failures: u32,
    /// Why the disk is left alone, and until when.
    alone: Option<(String, Instant)>,
}

impl Health {
    pub fn is_healthy(&self) -> bool {
        self.alone.is_none()
    }

    /// Why the disk is left alone.
    pub fn reason(&self) -> Option<&str> {
        self.alone.as_ref().map(|(reason, _)| reason.as_str())
    }

    /// Records the outcome of a request. A late success does not bring back a disk that is left alone.
    pub fn record(&mut self, failure: Option<String>, now: Instant) {
        match failure {
            None => self.failures = 0,
            Some(reason) => {
                self.failures += 1;
                if self.failures >= FAILURES_MAX {
                    self.alone = Some((reason, now + ALONE_FOR));
                }
            }
        }
    }

    /// Whether it is time for an attempt.
    pub fn is_due(&self, now: Instant) -> bool {
        self.alone.as_ref().is_some_and(|(_, until)| now >= *until)
    }

    /// Records the outcome of the attempt.
    pub fn tried(&mut self, failure: Option<String>, now: Instant) {
        self.failures = 0;
        self.alone = failure.map(|reason| (reason, now + ALONE_FOR));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_27_a_disk_that_fails_is_left_alone_and_tried_again_later() {
        let (mut health, now) = (Health::default(), Instant::now());
        let failed = || Some("Input/output error".to_owned());
        for _ in 1..FAILURES_MAX {
            health.record(failed(), now);
        }
        health.record(None, now);
        health.record(failed(), now);
        assert!(health.is_healthy(), "they were not in a row");
        (0..FAILURES_MAX).for_each(|_| health.record(failed(), now));
        assert_eq!((health.is_healthy(), health.reason()), (false, Some("Input/output error")));
        health.record(None, now);
        assert!(!health.is_healthy() && !health.is_due(now), "a late answer changes nothing");
        assert!(health.is_due(now + ALONE_FOR));
        health.tried(failed(), now + ALONE_FOR);
        assert!(!health.is_due(now + ALONE_FOR) && health.is_due(now + 2 * ALONE_FOR));
        health.tried(None, now + 2 * ALONE_FOR);
        assert!(health.is_healthy() && health.reason().is_none());
    }
}
