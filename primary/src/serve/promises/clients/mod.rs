//! The promises that a leader has given to its clients, and the replies that wait for their recalls (law 29).
//!
//! Promises belong to one connection, whose frames keep their order. A renewal arrives after all earlier recalls, so it never prolongs a
//! recalled promise. Hence a reply waits at most until the end of the last renewal before its change, and promises outlive their expiry.

mod changes;
#[cfg(test)]
mod tests;

pub(crate) use changes::Notice;

use super::grantor::{BARRED_US, LATE_US};
use super::{BUSY_US, KEPT_US};
use farshore_types::promise::CLIENT_PROMISES_MAX;
use farshore_types::{Ino, LocalTime, LogIndex, SessionId};
use farshore_wire::v1;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;

/// Most promises of all clients together. Further directories are not promised (law 27).
const ALL_PROMISES_MAX: usize = 1 << 21;
/// For at least so long after a promise has ended, its client gets the directory's invalidations. Its kernel may still show the answers.
const WATCHED_US: u64 = 10_000_000;

/// The number of a connection.
type Connection = u64;

/// A recall that its client has not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Recall {
    serial: u64,
    /// Until then the client may trust the promise; `None` if it was at rest.
    until: Option<LocalTime>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Promise {
    Given,
    Recalling(Recall),
    EndedAt(LocalTime),
}

/// Who gets a promise, and of what kind.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms {
    pub session: SessionId,
    pub connection: Connection,
    /// Whether writers wait for a recall. On a mirror they do not.
    pub is_binding: bool,
    /// For how long after its last renewal a client without a connection may have opened files; `None`: until its session ends.
    pub patience_us: Option<u64>,
}

#[derive(Debug)]
struct Table {
    terms: Terms,
    expires_us: LocalTime,
    /// Whether the client uses no promise, and has reported all files that it holds open.
    rests: bool,
    is_closed: bool,
    /// The directories in any state of [`Promise`].
    directories: BTreeSet<Ino>,
    /// For a confined client: the directories above the promised ones, which could take those out of its reach.
    ancestors: BTreeSet<Ino>,
    /// Unanswered recalls by their serials, the oldest first.
    recalls: VecDeque<(u64, Ino)>,
    /// Its keys of [`ClientGrantor::exposed`], with the serials of their recalls.
    exposed: BTreeSet<(u64, Ino)>,
    /// Inodes that were made after the promises had expired, and that a silent client therefore cannot have opened.
    younger: BTreeSet<Ino>,
}

impl Table {
    fn new(terms: Terms) -> Table {
        let (directories, ancestors, recalls, exposed, younger) = Default::default();
        Table { terms, expires_us: 0, rests: true, is_closed: false, directories, ancestors, recalls, exposed, younger }
    }
}

/// A recall for which the replies to a session wait, from the entry `index` on.
#[derive(Clone, Copy, Debug)]
struct Hold {
    index: LogIndex,
    since_us: LocalTime,
    until: LocalTime,
}

#[derive(Debug, Default)]
pub(crate) struct ClientGrantor {
    tables: BTreeMap<Connection, Table>,
    promises: BTreeMap<(Ino, Connection), Promise>,
    /// The promises that have ended, the oldest first.
    ended: VecDeque<(LocalTime, Ino, Connection)>,
    /// Inodes that have changed under a promise whose recall is unanswered. The client may still find them there, and may have opened them.
    exposed: BTreeMap<(Ino, Connection), Recall>,
    /// The holds of each writer, by the holder's connection and the recall's serial.
    holds: BTreeMap<SessionId, BTreeMap<(Connection, u64), Hold>>,
    /// The directories that get no promise, each with the number of changes that are on their way there.
    closed: BTreeMap<Ino, u32>,
    /// When each directory was last changed that a client has lost to another.
    busy: BTreeMap<Ino, LocalTime>,
    barred_until: BTreeMap<SessionId, LocalTime>,
    /// The clients that may trust promises of an earlier leader, and until when.
    unheard: (BTreeSet<SessionId>, LocalTime),
    /// Until then clients may trust promises that this zone has let the other zones renew.
    lent_until: LocalTime,
    last_serial: u64,
}

fn keys_of(ino: Ino) -> RangeInclusive<(Ino, Connection)> {
    (ino, 0)..=(ino, Connection::MAX)
}

