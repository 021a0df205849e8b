//! The registry's part for far mounts (law 34): the promises of this leader, the replies that wait for a recall, and the positions that
//! reading streams are told.
//!
//! A reply is judged when it is sent, by the route of the connection that gets it. A reply that waits is dropped with its connection, and
//! the client repeats its request.

use super::{ClientRegistry, Inner};
use crate::consensus::raft::types::Vote;
use crate::plant::{self, PromiseFault};
use crate::serve::ingress::client::Client;
use crate::serve::ingress::route::Route;
use crate::serve::promises::{FeedId, Grantor, Holder};
use crate::telemetry;
use farshore_meta::{Applied, MAX_UNACKNOWLEDGED, Touched};
use farshore_types::{ClusterId, Ino, LocalTime, LogIndex, SessionId};
use farshore_wire::v1::{self, server_frame::Frame};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Most replies that wait for one connection, repeats included. At the bound the connection ends (law 27).
const WITHHELD_MAX: usize = 8 * MAX_UNACKNOWLEDGED as usize;
/// Most inodes whose invalidation is repeated after replies that waited. Past it the client drops all its caches.
const OVERTAKING_MAX: usize = 8192;
/// For so long after its last reply a writing stream hears that the leader is alive, in microseconds. A client that has heard nothing does
/// not rely on its leases, so its next change is a request, and gets a reply.
const ALIVE_US: u64 = 30_000_000;

/// A reply that waits for a mirror, or else for a client.
struct Withheld {
    reply: v1::Reply,
    mirror: Option<ClusterId>,
    since_us: LocalTime,
}

/// What the registry keeps for one connection.
#[derive(Default)]
pub(in crate::serve::ingress) struct FarClient {
    withheld: VecDeque<Withheld>,
    /// Inodes whose invalidation has overtaken a withheld reply. It may be the recall of a lease that the reply grants, so it is repeated.
    overtaking: BTreeSet<Ino>,
    alive_until: LocalTime,
    /// For a reading stream: the last entry whose invalidations are queued, the last one that the client was told, and the one it awaits.
    applied: LogIndex,
    told: LogIndex,
    awaited: LogIndex,
}

impl FarClient {
    /// Records an invalidation that is queued for the client.
    pub fn touched(&mut self, touched: &Touched) {
        if let Touched::Inode(ino) = touched
            && !self.withheld.is_empty()
            && self.overtaking.len() <= OVERTAKING_MAX
        {
            self.overtaking.insert(*ino);
        }
    }

    fn awaits_position(&self) -> bool {
        self.told < self.awaited.min(self.applied)
    }
}

/// The span in which a leader knows all promises that it or its predecessors may have given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::serve::ingress) struct Lead {
    pub vote: Vote,
    /// Whether an entry of this vote is applied, so that the state has the sessions of all earlier leaders.
    pub is_caught_up: bool,
}

/// What the registry keeps for all far mounts.
#[derive(Default)]
pub(super) struct Far {
    grantor: Grantor,
    holder: Holder,
    /// The sessions with a route or a withheld reply, and some that had one until the last tick.
    sessions: BTreeSet<SessionId>,
    /// The names of the mirrors' regions, for metrics.
    regions: BTreeMap<ClusterId, String>,
    /// The volume's name, for metrics.
    volume: String,
    /// How often this node has applied the start of an epoch or a rewind, and the lead and the count of its last grace period.
    epochs: u64,
    graced: Option<(Lead, u64)>,
}

impl Inner {
    /// Records an entry, after its invalidations are queued. Returns whether the tasks between the clusters have work.
    pub(super) fn applied_far(&mut self, applied: &Applied, is_new_epoch: bool, now: LocalTime) -> bool {
        let Inner { clients, far, .. } = self;
        if is_new_epoch {
            far.epochs += 1;
            far.grantor.new_epoch();
            far.holder.new_epoch();
        }
        for session in &far.sessions {
            if let Some(client) = clients.get_mut(session).filter(|client| client.route == Route::Reading) {
                client.far.applied = client.far.applied.max(applied.index);
                if client.far.awaits_position() {
                    client.wake.notify_one();
                }
            }
        }
        let reads_at = |session: SessionId| clients.get(&session).and_then(|client| client.route.reads_at());
        far.grantor.applied(applied.index, &applied.changes, reads_at, now)
    }

