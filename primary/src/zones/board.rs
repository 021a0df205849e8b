//! Zone 0's table of the other zones' reports, and the watermarks of the whole volume that follow from it.
//!
//! One zone may have all blocks at the cuts 5 and 9, and another at 5 and 7. So `recoverable` is not the least of the zones' own
//! watermarks. The search for it descends until all zones agree, and asks them about a *probe* where their reports do not reach.

use super::boundaries::{Gap, below_gaps};
use super::messages::{Marks, Position, Report};
use crate::plant::{ZoneFault, has_zone_fault};
use farshore_types::zone::{Cut, ZoneId};
use farshore_types::{LocalTime, Rank};
use std::collections::BTreeMap;

/// A search that has needed probes is repeated after so many microseconds at the earliest.
const SEARCH_US: u64 = 100_000;

#[derive(Debug, Default)]
pub(super) struct Board {
    reports: BTreeMap<ZoneId, (LocalTime, Report)>,
    /// The highest cut that each zone has reported as entered.
    entered: BTreeMap<ZoneId, Cut>,
    /// The rank of the history on which the marks count.
    pub under: Rank,
    births: Vec<Cut>,
    pub marks: Marks,
    /// The cut that all further zones have closed.
    pub closed_by_others: Cut,
    /// Some zone cannot go back to this cut or an earlier one.
    pub forgotten: Cut,
    searched_us: Option<LocalTime>,
    goal: Option<Cut>,
}

/// Zone 0's own part.
pub(super) struct Own {
    pub under: Rank,
    pub births: Vec<Cut>,
    pub received: Cut,
    pub closed: Cut,
    pub floor: Option<Cut>,
    pub gaps: Vec<Gap>,
}

/// What is known about the last cut up to some bound at which no block is lacking.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Complete {
    Nowhere,
    Unreported,
    At(Cut),
}

impl Board {
    /// Keeps a report unless it has a later one. A group that starts on other disks may go back to an earlier term.
    pub fn take(&mut self, report: Report, now: LocalTime) {
        self.entered.insert(report.zone, self.entered(report.zone).max(report.entered));
        if self.heard(report.zone, now).is_none_or(|known| known.stamp <= report.stamp) {
            self.reports.insert(report.zone, (now, report));
        }
    }

    pub fn reports(&self) -> impl Iterator<Item = &Report> {
        self.reports.values().map(|(_, report)| report)
    }

    pub fn entered(&self, zone: ZoneId) -> Cut {
        self.entered.get(&zone).copied().unwrap_or_default()
    }

    /// Whether each of so many zones has reported to this leader, and none a later cut of this epoch than the open one. Until then zone 0 may
    /// run on an older copy of its disks, and a new cut would hide that.
    pub fn confirms(&self, open: Cut, count: u16) -> bool {
        let is_known = |entered: &Cut| entered.rank != open.rank || *entered <= open;
        (1..count).all(|zone| self.entered.get(&ZoneId(zone)).is_some_and(is_known))
    }

    pub fn last(&self, zone: ZoneId) -> Option<&Report> {
        self.reports.get(&zone).map(|(_, report)| report)
    }

    /// A zone's last report, unless the zone is silent.
    pub fn heard(&self, zone: ZoneId, now: LocalTime) -> Option<&Report> {
        self.reports.get(&zone).filter(|(heard, _)| now < heard + super::LEASE_US).map(|(_, report)| report)
    }

    /// Each further zone's birth, and its position if it has reported one on this history.
    fn positions(&self) -> impl Iterator<Item = (Cut, Option<&Position>)> {
        let position = |zone| self.last(ZoneId(zone)).filter(|report| report.under == self.under).map(|report| &report.position);
        let birth = |birth: &Cut| if has_zone_fault(ZoneFault::BirthIgnored) { Cut::default() } else { *birth };
        self.births.iter().map(birth).zip((1..).map(position))
    }

    fn least(&self, mark: impl Fn(&Position) -> Cut) -> Cut {
        self.positions().map(|(birth, position)| position.map_or(birth, &mark).max(birth)).min().unwrap_or_default()
    }

    /// The last cut up to this one that no zone has skipped by a snapshot. A zone is empty at its birth, whatever it has skipped.
    fn common(&self, cut: Cut, mut gaps: Vec<Gap>) -> Cut {
        for (birth, position) in self.positions() {
            gaps.extend(position.iter().flat_map(|position| &position.gaps).map(|(last, end)| (birth.max(*last), *end)));
        }
        if has_zone_fault(ZoneFault::SnapshotIgnored) { cut } else { below_gaps(&gaps, cut) }
    }

    /// The least of what the further zones say about a bound.
    fn complete(&self, bound: Cut) -> Complete {
        let of_zone = |(birth, position): (Cut, Option<&Position>)| {
            let mut answers = position.into_iter().flat_map(|position| &position.complete);
            match answers.find(|(asked, best)| bound <= *asked && *best <= Some(bound)) {
                _ if bound <= birth => Complete::At(bound),
                Some((_, best)) => best.map_or(Complete::Nowhere, |best| Complete::At(best.max(birth))),
                None if has_zone_fault(ZoneFault::LeastWatermark) => Complete::At(bound),
                None => Complete::Unreported,
            }
        };
        self.positions().map(of_zone).min().unwrap_or(Complete::At(bound))
    }

    /// The zones' common goal (law 13). It stays until `recoverable` has got to it, or a zone has given it up.
    pub fn goal(&mut self, given_up: Option<Cut>) -> Cut {
        let closed = self.marks.closed;
        self.goal.take_if(|goal| Some(*goal) <= self.marks.recoverable || Some(*goal) == given_up || *goal > closed);
        *self.goal.get_or_insert(closed)
    }

