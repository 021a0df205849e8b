//! The behaviour of the file system through real mounts.

use crate::leases::wait_for_leases;
use crate::local::positions_lead_behind_their_names;
use farshore_live::world::PRIMARY;
use farshore_live::{Caller, Mount, MountSpec, World, WorldOptions, differential, fuse};
use farshore_types::{NewNode, Op};
use std::ffi::CString;
use std::fs::{self, File, OpenOptions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

/// The default seed. `FARSHORE_SEED` selects another one.
const SEED: u64 = 20_261_120;
const OPERATIONS: usize = 2000;
const ENTRIES: usize = 100_000;
/// Entries that are created by one message.
const AT_ONCE: usize = 500;

fn small() -> World {
    World::start(WorldOptions { nodes: 1, block_size: "64KiB" })
}

fn mount(world: &World, name: &str) -> Mount {
    world.mount(MountSpec { name, ..MountSpec::default() })
}

fn c_path(path: &Path) -> CString {
    CString::new(path.as_os_str().as_bytes()).unwrap()
}

fn answers_as_a_local_directory(flags: &[&str]) {
    fuse::require_fuse();
    let world = small();
    let mount = world.mount(MountSpec { name: "a", flags, ..MountSpec::default() });
    let seed = std::env::var("FARSHORE_SEED").map_or(SEED, |seed| seed.parse().expect("FARSHORE_SEED is a number"));
    if !flags.is_empty() {
        wait_for_leases(&mount, &world.mount(MountSpec { name: "b", ..MountSpec::default() }));
    }
    let tested = mount.join("tested");
    fs::create_dir(&tested).unwrap();
    let local = world.scratch("local");
    differential::run(&tested, &local, seed, OPERATIONS)
        .unwrap_or_else(|what| panic!("{what}; run it again with FARSHORE_SEED={seed}"));
    mount.unmount();
}

#[test]
fn random_operations_answer_as_on_a_local_directory() {
    answers_as_a_local_directory(&[]);
}

#[test]
fn random_operations_answer_so_also_where_files_are_made_at_their_close() {
    answers_as_a_local_directory(&["--durable", "close"]);
}

#[test]
fn a_sparse_file_reads_as_zeros_where_nothing_was_written() {
    fuse::require_fuse();
    let world = small();
    let mount = mount(&world, "a");
    let path = mount.join("sparse");
    let file = OpenOptions::new().read(true).write(true).create_new(true).open(&path).unwrap();
    // The write crosses the end of the first 64 MiB chunk.
    const FAR: u64 = (64 << 20) - 3;
    file.write_all_at(b"border", FAR).unwrap();
    file.write_all_at(b"start", 0).unwrap();
    assert_eq!(file.metadata().unwrap().len(), FAR + 6);
    file.sync_all().unwrap();
    drop(file);
    let mut file = File::open(&path).unwrap();
    let mut found = [1u8; 16];
    file.read_exact(&mut found).unwrap();
    assert_eq!(&found, b"start\0\0\0\0\0\0\0\0\0\0\0");
    file.seek(SeekFrom::Start(FAR - 4)).unwrap();
    let mut tail = Vec::new();
    file.read_to_end(&mut tail).unwrap();
    assert_eq!(tail, b"\0\0\0\0border");
    let file = OpenOptions::new().write(true).open(&path).unwrap();
    file.set_len(3).unwrap();
    file.set_len(8).unwrap();
    assert_eq!(fs::read(&path).unwrap(), b"sta\0\0\0\0\0");
    // If the mount refused this, the C library would write a byte into every 4 KiB.
    let before = world.blocks("us-east").len();
    // SAFETY: the descriptor is open, and the call takes no memory.
    assert_eq!(unsafe { libc::posix_fallocate(file.as_raw_fd(), 0, 64 << 20) }, 0);
    file.sync_all().unwrap();
    assert_eq!(file.metadata().unwrap().len(), 64 << 20);
    assert!(world.blocks("us-east").len() <= before, "nothing was written");
}

#[test]
fn appends_of_two_mounts_follow_each_other_from_close_to_open() {
    fuse::require_fuse();
    let world = small();
    let (left, right) = (mount(&world, "a"), mount(&world, "b"));
    let append = |mount: &Mount, text: &str| {
        let mut file = OpenOptions::new().append(true).create(true).open(mount.join("log")).unwrap();
        file.write_all(text.as_bytes()).unwrap();
    };
    let mut expected = String::new();
    for round in 0..20 {
        for (mount, name) in [(&left, "left"), (&right, "right")] {
            let line = format!("{name} {round}\n");
            append(mount, &line);
            expected.push_str(&line);
        }
    }
    assert_eq!(fs::read_to_string(left.join("log")).unwrap(), expected);
    assert_eq!(fs::read_to_string(right.join("log")).unwrap(), expected);
}

#[test]
fn what_one_mount_closed_another_sees_when_it_opens() {
    fuse::require_fuse();
    let world = small();
    let (left, right) = (mount(&world, "a"), mount(&world, "b"));
    fs::write(left.join("file"), "0").unwrap();
    for round in 0..30usize {
        // The contents grow and shrink in turn, and every other round creates a new inode.
        let content = format!("round {round} {}", "x".repeat(round * 7919 % 5000));
        if round % 2 == 0 {
            fs::write(left.join("file"), &content).unwrap();
        } else {
            fs::write(left.join("new"), &content).unwrap();
            fs::rename(left.join("new"), left.join("file")).unwrap();
        }
        assert_eq!(fs::read_to_string(right.join("file")).unwrap(), content, "round {round}");
    }
    // The replaced file is still open there, and can be opened again, but not by its name.
    for round in 0..200 {
        let (held, old) = (File::open(right.join("file")).unwrap(), fs::read_to_string(right.join("file")).unwrap());
        fs::write(left.join("new"), round.to_string()).unwrap();
        fs::rename(left.join("new"), left.join("file")).unwrap();
        assert_eq!(fs::read_to_string(right.join("file")).unwrap(), round.to_string());
        assert_eq!(fs::read_to_string(format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&held))).unwrap(), old);
    }
    fs::remove_file(left.join("file")).unwrap();
    let gone = farshore_live::wait_for("the name to be gone", Duration::from_secs(10), || File::open(right.join("file")).err());
    assert_eq!(gone.kind(), std::io::ErrorKind::NotFound);
}

