//! Counts the kernel's requests by their kind, and measures the time until each is answered.

use crate::stats::{Timed, Timer};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

macro_rules! operations {
    ($($name:ident)*) => {
        #[derive(Clone, Copy, Debug)]
        pub(super) enum Operation { $($name),* }
        const ALL: &[Operation] = &[$(Operation::$name),*];
    };
}
operations!(Lookup Getattr Setattr Readlink Mknod Mkdir Unlink Rmdir Symlink Rename Link Open Create Read Write Flush Release Fsync Opendir Readdir Fsyncdir Statfs Fallocate);

thread_local! {
    /// The timing of the request whose handler runs on this thread.
    static CURRENT: Cell<Option<Timing>> = const { Cell::new(None) };
}

#[derive(Default)]
pub(super) struct Profile {
    timers: [Arc<Timer>; ALL.len()],
    pub read_bytes: AtomicU64,
    pub written_bytes: AtomicU64,
}

/// Measures a request until it is dropped.
pub(super) struct Timing(Arc<Timer>, Instant);

impl Timing {
    /// Takes over the timing of the request whose handler calls this, because the answer comes later.
    pub fn keep() -> Option<Timing> {
        CURRENT.take()
    }
}

impl Drop for Timing {
    fn drop(&mut self) {
        self.0.record(self.1);
    }
}

impl Profile {
    /// Runs a request's handler. The request counts as answered when that returns, unless it calls [`Timing::keep`].
    pub fn time(&self, operation: Operation, handler: impl FnOnce()) {
        CURRENT.set(Some(Timing(self.timers[operation as usize].clone(), Instant::now())));
        handler();
        CURRENT.take();
    }

    pub fn read(&self, bytes: usize) {
        self.read_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub fn wrote(&self, bytes: usize) {
        self.written_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// The totals of each kind, by its name in the kernel's protocol.
    pub fn totals(&self) -> BTreeMap<String, Timed> {
        ALL.iter().zip(&self.timers).map(|(operation, timer)| (format!("{operation:?}").to_lowercase(), timer.total())).collect()
    }
}
