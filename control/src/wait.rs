//! How operations wait. A [`Wait`] reports what it waits for, and ends with an error that names it and the last reason.

use crate::progress::Event;
use crate::text::seconds;
use crate::{Context, Error};
use farshore_types::Locked;
use farshore_wire::admin_client::AdminError;
use std::fmt;
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// No request is broken off in the first part of a wait. It may need several calls, of which one goes to a node that hangs.
const UNBROKEN: Duration = Duration::from_secs(10);
/// When a wait first says what it waits for. It says so again whenever its time has doubled.
const NOTE_AFTER: Duration = Duration::from_secs(4);
const RETRY_EVERY: Duration = Duration::from_millis(100);

/// One wait for one thing.
pub struct Wait {
    context: Context,
    /// Completes "waiting for".
    what: String,
    began: Instant,
    within: Duration,
    /// When a request that is under way is broken off. Without a timeout none is, because it may only be slow.
    breaks_after: Duration,
    /// Why the wait goes on.
    why: Mutex<String>,
    /// When the next note is due.
    note_after: Mutex<Duration>,
}

/// The end of a wait that was in vain.
#[derive(Debug)]
pub struct Expired {
    what: String,
    waited: Duration,
    pub why: String,
}

impl Wait {
    pub(crate) fn new(context: &Context, what: String, within: Duration) -> Wait {
        Wait {
            context: context.clone(),
            what,
            began: Instant::now(),
            within,
            breaks_after: if context.timeout().is_some() { within.max(UNBROKEN) } else { Duration::MAX },
            why: Mutex::new("no answer yet".to_owned()),
            note_after: Mutex::new(NOTE_AFTER),
        }
    }

    /// Writes no notes, because a task shows the wait.
    pub fn quiet(self) -> Wait {
        Wait { note_after: Mutex::new(Duration::MAX), ..self }
    }

    /// Runs one request of the wait.
    pub async fn attempt<T>(&self, request: impl Future<Output = T>) -> Result<T, Expired> {
        let left = self.breaks_after.saturating_sub(self.began.elapsed());
        timeout(left, self.noting(request)).await.map_err(|_| self.expired())
    }

    /// Records why the wait goes on, and pauses before its next request. Fails if the time is over.
    pub async fn pause(&self, why: impl fmt::Display, length: Duration) -> Result<(), Expired> {
        self.set_reason(why);
        if self.began.elapsed() >= self.within {
            return Err(self.expired());
        }
        self.noting(sleep(length)).await;
        Ok(())
    }

    /// Repeats a call while it may still succeed. When the time is over, the error is a transient one that names the wait.
    pub async fn retry<T, F: Future<Output = Result<T, AdminError>>>(&self, ask: impl Fn() -> F) -> Result<T, AdminError> {
        let not_yet = |expired: Expired| AdminError::NotYet { address: String::new(), message: expired.to_string() };
        loop {
            match self.attempt(ask()).await.map_err(not_yet)? {
                Err(error) if error.is_transient() => self.pause(error, RETRY_EVERY).await.map_err(not_yet)?,
                answer => return answer,
            }
        }
    }

    /// Runs work that has a bound of its own, and meanwhile writes the notes of this wait.
    pub async fn noting<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = Box::pin(work);
        loop {
            let due = self.note_after.locked().saturating_sub(self.began.elapsed());
            if let Ok(done) = timeout(due, &mut work).await {
                return done;
            }
            *self.note_after.locked() = 2 * self.began.elapsed();
            let why = self.why.locked().clone();
            self.context.report(Event::Waiting { what: &self.what, why: &why });
        }
    }

    /// The time until the wait fails.
    pub fn left(&self) -> Duration {
        self.within.saturating_sub(self.began.elapsed())
    }

    pub fn set_reason(&self, why: impl fmt::Display) {
        *self.why.locked() = why.to_string();
    }

    pub fn expired(&self) -> Expired {
        Expired { what: self.what.clone(), waited: self.began.elapsed(), why: self.why.locked().clone() }
    }
}

impl fmt::Display for Expired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the time is over after {} of waiting for {}: {}", seconds(self.waited.as_secs_f64()), self.what, self.why)
    }
}

impl From<Expired> for Error {
    fn from(expired: Expired) -> Error {
        Error::timed_out(expired.to_string(), "see `farshore status`; repeat the command to go on, or give it a longer --timeout")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    fn not_yet(message: &str) -> AdminError {
        AdminError::NotYet { address: "a".into(), message: message.into() }
    }

    #[tokio::test]
    async fn a_call_is_repeated_only_while_it_may_succeed_and_the_end_names_the_wait_and_its_cause() {
        let (calls, refusal) = (Cell::new(0), AdminError::Failed { address: "a".into(), message: "no".into() });
        let ask = || async { Err::<(), _>(if calls.replace(calls.get() + 1) < 2 { not_yet("busy") } else { refusal.clone() }) };
        assert_eq!((Context::default().wait("a", Duration::MAX).retry(ask).await, calls.get()), (Err(refusal.clone()), 3));
        let error = Context::default()
            .wait("eu-west", Duration::ZERO)
            .retry(|| async { Err::<(), _>(not_yet("busy")) })
            .await
            .unwrap_err();
        assert!(error.is_transient() && error.to_string().ends_with("of waiting for eu-west: busy"), "{error}");
    }

    #[tokio::test]
    async fn a_request_that_hangs_is_broken_off_with_the_last_reason() {
        let wait = Wait { breaks_after: Duration::from_millis(1), ..Context::default().wait("eu-west", Duration::MAX) };
        wait.pause("it has no leader", Duration::ZERO).await.unwrap();
        assert_eq!(wait.attempt(std::future::pending::<()>()).await.unwrap_err().why, "it has no leader");
    }
}
