//! Mixed worlds whose clients write packs and repack them during handovers. `FARSHORE_SEEDS` and `FARSHORE_SEED` work as in `handovers.rs`.

use crate::handovers::{hold, replay_with};
use farshore_sim::handovers::{Fault, run_with_packs};
use farshore_sim::plant::MetaFault;

/// The number of seeds in an ordinary run, and within which a planted fault must be found.
const SEEDS: u64 = 200;

/// An ordinary run must show all of these. Otherwise some check has had nothing to look at.
const EVENTS: &[&str] = &[
    "repack",
    "write to a dropped pack",
    "write to a pack of an older epoch",
    "direct write to a pack",
    "direct write to a dropped pack",
    "record in conflict",
    "salvage",
    "file restored",
    "failover that rewinds",
];

#[test]
fn law_32_worlds_with_packs_hold() {
    hold(run_with_packs, SEEDS, |_| true, EVENTS);
}

#[test]
fn replay() {
    replay_with(run_with_packs);
}

/// Checks that a world fails with this message, and passes without the fault.
fn is_found(fault: Fault, by: &str) {
    let found = (0..SEEDS).filter_map(|seed| run_with_packs(seed, Some(fault)).err()).any(|failure| {
        println!("{fault:?}: seed {}: {}", failure.seed, failure.what);
        failure.what.contains(by) && run_with_packs(failure.seed, None).is_ok()
    });
    assert!(found, "{fault:?} was not found by `{by}`");
}

#[test]
fn law_32_a_repack_without_sources_is_found() {
    is_found(Fault::RepackWithoutSources, "and unreadable");
}

#[test]
fn law_10_a_change_that_marks_no_lease_out_of_force_is_found() {
    is_found(Fault::Meta(MetaFault::LeaseNotMarked), "overwrites another client's write");
}

#[test]
fn law_10_a_record_that_is_applied_after_a_refused_one_is_found() {
    is_found(Fault::Meta(MetaFault::RefusalSkipped), "skips a refused one");
}

#[test]
fn law_14_a_dropped_pack_that_is_added_again_is_found() {
    is_found(Fault::Meta(MetaFault::PackRevived), "is live, and was deleted");
}
