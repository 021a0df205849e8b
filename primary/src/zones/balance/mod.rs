//! The balancer runs in zone 0's leader. It gets the zones' weights with their reports, samples a heavy zone, and queues moves.
//!
//! All that it remembers only delays moves, so a new leader begins without it.

pub(super) mod plan;
mod traffic;

pub(crate) use traffic::Traffic;

use super::ZoneMemory;
use super::errand::{Done, Errand};
use super::link::unexpected;
use super::messages::{Answer, Request};
use crate::Node;
use farshore_meta::Way;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::zone::{Measure, MoveChange, PlannedMove, Weight, ZoneId};
use farshore_types::{Ino, Locked};
use plan::{Balancer, Heavy, Samples};
use std::collections::{BTreeSet, VecDeque};

/// About so many requests or inodes make up a sample.
pub(super) const SAMPLE: usize = 1024;
/// Most runs of operators that are remembered.
const RUNS_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Balancing {
    balancer: Balancer,
    runs: VecDeque<Run>,
}

/// A plan for which an operator has asked.
#[derive(Debug)]
struct Run {
    id: u64,
    is_dry: bool,
    plan: Option<Vec<PlannedMove>>,
}

/// The search for one plan, which is for the first of the zones that has something to give away.
pub(super) struct Round {
    weights: Vec<Weight>,
    zones: Vec<Heavy>,
    run: Option<u64>,
    is_dry: bool,
}

impl ZoneMemory {
    pub(super) fn weight(&self, kv: &dyn KvRead, now_us: u64) -> Result<Weight, StorageError> {
        Ok(Weight { size: farshore_meta::inode_count(kv)?, load: self.traffic.locked().last_period(now_us).0 })
    }

    /// In zone 0: that of each zone, unless it is silent.
    pub(crate) fn weights(&self, kv: &dyn KvRead, now_us: u64) -> Result<Vec<Option<Weight>>, StorageError> {
        let (own, count, known) = (self.weight(kv, now_us)?, farshore_meta::header(kv)?.zone_count(), self.lock());
        Ok([Some(own)].into_iter().chain((1..count).map(|zone| Some(known.board.heard(ZoneId(zone), now_us)?.weight))).collect())
    }

    /// Begins an operator's run unless it is known, and returns its plan once it has one. Sampling a large zone outlasts a call.
    pub(crate) fn plan_of_run(&self, id: u64, is_dry: bool) -> Option<Vec<PlannedMove>> {
        let runs = &mut self.lock().balancing.runs;
        if let Some(known) = runs.iter().find(|run| run.id == id) {
            return known.plan.clone();
        }
        runs.truncate(RUNS_MAX - 1);
        runs.push_front(Run { id, is_dry, plan: None });
        self.wake.notify_one();
        None
    }
}

impl Node {
    /// Nothing is due while a zone is silent.
    pub(super) fn due_balance(&self, errand: &Errand, is_moving: bool) -> Done<Option<Round>> {
        let (zones, now) = (&self.observations.zones, self.host.boot_us());
        let (weights, is_on) = errand.read(|kv| Ok((zones.weights(kv, now)?, farshore_meta::is_balancing(kv)?)))?;
        let Some(weights) = weights.into_iter().collect::<Option<Vec<_>>>() else { return Ok(None) };
        let Balancing { balancer, runs } = &mut zones.lock().balancing;
        let due = balancer.observe(&weights, is_moving, now).filter(|_| is_on);
        Ok(match runs.iter().rfind(|run| run.plan.is_none()) {
            Some(run) => {
                let zones = if is_moving { Vec::new() } else { plan::heavy_zones(&weights) };
                Some(Round { weights, zones, run: Some(run.id), is_dry: run.is_dry })
            }
            None => due.map(|zone| Round { weights, zones: vec![zone], run: None, is_dry: false }),
        })
    }
}

impl Errand {
    pub(super) async fn balance(self, round: Round) -> Done {
        let mut plan = Vec::new();
        for zone in &round.zones {
            if plan.is_empty() {
                plan = self.relieve(&round, *zone).await?;
            }
        }
        let runs = &mut self.log.link.observations.zones.lock().balancing.runs;
        if let Some(run) = runs.iter_mut().find(|run| Some(run.id) == round.run) {
            run.plan = Some(plan);
        }
        Ok(())
    }

    async fn relieve(&self, round: &Round, heavy @ (measure, zone): Heavy) -> Done<Vec<PlannedMove>> {
        let inodes = if measure == Measure::Size { self.sample(zone, measure).await? } else { Vec::new() };
        let samples = Samples { inodes, requests: self.sample(zone, Measure::Load).await? };
        let (zones, now) = (&self.log.link.observations.zones, self.log.link.host.boot_us());
        let plan = zones.lock().balancing.balancer.plan(&round.weights, heavy, &samples, now);
        // An operator may have switched the balancer off during the sampling.
        if round.is_dry || (round.run.is_none() && !self.read(farshore_meta::is_balancing)?) {
            return Ok(plan);
        }
        if !plan.is_empty() {
            self.decide(MoveChange::Balance(plan.clone())).await?;
            tracing::info!(%zone, ?measure, moves = plan.len(), "the balancer moves trees out of a heavy zone");
        }
        zones.lock().balancing.balancer.record(heavy, &plan, now);
        Ok(plan)
    }

    /// The ways through visitors, and through parts below a pin, are emptied.
    async fn sample(&self, zone: ZoneId, measure: Measure) -> Done<Vec<Way>> {
        let (mut ways, mut next) = (Vec::new(), Some(Ino::ROOT));
        while let Some(from) = next {
            match self.ask(zone, Request::Sample { measure, from }).await? {
                Answer::Sample(page, after) => {
                    ways.extend(page);
                    next = after;
                }
                other => return Err(unexpected(&other)),
            }
        }
        let mut staying = BTreeSet::from_iter(self.read(farshore_meta::visits)?.into_iter().map(|visit| visit.directory));
        for highest in BTreeSet::from_iter(ways.iter().filter_map(|way| way.first().copied())) {
            for (junction, above) in self.tops_above(highest, zone).await? {
                staying.extend(self.whether(above, Request::IsPinned(junction)).await?.then_some(highest));
            }
        }
        ways.iter_mut().filter(|way| way.iter().any(|ino| staying.contains(ino))).for_each(Way::clear);
        Ok(ways)
    }

    pub(super) fn serve_sample(&self, measure: Measure, from: Ino) -> Done<Answer> {
        let link = &self.log.link;
        let (ways, next) = self.read(|kv| match measure {
            Measure::Size => farshore_meta::sample_inodes(kv, from, (farshore_meta::inode_count(kv)? as usize).div_ceil(SAMPLE)),
            Measure::Load => {
                let inos = link.observations.zones.traffic.locked().last_period(link.host.boot_us()).1.clone();
                Ok((inos.into_iter().map(|ino| farshore_meta::way_to(kv, ino)).collect::<Result<_, _>>()?, None))
            }
            // An empty sample gives the balancer nothing to move.
            _ => Ok((Vec::new(), None)),
        })?;
        Ok(Answer::Sample(ways, next))
    }
}