    /// Sends the withheld replies that no longer wait.
    pub(super) fn release(&mut self, now: LocalTime) {
        let Inner { clients, far: Far { grantor, sessions, regions, volume, .. }, promised, .. } = self;
        for session in sessions.iter() {
            let Some(client) = clients.get_mut(session) else { continue };
            let reads_at = client.route.reads_at();
            let is_free = |held: &&Withheld| {
                let index = LogIndex(held.reply.log_index);
                grantor.blocker(*session, reads_at, index).is_none() && !promised.grantor.holds(*session, index)
            };
            let count = client.far.withheld.iter().take_while(is_free).count();
            let Some(first) = client.far.withheld.front().filter(|_| count > 0) else { continue };
            match first.mirror.and_then(|mirror| regions.get(&mirror)) {
                Some(region) => telemetry::waited_for_promise(volume, region, now.saturating_sub(first.since_us)),
                None => telemetry::waited_for_recall(volume, now.saturating_sub(first.since_us)),
            }
            let index = LogIndex(first.reply.log_index);
            let replies = client.far.withheld.drain(..count).map(|held| held.reply).collect();
            client.send(Frame::Replies(v1::Replies { replies }));
            let overtaking = std::mem::take(&mut client.far.overtaking);
            client.pending.reset |= overtaking.len() > OVERTAKING_MAX;
            overtaking.into_iter().for_each(|ino| client.touched(Touched::Inode(ino), index));
        }
    }
}

fn send_position(client: &mut Client, holder: &Holder, now: LocalTime) {
    let applied = client.far.applied;
    let age_ms = holder.age_us(applied, now).map(|us| u32::try_from(us.div_ceil(1000)).unwrap_or(u32::MAX));
    client.far.told = applied;
    client.send(Frame::Position(v1::Position { applied: applied.0, age_ms }));
}

/// The primary's side.
impl ClientRegistry {
    /// Uses the grantor, with the present time.
    pub(crate) fn grantor<T>(&self, work: impl FnOnce(&mut Grantor, LocalTime) -> T) -> T {
        let mut inner = self.inner();
        work(&mut inner.far.grantor, self.host.boot_us())
    }

    /// Names the volume with which the metrics of far mounts are labelled.
    pub(crate) fn label_metrics(&self, volume: &str) {
        self.inner().far.volume = volume.to_owned();
    }

    /// Registers a stream of the changelog.
    pub(crate) fn open_feed(&self, cluster: ClusterId, region: &str) -> FeedId {
        let mut inner = self.inner();
        inner.far.regions.insert(cluster, region.to_owned());
        inner.far.grantor.open(cluster)
    }

    /// Records a mirror's report, and sends the replies that waited for it.
    pub(crate) fn reached(&self, feed: FeedId, reached: v1::Reached) {
        let (mut inner, now) = (self.inner(), self.host.boot_us());
        inner.far.grantor.reached(feed, reached, now);
        inner.release(now);
    }

    /// `None` if this lead has had its grace period in the present epoch. Otherwise the argument for [`Self::begin_grace`], and whether
    /// only the epoch is new.
    pub(in crate::serve::ingress) fn lacks_grace(&self, lead: Lead) -> Option<(u64, bool)> {
        let inner = self.inner();
        let Far { epochs, graced, .. } = inner.far;
        (graced != Some((lead, epochs))).then(|| (epochs, lead.is_caught_up && graced.is_some_and(|(last, _)| last == lead)))
    }

    /// Makes replies wait for these mirrors, each with the name of its region.
    pub(in crate::serve::ingress) fn begin_grace(&self, lead: Lead, epochs: u64, mirrors: Vec<(ClusterId, String)>) {
        let mut inner = self.inner();
        inner.far.graced = Some((lead, epochs));
        for (cluster, region) in mirrors {
            inner.far.grantor.begin_grace(cluster, self.host.boot_us());
            inner.far.regions.insert(cluster, region);
            self.needs_ticks.notify_one();
        }
    }

    /// Sends the replies of one entry to a session, or withholds them while a promise is in their way. With `connection` they are
    /// valid on that connection only. Never waits, so the entry's place in the batcher is free at once.
    pub(in crate::serve::ingress) fn send_replies(
        &self,
        session: SessionId,
        connection: Option<u64>,
        index: LogIndex,
        replies: Vec<v1::Reply>,
    ) {
        let mut inner = self.inner();
        let Inner { clients, far, promised, .. } = &mut *inner;
        let Some(client) = clients.get_mut(&session).filter(|client| connection.is_none_or(|on| on == client.connection)) else {
            return;
        };
        let reads_at = client.route.reads_at();
        let blocker = far.grantor.blocker(session, reads_at, index);
        if let Some(cluster) = reads_at {
            client.far.alive_until = self.host.boot_us() + ALIVE_US;
            far.grantor.hurry(cluster, index);
        }
        match blocker {
            None if !promised.grantor.holds(session, index) => client.send(Frame::Replies(v1::Replies { replies })),
            _ if client.far.withheld.len() + replies.len() > WITHHELD_MAX => {
                client.closed = true;
                client.wake.notify_one();
            }
            mirror => {
                let since_us = self.host.boot_us();
                client.far.withheld.extend(replies.into_iter().map(|reply| Withheld { reply, mirror, since_us }));
                far.sessions.insert(session);
                self.needs_ticks.notify_one();
            }
        }
        drop(inner);
        if blocker.or(reads_at).is_some() {
            self.far_news.notify_waiters();
        }
    }

