//! The Rust libraries against a real deployment. The examples of their manuals run here, from the files that the manuals include.

#[expect(dead_code, reason = "its `main` only parses arguments")]
#[path = "../../../../client/examples/callers.rs"]
mod callers;
#[expect(dead_code, reason = "its `main` only parses arguments")]
#[path = "../../../../client/examples/files.rs"]
mod files;
#[expect(dead_code, reason = "its `main` only parses arguments")]
#[path = "../../../../client/examples/mirror.rs"]
mod mirror;
#[expect(dead_code, reason = "its `main` only parses arguments")]
#[path = "../../../../control/examples/snapshot.rs"]
mod snapshot;
#[expect(dead_code, reason = "its `main` only parses arguments")]
#[path = "../../../../client/examples/streams.rs"]
mod streams;

use crate::console::scrape;
use farshore_client::{AccessError, ConnectOptions, connect};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{World, WorldOptions, fuse, wait_for};
use farshore_wire::token::TokenFile;
use metrics_exporter_prometheus::PrometheusBuilder;
use std::fs;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

const SINGLE: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };

/// Its threads keep the sessions alive while the scenario waits for a command.
fn runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

/// Makes a token, waits until the mirror knows it too, and returns its file.
fn token(world: &World, name: &str, options: &str) -> PathBuf {
    let file = world.scratch("tokens").join(name);
    let made = world.operate(PRIMARY, &format!("token create demo --out tokens/{name} --json {options}")).done().json();
    let listed = || world.operate(MIRROR, "token list --region eu-west").done().text();
    wait_for("the mirror to know the token", SOON, || listed().contains(made["id"].as_str().unwrap()).then_some(()));
    file
}

#[test]
fn the_examples_run_with_real_tokens_in_both_regions() {
    let (world, runtime) = (World::start(SINGLE), runtime());
    let all = token(&world, "all", "--read-write");
    let url = format!("farshore://{}/demo", world.address("euw-a").unwrap());
    assert_eq!(runtime.block_on(files::run(&url, &all)).unwrap(), ["/reports/daily/today.txt has 12 bytes"]);
    assert_eq!(world.operate(PRIMARY, "cat demo:/reports/daily/today.txt").done().text(), "all is well\n");
    let denied = runtime.block_on(callers::run("demo", &all)).unwrap();
    assert_eq!(denied, "read /users/1000/notes: permission denied: the caller may not read the file");

    let (local, data) = (world.scratch("source").join("large"), (0..300_000_u32).map(|at| (at % 251) as u8).collect::<Vec<_>>());
    fs::write(&local, &data).unwrap();
    let team = token(&world, "team", "--read-write --subdir /reports");
    assert_eq!(runtime.block_on(streams::run("demo", &team, &local, "/../large")).unwrap(), data[data.len() - 100..]);

    // The mirror has the file, because it knows a token that was made later.
    let (reader, cache) = (token(&world, "reader", "--read-only"), world.scratch("cache"));
    assert!(runtime.block_on(mirror::run("demo", &reader, MIRROR, &cache, "/reports/large")).unwrap() == data);
    let refused = runtime.block_on(files::run("demo", &reader)).unwrap_err();
    assert_eq!(refused.downcast_ref::<farshore_client::fs::Error>().unwrap().errno(), libc::EROFS);
    runtime.block_on(async {
        let fs = ConnectOptions::new().bucket_region(MIRROR).background_jobs(false).connect("demo", &all).await.unwrap();
        let before = world.blocks(MIRROR).len();
        fs.write("/from-afar", "far").await.unwrap();
        assert!(world.blocks(MIRROR).len() > before);
        fs.shutdown().await.unwrap();
        let fs = ConnectOptions::new().region(MIRROR).background_jobs(false).connect("demo", &all).await.unwrap();
        let before = world.blocks(MIRROR).len();
        fs.write("/from-the-region", fs.read("/from-afar").await.unwrap()).await.unwrap();
        assert!(world.blocks(MIRROR).len() > before);
        assert_eq!(fs.read("/from-the-region").await.unwrap(), b"far");
        fs.shutdown().await.unwrap();
    });
    errors_name_the_fix_and_no_secret(&world, &runtime, all);
}

fn errors_name_the_fix_and_no_secret(world: &World, runtime: &Runtime, all: PathBuf) {
    let secret = TokenFile::read(&all).unwrap().material().token;
    let refused = |options: ConnectOptions, url: &str, token: &PathBuf| {
        let error = runtime.block_on(options.connect(url, token)).unwrap_err();
        assert!(!format!("{error} {error:?}").contains(&secret) && error.to_string().ends_with(&error.fix()));
        error
    };
    let usual = ConnectOptions::new;
    assert!(matches!(refused(usual(), "demo", &secret.clone().into()), AccessError::TokenFile { path: None, .. }));
    assert!(matches!(refused(usual(), &secret, &all), AccessError::SecretInUrl));
    assert!(matches!(refused(usual(), "demo", &world.dir().join("tls/operator.token")), AccessError::NoToken { .. }));
    assert!(refused(usual().region("mars"), "demo", &all).fix().contains(MIRROR));
    let without_region = usual().consistency(farshore_client::Consistency::Region);
    assert!(matches!(refused(without_region, "demo", &all), AccessError::Consistency { .. }));
    let address = world.address("euw-a").unwrap();
    world.kill_node("euw-a");
    // An earlier client of this URL has remembered the other nodes.
    runtime.block_on(async {
        usual().connect(&format!("farshore://{address}/demo"), &all).await.unwrap().shutdown().await.unwrap()
    });
    let dead = format!("farshore://{address},{address}/demo");
    assert!(matches!(refused(usual().connect_timeout(Duration::from_secs(1)), &dead, &all), AccessError::Unreachable { .. }));
}

