//! The registry's part for the promises of clients (law 29). It passes entries and reports to the [`ClientGrantor`], and its recalls to the
//! clients. The registry's lock orders a promise, its recall and the frames that carry them.

use super::{ClientRegistry, Inner, Lead};
use crate::serve::promises::{ClientGrantor, Notice, Terms};
use farshore_meta::{Applied, Scope};
use farshore_types::{Ino, LocalTime, LogIndex, SessionId};
use farshore_wire::v1::{self, server_frame::Frame};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

#[derive(Default)]
pub(super) struct Promised {
    pub grantor: ClientGrantor,
    /// The lead for which the grantor waits for earlier holders, and the last connection before it.
    lead: Option<(Lead, u64)>,
    /// The last entry that the grantor has heard of, and the last one in which an inode has got another parent.
    heard: LogIndex,
    moved: LogIndex,
    /// The entries that readers may see already, although the grantor has not heard of them.
    unheard: VecDeque<LogIndex>,
    /// Answers from such entries, with their connections. They must not overtake the recalls.
    early: Vec<(SessionId, u64, Frame)>,
    /// How many [`Suspension`]s have begun, and how many have ended.
    suspensions: (u64, u64),
}

impl Promised {
    pub fn committing(&mut self, applied: &[Applied]) {
        self.unheard.extend(applied.iter().map(|applied| applied.index));
    }

    fn has_heard(&self, index: LogIndex) -> bool {
        self.unheard.front().is_none_or(|first| index < *first)
    }
}

/// A request that the leader has checked against its state at `index`.
pub(in crate::serve::ingress) struct Renewal {
    pub terms: Terms,
    /// `None` if the leader may renew nothing.
    pub wanted: Option<Vec<(Ino, Vec<Ino>)>>,
    pub index: LogIndex,
}

/// While this exists, no promise is given or renewed.
pub(crate) struct Suspension<'a>(&'a ClientRegistry);

impl Drop for Suspension<'_> {
    fn drop(&mut self) {
        self.0.inner().promised.suspensions.1 += 1;
    }
}

/// While this exists, some directories get no promise.
pub(crate) struct Closed {
    registry: Arc<ClientRegistry>,
    directories: Vec<Ino>,
    awaits_mirrors: bool,
}

impl Closed {
    /// Recalls the mirrors' promises too (law 34).
    pub fn for_mirrors(mut self) -> Closed {
        self.registry.grantor(|grantor, now| self.directories.iter().for_each(|directory| grantor.withdraw(*directory, now)));
        self.registry.far_news.notify_waiters();
        self.awaits_mirrors = true;
        self
    }

    /// Whether nobody trusts a recalled promise for these directories any more.
    pub fn is_clear(&self) -> bool {
        self.directories.iter().all(|&directory| {
            !(self.registry.client_grantor(|grantor, now| grantor.awaits(directory, now))
                || self.awaits_mirrors && self.registry.grantor(|grantor, _| grantor.awaits(directory)))
        })
    }
}

impl Drop for Closed {
    fn drop(&mut self) {
        let mut inner = self.registry.inner();
        self.directories.iter().for_each(|directory| inner.promised.grantor.reopen(*directory));
    }
}

impl Inner {
    /// Records an entry, before its invalidations are queued.
    pub(super) fn recall_promises(&mut self, applied: &Applied, now: LocalTime) {
        self.promised.heard = applied.index;
        if applied.changes.rewound.is_some()
            || applied.changes.scopes.iter().any(|(_, scope)| matches!(scope, Scope::Left { .. }))
        {
            self.promised.moved = applied.index;
        }
        let notices = self.promised.grantor.applied(applied, now);
        self.notify(notices, now);
    }

    /// To be called last for each entry.
    pub(super) fn send_early_answers(&mut self) {
        self.promised.unheard.pop_front();
        if self.promised.unheard.is_empty() {
            for (session, connection, frame) in std::mem::take(&mut self.promised.early) {
                if let Some(client) = self.connected(session, connection) {
                    client.send(frame);
                }
            }
        }
    }

    fn notify(&mut self, notices: Vec<Notice>, now: LocalTime) {
        for notice in notices {
            match notice {
                Notice::Watch { session, ino } => drop(self.cache_tracker.record_cached(session, [ino], LogIndex(u64::MAX), now)),
                Notice::Recall { session, connection, directory, serial } => {
                    if let Some(client) = self.connected(session, connection) {
                        client.recall(directory, serial);
                    }
                }
            }
        }
    }

    fn recall_all(&mut self, now: LocalTime) {
        let notices = self.promised.grantor.recall_all();
        self.notify(notices, now);
    }
}

impl ClientRegistry {
    /// Uses the grantor of clients' promises, with the present time.
    pub(crate) fn client_grantor<T>(&self, ask: impl FnOnce(&ClientGrantor, LocalTime) -> T) -> T {
        ask(&self.inner().promised.grantor, self.host.boot_us())
    }

