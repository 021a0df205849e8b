//! Mishaps around a mount: it starts too early, its cache is full, files have holes, and others remove what it uses.

use farshore_live::world::PRIMARY;
use farshore_live::{LoopDisk, MountSpec, World, WorldOptions, fuse, process, require_loop_disks, topology, wait_for};
use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const SMALL: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };
/// The message that a mount logs while its bucket does not answer.
const WAITS: &str = "waiting for the first bucket";

/// Waits until the data of a mount is on its disk and listed.
fn wait_staged(world: &World) {
    wait_for("the data to be staged", SOON, || {
        let status = world.status();
        status["staged"].as_array()?.iter().any(|of| of["directory"].as_str().is_some_and(|path| !path.is_empty())).then_some(())
    });
}

fn wait_nothing_staged(world: &World) {
    wait_for("no data to be listed as waiting", SOON, || world.status()["staged"].as_array()?.is_empty().then_some(()));
}

#[test]
fn a_mount_that_starts_before_its_bucket_waits_for_it_and_can_be_stopped() {
    fuse::require_fuse();
    let world = World::start(SMALL);
    world.kill_bucket(PRIMARY);
    let (point, log) = (world.scratch("stopped"), world.scratch("logs").join("stopped.log"));
    let said = File::create(&log).unwrap();
    let mut mount = world.command(&["mount", "demo"]);
    mount.arg(&point).stdin(Stdio::null()).stdout(said.try_clone().unwrap()).stderr(said);
    let mut stopped = mount.spawn().unwrap();
    wait_for("the mount to wait", SOON, || fs::read_to_string(&log).unwrap().contains(WAITS).then_some(()));
    assert!(process::signal(stopped.id(), libc::SIGTERM));
    let status = wait_for("the mount to end", SOON, || stopped.try_wait().unwrap());
    assert!(!status.success() && fuse::mounted_on(&point).is_none(), "{status}");
    fs::remove_file(&log).unwrap();
    std::thread::scope(|scope| {
        let patient = scope.spawn(|| world.mount(MountSpec { name: "patient", ..MountSpec::default() }));
        wait_for("the next mount to wait", SOON, || world.client_logs().contains(WAITS).then_some(()));
        world.start_bucket(PRIMARY);
        let mount = patient.join().unwrap();
        fs::write(mount.join("a"), "a").unwrap();
        mount.unmount();
    });
}

#[test]
fn a_hole_in_a_file_takes_no_room_on_its_way_into_the_volume_and_back() {
    let world = World::start(SMALL);
    let (from, to) = (world.scratch("files").join("from"), world.scratch("files").join("to"));
    let length = 256 << 20;
    let mut file = File::create(&from).unwrap();
    file.set_len(length).unwrap();
    file.seek(SeekFrom::Start(length / 2)).unwrap();
    file.write_all(b"middle").unwrap();
    world.cli(&["cp", from.to_str().unwrap(), "demo:/sparse"]).done();
    let blocks = world.blocks(PRIMARY).len();
    assert!(blocks < 100, "{blocks} blocks for 6 bytes");
    world.cli(&["cp", "demo:/sparse", to.to_str().unwrap()]).done();
    let about = fs::metadata(&to).unwrap();
    assert!(about.len() == length && about.blocks() * 512 < length / 8, "{about:?}");
    let (mut back, mut middle) = (File::open(&to).unwrap(), [0; 6]);
    back.seek(SeekFrom::Start(length / 2)).unwrap();
    back.read_exact(&mut middle).unwrap();
    assert_eq!(&middle, b"middle");
}

/// Copies a file into a mount whose bucket is dead, kills the mount when the data is staged, and starts the bucket.
fn killed_in_a_bad_hour(world: &World, flags: &[&str], meanwhile: impl FnOnce(&Path)) -> Vec<u8> {
    let source = world.scratch("source").join("data");
    let data: Vec<u8> = (0..3_000_000u32).map(|n| (n % 251) as u8).collect();
    fs::write(&source, &data).unwrap();
    let flags = [&["--no-bgjob", "--cache-writes"], flags].concat();
    let mut mount = world.mount(MountSpec { name: "dies", flags: &flags, ..MountSpec::default() });
    for name in 0..12 {
        fs::copy(&source, mount.join(name.to_string())).unwrap();
    }
    world.kill_bucket(PRIMARY);
    let mut writer = Command::new("cp").arg(&source).arg(mount.join("last")).spawn().unwrap();
    wait_staged(world);
    meanwhile(mount.path());
    mount.kill();
    assert!(!writer.wait().unwrap().success(), "the waiting writer gets an error");
    drop(mount);
    world.start_bucket(PRIMARY);
    data
}

#[test]
fn a_cache_that_has_filled_its_disk_makes_room_for_data_that_waits() {
    fuse::require_fuse();
    require_loop_disks();
    let world = World::start(SMALL);
    let disk = LoopDisk::new(&world.scratch("disk").join("image"), 32, &world.scratch("cache-dies"));
    let data = killed_in_a_bad_hour(&world, &[], |_| {});
    let next = world.mount(MountSpec { name: "dies", flags: &["--no-bgjob"], ..MountSpec::default() });
    wait_nothing_staged(&world);
    assert!(fs::read(next.join("last")).unwrap() == data);
    next.unmount();
    drop(disk);
}

