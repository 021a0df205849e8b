//! The scripts that each aim at one rule of the zones.

use super::programs::Program::{self, *};
use crate::nodes::{AP, EU, US};
use crate::scripted::script::Step::{self, *};
use crate::scripted::script::{Script, group};
use farshore_types::ClusterId;
use farshore_wire::handover::At::{self, Data, Metadata};

/// Every scene has two relays and a reader at a mirror.
fn scene(name: &'static str, programs: &[(Program, ClusterId)], steps: &[&[Step]]) -> Script {
    Script { programs: [&[(Relay, US), (Relay, US), (Reader, EU)], programs].concat(), ..Script::new(name, steps.concat()) }
}

/// The primary's region goes on alone, while another is promoted.
fn lose(primary: ClusterId, to: ClusterId, at: At) -> [Step; 5] {
    [CutOff(primary), Wait(400), Promote(to, at), AwaitPrimary(to), Wait(1000)]
}

const REWRITERS: &[(Program, ClusterId)] = &[(Rewriter(0), US), (Rewriter(1), US), (Rewriter(2), US)];
pub const TENANTS: &[Program] = &[Tenant(0), Tenant(1), Tenant(1), Tenant(2), Tenant(2), Placer, Operator];
pub const WANDERERS: &[Program] = &[Mover, Renamer, Renamer, Scribe, Keeper, Keeper, Straggler];
const RECOVERED: [&[u16]; 5] = [&[1], &[0], &[0, 1, 2], &[1, 2], &[0, 2]];

impl Script {
    /// The seed chooses among the variants of each.
    pub(crate) fn of_zones(seed: u64) -> Vec<Script> {
        let kinds = [Script::of_cuts, Script::of_handovers, Script::of_snapshots, Script::of_takeovers, Script::of_moves];
        kinds.into_iter().flat_map(|of| of(seed)).chain([Script::of_quotas(seed), Script::of_late_tallies(seed)]).collect()
    }

    fn replicated(self, cluster: ClusterId) -> Script {
        Script { replicated: vec![cluster], ..self }
    }

    fn of_cuts(seed: u64) -> Vec<Script> {
        let [us, eu] = [US, EU].map(|cluster| [0, 1, 2].map(|zone| group(cluster, zone)));
        // The new leader begins cuts only when zone 1 has reported to it too. That zone then returns to the old one, before its lease ends.
        let deposition = [Depose(us[0], 0), Wait(5000), Depose(us[0], 1), Write(US, 0), Wait(400)];
        let writes = [Write(US, 2), Write(US, 1), Heal, KillLeader(us[2]), Wait(1500)];
        let locked = seed as u16 % 2;
        let eviction = [SlowDisks(group(US, locked + 1), 900), Wait(500), Evict, Wait(800), Heal, Wait(600)];
        vec![
            scene("slow_answers", &[(Guest, US)], &[&[SlowAnswers(us[1], 150)], &[Wait(800), Revoke].repeat(4)]),
            Script {
                programs: vec![],
                ..scene(
                    "deposed_leader",
                    &[],
                    &[&[Write(US, 2), Write(US, 1), Wait(600), Write(US, 0), Wait(30), Write(US, 1)], &deposition, &writes],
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
            moving("carries", &[Carrier, Scribe, Keeper, Keeper], &[&seconds(2), &kill, &switch, &lose(EU, US, at)]),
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
}
