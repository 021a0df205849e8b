//! Every node verifies its whole state in the background, whatever its role: when it starts, and again and again afterwards. Damage stops the
//! node (law 5).

use super::state::{State, Stopped};
use crate::host::SharedHost;
use farshore_meta::kv::{Store, verify_state};
use farshore_types::LocalTime;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Pause after each MiB, so that a pass reads at most a hundred megabytes a second.
const PAUSE: Duration = Duration::from_millis(10);
/// A pass no longer pauses once so many entries were applied meanwhile, because LMDB reuses no page while it lasts (law 27).
const HURRY_AFTER_ENTRIES: u64 = 1024;
/// The shortest time between two passes, in microseconds.
const REST_US_MIN: u64 = 60_000_000;
/// A node rests at least so many times as long as its last pass took.
const REST_PER_PASS: u64 = 100;

/// When a node verifies its state.
#[derive(Default)]
pub(super) struct Schedule {
    /// When the next pass is due; never while one runs.
    due_us: AtomicU64,
    has_passed: AtomicBool,
}

impl Schedule {
    /// Whether a pass is due. If so, the caller must make it.
    fn begin(&self, now: LocalTime) -> bool {
        self.due_us.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |due| (due <= now).then_some(u64::MAX)).is_ok()
    }

    fn passed(&self, began: LocalTime, now: LocalTime) {
        self.has_passed.store(true, Ordering::SeqCst);
        self.due_us.store(now + REST_US_MIN.max(now.saturating_sub(began) * REST_PER_PASS), Ordering::SeqCst);
    }
}

impl State {
    /// Verifies one snapshot of the state. Blocks, and ends early if `goes_on` says no.
    pub(crate) fn verify(&self, goes_on: &mut dyn FnMut() -> bool) -> Result<(), Stopped> {
        self.or_stop(self.store().read_through().and_then(|kv| verify_state(&*kv, goes_on)))
    }

    /// Whether a pass in the background has ended without a fault since the node started.
    pub fn is_verified(&self) -> bool {
        self.verification.has_passed.load(Ordering::SeqCst)
    }
}

impl State {
    /// Starts a pass in the background if one is due.
    pub fn verify_if_due(&self, host: &SharedHost) {
        let began = host.boot_us();
        if !self.verification.begin(began) {
            return;
        }
        let (state, clock) = (self.clone(), host.clone());
        host.run(Box::new(move || {
            let index = || state.header().map_or(0, |header| header.index.0);
            let first = index();
            let verified = state.verify(&mut || {
                if index().abs_diff(first) < HURRY_AFTER_ENTRIES {
                    std::thread::sleep(PAUSE);
                }
                !state.observer.has_stopped()
            });
            if verified.is_ok() && !state.observer.has_stopped() {
                state.verification.passed(began, clock.boot_us());
            }
        }));
    }

    /// Verifies the state now, without pauses.
    pub async fn verify_now(&self, host: &SharedHost) -> Result<(), Stopped> {
        let (done, verified) = tokio::sync::oneshot::channel();
        let state = self.clone();
        host.run(Box::new(move || {
            let result = state.verify(&mut || !done.is_closed());
            // This fails only if the caller no longer waits.
            let _ = done.send(result);
        }));
        verified.await.unwrap_or(Err(Stopped))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_27_passes_begin_at_the_start_never_overlap_and_take_a_hundredth_of_the_time_at_most() {
        const SECOND: u64 = 1_000_000;
        let schedule = Schedule::default();
        assert!(schedule.begin(0) && !schedule.begin(9000 * SECOND));
        schedule.passed(0, 0);
        assert!(!schedule.begin(59 * SECOND) && schedule.begin(60 * SECOND));
        schedule.passed(60 * SECOND, 70 * SECOND);
        assert!(!schedule.begin(1069 * SECOND) && schedule.begin(1070 * SECOND));
    }
}
