//! A client's side of promises, under which it answers queries from memory (law 29, decision 0144). Pure.
//!
//! The [`Holder`] keeps an answer if the promise that covers it was there before the query was sent, and still is. The leader recalls a
//! promise at every change, also at the client's own, so nothing here interprets an operation. `kept` has the answers, and `demand` decides
//! which directories are worth a promise.
//!
//! The caller sends what [`Holder::due`] returns, before any later query. All times are microseconds on the client's boot clock, and all
//! inode numbers are the client's.

mod demand;
mod kept;
#[cfg(test)]
mod tests;

use demand::Demand;
use farshore_types::promise::{CLIENT_PROMISES_MAX, DIRECTORIES_MAX, PROMISE_US};
use farshore_types::{ErrorKind, Ino, LogIndex, Query, QueryReply};
use farshore_wire::v1::{self, query_request::Caching};
use kept::Kept;
use std::collections::BTreeSet;

/// The number of files whose names and attributes a client keeps by default.
pub const DEFAULT_METADATA_CACHE: usize = 1 << 20;
/// Time between two renewals while promises are used.
const RENEW_US: u64 = 300_000;
/// After a refusal the client does not ask for so long.
const REFUSED_US: u64 = 1_000_000;
/// After so long without a promise in force, a renewal may cost the cluster two commits. So it takes [`WAKING_QUERIES`] within a second, and
/// an occasional `stat` just asks.
const DORMANT_US: u64 = 10_000_000;
const WAKING_QUERIES: u32 = 16;
/// Most opens between two reports. Further ones ask the cluster (law 27).
const OPENED_MAX: usize = 1 << 17;

/// A rule that a test can break. Only the feature `planted-faults` has a way to do so.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Promises are trusted after they have expired.
    AgeIgnored,
    /// A region's answer is kept although it is older than its promise.
    OldAnswerKept,
}

/// What a query that may be kept takes along.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    pub caching: Caching,
    /// The serial of the last promise before the query.
    serial: u64,
}

/// The cluster's answer to a query with a [`Ticket`].
#[derive(Clone, Copy, Debug)]
pub struct Answer<'a> {
    pub query: &'a Query,
    pub result: &'a Result<QueryReply, ErrorKind>,
    pub index: LogIndex,
    /// As in [`v1::Answer::covers`].
    pub covers: &'a [Option<Ino>],
}

/// How a query can be answered.
#[derive(Debug, PartialEq, Eq)]
pub enum Look {
    /// With a lower bound for the index of its state.
    Found(Result<QueryReply, ErrorKind>, LogIndex),
    /// A promise or a renewal that would help is due or on its way.
    Soon,
    /// By the cluster.
    Ask,
}

/// What the client has to send.
#[derive(Debug, PartialEq)]
pub enum Due {
    /// The caller takes the files out of `open` that are closed again.
    Report(v1::PromiseReport),
    Request(v1::PromiseRequest),
    /// Nothing before this time, unless [`Holder::take_news`] says so.
    Nothing(Option<u64>),
}

/// What lasts for one connection to the leader that gives the promises.
#[derive(Debug, Default)]
struct Connection {
    expires_us: u64,
    /// When the last request was sent, and its directories while it is unanswered.
    requested_us: u64,
    unanswered: Option<BTreeSet<Ino>>,
    refused_until: u64,
    /// Whether a query has needed a promise since the last request.
    is_used: bool,
    /// When the count of waking queries began, and that count.
    waking: (u64, u32),
    /// Whether the leader must assume that promises are used.
    is_active: bool,
    wanted: BTreeSet<Ino>,
    opened: BTreeSet<Ino>,
    report: v1::PromiseReport,
    /// The highest index of an answer. A region may be behind a new promise.
    reached: LogIndex,
}

impl Connection {
    /// Counts a query that a renewal would spare, and returns whether that is worth it.
    fn wakes(&mut self, now_us: u64) -> bool {
        let (since_us, count) = self.waking;
        self.waking = if now_us < since_us + PROMISE_US { (since_us, count.saturating_add(1)) } else { (now_us, 1) };
        now_us < self.expires_us + DORMANT_US || self.waking.1 >= WAKING_QUERIES
    }
}

#[derive(Debug)]
pub struct Holder {
    connection: Option<Connection>,
    kept: Kept,
    demand: Demand,
    has_news: bool,
    fault: Option<Fault>,
}

