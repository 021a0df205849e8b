//! Mounts in three regions keep close-to-open and the prefix order under faults. `broken_rules` runs the same scripts with a broken rule, to
//! show that they can fail.

use crate::scripted;

/// The fewest reads of a world that had to see a change.
const BOUND_MIN: usize = 30;
const OWN_PROMISE: &str = "read under a mount's promise";

fn holds(name: &str, events: &[&str]) {
    for checked in scripted::holds(name, 1, events) {
        assert!(checked.bound >= BOUND_MIN, "`{name}` checks too little: {checked:?}");
    }
}

#[test]
fn script_of_changes_that_race_their_promises_holds() {
    holds("races", &[]);
}

#[test]
fn script_of_broken_lines_holds() {
    holds("broken_lines", &[]);
}

#[test]
fn script_of_mounts_that_give_their_region_up_holds() {
    holds("giving_up", &["reads at Primary"]);
}

#[test]
fn script_of_a_late_region_holds() {
    holds("late_region", &["mount-2 reads at Primary", "mount-2 reads at Region"]);
}

#[test]
fn script_of_a_deposed_leader_of_the_region_holds() {
    holds("deposed_region", &[]);
}

#[test]
fn script_of_a_deposed_leader_of_the_primary_holds() {
    holds("deposed_primary", &[]);
}

#[test]
fn script_of_new_leaders_of_the_primary_holds() {
    holds("new_leaders", &["is killed"]);
}

#[test]
fn script_of_open_files_holds() {
    holds("open_files", &[" Delete "]);
}

#[test]
fn script_of_new_leaders_of_the_region_holds() {
    holds("new_region_leaders", &["is killed"]);
}

#[test]
fn script_of_a_long_separation_holds() {
    holds("long_separation", &[]);
}

#[test]
fn script_of_switchovers_holds() {
    holds("mounts_in_switchovers", &["mount-0 reads at Region"]);
}

#[test]
fn script_of_a_failover_holds() {
    holds("mounts_in_a_failover", &["mount-2 ends its session: Stale"]);
}

#[test]
fn script_of_write_back_holds() {
    holds("write_back", &["which it had kept back", "adopts a journal with changes", "ends its session: SessionLost"]);
}

#[test]
fn script_of_write_back_in_a_failover_holds() {
    holds("write_back_failover", &["which it had kept back", "ends its session: Stale"]);
}

#[test]
fn script_of_a_holder_that_hears_no_recall_holds() {
    for script in ["cut_off_holder", "holder_and_new_leader", "holder_and_switchover"] {
        holds(script, &[OWN_PROMISE]);
    }
}

#[test]
fn script_of_a_holder_in_a_late_region_holds() {
    holds("holder_in_a_late_region", &[OWN_PROMISE]);
}

#[test]
fn script_of_a_holder_beside_write_back_holds() {
    holds("holder_and_write_back", &[OWN_PROMISE, "which it had kept back"]);
}

#[test]
fn script_of_a_holder_in_scenes_holds() {
    scripted::holds("holder_in_scenes", 1, &[]);
}

#[test]
fn script_of_a_write_through_a_new_path_holds() {
    for script in ["new_path", "moved_path"] {
        scripted::holds(script, 1, &[]);
    }
}
