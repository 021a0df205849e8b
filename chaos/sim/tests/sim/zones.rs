//! A volume with three zones keeps every cause with its effects, through faults and handovers.

use crate::scripted::{holds, is_found};
use crate::worlds;
use farshore_sim::plant::{Fault, MetaFault, ZoneFault};

#[test]
fn script_of_slow_answers_holds() {
    holds("slow_answers", 1, &["revocation"]);
}

#[test]
fn script_of_a_deposed_leader_holds() {
    holds("deposed_leader", 1, &[]);
}

#[test]
fn script_of_a_deposed_leader_of_a_mirror_holds() {
    holds("deposed_mirror", 1, &["cause read"]);
}

#[test]
fn script_of_a_late_zone_holds() {
    holds("late_zone", 1, &["cause read"]);
}

#[test]
fn script_of_late_blocks_holds() {
    holds("late_blocks", 1, &[]);
}

#[test]
fn script_of_locks_holds() {
    holds("locks", 1, &["eviction"]);
}

#[test]
fn script_of_junctions_holds() {
    holds("junctions", 1, &["abandoned top kept", "abandoned top removed"]);
}

#[test]
fn script_of_switchovers_holds() {
    holds("switchovers", 1, &["start with all data"]);
}

#[test]
fn script_of_a_void_switchover_holds() {
    holds("void_switchover", 1, &["freeze"]);
}

#[test]
fn script_of_a_failover_holds() {
    holds("failover", 1, &["failover at metadata", "loss in a further zone"]);
}

#[test]
fn script_of_failovers_at_data_holds() {
    holds("failover_at_data", 1, &["failover at data", "start with all data"]);
}

#[test]
fn script_of_two_histories_holds() {
    holds("two_histories", 1, &[]);
    holds("first_zone_apart", 1, &[]);
}

#[test]
fn script_of_a_snapshot_holds() {
    holds("snapshot", 2, &["failover at metadata", "failover at data"]);
    holds("snapshot_of_a_new_zone", 1, &["failover at metadata"]);
    // Only the long check has the time for these variants.
    if worlds::seeds(0) > 0 {
        holds("two_snapshots", 1, &["snapshot"]);
        holds("snapshot_of_a_lost_tail", 1, &["snapshot"]);
    }
}

#[test]
fn script_of_a_new_zone_holds() {
    holds("new_zone", 2, &["loss in a further zone"]);
}

#[test]
fn script_of_recoveries_holds() {
    holds("recovery", 2, &[]);
}

#[test]
fn script_of_an_older_copy_holds() {
    holds("older_copy", 1, &["failover at metadata"]);
}

#[test]
fn script_of_rival_failovers_holds() {
    holds("rivals", 2, &["loss in a further zone"]);
}

#[test]
fn script_of_an_automatic_failover_holds() {
    holds("witness", 1, &["start with all data", "loss in a further zone"]);
}

#[test]
fn a_mirror_that_lacks_a_zone_leaves_the_automatic_failover_to_another() {
    holds("witness_and_lost_zone", 1, &[]);
}

#[test]
fn script_of_resting_groups_holds() {
    holds("rest", 1, &[]);
}

#[test]
fn script_of_quotas_holds() {
    holds("quotas", 1, &["quota full", "junction kept below its anchor", "failover with exact quotas"]);
    // This variant exists for a planted fault, and only the long check has the time to run it without.
    if worlds::seeds(0) > 0 {
        holds("late_tallies", 1, &["quota full"]);
    }
}

#[test]
fn script_of_moves_holds() {
    holds(
        "moves",
        1,
        &[
            "change in a meeting",
            "rename with a permit",
            "return",
            "lock moved",
            "orphan followed",
            "switchover in a transfer",
            "failover in a transfer",
        ],
    );
    // These variants exist for planted faults, and only the long check has the time to run them without.
    if worlds::seeds(0) > 0 {
        holds("slow_moves", 1, &["lock moved"]);
        holds("visits", 1, &["upload outrun"]);
        holds("renames", 1, &["loop refused"]);
        holds("stragglers", 1, &["orphan followed"]);
    }
}

#[test]
fn script_of_carries_holds() {
    holds("carries", 1, &["file carried", "switchover in a transfer", "failover in a transfer"]);
}

#[test]
fn script_of_a_primary_that_is_promoted_during_transfers_holds() {
    holds("own_promotions", 1, &["commit after a start"]);
}

#[test]
fn script_of_echoes_holds() {
    holds("echoes", 1, &["loop refused"]);
}

#[test]
fn script_of_moved_quotas_holds() {
    holds("moved_shares", 1, &["usage moved"]);
    if worlds::seeds(0) > 0 {
        holds("moved_quotas", 1, &["quota full", "usage moved", "tree renamed past its anchor"]);
    }
}

#[test]
fn law_42_a_cut_that_a_deposed_leader_names_is_found() {
    is_found(Fault::Zones(ZoneFault::UnprovenCut), "deposed_leader", &["cause:"]);
}

#[test]
fn law_42_a_request_in_an_old_cut_is_found() {
    is_found(Fault::Zones(ZoneFault::CarriedCuts), "slow_answers", &["cause:"]);
}

#[test]
fn law_42_a_cut_that_counts_in_another_history_is_found() {
    is_found(Fault::Zones(ZoneFault::BareCutNumber), "two_histories", &["cause:"]);
}

#[test]
fn law_42_a_zone_that_leaves_its_history_before_zone_0_is_found() {
    is_found(Fault::Zones(ZoneFault::FollowsAlone), "first_zone_apart", &["rewind:"]);
}

#[test]
fn law_42_a_zone_that_keeps_its_tail_is_found() {
    is_found(Fault::Zones(ZoneFault::StartAtHead), "failover_at_data", &["cause:"]);
}

