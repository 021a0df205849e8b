//! Worlds whose idle groups rest. `FARSHORE_SEEDS=500` runs more of them, and `FARSHORE_SEED=7` runs only that one and prints its whole
//! trace.

use crate::worlds;
use farshore_sim::Scenario;

#[test]
fn a_resting_group_keeps_a_living_leader_replaces_a_dead_one_and_serves_clients() {
    for seed in 0..worlds::seeds(3) {
        let told = worlds::world(seed, &Scenario::resting());
        assert!(told.trace.iter().any(|line| line.ends_with("all groups rest")), "seed {seed}");
    }
}

#[test]
fn replay() {
    worlds::replay(&Scenario::resting());
}
