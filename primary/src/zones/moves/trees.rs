//! Moves a tree from its top down, and brings visiting directories back.

use crate::ProposeError;
use crate::zones::errand::{Done, Errand};
use crate::zones::link::unexpected;
use crate::zones::messages::{Answer, Request};
use farshore_meta::{Prepared, Visit};
use farshore_types::zone::{Move, MoveChange, MoveEnd, Obstacle, Purpose, ZoneChange, ZoneId};
use farshore_types::{Ino, Locked, LogTime};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Most directories that one transfer is asked for.
const ASKED_MAX: usize = 256;
/// Programs can take directories past a move, so it passes over its tree until nothing is left, but at most so often.
const PASSES_MAX: usize = 8;
/// Most directories that a finished move names as having stayed.
const NAMED_MAX: usize = 16;
/// The pause before a directory is tried again.
const AGAIN: Duration = Duration::from_millis(500);
/// The balancer leaves the blocked directories of a tree behind after so many transfers without progress, because its other moves wait meanwhile.
const BALANCER_TRIES: usize = 20;
/// A visit lasts so many microseconds, and so many more for each of its inodes. So a directory whose files are renamed into another zone
/// all the time is frozen only for a small part of it.
const VISIT_US: u64 = 2_000_000;
const VISIT_US_PER_INODE: u64 = 5_000;

/// The visits that are over, by their hosts and homes. None lasts in the zone `wanted` by a move, which would take it for arrived.
pub(in crate::zones) fn due_returns(
    visits: Vec<Visit>,
    wanted: Option<ZoneId>,
    now: LogTime,
) -> BTreeMap<(ZoneId, ZoneId), Vec<Visit>> {
    let mut due = BTreeMap::<_, Vec<Visit>>::new();
    for visit in visits {
        let usual = if Some(visit.host) == wanted { 0 } else { VISIT_US_PER_INODE * visit.inodes };
        if now.0.abs_diff(visit.since.0) >= VISIT_US + usual {
            due.entry((visit.host, visit.home)).or_default().push(visit);
        }
    }
    due
}

/// One pass over a tree.
#[derive(Default)]
struct Pass {
    /// The directories to look at, each with the zone in which it was seen.
    open: VecDeque<(Ino, ZoneId)>,
    stayed: BTreeMap<Ino, (ZoneId, Obstacle)>,
    /// Whether anything has changed its zone meanwhile.
    has_moved: bool,
    /// The transfers that have moved nothing, since the last one that has.
    in_vain: usize,
}

impl Errand {
    pub(in crate::zones) async fn bring_back(self, way: (ZoneId, ZoneId), visits: Vec<Visit>) -> Done {
        let (zones, since) =
            (&self.log.link.observations.zones, visits.iter().map(|visit| visit.since).min().unwrap_or_default());
        self.reach(way).await?;
        let turn = zones.mover.turn.lock().await;
        let present = self.read(farshore_meta::visits)?.into_iter().filter(|visit| visits.contains(visit));
        let directories = Vec::from_iter(present.map(|visit| visit.directory));
        let Prepared { waybill, obstacles, .. } = self.transfer(way, Purpose::Return { since }, &directories).await?;
        let staying = Vec::from_iter(obstacles.iter().filter(|(_, why)| !why.is_passing()).map(|(ino, _)| *ino));
        if !staying.is_empty() {
            return self.decide(MoveChange::Stay(staying)).await;
        }
        drop(turn);
        // Each attempt recalls the leases that are in the way, and keeps all meetings waiting.
        if waybill.members.is_empty() {
            self.log.link.host.sleep(4 * AGAIN).await;
        }
        Ok(())
    }

    /// Fails unless both zones answer. A transfer for a dead one would take the turn, and freeze directories, for nothing.
    async fn reach(&self, (from, to): (ZoneId, ZoneId)) -> Done {
        futures::future::try_join(self.ask(from, Request::Index), self.ask(to, Request::Index)).await.map(drop)
    }

    pub(in crate::zones) async fn move_tree(self, order: Move) -> Done {
        let done = self.pass_until_done(&order).await;
        // The move is repeated, so only the cause is of interest.
        let cause = |error: &ProposeError| if let ProposeError::Unknown(why) = error { why.clone() } else { error.to_string() };
        self.note_delay(&order, done.as_ref().err().map(cause));
        done
    }

    fn note_delay(&self, order: &Move, why: Option<String>) {
        *self.log.link.observations.zones.mover.delay.locked() = why.map(|why| (order.number, why));
    }

    /// Keeps the balancer away from a directory's tree.
    pub(crate) async fn pin(&self, directory: Ino) -> Done {
        let Some(found) = self.locate(ZoneId::FIRST, directory, Ino::ROOT).await? else { return Ok(()) };
        self.commit(found.zone, ZoneChange::Move(MoveChange::Pin(directory))).await
    }

    async fn begin_pass(&self, order: &Move) -> Done<Pass> {
        let top = self.locate(ZoneId::FIRST, order.directory, Ino::ROOT).await?;
        Ok(Pass { open: top.map(|top| (order.directory, top.zone)).into_iter().collect(), ..Pass::default() })
    }

