//! The writer thread owns the files. It takes all queued operations, writes them with one write and flushes with one fdatasync.
//!
//! While a flush is running, appends collect in the queue, and the next round takes them all, up to the size of a batch.
//! Callbacks run on this thread in the order of the operations, without any lock held.
//!
//! Once a write or flush has failed, everything queued and everything later is refused (law 24).

use crate::Entry;
use crate::error::LogError;
use crate::files::LogFiles;
use crate::format::MAX_BATCH_BYTES;
use crate::log::Done;
use crate::segment;
use crate::view::View;
use farshore_types::{Locked, RaftIndex};
use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, PoisonError};

/// The most operations in the queue. When it is full, `append` blocks.
pub const QUEUE_OPERATIONS: usize = 4096;
/// The most bytes of entries in the queue. An empty queue accepts one operation of any size.
pub const QUEUE_BYTES: usize = 32 << 20;

/// An operation for the writer.
pub(crate) enum Action {
    Append(Vec<Entry>),
    /// All entries from this index on are void.
    Truncate(RaftIndex),
    /// All entries up to this index (inclusive) are purged.
    Purge(RaftIndex),
    DiscardUntrusted,
    ClearFailure,
}

struct Work {
    ticket: u64,
    bytes: usize,
    action: Action,
    done: Done,
}

/// The state shared by the writer and its callers.
pub(crate) struct State {
    queue: VecDeque<Work>,
    queued_bytes: usize,
    /// Callers that wait for space in the queue.
    blocked: usize,
    tickets: u64,
    pub view: View,
    pub failure: Option<LogError>,
    closing: bool,
    /// Whether the active segment is half full, so that the next one should be made.
    spare_wanted: bool,
}

pub(crate) struct Shared {
    pub state: Mutex<State>,
    work: Condvar,
    has_capacity: Condvar,
    spare: Condvar,
}

fn wait<'a>(condition: &Condvar, guard: std::sync::MutexGuard<'a, State>) -> std::sync::MutexGuard<'a, State> {
    condition.wait(guard).unwrap_or_else(PoisonError::into_inner)
}

impl Shared {
    pub fn new(view: View, failure: Option<LogError>) -> Shared {
        let state = State {
            queue: VecDeque::new(),
            queued_bytes: 0,
            blocked: 0,
            tickets: 0,
            view,
            failure,
            closing: false,
            spare_wanted: false,
        };
        Shared { state: Mutex::new(state), work: Condvar::new(), has_capacity: Condvar::new(), spare: Condvar::new() }
    }

    /// Queues an action if `admit` accepts it; `admit` also updates the view. Passes a refusal to `done` at once.
    pub fn submit(&self, action: Action, done: Done, admit: impl FnOnce(&mut State, u64, &Action) -> Result<(), LogError>) {
        let bytes = match &action {
            Action::Append(entries) => entries.iter().map(|(_, payload)| payload.len()).sum(),
            _ => 0,
        };
        let mut state = self.state.locked();
        while state.is_full(bytes) && !state.closing && state.failure.is_none() {
            state.blocked += 1;
            state = wait(&self.has_capacity, state);
            state.blocked -= 1;
        }
        let ticket = state.tickets + 1;
        let admitted = if state.closing { Err(LogError::Closed) } else { admit(&mut state, ticket, &action) };
        match admitted {
            Ok(()) => {
                state.tickets = ticket;
                state.queued_bytes += bytes;
                state.queue.push_back(Work { ticket, bytes, action, done });
                // A writer that woke while the lock is held would go to sleep on it again.
                drop(state);
                self.work.notify_one();
            }
            Err(error) => {
                drop(state);
                done(Err(error));
            }
        }
    }

    /// Asks both threads to end. The writer completes the queued operations first.
    pub fn close(&self) {
        self.state.locked().closing = true;
        self.work.notify_all();
        self.has_capacity.notify_all();
        self.spare.notify_all();
    }

    /// Waits for operations and takes one group. Returns `None` when the queue is empty and closing.
    fn take(&self) -> Option<Vec<Work>> {
        let mut state = self.state.locked();
        while state.queue.is_empty() {
            if state.closing {
                return None;
            }
            state = wait(&self.work, state);
        }
        let group = state.take_group();
        // A notification is a system call even if nobody waits, and this one would delay every flush.
        if state.blocked > 0 {
            self.has_capacity.notify_all();
        }
        Some(group)
    }
}

