//! Each rule of streams, promises, open files and write-back is broken in a script that needs it, and the programs of the mounts notice.
//! Without a fault the same scripts pass (`regions`).
//!
//! `cargo test -p farshore-sim --test sim -- --nocapture broken_rules` prints the seed that finds each fault.

use crate::scripted::is_found;
use farshore_sim::plant::{Fault, HolderFault, MetaFault, PromiseFault, PurgeFault, StreamFault, WriteBackFault};

const CLOSE_TO_OPEN: &str = "close-to-open:";
const IN_A_REGION: &str = "close-to-open in a region:";
const OWN_CHANGES: &str = "own changes:";
const PREFIX_ORDER: &str = "prefix order:";
const OPEN_FILE: &str = "open file:";
/// The cluster refuses a change whose lease has gone back.
const REFUSED: &str = "write-back: record";

#[test]
fn law_29_a_mount_that_obeys_only_the_primary_s_invalidations_is_found() {
    is_found(Fault::Streams(StreamFault::OnlyPrimaryInvalidates), "open_files", &["age of attributes:"]);
}

#[test]
fn law_9_an_answer_that_is_handed_on_before_the_region_has_its_change_is_found() {
    is_found(Fault::Streams(StreamFault::RepliesNotHeld), "broken_lines", &[OWN_CHANGES, CLOSE_TO_OPEN]);
}

#[test]
fn law_9_a_return_to_a_region_that_lacks_what_was_seen_is_found() {
    is_found(Fault::Streams(StreamFault::SeenForgotten), "late_region", &[OWN_CHANGES, PREFIX_ORDER]);
}

#[test]
fn law_9_indexes_that_are_compared_without_their_epochs_are_found() {
    is_found(Fault::Streams(StreamFault::EpochIgnored), "mounts_in_a_failover", &["lost history:"]);
}

#[test]
fn law_34_a_mark_that_is_read_before_its_promise_is_recorded_is_found() {
    is_found(Fault::Promises(PromiseFault::MarkBeforePromise), "races", &["RacingMark:"]);
}

#[test]
fn law_34_a_write_through_a_path_that_the_mirror_takes_for_missing_is_found() {
    is_found(Fault::Promises(PromiseFault::NewPathsNotHeld), "new_path", &["NewPath:"]);
    is_found(Fault::Promises(PromiseFault::NewPathsNotHeld), "moved_path", &["MovedPath:"]);
}

#[test]
fn law_34_a_deposed_leader_of_the_region_that_answers_is_found() {
    is_found(Fault::Promises(PromiseFault::RegionUnproven), "deposed_region", &[IN_A_REGION, CLOSE_TO_OPEN]);
}

#[test]
fn law_34_a_promise_that_is_used_after_it_has_expired_is_found() {
    is_found(Fault::Promises(PromiseFault::AgeIgnored), "late_region", &[CLOSE_TO_OPEN]);
}

#[test]
fn law_34_a_deposed_leader_of_the_primary_that_renews_promises_is_found() {
    is_found(Fault::Promises(PromiseFault::RenewalUnproven), "deposed_primary", &[CLOSE_TO_OPEN]);
}

#[test]
fn law_34_a_new_leader_that_does_not_wait_for_the_last_one_s_promises_is_found() {
    is_found(Fault::Promises(PromiseFault::NoGrace), "new_leaders", &[CLOSE_TO_OPEN]);
}

#[test]
fn law_34_a_repeated_request_that_is_not_held_is_found() {
    is_found(Fault::Promises(PromiseFault::RepeatNotHeld), "broken_lines", &[CLOSE_TO_OPEN]);
}

#[test]
fn law_34_a_mount_that_has_given_its_region_up_and_is_not_held_is_found() {
    is_found(Fault::Promises(PromiseFault::OwnRepeatNotHeld), "giving_up", &[CLOSE_TO_OPEN]);
}

#[test]
fn a_purge_that_waits_for_no_mirror_is_found() {
    is_found(Fault::Purge(PurgeFault::RegionsIgnored), "open_files", &[OPEN_FILE]);
}

