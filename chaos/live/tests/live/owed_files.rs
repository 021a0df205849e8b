//! The files that `replication status` names for the owed blocks, and the loss manifest for a lost write.

use crate::handovers::{complete_manifest, mount_near, wait_follows};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{World, WorldOptions, process, wait_for};
use std::collections::BTreeSet;
use std::process::Command;

#[test]
fn all_owed_files_of_a_large_directory_are_named_and_so_are_their_clones() {
    let world = World::start(WorldOptions { nodes: 1, ..WorldOptions::default() });
    // A search from the directory's start for each file would read 180,300 names.
    let expected: BTreeSet<String> = (0..600).map(|number| format!("/many/{number:03}")).collect();
    world.scratch("many");
    expected.iter().for_each(|path| std::fs::write(world.scratch("").join(&path[1..]), "x").unwrap());
    world.operate(PRIMARY, "replication pause demo").done();
    world.operate(PRIMARY, "cp -r many demo:/many").done();
    // The clones make more lines than one answer of a node takes.
    let copies = Vec::from_iter((0..17).map(|number| format!("/many-{number}")));
    copies.iter().for_each(|copy| drop(world.operate(PRIMARY, &format!("clone demo:/many demo:{copy}")).done()));
    let of_copies = copies.iter().flat_map(|copy| expected.iter().map(move |path| path.replace("/many", copy)));
    let expected: BTreeSet<String> = of_copies.chain(expected.iter().cloned()).collect();
    wait_follows(&world, MIRROR, PRIMARY);
    let owed = wait_for("the mirror to owe all blocks", SOON, || {
        let status = world.operate(PRIMARY, &format!("replication status demo --target {MIRROR} --limit 20000 --json")).json();
        let region = status["regions"].as_array()?.iter().find(|region| region["region"] == MIRROR)?;
        region["owed"].as_array().filter(|owed| owed.len() == expected.len()).cloned()
    });
    let named: BTreeSet<String> = owed.iter().filter_map(|block| block["path"].as_str().map(str::to_owned)).collect();
    assert_eq!(expected.difference(&named).count(), 0);
}

#[test]
fn law_22_a_lost_write_is_listed_under_every_name_that_its_file_keeps() {
    farshore_live::fuse::require_fuse();
    let world = World::start(WorldOptions { nodes: 1, ..WorldOptions::default() });
    let mount = mount_near(&world, "near");
    let shell = |script: &str| process::succeed(Command::new("sh").args(["-ec", script]).current_dir(mount.path()), SOON);
    shell("echo 1 >first; mkdir sub; ln first second; ln first sub/third");
    world.worker(MIRROR);
    world.wait_recoverable();
    world.operate(PRIMARY, "replication pause demo").done();
    shell("echo 2 >>first; ln first a-later");
    wait_follows(&world, MIRROR, PRIMARY);
    world.kill_node("use-a");
    world.operate(MIRROR, "failover demo --to eu-west --at data --confirm-dead us-east").done();
    world.start_region(PRIMARY);
    let manifest = complete_manifest(&world);
    let write = manifest["lines"].as_array().unwrap().iter().find(|line| line["operation"] == "write").unwrap();
    let others = write["other_paths"].as_array().into_iter().flatten();
    let named = BTreeSet::from_iter(others.chain([&write["path"]]).filter_map(|path| path.as_str()));
    assert!(named.is_superset(&["/first", "/second", "/sub/third"].into()), "{manifest}");
    assert!(world.operate(MIRROR, "manifest show demo").done().text().contains("/sub/third"));
}
