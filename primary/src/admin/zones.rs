//! Answers the calls that describe and add zones, and that move trees between them.

use super::{Admin, Failure, accepted};
use crate::raft::types::Response;
use crate::zones::errand::Errand;
use farshore_types::zone::{MAX_MOVES, MAX_ZONES, MoveChange, ZoneChange, ZoneId};
use farshore_types::{Control, ErrorKind, Ino, Role, SharedBody};
use farshore_wire::admin::AdminAnswer;
use farshore_wire::zone::ZoneView;

impl Admin<'_> {
    pub(super) fn zone_view(&self) -> Result<AdminAnswer, Failure> {
        let (zone, zones) = (self.config.zone(), &self.observations.zones);
        let (header, closed) = self.state.read(|kv| {
            let header = farshore_meta::header(kv)?;
            zones.closed_cut(kv, &header).map(|closed| (header, closed))
        })?;
        let count = if header.zone() == zone { header.zone_count() } else { 0 };
        let nodes = self.shared_log.link.zone_nodes(&header).into_iter().map(|nodes| nodes.addresses).collect();
        let silent = if zone.is_first() { zones.zones_unless(&header, self.host.boot_us(), |_| true) } else { vec![] };
        Ok(AdminAnswer::Zone(Box::new(ZoneView { zone, count, applied: header.index, closed, nodes, silent })))
    }

    pub(super) fn check_zones_possible(&self) -> Result<(), Failure> {
        let used = (!self.state.header()?.leaves_ids_for_zones()).then_some("it has used the ids that they would need");
        used.map_or(Ok(()), |why| Err(Failure::Message(format!("the volume can get no further zones: {why}"))))
    }

    pub(super) async fn add_zones(&self, count: u16) -> Result<AdminAnswer, Failure> {
        let header = self.state.header()?;
        let obstacle = match self.state.role()? {
            _ if !self.config.zone().is_first() => Some("only zone 0 adds zones"),
            _ if count <= header.zone_count() => return self.zone_view(),
            _ if count > MAX_ZONES => Some("a volume has at most 1,024 zones"),
            Role::Primary => None,
            _ => Some("this cluster may not write; see `farshore status`"),
        };
        if let Some(why) = obstacle {
            return Err(Failure::Message(format!("no zone was added: {why}")));
        }
        self.check_zones_possible()?;
        for zone in (header.zone_count()..count).map(ZoneId) {
            let added = self.shared_log.propose(SharedBody::Control(Control::Zone(ZoneChange::Add(zone)))).await?;
            // A repeated call may have been faster.
            if self.state.header()?.zone_count() <= zone.0 {
                accepted(added)?;
            }
        }
        self.observations.zones.wake.notify_one();
        self.zone_view()
    }

    pub(super) fn moves(&self) -> Result<AdminAnswer, Failure> {
        let moves = self.state.read(farshore_meta::moves)?;
        let delay =
            moves.iter().find(|known| known.end.is_none()).and_then(|it| self.observations.zones.mover.delay_of(it.number));
        let weights = self.state.read(|kv| self.observations.zones.weights(kv, self.host.boot_us()))?;
        Ok(AdminAnswer::Moves { moves, delay, is_balancing: self.state.read(farshore_meta::is_balancing)?, weights })
    }

    pub(super) async fn request_move(&self, directory: Ino, to: ZoneId, pins: bool) -> Result<AdminAnswer, Failure> {
        // A move that is refused must leave no pin.
        let mut waiting = self.state.read(farshore_meta::moves)?;
        waiting.retain(|known| known.end.is_none() && known.from.is_none());
        if waiting.get(MAX_MOVES - 1).is_some_and(|last| (last.directory, last.to) != (directory, to)) {
            return Err(queue_is_full());
        }
        if pins {
            Errand::new(self.shared_log.clone())?.pin(directory).await?;
        }
        self.change_moves(MoveChange::Request { directory, to }).await
    }

    pub(super) fn balance(&self, run: u64, is_dry: bool) -> Result<AdminAnswer, Failure> {
        self.check_first_zone()?;
        self.check_all_zones_answer()?;
        Ok(AdminAnswer::Plan { moves: self.observations.zones.plan_of_run(run, is_dry) })
    }

    pub(super) fn check_all_zones_answer(&self) -> Result<(), Failure> {
        let silent = self.observations.zones.zones_unless(&self.state.header()?, self.host.boot_us(), |_| true);
        silent
            .first()
            .map_or(Ok(()), |zone| Err(Failure::NotYet(format!("zone {zone} has no leader that answers; start its nodes"))))
    }

    pub(super) async fn change_moves(&self, change: MoveChange) -> Result<AdminAnswer, Failure> {
        self.check_first_zone()?;
        match self.shared_log.propose(SharedBody::Control(Control::Zone(ZoneChange::Move(change)))).await? {
            Response::Shared { outcomes, .. } if outcomes == [Err(ErrorKind::NoSpace)] => return Err(queue_is_full()),
            // The move has ended already.
            Response::Shared { outcomes, .. } if outcomes == [Err(ErrorKind::Changed)] => {}
            response => drop(accepted(response)?),
        }
        self.observations.zones.wake.notify_one();
        self.moves()
    }

    /// Refuses a call that only zone 0 takes.
    pub(super) fn check_first_zone(&self) -> Result<(), Failure> {
        let zone = self.config.zone();
        zone.is_first()
            .then_some(())
            .ok_or_else(|| Failure::Message(format!("zone 0 decides this for all zones, and this is zone {zone}")))
    }
}

fn queue_is_full() -> Failure {
    Failure::Message(format!("{MAX_MOVES} moves are waiting; let some end first (see `farshore zone list`)"))
}
