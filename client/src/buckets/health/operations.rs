//! Counts the requests to each bucket by operation, for the console's page of buckets and for `farshore stats`.

use super::Health;
use farshore_wire::usage::{DURATION_CLASSES, duration_class};
use farshore_wire::v1;
use std::time::Duration;

/// All requests of one operation to one bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Totals {
    throttled: u64,
    failed: u64,
    bytes: u64,
    durations: [u64; DURATION_CLASSES],
}

impl Totals {
    /// The report of the requests after `before`; `None` if there were none.
    pub fn since(&self, before: &Totals, region: u32, operation: &str) -> Option<v1::OperationReport> {
        let mut durations: Vec<u64> = self.durations.iter().zip(before.durations).map(|(now, before)| now - before).collect();
        durations.truncate(durations.iter().rposition(|count| *count > 0)? + 1);
        Some(v1::OperationReport {
            region,
            operation: operation.to_owned(),
            throttled: self.throttled - before.throttled,
            failed: self.failed - before.failed,
            bytes: self.bytes - before.bytes,
            durations,
        })
    }
}

impl Health {
    /// Counts a request to the bucket of `region`, with its time and the bytes that it has moved.
    pub fn operation(&self, region: &str, operation: &'static str, (took, bytes): (Duration, u64), failure: Option<&str>) {
        let mut stats = self.stats();
        let totals = stats.operations.entry(region.to_owned()).or_default().entry(operation).or_default();
        totals.durations[duration_class(took)] += 1;
        totals.bytes += bytes;
        match failure {
            Some("throttled") => totals.throttled += 1,
            Some(_) => totals.failed += 1,
            None => {}
        }
    }

    /// The bytes that one operation has moved, in all buckets.
    pub fn bytes_of(&self, operation: &str) -> u64 {
        self.stats().operations.values().filter_map(|all| all.get(operation)).map(|totals| totals.bytes).sum()
    }
}