impl Default for Holder {
    fn default() -> Holder {
        Holder {
            connection: None,
            kept: Kept::new(DEFAULT_METADATA_CACHE),
            demand: Demand::default(),
            has_news: false,
            fault: None,
        }
    }
}

/// Queries.
impl Holder {
    /// An open must be in the list for the next hello before this call.
    pub fn look(&mut self, query: &Query, now_us: u64) -> Look {
        let ignores_age = self.has_fault(Fault::AgeIgnored);
        let Some(connection) = &mut self.connection else { return Look::Ask };
        let may_ask = now_us >= connection.refused_until;
        let Some((result, index)) = self.kept.find(query, now_us) else {
            let is_coming = |ino| connection.wanted.contains(&ino) || connection.unanswered.iter().any(|all| all.contains(&ino));
            return if may_ask && query.subject().is_some_and(is_coming) { Look::Soon } else { Look::Ask };
        };
        if !connection.wakes(now_us) {
            return Look::Ask;
        }
        self.has_news |= !std::mem::replace(&mut connection.is_used, true);
        if !(ignores_age || (connection.is_active && now_us < connection.expires_us)) {
            return if may_ask { Look::Soon } else { Look::Ask };
        }
        if let Query::Open { ino } = query {
            if connection.opened.len() >= OPENED_MAX {
                return Look::Ask;
            }
            connection.opened.insert(*ino);
        }
        Look::Found(result, index)
    }

    /// The next page of the directory in which a lookup has missed, if it is worth listing before the lookup is sent.
    pub fn list_ahead(&mut self, query: &Query, now_us: u64) -> Option<(Query, Ticket)> {
        let (Query::Lookup { parent, .. }, Some(connection)) = (query, &self.connection) else { return None };
        Some((
            self.kept.next_page(*parent, connection.reached, now_us)?,
            Ticket { caching: Caching::Ahead, serial: self.kept.serial() },
        ))
    }

    /// `None` if the answer to a query that is sent now cannot be kept.
    pub fn ticket(&self, query: &Query) -> Option<Ticket> {
        self.connection.as_ref().filter(|_| self.kept.capacity() > 0)?;
        let caching = if self.kept.is_promised(query.subject()?) { Caching::Promised } else { Caching::Wanted };
        Some(Ticket { caching, serial: self.kept.serial() })
    }

    /// Keeps what promises cover of an answer, and counts the directories that lack one. Returns whether the query's inode was covered.
    pub fn answered(&mut self, ticket: Ticket, answer: Answer<'_>, now_us: u64) -> bool {
        let index = if self.has_fault(Fault::OldAnswerKept) { LogIndex(u64::MAX) } else { answer.index };
        let Some(connection) = &mut self.connection else { return false };
        connection.reached = connection.reached.max(index);
        let released = self.kept.make_room(now_us);
        self.has_news |= !released.is_empty();
        connection.report.released.extend(released.iter().map(|directory| directory.0));
        let may_grow = ticket.caching != Caching::Ahead && !self.kept.is_full() && self.kept.promises() < CLIENT_PROMISES_MAX;
        let is_lacking = |directory: &Ino| {
            may_grow && !self.kept.is_promised(*directory) && !connection.unanswered.iter().any(|all| all.contains(directory))
        };
        for directory in answer.covers.iter().flatten().copied().filter(is_lacking).collect::<BTreeSet<Ino>>() {
            if self.demand.missed(directory, now_us) && connection.wanted.len() < DIRECTORIES_MAX {
                self.has_news |= connection.wanted.insert(directory);
            }
        }
        self.kept.keep(ticket.serial, Answer { index, ..answer }, now_us)
    }

    /// Records that the client is about to change a name in this directory, which would end a new promise at once.
    pub fn changing(&mut self, directory: Ino) {
        self.demand.changing(directory);
    }

    /// Gives a promise back that the leader would have to recall before it proposes the client's next operation.
    pub fn release(&mut self, directory: Ino, now_us: u64) {
        if let Some(connection) = self.connection.as_mut().filter(|_| self.kept.is_promised(directory)) {
            connection.report.released.push(directory.0);
            self.recalled([directory], 0, now_us);
        }
    }

