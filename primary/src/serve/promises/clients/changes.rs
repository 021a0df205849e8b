//! What an applied entry does to the promises of clients.

use super::{ClientGrantor, Connection, Hold, Promise, Recall, keys_of};
use crate::plant::{self, PromiseFault};
use farshore_meta::{Applied, Scope};
use farshore_types::{Ino, LocalTime, LogIndex, SessionId};

/// Most inodes that are kept for a silent client which may have opened them. It can lose further ones once they have no name (law 27).
pub(super) const EXPOSED_MAX: usize = 1 << 16;

/// What a client must be told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    Recall {
        session: SessionId,
        connection: Connection,
        directory: Ino,
        serial: u64,
    },
    /// The client may have shown this inode without a query, so it needs the inode's invalidations.
    Watch {
        session: SessionId,
        ino: Ino,
    },
}

/// A change whose reply can wait.
#[derive(Clone, Copy)]
struct Change {
    index: LogIndex,
    by: SessionId,
}

type Writer = Option<Change>;

impl ClientGrantor {
    /// Records an entry before any of its replies is sent.
    pub fn applied(&mut self, applied: &Applied, now: LocalTime) -> Vec<Notice> {
        let mut notices = Vec::new();
        if self.tables.is_empty() {
            return notices;
        }
        applied.changes.made.iter().for_each(|(directory, ino)| self.made(*directory, *ino, now));
        let awaited = applied.changes.scopes.iter().map(|(session, scope)| (Some(*session), *scope));
        let unawaited = applied.changes.unawaited.iter().filter(|_| !plant::has(PromiseFault::UnawaitedNotRecalled));
        for (by, scope) in awaited.chain(unawaited.map(|scope| (None, *scope))) {
            let (Scope::Changed { ino, directory } | Scope::Left { ino, directory }) = scope;
            let writer = by.map(|by| Change { index: applied.index, by });
            self.changed(writer, (ino, directory), now, &mut notices);
            if matches!(scope, Scope::Left { .. }) {
                self.moved(writer, ino, now, &mut notices);
            }
        }
        notices
    }

    fn made(&mut self, directory: Ino, ino: Ino, now: LocalTime) {
        for ((_, connection), _) in self.promises.range(keys_of(directory)) {
            if let Some(table) = self.tables.get_mut(connection).filter(|table| !table.rests && now >= table.expires_us) {
                table.younger.insert(ino);
                if table.younger.len() > EXPOSED_MAX {
                    table.younger.pop_first();
                }
            }
        }
    }

    fn changed(&mut self, writer: Writer, (ino, directory): (Ino, Ino), now: LocalTime, notices: &mut Vec<Notice>) {
        if let Some(changed) = self.busy.get_mut(&directory).filter(|_| writer.is_some()) {
            *changed = now;
        }
        let promised: Vec<Connection> = self.promises.range(keys_of(directory)).map(|((_, connection), _)| *connection).collect();
        for connection in promised {
            let (session, earlier) = (self.tables[&connection].terms.session, self.last_serial);
            notices.push(Notice::Watch { session, ino });
            let Some(recall) = self.recall(directory, connection, notices) else { continue };
            if recall.serial > earlier && writer.is_some_and(|change| change.by != session) {
                self.busy.insert(directory, now);
            }
            self.expose(ino, connection, recall, now);
        }
        let exposed: Vec<_> = self.exposed.range(keys_of(ino)).map(|((_, connection), recall)| (*connection, *recall)).collect();
        for (connection, recall) in exposed {
            self.hold(writer, connection, recall, now);
        }
    }

    /// A directory that gets another parent may take a whole tree out of a confined client's reach.
    fn moved(&mut self, writer: Writer, ino: Ino, now: LocalTime, notices: &mut Vec<Notice>) {
        let below: Vec<Connection> =
            self.tables.iter().filter(|(_, table)| table.ancestors.contains(&ino)).map(|(connection, _)| *connection).collect();
        for connection in below {
            if let Some(last) = self.recall_table(connection, notices) {
                self.hold(writer, connection, last, now);
            }
        }
    }

