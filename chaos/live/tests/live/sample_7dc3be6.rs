//! `farshore upgrade` converts all that the release 7dc3be6 has stored (law 26). `chaos/samples/7dc3be6/make` describes the sample.

use farshore_live::load::write_durably;
use farshore_live::world::{MIRROR, Output, PRIMARY, SOON, stand};
use farshore_live::{LoopDisk, Mount, MountSpec, World, fuse, require_loop_disks, sample, wait_for};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const TOPOLOGY: &str = "7dc3be6/topology.toml";
const LISTING: &str = "7dc3be6/listing.txt";

fn unpack() -> World {
    World::stopped_sample("7dc3be6/sample.tar.xz", TOPOLOGY)
}

fn node(world: &World, name: &str) -> PathBuf {
    world.dir().join("nodes").join(name)
}

/// The inode, length and modification time of each file below a directory, which show whether it was written or replaced.
fn files(directory: &Path) -> BTreeMap<PathBuf, (u64, u64, i64, i64)> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let (name, stat) = (PathBuf::from(entry.file_name()), entry.metadata().unwrap());
        if stat.is_dir() {
            found.extend(files(&entry.path()).into_iter().map(|(below, stat)| (name.join(below), stat)));
        } else {
            found.insert(name, (stat.ino(), stat.len(), stat.mtime(), stat.mtime_nsec()));
        }
    }
    found
}

#[track_caller]
fn assert_refused(output: Output, why: &str) {
    assert!(
        output.status.code() == Some(1) && output.stderr.contains(why),
        "{} {}{}",
        output.status,
        output.text(),
        output.stderr
    );
}

/// What a conversion would give.
fn rehearse(world: &World) -> Value {
    world.cli(&["upgrade", "--dry-run", "--json"]).done().json()["state"].take()
}

/// The only file in a directory of a node that has this extension.
fn only_file(world: &World, name: &str, directory: &str, extension: &str) -> PathBuf {
    let paths = fs::read_dir(node(world, name).join(directory)).unwrap().map(|entry| entry.unwrap().path());
    let [path] = paths.filter(|path| path.extension().is_some_and(|it| it == extension)).collect::<Vec<_>>().try_into().unwrap();
    path
}

fn damage(path: &Path) {
    fs::File::options().write(true).open(path).unwrap().write_all_at(&[0x55; 600], 2000).unwrap();
}

fn mount(world: &World, name: &str, region: &str, flags: &[&str]) -> Mount {
    world.mount(MountSpec { name, region: Some(region), flags, within: None })
}

/// Lets a mount copy what the mirror's bucket lacks, and then compares every file there while the primary's bucket is down.
fn assert_mirrored(world: &World) {
    let near = mount(world, "copier", PRIMARY, &[]);
    write_durably(&near.join("new"), b"new").unwrap();
    world.wait_recoverable();
    near.unmount();
    world.kill_bucket(PRIMARY);
    let far = mount(world, "far", MIRROR, &["--read-only"]);
    sample::assert_listed(LISTING, &far.join("tree"), &[]);
    assert_eq!(fs::read(far.join("new")).unwrap(), b"new");
    far.unmount();
    world.start_bucket(PRIMARY);
    wait_for("all nodes to have one digest", SOON, || {
        let status = world.status();
        (stand(&status, PRIMARY, 3)? == stand(&status, MIRROR, 1)?).then_some(())
    });
}

/// Converts in three runs. The first is killed before its commit, and the second fails in the middle of the swap.
fn convert_with_interruptions(world: &World) {
    let mut child = world.command(&["upgrade"]).stdout(Stdio::null()).spawn().unwrap();
    let obstacle = node(world, "use-b").join("7dc3be6");
    fs::write(&obstacle, "").unwrap();
    wait_for("the first new log", SOON, || fs::read_dir(node(world, "use-a").join("converted/log")).ok());
    child.kill().unwrap();
    child.wait().unwrap();
    assert_refused(world.cli(&["up"]), "`farshore upgrade`");

    assert_refused(world.cli(&["upgrade"]), "nodes/use-b");
    assert!(node(world, "use-a").join("7dc3be6/log").exists() && node(world, "use-c").join("log/wholeness").exists());
    assert_refused(world.cli(&["up"]), "`farshore upgrade` finishes it");
    fs::remove_file(obstacle).unwrap();
    let said = world.cli(&["upgrade"]).done().text();
    assert!(said.contains("nodes/use-b/7dc3be6\n") && said.lines().last().unwrap().contains("farshore upgrade"), "{said}");
}

