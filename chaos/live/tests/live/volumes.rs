//! An operator adds volumes to a running deployment, moves them together, and destroys one.

use crate::backups::{is_listed_of, wait_busy_in};
use crate::keeping::{Beside, now};
use farshore_live::interface::Outputs;
use farshore_live::world::PRIMARY;
use farshore_live::{MountSpec, World, WorldOptions, fuse, wait_for};
use serde_json::Value;
use std::fs;
use std::process::Command;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const SMALL: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };

/// Writes the file `/name` of a volume, with the volume's name in it.
fn sign(world: &World, volume: &str) {
    let file = world.scratch("names").join(volume);
    fs::write(&file, volume).unwrap();
    world.cli(&["cp", file.to_str().unwrap(), &format!("{volume}:/name")]).done();
}

fn signature(world: &World, volume: &str) -> String {
    world.cli(&["cat", &format!("{volume}:/name")]).done().text()
}

/// Compares the keys of a command's output with its list of the interface.
fn check_keys(list: &str, source: &str, output: &Value) {
    let mut outputs = Outputs::default();
    outputs.record(source, output);
    outputs.check(list);
}

#[test]
fn a_second_volume_comes_without_a_stop_and_goes_with_its_objects() {
    let world = World::start(SMALL);
    sign(&world, "demo");
    let node = world.pids()["use-a"];
    let made = world.cli(&["format", "more", "--primary", "eu-west", "--mirror", "us-east", "--json"]).done().json();
    assert_eq!(world.pids()["use-a"], node);
    sign(&world, "more");
    assert_eq!([signature(&world, "demo"), signature(&world, "more")], ["demo", "more"]);
    assert_eq!(world.cli(&["lag", "more", "--json"]).done().json()["primary"], "eu-west");

    world.edit_topology(|text| text.replace("[volume.more]", "[volume.more]\ndelete_protection = true"));
    world.cli(&["apply"]).done();
    let destroy = |name: &str| world.cli(&["destroy", "more", "--confirm", name, "--force", "--json"]);
    assert!(destroy("more").stderr.contains("delete_protection"));
    world.edit_topology(|text| text.replace("delete_protection = true", ""));
    assert!(destroy("more").stderr.contains("delete_protection"), "what was applied counts");
    world.cli(&["apply"]).done();
    assert!(destroy("demo").stderr.contains("not the volume's name"));
    let destroyed = destroy("more").done().json();
    check_keys("json-destroy.txt", "destroy", &destroyed);
    assert!(destroyed["objects"].as_u64().unwrap() >= 3, "two identities and a block");
    assert_eq!(signature(&world, "demo"), "demo");

    let again = world.cli(&["format", "more", "--primary", "eu-west", "--json"]).done().json();
    assert_ne!(again["uuid"], made["uuid"]);
    assert!(!world.cli(&["ls", "more:/"]).done().text().contains("name"));

    let added = world.cli(&["mirror", "add", "more", "--region", "us-east", "--json"]).done().json();
    assert_eq!(added["done"][0]["step"], "add_mirror");
    world.cli(&["switchover", "more", "--to", "us-east"]).done();
    let remove = ["mirror", "remove", "more", "--region", "eu-west"];
    assert!(world.cli(&[&remove[..], &["--keep-bucket"]].concat()).stderr.contains("demo uses it too"));
    assert!(world.cli(&[&remove[..], &["--destroyed"]].concat()).stderr.contains("farshore apply --destroyed eu-west"));
    world.cli(&remove).done();
    let mirrors = |volume: &str| world.cli(&["mirror", "list", volume, "--json"]).done().json().as_array().unwrap().len();
    assert_eq!([mirrors("demo"), mirrors("more")], [1, 0]);
    assert_eq!(world.pids()["use-a"], node);
}

#[test]
fn calls_on_a_mount_of_a_destroyed_volume_fail_although_a_node_is_down() {
    fuse::require_fuse();
    let world = World::start(WorldOptions { nodes: 3, ..SMALL });
    world.cli(&["format", "more", "--primary", "us-east"]).done();
    let mount = world.mount_volume("more", MountSpec { name: "left", ..MountSpec::default() });
    mount.pause();
    world.cli(&["destroy", "more", "--confirm", "more", "--force"]).done();
    world.kill_node("use-b");
    mount.resume();
    assert!(fs::create_dir(mount.join("late")).is_err());
    assert!(world.client_logs().contains("so it was destroyed: unmount it"));
}

