//! Checks, garbage, backups and dumps of a volume with several zones.

use super::{SMALL, pin, start_from, zone_of};
use crate::backups::{backup_to, is_listed, objects, wait_busy};
use crate::encryption::make_key;
use crate::keeping::{Beside, now, windows};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Mount, MountSpec, World, fuse, topology, tree, wait_for};
use farshore_types::zone::ZoneId;
use serde_json::Value;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A directory of each zone.
const TURNS: [&str; 3] = ["z0", "z1", "z2"];

fn run(world: &World, line: &str) -> Value {
    world.operate(PRIMARY, &format!("{line} --json")).done().json()
}

fn mount(world: &World, volume: &str) -> Mount {
    world.mount_volume(volume, MountSpec { name: volume, region: Some(PRIMARY), flags: &[], within: Some(15 * SOON) })
}

fn numbered(root: &Path, number: usize) -> PathBuf {
    root.join(format!("{}/{number}", TURNS[number % TURNS.len()]))
}

/// Writes the file of this number into the zone whose turn it is.
fn write(root: &Path, number: usize) {
    fs::create_dir_all(root.join(TURNS[0])).unwrap();
    fs::write(numbered(root, number), number.to_string()).unwrap();
    fs::File::open(numbered(root, number)).unwrap().sync_all().unwrap();
}

/// Writes numbered files from `first` on while `work` runs. Returns the next number.
fn while_writing(root: &Path, first: usize, work: impl FnOnce()) -> usize {
    std::thread::scope(|scope| {
        let (running, ended) = std::sync::mpsc::channel::<()>();
        let goes_on =
            move |_: &usize| ended.recv_timeout(Duration::from_millis(30)) == Err(std::sync::mpsc::RecvTimeoutError::Timeout);
        let writer = scope.spawn(move || (first..).take_while(goes_on).inspect(|number| write(root, *number)).count());
        work();
        drop(running);
        first + writer.join().unwrap()
    })
}

/// The number of numbered files. None may be missing before the last, and only that may lack its content.
#[track_caller]
fn prefix(root: &Path) -> usize {
    let count = TURNS.iter().map(|it| fs::read_dir(root.join(it)).unwrap().count()).sum();
    for number in 0..count {
        let content = fs::read_to_string(numbered(root, number)).unwrap_or_else(|error| panic!("{number} of {count}: {error}"));
        assert!(content == number.to_string() || (content.is_empty() && number + 1 == count), "{number} of {count}: {content:?}");
    }
    count
}

#[test]
fn law_17_fsck_and_gc_count_each_object_once_and_free_only_dropped_ones() {
    fuse::require_fuse();
    let world = start_from(3, || topology::made(SMALL) + "[clients]\nsession_lease = \"5s\"\n");
    let mount = mount(&world, "demo");
    (0..6).for_each(|number| write(mount.path(), number));
    world.wait_recoverable();
    let kept = world.blocks(MIRROR);
    let of_regions = |report: &Value, pointer: &str| -> Vec<u64> {
        report["regions"].as_array().unwrap().iter().map(|it| it.pointer(pointer).and_then(Value::as_u64).unwrap()).collect()
    };
    let clean = run(&world, "fsck demo");
    assert_eq!(clean["metadata"]["slices"], 6, "{clean}");
    assert_eq!((of_regions(&clean, "/listed"), of_regions(&clean, "/unknown")), (vec![6, 6], vec![0, 0]), "{clean}");

    let zone = |name: &str| ZoneId::of_id(name.split('_').next().unwrap().parse().unwrap()).0;
    fs::remove_file(kept.iter().find(|(name, _)| zone(name) == 2).unwrap().1).unwrap();
    let found = world.operate(PRIMARY, "fsck demo --json");
    assert_eq!((found.status.code(), of_regions(&found.json(), "/missing").iter().sum()), (Some(1), 1_u64));
    run(&world, "fsck demo --repair");

    (6..9).for_each(|number| write(mount.path(), number));
    world.wait_recoverable();
    // The mirror lacks a block of zone 0, which holds the later drops of all zones.
    run(&world, "replication pause demo --target eu-west");
    fs::write(mount.join("late"), "late").unwrap();
    (6..9).for_each(|number| fs::remove_file(numbered(mount.path(), number)).unwrap());
    let dropped = || of_regions(&world.operate(PRIMARY, "gc demo --json").json(), "/dropped/blocks");
    wait_for("a dropped block in each zone", SOON, || (dropped() == [3, 3]).then_some(()));
    fs::remove_file(mount.join("late")).unwrap();
    run(&world, "replication resume demo --target eu-west");
    mount.unmount();
    let report = run(&world, "gc demo --delete");
    assert_eq!((of_regions(&report, "/unknown_objects"), report["held"]["files"].as_u64()), (vec![0, 0], Some(6)), "{report}");
    assert!([PRIMARY, MIRROR].iter().all(|region| world.blocks(region).keys().eq(kept.keys())), "{report}");
}

