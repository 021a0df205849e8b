//! A region that has only a bucket is written to, read from and filled like the others (laws 14, 15).

use crate::handovers::{assert_has, put, run, wait_until};
use crate::lag::console;
use farshore_live::topology::{self, DATA};
use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{MountSpec, World, WorldOptions, fuse, tree, wait_for};
use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const SMALL: WorldOptions = WorldOptions { nodes: 3, block_size: "64KiB" };
/// Deletions wait for a session lease.
const SHORT: &str = "[clients]\nsession_lease = \"2s\"\n";

/// The names of the blocks in a region's bucket.
fn names(world: &World, region: &str) -> BTreeSet<String> {
    world.blocks(region).into_keys().collect()
}

fn wait_blocks(world: &World, what: &str, expected: &BTreeSet<String>) {
    wait_for(what, 2 * SOON, || [PRIMARY, MIRROR, DATA].iter().all(|region| names(world, region) == *expected).then_some(()));
}

#[test]
fn law_15_a_region_without_nodes_is_written_to_and_filled_and_its_debts_outlive_a_leader() {
    fuse::require_fuse();
    let world = World::start_from(|| topology::made(SMALL) + &topology::data_region() + SHORT);
    // The mounts copy no blocks, so that the buckets show where each writes.
    let mount =
        |name, region| world.mount(MountSpec { name, region: Some(region), flags: &["--no-bgjob"], ..MountSpec::default() });
    let (near, far) = (mount("near", PRIMARY), mount("far", DATA));
    tree::write(&near.join("near"), 10, 200_000, 41);
    tree::write(&far.join("far"), 10, 200_000, 42);
    let (here, there) = (names(&world, PRIMARY), names(&world, DATA));
    assert!(!here.is_empty() && !there.is_empty() && here.is_disjoint(&there), "each writes to its own bucket first");
    assert!(names(&world, MIRROR).is_empty());
    // Each reads at once what only the other's bucket has.
    tree::assert_equal(&near.join("near"), &far.join("near"));
    tree::assert_equal(&far.join("far"), &near.join("far"));

    let owed = || {
        wait_for("the lag to show what the bucket lacks", SOON, || {
            let lag = world.lag_of(DATA);
            (lag["blocks_behind"] == here.len() && lag["age_seconds"].is_number()).then_some(lag)
        })
    };
    let lag = owed();
    assert_eq!(lag["role"], "data");
    assert!(lag["recoverable"].as_u64() < lag["committed"].as_u64(), "{lag}");
    world.kill_node(&world.wait_leader(PRIMARY));
    world.wait_leader(PRIMARY);
    owed();

    world.worker(PRIMARY);
    wait_blocks(&world, "the copies to run in all directions", &(&here | &there));
    wait_for("the region to have all data", SOON, || {
        let lag = world.lag_of(DATA);
        (lag["blocks_behind"] == 0 && lag["recoverable"].is_u64() && lag["recoverable"] == lag["committed"]).then_some(())
    });
    assert_eq!(world.replication_of(DATA)["state"], "running");
    assert!(world.cli(&["lag", "demo"]).done().text().contains("data alone"));
    let is_series = |line: &str| line.starts_with("farshore_recoverable_index{") && line.contains(DATA);
    wait_for("metrics and page to show it", SOON, || {
        (console(&world, "/metrics").lines().any(is_series) && console(&world, "/api/v1/lag").contains("data alone"))
            .then_some(())
    });
    let lost = world.blocks(DATA).into_values().next().unwrap();
    fs::remove_file(&lost).unwrap();
    let healed = &world.cli(&["heal", "--json"]).done().json()["regions"][2];
    assert!(healed["region"] == DATA && healed["repaired"] == 1 && lost.exists(), "{healed}");
    fs::remove_dir_all(near.join("near")).unwrap();
    wait_blocks(&world, "what was removed to be deleted from every bucket", &there);
}

#[test]
fn law_15_a_region_without_nodes_is_owed_the_blocks_of_every_zone_and_leaves_none_behind() {
    let single = WorldOptions { nodes: 1, ..SMALL };
    let world = crate::zones::start_from(2, || topology::made(single) + &topology::data_region() + SHORT);
    put(&world, PRIMARY, "z1/near");
    let lag = wait_until("the block of zone 1 to be owed", || world.lag_of(DATA), |lag| lag["blocks_behind"] == 1);
    assert!(lag["recoverable"].as_u64() < lag["committed"].as_u64(), "{lag}");
    let wait = |timeout: &str| world.operate(PRIMARY, &format!("wait demo --region {DATA} --data --timeout {timeout}"));
    assert!(!wait("1s").status.success());
    world.worker(PRIMARY);
    wait("60s").done();
    assert_eq!(names(&world, DATA), names(&world, PRIMARY));

    run(&world, PRIMARY, "switchover demo --to eu-west --timeout 60s");
    world.operate(PRIMARY, "rm demo:/z1/near").done();
    fs::write(world.scratch("").join("far"), "z1/far").unwrap();
    world.operate(PRIMARY, &format!("cp far demo:/z1/far --region {DATA}")).done();
    wait_until("only the new block to be left", || names(&world, DATA), |names| names.len() == 1);
    run(&world, PRIMARY, &format!("replication disable demo --target {DATA} --no-doctor --timeout 60s"));
    assert_has(&world, MIRROR, "z1/far");
}
