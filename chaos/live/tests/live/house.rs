//! A region changes its bucket while programs write: it moves to another one, or has lost its own (laws 12, 14). Nobody remounts.

use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{Mount, MountSpec, World, WorldOptions, fuse, tree, wait_for};
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const SMALL: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };
const FILE: usize = 150_000;

/// Writes files until it is told to stop. Every call must succeed.
#[derive(Default)]
struct Writer {
    stop: AtomicBool,
    files: AtomicUsize,
}

impl Writer {
    fn run(&self, directory: &Path) {
        fs::create_dir(directory).unwrap();
        while !self.stop.load(Ordering::Relaxed) {
            let number = self.files.load(Ordering::Relaxed);
            fs::write(directory.join(number.to_string()), content(number)).unwrap();
            self.files.store(number + 1, Ordering::Relaxed);
        }
    }

    fn goes_on(&self) {
        let before = self.files.load(Ordering::Relaxed);
        wait_for("the writer to go on", SOON, || (self.files.load(Ordering::Relaxed) > before + 2).then_some(()));
    }

    fn verify(&self, directory: &Path) {
        for number in 0..self.files.load(Ordering::Relaxed) {
            assert!(fs::read(directory.join(number.to_string())).unwrap() == content(number), "file {number}");
        }
    }
}

fn content(number: usize) -> Vec<u8> {
    number.to_string().into_bytes().into_iter().cycle().take(FILE).collect()
}

/// Gives the primary's region another bucket in the topology.
fn declare_bucket(world: &World, bucket: &str) {
    world.edit_topology(|text| {
        let is_old = |line: &str| line.starts_with("bucket = {") && line.contains(&format!("embedded://{PRIMARY}"));
        assert!(text.lines().any(is_old), "{text}");
        text.lines().map(|line| if is_old(line) { format!("bucket = {bucket}\n") } else { format!("{line}\n") }).collect()
    });
}

/// A full comparison finds every block in the buckets, and the primary's region reads everything without the other one's bucket.
fn everything_is_in_the_new_bucket(world: &World, writer: &Writer, near: &Mount) {
    let healed = world.cli(&["heal", "demo", "--json"]).done().json();
    let regions = healed["regions"].as_array().unwrap();
    assert!(regions.len() == 2 && regions.iter().all(|region| region["missing"] == 0), "{healed}");
    world.kill_bucket(MIRROR);
    let flags = &["--read-only", "--no-bgjob", "--cache-size", "0"];
    let fresh = world.mount(MountSpec { name: "fresh", region: Some(PRIMARY), flags, ..MountSpec::default() });
    writer.verify(&fresh.join("new"));
    tree::assert_equal(&near.join("old"), &fresh.join("old"));
}

#[test]
fn law_12_a_region_moves_to_another_bucket_while_programs_write() {
    if !fuse::require_fuse() {
        return;
    }
    let world = World::start(SMALL);
    let near = world.mount(MountSpec { name: "near", region: Some(PRIMARY), ..MountSpec::default() });
    tree::write(&near.join("old"), 30, 200_000, 53);
    let writer = Writer::default();
    std::thread::scope(|scope| {
        scope.spawn(|| writer.run(&near.join("new")));
        writer.goes_on();
        let new = world.scratch("new-bucket");
        declare_bucket(&world, &format!("{{ url = \"file://{}\" }}", new.display()));
        world.cli(&["apply", "--wait"]).done();
        assert!(!world.pids().contains_key(&format!("bucket-{PRIMARY}")), "nothing is read from the old bucket any more");
        fs::remove_dir_all(world.bucket_dir(PRIMARY)).unwrap();
        writer.goes_on();
        writer.stop.store(true, Ordering::Relaxed);
    });
    world.wait_recoverable();
    everything_is_in_the_new_bucket(&world, &writer, &near);
}

#[test]
fn law_12_a_bucket_is_lost_for_good_and_clients_go_on_with_another_one() {
    if !fuse::require_fuse() {
        return;
    }
    let world = World::start(SMALL);
    let near = world.mount(MountSpec { name: "near", region: Some(PRIMARY), ..MountSpec::default() });
    tree::write(&near.join("old"), 30, 200_000, 54);
    world.wait_recoverable();
    world.kill_bucket(PRIMARY);
    fs::remove_dir_all(world.bucket_dir(PRIMARY)).unwrap();
    let writer = Writer::default();
    std::thread::scope(|scope| {
        scope.spawn(|| writer.run(&near.join("new")));
        world.cli(&["config", "demo", "--bucket", &format!("{PRIMARY}={MIRROR}")]).done();
        writer.goes_on();
        declare_bucket(&world, &format!("{{ url = \"embedded://new-one\", listen = \"127.0.0.1:{}\" }}", world.free_port()));
        world.cli(&["apply", "--wait"]).done();
        world.cli(&["config", "demo", "--bucket", &format!("{PRIMARY}={PRIMARY}")]).done();
        writer.goes_on();
        writer.stop.store(true, Ordering::Relaxed);
    });
    world.wait_recoverable();
    everything_is_in_the_new_bucket(&world, &writer, &near);
}
