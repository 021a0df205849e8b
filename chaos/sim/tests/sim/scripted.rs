//! Worlds whose seed draws the regions, the zones, the mounts and the faults, and what the tests of all scripts share. `FARSHORE_SEEDS=100` runs
//! more worlds, and `FARSHORE_SCRIPT=failover FARSHORE_SEED=7` lets `replay` run that one and print its whole trace.

use crate::worlds;
use farshore_history::mounts::Checked;
use farshore_sim::plant::{self, Fault};
use farshore_sim::scripted::{Script, run};

/// The most seeds of a script until its events have occurred, or until a planted fault is found.
const SEEDS_MAX: u64 = 12;

fn script(name: &str, seed: u64) -> Script {
    Script::named(name, seed).unwrap_or_else(|| panic!("no script is called `{name}`"))
}

/// Runs every `step`th seed from `first` on that is below `usual`, and further ones until each of `events` has occurred or is in a trace.
/// Returns the size of the mounts' history in each world.
fn hold((first, step): (u64, usize), name: &str, usual: u64, events: &[&str]) -> Vec<Checked> {
    let (mut missing, mut failures, mut checked) = (events.to_vec(), vec![], vec![]);
    worlds::go_on((first, step), usual, SEEDS_MAX * step as u64, |seed| {
        match run(seed, &script(name, seed)).inspect_err(|failure| println!("seed {seed} of `{name}`: {}", failure.what)) {
            Ok(report) => {
                missing.retain(|event| !report.events.contains(event) && !report.trace.iter().any(|line| line.contains(event)));
                checked.push(report.checked);
            }
            Err(failure) => failures.push(failure.to_string()),
        }
        println!("after seed {seed}, `{name}` has yet to have {missing:?}");
        missing.is_empty() || !failures.is_empty()
    });
    assert!(failures.is_empty(), "{} worlds failed, first:\n{}", failures.len(), failures[0]);
    assert!(missing.is_empty(), "no world of `{name}` has had {missing:?}");
    checked
}

pub fn holds(name: &str, usual: u64, events: &[&str]) -> Vec<Checked> {
    hold((0, 1), name, usual, events)
}

/// A world of a script that holds otherwise must fail with one of these messages. Other failures are printed, and the search continues.
pub fn is_found(fault: Fault, name: &str, by: &[&str]) {
    plant::set(Some(fault));
    let found = (0..worlds::seeds(SEEDS_MAX)).filter_map(|seed| run(seed, &script(name, seed)).err()).any(|failure| {
        println!("{fault:?}: seed {}: {}", failure.seed, failure.what);
        by.iter().any(|by| failure.what.starts_with(by))
    });
    plant::set(None);
    assert!(found, "{fault:?} was not found by {by:?} in the script `{name}`");
}

/// The remainder of a seed by three says which kind of world it draws.
fn drawn(remainder: u64, events: &[&str]) {
    assert!(hold((remainder, 3), "drawn", 3, events).iter().any(|checked| checked.bound > 0), "the mounts have checked nothing");
}

#[test]
fn drawn_worlds_of_one_zone_hold() {
    drawn(0, &["read under a mirror's promise", "read under a mount's promise", "which it had kept back"]);
}

#[test]
fn drawn_worlds_with_tenants_hold() {
    drawn(1, &["cause read"]);
}

#[test]
fn drawn_worlds_with_snapshots_hold() {
    drawn(2, &["cause read", "which it had kept back"]);
}

#[test]
fn the_same_seed_is_the_same_world() {
    for name in ["giving_up", "void_switchover"] {
        let trace = || run(1, &script(name, 1)).unwrap_or_else(|failure| panic!("{failure}")).trace;
        assert!(trace() == trace(), "the traces of two runs of `{name}` differ");
    }
}

#[test]
fn replay() {
    let (seed, name) = (worlds::from_env("FARSHORE_SEED"), std::env::var("FARSHORE_SCRIPT").unwrap_or("failover".to_owned()));
    match run(seed.unwrap_or(2), &script(&name, seed.unwrap_or(2))) {
        Ok(report) => report.trace.iter().filter(|_| seed.is_some()).for_each(|line| println!("{line}")),
        Err(failure) => {
            failure.trace.iter().for_each(|line| println!("{line}"));
            panic!("{failure}");
        }
    }
}
