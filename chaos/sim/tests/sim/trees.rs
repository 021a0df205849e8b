//! Mixed worlds that also have clones of trees, snapshots, quotas that refuse, and repairs. `FARSHORE_SEEDS` and `FARSHORE_SEED` work as
//! in `handovers.rs`.

use crate::handovers::{hold, replay_with};
use farshore_sim::handovers::{Fault, run_with_trees};

/// The number of seeds in an ordinary run, and within which a planted fault must be found.
const SEEDS: u64 = 120;

/// An ordinary run must show all of these. Otherwise some check has had nothing to look at.
const EVENTS: &[&str] = &[
    "tree clone equals its source",
    "tree clone finished after a handover",
    "clone half copied",
    "unfinished clone removed",
    "lost clone",
    "snapshot in a primary",
    "snapshot in a mirror",
    "snapshot of an earlier epoch",
    "snapshot half copied",
    "snapshot read from one bucket",
    "snapshot outlives a failover that rewinds",
    "failover rewinds into a snapshot's job",
    "lost snapshot",
    "lost deletion of a snapshot",
    "the volume's quota refuses",
    "another quota refuses",
    "lost quota",
    "lost deletion of a quota",
    "count repaired",
    "stale repair refused",
    "lost repair",
];

#[test]
fn law_20_clones_snapshots_quotas_and_repairs_hold_through_handovers() {
    hold(run_with_trees, SEEDS, |_| true, EVENTS);
}

#[test]
fn replay() {
    replay_with(run_with_trees);
}

#[test]
fn a_snapshot_that_shows_another_index_is_found() {
    let shows = |seed: u64| {
        run_with_trees(seed, Some(Fault::SnapshotTakenLate)).is_err_and(|failure| failure.what.contains("the snapshot of"))
    };
    assert!((0..SEEDS).any(shows), "no world tells a snapshot from the tree of a later index");
}
