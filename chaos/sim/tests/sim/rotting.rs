//! Worlds in which disks lose acknowledged entries: damaged logs, replaced disks, failing flushes (law 24). Bits flip in the
//! nodes' states too (law 5).
//! `FARSHORE_SEEDS=500` runs more of them, and `FARSHORE_SEED=7` runs only that one and prints its whole trace.

use crate::worlds;
use farshore_sim::Scenario;

/// The number of seeds in an ordinary run, and the most. The run continues until each kind of loss has occurred.
const SEEDS: u64 = 6;
const SEEDS_MAX: u64 = 40;

/// Runs the seeds `part`, `part + 2` and so on, so that two tests can run in parallel.
fn seeds(part: u64) {
    let (mut logs, mut disks, mut flushes, mut repairs) = (0, 0, 0, 0);
    worlds::go_on((part, 2), SEEDS, SEEDS_MAX, |seed| {
        let told = worlds::world(seed, &Scenario::rotting());
        let count = |end: &str| told.trace.iter().filter(|line| line.ends_with(end)).count();
        logs += count("loses Log");
        disks += count("loses Disk");
        flushes += count("has stopped by itself");
        repairs += count("repairs its state");
        logs > 0 && disks > 0 && flushes > 0 && repairs > 0
    });
    println!(
        "{logs} logs and {disks} disks were lost, {flushes} nodes stopped at a flush that failed, {repairs} repaired a state"
    );
    assert!(logs > 0 && disks > 0 && flushes > 0 && repairs > 0, "the scenario tests nothing");
}

#[test]
fn law_24_even_worlds_lose_nothing() {
    seeds(0);
}

#[test]
fn law_24_odd_worlds_lose_nothing() {
    seeds(1);
}

#[test]
fn replay() {
    worlds::replay(&Scenario::rotting());
}