#[test]
fn the_operators_example_takes_a_snapshot() {
    let (world, runtime) = (World::start(SINGLE), runtime());
    assert_eq!(runtime.block_on(snapshot::run(&world.dir(), "demo", "first")).unwrap(), ["first is ready in /.snapshots/first"]);
    let refused = runtime.block_on(snapshot::run(&world.dir(), "other", "second")).unwrap_err();
    assert_eq!(refused.downcast_ref::<farshore_control::Error>().unwrap().kind, farshore_control::ErrorKind::Invalid);
}

#[test]
fn an_open_file_and_the_examples_go_on_over_a_killed_leader_and_a_switchover() {
    let (world, runtime) = (World::start(WorldOptions { nodes: 3, ..SINGLE }), runtime());
    let all = token(&world, "all", "--read-write");
    let fs = runtime.block_on(connect("demo", &all)).unwrap();
    let file = runtime.block_on(fs.create("/log")).unwrap();
    runtime.block_on(file.write_at(0, "one ")).unwrap();
    world.kill_node(&world.wait_leader(PRIMARY));
    assert_eq!(runtime.block_on(files::run("demo", &all)).unwrap().len(), 1);
    runtime.block_on(file.write_at(4, "two ")).unwrap();
    runtime.block_on(file.sync_all()).unwrap();
    world.up();
    // The library's client is the only one that copies the blocks, which the switchover waits for.
    world.wait_recoverable();
    world.cli(&["switchover", "demo", "--to", MIRROR]).done();
    runtime.block_on(file.write_at(8, "three")).unwrap();
    runtime.block_on(file.close()).unwrap();
    assert_eq!(runtime.block_on(files::run("demo", &all)).unwrap().len(), 1);
    runtime.block_on(fs.shutdown()).unwrap();
    assert_eq!(world.operate(MIRROR, "cat demo:/log").done().text(), "one two three");
}

/// The value of the series with this name, operation and errno.
fn failures(page: &str, name: &str, operation: &str, errno: &str) -> Option<u64> {
    let labels = [format!("operation=\"{operation}\""), format!("errno=\"{errno}\"")];
    let line = page.lines().find(|line| line.starts_with(name) && labels.iter().all(|label| line.contains(label)))?;
    line.rsplit(' ').next()?.parse().ok()
}

#[test]
fn failed_requests_and_calls_are_counted_by_operation_and_logged_in_their_spans() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let (point, log) = (world.scratch("point"), world.scratch("logs").join("traced-mount"));
    let listen = format!("127.0.0.1:{}", world.free_port());
    let mut command = world.command(&["mount", "demo", point.to_str().unwrap(), "--metrics", &listen]);
    command.env("RUST_LOG", "farshore_client::fuse=debug").stdin(Stdio::null()).stdout(Stdio::null());
    let mut mount = command.stderr(fs::File::create(&log).unwrap()).spawn().unwrap();
    let _watchdog = fuse::Watchdog::over(wait_for("the mount", SOON, || fuse::mounted_on(&point)).connection, 4 * SOON);
    fs::create_dir_all(point.join("a/b")).unwrap();
    // A task answers the first two, and the thread that has read the request answers the third.
    assert!(fs::remove_dir(point.join("a")).is_err() && fs::remove_dir(point.join("a")).is_err());
    assert!(fs::metadata(point.join("x".repeat(256))).is_err());
    let page = scrape(&listen);
    assert_eq!(failures(&page, "farshore_fuse_failures_total", "rmdir", "ENOTEMPTY"), Some(2), "{page}");
    assert_eq!(failures(&page, "farshore_fuse_failures_total", "lookup", "ENAMETOOLONG"), Some(1), "{page}");
    let logged = fs::read_to_string(&log).unwrap();
    assert!(logged.lines().any(|line| line.contains("fuse{operation=\"rmdir\"") && line.contains("ENOTEMPTY")), "{logged}");
    world.cli(&["umount", point.to_str().unwrap()]).done();
    wait_for("the mount to end", SOON, || mount.try_wait().unwrap());

    // The recorder is that of this thread, on which all tasks run.
    let (all, recorder) = (token(&world, "all", "--read-write"), PrometheusBuilder::new().build_recorder());
    metrics::with_local_recorder(&recorder, || {
        Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
            let fs = connect("demo", &all).await.unwrap();
            assert!(fs.remove_dir("/a").await.is_err() && fs.metadata("/a").await.is_ok());
            fs.shutdown().await.unwrap();
        })
    });
    let page = recorder.handle().render();
    assert_eq!(failures(&page, "farshore_library_failures_total", "remove_dir", "ENOTEMPTY"), Some(1), "{page}");
    assert_eq!(page.lines().filter(|line| line.starts_with("farshore_library_failures_total")).count(), 1, "{page}");
}
