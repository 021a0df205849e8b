//! Decides where a client in a mirror's region reads, and when it hands on the answer to a change (decision 0116). Pure.
//!
//! Such a client has one session and two streams. The *writing* stream leads to the primary, and carries all changes. The *reading*
//! stream leads to the cluster of the client's region. One of the two is the [`Source`], which answers queries.
//!
//! - The answer to a change is held until the region has applied the change, so every client of the region sees it afterwards.
//! - The region answers only in the history of the writing stream, and only from the highest index that the client has seen (law 9).
//! - A region that is late or silent is left for the primary, and used again when it has caught up.
//! - A stream becomes the source with a new connection. Its hello lists all open inodes, and its welcome drops all caches.
//! - While the region is the primary, the writing stream is the only one.
//!
//! The caller reports events, and calls [`Streams::tick`] every [`TICK`]. After each call it does what these methods say:
//!
//! | method | the caller |
//! |---|---|
//! | [`Streams::is_writing_outdated`] | ends the writing connection, and connects with [`Streams::writing_hello`] |
//! | [`Streams::reading_hello`] | keeps a reading connection that began with this hello, or none |
//! | [`Streams::awaited`] | asks the region to report its position after each entry, until it has this index |
//! | [`Streams::take_released`] | hands these answers on |
//! | [`Streams::route`] | sends a query there, or lets it wait; it repeats a query whose route has changed or whose answer was rejected |
//!
//! All times are microseconds on the client's boot clock.

mod source;
#[cfg(test)]
mod tests;
mod values;

pub use values::{Consistency, Fault, QueryClass, Question, ReadingHello, Route, Source, WritingHello, WritingWelcome};

use farshore_types::{ClusterId, LogIndex, Rank, SessionId};
use std::collections::VecDeque;
use std::time::Duration;

/// Interval between calls of [`Streams::tick`].
pub const TICK: Duration = Duration::from_millis(100);
/// The region answers only while its state is proven to be at most this old. With [`Consistency::Region`], its last message may be this old.
pub const REGION_AGE_MAX: Duration = Duration::from_millis(500);
/// How long a change or a query waits for the region, before the client turns to the primary.
pub const REGION_PATIENCE: Duration = Duration::from_secs(1);
/// How long the client then waits for the primary, before it reads its open files at the late region again.
pub const PRIMARY_PATIENCE: Duration = Duration::from_secs(2);
/// How long a region that was late must be up to date, before the client returns to it.
pub const RETURN_AFTER: Duration = Duration::from_secs(10);
/// Most answers that are held. Beyond it the client turns to the primary, which answers again.
const HELD_MAX: usize = 8192;

/// Whether the time since `since_us` is at least `span`.
fn has_passed(span: Duration, since_us: u64, now_us: u64) -> bool {
    Duration::from_micros(now_us.saturating_sub(since_us)) >= span
}

/// The connection of the writing stream.
#[derive(Clone, Copy, Debug)]
struct Writing {
    rank: Rank,
    /// The source that its hello has named.
    declared: Source,
}

/// The connection of the reading stream.
#[derive(Clone, Copy, Debug)]
struct Reading {
    rank: Rank,
    applied: LogIndex,
    /// When the last position arrived, and how old the region's state was proven to be then.
    position: Option<(u64, Option<Duration>)>,
}

/// The answer to a change that the region does not have yet.
#[derive(Debug)]
struct Held<T> {
    index: LogIndex,
    since_us: u64,
    reply: T,
}

