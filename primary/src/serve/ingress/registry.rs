//! The leader's memory of its clients: who is connected, which inodes they hold open, and which invalidations wait for them.
//!
//! A new leader starts without this memory, and clients report their part when they reconnect. A client's open inodes are kept
//! when its connection ends, since it may come back ([`DisconnectedClients`]). A slow client never delays the others: its invalidations
//! wait in a bounded set, and past the bound it must drop all its caches.

mod far;
#[cfg(test)]
mod far_tests;
mod opens;
mod promised;
#[cfg(test)]
mod tests;

pub(super) use far::{FarClient, Lead};
pub use opens::OpenInodes;
pub(crate) use promised::Closed;
pub(super) use promised::{Renewal, Suspension};

use super::away::DisconnectedClients;
use super::cache_tracker::CacheTracker;
use super::client::{Client, PendingInvalidations};
use super::traffic::Meter;
use crate::consensus::raft::Observer;
use crate::host::SharedHost;
use farshore_meta::{Applied, Event, Touched};
use farshore_types::{BucketId, Ino, LogIndex, SessionId, SessionInfo};
use farshore_wire::usage::{Activity, Traffic};
use farshore_wire::v1::{self, ServerFrame, hello::Kind, server_frame::Frame};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc};

/// Most sessions with recalled directory leases that are remembered between two rounds. Further sessions are recalled again.
const RECALLED_MAX: usize = 1024;

#[derive(Default)]
struct Inner {
    clients: BTreeMap<SessionId, Client>,
    away: DisconnectedClients,
    cache_tracker: CacheTracker,
    /// Whether something was unlinked or closed since the last search for unlinked inodes.
    orphan_hint: bool,
    /// Sessions whose leases on directories others have recalled, or whose locks others have asked for.
    recalled: BTreeSet<SessionId>,
    connections: u64,
    rewound: bool,
    stopped: Option<String>,
    far: far::Far,
    promised: promised::Promised,
    meter: Meter,
}

impl Inner {
    fn connected(&mut self, session: SessionId, connection: u64) -> Option<&mut Client> {
        self.clients.get_mut(&session).filter(|client| client.connection == connection)
    }

    /// Adds an inode to one of the client's sets, and pins it so that the client gets its invalidations. Returns whether the set
    /// did not have it.
    fn keep(&mut self, session: SessionId, ino: Ino, kept: impl FnOnce(&mut Client) -> &mut BTreeSet<Ino>) -> bool {
        let Some(client) = self.clients.get_mut(&session) else { return false };
        let added = kept(client).insert(ino);
        self.cache_tracker.pin(session, ino);
        added
    }

    /// Records that the client has closed the inode. Returns whether it was open.
    fn close_inode(&mut self, session: SessionId, ino: Ino) -> bool {
        let Some(client) = self.clients.get_mut(&session) else { return false };
        client.reported.remove(&ino);
        let was_open = client.opens.remove(&ino);
        if was_open && !client.made.contains(&ino) {
            self.cache_tracker.unpin(session, ino);
        }
        was_open
    }

    /// Queues invalidations for the clients that may have cached what an entry changed.
    fn queue_invalidations(&mut self, applied: &Applied, now_us: u64) {
        let Inner { clients, cache_tracker, .. } = self;
        // A follower has no clients. A client that connects later reads a state that includes this entry.
        if clients.is_empty() {
            cache_tracker.skips_to(applied.index);
            return;
        }
        let (mut last, mut watchers) = (None, Vec::new());
        for (by, touched) in &applied.changes.touched {
            // Consecutive changes are mostly in one directory, so its clients are looked up once.
            let of = Some((*by, touched.ino()));
            if std::mem::replace(&mut last, of) != of {
                let here = by.filter(|by| clients.contains_key(by));
                cache_tracker.changed(applied.index, here, touched.ino(), now_us);
                cache_tracker.watchers(touched.ino(), &mut watchers);
            }
            // A client never receives its own invalidation (law 29).
            for session in watchers.iter().filter(|session| Some(**session) != *by) {
                if let Some(client) = clients.get_mut(session) {
                    // A confined client that gets all invalidations would learn names outside its subdirectory, so it gets a reset
                    // instead.
                    client.pending.reset |= client.is_confined && cache_tracker.gets_all(*session);
                    client.touched(touched.clone(), applied.index);
                }
            }
        }
        for event in &applied.changes.events {
            match event {
                Event::Recalled { holder, directory } => {
                    if self.recalled.len() < RECALLED_MAX {
                        self.recalled.insert(*holder);
                    }
                    if let Some(client) = self.clients.get_mut(holder) {
                        client.touched(Touched::Inode(*directory), applied.index);
                    }
                }
                Event::LockContended { holder } if self.recalled.len() < RECALLED_MAX => {
                    self.recalled.insert(*holder);
                }
                Event::LockReady { waiter, ino } => {
                    if let Some(client) = self.clients.get_mut(waiter) {
                        client.touched(Touched::Locks(*ino), applied.index);
                    }
                }
                Event::Orphaned(ino) => self.unpin_unlinked(*ino),
                Event::Departed(ino) => self.departed(*ino),
                _ => {}
            }
        }
    }