#[test]
fn law_26_the_sample_of_7dc3be6_is_whole_after_a_conversion_that_was_interrupted() {
    fuse::require_fuse();
    let world = unpack();
    let stored = files(&world.dir());
    for command in [&["up"][..], &["status"], &["node", "run", "use-a"], &["ls", "demo:/"]] {
        assert_refused(world.cli(command), "convert it with `farshore upgrade`");
    }
    let state = rehearse(&world);
    assert_eq!(files(&world.dir()), stored, "nothing has written to the directory so far");
    let (old_node, buckets) = (files(&node(&world, "use-b")), files(&world.dir().join("buckets")));
    convert_with_interruptions(&world);
    assert_eq!(files(&node(&world, "use-b").join("7dc3be6")), old_node);
    assert_eq!(files(&world.dir().join("buckets")), buckets);
    let topology = fs::read_to_string(world.scratch("").join("topology.toml")).unwrap();
    assert_eq!(topology.replacen("anonymous_api = true\n", "", 1), fs::read_to_string(sample::path(TOPOLOGY)).unwrap());
    assert!(topology.contains("anonymous_api"));

    // These are the last blocks of `/dropped`, which was removed, and of `/unlinked`, which was still open.
    let is_left =
        |region| world.blocks(region).keys().filter(|name| name.ends_with("_2_37822") || name.ends_with("_2_7822")).count();
    assert_eq!((is_left(PRIMARY), is_left(MIRROR)), (2, 1));

    // Workers would copy the owed blocks before they are counted.
    world.edit_topology(|text| text.replace("\nbucket = ", "\nworker = false\nbucket = "));
    world.up();
    wait_for("the leader to raise the version", SOON, || (world.status()["volumes"][0]["machine"] == 3).then_some(()));
    let owed = state["regions"][1]["owed_blocks"].as_u64().filter(|owed| *owed > 0).expect("the mirror's bucket lacks blocks");
    wait_for("the mirror to owe the same blocks", SOON, || {
        (world.lag_of(MIRROR)["blocks_behind"].as_u64()? > owed / 2).then_some(())
    });
    let blocks = world.blocks(PRIMARY);
    let near = mount(&world, "near", PRIMARY, &["--no-bgjob"]);
    sample::assert_listed(LISTING, &near.join("tree"), &[]);
    // Law 7: a new file takes no number of an old one.
    write_durably(&near.join("first"), b"first").unwrap();
    let inode = format!(" inode={} ", fs::metadata(near.join("first")).unwrap().ino());
    assert!(!fs::read_to_string(sample::path(LISTING)).unwrap().contains(&inode));
    let slice = |name: &String| name.split('_').next().unwrap().parse::<u64>().unwrap();
    assert!(world.blocks(PRIMARY).keys().map(slice).max() > blocks.keys().map(slice).max());
    near.unmount();
    assert_mirrored(&world);

    // Deletions wait for a session lease, which is one minute.
    world.worker(PRIMARY);
    wait_for("the dropped blocks to be deleted", 4 * SOON, || (is_left(PRIMARY) + is_left(MIRROR) == 0).then_some(()));

    world.cli(&["upgrade", "--yes"]).done();
    assert_eq!(world.status()["volumes"][0]["machine"], farshore_types::MACHINE_VERSION);
    world.cli(&["switchover", "demo", "--to", MIRROR]).done();
    let far = mount(&world, "promoted", MIRROR, &[]);
    sample::assert_listed(LISTING, &far.join("tree"), &[]);
    write_durably(&far.join("tree/leased/later"), b"later").unwrap();
}

