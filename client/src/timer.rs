//! Sums the time that calls take.

use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// A number of calls, and the time that they took together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timed {
    pub count: u64,
    pub nanoseconds: u64,
}

/// Sums calls from all threads.
#[derive(Debug, Default)]
pub(crate) struct Timer {
    count: AtomicU64,
    nanoseconds: AtomicU64,
}

impl Timer {
    /// Counts a call that ends now.
    pub fn record(&self, began: Instant) {
        self.count.fetch_add(1, Ordering::Relaxed);
        self.nanoseconds.fetch_add(began.elapsed().as_nanos() as u64, Ordering::Relaxed);
    }

    pub fn total(&self) -> Timed {
        Timed { count: self.count.load(Ordering::Relaxed), nanoseconds: self.nanoseconds.load(Ordering::Relaxed) }
    }
}
