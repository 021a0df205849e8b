//! Brings the library's threads to rest before a fork (decision 0136).
//!
//! A forked child has only the thread that forked. A lock that another thread held at that moment stays locked in the child for good,
//! and some locks belong to the whole process, such as that of the standard error stream. So a thread passes the gate before it runs the
//! library's code, and a fork closes the gate and waits until all have left.

use farshore_types::Locked;
use std::sync::{Condvar, Mutex};
use std::time::Duration;

/// How long a fork waits for the threads. One that needs longer hangs on a disk or a name server, and the fork goes on without it.
const REST_WITHIN: Duration = Duration::from_secs(2);
/// How long a thread waits at the closed gate. Python may run a finalizer between its hooks of a fork, which must not wait for that fork.
const CLOSED_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
struct State {
    inside: usize,
    /// The forks that are under way. The gate is closed while there is any.
    forks: usize,
}

#[derive(Default)]
pub(crate) struct Gate {
    state: Mutex<State>,
    changed: Condvar,
}

/// Leaves the gate when it is dropped.
pub(crate) struct Pass<'a>(&'a Gate);

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        self.0.leave();
    }
}

impl Gate {
    pub fn pass(&self) -> Pass<'_> {
        self.enter();
        Pass(self)
    }

    pub fn enter(&self) {
        let waited = self.changed.wait_timeout_while(self.state.locked(), CLOSED_MAX, |state| state.forks > 0);
        waited.expect("nothing panics under this lock").0.inside += 1;
    }

    pub fn leave(&self) {
        let mut state = self.state.locked();
        state.inside -= 1;
        if state.inside == 0 && state.forks > 0 {
            self.changed.notify_all();
        }
    }

    pub fn close(&self) {
        let mut state = self.state.locked();
        state.forks += 1;
        drop(self.changed.wait_timeout_while(state, REST_WITHIN, |state| state.inside > 0));
    }

    pub fn open(&self) {
        let mut state = self.state.locked();
        // The runtime may have started after the fork had begun.
        state.forks = state.forks.saturating_sub(1);
        self.changed.notify_all();
    }
}
