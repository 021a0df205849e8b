//! Each rule of streams, promises, open files and write-back is broken in a script that needs it, and the programs of the mounts notice.
//! Without a fault the same scripts pass (`regions`).
//!
//! `cargo test -p farshore-sim --test sim -- --nocapture broken_rules` prints the seed that finds each fault.

use crate::worlds;
use farshore_sim::plant::{self, Fault, HolderFault, MetaFault, PromiseFault, PurgeFault, StreamFault, WriteBackFault};
use farshore_sim::regions::{Script, run};

/// The number of worlds within which a fault must be found.
const SEEDS: u64 = 12;
const CLOSE_TO_OPEN: &str = "close-to-open:";
const IN_A_REGION: &str = "close-to-open in a region:";
const OWN_CHANGES: &str = "own changes:";
const PREFIX_ORDER: &str = "prefix order:";
const OPEN_FILE: &str = "open file:";
/// The cluster refuses a change whose lease has gone back.
const REFUSED: &str = "write-back: record";

/// Checks that a world fails with one of the expected messages. Worlds that fail in another way are printed, and the search continues.
fn is_found(fault: Fault, script: &Script, by: &[&str]) {
    plant::set(Some(fault));
    let found = (0..worlds::seeds(SEEDS)).filter_map(|seed| run(seed, script).err()).any(|failure| {
        println!("{fault:?}: seed {}: {}", failure.seed, failure.what);
        by.iter().any(|by| failure.what.starts_with(by))
    });
    plant::set(None);
    assert!(found, "{fault:?} was not found by {by:?} in the script `{}`", script.name);
}

#[test]
fn law_29_a_mount_that_obeys_only_the_primary_s_invalidations_is_found() {
    is_found(Fault::Streams(StreamFault::OnlyPrimaryInvalidates), &Script::open_files(), &["age of attributes:"]);
}

#[test]
fn law_9_an_answer_that_is_handed_on_before_the_region_has_its_change_is_found() {
    is_found(Fault::Streams(StreamFault::RepliesNotHeld), &Script::broken_lines(), &[OWN_CHANGES, CLOSE_TO_OPEN]);
}

#[test]
fn law_9_a_return_to_a_region_that_lacks_what_was_seen_is_found() {
    is_found(Fault::Streams(StreamFault::SeenForgotten), &Script::late_region(), &[OWN_CHANGES, PREFIX_ORDER]);
}

#[test]
fn law_9_indexes_that_are_compared_without_their_epochs_are_found() {
    is_found(Fault::Streams(StreamFault::EpochIgnored), &Script::failover(), &["lost history:"]);
}

#[test]
fn law_34_a_mark_that_is_read_before_its_promise_is_recorded_is_found() {
    is_found(Fault::Promises(PromiseFault::MarkBeforePromise), &Script::races(), &[CLOSE_TO_OPEN]);
}

#[test]
fn law_34_a_write_through_a_path_that_the_mirror_takes_for_missing_is_found() {
    is_found(Fault::Promises(PromiseFault::NewPathsNotHeld), &Script::new_path(), &["NewPath:"]);
    is_found(Fault::Promises(PromiseFault::NewPathsNotHeld), &Script::moved_path(), &["MovedPath:"]);
}

#[test]
fn law_34_a_deposed_leader_of_the_region_that_answers_is_found() {
    is_found(Fault::Promises(PromiseFault::RegionUnproven), &Script::deposed_region(), &[IN_A_REGION, CLOSE_TO_OPEN]);
}

#[test]
fn law_34_a_promise_that_is_used_after_it_has_expired_is_found() {
    is_found(Fault::Promises(PromiseFault::AgeIgnored), &Script::late_region(), &[CLOSE_TO_OPEN]);
}

#[test]
fn law_34_a_deposed_leader_of_the_primary_that_renews_promises_is_found() {
    is_found(Fault::Promises(PromiseFault::RenewalUnproven), &Script::deposed_primary(), &[CLOSE_TO_OPEN]);
}

#[test]
fn law_34_a_new_leader_that_does_not_wait_for_the_last_one_s_promises_is_found() {
    is_found(Fault::Promises(PromiseFault::NoGrace), &Script::new_leaders(), &[CLOSE_TO_OPEN]);
}

#[test]
fn law_34_a_repeated_request_that_is_not_held_is_found() {
    is_found(Fault::Promises(PromiseFault::RepeatNotHeld), &Script::broken_lines(), &[CLOSE_TO_OPEN]);
}

#[test]
fn law_34_a_mount_that_has_given_its_region_up_and_is_not_held_is_found() {
    is_found(Fault::Promises(PromiseFault::OwnRepeatNotHeld), &Script::giving_up(), &[CLOSE_TO_OPEN]);
}