#[test]
fn staged_data_that_a_quota_refuses_stays_until_there_is_room() {
    fuse::require_fuse();
    let world = World::start(SMALL);
    let data = killed_in_a_bad_hour(&world, &[], |_| {});
    let upload = format!("staged upload demo --cache-dir {}", world.scratch("cache-dies").display());
    world.operate(PRIMARY, "quota set demo --uid 0 --capacity 1MiB").done();
    let refused = world.operate(PRIMARY, &upload);
    assert!(!refused.status.success() && refused.stderr.contains("quota"), "{}", refused.stderr);
    world.operate(PRIMARY, "quota delete demo --uid 0").done();
    world.operate(PRIMARY, &upload).done();
    assert!(world.operate(PRIMARY, "cat demo:/last").done().stdout == data);
}

/// Uploads what a killed mount has staged for a file that `remove` takes away, and expects a copy in the file's directory.
fn expect_a_copy_after(world: &World, (directory, flags): (&str, &[&str]), remove: impl FnOnce()) {
    fuse::require_fuse();
    let data = killed_in_a_bad_hour(world, flags, |_| {});
    remove();
    let run = |line: &str| world.operate(PRIMARY, line).done();
    run(&format!("staged upload demo --cache-dir {} {}", world.scratch("cache-dies").display(), flags.join(" ")));
    let names = run(&format!("ls demo:{directory}")).text();
    let copy = names.split_whitespace().find(|name| name.starts_with("last.conflict-")).expect(&names);
    assert!(run(&format!("cat demo:{directory}{copy}")).stdout == data);
}

#[test]
fn staged_data_of_a_file_in_the_trash_becomes_a_copy_where_the_file_was() {
    let world = World::start_from(|| topology::with_trash(SMALL));
    expect_a_copy_after(&world, ("/", &[]), || drop(world.operate(PRIMARY, "rm demo:/last").done()));
}

#[test]
fn a_confined_client_copies_the_staged_data_of_a_file_that_it_can_no_longer_see() {
    let world = World::start(SMALL);
    world.operate(PRIMARY, &format!("cp -r {} demo:/team", world.scratch("empty").display())).done();
    world.operate(PRIMARY, "token create demo --read-write --subdir /team --out team.token").done();
    expect_a_copy_after(&world, ("/team/", &["--token", "team.token"]), || {
        let all = world.mount(MountSpec { name: "all", ..MountSpec::default() });
        fs::rename(all.join("team/last"), all.join("outside")).unwrap();
    });
}

#[test]
fn a_file_that_was_removed_in_a_bad_hour_does_not_come_back_after_a_crash() {
    fuse::require_fuse();
    let world = World::start(SMALL);
    killed_in_a_bad_hour(&world, &[], |mount| {
        fs::remove_file(mount.join("last")).unwrap();
        wait_nothing_staged(&world);
    });
    let next = world.mount(MountSpec { name: "dies", flags: &["--no-bgjob"], ..MountSpec::default() });
    wait_nothing_staged(&world);
    let mut names: Vec<_> = fs::read_dir(next.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    names.sort();
    let mut expected: Vec<_> = (0..12).map(|name| std::ffi::OsString::from(name.to_string())).collect();
    expected.sort();
    assert_eq!(names, expected);
    next.unmount();
}

#[test]
fn names_in_a_directory_that_another_mount_has_removed_are_not_found() {
    fuse::require_fuse();
    let world = World::start(SMALL);
    let mount = |name| world.mount(MountSpec { name, ..MountSpec::default() });
    let (one, other) = (mount("one"), mount("other"));
    let inodes = || {
        let said = Command::new("stat").args(["-f", "-c", "%c"]).arg(one.path()).output().unwrap();
        String::from_utf8(said.stdout).unwrap()
    };
    let before = inodes();
    fs::create_dir(one.join("dir")).unwrap();
    fs::write(one.join("dir/file"), "").unwrap();
    let held = File::open(other.join("dir")).unwrap();
    assert!(held.metadata().unwrap().nlink() > 0 && inodes() != before);
    fs::remove_dir_all(one.join("dir")).unwrap();
    wait_for("the cluster to forget the directory", SOON, || (inodes() == before).then_some(()));
    // The kernel may know its attributes for a second.
    wait_for("its last name to be gone", SOON, || (held.metadata().unwrap().nlink() == 0).then_some(()));
    let inside = format!("/proc/self/fd/{}/file", held.as_raw_fd());
    assert_eq!(fs::remove_file(inside).unwrap_err().raw_os_error(), Some(libc::ENOENT), "`rm -r` takes it for done");
}

#[test]
fn a_directory_keeps_its_path_when_another_mount_renames_it_there_and_back() {
    fuse::require_fuse();
    let world = World::start(SMALL);
    let mount = |name| world.mount(MountSpec { name, ..MountSpec::default() });
    let (one, other) = (mount("one"), mount("other"));
    fs::create_dir(one.join("dir")).and_then(|()| fs::write(one.join("marker"), "")).unwrap();
    let [held, marker] = ["dir", "marker"].map(|name| File::open(other.join(name)).unwrap());
    fs::rename(one.join("dir"), one.join("away")).and_then(|()| fs::rename(one.join("away"), one.join("dir"))).unwrap();
    fs::write(one.join("marker"), "x").unwrap();
    wait_for("the other mount to hear of it", farshore_live::world::SOON, || {
        (marker.metadata().unwrap().len() == 1).then_some(())
    });
    // getcwd gives the same path, and fails where this one ends in "(deleted)".
    let path = fs::read_link(format!("/proc/self/fd/{}", held.as_raw_fd())).unwrap();
    let expires_names = fuse::is_linux_from([6, 2]);
    assert!(path == other.join("dir") || (!expires_names && path == other.join("dir (deleted)")), "{path:?}");
}
