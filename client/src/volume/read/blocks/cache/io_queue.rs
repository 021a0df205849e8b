//! Blocking requests of one kind to one disk, which may hang.
//!
//! A request times out when the disk has answered no request of its kind for a while, so a disk that is only slow stays in use (law 27). A
//! hung request keeps its thread until the disk answers, so a few permits bound the number of threads.

use super::health::Health;
use farshore_types::Locked;
use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Most periods of `silence_max` that a request waits while others are answered: a disk may hang on one sector only.
const SILENCES_MAX: u32 = 5;

#[derive(Debug)]
struct State {
    health: Health,
    answered: Instant,
}

#[derive(Debug)]
pub(super) struct IoQueue {
    permits: Arc<Semaphore>,
    silence_max: Duration,
    state: Mutex<State>,
}

impl IoQueue {
    pub fn new(permits: usize, silence_max: Duration) -> IoQueue {
        let state = Mutex::new(State { health: Health::default(), answered: Instant::now() });
        IoQueue { permits: Arc::new(Semaphore::new(permits)), silence_max, state }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }

    pub fn health<T>(&self, ask: impl FnOnce(&mut Health, std::time::Instant) -> T) -> T {
        ask(&mut self.state().health, std::time::Instant::now())
    }

    pub fn is_healthy(&self) -> bool {
        self.state().health.is_healthy()
    }

    /// A permit for one request, if one is free.
    pub fn try_acquire(&self) -> Option<OwnedSemaphorePermit> {
        self.permits.clone().try_acquire_owned().ok()
    }

    /// Runs a request on the calling thread, if a permit is free. Blocks for as long as the disk hangs. Records only success: the caller
    /// repeats a failed request with [`IoQueue::run`], which records the error.
    pub fn run_here<T>(&self, work: impl FnOnce() -> Option<T>) -> Option<T> {
        let _permit = self.try_acquire()?;
        let done = work()?;
        let mut state = self.state();
        state.answered = Instant::now();
        state.health.record(None, std::time::Instant::now());
        Some(done)
    }

    /// Waits for a permit, runs a request, and records whether the disk has failed.
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
        let permits = self.permits.clone();
        let permit = async move { permits.acquire_owned().await.expect("the semaphore is never closed") };
        self.run_in(permit, work).await
    }

    /// Like [`IoQueue::run`], but gets the permit from `permit`.
    pub async fn run_in<T: Send + 'static>(
        &self,
        permit: impl Future<Output = OwnedSemaphorePermit>,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let request = async {
            let permit = permit.await;
            let work = move || {
                let _permit = permit;
                work()
            };
            tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(io::Error::other(error)))
        };
        let mut request = pin!(request);
        let began = Instant::now();
        let (mut since, mut silences) = (began, 0);
        let result = loop {
            if let Ok(result) = tokio::time::timeout_at(since + self.silence_max, &mut request).await {
                break result;
            }
            let answered = self.state().answered;
            silences += 1;
            if answered <= since || silences >= SILENCES_MAX {
                let text = format!("no answer after {} s", began.elapsed().as_secs());
                break Err(io::Error::new(io::ErrorKind::TimedOut, text));
            }
            since = answered;
        };
        let failure = result.as_ref().err().map(io::Error::to_string);
        let mut state = self.state();
        if !matches!(&result, Err(error) if error.kind() == io::ErrorKind::TimedOut) {
            state.answered = Instant::now();
        }
        state.health.record(failure, std::time::Instant::now());
        drop(state);
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[tokio::test]
    async fn law_27_a_request_to_a_silent_disk_is_given_up_and_holds_its_place_until_the_disk_answers() {
        let queue = IoQueue::new(1, Duration::from_millis(20));
        let (answer, hangs) = mpsc::channel::<()>();
        let hanging = queue.run(move || {
            let _ = hangs.recv();
            Ok(())
        });
        assert_eq!(hanging.await.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert!(queue.try_acquire().is_none());
        for _ in 1..super::super::health::FAILURES_MAX {
            queue.run(|| Ok(())).await.unwrap_err();
        }
        assert!(!queue.is_healthy());
        assert!(queue.run_here(|| Some(())).is_none(), "there is no place");
        drop(answer);
        // The thread may take longer than that to end.
        while queue.run(|| Ok(())).await.is_err() {}
    }
}