#[test]
fn law_42_the_least_of_the_watermarks_is_found() {
    is_found(Fault::Zones(ZoneFault::LeastWatermark), "late_blocks", &["recoverable:"]);
}

#[test]
fn law_42_a_floor_of_one_zone_is_found() {
    is_found(Fault::Zones(ZoneFault::OwnFloors), "late_blocks", &["floor:"]);
}

#[test]
fn law_42_a_deposed_leader_that_answers_at_a_mirror_is_found() {
    is_found(Fault::Zones(ZoneFault::UnprovenMirror), "deposed_mirror", &["mirror:"]);
}

#[test]
fn law_42_a_mirror_that_shows_half_a_cut_is_found() {
    is_found(Fault::Zones(ZoneFault::MirrorShowsAll), "late_zone", &["mirror:"]);
}

#[test]
fn law_42_a_failover_to_a_cut_that_a_snapshot_has_skipped_is_found() {
    is_found(Fault::Zones(ZoneFault::SnapshotIgnored), "snapshot", &["start:"]);
}

#[test]
fn law_42_a_snapshot_that_leaves_no_common_cut_is_found() {
    is_found(Fault::Zones(ZoneFault::SnapshotFinal), "snapshot", &["liveness: waited in vain until all zones lead"]);
}

#[test]
fn law_42_a_recovery_that_keeps_all_tails_is_found() {
    is_found(Fault::Zones(ZoneFault::RecoveryKeepsHeads), "recovery", &["cause:"]);
}

#[test]
fn law_42_a_zone_that_serves_on_older_disks_is_found() {
    is_found(Fault::Zones(ZoneFault::OlderCopyServes), "older_copy", &["cause:"]);
}

#[test]
fn law_42_a_wait_for_a_zone_before_its_birth_is_found() {
    is_found(Fault::Zones(ZoneFault::BirthIgnored), "new_zone", &["liveness: waited in vain until all zones lead"]);
}

#[test]
fn law_42_a_zone_that_serves_without_a_lease_is_found() {
    is_found(Fault::Zones(ZoneFault::EndlessLease), "witness", &["witness:"]);
}

#[test]
fn law_42_a_token_that_only_zone_0_revokes_is_found() {
    is_found(Fault::Zones(ZoneFault::RevokedInOneZone), "slow_answers", &["revocation:"]);
}

#[test]
fn law_43_a_share_that_counts_as_free_at_its_recall_is_found() {
    is_found(Fault::Meta(MetaFault::FreedAtRecall), "quotas", &["quota:"]);
}

#[test]
fn law_43_a_tally_that_undoes_a_grant_is_found() {
    is_found(Fault::Meta(MetaFault::TallyBeforeGrant), "late_tallies", &["quota:"]);
}

#[test]
fn law_43_a_refusal_while_another_zone_has_room_is_found() {
    is_found(Fault::Meta(MetaFault::RefusedUncollected), "quotas", &["room:"]);
}

#[test]
fn law_43_a_new_top_without_its_anchors_is_found() {
    is_found(Fault::Meta(MetaFault::UnanchoredTop), "quotas", &["anchor:"]);
}

#[test]
fn law_43_a_junction_that_is_renamed_past_an_anchor_is_found() {
    is_found(Fault::Meta(MetaFault::RenamedPastAnchor), "quotas", &["anchor:"]);
}

#[test]
fn law_44_a_write_to_a_frozen_file_is_found() {
    is_found(Fault::Meta(MetaFault::NoFreeze), "visits", &["stale:"]);
}

#[test]
fn law_44_an_answer_before_the_decision_is_learned_is_found() {
    is_found(Fault::Zones(ZoneFault::DecisionNotLearned), "visits", &["stale:"]);
}

#[test]
fn law_44_a_slice_that_moves_without_a_loan_is_found() {
    is_found(Fault::Meta(MetaFault::NoLoan), "echoes", &["loan:"]);
}

#[test]
fn law_44_a_notice_that_is_taken_twice_is_found() {
    is_found(Fault::Meta(MetaFault::NoticeTakenTwice), "echoes", &["loan:"]);
}

#[test]
fn law_44_a_rename_without_a_permit_is_found() {
    is_found(Fault::Meta(MetaFault::LocalLoopCheck), "renames", &["loop:"]);
}

#[test]
fn law_44_a_step_of_an_earlier_transfer_is_found() {
    // Which check fails first depends on what the late step brings.
    is_found(Fault::Meta(MetaFault::OlderStepAccepted), "echoes", &[""]);
}

#[test]
fn law_44_a_share_that_stays_behind_is_found() {
    is_found(Fault::Meta(MetaFault::SharesLeftBehind), "moved_shares", &["quota:"]);
}

#[test]
fn law_44_a_lock_that_stays_behind_is_found() {
    is_found(Fault::Meta(MetaFault::LocksLeftBehind), "slow_moves", &["lock:"]);
}

#[test]
fn law_44_a_purge_before_the_holders_have_followed_is_found() {
    is_found(Fault::Zones(ZoneFault::ArrivalsNotAwaited), "stragglers", &["purge:"]);
}

#[test]
fn law_33_a_session_that_ends_in_one_zone_first_is_found() {
    is_found(Fault::Meta(MetaFault::EndedInOneZone), "locks", &["lock:"]);
}

#[test]
fn law_9_a_client_that_asks_only_one_zone_about_its_history_is_found() {
    is_found(Fault::HistoryOfOneZone, "failover", &["cause:"]);
}

#[test]
fn a_top_that_goes_before_its_junction_is_found() {
    is_found(Fault::TopRemovedFirst, "junctions", &["junction:"]);
}
