//! The simulator finds each planted fault within a bounded number of worlds. Without a fault the same worlds pass.
//!
//! `cargo test -p farshore-sim --test sim -- --nocapture plants` prints the seed that finds each of them;
//! `FARSHORE_SEEDS=100` searches further.

use crate::worlds;
use farshore_sim::plant::{self, Fault};
use farshore_sim::{Scenario, run};

/// The number of worlds within which a fault must be found.
const SEEDS: u64 = 12;

/// The first seed whose world fails with an expected message. The first symptom of a fault depends on the order of events;
/// worlds that fail in another way are printed, and the search continues.
fn find(first: u64, fault: Fault, scenario: &Scenario, counts: impl Fn(&str) -> bool) -> Option<u64> {
    plant::set(Some(fault));
    let found = (first..first + worlds::seeds(SEEDS)).find_map(|seed| {
        let what = run(seed, scenario).err()?.what;
        println!("{fault:?}: seed {seed}: {what}");
        counts(&what).then_some(seed)
    });
    plant::set(None);
    found
}

fn is_found(fault: Fault, by: &[&str]) {
    is_found_in(0, &Scenario::mixed(), fault, by);
}

/// Checks that the callers' history alone reveals the fault: the oracle, which sees every disk, is blind. The worlds before `first` do
/// not show it, and would take a minute.
fn is_found_by_history(first: u64, fault: Fault) {
    is_found_in(first, &Scenario { judged: false, writers: 0, ..Scenario::linear() }, fault, &["history: not linearizable"]);
}

fn is_found_in(first: u64, scenario: &Scenario, fault: Fault, by: &[&str]) {
    let found = find(first, fault, scenario, |what| by.iter().any(|by| what.starts_with(by)));
    assert!(found.is_some(), "{fault:?} was not found by {by:?} in {SEEDS} worlds");
}

#[test]
fn law_13_smallest_pending_is_found() {
    is_found(Fault::SmallestPending, &["synced", "promised"]);
}

#[test]
fn law_13_an_interval_that_is_forgotten_early_is_found() {
    is_found(Fault::ForgetIntervalEarly, &["synced", "promised"]);
}

#[test]
fn law_14_deletion_at_acknowledgement_is_found() {
    is_found(Fault::DeleteAtAck, &["deletion", "promised"]);
}

#[test]
fn law_10_a_retry_under_a_new_session_is_found() {
    is_found(Fault::RetryUnderNewSession, &["law 10"]);
}

#[test]
fn law_10_a_reply_table_that_is_ignored_is_found() {
    is_found(Fault::ReplyTableIgnored, &["answered_once", "law 10", "digest"]);
}

#[test]
fn law_10_a_retry_that_is_applied_again_is_found_by_the_history() {
    is_found_by_history(0, Fault::ReplyTableIgnored);
}

#[test]
fn law_9_a_stale_read_is_found_by_the_history() {
    is_found_by_history(88, Fault::StaleRead);
}

#[test]
fn law_3_a_mirror_that_applies_twice_is_found() {
    is_found(Fault::JudgeOutsideApply, &["chained", "prefix", "mirror_order"]);
}

#[test]
fn law_20_a_rewind_that_owes_nothing_is_found() {
    is_found(Fault::RewindWithoutReowing, &["synced", "promised"]);
}

#[test]
fn law_5_applying_ahead_of_the_log_is_found() {
    is_found(Fault::ApplyAheadOfLog, &["flushed", "chained"]);
}

#[test]
fn law_24_a_vote_after_a_loss_is_found() {
    // The world may also stop making progress, because promises to the other nodes are in no log any more. The same worlds
    // converge without the plant (`rotting`).
    let by = ["chained", "prefix", "digest", "law 10", "a task panicked", "liveness"];
    is_found_in(0, &Scenario::rotting(), Fault::VoteAfterLoss, &by);
}

#[test]
fn a_flipped_bit_that_is_believed_is_found() {
    let scenario = Scenario { flips: 20, ..Scenario::mixed() };
    assert!(find(0, Fault::FlippedBitsBelieved, &scenario, |_| true).is_some(), "flipped bits that are believed do harm");
}

#[test]
fn law_13_a_recovery_point_without_goals_is_found() {
    is_found(Fault::NoGoals, &["recovery point"]);
}

/// No other fault takes the damaged state away.
fn only_flipped_rows() -> Scenario {
    Scenario { flipped_rows: 300, callers: 2, caller_pace_us: 200_000, ..Scenario::calm() }
}

#[test]
fn law_5_a_flipped_row_that_is_believed_or_skipped_is_found() {
    is_found_in(0, &only_flipped_rows(), Fault::FlippedRowBelieved, &["digest", "law 10", "answered_once", "history"]);
    is_found_in(0, &only_flipped_rows(), Fault::FlippedRowSkipped, &["repair"]);
}

#[test]
fn law_5_a_state_that_is_never_verified_is_found() {
    is_found_in(0, &only_flipped_rows(), Fault::StateNeverVerified, &["repair"]);
}

#[test]
fn law_16_evidence_about_nothing_is_found() {
    is_found(Fault::FalseEvidence, &["synced", "promised"]);
}

#[test]
fn a_standby_node_that_votes_unasked_is_found() {
    is_found_in(0, &Scenario::standby(), Fault::StandbyVotes, &["standby"]);
}

#[test]
fn a_resting_group_without_a_timer_is_found() {
    is_found_in(0, &Scenario::resting(), Fault::RestingFollowerForgotten, &["rest: cluster"]);
    let by = ["rest: a group that nothing disturbed", "rest: an idle group"];
    is_found_in(0, &Scenario::resting(), Fault::RestingLeaderForgotten, &by);
}

#[test]
fn without_a_plant_the_same_world_holds() {
    plant::set(None);
    run(0, &Scenario::mixed()).unwrap_or_else(|broken| panic!("{broken}"));
    run(0, &Scenario { judged: false, writers: 0, ..Scenario::linear() }).unwrap_or_else(|broken| panic!("{broken}"));
}