    async fn pass_until_done(&self, order: &Move) -> Done {
        let mut passes = 1..PASSES_MAX;
        let pass = loop {
            let (mut pass, first) = (self.begin_pass(order).await?, self.read(farshore_meta::last_transfer)?);
            while !pass.open.is_empty() {
                if !self.read(farshore_meta::moves)?.iter().any(|known| known.number == order.number && known.end.is_none()) {
                    return Ok(());
                }
                self.advance(order, &mut pass).await?;
            }
            let is_undisturbed = first == self.read(farshore_meta::last_transfer)? || !pass.stayed.is_empty();
            // The balancer needs only most of a tree.
            if order.from.is_some() || (!self.outlast_guests(order.to).await? && !pass.has_moved && is_undisturbed) {
                break pass;
            }
            if passes.next().is_none() {
                break self.last_look(order, pass).await?;
            }
        };
        let more = pass.stayed.len().saturating_sub(NAMED_MAX) as u64;
        let stayed = pass.stayed.into_iter().take(NAMED_MAX).map(|(ino, (zone, why))| (ino, zone, why)).collect();
        self.decide(MoveChange::End { number: order.number, end: MoveEnd::Done { stayed, more } }).await
    }

    /// Adds what still lies in other zones to the directories that have stayed. A visitor counts as being at home.
    async fn last_look(&self, order: &Move, Pass { stayed, .. }: Pass) -> Done<Pass> {
        let _turn = self.log.link.observations.zones.mover.turn.lock().await;
        let (mut pass, visits) = (Pass { stayed, ..self.begin_pass(order).await? }, self.read(farshore_meta::visits)?);
        while let Some((ino, zone)) = pass.open.pop_front() {
            if zone == order.to || visits.iter().any(|visit| (visit.directory, visit.home) == (ino, order.to)) {
                self.look_below((ino, zone), order.to, &mut pass.open).await?;
            } else {
                pass.stayed.entry(ino).or_insert((zone, Obstacle::Restless));
            }
        }
        Ok(pass)
    }

    /// Gives the directories that visit a zone the time to leave it. Returns whether there were any.
    async fn outlast_guests(&self, zone: ZoneId) -> Done<bool> {
        let (host, mut guests) = (&self.log.link.host, self.read(farshore_meta::visits)?);
        guests.retain(|visit| visit.host == zone);
        let end = host.boot_us() + 2 * VISIT_US;
        while host.boot_us() < end && self.read(farshore_meta::visits)?.iter().any(|visit| guests.contains(visit)) {
            host.sleep(AGAIN / 5).await;
        }
        Ok(!guests.is_empty())
    }

    /// Transfers the next directories that lie in one zone, or looks below the next one if that is the move's.
    async fn advance(&self, order: &Move, pass: &mut Pass) -> Done {
        let (link, (first, from)) = (&self.log.link, pass.open[0]);
        if from == order.to {
            pass.open.pop_front();
            return self.look_below((first, from), order.to, &mut pass.open).await;
        }
        let count = pass.open.iter().take(ASKED_MAX).take_while(|(_, zone)| *zone == from).count();
        let asked = Vec::from_iter(pass.open.drain(..count).map(|(ino, _)| ino));
        let purpose = match order.from {
            None => Purpose::Move(order.number),
            Some(heavy) if heavy == from => Purpose::Balance(order.number),
            Some(_) => return Ok(()),
        };
        self.reach((from, order.to)).await?;
        let (turn, began) = (link.observations.zones.mover.turn.lock().await, link.host.boot_us());
        let Prepared { waybill, left, obstacles } = self.transfer((from, order.to), purpose, &asked).await?;
        drop(turn);
        let (took, obstacles) = (Duration::from_micros(link.host.boot_us() - began), BTreeMap::from_iter(obstacles));
        pass.has_moved |= !waybill.members.is_empty();
        pass.open.extend(left);
        pass.in_vain = if waybill.members.is_empty() { pass.in_vain + 1 } else { 0 };
        let is_patient = order.from.is_none() || pass.in_vain < BALANCER_TRIES;
        for ino in asked.into_iter().filter(|ino| waybill.members.binary_search(ino).is_err()) {
            match obstacles.get(&ino) {
                None => pass.open.push_front((ino, from)),
                Some(Obstacle::Busy | Obstacle::Leased) if is_patient => pass.open.push_back((ino, from)),
                Some(Obstacle::Gone) => pass.has_moved = true,
                Some(Obstacle::Pinned) => {}
                Some(obstacle) => {
                    pass.stayed.insert(ino, (from, *obstacle));
                    self.look_below((ino, from), order.to, &mut pass.open).await?;
                }
            }
        }
        let delay = obstacles.values().find(|why| why.is_passing() && waybill.members.is_empty());
        self.note_delay(order, delay.map(|why| format!("a directory in zone {from} cannot move yet: {why}")));
        // Requests that wait for any transfer of a zone get at least half of the time.
        link.host.sleep(if delay.is_some() { took.max(AGAIN) } else { took }).await;
        Ok(())
    }

    /// Adds the subdirectories whose trees may not lie wholly in the zone `outside`.
    pub(super) async fn look_below(
        &self,
        (directory, zone): (Ino, ZoneId),
        outside: ZoneId,
        open: &mut VecDeque<(Ino, ZoneId)>,
    ) -> Done {
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            let mut page = match self.ask(zone, Request::Subdirectories { directory, from, outside }).await? {
                Answer::Subdirectories(page) => page,
                other => return Err(unexpected(&other)),
            };
            page.found.sort_by_key(|(_, zone)| *zone);
            open.extend(page.found);
            next = page.next;
        }
        Ok(())
    }
}