    /// Recalls the promises for a directory ahead of a change, and gives none until [`Self::reopen`]. `by` makes that change.
    pub fn close(&mut self, directory: Ino, by: Option<SessionId>, now: LocalTime) -> Vec<Notice> {
        *self.closed.entry(directory).or_default() += 1;
        let (mut notices, promised) =
            (Vec::new(), Vec::from_iter(self.promises.range(keys_of(directory)).map(|((_, on), _)| *on)));
        for connection in promised {
            self.recall(directory, connection, &mut notices);
        }
        if notices.iter().any(|notice| matches!(notice, Notice::Recall { session, .. } if by.is_some_and(|by| by != *session))) {
            self.busy.insert(directory, now);
        }
        notices
    }

    pub fn reopen(&mut self, directory: Ino) {
        if let Some(count) = self.closed.remove(&directory).filter(|count| *count > 1) {
            self.closed.insert(directory, count - 1);
        }
    }

    /// Whether a client may still trust a recalled promise for a directory, or one that an earlier leader has given.
    pub fn awaits(&self, directory: Ino, now: LocalTime) -> bool {
        let is_trusted = |((_, connection), promise): (&(Ino, Connection), &Promise)| {
            let table = &self.tables[connection];
            table.terms.is_binding && !table.rests && matches!(promise, Promise::Recalling(recall) if Some(now) < recall.until)
        };
        self.awaits_unheard(now) || self.promises.range(keys_of(directory)).any(is_trusted)
    }

    pub fn recall_all(&mut self) -> Vec<Notice> {
        let mut notices = Vec::new();
        for connection in self.tables.keys().copied().collect::<Vec<_>>() {
            self.recall_table(connection, &mut notices);
        }
        notices
    }

    /// Returns the last unanswered recall.
    fn recall_table(&mut self, connection: Connection, notices: &mut Vec<Notice>) -> Option<Recall> {
        let table = self.tables.get_mut(&connection)?;
        table.ancestors.clear();
        let directories = table.directories.clone().into_iter();
        directories.filter_map(|directory| self.recall(directory, connection, notices)).max_by_key(|recall| recall.serial)
    }

    /// Recalls a promise unless that was done. Returns the recall while it is unanswered.
    fn recall(&mut self, directory: Ino, connection: Connection, notices: &mut Vec<Notice>) -> Option<Recall> {
        let (promise, table) = (self.promises.get_mut(&(directory, connection))?, self.tables.get_mut(&connection)?);
        if *promise == Promise::Given {
            self.last_serial += 1;
            let serial = self.last_serial;
            *promise = Promise::Recalling(Recall { serial, until: (!table.rests).then_some(table.expires_us) });
            table.recalls.push_back((serial, directory));
            notices.push(Notice::Recall { session: table.terms.session, connection, directory, serial });
        }
        let Promise::Recalling(recall) = *promise else { return None };
        Some(Recall { until: recall.until.filter(|_| !table.rests), ..recall })
    }

    /// Holds depend on this, so the bound counts only after the promise has expired. Until then the rate of changes is the bound.
    fn expose(&mut self, ino: Ino, connection: Connection, recall: Recall, now: LocalTime) {
        let (Some(table), Some(until)) = (self.tables.get_mut(&connection), recall.until) else { return };
        let is_known = self.exposed.get(&(ino, connection)).is_some_and(|known| known.serial >= recall.serial);
        if is_known || table.younger.contains(&ino) || (now >= until && table.exposed.len() >= EXPOSED_MAX) {
            return;
        }
        if let Some(older) = self.exposed.insert((ino, connection), recall) {
            table.exposed.remove(&(older.serial, ino));
        }
        table.exposed.insert((recall.serial, ino));
    }

    /// A client never waits for itself, because its recalls reach it before its replies.
    fn hold(&mut self, writer: Writer, connection: Connection, recall: Recall, now: LocalTime) {
        let (Some(Change { index, by }), Some(until), terms) = (writer, recall.until, self.tables[&connection].terms) else {
            return;
        };
        if terms.is_binding && by != terms.session && now < until && !plant::has(PromiseFault::RecallNotAwaited) {
            let holds = self.holds.entry(by).or_default();
            holds.entry((connection, recall.serial)).or_insert(Hold { index, since_us: now, until });
        }
    }
}
