//! A recovery ends, or names what blocks it.

use super::{SINGLE, shell};
use crate::backups::write;
use crate::standby::with_standby;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{MountSpec, World, WorldOptions, fuse, topology, wait_for};

const FAILOVER: &str = "failover demo --to eu-west --at metadata --confirm-dead us-east";

#[test]
fn clients_find_a_cluster_that_was_recovered_from_its_hot_standby() {
    let three = WorldOptions { nodes: 3, ..SINGLE };
    let world = World::start_from(|| with_standby(&topology::without_mirror(three), &[("use-h", "hot")]));
    write(&world, "early");
    world.operate(PRIMARY, "token create demo --read-write --out own.token").done();
    let applied = |name: &str| world.node(name).and_then(|node| node["applied"].as_u64());
    let goal = applied(&world.wait_leader(PRIMARY));
    wait_for("the standby node to catch up", SOON, || (applied("use-h") >= goal).then_some(()));
    ["use-a", "use-b", "use-c"].into_iter().for_each(|name| world.lose_node(name));
    let recovered = world.operate(PRIMARY, "node recover use-h --confirm-dead use-a,use-b,use-c").done().text();
    assert!(recovered.contains("farshore node replace LOST --with use-h"), "{recovered}");
    let reads = || assert_eq!(world.operate(PRIMARY, "cat demo:/early --timeout 20s").done().text(), "early");
    reads();
    let mut alone = world.command(&["cat", "demo:/early", "--token", "own.token"]);
    farshore_live::process::succeed(alone.env_remove("FARSHORE_TOPOLOGY").env_remove("FARSHORE_DIR"), SOON);
    for line in ["node replace use-a --with use-h", "node add use-b", "node add use-c", "apply"] {
        world.operate(PRIMARY, &format!("{line} --topology topology.toml")).done();
    }
    world.kill_node("use-h");
    reads();
}

#[test]
fn a_region_that_died_with_its_mounts_is_removed_when_their_leases_have_run_out() {
    fuse::require_fuse();
    let world = World::start_with(SINGLE, "[clients]\nsession_lease = \"10s\"\n");
    world.worker(MIRROR);
    let mut mount = world.mount(MountSpec { name: "near", region: Some(PRIMARY), ..MountSpec::default() });
    shell(mount.path(), "echo text > file; sync file");
    world.wait_recoverable();
    mount.kill();
    world.kill_region(PRIMARY);
    world.operate(MIRROR, FAILOVER).done();
    world.operate(MIRROR, "mirror remove demo --region us-east --destroyed --timeout 60s --topology topology.toml").done();
    assert_eq!(world.operate(MIRROR, "cat demo:/file").done().text(), "text\n");
}

#[test]
fn a_destroyed_mirror_is_removed_although_backups_go_to_it() {
    let world =
        World::start_with(SINGLE, "[volume.demo.backup]\nevery = \"3s\"\nkeep = \"1d\"\nto = [\"us-east\", \"eu-west\"]\n");
    write(&world, "file");
    world.kill_region(MIRROR);
    world.operate(PRIMARY, "mirror remove demo --region eu-west --destroyed --timeout 60s --topology topology.toml").done();
    assert!(!world.pids().contains_key("euw-a"));
    let (_, at_us) = write(&world, "later");
    crate::backups::wait_busy(&world, "the backup to go on", || crate::backups::is_listed(&world, at_us));
}

#[test]
fn law_41_a_failback_a_switchover_and_a_heal_name_the_pause_that_they_would_wait_for() {
    let world = World::start(SINGLE);
    world.worker(MIRROR);
    world.wait_recoverable();
    world.operate(PRIMARY, "replication pause demo").done();
    world.kill_region(PRIMARY);
    world.operate(MIRROR, FAILOVER).done();
    world.operate(MIRROR, "replication resume demo --target eu-west").done();
    std::fs::write(world.scratch("sources").join("file"), "text").unwrap();
    world.operate(MIRROR, "cp sources/file demo:/").done();
    world.start_region(PRIMARY);
    for line in ["failback demo --to us-east --timeout 5m", "switchover demo --to us-east --timeout 5m", "heal demo"] {
        let said = world.operate(MIRROR, line);
        let names_it =
            said.stderr.contains("copying to us-east is paused") && said.stderr.contains("resume demo --target us-east");
        assert!(said.status.code() == Some(1) && names_it, "{line}: {said:?}");
    }
    for path in ["", " /file"] {
        let said = world.operate(MIRROR, &format!("wait demo{path} --region us-east --data --timeout 5m"));
        assert!(said.status.code() == Some(3) && said.stderr.contains("copying to us-east is paused"), "{said:?}");
    }
    world.operate(MIRROR, "replication pause demo --target us-east --for 15s").done();
    let waited = world.operate(MIRROR, "failback demo --to us-east").done();
    assert!(waited.stderr.contains("copying to us-east is paused"), "{waited:?}");
}