#[test]
fn a_removed_file_lives_until_it_is_closed() {
    fuse::require_fuse();
    let world = small();
    let (left, right) = (mount(&world, "a"), mount(&world, "b"));
    let content = vec![7u8; 200_000];
    fs::write(left.join("file"), &content).unwrap();
    let mut held = OpenOptions::new().read(true).write(true).open(left.join("file")).unwrap();
    fs::remove_file(left.join("file")).unwrap();
    let mut far = File::open(left.join("file")).map(drop).unwrap_err();
    assert_eq!(far.kind(), std::io::ErrorKind::NotFound);
    assert_eq!(held.metadata().unwrap().nlink(), 0);
    held.write_all_at(b"still", 199_998).unwrap();
    let mut found = Vec::new();
    held.read_to_end(&mut found).unwrap();
    assert_eq!(found.len(), 200_003);
    assert_eq!(&found[199_998..], b"still");
    // The same holds if another client removes the file.
    fs::write(left.join("other"), &content).unwrap();
    let held = File::open(left.join("other")).unwrap();
    fs::remove_file(right.join("other")).unwrap();
    let mut found = vec![0; content.len()];
    held.read_exact_at(&mut found, 0).unwrap();
    assert_eq!(found, content);
    far = farshore_live::wait_for("the name to be gone", Duration::from_secs(10), || File::open(left.join("other")).err());
    assert_eq!(far.kind(), std::io::ErrorKind::NotFound);
}

