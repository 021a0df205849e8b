//! A volume with any number of zones, and what its leaders and a client do for transfers.

use super::*;
use farshore_meta::{Place, Prepared};

pub(super) struct Volume(pub Vec<History<Memory>>);

impl Volume {
    /// Only zone 0 has the session `BOB`.
    pub fn new(count: u16) -> Volume {
        let mut v = Volume(vec![History::of_version(ZONES_SINCE)]);
        v.0[0].open(BOB);
        for zone in (1..count).map(ZoneId) {
            let mut further = History::empty(Memory::new());
            further.start(US, 0);
            further.control(Control::Version(ZONES_SINCE)).unwrap();
            further.control(Control::Zone(ZoneChange::Found(zone))).unwrap();
            v.0.push(further);
            v.govern(Control::Zone(ZoneChange::Add(zone))).unwrap();
            v.govern(Control::Zone(ZoneChange::Join { session: ALICE, zone })).unwrap();
        }
        v
    }

    pub fn zones(&self) -> impl Iterator<Item = ZoneId> + use<> {
        (0..self.0.len() as u16).map(ZoneId)
    }

    pub fn zone(&mut self, zone: ZoneId) -> &mut History<Memory> {
        &mut self.0[usize::from(zone.0)]
    }

    pub fn read<T>(&self, zone: ZoneId, read: impl FnOnce(&dyn KvRead) -> Result<T, StorageError>) -> T {
        read(&*self.0[usize::from(zone.0)].store.read().unwrap()).unwrap()
    }

    /// Applies an entry in zone 0, and lets the others carry out their orders.
    pub fn govern(&mut self, control: Control) -> Outcome {
        let outcome = self.0[0].control(control);
        for zone in self.zones().skip(1) {
            let mut after = self.zone(zone).header().zones.unwrap().orders;
            for NumberedOrder { number, order, .. } in
                self.read(ZoneId::FIRST, |kv| farshore_meta::zone_orders(kv, zone, after, 99))
            {
                self.zone(zone).control(Control::Zone(ZoneChange::Obey { after, number, order })).unwrap();
                self.0[0].control(Control::Zone(ZoneChange::Acknowledge(vec![(zone, number)]))).unwrap();
                after = number;
            }
        }
        outcome
    }

    pub fn step(&mut self, zone: ZoneId, change: MoveChange) -> Outcome {
        let control = Control::Zone(ZoneChange::Move(change));
        if zone.is_first() { self.govern(control) } else { self.zone(zone).control(control) }
    }

    pub fn tally(&mut self) {
        for zone in self.zones().chain(self.zones()) {
            let statements = self.read(ZoneId::FIRST, |kv| farshore_meta::statements(kv, zone));
            let tally = self.read(zone, |kv| farshore_meta::tally(kv, &statements));
            self.govern(Control::Zone(ZoneChange::Tally(tally))).unwrap();
        }
    }

    /// Purges all orphans, and delivers each waiting notice twice.
    pub fn tidy(&mut self) {
        for from in self.zones() {
            let inos = self.read(from, |kv| farshore_meta::orphans(kv, None, 999));
            self.zone(from).control(Control::Purge { inos }).unwrap();
            for (to, _) in self.read(from, farshore_meta::notified_zones) {
                let notices = self.read(from, |kv| farshore_meta::notices(kv, to, 0, LogIndex(u64::MAX)));
                let early =
                    MoveChange::Notices { from, notices: notices.iter().copied().skip(1).step_by(2).collect(), overtakes: true };
                self.step(to, early.clone()).unwrap();
                for _ in 0..2 {
                    self.step(to, early.clone()).unwrap();
                    self.step(to, MoveChange::Notices { from, notices: notices.clone(), overtakes: false }).unwrap();
                }
                self.step(from, MoveChange::Delivered { to, numbers: notices.iter().map(|(number, _)| *number).collect() })
                    .unwrap();
            }
        }
    }

    pub fn zone_of(&self, ino: Ino) -> ZoneId {
        let next = |zone: &ZoneId| self.read(*zone, |kv| farshore_meta::forward_of(kv, ino));
        std::iter::successors(Some(ZoneId::of_id(ino.0)), next).last().unwrap()
    }

    pub fn at(&mut self, ino: Ino) -> &mut History<Memory> {
        self.zone(self.zone_of(ino))
    }

    pub fn begin(&mut self, from: ZoneId, to: ZoneId) -> u64 {
        let number = self.read(ZoneId::FIRST, farshore_meta::last_transfer).map_or(1, |(last, _)| last.number + 1);
        self.step(ZoneId::FIRST, MoveChange::Begin(Transfer { number, from, to })).map(|_| number).unwrap()
    }

