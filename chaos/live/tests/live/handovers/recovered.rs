//! Two of three nodes are lost, and `farshore node recover` makes a cluster from the third (law 7; decision 0099).

use super::{assert_has, mount_near, paths, put, refused, run, wait_follows, wait_until, wait_writable};
use farshore_live::interface::Outputs;
use farshore_live::world::{MIRROR, PRIMARY, SOON, stand};
use farshore_live::{World, WorldOptions, fuse, topology, wait_for};
use farshore_types::SliceId;
use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::process::Command;

const THREE: WorldOptions = WorldOptions { nodes: 3, block_size: "64KiB" };

/// A world of two regions with three nodes each, without the lines that have one of these words, and with more keys for its volume.
fn world_without(words: &[&str], keys: &str) -> World {
    let keeps = |line: &&str| !words.iter().any(|word| line.contains(word));
    World::start_from(|| topology::made(THREE).lines().filter(keeps).map(|line| format!("{line}\n")).collect::<String>() + keys)
}

fn world_of_one_region() -> World {
    World::start_from(|| {
        let both = topology::made(THREE);
        let (first, _) = both.split_once("[region.eu-west]").unwrap();
        format!("{first}{}[volume.demo]\ninitial_primary = \"{PRIMARY}\"\n", topology::RAFT)
    })
}

fn wait_agreed(world: &World, region: &str) {
    wait_for("the three nodes to have the same entries", SOON, || stand(&world.status(), region, 3));
}

/// The slots in the names of the blocks in the primary's bucket.
fn slots(world: &World) -> BTreeSet<u16> {
    world.blocks(PRIMARY).keys().map(|name| SliceId(name.split('_').next().unwrap().parse().unwrap()).slot().0).collect()
}

/// Starts both former members while the survivor is silent, so that they elect a leader. They must end once it answers.
fn return_together(world: &World) {
    world.pause("use-a");
    let mut nodes = ["use-b", "use-c"].map(|name| world.command(&["node", "run", name]).spawn().unwrap());
    wait_for("the two to have a leader", 2 * SOON, || world.leader(PRIMARY).filter(|leader| leader != "use-a"));
    world.resume("use-a");
    for node in &mut nodes {
        assert!(wait_for("a former member to end", SOON, || node.try_wait().unwrap()).success());
    }
}

#[test]
fn law_7_a_survivor_that_missed_epochs_becomes_a_cluster_with_unused_ids_and_fences_the_others() {
    fuse::require_fuse();
    let world = world_of_one_region();
    let directory = |name: &str| world.dir().join("nodes").join(name);
    put(&world, PRIMARY, "before");
    wait_agreed(&world, PRIMARY);
    let early = refused(&world, "node recover use-a --confirm-dead use-b,use-c --force", 1);
    assert!(early.contains("a majority of the nodes of us-east answers"), "{early}");

    world.kill_node("use-a");
    for name in ["unseen-1", "unseen-2"] {
        world.promote(PRIMARY);
        put(&world, PRIMARY, name);
    }
    let mount = mount_near(&world, "old");
    let mut handle = fs::OpenOptions::new().append(true).open(mount.join("unseen-2")).unwrap();
    assert_eq!(slots(&world), [0, 16, 32].into());
    ["use-b", "use-c"].iter().for_each(|name| world.kill_node(name));
    // As after a reboot, the survivor has to rebuild its state from its log.
    fs::remove_file(directory("use-a").join("state.mark")).unwrap();
    let copy = world.scratch("copy").join("use-a");
    assert!(Command::new("cp").arg("-a").args([&directory("use-a"), &copy]).status().unwrap().success());

    let plan = world.operate(PRIMARY, "node recover use-a --dry-run").done().text();
    let command = plan.split_once("next: farshore ").unwrap().1.trim();
    assert!(plan.contains("may be lost") && command.starts_with("node recover use-a --confirm-dead use-"), "{plan}");
    for line in ["node remove use-b", "node replace use-b --with use-a"] {
        assert!(refused(&world, line, 1).contains("`farshore node recover use-a --dry-run --volume demo`"));
    }
    assert!(refused(&world, "node recover use-a --confirm-dead use-b", 2).contains("needs --confirm-dead"));
    // The command gives up after its first step, and the node dies. The repetition finishes that same recovery.
    let said = refused(&world, &format!("{command} --timeout 0s"), 1);
    assert!(said.contains("not finished") && said.contains("of waiting for use-a to start its epoch"), "{said}");
    world.kill_node("use-a");
    assert_eq!(run(&world, PRIMARY, command)["epoch"], 100_000);
    wait_until("the recovery to be done", || run(&world, PRIMARY, command), |report| report["changed"] == false);
    assert_has(&world, PRIMARY, "before");
    put(&world, PRIMARY, "after");
    assert_eq!(slots(&world), [0, 16, 32, 16_384].into());
    assert_eq!(run(&world, PRIMARY, "manifest show demo")["complete"], false, "nobody has read the logs of a majority");

    wait_writable(&mount);
    let stale = handle.write_all(b"more").and_then(|()| handle.sync_all()).unwrap_err();
    assert_eq!(stale.raw_os_error(), Some(libc::ESTALE));
    assert!(!mount.join("unseen-2").exists());
    drop(handle);
    mount.unmount();

    return_together(&world);
    for name in ["use-b", "use-c"] {
        assert!(refused(&world, &format!("node run {name}"), 1).contains("was taken out of its cluster"));
        fs::remove_dir_all(directory(name)).unwrap();
        run(&world, PRIMARY, &format!("node add {name}"));
    }
    world.lose_node("use-a");
    put(&world, PRIMARY, "grown");
    assert_has(&world, PRIMARY, "after");

    // The copy knows nothing of the first recovery. Only the claim in the bucket does.
    ["use-b", "use-c"].iter().for_each(|name| world.lose_node(name));
    assert!(Command::new("cp").arg("-a").args([&copy, &directory("use-a")]).status().unwrap().success());
    assert_eq!(run(&world, PRIMARY, command)["epoch"], 200_000);
    put(&world, PRIMARY, "again");
    assert_eq!(slots(&world), [0, 16, 32, 16_384, 24_576].into());
}

