//! The resource usage and activity of processes: processor, memory and disk, the calls of sessions, and requests to buckets.

use crate::v1;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Classes of durations in a report. The last one has all that take more than 2^16 ms, about a minute.
pub const DURATION_CLASSES: usize = 18;
/// The operations on a bucket.
pub const OPERATIONS: [&str; 5] = ["get", "put", "head", "delete", "list"];

/// The processor time that this process has used.
pub fn cpu_seconds() -> f64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call writes one structure. It cannot fail for this clock.
    unsafe { libc::clock_gettime(libc::CLOCK_PROCESS_CPUTIME_ID, &mut time) };
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// The resident memory of this process; `None` without `/proc`.
pub fn memory_bytes() -> Option<u64> {
    let pages: u64 = std::fs::read_to_string("/proc/self/statm").ok()?.split(' ').nth(1)?.parse().ok()?;
    // SAFETY: the call has no preconditions.
    Some(pages * u64::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).ok()?)
}

/// A node's usage of its machine's resources.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeUsage {
    /// Processors that it has kept busy in the last second or so.
    pub cpu: f64,
    pub memory_bytes: Option<u64>,
    /// Free space on the file system of the node's directory.
    pub disk_free_bytes: Option<u64>,
    pub disk_bytes: Option<u64>,
    pub log_bytes: u64,
    /// Most log that it keeps for a mirror.
    pub log_limit_bytes: u64,
}

/// Counters of a session's requests to the leader on its present connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Activity {
    pub changes: u64,
    pub queries: u64,
    /// Bytes of the slices in its changes.
    pub written_bytes: u64,
    /// Its rate of reads from buckets over the span of its last report, which is up to 20 s.
    pub fetched_bytes_per_second: Option<f64>,
}

impl Activity {
    /// Adds the counters of `more`.
    pub fn count(&mut self, more: Activity) {
        self.changes += more.changes;
        self.queries += more.queries;
        self.written_bytes += more.written_bytes;
    }
}

/// What all clients have lately asked of a leader. All figures are rates a second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Traffic {
    pub changes: f64,
    pub queries: f64,
    /// Bytes of the slices in the changes.
    pub written_bytes: f64,
}

impl std::ops::AddAssign for Traffic {
    fn add_assign(&mut self, more: Traffic) {
        self.changes += more.changes;
        self.queries += more.queries;
        self.written_bytes += more.written_bytes;
    }
}

/// The number of sessions with the same region, kind and version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionCount {
    /// The region of the cluster that they are connected to.
    pub region: String,
    /// `writer`, `reader` or `worker`.
    pub kind: String,
    pub version: String,
    pub count: u64,
}

/// One operation on one bucket, by the last reports of the clients of one region. All figures are rates a second.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct OperationStats {
    /// The regions of the bucket, and of the clients.
    pub bucket: String,
    pub from: String,
    pub operation: String,
    pub requests: f64,
    pub throttled: f64,
    /// Failed requests, not counting throttled ones.
    pub failed: f64,
    pub bytes: f64,
    /// The requests at position N took less than 2^N ms, and no less than half of that.
    pub durations: Vec<f64>,
}

impl OperationStats {
    /// Adds what a client has counted in `span_ms`, which is above 0.
    pub fn add(&mut self, report: &v1::OperationReport, span_ms: u64) {
        let rate = |count: u64| count as f64 * 1e3 / span_ms as f64;
        self.durations.resize(DURATION_CLASSES, 0.0);
        for (sum, count) in self.durations.iter_mut().zip(&report.durations) {
            *sum += rate(*count);
            self.requests += rate(*count);
        }
        self.throttled += rate(report.throttled);
        self.failed += rate(report.failed);
        self.bytes += rate(report.bytes);
    }
}

/// The position of a duration among the counts of a report.
pub fn duration_class(took: Duration) -> usize {
    ((u128::BITS - took.as_millis().leading_zeros()) as usize).min(DURATION_CLASSES - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_of_different_spans_add_up_as_rates() {
        assert_eq!([0, 1, 2, 3, 4, 1 << 30].map(|ms| duration_class(Duration::from_millis(ms))), [0, 1, 2, 2, 3, 17]);
        let report = v1::OperationReport { durations: vec![10, 0, 30], failed: 4, bytes: 100, ..Default::default() };
        let mut sight = OperationStats::default();
        sight.add(&report, 20_000);
        sight.add(&report, 1000);
        assert_eq!((sight.requests, sight.failed, sight.bytes, sight.durations[2]), (42.0, 4.2, 105.0, 31.5));
    }
}
