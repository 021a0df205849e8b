//! Worlds in which a volume changes hands at random. `FARSHORE_SEEDS=100000` runs more of them, and `FARSHORE_SEED=7` runs only that
//! one and prints its whole trace.

use crate::worlds;
use farshore_sim::Failure;
use farshore_sim::handovers::{Fault, Report, repeat_and_expire, run};
use std::collections::BTreeMap;

/// The number of seeds in an ordinary run, and within which a planted fault must be found.
const SEEDS: u64 = 2000;

/// Each half of an ordinary run must show all of these. Otherwise some check has had nothing to look at.
const EVENTS: &[&str] = &[
    "switchover",
    "thaw after a void attempt",
    "failover",
    "failover that rewinds",
    "failover to a frozen cluster",
    "failover to a fenced cluster",
    "concurrent failover",
    "own entry refused while fenced",
    "fenced cluster rewinds",
    "mirror rewinds",
    "snapshot",
    "crash while recording",
    "client follows",
    "client is stale",
    "client closes",
    "block copied",
    "block found",
    "block deleted",
    "block of a lost file",
    "trim",
    "dismissal",
    "losses forgotten",
    "lost create",
    "lost mkdir",
    "lost rename",
    "lost unlink",
    "lost truncate",
    "lost write",
    "lost append",
    "line acknowledged",
    "line in doubt",
    "operation repeated",
    "unread entries",
    "unread clusters",
    "complete manifest with lines",
    "incomplete after healing",
];

/// Runs the world of a seed, perhaps with a planted fault.
type Run = fn(u64, Option<Fault>) -> Result<Report, Box<Failure>>;

/// Runs the chosen ones of the first `usual` seeds, or of as many as `FARSHORE_SEEDS` asks for. Together they must show all `events`.
pub fn hold(run: Run, usual: u64, is_chosen: fn(&u64) -> bool, events: &[&str]) {
    let count = worlds::seeds(usual);
    let (mut seen, mut failures) = (BTreeMap::<&str, u64>::new(), vec![]);
    for seed in (0..count).filter(is_chosen) {
        match run(seed, None) {
            Ok(report) => report.events.into_iter().for_each(|event| *seen.entry(event).or_default() += 1),
            Err(failure) => {
                println!("seed {seed}: {}", failure.what);
                failures.push(failure);
            }
        }
    }
    println!("worlds with each event: {seen:#?}");
    assert!(failures.is_empty(), "{} worlds failed, first:\n{}", failures.len(), failures[0]);
    let missing: Vec<_> = events.iter().filter(|event| !seen.contains_key(**event)).collect();
    assert!(missing.is_empty() || count < usual, "no world had {missing:?}");
}

/// In this world a rival failover continues entries whose loss the winner has dismissed.
#[test]
fn law_22_a_dismissed_loss_is_not_listed_again() {
    if let Err(failure) = run(7057, None) {
        panic!("{failure}");
    }
}

#[test]
fn even_seeds_hold() {
    hold(run, SEEDS, |seed| seed % 2 == 0, EVENTS);
}

#[test]
fn odd_seeds_hold() {
    hold(run, SEEDS, |seed| seed % 2 == 1, EVENTS);
}

/// Runs the world of `FARSHORE_SEED` and prints its whole trace. Without the variable, runs seed 0, which must pass.
pub fn replay_with(run: Run) {
    let asked = worlds::from_env("FARSHORE_SEED");
    match run(asked.unwrap_or(0), None) {
        Ok(report) if asked.is_some() => println!("{}", report.trace.join("\n")),
        Ok(_) => {}
        Err(failure) => {
            println!("{}", failure.trace.join("\n"));
            panic!("{failure}");
        }
    }
}

#[test]
fn replay() {
    replay_with(run);
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let trace = |seed| run(seed, None).unwrap_or_else(|failure| panic!("{failure}")).trace;
    for seed in 0..8 {
        assert_eq!(trace(seed), trace(seed));
    }
    assert_ne!(trace(0), trace(1));
}

#[test]
fn law_22_a_repeat_of_an_expired_session_is_left_out() {
    for is_fenced in [true, false] {
        let report = repeat_and_expire(is_fenced).unwrap();
        assert!(report.events.contains("operation repeated"), "{report:#?}");
    }
}

/// Some world must fail with this symptom, and hold without the fault.
fn finds(fault: Fault, symptom: &str) {
    let shows = |seed: &u64| run(*seed, Some(fault)).is_err_and(|failure| failure.what.contains(symptom));
    let seed = (0..SEEDS).find(|seed| shows(seed) && run(*seed, None).is_ok());
    println!("{fault:?}: seed {}", seed.unwrap_or_else(|| panic!("no world with {fault:?} says `{symptom}`")));
}

#[test]
fn law_14_deletion_without_floors_is_found() {
    finds(Fault::DeletionWithoutFloors, "is live, and was deleted");
}

#[test]
#[cfg(debug_assertions)]
fn law_19_an_ignored_fence_is_found() {
    finds(Fault::FenceIgnored, "after its fence");
}

#[test]
fn law_21_a_thaw_by_timeout_is_found() {
    finds(Fault::ThawByTimeout, "without a failover");
}

#[test]
fn law_22_a_repeated_operation_in_the_manifest_is_found() {
    finds(Fault::RepeatsListed, "precision: its client has repeated");
}

#[test]
fn law_22_a_dropped_page_is_found() {
    finds(Fault::PageDropped, "recall");
}
