//! The script that a seed draws: the regions and zones, who works in them, and rounds of faults of which most end with a handover.

use super::script::Step::{self, *};
use super::script::{MountStep, REGIONS, Script, group};
use crate::dice::Dice;
use crate::net::Group;
use crate::nodes::US;
use crate::regions::{Client, Role, everybody, strict};
use crate::zones::programs::Program::{self, *};
use crate::zones::script::{TENANTS, WANDERERS};
use farshore_types::ClusterId;
use farshore_wire::handover::At::{self, Data, Metadata};

const ROUNDS: usize = 4;
/// So many milliseconds after the loss of the primary, an automatic failover is about to start its epoch.
const TAKEOVER_MS: u64 = 26_000;

struct Drawing {
    dice: Dice,
    script: Script,
    /// The region that is the primary if all handovers so far succeed.
    primary: ClusterId,
    /// Whether mirrors fall behind the log.
    needs_snapshots: bool,
    /// A failover excuses the loss of open files, so some worlds have none.
    has_failovers: bool,
}

impl Script {
    /// One seed in three has one zone, in which mounts of every kind take promises. Of the others, half have tenants, and half have mirrors
    /// that need snapshots. One seed in five has a witness.
    pub(super) fn drawn(seed: u64) -> Script {
        let (dice, is_single) = (Dice::new(!seed), seed.is_multiple_of(3));
        let last_zones = if is_single { 1 } else { 3 };
        let zones = if dice.chance(250) { (dice.between(1, 2) as u16).min(last_zones) } else { last_zones };
        let regions = &REGIONS[..if dice.chance(300) { 2 } else { 3 }];
        let script = Script {
            regions,
            replicated: if is_single { regions.to_vec() } else { dice.pick(regions).into_iter().collect() },
            zones,
            last_zones,
            witness: (seed % 5 == 4).then(|| any_point(&dice)),
            rests: seed % 2 == 1,
            site: (zones == 3 && seed % 3 == 1).then_some((seed / 3 % 3) as u16),
            has_land: zones == 3 && seed % 4 >= 2,
            attention: 300,
            holds: true,
            ..Script::new("drawn", vec![Wait(if is_single { 3500 } else { 0 })])
        };
        let has_failovers = !is_single || seed % 2 == 1;
        let mut drawing = Drawing { dice, script, primary: US, needs_snapshots: seed % 3 == 2, has_failovers };
        (drawing.script.programs, drawing.script.mounts) = (drawing.programs(), drawing.mounts());
        (0..if drawing.script.witness.is_some() { ROUNDS / 2 } else { ROUNDS }).for_each(|_| drawing.round());
        drawing.script
    }
}

fn any_point(dice: &Dice) -> At {
    if dice.chance(500) { Data } else { Metadata }
}

impl Drawing {
    fn is_single(&self) -> bool {
        self.script.last_zones == 1
    }

    /// The region that comes so many places after another.
    fn beyond(&self, region: ClusterId, places: u64) -> ClusterId {
        ClusterId(((u64::from(region.0) + places) % self.script.regions.len() as u64) as u8)
    }

    fn region(&self) -> ClusterId {
        self.beyond(US, self.dice.below(self.script.regions.len() as u64))
    }

    fn other_than(&self, region: ClusterId) -> ClusterId {
        self.beyond(region, self.dice.between(1, self.script.regions.len() as u64 - 1))
    }

    fn zone(&self) -> u16 {
        self.dice.below(self.script.last_zones.into()) as u16
    }

    fn programs(&self) -> Vec<(Program, ClusterId)> {
        let (&Script { last_zones, site, has_land, .. }, locked) = (&self.script, self.zone());
        let mut all = vec![Locker(locked), Locker(locked), Guest];
        all.extend((0..last_zones).map(Rewriter));
        all.extend([Relay, Relay, Reader, Reader, Builder].iter().filter(|_| last_zones > 1));
        all.extend(TENANTS.iter().filter(|_| site.is_some()));
        all.extend(WANDERERS.iter().chain(&[Scout]).chain(site.map(|_| &SiteMover)).filter(|_| has_land));
        all.into_iter().map(|program| (program, self.region())).collect()
    }

