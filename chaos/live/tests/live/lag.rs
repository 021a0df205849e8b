//! Compares the reported watermarks with the files in the buckets (laws 13, 28).

use farshore_live::{MountSpec, World, WorldOptions, blocks, fuse, tree, wait_for};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

/// The number and bytes of the blocks that the first bucket has and the second lacks.
fn missing(world: &World) -> (u64, u64) {
    let there: BTreeSet<_> = world.blocks("eu-west").into_keys().collect();
    let absent: Vec<_> = world.blocks("us-east").into_keys().filter(|name| !there.contains(name)).collect();
    (absent.len() as u64, absent.iter().filter_map(|name| blocks::size_of(name)).sum())
}

fn figures(lag: &Value) -> (u64, u64) {
    (lag["blocks_behind"].as_u64().expect("a known figure"), lag["bytes_behind"].as_u64().expect("a known figure"))
}

/// The console's response to a request for a path.
pub fn console(world: &World, path: &str) -> String {
    logged_in(world)(path)
}

/// Logs in to the console, and returns a function that gets its response for a path.
pub fn logged_in(world: &World) -> impl Fn(&str) -> String + use<> {
    let link = world.cli(&["console", "--link"]).done().text();
    let (address, login) = link.trim().strip_prefix("http://").and_then(|rest| rest.split_at_checked(rest.find('/')?)).unwrap();
    let answer = get(address, login);
    let cookie = answer.split_once("set-cookie: ").and_then(|(_, rest)| rest.split(';').next()).expect(&answer);
    assert!(get(address, login).starts_with("HTTP/1.1 401"), "a link works once");
    let (address, headers) = (address.to_owned(), format!("Cookie: {cookie}\r\n"));
    move |path| get_with(&address, path, &headers)
}

/// The response of the HTTP server at `address` to a request for a path.
pub fn get(address: &str, path: &str) -> String {
    get_with(address, path, "")
}

fn get_with(address: &str, path: &str, headers: &str) -> String {
    send(address, &format!("GET {path}"), headers, "")
}

/// The response to a request with this method and path, these lines of headers, and a body that is JSON or empty.
pub fn send(address: &str, request: &str, headers: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    let content = format!("Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream
        .write_all(format!("{request} HTTP/1.1\r\nHost: {address}\r\n{headers}Connection: close\r\n{content}").as_bytes())
        .unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

/// Checks that `/metrics` and the console's API show the same figures as `lag`.
fn assert_shown_alike(world: &World, lag: &Value) {
    let labels = "volume=\"demo\",region=\"eu-west\",observer=\"us-east\"";
    let expected: Vec<String> = [
        ("farshore_replication_pending_blocks", "blocks_behind"),
        ("farshore_replication_pending_bytes", "bytes_behind"),
        ("farshore_mirror_applied_index", "mirror_applied"),
        ("farshore_data_synced_index", "data_synced"),
        ("farshore_recoverable_index", "recoverable"),
    ]
    .iter()
    .map(|(metric, key)| {
        format!("{metric}{{{labels}{}}} {}", if key.ends_with("behind") { ",class=\"live\"" } else { "" }, lag[key])
    })
    .collect();
    wait_for("/metrics to show the same figures", SOON, || {
        let metrics = console(world, "/metrics");
        expected.iter().all(|line| metrics.lines().any(|shown| shown == line)).then_some(())
    });
    let page = console(world, "/api/v1/lag");
    for key in ["blocks_behind", "bytes_behind", "mirror_applied", "data_synced", "recoverable"] {
        let shown = format!("\"{key}\":{}", lag[key]);
        assert!(page.replace(": ", ":").contains(&shown), "the console does not say {shown}: {page}");
    }
}

#[test]
fn blocks_and_bytes_behind_are_what_is_missing_in_the_bucket() {
    fuse::require_fuse();
    let world = World::start(WorldOptions { nodes: 1, block_size: "64KiB" });
    let mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    tree::write(&mount.join("before"), 10, 300_000, 15);
    world.wait_recoverable();
    assert_eq!(missing(&world), (0, 0));
    assert_eq!(figures(&world.lag_of("eu-west")), (0, 0));
    let synced = world.lag_of("eu-west")["data_synced"].as_u64().unwrap();

    world.cli(&["replication", "pause", "demo", "--for", "1h", "--reason", "test"]).done();
    tree::write(&mount.join("after"), 10, 300_000, 16);
    let lag = wait_for("the figures to show what is missing", SOON, || {
        let lag = world.lag_of("eu-west");
        (lag["entries_behind"] == 0 && lag["blocks_behind"].as_u64()? > 0 && figures(&lag) == missing(&world)).then_some(lag)
    });
    let (committed, applied) = (lag["committed"].as_u64().unwrap(), lag["mirror_applied"].as_u64().unwrap());
    assert!(lag["data_synced"].as_u64().unwrap() >= synced, "what is synced stays synced");
    assert!(lag["data_synced"].as_u64().unwrap() < applied, "data_synced lies before the first absent block");
    assert!(applied <= committed);
    assert!(lag["data_seconds_behind"].as_f64().unwrap() > 0.0);
    assert_eq!(world.replication_of("eu-west")["state"], "paused", "law 28: what is off says so");
    assert_eq!(lag["pause"]["reason"], "test", "{lag}");
    assert_shown_alike(&world, &lag);
    // The clients report at intervals how the buckets answer.
    wait_for("a pause that ends by itself to be no alarm", SOON, || {
        (world.cli(&["lag", "demo", "--check"]).status.code() == Some(0)).then_some(())
    });

    world.cli(&["replication", "resume", "demo"]).done();
    world.wait_recoverable();
    assert_eq!(missing(&world), (0, 0));
    let lag = world.lag_of("eu-west");
    assert_eq!(figures(&lag), (0, 0));
    assert_eq!(lag["recoverable"], lag["committed"]);
}

#[test]
fn with_the_primary_silent_figures_are_stale_and_never_zero() {
    let world = World::start(WorldOptions { nodes: 1, ..WorldOptions::default() });
    wait_for("the mirror to have caught up", SOON, || (world.lag_of("eu-west")["entries_behind"] == 0).then_some(()));
    world.pause("use-a");
    let lag = wait_for("the silence to be noticed", SOON, || {
        let lag = world.lag();
        (lag["stale"] == true).then_some(lag)
    });
    let mirror = lag["regions"].as_array().unwrap().iter().find(|region| region["region"] == "eu-west").unwrap().clone();
    let seconds = &mirror["metadata_seconds_behind"];
    assert!(seconds.is_null() || (mirror["at_least"] == true && seconds.as_f64().unwrap() > 0.0), "{mirror}");
    assert_eq!(["lag", "status"].map(|verb| world.cli(&[verb, "demo", "--check"]).status.code()), [Some(4); 2], "not known");
    world.resume("use-a");
    wait_for("the primary to be heard again", SOON, || (world.lag()["stale"] == false).then_some(()));
}
