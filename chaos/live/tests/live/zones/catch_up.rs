//! A mirror that catches up from snapshots can be promoted to the last cut that all its zones have (law 42).

use super::{SMALL, set, start_from};
use crate::handovers::{paths, run, wait_until};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{World, topology, wait_for};
use serde_json::Value;
use std::fs;

/// A log that is purged soon, even if a mirror still needs it.
const SHORT: &str = "[log]\ncheckpoint_entries = 100\nretention = \"1MiB\"\n";
const KEPT: [&str; 2] = ["kept", "z1/kept"];

fn put(world: &World, path: &str, content: &str) {
    fs::write(world.scratch("").join("source"), content).unwrap();
    world.operate(PRIMARY, &format!("cp source demo:/{path}")).done();
}

fn has_logged(world: &World, node: &str, text: &str) -> bool {
    fs::read_to_string(world.dir().join("logs").join(format!("{node}.log"))).unwrap().contains(text)
}

/// The primary's zone 1 runs on the node `use-s`. The mirror has a file in each zone.
fn start() -> World {
    with_files(start_from(2, || topology::made(SMALL) + &set(PRIMARY, "use-s", 1) + SHORT))
}

fn with_files(world: World) -> World {
    world.worker(MIRROR);
    KEPT.iter().for_each(|path| put(&world, path, "old"));
    world.operate(PRIMARY, "wait demo --region eu-west --data --timeout 60s").done();
    world
}

/// Writes below a directory until the log of its zone, on this node, no longer reaches back to the mirror.
fn outrun_mirror(world: &World, directory: &str, node: &str) {
    let tree = world.scratch("tree");
    (0..200).for_each(|number| std::os::unix::fs::symlink("x".repeat(2000), tree.join(number.to_string())).unwrap());
    let mut round = 0;
    wait_for("the log to be purged", 3 * SOON, || {
        round += 1;
        world.operate(PRIMARY, &format!("cp -r tree demo:{directory}/round-{round}")).done();
        has_logged(world, node, "must take a snapshot").then_some(())
    });
}

/// Starts the mirror, and kills it when one of its zones has taken a snapshot.
fn take_snapshot(world: &World) {
    world.launch_region(MIRROR);
    wait_for("a snapshot", SOON, || has_logged(world, "euw-a", "the snapshot has become the state").then_some(()));
    world.kill_node("euw-a");
}

fn dry_run(world: &World) -> Value {
    run(world, MIRROR, "failover demo --to eu-west --force --dry-run --timeout 60s")
}

/// Promotes the mirror where its dry run says, and finds the state from before the snapshot.
fn assert_promoted(world: &World, at: &str) {
    world.launch_region(MIRROR);
    let plan = wait_until("a recovery point", || dry_run(world), |plan| plan["data"]["possible"] == true);
    assert!(plan["metadata"]["possible"] == true && paths(&plan[at]["absent"]).is_empty(), "{plan}");
    let done = run(world, MIRROR, &format!("failover demo --to eu-west --at {at} --accept-divergence"));
    assert!(paths(&done["absent"]).is_empty(), "{done}");
    assert_eq!(plan[at]["index"], world.standing(MIRROR).lineage.head().unwrap().start.0, "{plan}");
    for (directory, names) in [("", "kept z1"), ("z1", "kept")] {
        let listed = world.operate(MIRROR, &format!("ls demo:/{directory}")).done().text().replace('/', "");
        assert_eq!(Vec::from_iter(listed.split_whitespace()).join(" "), names);
    }
    KEPT.iter().for_each(|path| assert_eq!(world.operate(MIRROR, &format!("cat demo:/{path}")).done().text(), "old"));
}

#[test]
fn law_42_a_mirror_is_promoted_although_only_one_zone_has_got_its_snapshot() {
    let world = start();
    world.kill_node("euw-a");
    put(&world, "z1/kept", "new");
    outrun_mirror(&world, "/z1", "use-s");
    ["cause", "z1/effect"].iter().for_each(|path| put(&world, path, "lost"));
    world.kill_node("use-a");
    take_snapshot(&world);
    world.kill_region(PRIMARY);
    assert_promoted(&world, "data");

    world.start_region(PRIMARY);
    let lists_both = |manifest: &Value| ["cause", "z1/effect"].iter().all(|path| paths(&manifest["lines"]).contains(path));
    let manifest = wait_until("the last files to be listed", || run(&world, MIRROR, "manifest show demo"), lists_both);
    assert!(!paths(&manifest["lines"]).contains("kept"), "{manifest}");
    assert!(manifest["complete"] == false && manifest["unread_entries_at_least"].as_u64() > Some(0), "no log has the first ones");
    run(&world, PRIMARY, "failback demo --to us-east --timeout 120s");
    assert_eq!(world.operate(PRIMARY, "cat demo:/z1/kept").done().text(), "old");
}

#[test]
fn law_42_a_mirror_that_restarts_long_after_the_primary_has_lost_a_set_is_promoted() {
    let world = start();
    world.lose_node("use-s");
    put(&world, "kept", "new");
    outrun_mirror(&world, "", "use-a");
    world.kill_node("euw-a");
    take_snapshot(&world);
    assert_promoted(&world, "metadata");
}

#[test]
fn law_20_a_mirror_with_one_zone_keeps_its_recovery_point_until_it_has_the_blocks_of_a_snapshot() {
    let world = World::start_from(|| topology::made(SMALL) + SHORT);
    world.scratch("z1");
    world.operate(PRIMARY, "cp -r z1 demo:/z1").done();
    let world = with_files(world);
    world.stop_workers();
    world.kill_node("euw-a");
    put(&world, "kept", "new");
    outrun_mirror(&world, "", "use-a");
    take_snapshot(&world);
    world.kill_region(PRIMARY);
    assert_promoted(&world, "data");
}
