//! What a caller gives to its operations: a timeout, and a callback for their progress.
//!
//! Each wait has a usual bound. A timeout replaces these bounds by one deadline, which all waits of a step share, also nested ones. An
//! operation is one step unless it calls [`Context::next_step`].

use crate::progress::{Event, Task, Unit};
use crate::wait::Wait;
use farshore_types::Locked;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

/// However little time is left, a cluster gets this long to answer. An election or the start of a node may take that long.
const PATIENCE_MIN: Duration = Duration::from_secs(5);

type Callback = Arc<dyn Fn(Event<'_>) + Send + Sync>;

/// The default has the usual bounds, and reports to nobody. Clones share their deadline.
#[derive(Clone, Default)]
pub struct Context {
    /// The timeout, and when the present step began.
    step: Option<(Duration, Arc<Mutex<Instant>>)>,
    callback: Option<Callback>,
    uninterrupted: Arc<tokio::sync::Mutex<()>>,
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context").field("timeout", &self.timeout()).finish_non_exhaustive()
    }
}

impl Context {
    /// Sets the timeout, which runs from now. So a program gives each operation a context of its own.
    pub fn with_timeout(self, timeout: Duration) -> Context {
        Context { step: Some((timeout, Arc::new(Mutex::new(Instant::now())))), ..self }
    }

    /// Sets the callback. The operation calls it on its own thread, so it must not block.
    pub fn with_progress(self, callback: impl Fn(Event<'_>) + Send + Sync + 'static) -> Context {
        Context { callback: Some(Arc::new(callback)), ..self }
    }

    pub fn timeout(&self) -> Option<Duration> {
        self.step.as_ref().map(|(timeout, _)| *timeout)
    }
}

/// What operations call.
#[doc(hidden)]
impl Context {
    /// Waits for the step that goes on when its operation is dropped, such as the start of a node that it has stopped. That step has the guard.
    pub async fn uninterrupted(&self) -> tokio::sync::OwnedMutexGuard<()> {
        self.uninterrupted.clone().lock_owned().await
    }

    /// Begins a step, which gets the whole of the timeout.
    pub fn next_step(&self) {
        if let Some((_, began)) = &self.step {
            *began.locked() = Instant::now();
        }
    }

    /// The whole of the timeout, or else `usual`. For the calls of a client, each of which waits by itself.
    pub fn for_each_call(&self, usual: Duration) -> Duration {
        self.timeout().map_or(usual, |timeout| timeout.max(PATIENCE_MIN))
    }

    /// What is left of the timeout, or else `usual`. For a wait for work, such as copies.
    pub fn limit(&self, usual: Duration) -> Duration {
        self.step.as_ref().map_or(usual, |(timeout, began)| timeout.saturating_sub(began.locked().elapsed()))
    }

    /// Like [`Context::limit`], for a wait for an answer: the timeout does not cut it below the time that an election takes.
    pub fn patience(&self, usual: Duration) -> Duration {
        self.limit(usual).max(usual.min(PATIENCE_MIN))
    }

    /// Like [`Context::patience`], but never longer than `usual`. For a wait after which the operation goes on without the answer.
    pub fn at_most(&self, usual: Duration) -> Duration {
        self.patience(usual).min(usual)
    }

    /// Begins a wait. `what` completes "waiting for". `within` comes from [`Context::limit`], [`Context::patience`] or [`Context::at_most`].
    pub fn wait(&self, what: impl Into<String>, within: Duration) -> Wait {
        Wait::new(self, what.into(), within)
    }

    /// Begins a wait for an answer, which usually lasts at most `usual`.
    pub fn wait_for_answer(&self, what: impl Into<String>, usual: Duration) -> Wait {
        self.wait(what, self.patience(usual))
    }

    /// Begins long work, whose total may be unknown.
    pub fn task(&self, what: impl Into<String>, unit: Unit, total: Option<u64>) -> Task {
        Task::begin(self, what.into(), unit, total)
    }

    /// Reports an [`Event::Note`].
    pub fn note(&self, text: &str) {
        self.report(Event::Note(text));
    }

    /// Reports an [`Event::Done`].
    pub fn done(&self, step: &str) {
        self.report(Event::Done(step));
    }

    pub(crate) fn report(&self, event: Event<'_>) {
        if let Some(callback) = &self.callback {
            callback(event);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_bounds_the_waits_of_its_own_context_alone() {
        let (usual, plain) = (Duration::from_secs(60), Context::default());
        let over = plain.clone().with_timeout(Duration::ZERO);
        assert_eq!(
            [over.limit(usual), over.patience(usual), over.at_most(usual / 60)],
            [Duration::ZERO, PATIENCE_MIN, usual / 60]
        );
        assert_eq!([plain.limit(usual), plain.patience(usual), plain.for_each_call(usual)], [usual; 3]);
    }
}