    /// Unpins a directory that has lost its last name for the clients that created it. No entry can be created in such a directory, so
    /// these clients need no further invalidations for it.
    fn unpin_unlinked(&mut self, ino: Ino) {
        for session in self.cache_tracker.pinned_by(ino) {
            if let Some(client) = self.clients.get_mut(&session)
                && client.made.remove(&ino)
                && !client.opens.contains(&ino)
            {
                self.cache_tracker.unpin(session, ino);
            }
        }
    }

    fn forget_absent(&mut self) {
        self.away = DisconnectedClients::default();
        self.promised.grantor.give_up(|_| true);
    }

    /// Stops tracking a client that has disconnected or connected again.
    fn left(&mut self, session: SessionId, client: &Client) {
        self.cache_tracker.left(session, client.opens.union(&client.made));
        self.promised.grantor.closed(client.connection);
    }
}

/// The registry of one node.
pub struct ClientRegistry {
    host: SharedHost,
    inner: Mutex<Inner>,
    /// Wakes tasks that wait for the state to change.
    pub changed: Notify,
    /// Wakes the dispatcher, because there may be new work.
    pub work: Notify,
    /// Wakes all tasks that wait for marks, recalls or urgent entries.
    pub(crate) far_news: Notify,
    /// Wakes the ticker.
    pub(crate) needs_ticks: Notify,
}

impl ClientRegistry {
    pub fn new(host: SharedHost) -> Self {
        let [changed, work, far_news, needs_ticks] = std::array::from_fn(|_| Notify::new());
        ClientRegistry { host, inner: Mutex::default(), changed, work, far_news, needs_ticks }
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("no one panics while holding the client registry")
    }

    /// Registers a client and closes an older connection of the same session. Returns the connection's number, and what wakes its
    /// task.
    pub fn connect(
        &self,
        session: SessionId,
        kind: Kind,
        info: SessionInfo,
        region: String,
        (opens, machine): (&[u64], u32),
        out: mpsc::Sender<ServerFrame>,
    ) -> (u64, Arc<Notify>) {
        let wake = Arc::new(Notify::new());
        let mut inner = self.inner();
        inner.connections += 1;
        let connection = inner.connections;
        let client = Client {
            kind,
            info,
            region,
            program: Default::default(),
            token: None,
            activity: Default::default(),
            out,
            host: self.host.clone(),
            wake: wake.clone(),
            heard_us: self.host.boot_us(),
            opens: BTreeSet::new(),
            last_query: 0,
            reported: BTreeMap::new(),
            made: BTreeSet::new(),
            pending: PendingInvalidations::default(),
            closed: false,
            is_confined: false,
            connection,
            machine,
            route: Default::default(),
            far: FarClient::default(),
        };
        inner.away.remove(session);
        if let Some(older) = inner.clients.insert(session, client) {
            older.wake.notify_one();
            inner.left(session, &older);
        }
        for &ino in opens {
            inner.keep(session, Ino(ino), |client| &mut client.opens);
        }
        (connection, wake)
    }

    /// Changes what is known about a connected client.
    pub(super) fn amend(&self, session: SessionId, change: impl FnOnce(&mut Client)) {
        self.inner().clients.get_mut(&session).map(change);
    }

    /// Counts a client's requests, and notes the highest id of the queries among them, or 0.
    pub(super) fn count(&self, session: SessionId, more: Activity, last_query: u64) {
        let mut inner = self.inner();
        inner.meter.count(self.host.boot_us(), more);
        if let Some(client) = inner.clients.get_mut(&session) {
            client.activity.count(more);
            client.last_query = client.last_query.max(last_query);
        }
    }

    pub fn traffic(&self) -> Traffic {
        self.inner().meter.rates(self.host.boot_us())
    }