    /// Whether the registry knows all entries up to this one, and so all clients that may have opened an orphan of that state.
    pub(crate) fn has_heard(&self, index: LogIndex) -> bool {
        self.inner().promised.has_heard(index)
    }

    /// Waits for the holders of an earlier leader's promises, unless that was done in this lead. This node's own earlier promises end too,
    /// because a snapshot may have replaced its state since.
    pub(in crate::serve::ingress) fn await_holders(&self, lead: Lead, holders: BTreeSet<SessionId>) {
        let (mut inner, now) = (self.inner(), self.host.boot_us());
        if inner.promised.lead.is_none_or(|(last, _)| last != lead) {
            inner.promised.lead = Some((lead, inner.connections));
            inner.promised.grantor.begin_lead(holders, now);
            inner.recall_all(now);
        }
    }

    /// Records the first frame after a welcome.
    pub(in crate::serve::ingress) fn returned(&self, session: SessionId, connection: u64) {
        let (mut inner, now) = (self.inner(), self.host.boot_us());
        if inner.connected(session, connection).is_some() {
            let is_of_this_lead = inner.promised.lead.is_some_and(|(_, before)| connection > before);
            inner.promised.grantor.returned(session, is_of_this_lead, now);
            inner.release(now);
        }
    }

    /// Answers a request. It is refused unless the leader's state has the outcome of all suspensions, whose number is `settled`.
    pub(in crate::serve::ingress) fn renew_promises(&self, Renewal { terms, wanted, index }: Renewal, settled: u64) {
        let mut inner = self.inner();
        let Inner { clients, promised, .. } = &mut *inner;
        let Some(client) = clients.get_mut(&terms.session).filter(|client| client.connection == terms.connection) else { return };
        let given = wanted.filter(|_| promised.suspensions.0 == settled).and_then(|mut wanted| {
            if client.is_confined && promised.moved > index {
                // The directories may have other ancestors by now.
                wanted.clear();
            }
            promised.grantor.renew(terms, wanted, self.host.boot_us())
        });
        let directories = given.iter().flatten().map(|directory| directory.0).collect();
        client.send(Frame::Promised(v1::Promised {
            is_renewed: given.is_some(),
            directories,
            index: index.max(promised.heard).0,
        }));
    }

    /// Takes a client's report, and sends the replies that waited for it.
    pub(in crate::serve::ingress) fn take_report(&self, session: SessionId, connection: u64, report: &v1::PromiseReport) {
        let (mut inner, now) = (self.inner(), self.host.boot_us());
        let Some(client) = inner.connected(session, connection) else { return };
        client.reported.extend(report.open.iter().map(|ino| (Ino(*ino), client.last_query)));
        for ino in &report.open {
            inner.keep(session, Ino(*ino), |client| &mut client.opens);
        }
        inner.orphan_hint |= report.obeyed > 0;
        inner.promised.grantor.reported(connection, report, now);
        inner.release(now);
    }

    /// Sends answers from the state at `index`, after the recalls of that state.
    pub(in crate::serve::ingress) fn send_answers(&self, session: SessionId, index: LogIndex, answers: Vec<v1::Answer>) {
        let mut inner = self.inner();
        let Inner { clients, promised, .. } = &mut *inner;
        let (Some(client), frame) = (clients.get_mut(&session), Frame::Answers(v1::Answers { answers })) else { return };
        if promised.has_heard(index) || !promised.grantor.has_table(client.connection) {
            client.send(frame);
        } else {
            promised.early.push((session, client.connection, frame));
        }
    }

    /// Recalls the promises for these directories ahead of a change, which the session `by` makes.
    pub(crate) fn close_directories(self: &Arc<Self>, directories: Vec<Ino>, by: Option<SessionId>) -> Closed {
        let (mut inner, now) = (self.inner(), self.host.boot_us());
        for directory in &directories {
            let notices = inner.promised.grantor.close(*directory, by, now);
            inner.notify(notices, now);
        }
        Closed { registry: self.clone(), directories, awaits_mirrors: false }
    }

    /// In zone 0: lets another zone renew its promises, on the terms of [`Self::renew_promises`]. Returns whether it may.
    pub(in crate::serve::ingress) fn lend_promises(&self, settled: u64) -> bool {
        let promised = &mut self.inner().promised;
        let may = promised.suspensions.0 == settled;
        if may {
            promised.grantor.lend(self.host.boot_us());
        }
        may
    }

    /// Recalls all promises, and gives none until the result is dropped.
    pub(in crate::serve::ingress) fn suspend_promises(&self) -> Suspension<'_> {
        let mut inner = self.inner();
        inner.promised.suspensions.0 += 1;
        inner.recall_all(self.host.boot_us());
        Suspension(self)
    }

    pub(in crate::serve::ingress) fn ended_suspensions(&self) -> u64 {
        self.inner().promised.suspensions.1
    }

    pub(in crate::serve::ingress) fn sweep_promises(&self) {
        let (mut inner, now) = (self.inner(), self.host.boot_us());
        inner.promised.grantor.tick(now);
        inner.promised.grantor.sweep(now);
        inner.release(now);
    }
}
