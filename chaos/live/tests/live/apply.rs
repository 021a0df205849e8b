//! A running world follows its topology file: `farshore plan` and `farshore apply` (laws 12, 14, 23).

use farshore_live::topology::{self, DATA};
use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{MountSpec, World, WorldOptions, fuse, process, tree, wait_for};
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const SMALL: WorldOptions = WorldOptions { nodes: 3, block_size: "64KiB" };

/// What `plan` would do, without the restart of the console, which comes with every change.
fn planned(world: &World) -> Vec<String> {
    let plan = world.cli(&["plan", "--json"]).done().json();
    let steps = plan["steps"].as_array().unwrap().iter().map(|step| step["step"].as_str().unwrap().to_owned());
    steps.filter(|step| step != "restart_console").collect()
}

/// Writes files until `stop`, and returns how many. Every call must succeed.
fn write_on(directory: &Path, stop: &AtomicBool) -> usize {
    fs::create_dir(directory).unwrap();
    let mut files = 0;
    while !stop.load(Ordering::Relaxed) {
        fs::write(directory.join(files.to_string()), files.to_string().repeat(20_000)).unwrap();
        files += 1;
    }
    files
}

/// Interrupts `apply` at some moments, and then lets it finish.
fn apply_with_interruptions(world: &World) {
    for millis in [30, 120, 300, 700] {
        let mut cut_off = world.command(&["apply"]).spawn().unwrap();
        std::thread::sleep(Duration::from_millis(millis));
        process::signal(cut_off.id(), libc::SIGKILL);
        cut_off.wait().unwrap();
    }
    world.cli(&["apply", "--wait"]).done();
    assert!(planned(world).is_empty(), "a repeated plan has nothing to do");
    assert!(world.cli(&["apply"]).done().text().contains("as declared"));
}

#[test]
fn a_region_joins_and_leaves_a_volume_in_use_while_apply_is_killed_and_nobody_remounts() {
    if !fuse::require_fuse() {
        return;
    }
    let world = World::start(SMALL);
    let near = world.mount(MountSpec { name: "near", region: Some(PRIMARY), ..MountSpec::default() });
    tree::write(&near.join("old"), 30, 200_000, 51);
    let before = fs::read_to_string(world.dir().join("topology.toml")).unwrap();
    assert!(planned(&world).is_empty());
    world.edit_topology(|text| format!("{text}{}", topology::data_region()));
    assert_eq!(planned(&world), ["add_region"]);
    assert!(!world.cli(&["up"]).status.success(), "`up` changes nothing of it by itself");

    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let written = scope.spawn(|| write_on(&near.join("new"), &stop));
        apply_with_interruptions(&world);
        stop.store(true, Ordering::Relaxed);
        assert!(written.join().unwrap() > 0);
    });
    wait_for("the new bucket to have every block", 2 * SOON, || {
        (world.blocks(DATA).keys().eq(world.blocks(PRIMARY).keys())).then_some(())
    });
    assert_eq!(world.lag_of(DATA)["role"], "data");

    // The mount that was there before reads what only the new bucket has.
    world.cli(&["replication", "pause", "demo"]).done();
    let far = world.mount(MountSpec { name: "far", region: Some(DATA), flags: &["--no-bgjob"], ..MountSpec::default() });
    tree::write(&far.join("far"), 10, 200_000, 52);
    tree::assert_equal(&far.join("far"), &near.join("far"));

    // The region stays as long as blocks may be in its bucket alone. Its mount writes elsewhere from now on.
    world.edit_topology(|_| before.replace("[volume.demo]", "[volume.demo]\nfull_sync = { every = \"1d\" }"));
    assert_eq!(planned(&world), ["restart_nodes", "remove_region"]);
    wait_for("only blocks to keep the region", SOON, || {
        world.cli(&["apply", "--timeout", "1"]).stderr.contains("may be in the bucket of gcp-us alone").then_some(())
    });
    world.cli(&["replication", "resume", "demo"]).done();
    world.cli(&["apply"]).done();
    assert!(planned(&world).is_empty());
    assert!(!world.pids().contains_key("bucket-gcp-us"));
    assert_eq!(world.lag()["regions"].as_array().unwrap().len(), 2);
    // Everything is in the other buckets.
    tree::read(&near.join("far")).unwrap();
    assert!(world.blocks(DATA).keys().all(|block| world.blocks(MIRROR).contains_key(block)));
    tree::write(&far.join("later"), 10, 200_000, 55);
    tree::assert_equal(&far.join("later"), &near.join("later"));
}