/// Makes `/team` in zone 1, with parts of the other zones below it, and with snapshots, a quota and removed files in these.
fn make_team(world: &World, mount: &Mount) {
    pin(world, "/team", 1);
    for (name, zone) in [("ada", 2), ("bob", 0), ("gone", 2)] {
        pin(world, &format!("/team/{name}"), zone);
        fs::write(mount.join(format!("team/{name}/file")), name.repeat(30_000)).unwrap();
    }
    fs::set_permissions(mount.join("team/ada"), fs::Permissions::from_mode(0o751)).unwrap();
    fs::remove_dir_all(mount.join("team/gone")).unwrap();
    run(world, "snapshot create demo one --path /team/ada");
    run(world, "snapshot create demo two --path /team/bob");
    run(world, "quota set demo --path /team/ada --inodes 100");
}

#[test]
fn law_42_a_dump_and_a_restore_show_one_tree_at_one_cut() {
    fuse::require_fuse();
    let keys = tempfile::tempdir().unwrap();
    let key = keys.path().join("key.pem");
    make_key(&key, &[]);
    let more = format!("compression = \"lz4\"\nencryption = {{ key = {{ file = {key:?} }} }}\n{}", backup_to(MIRROR));
    let world = start_from(3, || topology::with_trash(SMALL) + &more);
    let source = mount(&world, "demo");
    make_team(&world, &source);
    (0..4).for_each(|number| write(source.path(), number));
    let (_, made_us) = now();
    wait_busy(&world, "a moment with all zones", || windows(&world).last().is_some_and(|window| window.1 > made_us));
    let mut moment = now();
    let written = while_writing(source.path(), 4, || {
        wait_for("more files", SOON, || numbered(source.path(), 12).exists().then_some(()));
        run(&world, "dump demo demo.dump");
        moment = now();
    });
    write(source.path(), written);
    wait_busy(&world, "the moment to be listed", || is_listed(&world, moment.1));

    run(&world, &format!("load loaded demo.dump --primary us-east --encrypt-rsa-key {}", key.display()));
    run(&world, &format!("format restored --primary us-east --no-doctor --encrypt-rsa-key {}", key.display()));
    world.operate(PRIMARY, &format!("restore demo --as restored --at {}", moment.0)).done();
    for volume in ["loaded", "restored"] {
        run(&world, &format!("zone add {volume}"));
        run(&world, &format!("zone pin {volume}:/new --to 1"));
        let copy = mount(&world, volume);
        assert!((13..=written).contains(&prefix(copy.path())), "{volume}");
        tree::assert_equal(&source.join("team"), &copy.join("team"));
        assert_eq!(copy.join("team/ada").metadata().unwrap().mode() & 0o777, 0o751);
        assert_eq!([zone_of(copy.join("z2/2")), zone_of(copy.join("new"))], [0, 1]);
        assert_eq!(run(&world, &format!("trash list {volume}:/team/gone/file"))["count"], 1);
        assert!(run(&world, &format!("quota list {volume}")).to_string().contains("\"/team/ada\""));
        run(&world, &format!("fsck {volume}"));
        if volume == "restored" {
            tree::assert_equal(&source.join("team/ada"), &copy.join(".snapshots/one/team/ada"));
            tree::assert_equal(&source.join("team/bob"), &copy.join(".snapshots/two/team/bob"));
        }
    }

    let last_kept = of_zone_2(&world, "log").pop().unwrap();
    (written + 1..written + 7).for_each(|number| write(source.path(), number));
    let (_, end_us) = now();
    wait_busy(&world, "all files to be backed up", || is_listed(&world, end_us));
    source.unmount();
    world.kill_region(PRIMARY);
    // The bucket gets what it would have if zone 2 had stopped uploading.
    let (history, name) = last_kept.split_once("/log/").unwrap();
    for folder in ["log", "state", "cut"] {
        let bound = format!("{history}/{folder}/{}~", name.split('-').nth(1).unwrap());
        of_zone_2(&world, folder).iter().filter(|path| **path > bound).for_each(|path| fs::remove_file(path).unwrap());
    }
    assert!(windows(&world).last().unwrap().1 < end_us);
    assert!((13..=written + 1).contains(&restore_beside(&world, "behind")));
}

