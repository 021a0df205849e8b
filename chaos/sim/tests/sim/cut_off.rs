//! Worlds in which the mirror is cut off while the primary purges its log. `FARSHORE_SEEDS=500` runs more of them, and
//! `FARSHORE_SEED=7` runs only that one and prints its whole trace.

use crate::worlds;
use farshore_sim::Scenario;

/// The number of seeds in an ordinary run, and the most. The run continues until a mirror has needed a snapshot, which
/// happens in about every third world, and has gone on with one after a break.
const SEEDS: u64 = 4;
const SEEDS_MAX: u64 = 40;

#[test]
fn a_mirror_whose_log_is_gone_takes_a_snapshot_and_converges() {
    let (mut snapshots, mut continued) = (0, 0);
    worlds::go_on((0, 1), SEEDS, SEEDS_MAX, |seed| {
        let told = worlds::world(seed, &Scenario::cut_off());
        let count = |end: &str| told.trace.iter().filter(|line| line.ends_with(end)).count();
        snapshots += count("has taken a snapshot");
        continued += count("asks for the rest of a snapshot");
        snapshots > 0 && continued > 0
    });
    assert!(snapshots > 0, "no mirror ever needed a snapshot: the scenario tests nothing");
    assert!(continued > 0, "no line ever broke while a snapshot was on it");
}

#[test]
fn replay() {
    worlds::replay(&Scenario::cut_off());
}
