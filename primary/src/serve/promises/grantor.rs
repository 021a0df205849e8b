//! The primary's side of promises: which directories each mirror was promised, and which replies wait for which mirror.
//!
//! A hold belongs to a session and not to a reply. So it also holds the reply to a repeated request, which changes nothing itself.
//!
//! Only [`Grantor::tick`] lets promises expire. A table that has outlived its time was enforced all along, and may be renewed.

use super::table::Table;
use super::{GRACE_US, KEPT_US};
use crate::plant::{self, PromiseFault};
use farshore_meta::Changes;
use farshore_types::{ClusterId, Ino, LocalTime, LogIndex, SessionId};
use farshore_wire::v1;
use std::collections::BTreeMap;

/// Promises are not renewed while a change has been held for longer, in microseconds. So no reply waits much longer than this and
/// [`KEPT_US`] together.
pub(super) const LATE_US: u64 = 500_000;
/// A mirror for which a change was held for so long gets no promise for [`BARRED_US`].
pub(super) const TOO_LATE_US: u64 = 1_000_000;
pub(super) const BARRED_US: u64 = 60_000_000;

/// One stream of the changelog. Each has its own promises, because an earlier leader of the mirror may still trust those that it got.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FeedId {
    pub cluster: ClusterId,
    number: u64,
}

#[derive(Debug, Default)]
struct Mirror {
    /// What its cluster has reported as applied, on any stream.
    applied: LogIndex,
    /// The last entry of which the primary wants to hear at once that it is applied.
    awaited: LogIndex,
    /// The last entry for which anybody waits, here or in the mirror's region.
    urgent: LogIndex,
    /// Until then the mirror may have promises of an earlier leader.
    grace_until: Option<LocalTime>,
    barred_until: LocalTime,
}

impl Mirror {
    fn await_entry(&mut self, index: LogIndex) {
        (self.awaited, self.urgent) = (self.awaited.max(index), self.urgent.max(index));
    }

    fn made_wait(&mut self, waited_us: u64, now: LocalTime) {
        if waited_us >= TOO_LATE_US {
            self.barred_until = now + BARRED_US;
        }
    }
}

#[derive(Debug, Default)]
pub struct Grantor {
    mirrors: BTreeMap<ClusterId, Mirror>,
    tables: BTreeMap<FeedId, Table>,
    /// The last number of a stream or a series.
    last_number: u64,
}

impl Grantor {
    pub fn open(&mut self, cluster: ClusterId) -> FeedId {
        self.last_number += 1;
        FeedId { cluster, number: self.last_number }
    }

    /// Makes all replies wait for this mirror, until the promises that an earlier leader may have given it have expired.
    pub fn begin_grace(&mut self, cluster: ClusterId, now: LocalTime) {
        if !plant::has(PromiseFault::NoGrace) {
            self.mirrors.entry(cluster).or_default().grace_until = Some(now + GRACE_US);
        }
    }

    /// Forgets how far the mirrors are, since the same indexes may now name other entries.
    pub fn new_epoch(&mut self) {
        for mirror in self.mirrors.values_mut() {
            *mirror = Mirror { grace_until: mirror.grace_until, barred_until: mirror.barred_until, ..Mirror::default() };
        }
    }

    /// Renews a stream's promises and adds those that it may have of `wanted`. The caller has proven its lead since the request came, and
    /// reads the mark's index afterwards. Returns the mark without stamp and index.
    pub fn renew(&mut self, feed: FeedId, wanted: &[u64], now: LocalTime) -> v1::Mark {
        let is_barred = now < self.mirrors.entry(feed.cluster).or_default().barred_until;
        if is_barred || self.tables.get(&feed).map_or(wanted.is_empty(), |table| table.longest_wait(now) > LATE_US) {
            return v1::Mark::default();
        }
        self.last_number += 1;
        let series = self.last_number;
        let table = self.tables.entry(feed).or_insert_with(|| Table::new(series));
        table.expires_us = now + KEPT_US;
        let directories = wanted.iter().copied().filter(|directory| table.give(Ino(*directory), now)).collect();
        v1::Mark { series: table.series, directories, ..v1::Mark::default() }
    }

