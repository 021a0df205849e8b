//! Short commands report the damaged blocks that they meet (law 15).

use super::{SMALL, SOON};
use crate::handovers::put;
use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{World, wait_for};
use std::fs;
use std::path::PathBuf;

/// Writes a file of one block, and waits until both buckets have it. Returns the block's name.
fn new_block(world: &World, path: &str) -> String {
    let before = world.blocks(PRIMARY);
    put(world, PRIMARY, path);
    world.wait_recoverable();
    world.blocks(PRIMARY).into_keys().find(|name| !before.contains_key(name)).unwrap()
}

/// Flips a bit of the first byte. Returns the object's file, and the right byte.
fn rot(world: &World, region: &str, block: &str) -> (PathBuf, u8) {
    let path = world.blocks(region).remove(block).unwrap();
    let mut bytes = fs::read(&path).unwrap();
    bytes[0] ^= 1;
    fs::write(&path, &bytes).unwrap();
    (path, bytes[0] ^ 1)
}

#[test]
fn law_15_what_a_short_command_finds_damaged_is_repaired_in_whichever_region() {
    let world = World::start(SMALL);
    world.worker(PRIMARY);
    let kept = new_block(&world, "kept");
    world.operate(PRIMARY, "cp -r sources demo:/team").done();
    world.wait_recoverable();
    world.operate(PRIMARY, "token create demo --read-only --subdir /team --out team.token").done();
    let cases = [
        (PRIMARY, "team/a", "cat demo:/team/a"),
        (MIRROR, "team/b", "cp demo:/team/b copied"),
        (MIRROR, "team/c", "cat demo:/c --token team.token"),
        (MIRROR, "team/d", "warmup demo:/team/d --cache-dir warm"),
        (PRIMARY, "team/e", "sync demo:/team/ synced/"),
    ];
    for (region, file, command) in cases {
        let (path, right) = rot(&world, region, &new_block(&world, file));
        world.operate(region, &format!("{command} --region {region}")).done();
        wait_for(&format!("the repair after `{command}`"), SOON, || fs::read(&path).ok().filter(|bytes| bytes[0] == right));
    }

    world.wait_recoverable();
    world.stop_workers();
    for region in [PRIMARY, MIRROR] {
        rot(&world, region, &kept);
    }
    assert_eq!(world.operate(PRIMARY, "cat demo:/kept").status.code(), Some(1));
    wait_for("the report of a command that has failed", SOON, || (world.lag_of(PRIMARY)["damaged_blocks"] == 1).then_some(()));
}
