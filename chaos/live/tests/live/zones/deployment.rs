//! Zones are added to a running volume, and the commands that change nodes, mirrors and volumes cover all their groups.

use super::{SMALL, listed, node, pin, set, start, start_from, with_zones, zone_of};
use crate::standby::with_standby;
use farshore_live::interface::Outputs;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{MountSpec, Output, World, WorldOptions, topology, wait_for};
use serde_json::json;
use std::fs;

fn run(world: &World, line: &str) -> Output {
    world.operate(PRIMARY, line).done()
}

fn assert_refused(world: &World, line: &str, cause: &str) {
    let output = world.operate(PRIMARY, line);
    assert!(!output.status.success() && output.stderr.contains(cause), "{line}: {}{}", output.text(), output.stderr);
}

/// Writes a file whose content is its path.
fn write(world: &World, path: &str) {
    let source = world.scratch("sources").join("file");
    fs::write(&source, path).unwrap();
    run(world, &format!("cp {} demo:{path}", source.display()));
}

fn wait_readable(world: &World, region: &str, path: &str) {
    let read = || world.operate(region, &format!("cat demo:{path} --region {region} --consistency region")).text();
    wait_for(&format!("{path} in {region}"), SOON, || (read() == path).then_some(()));
}

#[test]
fn a_mounted_volume_gains_zones_and_gets_back_those_that_a_failover_has_undone() {
    let (world, mut outputs) = (start(1), Outputs::default());
    let mount = world.mount(MountSpec { name: "near", ..MountSpec::default() });
    assert_refused(&world, "zone pin demo:/a --to 1", "the last zone of demo is 0");
    world.edit_topology(|text| with_zones(text, 2));
    assert_eq!(world.cli(&["plan", "--json"]).json()["zones"][0]["to"], 2);
    assert_refused(&world, "up", "farshore apply");
    outputs.record("zone add", &run(&world, "zone add demo --yes --json").json());
    assert_eq!(run(&world, "zone add demo --to 2 --json").json()["added"], 0);
    assert_refused(&world, "zone add demo --to 1", "a zone cannot be removed");
    assert_refused(&world, "zone add demo --to 0", "demo cannot have 0 zones");
    assert_refused(&world, "zone add demo --to 9999", "demo cannot have 9999 zones");
    assert_refused(&world, "zone pin demo:/a/b --to 1", "demo:/a does not exist");

    pin(&world, "/a", 1);
    pin(&world, "/a", 1);
    assert_refused(&world, "zone pin demo:/a --to 0", "exists in zone 1");
    outputs.record("zone pin", &run(&world, "zone pin demo:/a --spread --json").json());
    let made = |name: &str| fs::create_dir(mount.join(name)).map(|()| zone_of(mount.join(name))).unwrap();
    assert_eq!(["a/0", "a/1"].map(made), [0, 1]);
    outputs.record("zone list", &run(&world, "zone list --json").json());
    assert_eq!((listed(&world, "/placed"), listed(&world, "/spreading")), (json!([["/a/0"], ["/a"]]), json!([[], ["/a"]])));
    run(&world, &format!("zone pin {} --no-spread", mount.join("a").display()));
    assert_eq!(made("a/2"), 1);
    mount.unmount();
    world.wait_recoverable();

    run(&world, "replication pause demo --target eu-west --reason test");
    write(&world, "/a/uncopied");
    assert_refused(&world, "zone pin demo:/a/uncopied --spread", "demo:/a/uncopied is not a directory");
    world.edit_topology(|text| with_zones(text, 3));
    outputs.record("plan", &json!({ "zones": world.cli(&["plan", "--json"]).json()["zones"] }));
    outputs.record("apply", &json!({ "zones": run(&world, "apply --no-doctor --json").json()["zones"] }));
    pin(&world, "/lost", 2);
    wait_for("the mirror to show zone 2", SOON, || {
        world.operate(MIRROR, "ls demo:/lost --region eu-west --consistency region").status.success().then_some(())
    });
    world.kill_node("use-a");
    run(&world, "failover demo --to eu-west --at data --confirm-dead us-east");
    assert_eq!(listed(&world, "/zone"), json!([0, 1]));
    assert!(run(&world, "apply --no-doctor").text().contains("from 2 to 3"));
    pin(&world, "/again", 2);
    assert_eq!(listed(&world, "/placed"), json!([["/a/0"], ["/a"], ["/again"]]));
    assert_refused(&world, "zone move demo:/again --to 3", "last zone is 2");
    assert_refused(&world, "zone move demo:/again --cancel", "no move of this directory");
    let moved = world.cli(&["zone", "move", "demo:/", "--to", "1", "--json"]);
    assert_eq!((moved.status.code(), &moved.json()["stayed"][0]["path"]), (Some(1), &json!("/")));
    assert_eq!(listed(&world, "/placed"), json!([[], ["/a", "/again"], []]));
    outputs.record("zone move", &moved.json());
    outputs.check("json-zones.txt");
}

