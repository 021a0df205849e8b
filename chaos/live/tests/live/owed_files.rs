//! The files that `replication status` names for the owed blocks.

use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{World, WorldOptions, wait_for};
use std::collections::BTreeSet;

#[test]
fn all_owed_files_of_a_large_directory_are_named() {
    let world = World::start(WorldOptions { nodes: 1, ..WorldOptions::default() });
    // A search from the directory's start for each file would read 180,300 names.
    let expected: BTreeSet<String> = (0..600).map(|number| format!("/many/{number:03}")).collect();
    world.scratch("many");
    expected.iter().for_each(|path| std::fs::write(world.scratch("").join(&path[1..]), "x").unwrap());
    world.operate(PRIMARY, "replication pause demo").done();
    world.operate(PRIMARY, "cp -r many demo:/many").done();
    let owed = wait_for("the mirror to owe all blocks", SOON, || {
        let status = world.operate(PRIMARY, &format!("replication status demo --target {MIRROR} --limit 1000 --json")).json();
        let region = status["regions"].as_array()?.iter().find(|region| region["region"] == MIRROR)?;
        region["owed"].as_array().filter(|owed| owed.len() == expected.len()).cloned()
    });
    let named: BTreeSet<String> = owed.iter().filter_map(|block| block["path"].as_str().map(str::to_owned)).collect();
    assert_eq!(expected.difference(&named).count(), 0);
}
