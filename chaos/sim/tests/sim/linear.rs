//! Worlds whose callers' history must be linearizable while their leader is killed, paused and cut off.
//! `FARSHORE_SEEDS=500` runs more of them, and `FARSHORE_SEED=7` runs only that one and prints its whole trace.

use crate::worlds;
use farshore_sim::Scenario;

/// The number of seeds in an ordinary run.
const SEEDS: u64 = 4;

/// Runs the seeds `part`, `part + 2` and so on, so that two tests can run in parallel.
fn seeds(part: u64) {
    let seeds: Vec<u64> = (part..worlds::seeds(SEEDS)).step_by(2).collect();
    let (mut operations, mut unanswered, mut groups, mut quiet) = (0, 0, 0, 0);
    for &seed in &seeds {
        let told = worlds::world(seed, &Scenario::linear());
        quiet += usize::from(told.checked.operations <= 500);
        operations += told.checked.operations;
        unanswered += told.checked.unanswered;
        groups += told.checked.groups;
    }
    println!("{operations} operations in {groups} groups are linearizable, {unanswered} of them without an answer");
    worlds::assert_few_are_quiet(quiet, seeds.len());
    assert!(unanswered > 0, "no operation was ever in doubt: the scenario tests too little");
}

#[test]
fn even_seeds_are_linearizable() {
    seeds(0);
}

#[test]
fn odd_seeds_are_linearizable() {
    seeds(1);
}

#[test]
fn replay() {
    worlds::replay(&Scenario::linear());
}