/// The files in a folder of zone 2's first history in the mirror's bucket, in order.
fn of_zone_2(world: &World, folder: &str) -> Vec<String> {
    let mut files = objects(world, &format!("/demo/zones/0002/backup/0000000000/{folder}/0"));
    files.sort();
    files
}

/// Restores the last moment from the mirror's bucket, and returns the number of its numbered files.
fn restore_beside(world: &World, name: &str) -> usize {
    let beside = Beside(world, world.scratch("").join(name));
    world.operate(MIRROR, &format!("restore demo --as {name} --from eu-west --files-only")).done();
    let (point, _watchdog) = beside.mount(name);
    prefix(&point)
}

#[test]
fn law_42_plain_dumps_and_a_pruned_backup_have_all_zones_and_the_backup_follows_a_failover() {
    fuse::require_fuse();
    let world = start_from(3, || topology::made(SMALL) + &backup_to(MIRROR).replace("1d", "4s"));
    let source = mount(&world, "demo");
    let oldest = wait_for("a checkpoint of zone 2", SOON, || of_zone_2(&world, "state").into_iter().next());
    (0..6).for_each(|number| write(source.path(), number));
    let (_, written_us) = now();
    run(&world, "dump demo demo.dump");
    run(&world, "dump demo demo.json --format juicefs");
    let json: Value = serde_json::from_slice(&fs::read(world.scratch("").join("demo.json")).unwrap()).unwrap();
    assert_eq!(json["FSTree"]["entries"]["z2"]["entries"]["5"]["attr"]["length"], 1, "{json}");
    world.edit_topology(|text| {
        format!("{text}[volume.loaded]\ninitial_primary = \"us-east\"\nblock_size = \"64KiB\"\nzones = 2\n")
    });
    run(&world, "load loaded demo.dump");
    assert_eq!(prefix(mount(&world, "loaded").path()), 6, "a volume that has zones already takes a load");

    let has_files = || windows(&world).last().is_some_and(|window| window.1 > written_us);
    wait_busy(&world, "that checkpoint to be pruned", || !Path::new(&oldest).exists() && has_files());
    source.unmount();
    world.kill_region(PRIMARY);
    assert_eq!(restore_beside(&world, "before"), 6);

    let (_, lost_us) = now();
    world.operate(MIRROR, "failover demo --to eu-west --at data --confirm-dead us-east").done();
    wait_for("a moment of the new history", 2 * SOON, || windows(&world).pop().filter(|window| window.1 > lost_us));
    assert_eq!(restore_beside(&world, "after"), 6);
}

#[test]
fn law_42_an_idle_zone_backs_up_only_marks_and_is_restored_from_them() {
    fuse::require_fuse();
    let world = start_from(3, || topology::made(SMALL) + &backup_to(MIRROR).replace("3s", "1h"));
    let source = mount(&world, "demo");
    (0..6).for_each(|number| write(source.path(), number));
    let list_now = || {
        let (_, at_us) = now();
        wait_busy(&world, "the present to be listed", || windows(&world).last().is_some_and(|window| window.1 > at_us));
        ["log", "cut"].map(|folder| of_zone_2(&world, folder).len())
    };
    list_now();
    let (before, after) = (list_now(), list_now());
    assert!(after[0] == before[0] && after[1] > before[1], "segments and marks: {before:?}, and then {after:?}");
    source.unmount();
    world.kill_region(PRIMARY);
    assert_eq!(restore_beside(&world, "restored"), 6);
}