    /// The writing streams that are to hear that the leader is alive.
    pub(in crate::serve::ingress) fn active_writers(&self) -> Vec<SessionId> {
        let (inner, now) = (self.inner(), self.host.boot_us());
        let is_active = |session: &SessionId| inner.clients.get(session).is_some_and(|client| now < client.far.alive_until);
        inner.far.sessions.iter().copied().filter(is_active).collect()
    }
}

/// Both sides.
impl ClientRegistry {
    /// Sets the route of a connection that has got its welcome.
    pub(in crate::serve::ingress) fn set_route(&self, session: SessionId, connection: u64, route: Route) {
        let mut inner = self.inner();
        let Inner { clients, far, .. } = &mut *inner;
        if plant::has(PromiseFault::RepeatNotHeld) {
            far.grantor.drop_holds(session);
        }
        if let Some(client) = clients.get_mut(&session).filter(|client| client.connection == connection && route != Route::Direct)
        {
            client.route = route;
            far.sessions.insert(session);
            self.needs_ticks.notify_one();
            self.far_news.notify_waiters();
        }
    }

    /// Lets promises expire, and sends the replies that waited for them. Returns whether further ticks are needed.
    pub(in crate::serve::ingress) fn tick(&self) -> bool {
        let (mut inner, now) = (self.inner(), self.host.boot_us());
        inner.far.grantor.tick(now);
        inner.promised.grantor.tick(now);
        inner.release(now);
        let Inner { clients, far, .. } = &mut *inner;
        let is_far = |client: &Client| client.route != Route::Direct || !client.far.withheld.is_empty();
        far.sessions.retain(|session| clients.get(session).is_some_and(is_far));
        let needs_more = !far.sessions.is_empty() || !far.grantor.is_idle();
        drop(inner);
        // Old promises may have been recalled.
        self.far_news.notify_waiters();
        needs_more
    }
}

/// The mirror's side.
impl ClientRegistry {
    /// Uses the holder, with the present time.
    pub(crate) fn holder<T>(&self, work: impl FnOnce(&mut Holder, LocalTime) -> T) -> T {
        let mut inner = self.inner();
        work(&mut inner.far.holder, self.host.boot_us())
    }

    /// Whether a far mount reads at this node.
    pub fn has_reading_streams(&self) -> bool {
        let inner = self.inner();
        inner.far.sessions.iter().any(|session| inner.clients.get(session).is_some_and(|client| client.route == Route::Reading))
    }

    /// Tells a new reading stream its first position. `applied` was read after its route was set.
    pub(in crate::serve::ingress) fn send_first_position(&self, session: SessionId, applied: LogIndex) {
        let mut inner = self.inner();
        let Inner { clients, far, .. } = &mut *inner;
        if let Some(client) = clients.get_mut(&session).filter(|client| client.route == Route::Reading) {
            client.far.applied = client.far.applied.max(applied);
            send_position(client, &far.holder, self.host.boot_us());
        }
    }

    /// Records that a reading stream awaits this entry too, and tells it its position if it has come closer.
    pub(in crate::serve::ingress) fn await_index(&self, session: SessionId, index: LogIndex) {
        let mut inner = self.inner();
        let Inner { clients, far, .. } = &mut *inner;
        let Some(client) = clients.get_mut(&session).filter(|client| client.route == Route::Reading) else { return };
        client.far.awaited = client.far.awaited.max(index);
        if client.far.awaits_position() {
            send_position(client, &far.holder, self.host.boot_us());
        }
    }

    /// Tells all reading streams their positions, except those that are about to get their first one.
    pub(in crate::serve::ingress) fn send_positions(&self) {
        let mut inner = self.inner();
        let Inner { clients, far, .. } = &mut *inner;
        for session in &far.sessions {
            if let Some(client) = clients.get_mut(session).filter(|client| client.far.told > LogIndex(0)) {
                send_position(client, &far.holder, self.host.boot_us());
            }
        }
    }
}
