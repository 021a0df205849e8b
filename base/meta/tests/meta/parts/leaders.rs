//! What the leaders of the two zones do between requests.

use super::*;
use farshore_meta::WaitingRequest;

impl Zones {
    pub(super) fn change(&mut self, zone: usize, change: ZoneChange) -> Outcome {
        self.0[zone].control(Control::Zone(change))
    }

    /// Applies an entry in zone 0, and all that follows from it.
    pub(super) fn govern(&mut self, control: Control) -> Outcome {
        let outcome = self.0[0].control(control);
        self.settle();
        outcome
    }

    /// Lets zone 1 carry out its next order. Returns whether it had one.
    pub(super) fn obey(&mut self) -> bool {
        let after = self.0[1].header().zones.unwrap().orders;
        let next = self.read(0, |kv| farshore_meta::zone_orders(kv, ZoneId(1), after, 1)).pop();
        let Some(NumberedOrder { number, order, .. }) = next else { return false };
        self.change(1, ZoneChange::Obey { after, number, order }).unwrap();
        self.change(0, ZoneChange::Acknowledge(vec![(ZoneId(1), number)])).is_ok()
    }

    /// Records what the other zone uses, and returns this one's tally if it has anything to say.
    pub(super) fn tally(&mut self, zone: usize) -> Option<ZoneChange> {
        let statements = self.read(0, |kv| farshore_meta::statements(kv, ZoneId(zone as u16)));
        let news = self.read(zone, |kv| farshore_meta::news_from_elsewhere(kv, &statements));
        if !news.is_empty() {
            self.change(zone, ZoneChange::Elsewhere(news)).unwrap();
        }
        Some(self.read(zone, |kv| farshore_meta::tally(kv, &statements))).filter(|it| !it.lines.is_empty()).map(ZoneChange::Tally)
    }

    /// The entry that gives the tops below a directory their anchors.
    pub(super) fn announcement(&self, directory: Ino) -> ZoneChange {
        let tops =
            self.read(zone_of(directory), |kv| farshore_meta::anchors_above(kv, &farshore_meta::junctions_below(kv, directory)?));
        ZoneChange::Anchor { after: self.0[1 - zone_of(directory)].header().index, tops }
    }

    fn announce(&mut self, zone: usize) {
        for (directory, since) in self.read(zone, farshore_meta::unannounced) {
            self.change(1 - zone, self.announcement(directory)).unwrap();
            self.change(zone, ZoneChange::Announced { directory, since }).unwrap();
        }
    }

    fn confirm(&mut self, zone: usize) {
        for request in self.read(zone, farshore_meta::waiting_requests) {
            let WaitingRequest { session, since, premise: Some((top, premise)), holds: None, .. } = request else { continue };
            if let Premise::Anchored(anchors) = premise.clone() {
                self.change(1 - zone, ZoneChange::Anchor { after: self.0[1 - zone].header().index, tops: vec![(top, anchors)] })
                    .unwrap();
            }
            let holds = self.read(1 - zone, |kv| farshore_meta::premise_holds(kv, session, top, &premise));
            self.change(zone, ZoneChange::Confirm { session, since, holds }).unwrap();
        }
    }

    /// Runs both leaders until they have nothing left to do.
    pub(super) fn settle(&mut self) {
        let entries = |z: &Zones| z.0[0].log.len() + z.0[1].log.len();
        for _ in 0..20 {
            let before = entries(self);
            for zone in 0..2 {
                while self.obey() {}
                self.announce(zone);
                self.confirm(zone);
                if let Some(tally) = self.tally(zone) {
                    self.change(0, tally).unwrap();
                }
            }
            if entries(self) == before {
                return;
            }
        }
        panic!("the logs keep growing: {:?}", self.0[0].log.last());
    }

    /// Sends a request once. One that has to wait keeps its sequence.
    pub(super) fn attempt(&mut self, zone: usize, session: SessionId, op: impl Into<AnyOp>) -> Outcome {
        let outcome = self.0[zone].apply_op(session, op).outcomes.remove(0);
        *self.0[zone].used.get_mut(&session).unwrap() -= u64::from(outcome == Err(Busy));
        outcome
    }

    /// Sends a request until it has its answer. It may wait once for a premise, and once for room.
    pub(super) fn ask(&mut self, zone: usize, session: SessionId, op: impl Into<AnyOp> + Clone) -> Outcome {
        for _ in 0..2 {
            match self.attempt(zone, session, op.clone()) {
                Err(Busy) => self.settle(),
                outcome => return outcome,
            }
        }
        self.attempt(zone, session, op)
    }
}
