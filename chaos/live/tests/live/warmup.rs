//! The cache on disk: filled before anybody reads, within its limits, and on disks that fill up or fail.

use farshore_live::{LoopDisk, Mount, MountSpec, World, WorldOptions, fuse, process, require_loop_disks, tree, wait_for};
use serde_json::Value;
use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(90);
const SMALL: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };
const BLOCK: u64 = 64 << 10;
/// Blocks that one client writes to its cache at the same time.
const WRITES_MAX: u64 = 8;

/// Writes the same tree to the volume and to a directory beside it, which is returned.
fn written(world: &World, files: usize) -> std::path::PathBuf {
    let source = world.scratch("source");
    tree::write(&source, files, 300_000, 21);
    let writer = world.mount(MountSpec { name: "writer", ..MountSpec::default() });
    tree::write(&writer.join("tree"), files, 300_000, 21);
    writer.unmount();
    source
}

fn warm_up(world: &World, path: &Path, words: &[&str]) -> Value {
    let all = [&["warmup", "--json", path.to_str().unwrap()], words].concat();
    world.cli(&all).done().json()
}

/// Bytes of the tree, and those of them that are in the mount's cache.
fn cached(world: &World, mount: &Mount) -> (u64, u64) {
    let checked = warm_up(world, &mount.join("tree"), &["--check"]);
    (checked["bytes"].as_u64().unwrap(), checked["cached_bytes"].as_u64().unwrap())
}

fn kill_buckets(world: &World) {
    world.kill_bucket("us-east");
    world.kill_bucket("eu-west");
}

#[test]
fn after_a_warm_up_everything_is_read_while_no_bucket_answers() {
    fuse::require_fuse();
    let world = World::start(SMALL);
    let source = written(&world, 40);
    let mount = world.mount(MountSpec { name: "reader", ..MountSpec::default() });
    let (all, before) = cached(&world, &mount);
    assert!(before < all / 10, "{before} of {all} bytes are cached before anybody has read them");
    let told = world.cli(&["warmup", mount.join("tree").to_str().unwrap()]).done();
    assert!(told.text().contains("40 files") && told.text().contains("fetched"), "{}", told.text());
    assert_eq!(cached(&world, &mount), (all, all));
    warm_up(&world, &mount.join("tree"), &["--evict"]);
    assert_eq!(cached(&world, &mount), (all, before));
    world.cli(&["warmup", "--background", mount.join("tree").to_str().unwrap()]).done();
    wait_for("the work in the background", SOON, || (cached(&world, &mount) == (all, all)).then_some(()));

    // A mount to come finds what was fetched without a mount.
    let later = world.scratch("later");
    world.cli(&["warmup", "demo:/tree", "--cache-dir", later.to_str().unwrap()]).done();
    let flags = ["--read-only", "--cache-dir", later.to_str().unwrap()];
    let second = world.mount(MountSpec { name: "second", flags: &flags, ..MountSpec::default() });
    kill_buckets(&world);
    tree::assert_equal(&source, &mount.join("tree"));
    tree::assert_equal(&source, &second.join("tree"));

    let elsewhere = world.cli(&["warmup", source.to_str().unwrap()]);
    assert_eq!(elsewhere.status.code(), Some(1));
    assert!(elsewhere.stderr.contains("is not in a mount of Farshore"), "{}", elsewhere.stderr);
}

#[test]
fn an_interrupted_warm_up_ends_at_once_and_the_mount_with_it() {
    fuse::require_fuse();
    let world = World::start(SMALL);
    written(&world, 40);
    let mount = world.mount(MountSpec { name: "reader", ..MountSpec::default() });
    // The buckets take requests and answer nothing.
    world.pause("bucket-us-east");
    world.pause("bucket-eu-west");
    let mut command = world.command(&["warmup", mount.join("tree").to_str().unwrap()]);
    let mut warmup = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let fds = format!("/proc/{}/fd", warmup.id());
    wait_for("the mount to be asked", SOON, || {
        let open = fs::read_dir(&fds).ok()?.flatten().filter_map(|fd| fs::read_link(fd.path()).ok());
        open.into_iter().any(|path| path.starts_with(mount.path())).then_some(())
    });
    assert!(process::signal(warmup.id(), libc::SIGINT));
    let status = wait_for("the command to end", SOON, || warmup.try_wait().unwrap());
    assert_eq!(status.signal(), Some(libc::SIGINT));
    world.resume("bucket-us-east");
    world.resume("bucket-eu-west");
    // Nothing of the command keeps the mount busy.
    mount.unmount();
}

/// Bytes of all files below a directory.
fn size_of(directory: &Path) -> u64 {
    // Files may go at any moment.
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .map(|entry| if entry.path().is_dir() { size_of(&entry.path()) } else { entry.metadata().map_or(0, |m| m.len()) })
        .sum()
}

