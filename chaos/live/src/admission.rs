//! Lets as many scenarios compute at once as there are processors.
//!
//! Most scenarios mostly wait: for elections, leases, or a slow line. `./verify` runs more of them at once than there are
//! processors. The others would slow each other down, so they take a processor first.

use std::sync::{Condvar, Mutex, PoisonError};

#[derive(Debug)]
struct Processors {
    used: Mutex<usize>,
    freed: Condvar,
}

static PROCESSORS: Processors = Processors { used: Mutex::new(0), freed: Condvar::new() };

/// A scenario's processor, free again when this is dropped.
#[derive(Debug)]
pub struct Busy(&'static Processors);

/// Waits for a processor. A scenario calls this once, before anything else.
#[must_use = "the processor is free again when this is dropped"]
pub fn busy() -> Busy {
    PROCESSORS.take(std::thread::available_parallelism().map_or(1, usize::from))
}

impl Processors {
    fn take(&'static self, all: usize) -> Busy {
        let used = self.used.lock().unwrap_or_else(PoisonError::into_inner);
        let mut used = self.freed.wait_while(used, |used| *used >= all).unwrap_or_else(PoisonError::into_inner);
        *used += 1;
        Busy(self)
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        *self.0.used.lock().unwrap_or_else(PoisonError::into_inner) -= 1;
        self.0.freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[test]
    fn no_more_compute_at_once_than_there_are_processors() {
        static TWO: Processors = Processors { used: Mutex::new(0), freed: Condvar::new() };
        static AT_ONCE: AtomicUsize = AtomicUsize::new(0);
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| {
                    for _ in 0..100 {
                        let _busy = TWO.take(2);
                        assert!(AT_ONCE.fetch_add(1, Ordering::SeqCst) < 2);
                        std::thread::yield_now();
                        AT_ONCE.fetch_sub(1, Ordering::SeqCst);
                    }
                });
            }
        });
        assert_eq!(*TWO.used.lock().unwrap(), 0);
    }
}