/// The state file is the release's own result of the whole log, so this compares today's replay with that release's apply.
#[test]
fn the_state_file_the_checkpoint_and_the_whole_log_of_7dc3be6_give_the_same_state() {
    let this_boot = {
        let other = unpack();
        other.cli(&["upgrade"]).done();
        // That release's mark has only the first line.
        fs::read_to_string(node(&other, "use-a").join("state.mark")).unwrap().split_inclusive('\n').next().unwrap().to_owned()
    };
    let world = unpack();
    let convert_from = |source: &str| {
        let state = rehearse(&world);
        assert!(state["regions"][0]["source"].as_str().unwrap().contains(source), "{state}");
        let ledgers =
            [0, 1].map(|at| ["owed_blocks", "pending_deletions"].map(|key| state["regions"][at][key].as_u64().unwrap()));
        (state["digest"].as_str().unwrap().to_owned(), ledgers)
    };
    // The log of use-a is shorter than the others.
    let expected = convert_from("use-b/checkpoints/");
    damage(&only_file(&world, "use-b", "checkpoints", "checkpoint"));
    assert_eq!(convert_from("use-b/log"), expected);
    damage(&only_file(&world, "use-b", "log/segments", "seg"));
    ["use-c", "euw-a"].iter().for_each(|name| fs::write(node(&world, name).join("state.mark"), &this_boot).unwrap());
    assert_eq!(convert_from("use-c/state/data.mdb"), expected);

    // The only intact log that is left lacks committed entries.
    damage(&only_file(&world, "use-c", "log/segments", "seg"));
    let stored = files(&world.dir());
    let refused = world.cli(&["upgrade"]);
    assert!(refused.stderr.contains("the log is damaged at byte"), "{}", refused.stderr);
    assert_refused(refused, "use-a: no majority of intact logs");
    assert_eq!(files(&world.dir()), stored);
}

#[test]
fn a_lost_node_and_a_lost_mirror_of_7dc3be6_are_rebuilt_and_a_full_disk_changes_nothing() {
    fuse::require_fuse();
    require_loop_disks();
    let world = unpack();
    ["use-b", "euw-a"].iter().for_each(|name| fs::remove_dir_all(node(&world, name)).unwrap());
    // The directory of use-c is a link to a disk of its own.
    let point = world.scratch("disk");
    let disk = LoopDisk::new(&world.scratch("").join("disk.img"), 300, &point);
    assert!(Command::new("mv").arg(node(&world, "use-c")).arg(&point).status().unwrap().success());
    std::os::unix::fs::symlink(point.join("use-c"), node(&world, "use-c")).unwrap();
    disk.fill();
    let stored = (files(&world.dir()), files(&point));
    assert_refused(world.cli(&["upgrade"]), "No space left on device");
    assert_eq!((files(&world.dir()), files(&point)), stored);
    disk.empty();

    let report = world.cli(&["upgrade", "--json"]).done().json();
    assert!(report["state"]["regions"][1]["owed_blocks"].is_null(), "{report}");
    let mut outputs = farshore_live::interface::Outputs::default();
    outputs.record("upgrade of 7dc3be6", &report);
    outputs.check("json-conversion.txt");
    assert!(point.join("use-c/7dc3be6/log").exists() && point.join("use-c/log").exists());
    world.up();
    assert_mirrored(&world);

    // A conversion does not go on while processes use the directory, whether or not they have pid files.
    fs::write(world.dir().join("converting"), "").unwrap();
    assert_refused(world.cli(&["upgrade"]), "is in use by bucket-eu-west");
    fs::rename(world.dir().join("pids"), world.dir().join("hidden")).unwrap();
    let refused = world.cli(&["upgrade"]);
    fs::rename(world.dir().join("hidden"), world.dir().join("pids")).unwrap();
    assert_refused(refused, "is in use by euw-a, use-a, use-b, use-c");
    world.down();
}

#[test]
fn law_26_the_sample_of_7dc3be6_is_whole_without_its_mirror() {
    fuse::require_fuse();
    let world = unpack();
    world.cli(&["upgrade"]).done();
    world.cli(&["up", "--region", PRIMARY]).done();
    let near = mount(&world, "near", PRIMARY, &[]);
    sample::assert_listed(LISTING, &near.join("tree"), &[]);
    write_durably(&near.join("new"), b"new").unwrap();
}