    /// Removes a connection that has ended. The session may reconnect, and holds its inodes open until then.
    pub fn disconnect(&self, session: SessionId, connection: u64) {
        let mut inner = self.inner();
        if inner.clients.get(&session).is_some_and(|client| client.connection == connection)
            && let Some(client) = inner.clients.remove(&session)
        {
            inner.left(session, &client);
            inner.away.add(session, client);
        }
    }

    /// Whether this connection is still the session's.
    pub fn is_current(&self, session: SessionId, connection: u64) -> bool {
        let inner = self.inner();
        inner.clients.get(&session).is_some_and(|client| client.connection == connection && !client.closed)
    }

    /// Records that the client has sent a frame.
    pub fn heard(&self, session: SessionId) {
        let now = self.host.boot_us();
        if let Some(client) = self.inner().clients.get_mut(&session) {
            client.heard_us = now;
        }
    }

    /// When the session last sent a frame to this leader, in microseconds on the boot clock.
    pub fn last_heard(&self, session: SessionId) -> Option<u64> {
        let inner = self.inner();
        inner.clients.get(&session).map(|client| client.heard_us).or_else(|| inner.away.last_heard(session))
    }

    /// The bucket that a connected client writes to; `None` for a reader.
    pub fn bucket_of(&self, session: SessionId) -> Option<BucketId> {
        self.inner().clients.get(&session)?.info.bucket
    }

    /// Sends a frame; a client that does not read is disconnected.
    pub fn send(&self, session: SessionId, frame: Frame) {
        if let Some(client) = self.inner().clients.get_mut(&session) {
            client.send(frame);
        }
    }

    /// Tells a client that it is refused, and ends its connection. Forgets what it holds open, since it may go on elsewhere. A reader that
    /// is to try again counts as away, because no session in the state makes the purge wait for it.
    pub fn refuse(&self, session: SessionId, refused: v1::Refused) {
        let mut inner = self.inner();
        if let Some(mut client) = inner.clients.remove(&session) {
            let tries_again = matches!(refused.kind(), v1::refused::Kind::NotLeader | v1::refused::Kind::NotReady);
            client.push(Frame::Refused(refused));
            client.wake.notify_one();
            inner.left(session, &client);
            if tries_again && client.kind == Kind::Reader {
                inner.away.add(session, client);
            }
        }
    }

    /// Refuses all clients and forgets those that are away, because this node no longer leads.
    pub fn refuse_all(&self, refused: &v1::Refused) {
        let sessions: Vec<SessionId> = self.inner().clients.keys().copied().collect();
        sessions.into_iter().for_each(|session| self.refuse(session, refused.clone()));
        self.inner().forget_absent();
    }

    /// Records that the session holds the inode open. Returns whether it did not before.
    pub fn open(&self, session: SessionId, ino: Ino) -> bool {
        self.inner().keep(session, ino, |client| &mut client.opens)
    }

    /// The session's present connection.
    pub fn connection(&self, session: SessionId) -> Option<u64> {
        self.inner().clients.get(&session).map(|client| client.connection)
    }

    /// Records that the session will cache these inodes from a read that has not started. It gets invalidations for all changes
    /// from now on.
    pub fn record_reading(&self, asked: impl IntoIterator<Item = (SessionId, Ino)>) {
        let now = self.host.boot_us();
        let mut inner = self.inner();
        for (session, ino) in asked {
            inner.cache_tracker.record_cached(session, [ino], LogIndex(u64::MAX), now);
        }
    }

    /// Records that the session will cache these inodes as they were at `index`. Queues invalidations for those that have changed
    /// since.
    pub fn record_cached(&self, session: SessionId, inos: impl IntoIterator<Item = Ino>, index: LogIndex) {
        let now = self.host.boot_us();
        let mut guard = self.inner();
        let inner = &mut *guard;
        let missed = inner.cache_tracker.record_cached(session, inos, index, now);
        if let Some(client) = inner.clients.get_mut(&session) {
            missed.into_iter().for_each(|ino| client.touched(Touched::Inode(ino), index));
        }
    }

    /// Records that the session has created `directory` in `parent`. The client caches all names in the new directory, and the
    /// directory's entry in `parent`.
    pub fn record_mkdir(&self, session: SessionId, directory: Ino, parent: Ino) {
        let mut inner = self.inner();
        if inner.cache_tracker.tracks_everything(session) {
            return;
        }
        for ino in [directory, parent] {
            inner.keep(session, ino, |client| &mut client.made);
        }
    }

    /// Recalls a journal's lease on an inode, for a query that waits.
    pub(super) fn recall(&self, holder: SessionId, ino: Ino, index: LogIndex) {
        self.needs_end_of(holder);
        if let Some(client) = self.inner().clients.get_mut(&holder) {
            client.touched(Touched::Inode(ino), index);
        }
    }

