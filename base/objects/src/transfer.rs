//! Counts the bytes that the requests of one task move, and limits their rate.
//!
//! A task runs its requests inside [`Transfer::run`], and they find the transfer in a task-local variable. Requests to remote
//! buckets count what they move while they run. A directory only counts its answers, and keeps to a rate by whole objects.

use std::future::Future;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Burst that may pass at once after a pause, as time at full bandwidth.
const BURST: Duration = Duration::from_millis(100);

tokio::task_local! {
    static CURRENT: Arc<Transfer>;
}

/// A shared rate limit in bytes a second.
#[derive(Debug)]
pub struct Pace {
    bytes_per_second: u64,
    /// When all bytes that have passed would have passed at full bandwidth.
    busy_until: Mutex<Instant>,
}

impl Pace {
    pub fn new(bytes_per_second: u64) -> Pace {
        Pace { bytes_per_second: bytes_per_second.max(1), busy_until: Mutex::new(Instant::now()) }
    }

    /// Waits until these bytes may pass. The lock serves the callers in turn. A caller that gives up uses no bandwidth, because the bytes
    /// count only after the wait.
    pub async fn pass(&self, bytes: usize) {
        let mut busy_until = self.busy_until.lock().await;
        if let Some(turn) = busy_until.checked_sub(BURST) {
            tokio::time::sleep_until(turn).await;
        }
        let took = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        *busy_until = Instant::now().max(*busy_until) + took;
    }
}

/// The bandwidth that transfers share.
#[derive(Debug)]
pub struct Bandwidth {
    down: Option<Pace>,
    up: Option<Pace>,
}

impl Bandwidth {
    /// As much in each direction.
    pub fn new(bytes_per_second: u64) -> Bandwidth {
        Bandwidth::by_direction(Some(bytes_per_second), Some(bytes_per_second))
    }

    /// Bytes a second for each direction; `None` leaves a direction unlimited.
    pub fn by_direction(down: Option<u64>, up: Option<u64>) -> Bandwidth {
        Bandwidth { down: down.map(Pace::new), up: up.map(Pace::new) }
    }
}

/// The progress of one task.
#[derive(Debug, Default)]
pub struct Transfer {
    received: AtomicU64,
    acknowledged: AtomicU64,
    answers: AtomicU64,
    /// Number of current waits for local limits. During a wait, silence says nothing about the other end.
    waits: AtomicU32,
    bandwidth: OnceLock<Arc<Bandwidth>>,
}

/// One wait; it ends when this is dropped.
struct Wait<'a>(&'a Transfer);

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.0.waits.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Transfer {
    pub fn new(bandwidth: Option<Arc<Bandwidth>>) -> Arc<Transfer> {
        Arc::new(Transfer { bandwidth: bandwidth.map(OnceLock::from).unwrap_or_default(), ..Transfer::default() })
    }

    /// Limits the further requests of this transfer, unless it has a limit already.
    pub fn limit(&self, bandwidth: &Arc<Bandwidth>) {
        self.bandwidth.get_or_init(|| bandwidth.clone());
    }

    /// Runs a task whose requests belong to this transfer.
    pub async fn run<T>(self: &Arc<Self>, task: impl Future<Output = T>) -> T {
        CURRENT.scope(self.clone(), task).await
    }

    /// The transfer that the calling task runs in, or a throwaway transfer outside [`Transfer::run`].
    pub fn current() -> Arc<Transfer> {
        CURRENT.try_with(Arc::clone).unwrap_or_default()
    }

    /// Bytes that have arrived.
    pub fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    /// Bytes that the other end has acknowledged, not those that a socket took.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// A number that grows with each byte transferred, and with each answer. Two equal readings mean that the transfer was silent between
    /// them.
    pub fn progress(&self) -> u64 {
        self.received() + self.acknowledged() + self.answers.load(Ordering::Relaxed)
    }

    pub(crate) fn answered(&self) {
        self.answers.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether the task is waiting for a local limit, such as the bandwidth.
    pub fn is_held(&self) -> bool {
        self.waits.load(Ordering::Relaxed) > 0
    }

    /// Waits for a local limit. The wait does not count as the bucket's silence.
    pub async fn hold<T>(&self, bound: impl Future<Output = T>) -> T {
        self.waits.fetch_add(1, Ordering::Relaxed);
        let _wait = Wait(self);
        bound.await
    }

    /// Waits until as many bytes may be received.
    pub(crate) async fn pass_down(&self, bytes: usize) {
        if let Some(pace) = self.bandwidth.get().and_then(|bandwidth| bandwidth.down.as_ref()) {
            self.hold(pace.pass(bytes)).await;
        }
    }

    /// Waits until as many bytes may be sent.
    pub async fn pass_up(&self, bytes: usize) {
        if let Some(pace) = self.bandwidth.get().and_then(|bandwidth| bandwidth.up.as_ref()) {
            self.hold(pace.pass(bytes)).await;
        }
    }
}

#[cfg(feature = "s3")]
impl Transfer {
    pub(crate) fn count(&self, received: u64, acknowledged: u64) {
        self.received.fetch_add(received, Ordering::Relaxed);
        self.acknowledged.fetch_add(acknowledged, Ordering::Relaxed);
    }

    /// Whether there is a bandwidth limit for [`Transfer::pass_up`] to enforce.
    pub(crate) fn is_paced(&self) -> bool {
        self.bandwidth.get().is_some_and(|bandwidth| bandwidth.up.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::timeout;

    #[tokio::test]
    async fn law_27_bandwidth_is_a_bound_and_a_caller_that_gives_up_takes_none() {
        let pace = Pace::new(10_000);
        let started = Instant::now();
        for _ in 0..10 {
            pace.pass(500).await;
        }
        let busy_until = *pace.busy_until.lock().await;
        assert!(busy_until - started >= Duration::from_millis(500));
        assert!(started.elapsed() >= Duration::from_millis(450) - BURST, "the last bytes are not waited for");
        pace.pass(10_000).await;
        let busy_until = *pace.busy_until.lock().await;
        assert!(timeout(Duration::ZERO, pace.pass(1 << 30)).await.is_err());
        assert_eq!(*pace.busy_until.lock().await, busy_until);
    }

    #[tokio::test]
    async fn who_waits_for_a_bound_of_ours_is_held() {
        let transfer = Transfer::new(None);
        let mut wait = Box::pin(transfer.hold(std::future::pending::<()>()));
        assert!(!transfer.is_held());
        assert!(timeout(Duration::ZERO, &mut wait).await.is_err());
        assert!(transfer.is_held());
        drop(wait);
        assert!(!transfer.is_held());
    }
}