/// The state of one session's two streams. `T` is the answer to a change.
#[derive(Debug)]
pub struct Streams<T> {
    /// The cluster of the client's region.
    home: ClusterId,
    consistency: Consistency,
    session: SessionId,
    /// The primary's cluster, as last heard.
    primary: ClusterId,
    /// Mirrors serve no reading streams of a volume with several zones.
    has_zones: bool,
    source: Source,
    /// When the client gave up the region. The region stays the source until the primary has welcomed a new connection.
    left_us: Option<u64>,
    /// Since when the region, as the source, has been unable to answer.
    late_us: Option<u64>,
    /// Since when the region has been up to date, while the primary is the source.
    level_us: Option<u64>,
    /// Whether the primary is the source because the region was late.
    was_late: bool,
    /// The epoch to which `seen` belongs; `None` before the first welcome, and after the client has left a history.
    history: Option<Rank>,
    /// The highest rank that the client knows of.
    newest: Rank,
    /// Whether the client has never been in a history. With [`Consistency::Region`] it may then begin in the region's.
    is_new: bool,
    /// Whether the primary has denied the client's token since its last welcome.
    is_denied: bool,
    /// The highest index in an answer that was handed on.
    seen: LogIndex,
    /// The highest index in any answer to a change, whether it was handed on or not.
    changed: LogIndex,
    writing: Option<Writing>,
    reading: Option<Reading>,
    /// Counts the reasons for a new reading connection.
    reading_serial: u64,
    held: VecDeque<Held<T>>,
    fault: Option<Fault>,
}

/// The session, and what the client has seen.
impl<T> Streams<T> {
    /// The streams of a new session in the region of `home`. The client has last heard of the epoch of `rank`.
    pub fn new(session: SessionId, home: ClusterId, consistency: Consistency, rank: Rank) -> Self {
        let mut streams = Streams {
            home,
            consistency,
            session,
            primary: rank.epoch.cluster,
            has_zones: false,
            source: Source::Primary,
            left_us: None,
            late_us: None,
            level_us: None,
            was_late: false,
            history: None,
            newest: rank,
            is_new: true,
            is_denied: false,
            seen: LogIndex(0),
            changed: LogIndex(0),
            writing: None,
            reading: None,
            reading_serial: 0,
            held: VecDeque::new(),
            fault: None,
        };
        if streams.has_two() {
            streams.source = Source::Region;
        }
        streams
    }

    /// Breaks one rule from now on, for the tests that must find it.
    #[cfg(any(test, feature = "planted-faults"))]
    pub fn plant(&mut self, fault: Fault) {
        self.fault = Some(fault);
    }

    /// It takes debug assertions too, because a release that is built together with the simulator gets the simulator's features.
    fn has_fault(&self, fault: Fault) -> bool {
        cfg!(any(test, debug_assertions)) && self.fault == Some(fault)
    }

    pub fn consistency(&self) -> Consistency {
        self.consistency
    }

    pub fn set_consistency(&mut self, consistency: Consistency) {
        self.consistency = consistency;
    }

    /// The highest index that the client's programs may have seen.
    pub fn seen(&self) -> LogIndex {
        self.seen
    }

    /// The volume has so many zones. If that changes the source, the caller must begin a new writing connection.
    pub(super) fn zones_counted(&mut self, count: u16) {
        self.has_zones = count > 1;
        if self.has_zones {
            self.turn_to_primary();
        }
    }

    /// The primary's history lacks something that the client has seen. The region may still have the lost history, so it answers nothing
    /// until the primary has welcomed the client.
    pub fn history_left(&mut self) {
        self.writing_lost();
        (self.history, self.seen, self.changed) = (None, LogIndex(0), LogIndex(0));
        self.is_new = false;
    }

    /// The primary has denied the client's token. Queries go there until its next welcome, so that they fail instead of waiting.
    pub fn denied(&mut self) {
        self.is_denied = true;
        self.turn_to_primary();
    }

    /// The client goes on with the session of another process, which has seen the index `seen` in the epoch of `rank`.
    pub fn adopted(&mut self, rank: Rank, seen: LogIndex) {
        self.seen = if self.history == Some(rank) { self.seen.max(seen) } else { seen };
        (self.history, self.newest, self.is_new) = (Some(rank), self.newest.max(rank), false);
    }

