//! Mounts in three regions keep close-to-open and the prefix order under faults. `FARSHORE_SEEDS=150` runs more worlds, and
//! `FARSHORE_SCRIPT=failover FARSHORE_SEED=7` lets `replay` run that one and print its whole trace.
//!
//! `broken_rules` runs the same scripts with a broken rule, to show that they can fail.

use crate::worlds;
use farshore_sim::regions::{Report, Script, run};

/// The number of drawn worlds in an ordinary run.
const DRAWN_SEEDS: u64 = 4;
/// Most seeds of a script until the events have occurred that it is for.
const SCRIPT_SEEDS_MAX: u64 = 8;
/// The fewest reads of a world that had to see a change.
const BOUND_MIN: usize = 30;

fn world(seed: u64, script: &Script) -> Report {
    let report = run(seed, script).unwrap_or_else(|failure| panic!("{failure}"));
    assert!(report.checked.bound >= BOUND_MIN, "seed {seed} of `{}` checks too little: {:?}", script.name, report.checked);
    assert!(report.local_reads > 0 || !script.name.contains("holder"), "no mount of `{}` has used a promise", script.name);
    report
}

/// Runs one seed of a script, and further ones until each of `events` has been in a trace.
fn holds(script: &Script, events: &[&str]) {
    let mut missing = events.to_vec();
    worlds::go_on((0, 1), 1, SCRIPT_SEEDS_MAX, |seed| {
        let report = world(seed, script);
        missing.retain(|event| !report.trace.iter().any(|line| line.contains(event)));
        missing.is_empty()
    });
    assert!(missing.is_empty(), "no world of `{}` has had {missing:?}", script.name);
}

/// Runs the seeds `part`, `part + 2` and so on, so that two tests can run in parallel.
fn drawn(part: u64) {
    let seeds = (part..worlds::seeds(DRAWN_SEEDS).max(2)).step_by(2);
    let reports = seeds.map(|seed| world(seed, &Script::drawn(seed)));
    let (promised, local) = reports.fold((0, 0), |sum, report| (sum.0 + report.promised_reads, sum.1 + report.local_reads));
    assert!(local > 0, "no mount has answered an open itself");
    assert!(promised > 0, "no mirror has answered an open without the primary: the worlds do not test promises");
}

#[test]
fn drawn_even_seeds_hold() {
    drawn(0);
}

#[test]
fn drawn_odd_seeds_hold() {
    drawn(1);
}

#[test]
fn script_of_changes_that_race_their_promises_holds() {
    holds(&Script::races(), &[]);
}

#[test]
fn script_of_broken_lines_holds() {
    holds(&Script::broken_lines(), &[]);
}

#[test]
fn script_of_mounts_that_give_their_region_up_holds() {
    holds(&Script::giving_up(), &["reads at Primary"]);
}

#[test]
fn script_of_a_late_region_holds() {
    holds(&Script::late_region(), &["mount-2 reads at Primary", "mount-2 reads at Region"]);
}

#[test]
fn script_of_a_deposed_leader_of_the_region_holds() {
    holds(&Script::deposed_region(), &[]);
}

#[test]
fn script_of_a_deposed_leader_of_the_primary_holds() {
    holds(&Script::deposed_primary(), &[]);
}

#[test]
fn script_of_new_leaders_of_the_primary_holds() {
    holds(&Script::new_leaders(), &["is killed"]);
}

#[test]
fn script_of_open_files_holds() {
    holds(&Script::open_files(), &[" Delete "]);
}

#[test]
fn script_of_new_leaders_of_the_region_holds() {
    holds(&Script::new_region_leaders(), &["is killed"]);
}

#[test]
fn script_of_a_long_separation_holds() {
    holds(&Script::long_separation(), &[]);
}

#[test]
fn script_of_switchovers_holds() {
    holds(&Script::switchovers(), &["eu is the primary", "ap is the primary", "mount-0 reads at Region"]);
}

#[test]
fn script_of_a_failover_holds() {
    holds(&Script::failover(), &["mount-2 ends its session: Stale"]);
}

#[test]
fn script_of_write_back_holds() {
    holds(&Script::write_back(), &["which it had kept back", "adopts a journal with changes", "ends its session: SessionLost"]);
}

#[test]
fn script_of_write_back_in_a_failover_holds() {
    holds(&Script::write_back_failover(), &["which it had kept back", "ends its session: Stale"]);
}

#[test]
fn script_of_a_holder_that_hears_no_recall_holds() {
    for script in [Script::cut_off_holder(), Script::holder_and_new_leader(), Script::holder_and_switchover()] {
        holds(&script, &[]);
    }
}

#[test]
fn script_of_a_holder_in_a_late_region_holds() {
    holds(&Script::holder_in_a_late_region(), &[]);
}

#[test]
fn script_of_a_holder_beside_write_back_holds() {
    holds(&Script::holder_and_write_back(), &["which it had kept back"]);
}

#[test]
fn script_of_a_holder_in_scenes_holds() {
    run(0, &Script::holder_in_scenes()).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn script_of_a_write_through_a_new_path_holds() {
    for script in [Script::new_path(), Script::moved_path()] {
        (0..worlds::seeds(1)).for_each(|seed| drop(run(seed, &script).unwrap_or_else(|failure| panic!("{failure}"))));
    }
}

#[test]
fn the_same_seed_is_the_same_world() {
    let script = Script::giving_up();
    assert!(world(1, &script).trace == world(1, &script).trace, "the traces of two runs differ");
}

#[test]
fn replay() {
    let (seed, name) = (worlds::from_env("FARSHORE_SEED"), std::env::var("FARSHORE_SCRIPT").unwrap_or("giving_up".to_owned()));
    let script = Script::named(&name, seed.unwrap_or(2)).unwrap_or_else(|| panic!("no script is called `{name}`"));
    match run(seed.unwrap_or(2), &script) {
        Ok(report) => report.trace.iter().filter(|_| seed.is_some()).for_each(|line| println!("{line}")),
        Err(failure) => {
            failure.trace.iter().for_each(|line| println!("{line}"));
            panic!("{failure}");
        }
    }
}