#[test]
fn sets_of_nodes_run_their_zones_in_the_primary_and_in_a_later_mirror() {
    let world = start_from(2, || topology::without_mirror(SMALL) + &set(PRIMARY, "use-s", 2));
    assert!(!world.pids().contains_key("use-s"));
    run(&world, "zone add");
    pin(&world, "/z2", 2);
    write(&world, "/z1/file");
    write(&world, "/z2/file");
    world.edit_topology(|text| text.replace("zones = [2]", "zones = [1, 2]"));
    assert_refused(&world, "apply", "zone 1 of demo cannot move");

    let bucket = format!("bucket = {{ url = \"embedded://{MIRROR}\", listen = \"127.0.0.1:{}\" }}\n", world.free_port());
    let mirror = format!(
        "[region.{MIRROR}]\n{}{bucket}worker = false\n{}[volume.demo.mirrors.{MIRROR}]\n",
        node("euw-a"),
        set(MIRROR, "euw-s", 1)
    );
    world.edit_topology(|text| text.replace("zones = [1, 2]", "zones = [2]") + &mirror);
    world.worker(PRIMARY);
    run(&world, "apply --no-doctor --wait");
    assert_eq!(listed(&world, "/clusters/0/leader"), json!(["use-a", "use-a", "use-s"]));
    assert_eq!(listed(&world, "/clusters/1/leader"), json!(["euw-a", "euw-s", "euw-a"]));
    assert_eq!(run(&world, "status --json").json()["nodes"].as_array().unwrap().len(), 4);
    wait_readable(&world, MIRROR, "/z2/file");
    run(&world, "switchover demo --to eu-west");
    write(&world, "/z1/after");
    wait_readable(&world, PRIMARY, "/z1/after");
    run(&world, "mirror remove demo --region us-east --no-doctor");
    assert!(world.pids().keys().all(|name| !name.starts_with("use-")), "{:?}", world.pids());
    world.stop_workers();

    world.kill_node("euw-s");
    assert!(world.cli(&["doctor"]).text().contains("zone 1 has no leader in eu-west"));
    assert_eq!(world.up()["started"], json!(["euw-s"]));
    wait_readable(&world, MIRROR, "/z1/file");
    run(&world, "node logs euw-s");
    run(&world, "format other --no-doctor");
    let groups = ["euw-a/node.json", "euw-a/volumes/demo@2", "euw-s/node.json"].map(|path| world.dir().join("nodes").join(path));
    assert!(groups.iter().all(|group| group.exists()));
    run(&world, "destroy demo --confirm demo --force");
    assert!(groups.iter().all(|group| !group.exists()));
    run(&world, "ls other:/");
}

#[test]
fn nodes_are_replaced_restarted_and_recovered_in_every_zone() {
    let three = WorldOptions { nodes: 3, ..SMALL };
    let world = start_from(2, || with_standby(&topology::without_mirror(three), &[("use-d", "hot")]));
    let assert_members = |names: &[&str]| assert_eq!(listed(&world, "/clusters/0/nodes"), json!([names, names]));
    assert_members(&["use-a", "use-b", "use-c", "use-d"]);
    write(&world, "/z1/before");
    assert!(run(&world, "node replace use-b --with use-d").text().contains("use-b has ended"));
    run(&world, "node restart use-d");
    assert_members(&["use-a", "use-c", "use-d"]);

    ["use-a", "use-c"].into_iter().for_each(|name| world.lose_node(name));
    assert_refused(&world, "node recover use-d", "--confirm-dead use-a,use-c");
    run(&world, "node recover use-d --confirm-dead use-a,use-c");
    assert!(run(&world, "node recover use-d").text().contains("is recovered already"));
    wait_readable(&world, PRIMARY, "/z1/before");
    run(&world, "node add use-a");
    assert_members(&["use-a", "use-d"]);
    write(&world, "/z1/after");
    run(&world, "node remove use-a");
    assert_members(&["use-d"]);
}
