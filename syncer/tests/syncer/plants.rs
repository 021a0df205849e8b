//! Each planted fault must break the random world within a bounded number of seeds. A fault is planted in the real code or,
//! where the law is kept in another crate, in the test's wiring.
//!
//! `cargo test -p farshore-syncer --test syncer plants`

use crate::laws;
use farshore_syncer::plant::{self, Plant};

/// The number of worlds in which a fault must be found, counted from a first seed of its own. Some faults need a rare
/// sequence of events (the formal model takes up to 10,000 worlds for them), so their first seed is shortly before a world
/// that has one. When the world changes, run with `FARSHORE_SEEDS=40000`: this searches all worlds from seed 0, and prints
/// the seed that finds each fault.
const SEEDS: u64 = 200;
const STEPS: usize = 240;

/// The first seed that breaks a law, and the broken law.
fn first_broken(plant: Plant, from: u64) -> Option<(u64, String)> {
    let wide = std::env::var("FARSHORE_SEEDS").ok().map(|text| 0..text.parse().expect("FARSHORE_SEEDS is a number"));
    let pace = match plant {
        Plant::UnknownIsOrphan => laws::Pace::Forgetful,
        Plant::NoFloorsForABucket => laws::Pace::FourBuckets,
        Plant::GoalSkipsDropped | Plant::IntervalEndsWithOneBlock => laws::Pace::Overwriting,
        _ => laws::Pace::Restless,
    };
    plant::set(Some(plant));
    let found = wide.unwrap_or(from..from + SEEDS).find_map(|seed| {
        let broken = laws::run(seed, pace, STEPS, false).err();
        broken.map(|(step, law)| (seed, format!("step {step}: {law}")))
    });
    plant::set(None);
    found
}

macro_rules! found {
    ($($name:ident: $plant:ident from $from:literal,)*) => {
        $(#[test]
        fn $name() {
            let (seed, law) = first_broken(Plant::$plant, $from).unwrap_or_else(|| panic!("{:?} was not found in {SEEDS} worlds", Plant::$plant));
            println!("{:?}: seed {seed}, {law}", Plant::$plant);
        })*

        #[test]
        fn every_plant_has_a_test() {
            let tested = [$(Plant::$plant),*];
            assert!(Plant::ALL.iter().all(|plant| tested.contains(plant)), "a plant without a test");
        }
    };
}

found! {
    law_13_smallest_pending_minus_one_is_found: SmallestPendingMinusOne from 0,
    law_13_a_goal_that_skips_dropped_blocks_is_found: GoalSkipsDropped from 0,
    law_13_an_interval_that_ends_with_one_block_is_found: IntervalEndsWithOneBlock from 0,
    law_14_delete_at_ack_is_found: DeleteAtAck from 0,
    law_7_no_slots_is_found: NoSlots from 0,
    law_13_forget_interval_early_is_found: ForgetIntervalEarly from 0,
    law_20_rewind_without_reowing_is_found: RewindWithoutReowing from 0,
    law_14_live_instead_of_roster_is_found: LiveInsteadOfRoster from 1150,
    law_14_floor_not_committed_is_found: FloorNotCommitted from 100,
    law_3_judge_outside_apply_is_found: JudgeOutsideApply from 0,
    law_14_bare_floor_is_found: BareFloor from 0,
    law_13_forget_at_data_synced_is_found: ForgetAtDataSynced from 0,
    law_13_merge_intervals_is_found: MergeIntervals from 2500,
    law_20_no_null_after_rewind_is_found: NoNullAfterRewind from 800,
    law_7_slot_in_shared_state_is_found: SlotInSharedState from 150,
    law_12_origin_is_a_region_is_found: OriginIsARegion from 50,
    law_14_lease_from_drop_is_found: LeaseFromDrop from 0,
    law_14_no_floors_for_a_bucket_is_found: NoFloorsForABucket from 0,
    law_17_unknown_is_orphan_is_found: UnknownIsOrphan from 0,
}

/// The same worlds pass without a fault. So the tests above detect the fault, and not the cargo feature.
#[test]
fn without_a_plant_nothing_breaks() {
    plant::set(None);
    assert_eq!(laws::fingerprint(7, STEPS), laws::fingerprint(7, STEPS), "a seed is a world");
    for seed in 0..60 {
        assert_eq!(laws::run(seed, laws::Pace::Restless, STEPS, false), Ok(()), "seed {seed}");
    }
}