#[test]
fn commands_and_tokens_of_a_second_volume_leave_the_first_alone() {
    let world = World::start_from(|| farshore_live::topology::with_trash(SMALL));
    world.cli(&["format", "more", "--primary", "eu-west", "--mirror", "us-east"]).done();
    let run = |line: &str| world.operate(PRIMARY, line);
    ["demo", "more"].into_iter().for_each(|volume| sign(&world, volume));
    for line in [
        "config more --trash-days 3",
        "quota set more --path / --inodes 100",
        "clone more:/name more:/copy",
        "snapshot create more one",
        "rm more:/name",
        "token create more --read-write --out more.token",
        "fsck more",
        "gc more --delete",
    ] {
        run(line).done();
    }
    let counts = |volume: &str| {
        let list = |what: &str| run(&format!("{what} list {volume} --json")).done().json();
        ["quota", "snapshot"].map(|what| list(what)[format!("{what}s")].as_array().unwrap().len())
    };
    assert_eq!([counts("demo"), counts("more")], [[0, 0], [1, 1]]);
    assert_eq!(run("ls demo:/").done().text(), "name\n");
    assert_eq!(run("cat more:/.snapshots/one/copy").done().text(), "more");
    run("trash restore more:/name").done();
    assert_eq!(run("cat more:/name --token more.token").done().text(), "more");
    assert!(!run("cat demo:/name --token more.token").status.success());
}

#[test]
fn a_failover_of_all_moves_the_volumes_of_the_lost_region_and_no_other() {
    let world = World::start(SMALL);
    world.cli(&["format", "east", "--primary", "us-east", "--mirror", "eu-west"]).done();
    world.cli(&["format", "west", "--primary", "eu-west", "--mirror", "us-east"]).done();
    for volume in ["demo", "east", "west"] {
        sign(&world, volume);
        let mirror = if volume == "west" { "us-east" } else { "eu-west" };
        wait_for("the mirror to have the file", SOON, || {
            let lag = world.cli(&["lag", volume, "--json"]).json();
            let line = lag["regions"].as_array()?.iter().find(|line| line["region"] == mirror)?;
            (line["entries_behind"] == 0).then_some(())
        });
    }
    world.kill_node("use-a");
    let order = ["failover", "--all", "--to", "eu-west", "--at", "metadata", "--confirm-dead", "us-east", "--json"];
    let all = world.cli(&order).done().json();
    let moved: Vec<&Value> = all["moved"].as_array().unwrap().iter().map(|one| &one["volume"]).collect();
    assert_eq!(serde_json::json!([moved, all["untouched"]]), serde_json::json!([["demo", "east"], ["west"]]));
    let again = world.cli(&order).done().json();
    check_keys("json-failover-all.txt", "failover --all", &all);
    assert_eq!(again["untouched"].as_array().unwrap().len(), 3);
}

#[test]
fn a_failover_of_all_prints_the_settings_that_it_undoes() {
    let world = World::start_with(SMALL, "[volume.more]\ninitial_primary = \"us-east\"\nmirrors = { eu-west = { } }\n");
    world.operate(PRIMARY, "replication pause more").done();
    sign(&world, "more");
    world.operate(PRIMARY, "quota set more --path / --inodes 400").done();
    wait_for("the mirror to have the quota", SOON, || {
        let lag = world.operate(PRIMARY, "lag more --json").json();
        lag["regions"].as_array()?.iter().all(|line| line["entries_behind"] == 0).then_some(())
    });
    world.kill_region(PRIMARY);
    let said = world.operate(PRIMARY, "failover --all --to eu-west --at data --confirm-dead us-east").done().text();
    assert!(said.contains("quota set"), "{said}");
}

