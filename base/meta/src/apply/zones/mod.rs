//! Applies the entries that add zones and divide their logs into cuts (law 42).

mod orders;
mod sessions;
mod shares;
mod waiting;

use super::{Apply, Fail, SharedLedgers};
use crate::quotas::shares::{Statements, tally_of};
use crate::row::encode;
use crate::txn::SharedRead;
use crate::zones::BIRTHS;
use farshore_types::zone::{Boundary, Cut, MAX_ZONES, Order, ZoneChange, ZoneHeader, ZoneId};
use farshore_types::{ErrorKind, Features, Freeze};

impl Apply<'_> {
    pub(super) fn change_zones(&mut self, change: &ZoneChange, ledgers: &mut dyn SharedLedgers) -> Result<(), Fail> {
        let is_first = self.header.zone().is_first();
        match change {
            ZoneChange::Found(zone) if self.header.zones.is_none() => self.found_zone(*zone),
            ZoneChange::Add(zone) if is_first => self.add_zone(*zone),
            _ if self.header.zones.is_none() => Err(ErrorKind::InvalidArgument.into()),
            ZoneChange::Settle { top, session, has_junction, after } => self.settle_top(*top, *session, *has_junction, *after),
            ZoneChange::Move(change) => self.change_moves(change),
            ZoneChange::Snapshot(index, step) => self.step_snapshot(*index, step),
            ZoneChange::AnchorBranch { top, session, branch, anchors } => self.anchor_branch(*top, *session, *branch, anchors),
            ZoneChange::SettleBranches { after, tops } => Ok(self.settle_branches(*after, tops)?),
            ZoneChange::Elsewhere(news) => self.record_elsewhere(news),
            ZoneChange::Anchor { after, tops } => self.anchor_tops(*after, tops),
            ZoneChange::Announced { directory, since } => self.announced(*directory, *since),
            ZoneChange::Confirm { session, since, holds } => self.confirm(*session, *since, *holds),
            ZoneChange::Tally(tally) if is_first => self.book_tally(tally),
            ZoneChange::Changed if is_first => Ok(()),
            ZoneChange::Cut if is_first => {
                self.begin_cut();
                Ok(())
            }
            ZoneChange::Join { session, zone } if is_first => self.join(*session, *zone),
            ZoneChange::Acknowledge(numbers) if is_first => self.acknowledge(numbers),
            ZoneChange::Enter { cut, freeze } if !is_first => self.enter(*cut, *freeze),
            ZoneChange::Obey { after, number, order } if !is_first => self.obey(*after, *number, order, ledgers),
            _ => Err(ErrorKind::InvalidArgument.into()),
        }
    }

    fn zoning(&mut self) -> &mut ZoneHeader {
        self.header.zones.get_or_insert_default()
    }

    fn found_zone(&mut self, zone: ZoneId) -> Result<(), Fail> {
        if self.volume.is_some() || !(1..MAX_ZONES).contains(&zone.0) {
            return Err(ErrorKind::InvalidArgument.into());
        }
        self.zoning().zone = zone;
        self.header.next_ino += zone.counters().start;
        self.header.next_slice += zone.counters().start;
        Ok(())
    }

    fn add_zone(&mut self, zone: ZoneId) -> Result<(), Fail> {
        if zone.0 != self.header.zone_count() || zone.0 >= MAX_ZONES || self.volume.is_none() {
            return Err(ErrorKind::InvalidArgument.into());
        }
        if !self.header.leaves_ids_for_zones() {
            return Err(ErrorKind::NoSpace.into());
        }
        self.require_features(Features::ZONES)?;
        self.zoning().count = zone.0 + 1;
        self.begin_cut();
        let mut births: Vec<Cut> = self.txn.row(BIRTHS)?.unwrap_or_default();
        births.push(self.zoning().entered.cut);
        self.txn.put(BIRTHS, encode(&births))?;
        for control in self.volume_as_entries()? {
            self.order([zone], Order::Copy(Box::new(control)))?;
        }
        // What zone 0 has used alone is in the books before any other zone gets a share.
        if births.len() == 1 {
            self.book_tally(&tally_of(&self.txn, &self.header, &Statements::new())?)?;
        }
        // The last of a new zone's first orders, so a zone that knows the count is ready.
        Ok(self.order(self.further_zones(), Order::Count(zone.0 + 1))?)
    }

    /// Makes this entry the beginning of a cut, if this is zone 0 of several.
    pub(super) fn begin_cut(&mut self) {
        if self.header.zones.is_some_and(|own| own.zone.is_first()) {
            self.set_boundary(Cut { rank: self.header.lineage.rank(), index: self.index });
        }
    }

    fn enter(&mut self, cut: Cut, freeze: Option<Freeze>) -> Result<(), Fail> {
        if cut <= self.zoning().entered.cut {
            return Err(ErrorKind::Changed.into());
        }
        if let Some(freeze) = freeze {
            self.freeze(freeze)?;
        }
        self.set_boundary(cut);
        Ok(())
    }

    fn set_boundary(&mut self, cut: Cut) {
        self.zoning().entered = Boundary { index: self.index, after: self.zoning().entered.cut, cut };
    }
}
