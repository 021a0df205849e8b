//! A journal lies in one zone. A change of another zone is written through, after all that the journal keeps, so the order of a client's
//! changes holds across zones (law 42). A series of such changes ends the journal, and the next one begins in their zone.

use super::journal::Journal;
use super::rules::WriteBackState;
use super::{Journals, WriteBack, first_lease};
use crate::session::Session;
use farshore_types::zone::ZoneId;
use farshore_types::{Change, Ino, Locked, NodeKind, Op};

/// The journal moves after so many changes in a row in one other zone. A move costs about as much as writing these through.
const SERIES: u32 = 8;

/// The zone of the last changes, and their number. Pure.
#[derive(Default)]
pub(super) struct Series(ZoneId, u32);

impl Series {
    /// Counts a change, and returns whether the journal should be in its zone.
    fn add(&mut self, zone: ZoneId) -> bool {
        *self = Series(zone, if self.0 == zone { self.1.saturating_add(1) } else { 1 });
        self.1 >= SERIES
    }
}

impl WriteBack {
    /// The zone in whose journal an operation may be kept. `None` if it must go directly to the cluster.
    pub(super) async fn enter_zone(&self, op: &Op) -> Option<ZoneId> {
        let session = &self.journals.session;
        if session.zone_count() == 1 {
            return Some(ZoneId::FIRST);
        }
        let zone = session.zone_of(op.subjects().next()?.0);
        op.subjects().all(|ino| session.zone_of(ino.0) == zone).then_some(())?;
        let moves = self.series.locked().add(zone) && first_lease(op).is_some();
        if let Some(journal) = self.current().filter(|journal| journal.zone != zone) {
            moves.then(|| journal.change(WriteBackState::end))?;
            // A journal cannot end while its zone is down. The change is then written through, after the journal's own.
            let is_over = |state: &WriteBackState| journal.is_finished(state) || session.is_silent(journal.zone);
            Box::pin(journal.wait(self.journals.stalled_after, is_over)).await.ok()?;
        }
        Some(zone)
    }
}

impl Journals {
    /// The session for the requests of a journal in this zone. A failover may have gone back to before the zone was added. The records
    /// are then from before that failover, so zone 0 applies none, and they go to a conflict directory.
    pub(super) fn session_in(&self, zone: ZoneId) -> Session {
        self.session.in_zone(if zone.0 < self.session.zone_count() { zone } else { ZoneId::FIRST })
    }
}

impl Journal {
    pub fn session(&self) -> Session {
        self.journals.session_in(self.zone)
    }

    /// Whether a change renames a directory that may have junctions below it. The cluster refuses some of those.
    pub fn may_move_junctions(&self, state: &WriteBackState, change: &Change) -> bool {
        let Change::Rename { parent, name, .. } = change else { return false };
        let moved = || state.attr(state.lookup(*parent, name).ok()?);
        self.journals.session.zone_count() > 1 && moved().is_some_and(|attr| attr.kind == NodeKind::Directory)
    }

    /// Whether an inode lies in the journal's zone. A junction does not.
    pub fn covers(&self, ino: Ino) -> bool {
        self.journals.session.zone_of(ino.0) == self.zone
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_journal_follows_a_series_and_stays_while_zones_take_turns() {
        let mut series = Series::default();
        assert!((0..100).all(|turn| !series.add(ZoneId(turn / 3 % 2))));
        assert_eq!((1..).find(|_| series.add(ZoneId(2))), Some(SERIES));
    }
}
