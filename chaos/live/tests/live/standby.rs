//! Standby nodes follow without a vote or wait empty, and take the places of lost voters (decision 0122).

use farshore_live::world::{PRIMARY, SOON};
use farshore_live::{World, WorldOptions, topology, wait_for};
use serde_json::Value;
use std::fs;

const THREE: WorldOptions = WorldOptions { nodes: 3, block_size: "64KiB" };
const ONE: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };

/// The topology with these standby nodes, each a name and a kind, in its first region.
pub fn with_standby(text: &str, nodes: &[(&str, &str)]) -> String {
    let entry = |(name, kind): &(&str, &str)| {
        format!("  {{ name = \"{name}\", kind = \"{kind}\", listen = \"127.0.0.1:{}\" }},\n", topology::free_port())
    };
    let entries: String = nodes.iter().map(entry).collect();
    text.replacen("\nbucket = ", &format!("\nstandby = [\n{entries}]\nbucket = "), 1)
}

fn role(world: &World, name: &str) -> String {
    world.node(name).and_then(|node| node["role"].as_str().map(str::to_owned)).unwrap_or_default()
}

fn wait_role(world: &World, name: &str, roles: &[&str]) {
    wait_for(&format!("{name} to be one of {roles:?}"), SOON, || roles.contains(&role(world, name).as_str()).then_some(()));
}

fn write(world: &World, name: &str) {
    let source = world.scratch("sources").join(name);
    fs::write(&source, name).unwrap();
    world.operate(PRIMARY, &format!("cp {} demo:/{name}", source.display())).done();
}

/// The names of the voters in the outcome of a change, in order.
fn voters(report: &Value) -> Vec<&str> {
    let members = report["members"]["members"].as_array().unwrap().iter();
    let mut names: Vec<&str> = members.filter(|it| it["voter"] == true).map(|it| it["name"].as_str().unwrap()).collect();
    names.sort_unstable();
    names
}

#[test]
fn a_hot_and_a_cold_standby_node_each_take_the_place_of_a_lost_voter() {
    let world = World::start_from(|| with_standby(&topology::without_mirror(THREE), &[("use-d", "hot"), ("use-e", "cold")]));
    wait_role(&world, "use-d", &["hot-standby"]);
    assert_eq!(role(&world, "use-e"), "cold-standby");
    assert!(!world.pids().contains_key("use-e") && !world.dir().join("nodes/use-e").exists());
    write(&world, "before");
    wait_for("the hot node to have the state of a voter", SOON, || {
        let status = world.status();
        let digest = |name: &str| status["nodes"].as_array()?.iter().find(|node| node["name"] == name)?["digest"].as_str();
        (digest("use-d")? == digest("use-a")?).then_some(())
    });
    world.cli(&["status"]).done();
    assert!(world.cli(&["node", "add", "use-e"]).stderr.contains("is a cold standby node"));
    assert!(world.cli(&["node", "replace", "use-x", "--with", "use-d"]).stderr.contains("declares no voter"));

    for (lost, standby, after) in
        [("use-a", "use-d", ["use-b", "use-c", "use-d"]), ("use-b", "use-e", ["use-c", "use-d", "use-e"])]
    {
        world.kill_node(lost);
        let report = world.cli(&["node", "replace", lost, "--with", standby, "--json"]).done().json();
        assert_eq!(voters(&report), after);
        // Repeating the command is not an error.
        world.cli(&["node", "replace", lost, "--with", standby]).done();
    }
    assert_eq!(world.up()["started"], serde_json::json!([]), "the topology no longer has the lost voters");
    // The two former standby nodes are a majority.
    world.kill_node("use-c");
    wait_for("one of them to lead", SOON, || (world.leads("use-d") || world.leads("use-e")).then_some(()));
    write(&world, "after");
    assert_eq!(world.operate(PRIMARY, "cat demo:/before").done().text().trim_end(), "before");
}

#[test]
fn apply_adds_and_removes_a_hot_standby_node_and_no_commit_waits_for_it() {
    let world = World::start_from(|| topology::without_mirror(ONE));
    world.edit_topology(|text| with_standby(text, &[("use-d", "hot"), ("use-e", "hot")]));
    let applied = world.cli(&["apply", "--json"]).done().json();
    assert_eq!(applied["done"][0]["step"], "add_standby", "{applied}");
    wait_role(&world, "use-d", &["hot-standby"]);
    // If it voted, the only other node would have no majority now.
    world.kill_node("use-d");
    write(&world, "alone");
    assert_eq!(role(&world, "use-d"), "down");
    world.up();
    wait_role(&world, "use-d", &["hot-standby"]);
    // `apply` finds one of the two gone already.
    world.cli(&["node", "remove", "use-e"]).done();
    assert!(world.cli(&["node", "remove", "use-e"]).stderr.contains("the cluster has no node"));
    world.edit_topology(|text| text.replace("\"hot\"", "\"cold\""));
    world.cli(&["apply"]).done();
    wait_role(&world, "use-d", &["cold-standby"]);
    wait_for("use-d to end", SOON, || (!world.pids().contains_key("use-d")).then_some(()));
}

#[test]
fn a_standby_node_follows_every_volume_of_its_region_and_is_promoted_in_each() {
    let more = format!("[volume.more]\ninitial_primary = \"{PRIMARY}\"\n");
    let world = World::start_from(|| with_standby(&topology::without_mirror(ONE), &[("use-d", "hot")]) + &more);
    let wait_in_each = |expected: &str| {
        for volume in ["demo", "more"] {
            wait_for(&format!("use-d to be {expected} in {volume}"), SOON, || {
                let status = world.cli(&["status", volume, "--json"]).json();
                status["nodes"].as_array()?.iter().any(|node| node["name"] == "use-d" && node["role"] == expected).then_some(())
            });
        }
    };
    wait_in_each("hot-standby");
    world.cli(&["node", "replace", "use-a", "--with", "use-d"]).done();
    wait_in_each("leader");
}
