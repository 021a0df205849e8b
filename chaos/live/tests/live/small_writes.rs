//! Files that are written in many small pieces. They end with few objects, and read right meanwhile.

use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{Mount, MountSpec, Random, World, WorldOptions, fuse, wait_for};
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

/// Deletions wait for a session lease.
fn start() -> World {
    World::start_with(WorldOptions { nodes: 1, block_size: "64KiB" }, "[clients]\nsession_lease = \"2s\"\n")
}

fn mirror(world: &World) -> Mount {
    world.mount(MountSpec { name: "mirror", region: Some(MIRROR), flags: &["--read-only"], ..MountSpec::default() })
}

/// Waits until both buckets have at most so many blocks.
fn wait_for_few(world: &World, most: usize) {
    wait_for("the small objects to go", 4 * SOON, || {
        [PRIMARY, MIRROR].iter().all(|region| world.blocks(region).len() <= most).then_some(())
    });
}

#[test]
fn a_log_flushed_line_by_line_has_few_objects() {
    fuse::require_fuse();
    let world = start();
    let mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    let mut log = File::options().create(true).append(true).open(mount.join("log")).unwrap();
    let mut text = String::new();
    for n in 0..400 {
        let line = format!("{n:06} a program wants this line to survive a crash\n");
        log.write_all(line.as_bytes()).unwrap();
        log.sync_data().unwrap();
        text += &line;
    }
    assert!(fs::read_to_string(mount.join("log")).unwrap() == text);
    drop(log);
    // Each is longer than all that follow it, so 400 lines are in 9 objects at most.
    wait_for_few(&world, 9);
    world.wait_recoverable();
    assert!(fs::read_to_string(mirror(&world).join("log")).unwrap() == text);
}

#[test]
fn small_writes_all_over_a_file_are_merged_while_it_is_open() {
    fuse::require_fuse();
    let world = start();
    let mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    let mut random = Random::new(3);
    let mut content = random.bytes(1 << 20);
    fs::write(mount.join("data"), &content).unwrap();
    let file = File::options().read(true).write(true).open(mount.join("data")).unwrap();
    // The client takes 256 ids for written data at a time. Merges go on after that.
    for _ in 0..600 {
        let (at, piece) = (random.below((1 << 20) - 100) as usize, random.bytes(100));
        file.write_all_at(&piece, at as u64).unwrap();
        file.sync_data().unwrap();
        content[at..at + 100].copy_from_slice(&piece);
    }
    // The file has 16 blocks, as much may lie over them, and fewer than 32 small extents are left alone.
    wait_for_few(&world, 16 + 16 + 32);
    let mut found = vec![0; content.len()];
    file.read_exact_at(&mut found, 0).unwrap();
    assert!(found == content);
    world.wait_recoverable();
    assert!(fs::read(mirror(&world).join("data")).unwrap() == content);
}