impl State {
    fn is_full(&self, bytes: usize) -> bool {
        let too_much = self.queued_bytes + bytes > QUEUE_BYTES && !self.queue.is_empty();
        too_much || self.queue.len() >= QUEUE_OPERATIONS
    }

    /// Takes the first operation. If it is a truncation or an append, takes the appends that directly follow it too.
    fn take_group(&mut self) -> Vec<Work> {
        let mut group = Vec::new();
        let mut bytes = 0;
        while let Some(work) = self.queue.front() {
            let joins = match (&work.action, group.last().map(|last: &Work| &last.action)) {
                (_, None) => true,
                (Action::Append(_), Some(Action::Append(_) | Action::Truncate(_))) => bytes + work.bytes <= MAX_BATCH_BYTES / 2,
                _ => false,
            };
            if !joins {
                break;
            }
            bytes += work.bytes;
            self.queued_bytes -= work.bytes;
            group.extend(self.queue.pop_front());
        }
        group
    }
}

/// Marks the log closed when the writer ends for any reason, so that no caller waits for a dead thread.
struct CloseOnDrop(Arc<Shared>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        let mut state = self.0.state.locked();
        state.closing = true;
        let abandoned = std::mem::take(&mut state.queue);
        state.failure.get_or_insert(LogError::Closed);
        drop(state);
        self.0.has_capacity.notify_all();
        self.0.spare.notify_all();
        drop(abandoned);
    }
}

pub(crate) fn run(shared: Arc<Shared>, mut files: LogFiles) {
    let guard = CloseOnDrop(shared);
    let shared = &guard.0;
    while let Some(group) = shared.take() {
        let ticket = group.last().map_or(0, |work| work.ticket);
        let (actions, dones): (Vec<_>, Vec<_>) = group.into_iter().map(|work| (work.action, work.done)).unzip();
        let outcome = perform(&mut files, actions);
        let mut state = shared.state.locked();
        match &outcome {
            Ok(()) => {
                state.view.complete(ticket);
                if files.is_spare_due() {
                    state.spare_wanted = true;
                    shared.spare.notify_one();
                }
            }
            // The operation failed but the log did not, for example when a segment could not be removed.
            Err(_) if files.failure().is_none() => state.view.complete(ticket),
            Err(_) => state.view.fail(),
        }
        state.failure = files.failure();
        let refused = if state.failure.is_some() { std::mem::take(&mut state.queue) } else { VecDeque::new() };
        if let Some(failure) = state.failure.clone() {
            state.queued_bytes = 0;
            drop(state);
            shared.has_capacity.notify_all();
            dones.into_iter().for_each(|done| done(outcome.clone()));
            refused.into_iter().for_each(|work| (work.done)(Err(failure.clone())));
        } else {
            drop(state);
            dones.into_iter().for_each(|done| done(outcome.clone()));
        }
    }
}

fn perform(files: &mut LogFiles, actions: Vec<Action>) -> Result<(), LogError> {
    let mut cut = None;
    let mut entries = Vec::new();
    for action in actions {
        match action {
            Action::Append(more) if entries.is_empty() => entries = more,
            Action::Append(more) => entries.extend(more),
            Action::Truncate(from) => cut = Some(from),
            Action::Purge(upto) => return files.purge(upto),
            Action::DiscardUntrusted => return files.discard_untrusted(),
            Action::ClearFailure => return files.clear_failure(),
        }
    }
    files.write(cut, &entries)?;
    files.sync()
}

/// The loop of the thread that prepares the next segment while the active one fills, so that no append waits for it.
pub(crate) fn run_spares(shared: Arc<Shared>, context: crate::files::SpareContext) {
    let mut state = shared.state.locked();
    loop {
        while !state.spare_wanted && !state.closing {
            state = wait(&shared.spare, state);
        }
        if state.closing {
            return;
        }
        drop(state);
        {
            let mut slot = context.slot.locked();
            if slot.is_none() {
                // If this fails, the writer tries again when it needs the segment, and reports the error then.
                *slot = segment::make_spare(context.disk.as_ref(), &context.dir, context.segment_bytes()).ok();
            }
        }
        state = shared.state.locked();
        state.spare_wanted = false;
    }
}
