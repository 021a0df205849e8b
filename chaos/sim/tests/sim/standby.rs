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

/// In this world the mirror's new voter leads, and another one then loses the entries that name it.
#[test]
fn law_24_a_node_that_has_lost_a_change_of_the_members_finds_its_leader() {
    worlds::world(87, &Scenario::standby());
}

#[test]
fn replay() {
    worlds::replay(&Scenario::standby());
}
