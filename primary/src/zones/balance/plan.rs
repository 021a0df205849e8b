//! Decides when a zone is too heavy, and which trees it gives to which zones (decision 0149). Pure.
//!
//! Each move narrows the gap between two zones, and a move for size takes no busy tree. So the two measures cannot undo each other's moves.

use super::traffic::PERIOD_US;
use farshore_meta::Way;
use farshore_types::Ino;
use farshore_types::zone::{Measure, PlannedMove, Weight, ZoneId};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A zone is heavy above so many percent of the mean, but never below these figures.
const HEAVY_PERCENT: u64 = 150;
const LIGHT: Weight = Weight { load: 100, size: 100_000 };
/// A zone must be heavy for so many microseconds. If it has nothing to give away, it is looked at again after the second time.
const PATIENCE_US: u64 = 60_000_000;
const IN_VAIN_US: u64 = 10 * PATIENCE_US;
/// A moved tree stays for so many microseconds.
const REST_US: u64 = 60 * PATIENCE_US;
/// Most moves of a plan.
const MOVES_MAX: usize = 64;
/// A plan that takes less than so many percent from its zone is not worth its moves.
const RELIEF_PERCENT: usize = 5;

/// A zone that is heavy by a measure.
pub(in crate::zones) type Heavy = (Measure, ZoneId);

/// Even samples of a zone's requests and of its inodes.
#[derive(Default)]
pub(in crate::zones) struct Samples {
    pub requests: Vec<Way>,
    pub inodes: Vec<Way>,
}

/// Those with too much load first, and of each kind the heaviest.
pub(in crate::zones) fn heavy_zones(weights: &[Weight]) -> Vec<Heavy> {
    let mut heavy = Vec::new();
    for measure in [Measure::Load, Measure::Size] {
        let limit = (mean(weights, measure) * HEAVY_PERCENT / 100).max(LIGHT.by(measure));
        heavy
            .extend((0..).zip(weights).filter(|(_, weight)| weight.by(measure) > limit).map(|(zone, _)| (measure, ZoneId(zone))));
    }
    heavy.sort_by_key(|&(measure, zone)| (measure, Reverse(weights[usize::from(zone.0)].by(measure))));
    heavy
}

fn mean(weights: &[Weight], measure: Measure) -> u64 {
    weights.iter().map(|weight| weight.by(measure)).sum::<u64>() / weights.len().max(1) as u64
}

/// All times are in microseconds.
#[derive(Debug, Default)]
pub(in crate::zones) struct Balancer {
    /// When each heavy zone is to be looked at.
    due: BTreeMap<Heavy, u64>,
    /// Until when each moved tree stays.
    resting: BTreeMap<Ino, u64>,
    /// When the weights show the effect of the last move.
    measured: u64,
}

impl Balancer {
    /// Returns the zone that is to get a plan now.
    pub fn observe(&mut self, weights: &[Weight], is_moving: bool, now: u64) -> Option<Heavy> {
        let heavy = heavy_zones(weights);
        self.due = heavy.iter().map(|zone| (*zone, self.due.get(zone).copied().unwrap_or(now + PATIENCE_US))).collect();
        if is_moving {
            self.measured = now + 2 * PERIOD_US;
        }
        // The one that has waited longest, so that load does not keep size waiting for ever.
        heavy.into_iter().filter(|zone| now >= self.due[zone].max(self.measured)).min_by_key(|zone| self.due[zone])
    }

    /// Gives the lightest zone the tree that brings it nearest to the mean, until the heavy zone is down to that.
    pub fn plan(&self, weights: &[Weight], (measure, from): Heavy, samples: &Samples, now: u64) -> Vec<PlannedMove> {
        let (own, mut levels) = (usize::from(from.0), Vec::from_iter(weights.iter().map(|weight| weight.by(measure))));
        let sample = if measure == Measure::Load { &samples.requests } else { &samples.inodes };
        let (whole, mut left, mut plan) = (levels[own], Vec::from_iter(sample), Vec::new());
        let (aim, mut staying) = (mean(weights, measure).max(whole / MOVES_MAX as u64), self.resting_in(sample, now));
        if measure == Measure::Size && weights[own].load > LIGHT.load {
            staying.extend(samples.requests.iter().flatten());
        }
        while plan.len() < MOVES_MAX
            && let Some((to, &lowest)) = levels.iter().enumerate().min_by_key(|(_, level)| **level)
        {
            let excess = levels[own].saturating_sub(aim);
            let (wanted, most) = (excess.min(aim.saturating_sub(lowest)), (2 * excess).min((levels[own] - lowest) * 3 / 4));
            let trees = count_trees(&left)
                .into_iter()
                .map(|((_, directory), count)| (directory, (whole * count).div_ceil(sample.len() as u64)));
            let fitting = trees.filter(|(directory, amount)| *amount < most && !staying.contains(directory));
            let Some((directory, amount)) = fitting.min_by_key(|(_, amount)| amount.abs_diff(wanted)) else { break };
            // A directory above it would be little more than the junctions of such trees.
            staying.extend(left.extract_if(.., |way| way.contains(&directory)).flatten());
            (levels[own], levels[to]) = (levels[own] - amount, lowest + amount);
            plan.push(PlannedMove { directory, from, to: ZoneId(to as u16), measure, amount });
        }
        if (sample.len() - left.len()) * 100 < sample.len() * RELIEF_PERCENT { Vec::new() } else { plan }
    }

