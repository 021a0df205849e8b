//! The old process's part of a takeover. Everything that it stops is held by a guard, so it resumes however an attempt ends.

use super::channel::{Channel, Step, within};
use super::state::State;
use super::terms::Terms;
use super::waiters::Waiter;
use super::{FORMAT, POLL_EVERY, STEP_WITHIN, TakeoverError, readers};
use crate::fuse::adapter::Adapter;
use crate::fuse::shared::Shared;
use crate::fuse::{Mounted, atime, kernel};
use crate::session::Session;
use farshore_macros::boxed;
use std::fs::File;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// How long each attempt waits for the running requests. Such a request may itself wait for one that the kernel has not delivered, as
/// when it has pages written back. So the mount reads requests for [`BETWEEN_ATTEMPTS`] before it tries again.
const PATIENCE_MS: [u64; 5] = [500, 1000, 2000, 4000, 8000];
const BETWEEN_ATTEMPTS: Duration = Duration::from_millis(100);
/// How long the commit of written data may take: once before the pause, and once during it.
const COMMIT_WITHIN: Duration = Duration::from_secs(20);
/// By then the old process has sent its state or a refusal, whatever the bounds above add up to.
pub(super) const STATE_WITHIN: Duration = Duration::from_secs(75);

fn refused(why: impl Into<String>) -> TakeoverError {
    TakeoverError::Refused(why.into())
}

fn not_committed(session: &Session) -> TakeoverError {
    let seconds = COMMIT_WITHIN.as_secs();
    // A further zone also counts as silent while it waits for zone 0, so it may not be the only cause.
    let silent = session.used_zones().into_iter().find(|zone| session.is_silent(*zone));
    let zone = silent.map(|zone| format!(", and it has no contact with zone {zone}")).unwrap_or_default();
    refused(format!("its cluster and its bucket have not taken its changes within {seconds} s{zone}; see `farshore status`"))
}

impl Mounted {
    /// Passes the mount to the process that calls [`take_over`](super::take_over) on the other end of `stream`. Nothing but this mount may
    /// use the volume, and the caller must not drop the future.
    ///
    /// After an error the mount goes on. After success it has ended here: [`Mounted::wait`] returns, nothing unmounts it any more, and the
    /// volume can only be shut down. The threads that read its requests sleep until this process exits.
    #[boxed]
    pub async fn give_to(&self, stream: UnixStream) -> Result<(), TakeoverError> {
        let mut channel = Channel::new(stream)?;
        channel.send(&FORMAT).await?;
        let exclusive = self.exclusive.try_lock().ok().filter(|_| !self.shared.ending.has_begun());
        let given = match exclusive {
            Some(_) => self.give(&mut channel).await,
            None => Err(refused("it is ending, or another process is taking it over")),
        };
        if let Err(TakeoverError::Refused(why)) = &given {
            // The new process waits for the terms or the state, and a refusal has the same form for both.
            let _ = channel.send(&Err::<(), _>(why)).await;
        }
        given
    }

    async fn give(&self, channel: &mut Channel) -> Result<(), TakeoverError> {
        let (shared, volume) = (&self.shared, &self.shared.volume);
        let offer = *shared.takeover.offer.get().expect("a mount exists only after the kernel's first request");
        let protocol = readers::agreed(Adapter { shared: shared.clone() }, offer)?;
        channel.send(&Ok::<_, ()>(Terms::of(shared, self.connection(), self.setup, protocol))).await?;
        within(STEP_WITHIN, channel.expect(Step::Pause)).await?;
        if kernel::mounted_on(self.point())?.is_none_or(|line| line.device_minor != self.connection()) {
            return Err(refused(format!("it no longer shows on {}", self.point().display())));
        }
        // Programs go on meanwhile. They are not stopped at all for a cluster that does not answer.
        let prepare = async {
            volume.commit_for_writers().await;
            volume.hear_zones().await
        };
        timeout(COMMIT_WITHIN, prepare)
            .await
            .map_err(|_| not_committed(volume.session()))?
            .map_err(|error| refused(error.to_string()))?;
        for patience in PATIENCE_MS {
            if self.attempt(channel, Instant::now() + Duration::from_millis(patience)).await? {
                return Ok(());
            }
            sleep(BETWEEN_ATTEMPTS).await;
        }
        Err(refused("calls of programs wait for the cluster or a bucket; see the mount's log"))
    }

    /// Returns `false` if requests still ran at the deadline.
    async fn attempt(&self, channel: &mut Channel, deadline: Instant) -> Result<bool, TakeoverError> {
        let (shared, threads) = (&self.shared, self.setup.threads);
        let parked = shared.takeover.readers.close();
        shared.takeover.readers.poke(self.point(), threads)?;
        let stop = async {
            shared.takeover.readers.all_parked(threads).await;
            shared.only_waiters().await
        };
        if timeout_at(deadline, stop).await.is_err() {
            return Ok(false);
        }
        let handles = shared.numbered_handles();
        let freeze = async { (shared.volume.freeze_locks(&handles).await, shared.only_waiters().await) };
        let Ok((_frozen, waiters)) = timeout_at(deadline, freeze).await else { return Ok(false) };
        if !shared.controls.is_empty() {
            return Err(refused("`farshore warmup` runs on it; wait for its end"));
        }
        let _ = timeout(atime::LAST_WITHIN, shared.send_accesses()).await;
        let paused =
            timeout(COMMIT_WITHIN, shared.volume.pause(&handles)).await.map_err(|_| not_committed(shared.volume.session()))?;
        let (session, volume) = paused.map_err(refused)?;
        let nowhere = File::options().write(true).open("/dev/null")?;
        channel.send(&Ok::<State, ()>(shared.state(volume, waiters).await)).await?;
        channel.send_descriptor(self.descriptor).await?;
        within(STEP_WITHIN, channel.expect(Step::Ready)).await?;
        channel.send(&Step::Done).await?;
        // The readers stay parked, because the end of fuser's session may unmount. The waiters here fail, and their replies go nowhere.
        std::mem::forget(parked);
        readers::replace(self.descriptor, nowhere.as_fd()).expect("both descriptors are open");
        session.detach().await;
        tracing::info!("another process has taken over the mount on {}", self.point().display());
        self.let_go();
        Ok(true)
    }
}

impl Shared {
    /// Waits until the only requests are those that wait for other holders of locks, and returns them. The readers must be parked.
    async fn only_waiters(&self) -> Vec<Waiter> {
        let round = self.takeover.waiters.begin_round();
        loop {
            // A thread admits its request before it lets go of `busy`, so that is read first.
            let is_busy = Arc::strong_count(&self.takeover.busy) > 1;
            let waiters = self.takeover.waiters.of_round(round);
            if !is_busy && self.admitted() == waiters.len() && self.volume.lock_requests() == waiters.len() {
                return waiters;
            }
            sleep(POLL_EVERY).await;
        }
    }
}