    /// Whether [`Holder::due`] may have changed by a query since the last call.
    pub fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }
}

/// The connection.
impl Holder {
    /// Records that the present connection's leader gives promises.
    pub fn connected(&mut self) {
        self.connection.get_or_insert_default();
    }

    /// Must be called before the next hello lists the open files, and before a goodbye. Returns the unreported opens.
    pub fn disconnected(&mut self) -> BTreeSet<Ino> {
        self.kept.clear();
        self.connection.take().map(|connection| connection.opened).unwrap_or_default()
    }

    /// Takes what is to be sent next.
    pub fn due(&mut self, now_us: u64) -> Due {
        let Some(connection) = &mut self.connection else { return Due::Nothing(None) };
        let is_answered = connection.unanswered.is_none();
        let request_us = match (connection.wanted.is_empty(), connection.is_used) {
            (false, _) => Some(0),
            (true, true) => Some(connection.requested_us + RENEW_US),
            (true, false) => None,
        };
        let request_us = request_us.map(|at_us| at_us.max(connection.refused_until)).filter(|_| is_answered);
        let (is_request_due, has_expired) = (request_us.is_some_and(|at_us| now_us >= at_us), now_us >= connection.expires_us);
        if is_request_due {
            connection.report.released.extend(self.kept.make_room(now_us).iter().map(|directory| directory.0));
        } else if has_expired && is_answered && std::mem::take(&mut connection.is_active) {
            connection.report.rests = true;
        }
        if connection.report != v1::PromiseReport::default() || (!connection.opened.is_empty() && (is_request_due || has_expired))
        {
            let open = std::mem::take(&mut connection.opened).iter().map(|ino| ino.0).collect();
            return Due::Report(v1::PromiseReport { open, ..std::mem::take(&mut connection.report) });
        }
        if is_request_due {
            (connection.requested_us, connection.is_used) = (now_us, false);
            let wanted = connection.unanswered.insert(std::mem::take(&mut connection.wanted));
            return Due::Request(v1::PromiseRequest { directories: wanted.iter().map(|directory| directory.0).collect() });
        }
        Due::Nothing(request_us.into_iter().chain((!has_expired).then_some(connection.expires_us)).min())
    }

    /// Takes the answer to the last request. `is_own_source` says that the same node answers the client's queries.
    pub fn promised(&mut self, promised: &v1::Promised, is_own_source: bool, now_us: u64) {
        let Some(connection) = &mut self.connection else { return };
        let Some(mut refused) = connection.unanswered.take() else { return };
        if promised.is_renewed {
            (connection.expires_us, connection.is_active) = (connection.requested_us + PROMISE_US, true);
        } else {
            connection.refused_until = now_us + REFUSED_US;
        }
        if is_own_source {
            connection.reached = connection.reached.max(LogIndex(promised.index));
        }
        for directory in promised.directories.iter().copied().map(Ino).filter(|directory| refused.remove(directory)) {
            self.kept.promise(directory, LogIndex(promised.index), now_us);
            self.demand.given(directory, now_us);
        }
        refused.into_iter().for_each(|directory| self.demand.refused(directory, now_us + REFUSED_US));
    }

    /// Must be called before the invalidations of the same frame are passed on.
    pub fn recalled(&mut self, directories: impl IntoIterator<Item = Ino>, serial: u64, now_us: u64) {
        for directory in directories {
            self.kept.forget(directory);
            self.demand.recalled(directory, now_us);
        }
        if let Some(connection) = &mut self.connection {
            connection.report.obeyed = connection.report.obeyed.max(serial);
        }
    }
}

/// Settings.
impl Holder {
    pub fn capacity(&self) -> usize {
        self.kept.capacity()
    }

    /// The estimated memory of what it keeps.
    pub fn bytes(&self) -> usize {
        self.kept.bytes
    }

    /// What the holders of other zones keep counts against the same capacity.
    pub fn set_bytes_elsewhere(&mut self, bytes: usize) {
        self.kept.bytes_elsewhere = bytes;
    }

    /// Gives all promises back, and keeps at most so many files from now on.
    pub fn set_capacity(&mut self, files: usize) {
        let released = self.kept.resize(files);
        if let Some(connection) = &mut self.connection {
            connection.report.released.extend(released.iter().map(|directory| directory.0));
            self.has_news = true;
        }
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
}