    /// The resting trees of a sample, and the directories that would take one along.
    fn resting_in(&self, sample: &[Way], now: u64) -> BTreeSet<Ino> {
        let may_move = |ino: &&Ino| self.resting.get(ino).is_none_or(|until| now >= *until);
        sample.iter().flat_map(|way| way.iter().rev().skip_while(may_move)).copied().collect()
    }

    /// Notes that a plan is queued, or that a zone has got none.
    pub fn record(&mut self, zone: Heavy, plan: &[PlannedMove], now: u64) {
        self.due.insert(zone, now + if plan.is_empty() { IN_VAIN_US } else { 2 * PERIOD_US });
        self.resting.retain(|_, until| now < *until);
        self.resting.extend(plan.iter().map(|planned| (planned.directory, now + REST_US)));
    }
}

/// How many of the ways pass each directory. The higher directories come first, so that they win a tie.
fn count_trees(ways: &[&Way]) -> BTreeMap<(usize, Ino), u64> {
    let mut counts = BTreeMap::new();
    ways.iter().flat_map(|way| way.iter().copied().enumerate()).for_each(|directory| *counts.entry(directory).or_default() += 1);
    counts
}

#[cfg(test)]
mod tests {
    use super::*;

    const BY_LOAD: Heavy = (Measure::Load, ZoneId::FIRST);

    fn all_in_first(weight: Weight) -> [Weight; 4] {
        [weight, Weight::default(), Weight::default(), Weight::default()]
    }

    /// Subdirectories of the directory 2, numbered from 10, each with so many ways.
    fn sample(counts: &[usize]) -> Vec<Way> {
        (10..).zip(counts).flat_map(|(ino, count)| vec![vec![Ino(2), Ino(ino)]; *count]).collect()
    }

    fn moves(plan: &[PlannedMove]) -> Vec<(u64, u16)> {
        plan.iter().map(|planned| (planned.directory.0, planned.to.0)).collect()
    }

    #[test]
    fn a_zone_gets_a_plan_after_a_whole_minute_and_once_the_last_move_is_measured() {
        let (mut balancer, heavy) = (Balancer::default(), all_in_first(Weight { load: 400, size: 0 }));
        for (weights, is_moving, seconds) in [
            (heavy, false, 0),
            (all_in_first(LIGHT), false, 50),
            (heavy, false, 60),
            (heavy, false, 119),
            (heavy, true, 120),
            (heavy, false, 139),
        ] {
            assert_eq!(balancer.observe(&weights, is_moving, seconds * 1_000_000), None, "{seconds}");
        }
        assert_eq!(balancer.observe(&heavy, false, 140_000_000), Some(BY_LOAD));
        balancer.record(BY_LOAD, &[], 140_000_000);
        assert_eq!(balancer.observe(&heavy, false, 700_000_000), None);
    }

    #[test]
    fn trees_go_to_the_lightest_zones_and_then_stay_for_an_hour() {
        let (mut balancer, weights) = (Balancer::default(), all_in_first(Weight { load: 400, size: 0 }));
        let samples = Samples { requests: sample(&[25; 4]), inodes: vec![] };
        let plan = balancer.plan(&weights, BY_LOAD, &samples, 0);
        assert_eq!(moves(&plan), [(10, 1), (11, 2), (12, 3)]);
        balancer.record(BY_LOAD, &plan, 0);
        assert_eq!(moves(&balancer.plan(&weights, BY_LOAD, &samples, REST_US - 1)), [(13, 1)]);
        assert_eq!(balancer.plan(&weights, BY_LOAD, &samples, REST_US), plan);
    }

    #[test]
    fn one_busy_directory_stays_and_no_busy_tree_moves_for_size() {
        let (balancer, weights) = (Balancer::default(), all_in_first(Weight { load: 400, size: 400_000 }));
        let samples = Samples { requests: sample(&[98, 2]), inodes: sample(&[25; 4]) };
        assert_eq!(balancer.plan(&weights, BY_LOAD, &samples, 0), []);
        assert_eq!(moves(&balancer.plan(&weights, (Measure::Size, ZoneId::FIRST), &samples, 0)), [(12, 1), (13, 2)]);
    }
}