/// Total and free bytes of the file system that a directory is on.
fn space_of(directory: &Path) -> (u64, u64) {
    let path = std::ffi::CString::new(directory.to_str().unwrap()).unwrap();
    // SAFETY: all zeros is a valid value of this structure of integers, and both pointers live until the call returns.
    let disk = unsafe {
        let mut disk: libc::statvfs = std::mem::zeroed();
        assert_eq!(libc::statvfs(path.as_ptr(), &mut disk), 0);
        disk
    };
    (disk.f_blocks * disk.f_frsize, disk.f_bavail * disk.f_frsize)
}

#[test]
fn two_mounts_keep_the_limits_of_the_cache_directory_that_they_share() {
    fuse::require_fuse();
    require_loop_disks();
    let world = World::start(SMALL);
    let source = written(&world, 400);
    let all = size_of(&source);
    let directory = world.scratch("shared");
    let _disk = LoopDisk::new(&world.scratch("disks").join("image"), 32, &directory);
    assert!(all > 48 << 20, "{all} bytes are more than the disk has");
    let shared = directory.to_str().unwrap();
    let mount = |name, more: &[&str]| {
        let flags = [&["--read-only", "--cache-dir", shared], more].concat();
        world.mount(MountSpec { name, flags: &flags, ..MountSpec::default() })
    };
    // Each client may be writing some blocks more.
    let writing = 2 * WRITES_MAX * (BLOCK + 4096);
    let read_by = |mounts: [&Mount; 2], holds: &(dyn Fn() + Sync)| {
        std::thread::scope(|threads| {
            let readers = mounts.map(|mount| threads.spawn(|| tree::assert_equal(&source, &mount.join("tree"))));
            while !readers.iter().all(|reader| reader.is_finished()) {
                holds();
                std::thread::sleep(Duration::from_millis(100));
            }
        });
    };
    let (one, two) = (mount("one", &[]), mount("two", &[]));
    read_by([&one, &two], &|| {
        let (total, free) = space_of(&directory);
        assert!(free + writing >= total / 10, "{free} of {total} bytes are free");
    });
    assert!(size_of(&directory) > 8 << 20, "the disk is used");
    one.unmount();
    two.unmount();
    let limit = 6 << 20;
    let (one, two) = (mount("three", &["--cache-size", "6MiB"]), mount("four", &["--cache-size", "6MiB"]));
    wait_for("the smaller limit to be kept", SOON, || (size_of(&directory) <= limit + writing).then_some(()));
    read_by([&one, &two], &|| {
        let size = size_of(&directory);
        assert!(size <= limit + writing, "{size} bytes are cached");
    });
}

/// Returns the problems that `status` reports on the machines of clients.
fn troubles(world: &World) -> Vec<String> {
    let status = world.status();
    let sessions = status["sessions"].as_array().unwrap();
    sessions.iter().filter_map(|session| Some(session["trouble"].as_str()?.to_owned())).collect()
}

#[test]
fn law_28_a_cache_disk_that_fails_is_left_alone_and_reads_go_on() {
    fuse::require_fuse();
    require_loop_disks();
    let world = World::start(SMALL);
    let source = written(&world, 60);
    let (directory, other) = (world.scratch("fails"), world.scratch("works"));
    let disk = LoopDisk::new(&world.scratch("disks").join("image"), 64, &directory);
    let both = format!("{}:{}", directory.display(), other.display());
    let mount = world.mount(MountSpec { name: "reader", flags: &["--cache-dir", &both], ..MountSpec::default() });
    warm_up(&world, &mount.join("tree"), &[]);
    assert!(size_of(&directory) > 1 << 20 && size_of(&other) > 1 << 20, "both have their share");
    // From now on the disk answers everything with an error.
    disk.cut_power();
    tree::assert_equal(&source, &mount.join("tree"));
    let said = wait_for("the failure to show", SOON, || troubles(&world).pop());
    assert!(said.contains(directory.to_str().unwrap()) && said.contains("is left alone"), "{said}");
    assert!(world.client_logs().contains("is left alone"));
    let shown = world.cli(&["status"]);
    assert!(shown.text().contains("is left alone"), "{}", shown.text());
    let warmed = warm_up(&world, &mount.join("tree"), &[]);
    assert_eq!((warmed["failed"].as_u64(), cached(&world, &mount)), (Some(0), (size_of(&source), size_of(&source))));
    // The mount holds nothing on the disk, so that it can be repaired.
    disk.mend();
    wait_for("the disk to be used again", SOON, || troubles(&world).is_empty().then_some(()));
}
