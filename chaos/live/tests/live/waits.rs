//! A bucket that does not answer for a while: writers wait, can be killed, and lose nothing.

use crate::lag::get;
use farshore_live::{Mount, MountSpec, World, WorldOptions, fuse, process, wait_for};
use std::fs;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
/// A killed process is gone after about a second. If it could not be killed, it would wait for the bucket.
const KILLED_WITHIN: Duration = Duration::from_secs(15);

fn writer(from: &Path, to: &Path) -> Child {
    Command::new("cp").arg(from).arg(to).spawn().unwrap()
}

/// Waits until `status` lists data of so many mounts that is not committed.
fn wait_listed(world: &World, mounts: usize) {
    wait_for(&format!("data of {mounts} mounts to be listed"), SOON, || {
        let status = world.status();
        let staged = status["staged"].as_array()?;
        let is_kept = |report: &&serde_json::Value| report["directory"].as_str().is_some_and(|path| path.contains("staged"));
        (staged.len() == mounts && staged.iter().filter(is_kept).count() == mounts).then_some(())
    });
}

/// Waits until a mount's own metrics say that its data has stood still for so long.
fn wait_stalled(metrics: &str, is: impl Fn(f64) -> bool) {
    wait_for("the metric of data that does not move", SOON, || {
        let page = get(metrics, "/metrics");
        let seconds = page.lines().find_map(|line| line.strip_prefix("farshore_stalled_seconds "))?;
        is(seconds.parse().unwrap()).then_some(())
    });
}

#[test]
fn while_a_bucket_is_dead_writers_wait_or_are_killed_and_a_killed_mount_loses_nothing() {
    fuse::require_fuse();
    let world = World::start(WorldOptions { nodes: 1, block_size: "64KiB" });
    let source = world.scratch("source").join("data");
    let data: Vec<u8> = (0..3_000_000u32).map(|n| (n % 251) as u8).collect();
    fs::write(&source, &data).unwrap();
    let mount = |name: &str, flags: &[&str]| -> Mount {
        world.mount(MountSpec { name, flags: &[&["--no-bgjob"][..], flags].concat(), ..MountSpec::default() })
    };
    let metrics = format!("127.0.0.1:{}", world.free_port());
    let (lives, mut dies) = (mount("lives", &["--metrics", &metrics]), mount("dies", &[]));
    let mut retired = mount("retired", &[]);
    world.kill_bucket("us-east");
    let mut patient = writer(&source, &lives.join("patient"));
    let mut impatient = writer(&source, &lives.join("impatient"));
    let mut last = writer(&source, &dies.join("last"));
    let mut orphan = writer(&source, &retired.join("orphan"));
    wait_listed(&world, 3);
    wait_stalled(&metrics, |seconds| seconds >= 10.0);
    wait_for("the warning in the log", SOON, || world.client_logs().contains("written data has stalled for").then_some(()));
    assert!([&mut patient, &mut impatient].iter_mut().all(|writer| writer.try_wait().unwrap().is_none()), "both wait");
    impatient.kill().unwrap();
    assert!(process::is_gone_within(impatient.id(), KILLED_WITHIN), "a process that waits can be killed");
    impatient.wait().unwrap();
    dies.kill();
    assert!(!last.wait().unwrap().success(), "the waiting writer gets an error");
    drop(dies);
    retired.kill();
    orphan.wait().unwrap();
    drop(retired);
    world.start_bucket("us-east");
    assert!(patient.wait().unwrap().success());
    assert!(fs::read(lives.join("patient")).unwrap() == data);
    wait_stalled(&metrics, |seconds| seconds < 1.0);

    // Commands list and upload what a mount has left that never returns.
    wait_listed(&world, 2);
    assert!(world.cli(&["staged", "list", "--json"]).done().text().contains("cache-retired"));
    let cache = world.scratch("cache-retired");
    let staged = |action: &str| world.cli(&["staged", action, "demo", "--cache-dir", cache.to_str().unwrap()]).done().text();
    assert_eq!(staged("list").lines().count(), 1);
    assert!(staged("upload").starts_with("1 file,"));
    assert_eq!(staged("list"), "");
    wait_for("the uploaded file", SOON, || fs::read(lives.join("orphan")).ok().filter(|found| *found == data));

    // A dismissed report is not listed any more. The data stays where it is, and the next mount uploads it.
    wait_listed(&world, 1);
    let status = world.status();
    let id = status["staged"][0]["id"].as_str().unwrap();
    world.cli(&["staged", "dismiss", "demo", &id[..8]]).done();
    wait_listed(&world, 0);
    let next = mount("dies", &[]);
    wait_for("the data to be uploaded", SOON, || fs::read(next.join("last")).ok().filter(|found| *found == data));
    assert!(fs::read(next.join("impatient")).unwrap() == data, "what a killed program had written is there as well");
}
