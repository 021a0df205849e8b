//! Shares flushes of directories among concurrent writers.
//!
//! A flush covers every change that was made before it began. So all callers that arrive while one flush runs need only one more.

use farshore_types::Locked;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

/// The directories that are being flushed. Each has an entry only as long as a caller needs it.
#[derive(Debug, Default)]
pub(super) struct Flushes(Mutex<HashMap<PathBuf, Arc<Flush>>>);

#[derive(Debug, Default)]
struct Flush {
    /// Calls so far.
    calls: AtomicU64,
    /// The number of calls that completed flushes have covered. The thread that flushes holds this lock.
    covered: Mutex<u64>,
}

impl Flushes {
    fn directories(&self) -> MutexGuard<'_, HashMap<PathBuf, Arc<Flush>>> {
        self.0.locked()
    }

    /// Returns after a flush of `directory` that began during this call. Runs `flush`, unless another caller's flush is enough.
    pub fn join(&self, directory: &Path, flush: impl FnOnce()) {
        let shared = self.directories().entry(directory.to_owned()).or_default().clone();
        shared.join(flush);
        let mut directories = self.directories();
        drop(shared);
        // References are taken and dropped only under this lock. The last one is the table's.
        if directories.get(directory).is_some_and(|shared| Arc::strong_count(shared) == 1) {
            directories.remove(directory);
        }
    }
}

impl Flush {
    fn join(&self, flush: impl FnOnce()) {
        let call = self.calls.fetch_add(1, Ordering::SeqCst) + 1;
        let mut covered = self.covered.locked();
        if *covered < call {
            let calls = self.calls.load(Ordering::SeqCst);
            flush();
            *covered = calls;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_who_come_while_a_flush_runs_share_the_next_one() {
        let (flushes, shared) = (&Flushes::default(), &AtomicU64::new(0));
        let directory = Path::new("d");
        let calls = || flushes.directories()[directory].calls.load(Ordering::SeqCst);
        let flush = move || {
            shared.fetch_add(1, Ordering::SeqCst);
        };
        std::thread::scope(|threads| {
            flushes.join(directory, || {
                for _ in 0..8 {
                    threads.spawn(move || flushes.join(directory, flush));
                }
                while calls() < 9 {
                    std::thread::yield_now();
                }
                assert_eq!(shared.load(Ordering::SeqCst), 0, "they wait for their own");
            });
        });
        assert_eq!(shared.load(Ordering::SeqCst), 1);
        assert!(flushes.directories().is_empty());
        flushes.join(directory, flush);
        assert_eq!(shared.load(Ordering::SeqCst), 2, "an earlier flush covers no later change");
    }
}
