//! Blocking requests of one kind to one disk, which may hang.
//!
//! A request is given up when the disk has answered no request of its kind for a while. A slow disk is not given up (law 27). The thread of a
//! request that hangs stays until the disk answers, so there are few places.

use super::health::Health;
use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// A request waits for so many silences at most, also while others are answered: a disk may hang at one place only.
const SILENCES_MAX: u32 = 5;

#[derive(Debug)]
struct State {
    health: Health,
    answered: Instant,
}

#[derive(Debug)]
pub(super) struct IoQueue {
    places: Arc<Semaphore>,
    silence_max: Duration,
    state: Mutex<State>,
}

impl IoQueue {
    pub fn new(places: usize, silence_max: Duration) -> IoQueue {
        let state = Mutex::new(State { health: Health::default(), answered: Instant::now() });
        IoQueue { places: Arc::new(Semaphore::new(places)), silence_max, state }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn health<T>(&self, ask: impl FnOnce(&mut Health, std::time::Instant) -> T) -> T {
        ask(&mut self.state().health, std::time::Instant::now())
    }

    pub fn is_well(&self) -> bool {
        self.state().health.is_well()
    }

    /// A place for one request, if one is free.
    pub fn try_place(&self) -> Option<OwnedSemaphorePermit> {
        self.places.clone().try_acquire_owned().ok()
    }

    /// Runs a request on the calling thread, if there is a place for it. The caller must not mind if the disk hangs. Records only success:
    /// whoever repeats a failed request finds out why.
    pub fn run_here<T>(&self, work: impl FnOnce() -> Option<T>) -> Option<T> {
        let _place = self.try_place()?;
        let done = work()?;
        let mut state = self.state();
        state.answered = Instant::now();
        state.health.record(None, std::time::Instant::now());
        Some(done)
    }

    /// Runs a request when there is a place for it, and records whether the disk has failed.
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
        let places = self.places.clone();
        let place = async move { places.acquire_owned().await.expect("the semaphore is never closed") };
        self.run_in(place, work).await
    }

    /// The same for a request that gets its place from `place`.
    pub async fn run_in<T: Send + 'static>(
        &self,
        place: impl Future<Output = OwnedSemaphorePermit>,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let request = async {
            let place = place.await;
            let work = move || {
                let _place = place;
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
        assert!(queue.try_place().is_none());
        for _ in 1..super::super::health::FAILURES_MAX {
            queue.run(|| Ok(())).await.unwrap_err();
        }
        assert!(!queue.is_well());
        assert!(queue.run_here(|| Some(())).is_none(), "there is no place");
        drop(answer);
        // The thread may take longer than that to end.
        while queue.run(|| Ok(())).await.is_err() {}
    }
}
