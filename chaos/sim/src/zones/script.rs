//! The scripts of worlds with zones: scenes that each aim at one rule, and drawn ones.

use super::programs::Program::{self, *};
use crate::dice::Dice;
use crate::net::Group;
use crate::nodes::{AP, EU, US};
use Step::*;
use farshore_types::ClusterId;
use farshore_types::zone::ZoneId;
use farshore_wire::handover::At::{self, Data, Metadata};

/// The rounds of faults in a drawn script.
const ROUNDS: usize = 4;
/// So many milliseconds after the loss of the primary, an automatic failover is about to start its epoch.
const TAKEOVER_MS: u64 = 26_000;

/// A fault lasts until [`Step::Heal`]. Times are in milliseconds.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    Wait(u64),
    Heal,
    /// Makes a file in a zone, in the script's own session of this region. It may fail.
    Write(ClusterId, u16),
    KillLeader(Group),
    Kill(Group),
    /// The leader loses its peers, and this zone of its cluster reaches only that leader.
    Depose(Group, u16),
    /// The group does not reach the other zones of its cluster.
    Detach(Group),
    /// It hears them late.
    SlowAnswers(Group, u64),
    /// The calls between a cluster's zones arrive a second time, up to some seconds later.
    Echo(ClusterId),
    /// Waits a little for a transfer, so that the next fault hits one of its steps.
    InTransfer,
    /// The group does not reach the other clusters.
    Separate(Group),
    /// It hears them late.
    Late(Group, u64),
    SlowDisks(Group, u64),
    /// A region goes on alone, with its clients.
    CutOff(ClusterId),
    /// The group's logs lose entries that a mirror may need.
    PurgeLogs(Group),
    /// Waits until the group's state has come from a snapshot.
    AwaitSnapshot(Group),
    AddZones(u16),
    /// Replaces the token of the guests.
    Revoke,
    /// Ends the session that has last got a lock.
    Evict,
    /// Orders a switchover, which may be refused or void.
    Freeze(ClusterId, At),
    /// Orders a failover, which may be refused.
    Promote(ClusterId, At),
    /// The same by an operator who knows only what that cluster knows.
    PromoteRival(ClusterId, At),
    /// Waits for an automatic failover.
    AwaitTakeover,
    /// Ends the script's sessions and the workers, and waits until all groups rest.
    Rest,
    AwaitPrimary(ClusterId),
    /// Waits until the zones of the primary have started its epoch.
    AwaitZones,
    Failback,
    /// These zones lose their majorities, and `node recover` follows.
    Recover(ClusterId, &'static [u16]),
    /// Copies the disks of a group, and kills it after this time. It starts again on the copies.
    Revert(Group, u64),
    AwaitHalt,
    /// No cluster has voted for a later failover than that of the primary.
    CheckUnopposed,
    Converge,
}

#[derive(Clone, Debug)]
pub struct Script {
    pub name: &'static str,
    /// The cluster whose groups have three nodes. Those of the others have one, which saves time.
    pub(super) replicated: Option<ClusterId>,
    /// The number of zones at the beginning.
    pub(super) zones: u16,
    /// The point of automatic failovers; `None` without a witness.
    pub(super) witness: Option<At>,
    /// Whether idle groups rest.
    pub(super) rests: bool,
    /// The zone in which the tenants' site begins; `None` without tenants.
    pub(super) site: Option<u16>,
    /// Whether the world has the tree whose directories move.
    pub(super) has_land: bool,
    pub(super) programs: Vec<(Program, ClusterId)>,
    pub(super) steps: Vec<Step>,
}

fn group(cluster: ClusterId, zone: u16) -> Group {
    Group { cluster, zone: ZoneId(zone) }
}

/// Every scene has two relays and a reader at a mirror.
fn scene(name: &'static str, programs: &[(Program, ClusterId)], steps: &[&[Step]]) -> Script {
    let programs = [&[(Relay, US), (Relay, US), (Reader, EU)], programs].concat();
    Script {
        name,
        replicated: None,
        zones: 3,
        witness: None,
        rests: false,
        site: None,
        has_land: false,
        programs,
        steps: steps.concat(),
    }
}

/// The primary's region goes on alone, while another is promoted.
fn lose(primary: ClusterId, to: ClusterId, at: At) -> [Step; 5] {
    [CutOff(primary), Wait(400), Promote(to, at), AwaitPrimary(to), Wait(1000)]
}

