//! Worlds that mix handovers with merges, appends, salvages, backups, restores, tokens, pauses, and a region that comes and goes.
//! `FARSHORE_SEEDS` and `FARSHORE_SEED` work as in `handovers.rs`.

use crate::handovers::{hold, replay_with};
use farshore_sim::handovers::{Fault, run_mixed};

/// The number of seeds in an ordinary run, and within which a planted fault must be found.
const SEEDS: u64 = 300;

/// An ordinary run must show all of these. Otherwise some check has had nothing to look at.
const EVENTS: &[&str] = &[
    "lost attribute",
    "lost flags",
    "lost whiteout",
    "lost first name",
    "unnamed file follows",
    "clone",
    "merge",
    "salvage",
    "trash expires",
    "lock follows",
    "page from a source",
    "page from a source in the data region",
    "changed page unreadable",
    "sources forgotten",
    "file restored",
    "token revoked",
    "revocation rewound",
    "region removed",
    "switchover",
    "failover that rewinds",
    "block deleted",
];

#[test]
fn law_32_mixed_worlds_hold() {
    hold(run_mixed, SEEDS, |_| true, EVENTS);
}

/// In this world a mirror has lost entries only from a snapshot, and its bucket has the only copy of a lost file's block.
#[test]
fn law_14_a_cluster_that_cannot_read_its_lost_entries_keeps_their_blocks() {
    if let Err(failure) = run_mixed(3568, None) {
        panic!("{failure}");
    }
}

#[test]
fn replay() {
    replay_with(run_mixed);
}

/// Some world must fail with this symptom, and hold without the fault.
fn finds(fault: Fault, symptom: &str) {
    let shows = |seed: &u64| run_mixed(*seed, Some(fault)).is_err_and(|failure| failure.what.contains(symptom));
    let seed = (0..SEEDS).find(|seed| shows(seed) && run_mixed(*seed, None).is_ok());
    println!("{fault:?}: seed {}", seed.unwrap_or_else(|| panic!("no world with {fault:?} says `{symptom}`")));
}

#[test]
fn law_32_a_reader_that_ignores_sources_is_found() {
    finds(Fault::SourcesIgnored, "and unreadable");
}

#[test]
fn law_32_sources_that_are_deleted_too_early_are_found() {
    finds(Fault::SourcesDeleted, "and unreadable");
}

#[test]
fn law_14_a_deletion_that_ignores_backups_is_found() {
    finds(Fault::BackupsIgnored, "the backup of");
}

#[test]
fn law_20_a_revocation_that_a_rewind_undoes_is_found() {
    finds(Fault::RevocationsRewound, "accepts the revoked token");
}
