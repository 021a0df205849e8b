//! How writers ask the flusher for commits.

use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;

/// Wakes the flusher, and says whether writers wait for buffer space.
#[derive(Debug, Default)]
pub(crate) struct Pressure {
    pub work: Notify,
    full: AtomicBool,
}

impl Pressure {
    /// Whether writers have waited for buffer space since the last call.
    pub fn take_full(&self) -> bool {
        self.full.swap(false, Ordering::AcqRel)
    }

    /// Asks for commits, because a writer waits for buffer space.
    pub fn ask(&self) {
        self.full.store(true, Ordering::Release);
        self.work.notify_one();
    }
}
