//! Tracks the time since the last message in each direction between this client and the cluster.
//!
//! Times are those of CLOCK_BOOTTIME, which counts suspended time: after a suspension, no earlier message counts as recent
//! (law 6).

use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// [`while_awake`] counts in steps of this length. A suspension takes one step, however long it is.
const STEP: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Contact {
    /// When the last message from the cluster arrived, in milliseconds. Answers to renewals do not count.
    received_ms: AtomicU64,
    /// When the last answer to a renewal arrived. A node answers without proving that it still leads, so this counts only for the lease.
    renewed_ms: AtomicU64,
    /// When the client last handed a message to a connection. A connection takes messages for a while after its line was cut.
    sent_ms: AtomicU64,
    /// The session lease; without a bound before the first welcome.
    lease_ms: AtomicU64,
}

impl Contact {
    pub fn new() -> Contact {
        let never = || AtomicU64::new(0);
        Contact { received_ms: never(), renewed_ms: never(), sent_ms: never(), lease_ms: AtomicU64::new(u64::MAX) }
    }

    /// Records a new connection, with the lease that the cluster gives.
    pub fn begin(&self, lease: Duration) {
        self.lease_ms.store(lease.as_millis() as u64, Ordering::Release);
        self.sent();
        self.received();
    }

    pub fn received(&self) {
        self.received_ms.store(now_ms(), Ordering::Release);
    }

    pub fn renewed(&self) {
        self.renewed_ms.store(now_ms(), Ordering::Release);
    }

    pub fn sent(&self) {
        self.sent_ms.store(now_ms(), Ordering::Release);
    }

    /// Time since the last message from the cluster.
    pub fn silent_for(&self) -> Duration {
        Duration::from_millis(now_ms().saturating_sub(self.received_ms.load(Ordering::Acquire)))
    }

    /// Whether this client has sent nothing for longer than a lease. Its connection may have ended long ago.
    pub fn is_lost(&self) -> bool {
        self.is_over_a_lease_ago(&self.sent_ms)
    }

    /// Whether this client has sent nothing, or received nothing, for longer than a lease. Since then the cluster may have ended
    /// the session, and deleted blocks that the client has cached lists of (laws 11, 14).
    pub fn is_cut_off(&self) -> bool {
        self.is_lost() || (self.is_over_a_lease_ago(&self.received_ms) && self.is_over_a_lease_ago(&self.renewed_ms))
    }

    fn is_over_a_lease_ago(&self, at_ms: &AtomicU64) -> bool {
        now_ms().saturating_sub(at_ms.load(Ordering::Acquire)) > self.lease_ms.load(Ordering::Acquire)
    }
}

/// Waits for `work`, at most for `limit`. Time for which this process was suspended does not count: the cluster needs a chance to
/// answer after the process resumes.
pub(crate) async fn while_awake<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    let mut work = std::pin::pin!(work);
    let mut left = limit;
    while !left.is_zero() {
        let step = left.min(STEP);
        if let Ok(done) = tokio::time::timeout(step, &mut work).await {
            return Some(done);
        }
        left -= step;
    }
    None
}

fn now_ms() -> u64 {
    farshore_wire::boot_us() / 1000
}

#[cfg(test)]
mod tests {
    use super::*;

    // With one thread, a sleep stops everything, as when the process is suspended.
    #[tokio::test]
    async fn law_6_a_suspension_does_not_use_up_the_time_of_a_call() {
        let limit = 2 * STEP;
        let answer = async {
            std::thread::sleep(limit + STEP / 2);
            tokio::time::sleep(STEP / 10).await;
        };
        assert_eq!(while_awake(limit, answer).await, Some(()));
        assert_eq!(while_awake(STEP / 10, std::future::pending::<()>()).await, None);
    }
}
