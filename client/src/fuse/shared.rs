//! The state that the requests of one mount share, and the limits under which they run (law 27).
//!
//! At most [`IN_FLIGHT_MAX`] requests run and [`QUEUED_MAX`] more wait. Further ones fail with ENOMEM. The kernel
//! sends one request for each blocked thread and a bounded number of background requests, so the queue is short in
//! practice.
//!
//! A request waits until it is done. If its caller gives up, because it was killed or a signal asks it to end, the request
//! fails with EINTR at once. At the end of the mount, all requests fail with EIO. In both cases the work goes on: the
//! operation may or may not take effect (law 10), and written data is committed. Only reads, and writes that had to wait, are dropped.

use super::atime::Accesses;
use super::caller::{Caller, LATE_AFTER};
use super::connection::Connection;
use super::control::Controls;
use super::dir::OpenDirectory;
use super::ending::Ending;
use super::file::{OpenFile, Reopens};
use super::guard::Checks;
use super::handles::Table;
use super::interrupts::Interrupts;
use super::invalidations::Invalidations;
use super::kernel_cache::KernelCache;
use super::notify::Attributes;
use super::open_cache::OpenCache;
use super::profile::{self, Profile, Timing};
use super::read::{PendingReads, Read};
use super::removed::Removed;
use super::retries::Retries;
use super::settings::MountSettings;
use super::takeover::Takeover;
use crate::{FsError, FsErrorKind, Volume};
use farshore_macros::SendSync;
use farshore_types::ErrorKind;
use fuser::Errno;
use fuser::{
    ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry, ReplyIoctl, ReplyLock,
    ReplyLseek, ReplyOpen, ReplyPoll, ReplyStatfs, ReplyStatx, ReplyWrite, ReplyXattr, Request,
};
use std::future::Future;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};

/// Requests that run at a time.
pub(super) const IN_FLIGHT_MAX: usize = 1024;
/// Requests that wait until they may run. Further ones fail with ENOMEM.
const QUEUED_MAX: usize = 65_536;

/// The state that all requests of one mount share.
#[derive(SendSync)]
pub(super) struct Shared {
    pub volume: Arc<Volume>,
    pub runtime: Handle,
    pub settings: MountSettings,
    pub open_cache: OpenCache,
    pub accesses: Accesses,
    pub files: Table<OpenFile>,
    pub dirs: Table<tokio::sync::Mutex<OpenDirectory>>,
    pub disk_reads: PendingReads<Read>,
    pub controls: Controls,
    pub profile: Profile,
    pub kernel: Arc<KernelCache>,
    pub invalidations: Arc<Invalidations>,
    pub removed: Removed,
    pub reopens: Reopens,
    pub retries: Retries,
    pub checks: Checks,
    pub interrupts: Interrupts,
    /// Empty until the mount is set up. No open arrives before that.
    pub attributes: OnceLock<Attributes>,
    /// Set together with `attributes`.
    pub connection: OnceLock<Connection>,
    pub ending: Ending,
    pub takeover: Takeover,
    closing: watch::Sender<bool>,
    permits: Semaphore,
    admitted: AtomicUsize,
    /// Requests that have waited for [`LATE_AFTER`].
    late: AtomicUsize,
}

/// A request that has waited for [`LATE_AFTER`], until it ends. The log says when programs begin to wait, and when that ends.
struct Late<'a>(&'a Shared);

impl<'a> Late<'a> {
    fn begin(shared: &'a Shared) -> Late<'a> {
        if shared.late.fetch_add(1, Ordering::Relaxed) == 0 {
            tracing::warn!("programs have waited for {} s for the cluster or a bucket, and go on waiting", LATE_AFTER.as_secs());
        }
        Late(shared)
    }
}

impl Drop for Late<'_> {
    fn drop(&mut self) {
        if self.0.late.fetch_sub(1, Ordering::Relaxed) == 1 {
            tracing::info!("no program waits for the cluster or a bucket any more");
        }
    }
}

/// A reply that can carry an error. Every error goes through here, so that it is counted.
pub(super) trait Answer: Send + 'static {
    fn fail(self, errno: Errno);
}

macro_rules! answers {
    ($($reply:ty),*) => {
        $(impl Answer for $reply {
            fn fail(self, errno: Errno) {
                profile::failed(errno);
                self.error(errno);
            }
        })*
    };
}
answers!(
    ReplyAttr,
    ReplyCreate,
    ReplyData,
    ReplyDirectory,
    ReplyDirectoryPlus,
    ReplyEmpty,
    ReplyEntry,
    ReplyIoctl,
    ReplyLock,
    ReplyLseek,
    ReplyOpen,
    ReplyPoll,
    ReplyStatfs,
    ReplyStatx,
    ReplyWrite,
    ReplyXattr
);

/// Converts an error for the kernel. Logs errors that a person must look at.
pub(super) fn errno(error: FsError) -> Errno {
    let number = error.errno();
    if error.kind == FsErrorKind::Unreadable {
        // The read path has logged this error already, with a rate limit.
        return Errno::EIO;
    }
    if error.kind == FsErrorKind::LockRefused {
        tracing::warn!("{error}");
    }
    if matches!(number, libc::EIO | libc::ESHUTDOWN) {
        tracing::warn!("answered with an input or output error: {error}");
        return Errno::EIO;
    }
    Errno::from_i32(number)
}