/// What clients say.
impl ClientGrantor {
    /// Renews a connection's promises, and adds those that it may have of `wanted`, each of which comes with its [`Table::ancestors`].
    /// Returns the added ones, or `None` if nothing is renewed.
    pub fn renew(&mut self, terms: Terms, wanted: Vec<(Ino, Vec<Ino>)>, now: LocalTime) -> Option<Vec<Ino>> {
        if self.barred_until.get(&terms.session).is_some_and(|until| now < *until) {
            return None;
        }
        let table = self.tables.entry(terms.connection).or_insert_with(|| Table::new(terms));
        (table.expires_us, table.rests) = (now + KEPT_US, false);
        table.younger.clear();
        let mut given = Vec::new();
        for (directory, ancestors) in wanted {
            let is_full = table.directories.len().max(table.ancestors.len()) >= CLIENT_PROMISES_MAX
                || self.promises.len() + self.busy.len() >= ALL_PROMISES_MAX;
            let is_busy =
                self.closed.contains_key(&directory) || self.busy.get(&directory).is_some_and(|changed| now < changed + BUSY_US);
            let key = (directory, terms.connection);
            if !is_full && !is_busy && !matches!(self.promises.get(&key), Some(Promise::Recalling(_))) {
                self.promises.insert(key, Promise::Given);
                table.directories.insert(directory);
                table.ancestors.extend(ancestors);
                given.push(directory);
            }
        }
        Some(given)
    }

    /// Takes a client's report, after the files that it names were registered as open.
    pub fn reported(&mut self, connection: Connection, report: &v1::PromiseReport, now: LocalTime) {
        let Some(table) = self.tables.get_mut(&connection) else { return };
        table.rests |= report.rests;
        let count = table.recalls.iter().take_while(|(serial, _)| *serial <= report.obeyed).count();
        let is_given = |directory: &Ino| self.promises.get(&(*directory, connection)) == Some(&Promise::Given);
        let mut over: BTreeSet<Ino> = report.released.iter().copied().map(Ino).filter(is_given).collect();
        over.extend(table.recalls.drain(..count).map(|(_, directory)| directory));
        for directory in over {
            self.promises.insert((directory, connection), Promise::EndedAt(now));
            self.ended.push_back((now, directory, connection));
        }
        self.settle(connection, if report.rests { u64::MAX } else { report.obeyed }, now);
    }

    /// Ends all that waits for a connection's recalls up to this serial (inclusive).
    fn settle(&mut self, connection: Connection, upto: u64, now: LocalTime) {
        let Some(table) = self.tables.get_mut(&connection) else { return };
        while let Some(&(_, ino)) = table.exposed.first().filter(|(serial, _)| *serial <= upto) {
            table.exposed.pop_first();
            self.exposed.remove(&(ino, connection));
        }
        self.end_holds(|(on, serial), _| on == connection && serial <= upto, now);
    }

    /// A client that has let a writer wait for long gets no renewal for a while, unless its connection has ended.
    fn end_holds(&mut self, is_over: impl Fn((Connection, u64), &Hold) -> bool, now: LocalTime) {
        self.holds.retain(|_, holds| {
            holds.retain(|key, hold| {
                let is_late = now.min(hold.until).saturating_sub(hold.since_us) >= LATE_US;
                if let Some(table) = self.tables.get(&key.0).filter(|table| is_late && !table.is_closed) {
                    self.barred_until.insert(table.terms.session, now + BARRED_US);
                }
                !is_over(*key, hold)
            });
            !holds.is_empty()
        });
    }

    /// Records that a connection has ended. Its client may not know that, so its promises stay in force.
    pub fn closed(&mut self, connection: Connection) {
        if let Some(table) = self.tables.get_mut(&connection) {
            table.is_closed = true;
        }
    }

    /// Records that a client has sent a frame after its welcome, and so has dropped the promises of its earlier connections. A hello does
    /// not show that, because it may be older than they are. `is_of_this_lead` says that the welcome came after [`Self::begin_lead`].
    pub fn returned(&mut self, session: SessionId, is_of_this_lead: bool, now: LocalTime) {
        if is_of_this_lead {
            self.unheard.0.remove(&session);
        }
        self.forget(|table| table.is_closed && table.terms.session == session, now);
    }