#[test]
fn format_makes_a_deployment_of_one_node_in_an_empty_directory() {
    let temp = tempfile::tempdir().unwrap();
    let run = |line: &str| {
        let mut command = Command::new(farshore_live::binary::farshore());
        command.args(line.split(' ')).current_dir(temp.path()).env_clear().output().unwrap()
    };
    fs::write(temp.path().join("note"), "hello").unwrap();
    fs::create_dir(temp.path().join("blocks")).unwrap();
    let format = "format myjfs --storage file --bucket blocks";
    let outputs = [format, "cp note myjfs:/note", format, "cat myjfs:/note", "down --purge"].map(run);
    assert!(outputs.iter().all(|output| output.status.success()), "{outputs:?}");
    assert_eq!(outputs[3].stdout, b"hello");
}

#[test]
fn a_second_volume_has_backups_of_its_own() {
    let more =
        "[volume.more]\ninitial_primary = \"us-east\"\n[volume.more.backup]\nevery = \"3s\"\nkeep = \"1d\"\nto = [\"us-east\"]\n";
    let world = World::start_with(SMALL, more);
    sign(&world, "more");
    wait_busy_in(&world, "more", "the first backup", || world.cli(&["backup", "more"]).status.success());
    sign(&world, "demo");
    let (at, at_us) = now();
    wait_busy_in(&world, "more", "a backup beyond that moment", || is_listed_of(&world, "more", at_us));
    let back = Beside(&world, world.scratch("").join("back"));
    world.operate(PRIMARY, &format!("restore more --at {at} --as back")).done();
    assert_eq!(back.run("cat back:/name").stdout, b"more");
    assert!(!world.cli(&["backup", "demo"]).status.success(), "the first volume has none");
}

#[test]
fn a_check_without_a_name_covers_all_volumes() {
    let more =
        "[volume.more]\ninitial_primary = \"us-east\"\nmirrors = { eu-west = { rpo_metadata = \"1s\", rpo_data = \"1s\" } }\n";
    let world = World::start_with(SMALL, more);
    world.worker(PRIMARY);
    // No worker copies the blocks of the second volume.
    sign(&world, "more");
    let code = |line: &str| world.operate(PRIMARY, line).status.code();
    wait_for("only the second volume to be late", SOON, || {
        ([code("lag demo --check"), code("lag more --check")] == [Some(0), Some(3)]).then_some(())
    });
    for verb in ["lag", "status"] {
        let checked = world.operate(PRIMARY, &format!("{verb} --check"));
        assert!(checked.status.code() == Some(3) && checked.stderr.contains("volume more: "), "{checked:?}");
    }
    assert_eq!(world.lag()["volume"], "demo");

    for (volume, expected) in [("demo", 0), ("more", 3)] {
        world.operate(PRIMARY, &format!("token create {volume} --operator --out {volume}.token")).done();
        let checked = world.operate(PRIMARY, &format!("lag --check --json --token {volume}.token"));
        assert_eq!((checked.status.code(), &checked.json()["volume"]), (Some(expected), &volume.into()), "{checked:?}");
    }
    world.operate(PRIMARY, "token create more --read-write --out writer.token").done();
    assert!(!world.operate(PRIMARY, "lag --token writer.token").stderr.contains("revoked"));
    fs::remove_dir_all(world.bucket_dir(PRIMARY).join("more/chunks")).unwrap();
    let checked = world.operate(PRIMARY, "fsck --json");
    assert!(checked.status.code() == Some(1) && checked.stderr.contains("volume more is not clean"), "{checked:?}");
    assert_eq!((&checked.json()["volume"], code("fsck demo")), (&"demo".into(), Some(0)));
}

/// A deployment whose first volume has only the first region, and whose second one has lost a follower in the other.
pub fn with_a_node_down_that_only_the_second_volume_has() -> World {
    let text = || farshore_live::topology::made(WorldOptions { nodes: 3, ..SMALL }).replace("mirrors = { eu-west = { } }\n", "");
    let world = World::start_from(|| text() + "[volume.more]\ninitial_primary = \"eu-west\"\n");
    world.kill_node("euw-c");
    wait_for("the second volume to serve", SOON, || world.operate(PRIMARY, "lag more").status.success().then_some(()));
    world
}

#[test]
fn status_without_a_name_fails_for_a_node_that_only_another_volume_has() {
    let world = with_a_node_down_that_only_the_second_volume_has();
    world.operate(PRIMARY, "status demo").done();
    let said = world.operate(PRIMARY, "status");
    assert!(said.status.code() == Some(1) && said.stderr.contains("volume more: "), "{said:?}");
}