    /// Whether the client has a use for a reading stream. A session has one stream to a cluster, since a newer one ends the older.
    fn has_two(&self) -> bool {
        self.primary != self.home && !self.has_zones
    }
}

/// The writing stream.
impl<T> Streams<T> {
    pub fn writing_hello(&self) -> WritingHello {
        let reads_at = (self.wanted() == Source::Region).then_some(self.home);
        WritingHello { reads_at, history: self.history, seen: self.seen, newest: self.newest }
    }

    /// The primary has welcomed a connection that began with `hello`. Returns `false` if the caller must connect again instead. Otherwise
    /// the caller drops its caches, and sends all changes again whose answers it has not handed on. If the source has changed, it also
    /// opens the inodes at the primary that the region has opened since the hello.
    #[must_use]
    pub fn writing_welcomed(&mut self, hello: WritingHello, welcome: WritingWelcome) -> bool {
        let rank = welcome.rank;
        self.newest = self.newest.max(rank);
        // The primary has checked only the index in the hello. What the region has answered since then may be lost history.
        let is_next_epoch = self.history.is_some_and(|history| history != rank);
        let is_unchecked = is_next_epoch && (hello.history, hello.seen) != (self.history, self.seen);
        if (self.newest != rank || is_unchecked) && !self.has_fault(Fault::EpochIgnored) {
            return false;
        }
        if is_next_epoch {
            self.changed = self.seen;
        }
        (self.history, self.primary) = (Some(rank), rank.epoch.cluster);
        (self.is_new, self.is_denied) = (false, false);
        if std::mem::replace(&mut self.session, welcome.session) != welcome.session {
            self.restart_reading();
        }
        let declared = if hello.reads_at.is_some() && self.primary != self.home { Source::Region } else { Source::Primary };
        self.writing = Some(Writing { rank, declared });
        if !self.has_two() || (declared == Source::Primary && self.left_us.is_some()) {
            self.turn_to_primary();
        }
        true
    }

    /// The connection has ended. Its held answers are dropped, as if they had been lost on the way.
    pub fn writing_lost(&mut self) {
        self.writing = None;
        self.held.clear();
    }

    /// Whether the connection has named another source than the client wants now, or the region is in a newer epoch.
    pub fn is_writing_outdated(&self) -> bool {
        let is_outranked = |writing: Writing| self.newest > writing.rank && !self.has_fault(Fault::EpochIgnored);
        self.writing.is_some_and(|writing| writing.declared != self.wanted() || is_outranked(writing))
    }

    /// The answer to the change at `index` has arrived. Returns it if the caller may hand it on now. Answers keep their order.
    pub fn replied(&mut self, index: LogIndex, reply: T, now_us: u64) -> Option<T> {
        self.changed = self.changed.max(index);
        if self.source == Source::Region && self.has_fault(Fault::RepliesNotHeld) {
            return Some(reply);
        }
        if self.source == Source::Primary || (self.held.is_empty() && self.region_has(index)) {
            self.seen = self.seen.max(index);
            return Some(reply);
        }
        if self.held.len() < HELD_MAX {
            self.held.push_back(Held { index, since_us: now_us, reply });
        } else {
            self.left_us.get_or_insert(now_us);
        }
        None
    }

    /// Whether [`Streams::take_released`] would return anything.
    pub fn has_released(&self) -> bool {
        self.held.front().is_some_and(|held| self.region_has(held.index))
    }

    /// Takes the answers to the changes that the region has applied.
    pub fn take_released(&mut self) -> Vec<T> {
        let mut released = vec![];
        while self.has_released()
            && let Some(held) = self.held.pop_front()
        {
            self.seen = self.seen.max(held.index);
            released.push(held.reply);
        }
        released
    }