    /// Records an entry before any of its replies is sent. `reads_at` gives the mirror at which a session reads. Returns whether a promise
    /// covers the entry.
    pub fn applied(
        &mut self,
        index: LogIndex,
        changes: &Changes,
        reads_at: impl Fn(SessionId) -> Option<ClusterId>,
        now: LocalTime,
    ) -> bool {
        let mut is_covered = false;
        for (feed, table) in &mut self.tables {
            let mirror = self.mirrors.entry(feed.cluster).or_default();
            // Nobody waits for an entry that belongs to no session.
            if !changes.scopes.is_empty() && mirror.applied < index && table.note_passages(index, changes, now) {
                is_covered = true;
                mirror.await_entry(index);
            }
            for &(session, scope) in &changes.scopes {
                if table.changed(index, scope, reads_at(session) == Some(feed.cluster), now) {
                    is_covered = true;
                    if mirror.applied < index {
                        table.hold(Some(session), index, now);
                        mirror.await_entry(index);
                    }
                }
            }
        }
        is_covered
    }

    /// Recalls the promises for a directory ahead of a name that may lead anywhere, also that of the writer's own region.
    pub fn withdraw(&mut self, directory: Ino, now: LocalTime) {
        self.tables.values_mut().for_each(|table| table.withdraw_ahead(directory, now));
    }

    /// Whether such a name must still wait. A mirror that does not answer loses its promises within [`LATE_US`] and [`KEPT_US`].
    pub fn awaits(&self, directory: Ino) -> bool {
        self.tables.values().any(|table| table.awaits(directory))
    }

    /// The mirror for which a reply of the entry `index` must wait, if there is one. A client with `reads_at` waits for that mirror itself.
    pub fn blocker(&mut self, session: SessionId, reads_at: Option<ClusterId>, index: LogIndex) -> Option<ClusterId> {
        let mut blocker = None;
        for (cluster, mirror) in &mut self.mirrors {
            if mirror.grace_until.is_some() && mirror.applied < index {
                mirror.await_entry(index);
                blocker = Some(*cluster);
            }
        }
        let mut holding = self.tables.iter().filter(|(_, table)| table.holds(session, index)).map(|(feed, _)| feed.cluster);
        blocker.or_else(|| holding.find(|cluster| Some(*cluster) != reads_at))
    }

    /// Only a planted fault calls this.
    pub fn drop_holds(&mut self, session: SessionId) {
        self.tables.values_mut().for_each(|table| table.drop_holds(session));
    }

    /// Records that somebody in the mirror's region waits for this entry.
    pub fn hurry(&mut self, cluster: ClusterId, index: LogIndex) {
        let mirror = self.mirrors.entry(cluster).or_default();
        mirror.urgent = mirror.urgent.max(index);
    }

    /// The feed sends the entries up to this one (inclusive) without a pause.
    pub fn urgent(&self, cluster: ClusterId) -> LogIndex {
        self.mirrors.get(&cluster).map_or(LogIndex(0), |mirror| mirror.urgent)
    }

    /// The stream's next recall, if there is news since its `last` one.
    pub fn next_recall(&mut self, feed: FeedId, last: &v1::Recall) -> Option<v1::Recall> {
        let (mirror, serial) = (self.mirrors.get(&feed.cluster)?, last.serial + 1);
        let directories = self.tables.get_mut(&feed).map_or_else(Vec::new, |table| table.take_recalled(serial));
        let is_news = !directories.is_empty() || mirror.awaited > mirror.applied.max(LogIndex(last.index));
        is_news.then(|| v1::Recall {
            serial,
            index: mirror.awaited.0,
            directories: directories.iter().map(|ino| ino.0).collect(),
        })
    }

    /// Records a mirror's report. Its index ends holds for all its streams, because only a leader that has it can prove its lead.
    pub fn reached(&mut self, feed: FeedId, reached: v1::Reached, now: LocalTime) {
        let mirror = self.mirrors.entry(feed.cluster).or_default();
        mirror.applied = mirror.applied.max(LogIndex(reached.applied));
        for (_, table) in self.tables.iter_mut().filter(|(other, _)| other.cluster == feed.cluster) {
            mirror.made_wait(table.longest_wait(now), now);
            table.reached(mirror.applied);
        }
        if let Some(table) = self.tables.get_mut(&feed) {
            table.obeyed(reached.recall);
        }
    }

    /// Ends the promises and the grace periods whose time is over.
    pub fn tick(&mut self, now: LocalTime) {
        let Grantor { mirrors, tables, .. } = self;
        tables.retain(|feed, table| {
            mirrors.entry(feed.cluster).or_default().made_wait(table.longest_wait(now), now);
            table.sweep(now);
            now < table.expires_us
        });
        for mirror in mirrors.values_mut() {
            mirror.grace_until = mirror.grace_until.filter(|until| now < *until);
        }
    }

    /// Whether no reply can be held, so that no tick is needed.
    pub fn is_idle(&self) -> bool {
        self.tables.is_empty() && self.mirrors.values().all(|mirror| mirror.grace_until.is_none())
    }
}
