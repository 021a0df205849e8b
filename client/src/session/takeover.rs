//! Passes a session to another process (decision 0114). To the cluster that is an ordinary reconnection.
//!
//! The old process pauses its session when every operation is answered, so the next sequence is all that exactly-once needs (law 10). It
//! goes on renewing the lease, and later disconnects without a goodbye. The new process ends the session that it has connected with, and
//! its driver waits for the other one.

use super::driver::Driver;
use super::window::Window;
use super::{OpError, Session};
use farshore_types::zone::ZoneId;
use farshore_types::{EpochId, Locked, LogIndex, Rank, SessionId};
use farshore_wire::v1::hello::Kind;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use tokio::sync::{Notify, oneshot};

/// A session without unanswered operations, and the history that it has seen (law 9).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SessionState {
    id: [u8; 16],
    /// The last sequence that was used.
    sequence: u64,
    epoch: EpochId,
    pub(super) rank: Rank,
    highest_index: u64,
    chain_index: u64,
    chain: Vec<u8>,
    /// Whether a reader has the session of a writer, for its locks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    takes_locks: bool,
    /// The same for each further zone that the session has a stream to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    zones: Vec<(ZoneId, SessionState)>,
}

/// Takes the session with which a driver goes on. If this is dropped, the driver ends.
pub(crate) type Vacancy = oneshot::Sender<SessionState>;

#[derive(Debug, Default)]
enum Order {
    #[default]
    Serve,
    Pause(oneshot::Sender<SessionState>),
    Paused,
    /// The session belongs to another process.
    Detached,
    Vacate(oneshot::Sender<Vacancy>),
}

/// What a takeover asks of the driver.
#[derive(Debug, Default)]
pub(super) struct Orders {
    order: Mutex<Order>,
    pub changed: Notify,
}

impl Orders {
    fn give(&self, new: Order) {
        let mut order = self.order.locked();
        if !matches!(*order, Order::Detached) {
            *order = new;
        }
        self.changed.notify_one();
    }

    /// The orders of a stream that is opened now, beside the one that has these.
    pub fn for_new_stream(&self) -> Orders {
        let order = match *self.order.locked() {
            Order::Serve | Order::Vacate(_) => Order::Serve,
            Order::Pause(_) | Order::Paused | Order::Detached => Order::Paused,
        };
        Orders { order: order.into(), changed: Notify::new() }
    }

    pub fn is_paused(&self) -> bool {
        matches!(*self.order.locked(), Order::Paused | Order::Detached)
    }

    pub fn is_detached(&self) -> bool {
        matches!(*self.order.locked(), Order::Detached)
    }
}

/// What a connected driver does next.
pub(super) enum Step {
    Serve,
    /// Goes on, but leaves new operations in their queue.
    Hold,
    Vacate(oneshot::Sender<Vacancy>),
}

/// The session sends no operations until this is dropped.
pub(crate) struct PausedSession<'a>(&'a Session);

impl PausedSession<'_> {
    /// Disconnects for good, and leaves the session open in the cluster.
    pub async fn detach(self) {
        self.0.router.with_all(|shared| shared.orders.give(Order::Detached));
        self.0.shutdown().await;
    }
}

impl Drop for PausedSession<'_> {
    fn drop(&mut self) {
        self.0.router.with_all(|shared| shared.orders.give(Order::Serve));
    }
}

impl Session {
    /// Waits until the session is connected and all operations are answered, and pauses it then.
    pub(crate) async fn pause(&self) -> Result<(PausedSession<'_>, SessionState), OpError> {
        let (paused, mut states) = (PausedSession(self), Vec::new());
        self.router.with_all(|shared| {
            if shared.zone.0 < self.zone_count() {
                let (sender, state) = oneshot::channel();
                shared.orders.give(Order::Pause(sender));
                states.push((shared.zone, state));
            } else {
                shared.orders.give(Order::Paused);
            }
        });
        let mut zones = Vec::new();
        for (zone, state) in states {
            zones.push((zone, state.await.map_err(|_| OpError::Closed)?));
        }
        let (_, first) = zones.remove(0);
        if zones.iter().any(|(_, state)| state.id != first.id) {
            return Err(OpError::SessionLost);
        }
        Ok((paused, SessionState { zones, ..first }))
    }

    /// Ends the present session, and opens no other. The next generation has begun when this returns.
    pub(crate) async fn vacate(&self, next: &SessionState) -> Result<Vacancy, OpError> {
        let (sender, vacancy) = oneshot::channel();
        self.first().orders.give(Order::Vacate(sender));
        let vacancy = vacancy.await.map_err(|_| OpError::Closed)?;
        for (zone, _) in &next.zones {
            self.router.stream(*zone);
        }
        Ok(vacancy)
    }
}

impl Driver {
    pub(super) fn next_step(&self) -> Step {
        let mut order = self.shared.orders.order.locked();
        let (next, step) = match std::mem::take(&mut *order) {
            Order::Pause(sender)
                if !self.ties.is_held
                    && self.ties.taken.is_empty()
                    && self.ops.is_empty()
                    && self.window.acknowledged() == self.window.last() =>
            {
                // If the caller has given up, its guard resumes the session.
                let _ = sender.send(self.state());
                (Order::Paused, Step::Hold)
            }
            Order::Vacate(sender) => (Order::Serve, Step::Vacate(sender)),
            same @ (Order::Serve | Order::Pause(_)) => (same, Step::Serve),
            same @ (Order::Paused | Order::Detached) => (same, Step::Hold),
        };
        *order = next;
        step
    }

    fn state(&self) -> SessionState {
        SessionState {
            id: self.session.0,
            sequence: self.window.last(),
            epoch: self.epoch,
            rank: self.rank,
            highest_index: self.shared.highest_index(),
            chain_index: self.welcomed_at.0,
            chain: self.welcomed_at.1.to_vec(),
            takes_locks: self.is_registered && self.shared.common.lead.borrow().is_registering,
            zones: Vec::new(),
        }
    }

    /// Forgets the ended session, and waits for that of the other process. Returns `None` if the takeover has failed.
    pub(super) async fn adopt(&mut self, vacated: oneshot::Sender<Vacancy>) -> Option<()> {
        self.next_generation();
        self.fail_unanswered();
        let (vacancy, state) = oneshot::channel();
        vacated.send(vacancy).ok()?;
        let mut state: SessionState = state.await.ok()?;
        self.announce_adoption(BTreeMap::from_iter(std::mem::take(&mut state.zones)));
        self.resume(state);
        Some(())
    }

    pub(super) fn fail_unanswered(&mut self) {
        for abandoned in self.window.abandon() {
            let _ = abandoned.waiter.answer.send(Err(OpError::SessionLost));
        }
    }

    pub(super) fn resume(&mut self, state: SessionState) {
        (self.session, self.opened, self.window) = (SessionId(state.id), true, Window::after(state.sequence));
        self.shared.common.lead.send_if_modified(|lead| state.takes_locks && !std::mem::replace(&mut lead.is_registering, true));
        self.is_registered = state.takes_locks || self.config.kind == Kind::Writer;
        (self.epoch, self.rank) = (state.epoch, self.rank.max(state.rank));
        self.welcomed_at = (state.chain_index, state.chain.into());
        self.shared.highest_index.store(state.highest_index, Ordering::Release);
        self.tell_streams(|streams| streams.adopted(state.rank, LogIndex(state.highest_index)));
    }
}
