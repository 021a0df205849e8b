//! The verdict follows the buckets (law 28): `lag --check` and `status` say what is wrong with them, and when it is over.

use crate::lag::{console, get};
use farshore_live::world::PRIMARY;
use farshore_live::{MountSpec, World, WorldOptions, fuse, topology, wait_for};
use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;

/// The law's own bound.
const SOON: Duration = Duration::from_secs(30);

/// Waits until a command has this exit code, and returns what it prints.
fn wait_exit(world: &World, words: &[&str], code: i32) -> String {
    wait_for(&format!("`{}` to exit with {code}", words.join(" ")), SOON, || {
        let ended = world.cli(words);
        (ended.status.code() == Some(code)).then(|| ended.text())
    })
}

fn wait_checked(world: &World, code: i32) -> String {
    wait_exit(world, &["lag", "demo", "--check"], code)
}

fn verdict(world: &World, region: &str) -> String {
    let status = world.status();
    let verdicts = status["verdicts"].as_array().unwrap();
    let found = verdicts.iter().find(|verdict| verdict["region"] == region).unwrap();
    found["verdict"].as_str().unwrap().to_owned()
}

/// Waits until the console's API and its metrics show the bucket of us-east in this state.
fn wait_shown(world: &World, state: &str) {
    wait_for(&format!("the console's API to show the bucket as {state}"), SOON, || {
        let page = console(world, "/api/v1/lag");
        let lag: serde_json::Value = serde_json::from_str(page.split_once("\r\n\r\n")?.1).ok()?;
        let region = lag["regions"].as_array()?.iter().find(|line| line["region"] == "us-east")?;
        (region["bucket"]["state"] == state).then_some(())
    });
    let label = format!("state=\"{state}\"");
    let parts = ["farshore_bucket_state_info{", "region=\"us-east\"", label.as_str()];
    wait_for(&format!("/metrics to show the bucket as {state}"), SOON, || {
        console(world, "/metrics").lines().any(|line| parts.iter().all(|part| line.contains(*part))).then_some(())
    });
}

#[test]
fn law_28_buckets_that_are_dead_or_emptied_show_and_so_does_their_return() {
    fuse::require_fuse();
    let world = World::start(WorldOptions { nodes: 1, block_size: "64KiB" });
    assert_eq!(
        world.cli(&["lag", "demo", "--check"]).status.code(),
        Some(4),
        "with nobody to ask, a bucket is not known to be well"
    );
    let metrics = format!("127.0.0.1:{}", world.free_port());
    let mount = world.mount(MountSpec { name: "a", flags: &["--metrics", &metrics], ..MountSpec::default() });
    fs::write(mount.join("old"), vec![7u8; 100_000]).unwrap();
    wait_checked(&world, 0);

    world.kill_bucket("us-east");
    // Another process waits until the bucket is back.
    let mut writing = Command::new("cp").arg("--reflink=never").args([mount.join("old"), mount.join("new")]).spawn().unwrap();
    let said = wait_checked(&world, 3);
    assert!(said.contains("its bucket"), "{said}");
    assert_eq!(verdict(&world, "us-east"), "FAILING");
    wait_shown(&world, "down");
    world.up();
    wait_checked(&world, 0);
    assert_eq!(verdict(&world, "us-east"), "ok");
    wait_shown(&world, "ok");
    wait_exit(&world, &["status"], 0);
    assert!(writing.wait().unwrap().success());

    world.wait_recoverable();
    for region in ["us-east", "eu-west"] {
        world.blocks(region).values().for_each(|path| fs::remove_file(path).unwrap());
    }
    // The first mount has the blocks in its cache.
    let reader = world.mount(MountSpec { name: "b", ..MountSpec::default() });
    assert_eq!(fs::read(reader.join("old")).unwrap_err().raw_os_error(), Some(libc::EIO), "no bucket has its blocks");
    let said = wait_for("both regions to know of the damage", SOON, || {
        let check = world.cli(&["lag", "demo", "--check"]);
        let text = check.text();
        (check.status.code() == Some(3) && text.matches("DAMAGED").count() == 2).then_some(text)
    });
    assert!(!said.contains("--at data loses 0 entries"), "nothing is promised of blocks that are gone:\n{said}");
    // All nodes and both buckets answer.
    wait_exit(&world, &["status"], 1);
    assert_described(&get(&metrics, "/metrics"), "farshore_bucket_requests_total");
    let topology = fs::read_to_string(world.dir().join("topology.toml")).unwrap();
    let node = topology.split("metrics = \"").nth(1).unwrap().split('"').next().unwrap();
    assert_described(&get(node, "/metrics"), "farshore_log_applied_index");
}

/// Checks that every metric has a help text, as `promtool check metrics` does, and that one of them is there.
fn assert_described(text: &str, one: &str) {
    let names =
        |kind: &str| -> BTreeSet<&str> { text.lines().filter_map(|line| line.strip_prefix(kind)?.split(' ').next()).collect() };
    assert_eq!(names("# TYPE "), names("# HELP "));
    assert!(names("# TYPE ").contains(one), "{text}");
}

/// Such a bucket has no identity yet, so it would be reported as emptied as soon as the volume gets it.
#[test]
fn law_28_a_worker_does_not_judge_a_declared_bucket_that_the_volume_has_not_got_yet() {
    let world = World::start_from(|| topology::without_mirror(WorldOptions { nodes: 1, ..WorldOptions::default() }));
    let later = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, keys) = (later.local_addr().unwrap(), world.dir().join("secrets/us-east.json"));
    let bucket = format!("bucket = {{ url = \"s3+http://{address}/later\", credentials = {{ file = {keys:?} }} }}");
    world.edit_topology(|text| {
        format!("{text}[region.later]\n{bucket}\nworkers_from = [\"{PRIMARY}\"]\n[volume.demo.targets.later]\n")
    });
    world.worker(PRIMARY);
    wait_for("the worker's report on its own bucket", SOON, || {
        let lag = world.cli(&["lag", "demo", "--json"]).json();
        (lag["regions"][0]["bucket"]["state"] == "ok").then_some(())
    });
    later.set_nonblocking(true).unwrap();
    assert_eq!(later.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}