#[test]
fn a_purge_that_waits_for_no_mirror_is_found() {
    is_found(Fault::Purge(PurgeFault::RegionsIgnored), &Script::open_files(), &[OPEN_FILE]);
}

#[test]
fn a_purge_on_the_word_of_a_mirror_that_lacks_the_unlink_is_found() {
    is_found(Fault::Purge(PurgeFault::UnlinkNotAwaited), &Script::open_files(), &[OPEN_FILE]);
}

#[test]
fn a_mirror_s_new_leader_that_reports_before_its_clients_have_connected_is_found() {
    is_found(Fault::Purge(PurgeFault::NoGrace), &Script::new_region_leaders(), &[OPEN_FILE]);
}

#[test]
fn law_14_a_lease_that_counts_from_the_drop_is_found() {
    is_found(Fault::LeaseFromDrop, &Script::long_separation(), &["deleted block:"]);
}

#[test]
fn law_10_an_operation_that_overtakes_the_journal_is_found() {
    is_found(Fault::JournalOvertaken, &Script::write_back(), &[PREFIX_ORDER]);
}

#[test]
fn law_10_a_rename_that_overtakes_its_file_s_data_is_found() {
    let by = ["content that nobody wrote:", PREFIX_ORDER, REFUSED];
    is_found(Fault::WriteBack(WriteBackFault::WriteOvertaken), &Script::write_back(), &by);
}

#[test]
fn law_10_a_lease_that_goes_back_before_its_changes_are_committed_is_found() {
    is_found(Fault::WriteBack(WriteBackFault::ReleasedEarly), &Script::write_back(), &[CLOSE_TO_OPEN, REFUSED]);
}

#[test]
fn law_29_a_reply_that_waits_for_no_holder_is_found() {
    is_found(Fault::Promises(PromiseFault::RecallNotAwaited), &Script::cut_off_holder(), &[CLOSE_TO_OPEN]);
}

#[test]
fn law_29_a_holder_that_trusts_expired_promises_is_found() {
    is_found(Fault::Holder(HolderFault::AgeIgnored), &Script::cut_off_holder(), &[CLOSE_TO_OPEN]);
}

#[test]
fn law_29_a_purge_that_waits_for_no_holder_is_found() {
    is_found(Fault::Promises(PromiseFault::OpensNotAwaited), &Script::cut_off_holder(), &[OPEN_FILE]);
}

#[test]
fn law_29_a_new_leader_that_waits_for_no_holder_is_found() {
    is_found(Fault::Promises(PromiseFault::HoldersForgotten), &Script::holder_and_new_leader(), &[CLOSE_TO_OPEN]);
}

#[test]
fn law_29_a_switchover_that_waits_for_no_holder_is_found() {
    is_found(Fault::Promises(PromiseFault::FreezeNotDelayed), &Script::holder_and_switchover(), &[CLOSE_TO_OPEN]);
}

#[test]
fn law_29_a_holder_that_keeps_its_region_s_old_answer_is_found() {
    is_found(Fault::Holder(HolderFault::OldAnswerKept), &Script::holder_in_a_late_region(), &[CLOSE_TO_OPEN, PREFIX_ORDER]);
}

#[test]
fn law_29_a_holder_that_keeps_a_leased_inode_is_found() {
    is_found(Fault::Promises(PromiseFault::LeasesCovered), &Script::holder_and_write_back(), &[CLOSE_TO_OPEN]);
}

#[test]
fn law_29_a_holder_that_keeps_a_file_with_two_names_is_found() {
    is_found(Fault::Promises(PromiseFault::LinksCovered), &Script::holder_in_scenes(), &["SecondName:"]);
}

#[test]
fn law_29_a_holder_that_keeps_a_subdirectory_without_its_promise_is_found() {
    is_found(Fault::Promises(PromiseFault::SubdirectoriesCovered), &Script::holder_in_scenes(), &["Subdirectory:"]);
}

#[test]
fn law_29_a_job_that_recalls_no_promise_is_found() {
    is_found(Fault::Promises(PromiseFault::UnawaitedNotRecalled), &Script::holder_in_scenes(), &["DeletedSnapshot:"]);
}

#[test]
fn law_29_a_lease_that_recalls_no_promise_is_found() {
    is_found(Fault::Meta(MetaFault::GrantRecallsNothing), &Script::holder_in_scenes(), &["KeptRename:"]);
}

#[test]
fn law_10_an_open_that_waits_for_no_lease_is_found() {
    is_found(Fault::Meta(MetaFault::OpenNotHeld), &Script::holder_in_scenes(), &["KeptRename:"]);
}
