//! A failover among three clusters and a region that has only a bucket.

use super::*;
use farshore_live::topology::{self, DATA, free_port};
use std::fs;

const THIRD: &str = "ap-south";

fn four_regions() -> String {
    let two = topology::made(SINGLE).replace("mirrors = {", "mirrors = { ap-south = { },");
    let nodes = format!("nodes = [{{ name = \"aps-a\", listen = \"127.0.0.1:{}\" }}]", free_port());
    let bucket = format!("bucket = {{ url = \"embedded://{THIRD}\", listen = \"127.0.0.1:{}\" }}", free_port());
    format!("{two}[region.{THIRD}]\n{nodes}\n{bucket}\nworker = false\n{}", topology::data_region())
}

/// Moves the only object of the file `owed` out of the old primary's bucket, into the data region's, and back.
fn a_block_in_the_data_region_is_not_absent(world: &World, object: &Path) {
    let aside = world.scratch("aside").join("object");
    let moved = world.bucket_dir(DATA).join(object.strip_prefix(world.bucket_dir(PRIMARY)).unwrap());
    fs::rename(object, &aside).unwrap();
    assert_eq!(paths(&run(world, MIRROR, "manifest show demo")["absent"]), BTreeSet::from(["owed"]));
    fs::create_dir_all(moved.parent().unwrap()).unwrap();
    fs::rename(aside, &moved).unwrap();
    assert_eq!(paths(&run(world, MIRROR, "manifest show demo")["absent"]), BTreeSet::new());
    fs::rename(moved, object).unwrap();
}

#[test]
fn law_22_a_target_behind_another_needs_force_and_the_other_regions_follow_it() {
    let world = World::start_from(four_regions);
    // Nobody copies yet.
    put(&world, PRIMARY, "owed");
    let (owed, object) = world.blocks(PRIMARY).pop_first().unwrap();
    wait_follows(&world, MIRROR, PRIMARY);
    world.kill_node("euw-a");
    put(&world, PRIMARY, "ahead");
    wait_follows(&world, THIRD, PRIMARY);
    world.kill_node("use-a");
    world.start_region(MIRROR);

    let why = refused(&world, &format!("{FAILOVER} --patience 10s"), 1);
    assert!(why.contains(THIRD) && why.contains("--force"), "{why}");
    let done = run(&world, MIRROR, &format!("{FAILOVER} --force"));
    assert!(paths(&done["absent"]).is_empty(), "the old primary's bucket answers, and has every block: {done}");
    a_block_in_the_data_region_is_not_absent(&world, &object);
    put(&world, MIRROR, "after");
    wait_follows(&world, THIRD, MIRROR);
    assert_has(&world, THIRD, "after");
    refused(&world, "cat demo:/ahead --region ap-south --consistency region", 1);
    let manifest = run(&world, MIRROR, "manifest show demo");
    assert!(paths(&manifest["lines"]).contains("ahead") && manifest["complete"] == false, "{manifest}");

    wait_until("the data region to owe both files", || world.lag_of(DATA), |lag| lag["blocks_behind"] == 2);
    world.worker(MIRROR);
    wait_until("the data region to get them", || world.blocks(DATA), |blocks| blocks.len() == 2 && blocks.contains_key(&owed));

    assert_eq!(world.standing(MIRROR).roster.len(), 3, "the old primary is on the roster");
    world.operate(MIRROR, "mirror remove demo --region us-east --destroyed --keep-bucket").done();
    assert_eq!(world.standing(MIRROR).roster.len(), 2);
    run(&world, MIRROR, "manifest dismiss demo --force --yes");
    world.up();
    assert!(!world.pids().contains_key("use-a"));
    assert_has(&world, MIRROR, "owed");
}

#[test]
fn law_20_a_third_region_keeps_a_revocation_when_a_failover_at_data_rewinds_it() {
    let world = World::start_from(four_regions);
    let [revoked, kept] = ["revoked", "kept"].map(|name| {
        let made = run(&world, PRIMARY, &format!("token create demo --read-write --out {name}.token"));
        made["id"].as_str().unwrap().to_owned()
    });
    // Nobody copies, so `--at data` goes back to before this file.
    put(&world, PRIMARY, "uncopied");
    wait_follows(&world, MIRROR, PRIMARY);
    // Of the clusters that survive, only the third one gets the revocation.
    world.kill_node("euw-a");
    world.operate(PRIMARY, &format!("token revoke demo {revoked}")).done();
    wait_follows(&world, THIRD, PRIMARY);
    world.kill_node("use-a");
    world.start_region(MIRROR);

    run(&world, MIRROR, "failover demo --to eu-west --at data --confirm-dead us-east --force");
    wait_follows(&world, THIRD, MIRROR);
    refused(&world, "ls demo:/uncopied --region ap-south --consistency region", 1);
    let lists = |region: &str, name: &str| {
        world.operate(region, &format!("ls demo:/ --region {region} --consistency region --token {name}.token"))
    };
    let assert_denied = |region: &str| {
        let denied = lists(region, "revoked");
        assert!(!denied.status.success() && denied.stderr.contains("revoked"), "{region}: {}", denied.stderr);
        lists(region, "kept").done();
    };
    assert_denied(THIRD);
    let listed = || world.operate(MIRROR, "token list demo --region eu-west").done().text();
    wait_until("the third region to repeat the revocation", listed, |list| !list.contains(&revoked) && list.contains(&kept));
    assert_denied(MIRROR);
}
