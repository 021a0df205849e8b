//! The clock of the primary is wrong by a month for some seconds (law 6).

use super::SINGLE;
use crate::backups::{backup_to, is_listed, wait_busy};
use crate::keeping::{Beside, now, windows};
use farshore_live::load::write_durably;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{MountSpec, World, fuse, process, topology, wait_for};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

const MONTH: i64 = 30 * 24 * 3600;
/// More than the backup's period, in which it would be pruned.
const WRONG_FOR: Duration = Duration::from_secs(5);
const AUDIT: &str = "audit = { keep = \"1d\", limit = \"64MiB\" }\n";

fn snapshots(world: &World) -> Vec<String> {
    let listed = world.operate(PRIMARY, "snapshot list demo --json").done().json();
    let ready = listed["snapshots"].as_array().unwrap().iter().filter(|snapshot| snapshot["state"] == "ready");
    ready.map(|snapshot| snapshot["name"].to_string()).collect()
}

fn jump(seconds: i64, told: &str) {
    fuse::require_fuse();
    let world = World::start_faulty(|| topology::with_trash(SINGLE) + AUDIT + &backup_to(MIRROR), None);
    let mount = world.mount(MountSpec { name: "near", within: Some(10 * SOON), ..MountSpec::default() });
    let write = |name: &str| write_durably(&mount.join(name), name.as_bytes()).map(|()| now()).unwrap();
    wait_busy(&world, "the first moment", || world.operate(PRIMARY, "backup").status.success());
    write("trashed");
    fs::remove_file(mount.join("trashed")).unwrap();
    world.operate(PRIMARY, "snapshot schedule demo weekly --every 7d --keep 1").done();
    let scheduled = wait_for("the first snapshot", SOON, || Some(snapshots(&world)).filter(|all| !all.is_empty()));
    let (_, before_us) = write("before");
    wait_busy(&world, "the moment to be listed", || is_listed(&world, before_us));

    let node = world.pids()["use-a"];
    world.shift_clock(node, seconds);
    std::thread::sleep(WRONG_FOR / 2);
    let (during, _) = write("during");
    std::thread::sleep(WRONG_FOR / 2);
    write("late");
    world.shift_clock(node, 0);

    let is_right =
        |name: &str| (write(name).1 as i64 / 1_000_000).abs_diff(mount.join(name).metadata().unwrap().mtime()) < SOON.as_secs();
    wait_for("an old and a new file to get right times", SOON, || (is_right("late") && is_right("probe")).then_some(()));
    let notices = world.cli(&["status", "--json"]).json()["notices"].to_string();
    assert!(notices.contains(&format!("the clock of use-a has jumped 30 days {told}")), "{notices}");
    wait_busy(&world, "a moment after the jump", || windows(&world).iter().any(|(from_us, _)| *from_us > before_us));
    let (after, after_us) = write("after");
    write("last");
    wait_busy(&world, "that moment to be listed", || is_listed(&world, after_us));

    assert!(is_listed(&world, before_us), "the backup was pruned");
    assert!(world.operate(PRIMARY, "trash list demo:/trashed").done().text().contains("trashed"));
    assert_eq!(snapshots(&world), scheduled);
    assert!(world.operate(PRIMARY, "audit demo").done().text().contains("/trashed"));
    let refused = world.operate(PRIMARY, &format!("restore demo --at {during} --as unknown"));
    assert!(!refused.status.success() && refused.stderr.contains("a clock was wrong"), "{refused:?}");
    let copy = Beside(&world, world.scratch("").join("copy"));
    world.operate(PRIMARY, &format!("restore demo --at {after} --as copy")).done();
    assert_eq!(
        ["during", "after", "last"].map(|name| copy.run(&format!("cat copy:/{name}")).status.success()),
        [true, true, false]
    );
}

#[test]
fn law_6_a_clock_that_was_ahead_has_deleted_nothing_and_times_and_restores_are_right_again() {
    jump(MONTH, "ahead");
}

#[test]
fn law_6_a_clock_that_was_behind_has_deleted_nothing_and_times_and_restores_are_right_again() {
    jump(-MONTH, "back");
}

/// A node cannot tell such a clock from a month for which it was switched off.
#[test]
fn law_6_a_leader_that_starts_with_a_wrong_clock_deletes_no_snapshot_and_a_right_one_goes_on_deleting() {
    let world = World::start_faulty(|| topology::made(SINGLE), None);
    world.operate(PRIMARY, "snapshot schedule demo weekly --every 7d --keep 1").done();
    let wait_snapshots =
        |what, is: &dyn Fn(&[String]) -> bool| wait_for(what, 3 * SOON, || Some(snapshots(&world)).filter(|all| is(all)));
    let first = wait_snapshots("the first snapshot", &|all| !all.is_empty()).remove(0);
    for seconds in [MONTH, 0] {
        let before = snapshots(&world);
        world.kill_node("use-a");
        process::succeed(world.command(&["up"]).env("FAULTS_AHEAD", seconds.to_string()), SOON);
        let after = wait_snapshots("another snapshot", &|all| all.last() != before.last());
        assert_eq!((after.len(), &after[0]), (before.len() + 1, &first));
    }
    world.operate(PRIMARY, "snapshot schedule demo weekly --every 60s --keep 1").done();
    wait_snapshots("the first snapshot to go", &|all| !all.contains(&first));
}

#[test]
fn law_6_status_names_a_client_whose_clock_has_jumped_and_its_files_have_right_times() {
    fuse::require_fuse();
    let world = World::start_faulty(|| topology::made(SINGLE), None);
    let mount = world.mount(MountSpec { name: "near", ..MountSpec::default() });
    world.shift_clock(mount.pid(), MONTH);
    wait_for("the clock to be named", SOON, || {
        world.operate(PRIMARY, "status").text().contains("its clock has jumped 30 days ahead").then_some(())
    });
    write_durably(&mount.join("file"), b"text").unwrap();
    assert!((now().1 as i64 / 1_000_000).abs_diff(mount.join("file").metadata().unwrap().mtime()) < SOON.as_secs());
}

#[test]
fn law_6_writes_go_on_after_the_clock_of_an_embedded_bucket_has_gone_back() {
    fuse::require_fuse();
    let world = World::start_faulty(|| topology::made(SINGLE), None);
    let mount = world.mount(MountSpec { name: "near", within: Some(3 * SOON), ..MountSpec::default() });
    for seconds in [MONTH, 0, -MONTH] {
        world.shift_clock(world.pids()[&format!("bucket-{PRIMARY}")], seconds);
        write_durably(&mount.join(format!("at{seconds}")), b"text").unwrap();
    }
}
