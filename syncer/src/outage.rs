//! Detects that a bucket is down. Until it recovers, the bucket gets one task at a time: more tasks would only occupy worker
//! slots that other buckets could use.

use crate::backoff::BACKOFF_MIN_US;
use farshore_types::{LocalTime, Reason};

/// A bucket is down when all its tasks have failed for this long.
const DOWN_AFTER_US: LocalTime = 2_000_000;

/// The failures of a bucket since its last success.
#[derive(Default)]
pub(crate) struct Outage {
    first: Option<LocalTime>,
    last: LocalTime,
    /// Whether a task has failed with `NoSpace` since the dispatcher last looked for a deletion.
    pub is_full: bool,
}

impl Outage {
    /// A task failed. Only reasons that concern the target count: the next block may have another source.
    pub fn failed(&mut self, reason: Reason, now: LocalTime) {
        self.is_full |= reason == Reason::NoSpace;
        if matches!(reason, Reason::TargetUnreachable | Reason::Throttled | Reason::NoSpace) {
            self.first.get_or_insert(now);
            self.last = now;
        }
    }

    /// The bucket has answered a task.
    pub fn ended(&mut self) {
        self.first = None;
    }

    pub fn lasts(&self) -> bool {
        self.first.is_some_and(|first| self.last.saturating_sub(first) >= DOWN_AFTER_US)
    }

    /// Whether the last failure is long enough ago to try again.
    pub fn may_probe(&self, now: LocalTime) -> bool {
        now >= self.last.saturating_add(BACKOFF_MIN_US)
    }
}