    /// Records that somebody needs what a session holds, so that it expires if it has been silent for a lease (law 11).
    pub fn needs_end_of(&self, session: SessionId) {
        let mut inner = self.inner();
        if inner.recalled.len() < RECALLED_MAX {
            inner.recalled.insert(session);
        }
    }

    /// The sessions whose leases on directories were recalled, or whose locks were in the way, since the last call.
    pub fn take_recalled(&self) -> BTreeSet<SessionId> {
        std::mem::take(&mut self.inner().recalled)
    }

    /// Whether something was unlinked or closed since the last call.
    pub fn take_orphan_hint(&self) -> bool {
        std::mem::take(&mut self.inner().orphan_hint)
    }

    /// Whether the shared state was rewound or replaced since the last call.
    pub fn take_rewound(&self) -> bool {
        std::mem::take(&mut self.inner().rewound)
    }

    /// Sends a client its pending invalidations, if there are any.
    pub fn send_invalidations(&self, session: SessionId) {
        if let Some(client) = self.inner().clients.get_mut(&session)
            && let Some(message) = client.take_invalidations()
        {
            client.push(Frame::Invalidations(message));
        }
    }

    /// Visits all connected clients, for status views.
    pub fn each(&self, mut visit: impl FnMut(SessionId, &Client)) {
        self.inner().clients.iter().for_each(|(&session, client)| visit(session, client));
    }

    /// Ends all connections, because the node was asked to stop.
    pub fn stop(&self) {
        self.stopped("the node was asked to stop");
    }

    /// Why the node cannot go on, if it cannot.
    pub fn stop_reason(&self) -> Option<String> {
        self.inner().stopped.clone()
    }
}

impl Observer for ClientRegistry {
    fn has_stopped(&self) -> bool {
        self.stop_reason().is_some()
    }

    /// Names the new leader to the clients, so that they need not search for it.
    fn handed_over(&self, leader: Option<String>) {
        self.refuse_all(&super::not_leader(leader));
    }

    fn committing(&self, applied: &[Applied]) {
        self.inner().promised.committing(applied);
    }

    fn applied(&self, applied: &Applied) {
        let mut inner = self.inner();
        let changes = &applied.changes;
        for event in &changes.events {
            match event {
                Event::Orphaned(_) => inner.orphan_hint = true,
                // Each client's task checks its token when it wakes.
                Event::TokenRevoked => inner.clients.values().for_each(|client| client.wake.notify_one()),
                // Workers stay: they copy what the target still lacks.
                Event::Frozen => inner.clients.values_mut().filter(|client| client.kind == Kind::Writer).for_each(|writer| {
                    writer.closed = true;
                    writer.wake.notify_one();
                }),
                Event::SessionEnded(session) => {
                    inner.away.remove(*session);
                    inner.promised.grantor.give_up(|of| of == *session);
                    inner.orphan_hint = true;
                }
                _ => {}
            }
        }
        inner.rewound |= changes.rewound.is_some();
        let reset = changes.rewound.is_some() || changes.events.iter().any(|event| matches!(event, Event::Lineage(_)));
        if reset {
            // Forgets the open files of absent clients, which may have used another cluster since.
            inner.forget_absent();
            inner.cache_tracker.skips_to(applied.index);
            for client in inner.clients.values_mut() {
                client.pending.index = applied.index;
                client.pending.reset = true;
                // A client needs a new handshake when the history has changed (law 9).
                client.closed = true;
                client.wake.notify_one();
            }
        }
        let now = self.host.boot_us();
        inner.recall_promises(applied, now);
        inner.queue_invalidations(applied, now);
        let is_promised = inner.applied_far(applied, reset, now);
        inner.send_early_answers();
        drop(inner);
        if is_promised {
            self.far_news.notify_waiters();
        }
        self.changed.notify_waiters();
        // Changed names, which are far more frequent than changed blocks, are no work for the dispatcher.
        if reset || !changes.added.is_empty() || !changes.dropped.is_empty() {
            self.work.notify_one();
        }
    }

    fn local_changed(&self) {
        self.changed.notify_waiters();
        self.work.notify_one();
    }

    fn stopped(&self, why: &str) {
        let mut inner = self.inner();
        inner.stopped.get_or_insert_with(|| why.to_owned());
        for client in inner.clients.values_mut() {
            client.closed = true;
            client.wake.notify_one();
        }
        drop(inner);
        self.changed.notify_waiters();
    }
}