    /// The mounts work in zone 0. Several zones leave time for only a few.
    fn mounts(&self) -> Vec<Client> {
        if self.is_single() {
            return everybody().into_iter().map(|client| Client { region: self.beyond(client.region, 0), ..client }).collect();
        }
        let writer = if self.dice.chance(600) { Role::WriteBack } else { Role::Writer };
        [writer, Role::Reader].map(|role| Client { takes_promises: self.dice.chance(700), ..strict(self.region(), role) }).into()
    }

    fn round(&mut self) {
        let (dice, primary, to, has_land) = (&self.dice, self.primary, self.other_than(self.primary), self.script.has_land);
        let fault = || self.fault(group([primary, to, self.region()][dice.below(3) as usize], self.zone()));
        let mut steps = vec![];
        if self.needs_snapshots && dice.chance(500) {
            let zone = self.zone();
            steps.extend([Kill(group(to, zone)), Wait(dice.below(1000)), PurgeLogs(group(primary, zone)), Heal]);
        }
        if has_land {
            steps.extend(dice.chance(300).then_some(Echo(primary)));
            steps.extend([Wait(dice.below(2000)), InTransfer]);
        }
        // Promises take seconds to expire, and to be given again.
        let pace = if self.is_single() { 3 } else { 1 };
        let longest = if dice.chance(600) { 1000 } else { 1500 * pace };
        steps.extend([fault(), Wait(dice.below(longest)), fault(), Wait(dice.below(longest))]);
        steps.extend(has_land.then_some(InTransfer));
        let handover = self.handover(to);
        if !handover.is_empty() {
            steps.extend(handover.iter().copied().chain([fault(), Wait(dice.below(2000))]));
        }
        steps.push(Heal);
        steps.extend(dice.chance(800).then_some(Failback));
        steps.extend(dice.chance(500).then_some(AddZones(self.script.last_zones)));
        steps.push(Wait(dice.between(1000 * (pace - 1), 2500 * pace)));
        self.primary = if handover.is_empty() { primary } else { to };
        self.script.steps.extend(steps);
    }

    fn handover(&self, to: ClusterId) -> Vec<Step> {
        let (dice, primary, at) = (&self.dice, self.primary, any_point(&self.dice));
        let third = self.script.regions.iter().find(|region| ![primary, to].contains(region));
        match (dice.below(7), third) {
            (1 | 2, _) => vec![Freeze(to, at)],
            (kind, _) if kind == 0 || !self.has_failovers => vec![],
            _ if self.script.witness.is_some() => vec![CutOff(primary), Wait(TAKEOVER_MS)],
            (3, _) => vec![Promote(to, at)],
            (4, Some(rival)) => vec![CutOff(primary), CutOff(to), Promote(to, at), PromoteRival(*rival, at), Wait(2000)],
            _ => vec![CutOff(primary), Wait(dice.below(800)), Promote(to, at)],
        }
    }

    fn fault(&self, group: Group) -> Step {
        let (dice, cluster) = (&self.dice, group.cluster);
        match dice.below(if self.is_single() { 21 } else { 24 }) {
            0..=2 => KillLeader(group),
            3 => Kill(group),
            4 => PauseLeader(group),
            5 => Depose(group, self.zone()),
            6 => TransferLead(group),
            7 => Cut(cluster, self.other_than(cluster)),
            8 | 9 => Separate(group),
            10 | 11 => Late(group, dice.between(100, 900)),
            12 => LateFeed(cluster, dice.between(100, 700)),
            13 => LateFeed(cluster, dice.between(700, 3000)),
            14 => SlowDisks(group, dice.between(50, 400)),
            15 => PurgeLogs(group),
            16 => Revoke,
            17 => Evict,
            18 => Mounts(MountStep::BreakLines),
            19 => Mounts(MountStep::Pause(cluster)),
            20 => Mounts(MountStep::Kill(cluster)),
            21 => Detach(group),
            _ => SlowAnswers(group, dice.between(20, 300)),
        }
    }
}