const REWRITERS: &[(Program, ClusterId)] = &[(Rewriter(0), US), (Rewriter(1), US), (Rewriter(2), US)];
const TENANTS: &[Program] = &[Tenant(0), Tenant(1), Tenant(1), Tenant(2), Tenant(2), Placer, Operator];
const WANDERERS: &[Program] = &[Mover, Renamer, Renamer, Scribe, Keeper, Keeper, Straggler];
const RECOVERED: [&[u16]; 5] = [&[1], &[0], &[0, 1, 2], &[1, 2], &[0, 2]];

impl Script {
    /// The scene of this name. The seed chooses among its variants.
    pub fn named(name: &str, seed: u64) -> Option<Script> {
        let others = vec![Script::of_quotas(seed), Script::of_late_tallies(seed), Script::drawn(seed)];
        let kinds = [Script::of_cuts, Script::of_handovers, Script::of_snapshots, Script::of_takeovers, Script::of_moves];
        kinds.into_iter().flat_map(|of| of(seed)).chain(others).find(|script| script.name == name)
    }

    fn replicated(self, cluster: ClusterId) -> Script {
        Script { replicated: Some(cluster), ..self }
    }

    fn of_cuts(seed: u64) -> Vec<Script> {
        let [us, eu] = [US, EU].map(|cluster| [0, 1, 2].map(|zone| group(cluster, zone)));
        // The two writes come after the new leader has begun a cut, and before the lease of zone 1 ends.
        let deposition = [Depose(us[0], 1), Wait(2100), Write(US, 2), Write(US, 1), Heal, KillLeader(us[2]), Wait(1500)];
        let locked = seed as u16 % 2;
        let eviction = [SlowDisks(group(US, locked + 1), 900), Wait(500), Evict, Wait(800), Heal, Wait(600)];
        vec![
            scene("slow_answers", &[(Guest, US)], &[&[SlowAnswers(us[1], 150)], &[Wait(800), Revoke].repeat(4)]),
            Script {
                programs: vec![],
                ..scene(
                    "deposed_leader",
                    &[],
                    &[&[Write(US, 2), Write(US, 1), Wait(600), Write(US, 0), Wait(30), Write(US, 1)], &deposition],
                )
                .replicated(US)
            },
            scene(
                "late_zone",
                &[],
                &[&[Late(eu[1], 600), Wait(1500), SlowDisks(eu[2], 500), Wait(2000), Separate(eu[0]), Wait(1000)]],
            ),
            scene("deposed_mirror", &[(Reader, EU); 3], &[&[Wait(500), Depose(eu[1], 1), Wait(3000)]]).replicated(EU),
            scene("late_blocks", REWRITERS, &[&[Wait(5000), Separate(eu[1]), Wait(3000)], &lose(US, EU, Data)]),
            scene("locks", &[(Locker(locked), US); 2], &[&eviction.repeat(3)]),
            scene("junctions", &[(Builder, US), (Builder, US)], &[&[Wait(2000), SlowDisks(us[1], 400), Wait(3000)]]),
        ]
    }

    fn of_handovers(seed: u64) -> Vec<Script> {
        let [us, eu, ap] = [US, EU, AP].map(|cluster| [0, 1, 2].map(|zone| group(cluster, zone)));
        let (late, far) = ((seed as usize + 1) % 3, [(Locker(1), EU), (Builder, EU), (Reader, AP)]);
        let switch = |to, at| [Freeze(to, at), AwaitPrimary(to), Wait(1000)];
        let void = [Late(eu[1], 300), Wait(300), Freeze(EU, Metadata), Separate(eu[1]), AwaitPrimary(US), Wait(500), Heal];
        let unmirrored = [Write(EU, 1), Write(EU, 2), Wait(500), Separate(eu[late]), Wait(300), Write(EU, late as u16)];
        let again = [Heal, Failback, Wait(2000)];
        vec![
            scene("switchovers", &far, &[&[Late(eu[late], 400), Wait(500)], &switch(EU, Data), &switch(AP, Metadata)]),
            scene("void_switchover", &[], &[&void]),
            scene("failover", &far, &[&unmirrored, &lose(US, EU, Metadata), &[Wait(700), Write(EU, 2)]]),
            scene("failover_at_data", REWRITERS, &[&[Wait(3000)], &lose(US, EU, Data), &again, &lose(EU, US, Data)]),
            scene(
                "two_histories",
                &far,
                &[
                    &[Separate(eu[1]), Wait(2500), Separate(ap[2])],
                    &lose(US, EU, Metadata),
                    &[Heal, Separate(ap[2]), CutOff(US), Wait(2500), CutOff(EU), Promote(AP, Metadata), Wait(1500)],
                ],
            ),
            scene(
                "first_zone_apart",
                &[],
                &[&[Separate(eu[1]), Wait(2500), Separate(ap[0])], &lose(US, EU, Metadata), &[Wait(1500)], &lose(EU, AP, Data)],
            ),
            Script {
                zones: if seed % 4 < 2 { 2 } else { 1 },
                ..scene(
                    "new_zone",
                    &[(Builder, US)],
                    &[
                        &[Separate(eu[if seed.is_multiple_of(2) { 2 } else { 0 }]), AddZones(3), Wait(2000)],
                        &lose(US, EU, Metadata),
                    ],
                )
            },
            // The mirrors lack what is lost, and blocks from afar keep the floor low. So only the other zones can tell.
            scene(
                "older_copy",
                &[(Rewriter(2), EU)],
                &[&[Separate(us[late]), Revert(us[late], 1000), Heal, AwaitHalt, Promote(US, Metadata), AwaitZones]],
            ),
            scene("recovery", &[(Builder, US)], &[&[Recover(US, RECOVERED[seed as usize % RECOVERED.len()]), Wait(1000)]])
                .replicated(US),
        ]
    }

