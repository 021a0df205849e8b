//! Worlds in which every kind of fault occurs. `FARSHORE_SEEDS=500` runs more of them, and `FARSHORE_SEED=7` runs only that
//! one and prints its whole trace.

use crate::worlds;
use farshore_sim::Scenario;

/// The number of seeds in an ordinary run.
const SEEDS: u64 = 12;

/// Runs the seeds `part`, `part + 2` and so on, so that two tests can run in parallel.
fn seeds(part: u64) {
    let count = worlds::seeds(SEEDS);
    let seeds: Vec<u64> = (part..count).step_by(2).collect();
    let (mut awake, mut quiet) = (0, 0);
    for &seed in &seeds {
        let told = worlds::world(seed, &Scenario::mixed());
        quiet += usize::from(told.entries <= 20);
        awake += told.trace.iter().filter(|line| line.ends_with("goes on after a sleep")).count();
    }
    worlds::assert_few_are_quiet(quiet, seeds.len());
    assert!(awake > 0 || count < SEEDS, "law 11: every session ended that was silent for longer than a lease");
}

#[test]
fn even_seeds_hold() {
    seeds(0);
}

#[test]
fn odd_seeds_hold() {
    seeds(1);
}

#[test]
fn replay() {
    worlds::replay(&Scenario::mixed());
}