#[test]
fn an_idle_volume_whose_blocks_are_all_copied_is_not_said_to_lose_changes() {
    let world = World::start(SINGLE);
    write(&world, "file");
    world.worker(MIRROR);
    world.wait_recoverable();
    world.stop_workers();
    world.down();
    world.up();
    let promotion = || Some(world.lag()["verdicts"].as_array()?.iter().find(|it| it["region"] == MIRROR)?["promotion"].clone());
    let is_complete = |line: &serde_json::Value| line["recoverable"] == line["committed"] && line["bucket"]["state"] == "unknown";
    wait_for("no claim of a loss", SOON, || (is_complete(&world.lag_of(MIRROR)) && promotion()? == "unknown").then_some(()));
}

#[test]
fn a_mount_of_a_destroyed_volume_fails_at_once_although_its_name_is_used_again() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let format = || world.operate(PRIMARY, "format more --primary us-east --topology topology.toml").done();
    format();
    let old = world.mount_volume("more", MountSpec { name: "old", ..MountSpec::default() });
    shell(old.path(), "echo text > file");
    world.operate(PRIMARY, "destroy more --confirm more --force --topology topology.toml").done();
    format();
    let said = shell(&world.scratch(""), "timeout -s KILL 60 touch mount-old/other 2>&1 || echo $?");
    assert!(said.ends_with("\n1\n") && world.client_logs().contains("destroyed"), "{said}{}", world.client_logs());
}

#[test]
fn law_41_gc_names_the_lost_region_and_no_manifest_that_is_dismissed() {
    let world = World::start_with(SINGLE, "[clients]\nsession_lease = \"5s\"\n");
    world.worker(MIRROR);
    write(&world, "copied");
    world.wait_recoverable();
    world.operate(PRIMARY, "replication pause demo").done();
    write(&world, "lost");
    crate::handovers::wait_follows(&world, MIRROR, PRIMARY);
    world.kill_region(PRIMARY);
    for line in [
        "failover demo --to eu-west --at data --confirm-dead us-east",
        "replication resume demo --target eu-west",
        "rm demo:/copied",
    ] {
        world.operate(MIRROR, line).done();
    }
    let holders = || world.operate(MIRROR, "gc demo --timeout 5s").text();
    wait_for("the manifest to hold the block", SOON, || holders().contains("a loss manifest").then_some(()));
    world.operate(MIRROR, "manifest dismiss demo --force --yes").done();
    let said = holders();
    assert!(!said.contains("manifest") && said.contains("region us-east") && said.contains("mirror remove"), "{said}");
}

/// The steps are those of the runbook `majority-lost`.
#[test]
fn a_region_that_leads_one_volume_and_mirrors_another_comes_back_from_one_node() {
    let far = "[volume.far]\ninitial_primary = \"eu-west\"\nmirrors = { us-east = { } }\n";
    let world = World::start_with(WorldOptions { nodes: 3, ..SINGLE }, far);
    let run = |line: &str| world.operate(PRIMARY, &format!("{line} --topology topology.toml")).done();
    write(&world, "file");
    run("cp source/file far:/");
    let survivor = world.wait_leader(PRIMARY);
    let lost = Vec::from_iter(["use-a", "use-b", "use-c"].into_iter().filter(|name| *name != survivor));
    lost.iter().for_each(|name| world.lose_node(name));
    let said = run(&format!("node recover {survivor} --volume demo --confirm-dead {}", lost.join(","))).stderr;
    assert!(said.contains("us-east also serves far"), "{said}");

    run("switchover demo --to eu-west");
    let mut whole = String::new();
    world.edit_topology(|text| {
        whole = text.to_owned();
        let (before, rest) = text.split_once("[region.us-east]\n").unwrap();
        let rest = rest.split_once("\n]\n").unwrap().1.replace("initial_primary = \"us-east\"", "initial_primary = \"eu-west\"");
        let rest = rest.replace("mirrors = { eu-west", "mirrors = { us-east").replace("mirrors = ", "targets = ");
        format!("{before}[region.us-east]\nworkers_from = [\"eu-west\"]\n{rest}")
    });
    run("apply --destroyed us-east");
    world.edit_topology(|_| whole);
    run("apply");
    for volume in ["demo", "far"] {
        run(&format!("switchover {volume} --to us-east"));
        assert_eq!(run(&format!("cat {volume}:/file")).text(), "file");
    }
}