/// Converts the error of an operation on names. A directory that another client has removed gives ENOENT, as on a local disk. ESTALE would
/// make `rm -r` fail.
pub(super) fn errno_of_names(error: FsError) -> Errno {
    if error.is(ErrorKind::Stale) { Errno::ENOENT } else { errno(error) }
}

impl Shared {
    pub fn new(volume: Arc<Volume>, runtime: Handle, settings: MountSettings, allow_other: bool) -> Arc<Shared> {
        let kernel = Arc::new(KernelCache::new(volume.metadata_cache()));
        Arc::new(Shared {
            // Subscribes before the first request, so that no change to data in the kernel's caches is missed.
            invalidations: Arc::new(Invalidations::new(volume.subscribe(), kernel.clone())),
            kernel,
            volume,
            runtime,
            settings,
            open_cache: OpenCache::default(),
            accesses: Accesses::default(),
            files: Table::default(),
            reopens: Reopens::default(),
            retries: Retries::default(),
            checks: Checks::new(allow_other),
            interrupts: Interrupts::default(),
            dirs: Table::default(),
            disk_reads: PendingReads::default(),
            controls: Controls::default(),
            profile: Profile::default(),
            removed: Removed::default(),
            attributes: OnceLock::new(),
            connection: OnceLock::new(),
            ending: Ending::default(),
            takeover: Takeover::default(),
            closing: watch::Sender::new(false),
            permits: Semaphore::new(IN_FLIGHT_MAX),
            admitted: AtomicUsize::new(0),
            late: AtomicUsize::new(0),
        })
    }

    /// Makes all requests without an answer fail with EIO, now and later.
    pub fn close(&self) {
        self.closing.send_replace(true);
    }

    /// Resolves after [`Shared::close`].
    pub async fn closed(&self) {
        // It cannot fail, since `self` has the sender.
        drop(self.closing.subscribe().wait_for(|closing| *closing).await);
    }

    /// The number of requests that run, or wait until they may.
    pub fn admitted(&self) -> usize {
        self.admitted.load(Ordering::Acquire)
    }

    /// Runs `work` and answers with `done`, or with the error. Never blocks.
    pub fn answer<R, T>(
        self: &Arc<Self>,
        request: &Request,
        reply: R,
        work: impl Future<Output = Result<T, Errno>> + Send + 'static,
        done: impl FnOnce(R, T) + Send + 'static,
    ) where
        R: Answer,
        T: Send + 'static,
    {
        self.answer_or(request, reply, work, done, drop);
    }

    /// As [`Shared::answer`]. `abandoned` gets the result of work that was done after its caller had given up.
    pub fn answer_or<R, T>(
        self: &Arc<Self>,
        request: &Request,
        reply: R,
        work: impl Future<Output = Result<T, Errno>> + Send + 'static,
        done: impl FnOnce(R, T) + Send + 'static,
        abandoned: impl FnOnce(T) + Send + 'static,
    ) where
        R: Answer,
        T: Send + 'static,
    {
        let caller = Caller::of(request);
        self.admit(reply, move |shared, reply| async move {
            let mut work = std::pin::pin!(work);
            match shared.wait_for(caller, work.as_mut()).await {
                Ok(Ok(value)) => done(reply, value),
                Ok(Err(errno)) => reply.fail(errno),
                Err(errno) => {
                    reply.fail(errno);
                    if let Ok(value) = work.await {
                        abandoned(value);
                    }
                }
            }
        });
    }

    /// Starts a request, which moves to tokio if it has to wait. Answers ENOMEM if too many wait. Never blocks.
    pub fn admit<R: Answer, F>(self: &Arc<Self>, reply: R, run: impl FnOnce(Arc<Shared>, R) -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        if self.admitted.fetch_add(1, Ordering::Relaxed) >= QUEUED_MAX + IN_FLIGHT_MAX {
            self.admitted.fetch_sub(1, Ordering::Relaxed);
            return reply.fail(Errno::ENOMEM);
        }
        let (shared, timing) = (self.clone(), Timing::keep());
        super::eager::spawn(&self.runtime, async move {
            Timing::finish(timing, std::pin::pin!(run(shared.clone(), reply))).await;
            shared.admitted.fetch_sub(1, Ordering::Release);
        });
    }

    /// Runs `work` when fewer than [`IN_FLIGHT_MAX`] others run. Fails without its result if the caller gives up, or if the mount
    /// ends.
    pub async fn wait_for<T>(&self, caller: Caller, work: impl Future<Output = T>) -> Result<T, Errno> {
        let run = async {
            let _permit = self.permits.acquire().await.map_err(|_| Errno::EIO)?;
            Ok(work.await)
        };
        tokio::select! {
            biased;
            done = run => done,
            () = self.closed() => Err(Errno::EIO),
            () = caller.gives_up(&self.interrupts, |was_killed| self.end_exit(was_killed), || Late::begin(self)) => Err(Errno::EINTR),
        }
    }

    /// Returns when a process may exit although its files are not committed. Unless it was killed, it waits as `close` does, until the
    /// data has stalled. Whoever waits for the process may take the data for safe, so it is staged first.
    async fn end_exit(&self, was_killed: bool) {
        if !was_killed {
            self.volume.until_stalled().await;
        }
        self.volume.stage_uncommitted().await;
    }
}