    /// The primary is lost while a mirror catches up from snapshots.
    fn of_snapshots(seed: u64) -> Vec<Script> {
        let [us, eu] = [US, EU].map(|cluster| [0, 1, 2].map(|zone| group(cluster, zone)));
        let ([one, other], at) = ([1, 2].map(|shift| (seed as usize + shift) % 3), if seed % 2 == 1 { Data } else { Metadata });
        let outrun = |zone: usize| [Kill(eu[zone]), Wait(1500), PurgeLogs(us[zone]), Heal];
        // The late zone is among the cuts that the other has skipped.
        let (late, apart) = (Late(eu[other], 1500), Separate(eu[other]));
        let again = [apart, Wait(1000), Kill(eu[(one + 2) % 3]), Heal, apart, Wait(2500)];
        let elsewhere = [CutOff(US), Promote(AP, at), AwaitPrimary(AP), Heal, CutOff(US), apart, Wait(3000)];
        let programs = [(Rewriter(one as u16), US)];
        vec![
            scene("snapshot", &programs, &[&[late], &outrun(one), &[late, AwaitSnapshot(eu[one]), Wait(300)], &lose(US, EU, at)]),
            scene(
                "two_snapshots",
                &programs,
                &[&[apart], &outrun(one), &[apart, AwaitSnapshot(eu[one])], &outrun(one), &again, &lose(US, EU, at)],
            ),
            // The other mirror takes over at a cut that this one has skipped, and is lost too.
            scene(
                "snapshot_of_a_lost_tail",
                &[],
                &[
                    &[apart, Wait(800), Separate(group(AP, 0))],
                    &outrun(one),
                    &[apart, Separate(group(AP, 0)), AwaitSnapshot(eu[one])],
                    &elsewhere,
                    &lose(AP, EU, Metadata),
                ],
            ),
            Script {
                zones: 2,
                ..scene(
                    "snapshot_of_a_new_zone",
                    &[(Builder, US)],
                    &[
                        &[Separate(eu[1]), Kill(eu[2]), AddZones(3), Wait(1500), PurgeLogs(us[2]), PurgeLogs(us[0])],
                        &[Kill(eu[0]), Heal, Separate(eu[1]), AwaitSnapshot(eu[2]), Wait(1500)],
                        &lose(US, EU, Metadata),
                    ],
                )
            },
        ]
    }