#[test]
fn a_purge_on_the_word_of_a_mirror_that_lacks_the_unlink_is_found() {
    is_found(Fault::Purge(PurgeFault::UnlinkNotAwaited), "open_files", &[OPEN_FILE]);
}

#[test]
fn a_mirror_s_new_leader_that_reports_before_its_clients_have_connected_is_found() {
    is_found(Fault::Purge(PurgeFault::NoGrace), "new_region_leaders", &[OPEN_FILE]);
}

#[test]
fn law_14_a_lease_that_counts_from_the_drop_is_found() {
    is_found(Fault::LeaseFromDrop, "long_separation", &["deleted block:"]);
}

#[test]
fn law_10_an_operation_that_overtakes_the_journal_is_found() {
    is_found(Fault::JournalOvertaken, "write_back", &[PREFIX_ORDER]);
}

#[test]
fn law_10_a_rename_that_overtakes_its_file_s_data_is_found() {
    let by = ["content that nobody wrote:", PREFIX_ORDER, REFUSED];
    is_found(Fault::WriteBack(WriteBackFault::WriteOvertaken), "write_back", &by);
}

#[test]
fn law_10_a_lease_that_goes_back_before_its_changes_are_committed_is_found() {
    is_found(Fault::WriteBack(WriteBackFault::ReleasedEarly), "write_back", &[CLOSE_TO_OPEN, REFUSED]);
}

#[test]
fn law_29_a_reply_that_waits_for_no_holder_is_found() {
    is_found(Fault::Promises(PromiseFault::RecallNotAwaited), "cut_off_holder", &[CLOSE_TO_OPEN]);
}

#[test]
fn law_29_a_holder_that_trusts_expired_promises_is_found() {
    is_found(Fault::Holder(HolderFault::AgeIgnored), "cut_off_holder", &[CLOSE_TO_OPEN]);
}

#[test]
fn law_29_a_purge_that_waits_for_no_holder_is_found() {
    is_found(Fault::Promises(PromiseFault::OpensNotAwaited), "cut_off_holder", &[OPEN_FILE]);
}

#[test]
fn law_29_a_new_leader_that_waits_for_no_holder_is_found() {
    is_found(Fault::Promises(PromiseFault::HoldersForgotten), "holder_and_new_leader", &[CLOSE_TO_OPEN]);
}

#[test]
fn law_29_a_switchover_that_waits_for_no_holder_is_found() {
    is_found(Fault::Promises(PromiseFault::FreezeNotDelayed), "holder_and_switchover", &[CLOSE_TO_OPEN]);
}

#[test]
fn law_29_a_holder_that_keeps_its_region_s_old_answer_is_found() {
    is_found(Fault::Holder(HolderFault::OldAnswerKept), "holder_in_a_late_region", &[CLOSE_TO_OPEN, PREFIX_ORDER]);
}

#[test]
fn law_29_a_holder_that_keeps_a_leased_inode_is_found() {
    is_found(Fault::Promises(PromiseFault::LeasesCovered), "holder_and_write_back", &[CLOSE_TO_OPEN]);
}

#[test]
fn law_29_a_holder_that_keeps_a_file_with_two_names_is_found() {
    is_found(Fault::Promises(PromiseFault::LinksCovered), "holder_in_scenes", &["SecondName:"]);
}

#[test]
fn law_29_a_holder_that_keeps_a_subdirectory_without_its_promise_is_found() {
    is_found(Fault::Promises(PromiseFault::SubdirectoriesCovered), "holder_in_scenes", &["Subdirectory:"]);
}

#[test]
fn law_29_a_job_that_recalls_no_promise_is_found() {
    is_found(Fault::Promises(PromiseFault::UnawaitedNotRecalled), "holder_in_scenes", &["DeletedSnapshot:"]);
}

#[test]
fn law_29_a_lease_that_recalls_no_promise_is_found() {
    is_found(Fault::Meta(MetaFault::GrantRecallsNothing), "holder_in_scenes", &["KeptRename:"]);
}

#[test]
fn law_10_an_open_that_waits_for_no_lease_is_found() {
    is_found(Fault::Meta(MetaFault::OpenNotHeld), "holder_in_scenes", &["KeptRename:"]);
}
