//! With `audit.reads`, the node that answers an open or a listing records it (decision 0122).

use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{MountSpec, World, WorldOptions, fuse, wait_for};
use serde_json::Value;
use std::fs;

/// The node, the action and the path of each record of a read.
fn reads(world: &World) -> Vec<String> {
    let lines = world.operate(PRIMARY, "audit --json --path /team").done().text();
    let records = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let reads = records.filter(|record| record["action"] == "open" || record["action"] == "list");
    reads.map(|record| ["node", "action", "path"].map(|key| record[key].as_str().unwrap()).join(" ")).collect()
}

#[test]
fn opens_and_listings_are_recorded_in_both_regions_once_the_volume_asks_for_it() {
    fuse::require_fuse();
    let world = World::start_with(WorldOptions { nodes: 1, block_size: "64KiB" }, "[volume.demo.audit]\nkeep = \"1d\"\n");
    fs::write(world.scratch("team").join("file"), "data").unwrap();
    world.operate(PRIMARY, "cp -r team demo:/team").done();
    let read_at_the_primary = || ["ls demo:/team", "cat demo:/team/file"].map(|line| world.operate(PRIMARY, line).done());
    read_at_the_primary();
    assert_eq!(reads(&world), Vec::<String>::new());

    world.edit_topology(|text| text.replace("keep = \"1d\"", "keep = \"1d\"\nreads = true"));
    world.cli(&["apply"]).done();
    read_at_the_primary();
    let far = world.mount(MountSpec { name: "far", region: Some(MIRROR), flags: &["--read-only"], within: None });
    wait_for("the mirror to have the file", SOON, || fs::read(far.join("team/file")).ok().filter(|bytes| bytes == b"data"));
    let found = reads(&world);
    for expected in ["use-a list /team", "use-a open /team/file", "euw-a open /team/file"] {
        assert!(found.iter().any(|record| record == expected), "{expected}: {found:?}");
    }
}
