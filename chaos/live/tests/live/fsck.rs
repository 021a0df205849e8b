//! `farshore fsck` and `farshore gc` on a volume that serves. The tests of `farshore-meta` plant the faults of the metadata.

use farshore_live::{MountSpec, World, WorldOptions, fuse, tree, wait_for};
use serde_json::Value;
use std::fs;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

fn region<'a>(report: &'a Value, name: &str) -> &'a Value {
    report["regions"].as_array().unwrap().iter().find(|entry| entry["region"] == name).unwrap()
}

#[test]
fn fsck_finds_a_lost_block_and_gc_frees_what_a_late_mirror_no_longer_holds() {
    fuse::require_fuse();
    // Deletions wait for a session lease.
    let world = World::start_with(WorldOptions { nodes: 1, block_size: "64KiB" }, "[clients]\nsession_lease = \"2s\"\n");
    let mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    tree::write(&mount.join("kept"), 10, 200_000, 14);
    world.wait_recoverable();
    let kept = world.blocks("us-east");
    let clean = world.cli(&["fsck", "demo", "--json"]).done().json();
    assert_eq!(clean["metadata"]["faults"], serde_json::json!([]));
    assert!(clean["metadata"]["inodes"].as_u64().unwrap() > 10, "{clean}");

    let (name, path) = world.blocks("eu-west").into_iter().next().unwrap();
    fs::remove_file(&path).unwrap();
    let found = world.cli(&["fsck", "demo", "--json"]);
    assert_eq!((found.status.code(), region(&found.json(), "eu-west")["missing"].as_u64()), (Some(1), Some(1)));
    world.cli(&["fsck", "demo", "--repair"]).done();
    assert!(world.blocks("eu-west").contains_key(&name), "the block is copied again");

    // While its copies are paused, the mirror lacks the blocks of `late`, and its floor stays below the removal.
    fs::write(mount.join("removed"), vec![3u8; 100_000]).unwrap();
    world.wait_recoverable();
    let removed: Vec<String> = world.blocks("us-east").into_keys().filter(|name| !kept.contains_key(name)).collect();
    assert!(!removed.is_empty(), "the file has blocks");
    world.cli(&["replication", "pause", "demo", "--target", "eu-west"]).done();
    fs::write(mount.join("late"), "late").unwrap();
    fs::remove_file(mount.join("removed")).unwrap();
    wait_for("the mirror to be named as the holder", SOON, || {
        let report = world.cli(&["gc", "demo", "--json"]).json();
        let is_mirror = |hold: &Value| hold["region"] == "eu-west" && hold["amount"]["bytes"].as_u64() >= Some(100_000);
        region(&report, "us-east")["holds"].as_array()?.iter().any(is_mirror).then_some(())
    });
    assert!(removed.iter().all(|name| world.blocks("us-east").contains_key(name)), "law 14: held blocks stay");
    world.cli(&["replication", "resume", "demo", "--target", "eu-west"]).done();
    world.wait_recoverable();
    let report = world.cli(&["gc", "demo", "--delete", "--json"]).done().json();
    for name in ["us-east", "eu-west"] {
        let now = world.blocks(name);
        assert!(!removed.iter().any(|block| now.contains_key(block)), "{name}: {report}");
    }
}