    /// Stops waiting for the open files of these sessions, once their promises have expired.
    pub fn give_up(&mut self, is_gone: impl Fn(SessionId) -> bool) {
        self.tables.values_mut().filter(|table| is_gone(table.terms.session)).for_each(|table| table.terms.patience_us = Some(0));
    }

    fn forget(&mut self, is_over: impl Fn(&Table) -> bool, now: LocalTime) {
        let over: Vec<Connection> = self.tables.iter().filter(|(_, table)| is_over(table)).map(|(on, _)| *on).collect();
        for connection in over {
            self.settle(connection, u64::MAX, now);
            for directory in self.tables.remove(&connection).into_iter().flat_map(|table| table.directories) {
                self.promises.remove(&(directory, connection));
            }
        }
    }
}

/// Time.
impl ClientGrantor {
    /// Makes all replies wait until these clients have returned, or their promises of an earlier leader have expired.
    pub fn begin_lead(&mut self, holders: BTreeSet<SessionId>, now: LocalTime) {
        self.unheard = (holders, now + KEPT_US);
        self.lend(now);
    }

    /// Records that another zone may renew promises now.
    pub fn lend(&mut self, now: LocalTime) {
        self.lent_until = now + KEPT_US;
    }

    /// Ends the waits whose time is over.
    pub fn tick(&mut self, now: LocalTime) {
        self.end_holds(|_, hold| now >= hold.until, now);
        if now >= self.unheard.1 {
            self.unheard.0.clear();
        }
    }

    /// Forgets what is no longer needed.
    pub fn sweep(&mut self, now: LocalTime) {
        self.busy.retain(|_, changed| now < *changed + BUSY_US);
        self.barred_until.retain(|_, until| now < *until);
        while let Some((at, directory, connection)) = self.ended.pop_front_if(|(at, ..)| now >= *at + WATCHED_US) {
            if self.promises.get(&(directory, connection)) == Some(&Promise::EndedAt(at)) {
                self.promises.remove(&(directory, connection));
                self.tables.get_mut(&connection).map(|table| table.directories.remove(&directory));
            }
        }
        let is_given_up = |table: &Table| table.terms.patience_us.is_some_and(|patience| now >= table.expires_us + patience);
        self.forget(|table| table.is_closed && (table.rests || is_given_up(table)), now);
    }
}

/// Questions.
impl ClientGrantor {
    pub fn has_table(&self, connection: Connection) -> bool {
        self.tables.contains_key(&connection)
    }

    /// Whether the session's reply of the entry `index` must wait.
    pub fn holds(&self, session: SessionId, index: LogIndex) -> bool {
        !self.unheard.0.is_empty() || self.holds.get(&session).is_some_and(|holds| holds.values().any(|hold| hold.index <= index))
    }

    fn awaits_unheard(&self, now: LocalTime) -> bool {
        !self.unheard.0.is_empty() && now < self.unheard.1
    }

    /// In zone 0: whether a client may trust a promise of another zone.
    pub fn awaits_other_zones(&self, now: LocalTime) -> bool {
        now < self.lent_until
    }

    /// Whether a client may trust a promise that was recalled, or that an earlier leader has given.
    pub fn awaits_anybody(&self, now: LocalTime) -> bool {
        let is_awaited = |table: &Table| !table.rests && now < table.expires_us && !table.recalls.is_empty();
        self.awaits_unheard(now) || self.tables.values().any(is_awaited)
    }

    /// The clients whose promises may have been valid at `since` or later.
    pub fn holders(&self, since: LocalTime) -> BTreeSet<SessionId> {
        let recent = self.tables.values().filter(|table| table.terms.is_binding && table.expires_us >= since);
        recent.map(|table| table.terms.session).chain(self.unheard.0.iter().copied()).collect()
    }

    /// The inodes in this range that a client may have opened without saying so, each with the client and the end of its last renewal.
    pub fn maybe_open(&self, inos: RangeInclusive<Ino>) -> impl Iterator<Item = (Ino, SessionId, LocalTime)> {
        self.exposed.range((*inos.start(), 0)..=(*inos.end(), Connection::MAX)).filter_map(|((ino, connection), _)| {
            self.tables.get(connection).map(|table| (*ino, table.terms.session, table.expires_us))
        })
    }
}