#[test]
fn a_mirror_that_is_ahead_of_the_survivor_is_offered_first_and_else_records_what_it_loses() {
    let witness = tempfile::tempdir().unwrap();
    let keys = format!("fencing = \"witness\"\nwitness = {{ url = \"file://{}\" }}\n", witness.path().display());
    let world = world_without(&["euw-b", "euw-c"], &keys);
    put(&world, PRIMARY, "before");
    wait_agreed(&world, PRIMARY);
    world.kill_node("use-a");
    put(&world, PRIMARY, "mirrored");
    wait_follows(&world, MIRROR, PRIMARY);
    ["use-b", "use-c"].iter().for_each(|name| world.lose_node(name));
    let command = "node recover use-a --confirm-dead use-b,use-c";
    let advice = refused(&world, command, 1);
    assert!(advice.contains("eu-west is ahead of use-a") && advice.contains("failover demo --to eu-west --dry-run"), "{advice}");

    let report = run(&world, PRIMARY, &format!("{command} --force"));
    assert_eq!(report["ahead"][0]["name"], MIRROR);
    assert_eq!(world.standing(PRIMARY).promised.failovers, 100_000, "the recovery has asked for the votes");
    let mut outputs = Outputs::default();
    outputs.record("node recover", &report);
    outputs.check("json-recover.txt");
    put(&world, PRIMARY, "after");
    wait_follows(&world, MIRROR, PRIMARY);
    let manifest = run(&world, PRIMARY, "manifest show demo");
    let lost = paths(&manifest["lines"]);
    assert!(lost.contains("mirrored") && !lost.contains("before"), "{manifest}");
    assert_eq!(run(&world, PRIMARY, "switchover demo --to eu-west")["epoch"], 100_001);
    ["before", "after"].iter().for_each(|name| assert_has(&world, MIRROR, name));
}

#[test]
fn a_mirror_without_a_majority_is_made_anew_and_is_recovered_only_when_the_primary_is_lost_too() {
    let world = world_without(&["use-b", "use-c"], "");
    put(&world, PRIMARY, "file");
    ["euw-b", "euw-c"].iter().for_each(|name| world.lose_node(name));
    let advice = refused(&world, "node recover euw-a --confirm-dead euw-b,euw-c", 1);
    assert!(advice.contains("us-east is the primary and answers"), "{advice}");
    world.kill_node("euw-a");
    let names = ["euw-d", "euw-e", "euw-f"];
    let nodes = names.map(|name| format!("--node {name}=127.0.0.1:{}", world.free_port())).join(" ");
    for line in advice.lines().filter_map(|line| line.trim().strip_prefix("farshore ")) {
        world.worker(PRIMARY);
        run(&world, PRIMARY, &line.replace("--node NAME=IP:PORT ...", &nodes));
    }
    wait_follows(&world, MIRROR, PRIMARY);
    world.wait_recoverable();
    world.stop_workers();

    // The survivor still believes that it leads.
    let leader = world.wait_leader(MIRROR);
    let lost: Vec<&str> = names.into_iter().filter(|name| *name != leader).collect();
    world.kill_region(PRIMARY);
    lost.iter().for_each(|name| world.lose_node(name));
    let command = format!("node recover {leader} --confirm-dead {}", lost.join(","));
    assert!(refused(&world, &command, 2).contains(",us-east"));
    assert_eq!(run(&world, MIRROR, &format!("{command},us-east"))["epoch"], 100_000);
    assert_has(&world, MIRROR, "file");
    put(&world, MIRROR, "new");
}