#[test]
fn times_are_set_to_the_nanosecond_also_before_1970_and_can_be_left_alone() {
    fuse::require_fuse();
    let world = small();
    let mount = mount(&world, "a");
    let path = mount.join("file");
    let file = File::create(&path).unwrap();
    let early = UNIX_EPOCH - Duration::new(1, 250_000_000);
    let late = UNIX_EPOCH + Duration::new(4_000_000_000, 123_456_789);
    file.set_times(fs::FileTimes::new().set_accessed(early).set_modified(late)).unwrap();
    let found = fs::metadata(&path).unwrap();
    assert_eq!((found.accessed().unwrap(), found.modified().unwrap()), (early, late));
    let name = c_path(&path);
    let omit = libc::timespec { tv_sec: 0, tv_nsec: libc::UTIME_OMIT };
    let now = libc::timespec { tv_sec: 0, tv_nsec: libc::UTIME_NOW };
    let times = [omit, now];
    // SAFETY: the string and the two times live until the call returns.
    assert_eq!(unsafe { libc::utimensat(libc::AT_FDCWD, name.as_ptr(), times.as_ptr(), 0) }, 0);
    let found = fs::metadata(&path).unwrap();
    assert_eq!(found.accessed().unwrap(), early, "UTIME_OMIT leaves a time alone");
    assert!(found.modified().unwrap() < late, "UTIME_NOW is the present");
}

#[test]
fn statfs_tells_use_and_room() {
    fuse::require_fuse();
    let world = small();
    let mount = mount(&world, "a");
    let name = c_path(mount.path());
    let statfs = || {
        let mut found = std::mem::MaybeUninit::<libc::statvfs>::uninit();
        // SAFETY: the string and the buffer live until the call returns, which fills the buffer when it succeeds.
        unsafe {
            assert_eq!(libc::statvfs(name.as_ptr(), found.as_mut_ptr()), 0);
            found.assume_init()
        }
    };
    let before = statfs();
    assert!(before.f_bavail > 0 && before.f_ffree > 0 && before.f_namemax == 255);
    fs::write(mount.join("file"), vec![1u8; 3 << 20]).unwrap();
    let after = farshore_live::wait_for("the figures to move", Duration::from_secs(30), || {
        let now = statfs();
        (now.f_blocks > before.f_blocks).then_some(now)
    });
    let used = (after.f_blocks - after.f_bfree) * after.f_frsize;
    assert!(used >= 3 << 20, "{used} bytes used");
}

#[test]
fn a_directory_of_100_000_entries_is_listed_whole_and_once() {
    fuse::require_fuse();
    let world = small();
    let mount = mount(&world, "a");
    let expected: Vec<_> = (0..ENTRIES).map(|at| format!("entry-{at:06}")).collect();
    // The kernel creates names in one directory one at a time. A session without a mount creates many at once.
    world.operate(PRIMARY, &format!("cp -r {} demo:/many", world.scratch("empty").display())).done();
    let mut caller = Caller::open(&world, PRIMARY, [1; 16]);
    let parent = caller.tree().iter().find(|entry| entry.name == b"many").unwrap().attr.ino;
    let make = |name: &String| Op::Make { parent, name: name.clone().into(), node: NewNode::File, mode: 0o644, uid: 0, gid: 0 };
    for (done, names) in (0..).step_by(AT_ONCE).zip(expected.chunks(AT_ONCE)) {
        assert!(caller.ask(done, done + 1, &names.iter().map(make).collect::<Vec<_>>()).iter().all(Result::is_ok));
    }
    let directory = mount.join("many");
    let list = |directory: &Path| {
        let mut names: Vec<_> =
            fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    };
    assert!(list(&directory) == expected, "a client that was there before sees every entry once");
    let other = self::mount(&world, "b");
    assert!(list(&other.join("many")) == expected, "and so does another client");
    positions_lead_behind_their_names(&other.join("many"), ENTRIES);
}