    /// Lets the next search begin at once, and from the top.
    pub fn search_again(&mut self) {
        (self.marks.probe, self.searched_us) = (None, None);
    }

    /// Brings the marks up to date. `complete` gives zone 0's last cut up to a bound at which it lacks no block.
    pub fn advance<E>(&mut self, own: Own, complete: impl Fn(Cut) -> Result<Option<Cut>, E>, now: LocalTime) -> Result<(), E> {
        if self.under != own.under {
            (self.under, self.marks, self.searched_us, self.goal) = (own.under, Marks::default(), None, None);
        }
        self.births = own.births;
        self.closed_by_others = self.least(|position| position.closed);
        self.forgotten = self.positions().filter_map(|(_, position)| Some(position?.forgotten)).max().unwrap_or_default();
        self.marks.received = self.least(|position| position.received).min(own.received);
        (self.marks.closed, self.marks.floor) = (self.common(self.closed_by_others.min(own.closed), own.gaps), own.floor);
        if let Some(cut) = self.marks.recoverable
            && (complete(cut)? != Some(cut) || ![Complete::At(cut), Complete::Unreported].contains(&self.complete(cut)))
        {
            self.marks.recoverable = None;
        }
        self.search(complete, now)
    }

    fn search<E>(&mut self, complete: impl Fn(Cut) -> Result<Option<Cut>, E>, now: LocalTime) -> Result<(), E> {
        let probe = self.marks.probe.take().filter(|probe| *probe <= self.marks.closed);
        let mut bound = probe.unwrap_or(self.marks.closed);
        while let Some(cut) = complete(bound)?.filter(|cut| Some(*cut) > self.marks.recoverable) {
            match self.complete(cut) {
                Complete::At(lower) if lower < cut => bound = lower,
                Complete::At(_) => self.marks.recoverable = Some(cut),
                Complete::Nowhere => break,
                Complete::Unreported => {
                    self.marks.probe = self.searched_us.is_none_or(|last| now >= last + SEARCH_US).then_some(cut);
                    return Ok(());
                }
            }
        }
        self.searched_us = probe.map(|_| now).or(self.searched_us);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::LogIndex;

    fn cut(index: u64) -> Cut {
        Cut { index: LogIndex(index), ..Cut::default() }
    }

    /// The result for zones that were born at cut 1, have closed cut 9, and have all blocks at these cuts.
    fn recoverable(board: &mut Board, zones: &[&[u64]]) -> Option<u64> {
        for round in 0..10 {
            for (zone, complete) in (1..).map(ZoneId).zip(zones) {
                let answer = |bound| (bound, complete.iter().map(|index| cut(*index)).filter(|at| *at <= bound).max());
                let complete = [Some(cut(9)), board.marks.probe, board.marks.recoverable].into_iter().flatten().map(answer);
                let position = Position { closed: cut(9), complete: complete.collect(), ..Position::default() };
                board.take(Report { zone, position, ..Report::default() }, round);
            }
            let own = Own {
                under: Rank::default(),
                births: vec![cut(1); 2],
                received: cut(9),
                closed: cut(9),
                floor: None,
                gaps: vec![],
            };
            board.advance(own, |bound| Ok::<_, ()>(Some(bound)), round).unwrap();
        }
        board.marks.recoverable.map(|cut| cut.index.0)
    }

    #[test]
    fn law_42_recoverable_is_a_cut_at_which_every_zone_has_its_blocks() {
        assert_eq!(recoverable(&mut Board::default(), &[&[3, 5, 9], &[3, 4, 7]]), Some(3));
        assert_eq!(recoverable(&mut Board::default(), &[&[9]]), Some(1), "a zone that never reported is empty at its birth");
    }

    #[test]
    fn law_42_the_open_cut_is_confirmed_only_by_all_zones() {
        let mut board = Board::default();
        for (zone, entered, is_confirmed) in [(1, 5, false), (2, 3, true), (2, 8, false), (2, 5, false)] {
            board.take(Report { zone: ZoneId(zone), entered: cut(entered), ..Report::default() }, 0);
            assert_eq!(board.confirms(cut(5), 3), is_confirmed, "zone {zone} has entered cut {entered}");
        }
    }

    #[test]
    fn law_42_the_closed_cut_is_one_that_no_zone_has_skipped() {
        let closed = |closed, gaps: [&[(u64, u64)]; 3]| {
            let [own, others @ ..] = gaps.map(|gaps| Vec::from_iter(gaps.iter().map(|(last, end)| (cut(*last), cut(*end)))));
            let mut board = Board::default();
            for (zone, gaps) in (1..).map(ZoneId).zip(others) {
                let position = Position { closed: cut(closed), gaps, ..Position::default() };
                board.take(Report { zone, position, ..Report::default() }, 0);
            }
            let (births, closed) = (vec![cut(2); 2], cut(closed));
            let own = Own { under: Rank::default(), births, received: closed, closed, floor: None, gaps: own };
            board.advance(own, |_| Ok::<_, ()>(None), 0).unwrap();
            board.marks.closed.index.0
        };
        assert_eq!([5, 6, 9, 10].map(|at| closed(at, [&[], &[(5, 9)], &[]])), [5, 5, 5, 10]);
        assert_eq!(closed(9, [&[(3, 5)], &[(7, 9)], &[(4, 8)]]), 3, "each gap leads into the next");
        assert_eq!(closed(9, [&[], &[(0, 9)], &[]]), 2, "a zone that was empty goes back to its birth");
    }

    #[test]
    fn law_20_recoverable_is_withdrawn_when_one_zone_no_longer_knows_its_bucket() {
        let board = &mut Board::default();
        assert_eq!(recoverable(board, &[&[9], &[9]]), Some(9));
        assert_eq!(recoverable(board, &[&[9], &[]]), None);
    }
}
