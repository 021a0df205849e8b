//! Worlds in which hot standby nodes take the places of lost voters. `FARSHORE_SEEDS=500` runs more of them, and `FARSHORE_SEED=7` runs
//! only that one and prints its whole trace.

use crate::worlds;
use farshore_sim::Scenario;

#[test]
fn a_standby_node_takes_the_place_of_a_lost_voter_and_nothing_is_lost() {
    for seed in 0..worlds::seeds(3) {
        let told = worlds::world(seed, &Scenario::standby());
        assert_eq!(told.trace.iter().filter(|line| line.contains("-4 votes in place of")).count(), 2, "seed {seed}");
    }
}

#[test]
fn replay() {
    worlds::replay(&Scenario::standby());
}
