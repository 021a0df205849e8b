//! What operations tell their caller while they run. [`Context::with_progress`] sets the callback that gets these events.

use crate::Context;
use farshore_types::Locked;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// One report of an operation. Its texts may contain names that the volume's users chose, so escape them for the place where they are shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event<'a> {
    /// Something that the operator should know, and that does not stop the operation.
    Note(&'a str),
    /// A wait has lasted some seconds. `what` completes "waiting for", and `why` is the last reason.
    Waiting { what: &'a str, why: &'a str },
    /// A step is done, and stays done if the operation fails later.
    Done(&'a str),
    /// A task has begun or has advanced. Several may run at once.
    Task(&'a TaskState),
    /// The task with this id has ended, whether it has succeeded or not.
    TaskEnded(u64),
}

/// The unit that a task counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Steps,
    Bytes,
    /// The task counts nothing, and only says what it does.
    Nothing,
}

/// How far a task is.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TaskState {
    /// Unique in the process.
    pub id: u64,
    pub what: String,
    pub unit: Unit,
    pub done: u64,
    /// `None` while it is not known.
    pub total: Option<u64>,
    /// What is being done now.
    pub message: String,
}

/// Long work, which reports each change of its state. It ends when it is dropped.
#[doc(hidden)]
pub struct Task {
    context: Context,
    state: Mutex<TaskState>,
}

impl Task {
    pub(crate) fn begin(context: &Context, what: String, unit: Unit, total: Option<u64>) -> Task {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let state = TaskState { id: NEXT_ID.fetch_add(1, Relaxed), what, unit, done: 0, total, message: String::new() };
        context.report(Event::Task(&state));
        Task { context: context.clone(), state: Mutex::new(state) }
    }

    fn change(&self, change: impl FnOnce(&mut TaskState)) {
        let mut state = self.state.locked();
        change(&mut state);
        self.context.report(Event::Task(&state));
    }

    pub fn set_total(&self, total: u64) {
        self.change(|state| state.total = Some(total));
    }

    pub fn advance(&self, by: u64) {
        self.change(|state| state.done += by);
    }

    pub fn set_position(&self, done: u64) {
        self.change(|state| state.done = done);
    }

    pub fn set_message(&self, message: &str) {
        self.change(|state| message.clone_into(&mut state.message));
    }

    pub fn message(&self) -> String {
        self.state.locked().message.clone()
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.context.report(Event::TaskEnded(self.state.locked().id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[test]
    fn the_callback_sees_a_task_begin_advance_and_end() {
        let seen = Arc::new(Mutex::new(vec![]));
        let log = seen.clone();
        let context = Context::default().with_progress(move |event| {
            log.locked().push(match event {
                Event::Task(task) => format!("{} {} {:?} {}", task.what, task.done, task.total, task.message),
                Event::TaskEnded(_) => "ended".to_owned(),
                other => format!("{other:?}"),
            });
        });
        let task = context.task("copying", Unit::Bytes, Some(9));
        task.advance(4);
        task.set_message("a");
        drop(task);
        context.done("copied");
        let expected = ["copying 0 Some(9) ", "copying 4 Some(9) ", "copying 4 Some(9) a", "ended", "Done(\"copied\")"];
        assert_eq!(*seen.locked(), expected);
    }
}
