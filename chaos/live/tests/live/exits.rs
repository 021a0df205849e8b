//! A program's exit is a `close`: it waits while uploads progress, and a wait that is given up leaves the data on disk.

use farshore_live::world::{PRIMARY, SOON};
use farshore_live::{Mount, MountSpec, World, WorldOptions, fuse, wait_for};
use std::fs;
use std::process::{Command, ExitStatus};

const SMALL_BLOCKS: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };
const BYTES: usize = 768 << 10;

/// Runs a program that writes the file `out`, and then ends by this call without closing it.
fn write_and_end(mount: &Mount, end: &str) -> ExitStatus {
    let program = format!("import os; os.write(os.open('out', os.O_WRONLY | os.O_CREAT), b'x' * {BYTES}); os.{end}");
    Command::new("python3").args(["-c", &program]).current_dir(mount.path()).status().unwrap()
}

fn mount(world: &World, name: &str, flags: &[&str]) -> Mount {
    world.mount(MountSpec { name, flags, ..MountSpec::default() })
}

#[test]
fn an_exit_waits_for_a_slow_bucket() {
    fuse::require_fuse();
    let world = World::start(SMALL_BLOCKS);
    let (slow, other) = (mount(&world, "slow", &["--upload-limit", "128KiB/s"]), mount(&world, "other", &[]));
    assert!(write_and_end(&slow, "_exit(0)").success());
    assert_eq!(fs::read(other.join("out")).unwrap().len(), BYTES);
    [slow, other].into_iter().for_each(Mount::unmount);
}

#[test]
fn the_data_of_a_killed_program_is_on_disk_when_it_is_gone() {
    fuse::require_fuse();
    let world = World::start(SMALL_BLOCKS);
    let mut dies = mount(&world, "dies", &[]);
    world.kill_bucket(PRIMARY);
    assert!(!write_and_end(&dies, "kill(os.getpid(), 15)").success());
    dies.kill();
    drop(dies);
    world.start_bucket(PRIMARY);
    let next = mount(&world, "dies", &[]);
    wait_for("the staged data", SOON, || fs::read(next.join("out")).ok().filter(|found| *found == [b'x'; BYTES]));
    next.unmount();
}
