//! Gives each of the kernel's requests a span, counts the requests and their failures by kind, and measures the time until each is answered.
//!
//! The spans have the level `debug`. While that is off, a span costs one comparison.

use crate::error::errno_name;
use crate::timer::{Timed, Timer};
use fuser::{Errno, INodeNo, Request};
use metrics::counter;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;
use tracing::{Instrument, Span};

macro_rules! operations {
    ($($variant:ident $name:literal)*) => {
        #[derive(Clone, Copy, Debug)]
        pub(super) enum Operation { $($variant),* }
        /// The name of each operation in the kernel's protocol.
        const NAMES: &[&str] = &[$($name),*];
    };
}
operations!(
    Lookup "lookup" Getattr "getattr" Setattr "setattr" Readlink "readlink" Mknod "mknod" Mkdir "mkdir"
    Unlink "unlink" Rmdir "rmdir" Symlink "symlink" Rename "rename" Link "link" Open "open"
    Create "create" Read "read" Write "write" Flush "flush" Release "release" Fsync "fsync"
    Opendir "opendir" Readdir "readdir" Fsyncdir "fsyncdir" Statfs "statfs" Fallocate "fallocate"
    Getxattr "getxattr"
);

thread_local! {
    /// The timing of the request whose handler runs on this thread.
    static CURRENT: RefCell<Option<Timing>> = const { RefCell::new(None) };
}

tokio::task_local! {
    /// The name of the request that this task answers.
    static ANSWERING: &'static str;
}

#[derive(Default)]
pub(super) struct Profile {
    timers: [Arc<Timer>; NAMES.len()],
    pub read_bytes: AtomicU64,
    pub written_bytes: AtomicU64,
}

/// Measures a request, and keeps its span open, until it is dropped.
pub(super) struct Timing {
    name: &'static str,
    span: Span,
    /// `None` for the kinds of requests that the profile does not show.
    timer: Option<(Arc<Timer>, Instant)>,
}

impl Timing {
    fn begin(name: &'static str, request: &Request, inode: INodeNo, timer: Option<&Arc<Timer>>) -> Timing {
        let span = tracing::debug_span!(
            "fuse",
            operation = name,
            request = request.request_id().0,
            inode = inode.0,
            pid = request.pid()
        );
        Timing { name, span, timer: timer.map(|timer| (timer.clone(), Instant::now())) }
    }

    /// Takes over the timing of the request whose handler calls this, because the answer comes later.
    pub fn keep() -> Option<Timing> {
        CURRENT.take()
    }

    /// Runs a handler of the request on this thread. The request counts as answered when that returns, unless it calls [`Timing::keep`].
    pub fn during(timing: Option<Timing>, handler: impl FnOnce()) {
        let _entered = timing.as_ref().map(|timing| timing.span.clone().entered());
        CURRENT.set(timing);
        handler();
        CURRENT.take();
    }

    /// Runs the rest of the request in this task. The work is pinned by the caller, so that a large future is not copied.
    pub async fn finish(timing: Option<Timing>, work: Pin<&mut impl Future<Output = ()>>) {
        match &timing {
            Some(timing) => ANSWERING.scope(timing.name, work).instrument(timing.span.clone()).await,
            None => work.await,
        }
    }
}

impl Drop for Timing {
    fn drop(&mut self) {
        if let Some((timer, began)) = &self.timer {
            timer.record(*began);
        }
    }
}

/// Counts a failure of the request that this thread or task answers.
pub(super) fn failed(errno: Errno) {
    let of_thread = CURRENT.with_borrow(|timing| timing.as_ref().map(|timing| timing.name));
    let operation = of_thread.or_else(|| ANSWERING.try_with(|name| *name).ok()).unwrap_or("other");
    let errno = errno_name(errno.code());
    counter!("farshore_fuse_failures_total", "operation" => operation, "errno" => errno).increment(1);
    tracing::debug!(errno, "the request has failed");
}

/// Runs the handler of a request that the profile does not show, in its span.
pub(super) fn trace(name: &'static str, request: &Request, inode: INodeNo, handler: impl FnOnce()) {
    Timing::during(Some(Timing::begin(name, request, inode, None)), handler);
}

impl Profile {
    /// Runs a request's handler in its span, and measures it; see [`Timing::during`].
    pub fn time(&self, operation: Operation, request: &Request, inode: INodeNo, handler: impl FnOnce()) {
        let (name, timer) = (NAMES[operation as usize], &self.timers[operation as usize]);
        Timing::during(Some(Timing::begin(name, request, inode, Some(timer))), handler);
    }

    pub fn read(&self, bytes: usize) {
        self.read_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub fn wrote(&self, bytes: usize) {
        self.written_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// The totals of each kind, by its name in the kernel's protocol.
    pub fn totals(&self) -> BTreeMap<String, Timed> {
        NAMES.iter().zip(&self.timers).map(|(name, timer)| ((*name).to_owned(), timer.total())).collect()
    }
}
