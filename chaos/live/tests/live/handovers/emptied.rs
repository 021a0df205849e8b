//! A bucket loses objects while nobody looks, and keeps its identity object. No handover may trust it afterwards.

use super::{FAILOVER, SINGLE, assert_has, put, run, wait_follows, wait_until};
use farshore_live::World;
use farshore_live::world::{MIRROR, PRIMARY};
use farshore_wire::handover::HandoverCall;

const FILES: [&str; 3] = ["one", "two", "three"];

fn remove_blocks(world: &World, region: &str, count: usize) {
    let blocks = world.blocks(region);
    assert_eq!(blocks.len(), FILES.len());
    blocks.values().take(count).for_each(|block| std::fs::remove_file(block).unwrap());
}

#[test]
fn a_bucket_that_lost_blocks_is_repaired_by_a_failback_a_switchover_and_a_rejoin() {
    let world = World::start(SINGLE);
    world.worker(MIRROR);
    FILES.iter().for_each(|name| put(&world, PRIMARY, name));
    wait_follows(&world, MIRROR, PRIMARY);
    world.wait_recoverable();
    world.stop_workers();
    world.kill_region(PRIMARY);
    run(&world, MIRROR, FAILOVER);
    remove_blocks(&world, PRIMARY, 3);
    world.start_region(PRIMARY);
    let back = run(&world, PRIMARY, "failback demo --to us-east");
    assert_eq!(world.blocks(PRIMARY).len(), 3, "{back}");
    let bytes = FILES.concat().len();
    assert_eq!(
        (&back["blocks_repaired"], &back["bytes_moved"], &back["bytes_diverged"]),
        (&3.into(), &bytes.into(), &bytes.into())
    );

    remove_blocks(&world, MIRROR, 1);
    wait_follows(&world, MIRROR, PRIMARY);
    let waits_for = || run(&world, PRIMARY, "switchover demo --to eu-west --dry-run")["waits_for"].to_string();
    wait_until("the dry run to name the loss", waits_for, |why| why.contains("has lost blocks: 1 of a sample of 3"));
    run(&world, PRIMARY, "switchover demo --to eu-west");
    assert_eq!(world.blocks(MIRROR).len(), 3);

    // This time no command waits for the region that returns.
    wait_follows(&world, PRIMARY, MIRROR);
    world.kill_region(MIRROR);
    world.promote(PRIMARY);
    remove_blocks(&world, MIRROR, 2);
    world.start_region(MIRROR);
    wait_until("the region to rejoin", || world.call_handover(MIRROR, HandoverCall::Rejoin), Result::is_ok).unwrap();
    world.worker(MIRROR);
    wait_until("its blocks to be back", || world.blocks(MIRROR).len(), |count| *count == 3);
    world.kill_bucket(PRIMARY);
    FILES.iter().for_each(|name| assert_has(&world, MIRROR, name));
}
