//! Mixed worlds whose clients write packs and repack them during handovers. `FARSHORE_SEEDS` and `FARSHORE_SEED` work as in `handovers.rs`.

use crate::handovers::{hold, replay_with};
use farshore_sim::handovers::{Fault, run_with_packs};

/// The number of seeds in an ordinary run, and within which a planted fault must be found.
const SEEDS: u64 = 200;

/// An ordinary run must show all of these. Otherwise some check has had nothing to look at.
const EVENTS: &[&str] = &[
    "repack",
    "write to a dropped pack",
    "write to a pack of an older epoch",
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

#[test]
fn law_32_a_repack_without_sources_is_found() {
    let shows =
        |seed| run_with_packs(seed, Some(Fault::RepackWithoutSources)).is_err_and(|it| it.what.contains("and unreadable"));
    assert!((0..SEEDS).any(|seed| shows(seed) && run_with_packs(seed, None).is_ok()));
}