    /// The primary has answered a query from its state at `index`. Returns whether the caller may hand the answer on.
    #[must_use]
    pub fn primary_answered(&mut self, class: QueryClass, index: LogIndex) -> bool {
        let is_seen = class == QueryClass::Referred || (self.source == Source::Primary && class != QueryClass::Primary);
        if is_seen {
            self.seen = self.seen.max(index);
        }
        is_seen || class == QueryClass::Primary
    }
}

/// The reading stream.
impl<T> Streams<T> {
    /// `None` while the client needs no reading stream.
    pub fn reading_hello(&self) -> Option<ReadingHello> {
        self.has_two().then_some(ReadingHello { session: self.session, serial: self.reading_serial })
    }

    /// The region has welcomed a connection that began with `hello`. Returns whether the caller must drop its caches.
    #[must_use]
    pub fn reading_welcomed(&mut self, hello: ReadingHello, rank: Rank) -> bool {
        if self.reading_hello() != Some(hello) {
            return false;
        }
        if self.is_new && self.consistency == Consistency::Region && rank >= self.newest {
            (self.history, self.is_new) = (Some(rank), false);
        }
        self.newest = self.newest.max(rank);
        self.reading = Some(Reading { rank, applied: LogIndex(0), position: None });
        self.source == Source::Region && !self.has_fault(Fault::SeenForgotten)
    }

    /// The connection has ended. The caller repeats the queries that it has left unanswered.
    pub fn reading_lost(&mut self) {
        self.reading = None;
    }

    /// The region has applied `applied`, and has all changes that are older than `age`. `None`: it cannot prove any age.
    pub fn region_reported(&mut self, applied: LogIndex, age: Option<Duration>, now_us: u64) {
        if let Some(reading) = &mut self.reading {
            (reading.applied, reading.position) = (reading.applied.max(applied), Some((now_us, age)));
        }
    }

    /// The highest index that the client waits for.
    pub fn awaited(&self) -> Option<LogIndex> {
        let applied = self.reading.filter(|_| self.source == Source::Region)?.applied;
        let awaited = if self.held.is_empty() { self.seen } else { self.seen.max(self.changed) };
        (awaited > applied).then_some(awaited)
    }

    /// Whether the invalidations on the reading stream count. Those on the writing stream always do, because they recall leases. They may
    /// come before the region has the change, and a new query then gets the old state. The region's own invalidation corrects that.
    pub fn obeys_region(&self) -> bool {
        self.source == Source::Region && !self.has_fault(Fault::OnlyPrimaryInvalidates)
    }

    /// Describes a query that the caller sends to the region now.
    pub fn question(&self, class: QueryClass) -> Question {
        let reads_on = class == QueryClass::OpenFile && self.left_us.is_some();
        Question { class, floor: self.seen, is_fresh: self.consistency == Consistency::CloseToOpen && !reads_on }
    }

    /// The region has answered from its state at `index`. Returns whether the caller may hand the answer on.
    #[must_use]
    pub fn region_answered(&mut self, question: Question, index: LogIndex, now_us: u64) -> bool {
        let Some(reading) = &mut self.reading else { return false };
        reading.applied = reading.applied.max(index);
        let is_routed = self.route(question.class, now_us).is_some_and(|route| route.source == Source::Region);
        if is_routed && index >= question.floor {
            self.seen = self.seen.max(index);
        }
        is_routed && index >= question.floor
    }

    fn restart_reading(&mut self) {
        self.reading = None;
        self.reading_serial += 1;
    }

    /// The reading connection, if it is in the client's epoch and no newer epoch is known.
    fn reading_in_history(&self) -> Option<Reading> {
        let is_current = |reading: &Reading| self.history == Some(reading.rank) && self.newest == reading.rank;
        self.reading.filter(|reading| is_current(reading) || self.has_fault(Fault::EpochIgnored))
    }

    fn region_has(&self, index: LogIndex) -> bool {
        self.reading_in_history().is_some_and(|reading| reading.applied >= index)
    }
}