    fn of_takeovers(seed: u64) -> Vec<Script> {
        let [us, eu, ap] = [US, EU, AP].map(|cluster| [0, 1, 2].map(|zone| group(cluster, zone)));
        let (late, at) = ((seed as usize + 1) % 3, if seed % 4 < 2 { Data } else { Metadata });
        // The rival that wins starts after the other, or before it.
        let apart = [Separate([eu, ap][seed as usize % 2][late]), Wait(600), CutOff(US), CutOff(EU)];
        let rivals = [Promote(EU, Metadata), AwaitPrimary(EU), PromoteRival(AP, Metadata), AwaitPrimary(AP), Wait(3000)];
        let takeover = [Wait(600), CutOff(US), AwaitTakeover, AwaitZones, Wait(1500)];
        let writes = |region| [Write(region, 1), Write(region, 2), Rest];
        let elections =
            [KillLeader(us[0]), KillLeader(us[1]), AwaitZones, Write(US, 1), Converge, Rest, Freeze(EU, Data), AwaitPrimary(EU)];
        vec![
            scene(
                "rivals",
                &[(Relay, EU), (Relay, AP), (Builder, EU)],
                &[&apart, &rivals, &[Heal, Separate(eu[late]), Wait(2000)]],
            ),
            Script {
                witness: Some(at),
                ..scene("witness", &[(Rewriter(1), US), (Builder, EU), (Watcher(2), US)], &[&[Late(ap[late], 400)], &takeover])
            },
            Script {
                witness: Some(at),
                programs: vec![],
                ..scene(
                    "witness_and_lost_zone",
                    &[],
                    &[
                        &[Write(US, 1), Wait(3000), Kill(ap[1]), CutOff(US), AwaitTakeover, AwaitPrimary(EU)],
                        &[Wait(1000), Heal, Wait(1000), CheckUnopposed],
                    ],
                )
            },
            Script {
                rests: true,
                programs: vec![],
                ..scene("rest", &[], &[&writes(US), &elections, &writes(EU), &lose(EU, AP, at)]).replicated(US)
            },
        ]
    }

    fn of_quotas(seed: u64) -> Script {
        let (late, killed) = (1 + seed as u16 % 2, (seed / 3 % 3) as u16);
        let faults = [Wait(1500), SlowAnswers(group(US, late), 100), Wait(2500), KillLeader(group(US, killed)), Wait(300), Heal];
        let switch = [AwaitZones, Wait(1000), Freeze(EU, Metadata), AwaitPrimary(EU), Late(group(US, late), 500), Wait(1500)];
        Script {
            site: Some((seed % 3) as u16),
            programs: TENANTS.iter().map(|program| (*program, US)).collect(),
            ..scene("quotas", &[], &[&faults, &switch, &lose(EU, US, Metadata)])
        }
    }

    /// Zone 0 grants room while tallies are on their way to it.
    fn of_late_tallies(seed: u64) -> Script {
        let steps = vec![Wait(500), SlowAnswers(group(US, 0), 60), Wait(8000)];
        let programs = [Tenant(0), Tenant(1), Tenant(2)].repeat(3).into_iter().chain([Operator]).map(|it| (it, US)).collect();
        Script { name: "late_tallies", programs, steps, ..Script::of_quotas(seed + 1) }
    }

    fn of_moves(seed: u64) -> Vec<Script> {
        let (late, killed, at) = (1 + seed as u16 % 2, (seed % 3) as u16, if seed % 4 < 2 { Metadata } else { Data });
        let moving = |name, programs: &[Program], steps: &[&[Step]]| Script {
            has_land: true,
            programs: programs.iter().map(|program| (*program, if *program == Scout { EU } else { US })).collect(),
            ..scene(name, &[], steps)
        };
        // A world that has failed ends only between two steps.
        let (seconds, slow) = (|count: usize| [Wait(500)].repeat(2 * count), |cluster| SlowAnswers(group(cluster, late), 60));
        let all = [WANDERERS, &[Scout]].concat();
        let kill = [InTransfer, KillLeader(group(US, killed)), Wait(300), Heal, AwaitZones, Wait(1000)];
        let switch = [slow(US), InTransfer, Freeze(EU, at), AwaitPrimary(EU), Heal, slow(EU), Wait(2000), InTransfer];
        let promotions = Vec::from_iter(
            (0..8).flat_map(|round| [Wait(500), InTransfer, Wait(40 * round + 1), Promote(US, Metadata), Wait(500), AwaitZones]),
        );
        let tenants = [&[Tenant(0), Tenant(1), Tenant(2)].repeat(2)[..], &[Placer, Operator, SiteMover]].concat();
        vec![
            moving("moves", &all, &[&[Late(group(EU, killed), 300)], &seconds(2), &kill, &switch, &lose(EU, US, at)]),
            moving("own_promotions", &[Mover, Renamer], &[&[slow(US)], &promotions, &lose(US, EU, at)]),
            moving("slow_moves", &all, &[&[slow(US)], &seconds(10)]),
            // A new leader purges nothing for ten seconds.
            moving("stragglers", &[Straggler; 2], &[&seconds(15)]),
            moving("visits", &[Renamer, Scribe].repeat(4), &[&[slow(US)], &seconds(10)]),
            moving("renames", &[PatientRenamer], &[&seconds(15)]),
            moving("echoes", &[Mover, Renamer, Renamer], &[&[Echo(US), SlowAnswers(group(US, 0), 15)], &seconds(10)]),
            // The shares of a full quota are all recalled, so here one tenant fills it slowly.
            Script {
                site: Some(0),
                ..moving("moved_shares", &[Tenant(2), Operator, SiteMover], &[&[SlowAnswers(group(US, 0), 60)], &seconds(12)])
            },
            Script {
                site: Some(killed),
                ..moving("moved_quotas", &tenants, &[&[Wait(500), SlowAnswers(group(US, 0), 40)], &seconds(6)])
            },
        ]
    }

