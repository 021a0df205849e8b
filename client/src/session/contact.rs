//! Tracks the time since the last message in each direction between this client and the cluster.
//!
//! Times are those of CLOCK_BOOTTIME, which counts suspended time: after a suspension, no earlier message counts as recent
//! (law 6).

use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// [`while_awake`] counts in steps of this length. A suspension takes one step, however long it is.
const STEP: Duration = Duration::from_secs(1);

/// All times are in microseconds on the boot clock.
#[derive(Debug)]
pub(super) struct Contact {
    /// When the last message from the cluster arrived. Answers to renewals do not count.
    received_us: AtomicU64,
    /// When the last answer to a renewal arrived. A node answers without proving that it still leads, so this counts only for the lease.
    renewed_us: AtomicU64,
    /// When the client last handed a message to a connection. A connection takes messages for a while after its line was cut.
    sent_us: AtomicU64,
    /// When the latest request was made that the cluster has answered. Unlike a message, it cannot have waited while this process was stopped.
    confirmed_us: AtomicU64,
    /// The session lease; without a bound before the first welcome.
    lease_us: AtomicU64,
}

impl Contact {
    pub fn new() -> Contact {
        let (received_us, renewed_us, sent_us, confirmed_us) = Default::default();
        Contact { received_us, renewed_us, sent_us, confirmed_us, lease_us: AtomicU64::new(u64::MAX) }
    }

    /// Records a new connection, with the lease that the cluster gives.
    pub fn begin(&self, lease: Duration, now_us: u64) {
        self.lease_us.store(u64::try_from(lease.as_micros()).unwrap_or(u64::MAX), Ordering::Release);
        self.sent(now_us);
        self.received(now_us);
    }

    /// Records that the zone no longer exists, so that its silence means nothing.
    pub fn end(&self) {
        self.lease_us.store(u64::MAX, Ordering::Release);
    }

    pub fn received(&self, now_us: u64) {
        self.received_us.store(now_us, Ordering::Release);
    }

    pub fn renewed(&self, now_us: u64) {
        self.renewed_us.store(now_us, Ordering::Release);
    }

    pub fn sent(&self, now_us: u64) {
        self.sent_us.store(now_us, Ordering::Release);
    }

    pub fn confirmed(&self, asked_us: u64) {
        self.confirmed_us.fetch_max(asked_us, Ordering::AcqRel);
    }

    /// This client has got all invalidations that are older than this.
    pub fn unconfirmed_for(&self, now_us: u64) -> Duration {
        Duration::from_micros(now_us.saturating_sub(self.confirmed_us.load(Ordering::Acquire)))
    }

    /// Time since the last message from the cluster.
    pub fn silent_for(&self, now_us: u64) -> Duration {
        Duration::from_micros(now_us.saturating_sub(self.received_us.load(Ordering::Acquire)))
    }

    /// Whether this client has sent nothing for longer than a lease. Its connection may have ended long ago.
    pub fn sent_nothing_for_a_lease(&self, now_us: u64) -> bool {
        self.is_over_a_lease_ago(&self.sent_us, now_us)
    }

    /// Whether this client has sent nothing, or received nothing, for longer than a lease. Since then the cluster may have ended
    /// the session, and deleted blocks that the client has cached lists of (laws 11, 14).
    pub fn is_cut_off(&self, now_us: u64) -> bool {
        let received_nothing = [&self.received_us, &self.renewed_us].iter().all(|at_us| self.is_over_a_lease_ago(at_us, now_us));
        received_nothing || self.sent_nothing_for_a_lease(now_us)
    }

    fn is_over_a_lease_ago(&self, at_us: &AtomicU64, now_us: u64) -> bool {
        now_us.saturating_sub(at_us.load(Ordering::Acquire)) > self.lease_us.load(Ordering::Acquire)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_11_a_silence_of_over_a_lease_in_either_direction_cuts_a_client_off() {
        let contact = Contact::new();
        assert!(!contact.is_cut_off(u64::MAX), "it has no lease yet");
        contact.begin(Duration::from_micros(10), 100);
        assert_eq!([110, 111].map(|now_us| contact.is_cut_off(now_us)), [false, true]);
        contact.sent(111);
        assert!(contact.is_cut_off(111) && !contact.sent_nothing_for_a_lease(111), "its connection may only be slow");
        contact.renewed(112);
        assert!(!contact.is_cut_off(112));
        assert_eq!(contact.silent_for(112), Duration::from_micros(12), "a renewal's answer proves nothing about the caches");
        contact.received(122);
        assert!(contact.is_cut_off(122) && contact.sent_nothing_for_a_lease(122));
    }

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