    /// Freezes and stages a directory. Returns the entry that commits that.
    pub fn prepare(&mut self, directory: Ino, to: ZoneId, purpose: Purpose) -> Result<MoveChange, Obstacle> {
        let from = self.zone_of(directory);
        let number = self.begin(from, to);
        self.step(from, MoveChange::Freeze { number, purpose, directories: vec![directory] }).unwrap();
        let Prepared { waybill, obstacles, .. } = self.read(from, |kv| farshore_meta::prepared(kv, number)).unwrap();
        let (mut next, mut page) = (waybill.members.first().map(|first| (*first, vec![])), 0);
        while let Some(cursor) = next {
            let cargo = self.read(from, |kv| farshore_meta::cargo_page(kv, number, &cursor, LogIndex(0))).unwrap();
            self.step(to, MoveChange::Stage { number, page, cargo: cargo.bytes }).unwrap();
            (next, page) = (cargo.next, page + 1);
        }
        let refused = self.read(to, |kv| farshore_meta::prepared(kv, number)).unwrap().obstacles;
        let Some((_, obstacle)) = obstacles.first().or(refused.first()) else {
            return Ok(MoveChange::Commit { number, purpose, waybill });
        };
        self.step(ZoneId::FIRST, MoveChange::Abort { number }).unwrap();
        Err(*obstacle)
    }

    pub fn transfer(&mut self, directory: Ino, to: ZoneId, purpose: Purpose) -> Result<(), Obstacle> {
        if self.zone_of(directory) != to {
            let commit = self.prepare(directory, to, purpose)?;
            self.step(ZoneId::FIRST, commit).unwrap();
        }
        Ok(())
    }

    /// Requests a move, which never ends.
    pub fn any_move(&mut self) -> Purpose {
        self.step(ZoneId::FIRST, MoveChange::Request { directory: ROOT, to: ZoneId::FIRST }).map(|_| Purpose::Move(1)).unwrap()
    }

    /// Sends a request once, to the zone of its first inode.
    pub fn attempt(&mut self, session: SessionId, op: impl Into<AnyOp>) -> Outcome {
        let op = op.into();
        self.attempt_at(session, op.residents()[0].unwrap(), op)
    }

    pub fn attempt_at(&mut self, session: SessionId, ino: Ino, op: AnyOp) -> Outcome {
        let zone = self.at(ino);
        zone.used.entry(session).or_default();
        let outcome = zone.apply_op(session, op).outcomes.remove(0);
        *zone.used.get_mut(&session).unwrap() -= u64::from(outcome == Err(Busy));
        outcome
    }

    /// Does all that an operation needs. A junction that it would remove is joined with its top first.
    pub fn op(&mut self, op: Op) -> Outcome {
        for _ in 0..8 {
            if let [one, other] = Vec::from_iter(op.subjects())[..] {
                self.visit(one, other).or_else(|_| self.visit(other, one)).unwrap();
            }
            match self.attempt(ALICE, op.clone()) {
                Err(Busy) => self.tally(),
                Err(NEEDS_MEETING) => self.permit(&Vec::from_iter(op.subjects())),
                Err(Changed) => {
                    let (parent, name) = op.names().pop().unwrap();
                    let found = self.at(parent).query(Query::Lookup { parent, name: name.to_vec() }).unwrap();
                    if self.visit(found.attrs().next().unwrap().ino, parent).is_err() {
                        return Err(NotEmpty);
                    }
                }
                outcome => return outcome,
            }
        }
        panic!("{op:?} gets no answer");
    }

    fn visit(&mut self, guest: Ino, host: Ino) -> Result<(), Obstacle> {
        let Place::Here { member, .. } = self.read(self.zone_of(guest), |kv| farshore_meta::place_of(kv, guest, ROOT)) else {
            panic!()
        };
        self.transfer(member, self.zone_of(host), Purpose::Visit)
    }

    pub fn permit(&mut self, directories: &[Ino]) {
        let zone = self.zone_of(directories[0]);
        let number = self.begin(zone, zone);
        let above = |(ino, zone): &(Ino, ZoneId)| self.read(*zone, |kv| farshore_meta::top_above(kv, *ino));
        let way = |ino: &Ino| std::iter::successors(above(&(*ino, zone)), above).map(|(top, _)| top).collect();
        let ways = directories.iter().map(way).collect();
        self.step(zone, MoveChange::Permit { number, ways }).unwrap();
    }

    pub fn make(&mut self, parent: Ino, name: &str, node: NewNode) -> Ino {
        attr(self.op(make(parent, name, node))).ino
    }

    /// Recounts all zones, and matches their junctions and tops.
    pub fn check(&self) {
        let (mut junctions, mut tops) = (vec![], vec![]);
        for zone in self.zones() {
            assert_eq!(self.read(zone, |kv| farshore_meta::recount(kv, &|_| ())).faults, [], "zone {zone}");
            for (ino, role) in self.read(zone, |kv| farshore_meta::parts(kv, None, 1000)) {
                match role {
                    PartRole::Top { above, .. } => tops.push((ino, above, zone)),
                    PartRole::Spreading | PartRole::Pinned => {}
                    _ => junctions.push((ino, zone, self.read(zone, |kv| farshore_meta::forward_of(kv, ino)).unwrap())),
                }
            }
        }
        junctions.sort();
        tops.sort();
        assert_eq!(junctions, tops);
    }
}