    /// All programs, and rounds of drawn faults of which most end with a handover. One seed in five has a witness, one in four
    /// has tenants, three in eight have moves, and one in three has mirrors that need snapshots.
    pub fn drawn(seed: u64) -> Script {
        let dice = Dice::new(!seed);
        let (cluster, zone) = (|| ClusterId(dice.below(3) as u8), || dice.below(3) as u16);
        let (mut primary, mut steps, locked) = (US, vec![], zone());
        let zones = if dice.chance(250) { dice.between(1, 2) as u16 } else { 3 };
        let witness = (seed % 5 == 4).then(|| if dice.chance(500) { Data } else { Metadata });
        let has_land = zones == 3 && seed % 4 >= 2;
        for _ in 0..if witness.is_some() { ROUNDS / 2 } else { ROUNDS } {
            let to = ClusterId((primary.0 + dice.between(1, 2) as u8) % 3);
            let fault = || draw_fault(&dice, group([primary, to, cluster()][usize::from(zone())], zone()));
            if seed % 3 == 2 && dice.chance(500) {
                let zone = zone();
                steps.extend([Kill(group(to, zone)), Wait(dice.below(1000)), PurgeLogs(group(primary, zone)), Heal]);
            }
            if has_land {
                steps.extend(dice.chance(300).then_some(Echo(primary)));
                steps.extend([Wait(dice.below(2000)), InTransfer]);
            }
            steps.extend([fault(), Wait(dice.below(1500)), fault(), Wait(dice.below(1500))]);
            let (at, last) = (if dice.chance(500) { Data } else { Metadata }, fault());
            let handover = match dice.below(7) {
                0 => vec![],
                1 | 2 => vec![Freeze(to, at)],
                _ if witness.is_some() => vec![CutOff(primary), Wait(TAKEOVER_MS)],
                3 => vec![Promote(to, at)],
                4 => vec![
                    CutOff(primary),
                    CutOff(to),
                    Promote(to, at),
                    PromoteRival(ClusterId(3 - primary.0 - to.0), at),
                    Wait(2000),
                ],
                _ => vec![CutOff(primary), Wait(dice.below(800)), Promote(to, at)],
            };
            primary = if handover.is_empty() { primary } else { to };
            steps.extend(has_land.then_some(InTransfer));
            steps.extend(handover);
            steps.extend([last, Wait(dice.below(2000)), Heal]);
            steps.extend(dice.chance(800).then_some(Failback));
            steps.extend(dice.chance(500).then_some(AddZones(3)));
            steps.push(Wait(dice.below(2500)));
        }
        let all =
            [Relay, Relay, Reader, Reader, Rewriter(0), Rewriter(1), Rewriter(2), Locker(locked), Locker(locked), Builder, Guest];
        let site = (zones == 3 && seed % 3 == 1).then_some((seed / 3 % 3) as u16);
        let all = all.iter().chain(TENANTS.iter().filter(|_| site.is_some()));
        let all = all.chain(WANDERERS.iter().chain(&[Scout]).chain(site.map(|_| &SiteMover)).filter(|_| has_land));
        Script {
            name: "drawn",
            has_land,
            replicated: Some(cluster()),
            zones,
            witness,
            rests: seed % 2 == 1,
            site,
            programs: all.map(|program| (*program, cluster())).collect(),
            steps,
        }
    }
}

fn draw_fault(dice: &Dice, group: Group) -> Step {
    match dice.below(14) {
        0 | 1 => KillLeader(group),
        2 => Kill(group),
        3 => Depose(group, dice.below(3) as u16),
        4 => Detach(group),
        5 => SlowAnswers(group, dice.between(20, 300)),
        6 | 7 => Separate(group),
        8 | 9 => Late(group, dice.between(100, 900)),
        10 => SlowDisks(group, dice.between(50, 400)),
        11 => PurgeLogs(group),
        12 => Revoke,
        _ => Evict,
    }
}
