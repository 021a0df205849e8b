//! A line between the regions that is slow, cut or works one way only, and a bucket that is slow, silent or answers errors.

use crate::locks::{fails, run};
use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{Line, LineSpec, Mount, MountSpec, Random, Shell, World, WorldOptions, fuse, process, wait_for};
use std::fs;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const OPTIONS: WorldOptions = WorldOptions { nodes: 1, block_size: "1MiB" };
/// The bucket that a mount in the primary's region copies to.
const TARGET: &str = "bucket-eu-west";

fn line(mib_per_second: u64, delay_ms: u64) -> LineSpec {
    LineSpec { bytes_per_second: Some(mib_per_second << 20), delay: Duration::from_millis(delay_ms) }
}

fn mount(world: &World) -> Mount {
    world.mount(MountSpec { name: "a", ..MountSpec::default() })
}

/// Waits until the mirror has everything, and compares the buckets.
fn assert_all_arrives(world: &World) {
    world.wait_recoverable();
    let names = |region| world.blocks(region).into_keys().collect::<Vec<_>>();
    assert_eq!(names(PRIMARY), names(MIRROR));
}

/// Waits until the mirror has all changes up to now.
fn wait_followed(world: &World) {
    let committed = world.lag_of(MIRROR)["committed"].as_u64().expect("the primary knows its index");
    wait_for("the mirror to follow", 2 * SOON, || (world.lag_of(MIRROR)["mirror_applied"].as_u64()? >= committed).then_some(()));
}

#[test]
fn over_a_slow_line_data_crosses_once_and_does_not_hold_up_the_changelog() {
    fuse::require_fuse();
    let world = World::start_apart(OPTIONS, line(1, 80));
    let mount = mount(&world);
    let meter = world.line().meter(TARGET);
    let data = Random::new(1).bytes(8 << 20);
    fs::write(mount.join("data"), &data).unwrap();
    let mut followed = 0;
    loop {
        fs::File::create_new(mount.join(format!("new-{followed}"))).unwrap();
        wait_followed(&world);
        if meter.bytes() >= data.len() as u64 {
            break;
        }
        followed += 1;
    }
    assert!(followed > 0, "the mirror got the first change after all data");
    assert_all_arrives(&world);
    meter.assert_sent_once(data.len() as u64);
    interrupt_and_repeat_heal(&world);
}

/// Removes two blocks from the mirror's bucket, and interrupts `heal` while they cross the line.
fn interrupt_and_repeat_heal(world: &World) {
    let lost: Vec<_> = world.blocks(MIRROR).into_values().take(2).collect();
    lost.iter().for_each(|path| fs::remove_file(path).unwrap());
    let meter = world.line().meter(TARGET);
    let mut heal = world.command(&["heal", "demo"]).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    wait_for("the repair to begin", SOON, || (meter.bytes() > 128 << 10).then_some(()));
    process::signal(heal.id(), libc::SIGINT);
    wait_for("`heal` to end", SOON, || heal.try_wait().unwrap());
    world.cli(&["heal", "demo"]).done();
    assert!(lost.iter().all(|path| path.exists()), "`heal` ends when the blocks are back");
}

#[test]
fn the_copies_of_ten_mounts_leave_the_changelog_a_part_of_a_thin_line() {
    fuse::require_fuse();
    let world = World::start_apart(WorldOptions { block_size: "4MiB", ..OPTIONS }, line(100, 80));
    let names: Vec<String> = (0..10).map(|number| format!("mount-{number}")).collect();
    let mounts: Vec<Mount> = names.iter().map(|name| world.mount(MountSpec { name, ..MountSpec::default() })).collect();
    world.line().set(LineSpec { bytes_per_second: Some(64 << 10), delay: Duration::from_millis(80) });
    let meter = world.line().meter(TARGET);
    for (mount, name) in mounts.iter().zip(&names) {
        fs::write(mount.join(name), Random::new(5).bytes(4 << 20)).unwrap();
    }
    // Ten minutes of copies.
    wait_for("the copies to begin", 2 * SOON, || (meter.bytes() > 128 << 10).then_some(()));
    for number in 0..3 {
        fs::File::create_new(mounts[0].join(format!("new-{number}"))).unwrap();
        wait_followed(&world);
    }
    assert!(meter.bytes() < 40 << 20, "it followed after all copies");
}

/// Breaks the line while data crosses, and mends it when an operator can see that the mirror is silent.
fn break_and_mend(world: &World, mount: &Mount, name: &str, cut: impl FnOnce(&Line)) {
    let meter = world.line().meter(TARGET);
    fs::write(mount.join(name), Random::new(2).bytes(4 << 20)).unwrap();
    wait_for("some of it to cross", SOON, || (meter.bytes() > 1 << 20).then_some(()));
    cut(world.line());
    fs::write(mount.join(format!("{name}-meanwhile")), "the primary needs no mirror").unwrap();
    wait_for("the silence to be noticed", SOON, || (world.lag_of(MIRROR)["at_least"] == true).then_some(()));
    world.line().mend();
    assert_all_arrives(world);
}

#[test]
fn after_a_line_was_cut_or_worked_one_way_only_everything_arrives() {
    fuse::require_fuse();
    let world = World::start_apart(OPTIONS, line(2, 20));
    let mount = mount(&world);
    break_and_mend(&world, &mount, "cut", Line::cut);
    break_and_mend(&world, &mount, "one-way", |line| line.cut_from(MIRROR));
}

#[test]
fn after_a_bucket_asked_to_slow_down_it_gets_everything() {
    fuse::require_fuse();
    let world = World::start_with_bucket_proxies(OPTIONS);
    let mount = mount(&world);
    world.bucket_answers(MIRROR, Some(503));
    fs::write(mount.join("data"), Random::new(3).bytes(4 << 20)).unwrap();
    wait_for("refused copies", SOON, || (world.bucket_refused(MIRROR) >= 4).then_some(()));
    assert!(world.blocks(MIRROR).is_empty());
    world.bucket_answers(MIRROR, None);
    assert_all_arrives(&world);
}

extern "C" fn noted(_: libc::c_int) {}

/// A program whose timer goes off all the time, as `git` has one to show its progress, is told of no error because a call takes long.
#[test]
fn over_a_slow_line_handled_signals_end_no_call_and_locks_and_attributes_hold() {
    fuse::require_fuse();
    let world = World::start_apart(OPTIONS, line(20, 80));
    let mount = world.mount(MountSpec { name: "flip", region: Some(MIRROR), flags: &["--flip"], ..MountSpec::default() });
    let handler = noted as extern "C" fn(libc::c_int);
    // SAFETY: the handler does nothing, and no other test uses this signal.
    let before = unsafe { libc::signal(libc::SIGALRM, handler as libc::sighandler_t) };
    assert_ne!(before, libc::SIG_ERR);
    // SAFETY: asks for the id of the calling thread.
    let creator = unsafe { libc::pthread_self() };
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                // SAFETY: the thread lives until the scope has ended.
                unsafe { libc::pthread_kill(creator, libc::SIGALRM) };
                std::thread::sleep(Duration::from_millis(20));
            }
        });
        // The standard library repeats an interrupted call, which then finds the file that the first one has made.
        let make = |name: u32| {
            let file = fs::File::create_new(mount.join(name.to_string()))?;
            file.try_lock()?;
            // SAFETY: the descriptor is open, and the call reads only the name and one byte of the value.
            if unsafe { libc::fsetxattr(file.as_raw_fd(), c"user.a".as_ptr(), c"1".as_ptr().cast(), 1, libc::XATTR_CREATE) } != 0
            {
                return Err(std::io::Error::last_os_error());
            }
            file.write_at(b"data", 0)?;
            file.unlock()
        };
        let made: Vec<_> = (0..3).map(make).collect();
        is_done.store(true, Ordering::Relaxed);
        assert!(made.iter().all(Result::is_ok), "{made:?}");
    });
    a_lock_outlasts_a_short_cut(&world, &mount);
}

fn a_lock_outlasts_a_short_cut(world: &World, far: &Mount) {
    let near = mount(world);
    let (mut holder, mut waiter) = (Shell::start(far.path()), Shell::start(near.path()));
    run(&mut holder, "exec 3>> 0; flock 3; setfattr -n user.a -v 2 0");
    run(&mut waiter, "exec 3< 0; (flock 3; cat <&3 > seen) &");
    world.line().cut();
    assert!(fails(&mut waiter, "flock -w 1 0 true"));
    world.line().mend();
    run(&mut holder, "echo ' and more' >&3; flock -u 3");
    assert_eq!(run(&mut waiter, "wait; cat seen; getfattr --only-values -n user.a 0"), "data and more\n2");
}

#[test]
fn a_mount_writes_and_reads_through_a_bucket_that_is_far_and_slow_and_then_silent() {
    fuse::require_fuse();
    let world = World::start_with_bucket_proxies(OPTIONS);
    let bucket = world.bucket_line(PRIMARY);
    bucket.set(line(1, 80));
    let data = Random::new(5).bytes(1 << 20);
    let writer = mount(&world);
    let meter = bucket.meter("bucket");
    fs::write(writer.join("slow"), &data).unwrap();
    meter.assert_sent_once(data.len() as u64);
    // The cache of another mount is empty.
    let reader = world.mount(MountSpec { name: "b", ..MountSpec::default() });
    assert!(fs::read(reader.join("slow")).unwrap() == data);
    assert!(bucket.carried_from("clients") > data.len() as u64 && bucket.carried_from("bucket") > data.len() as u64);
    bucket.cut();
    std::thread::scope(|scope| {
        let patient = scope.spawn(|| fs::write(writer.join("silent"), &data));
        wait_for("the data to be listed as waiting", SOON, || (!world.status()["staged"].as_array()?.is_empty()).then_some(()));
        assert!(!patient.is_finished());
        bucket.mend();
        patient.join().unwrap().unwrap();
    });
    assert!(fs::read(reader.join("silent")).unwrap() == data);
}

#[test]
fn a_random_read_fetches_a_part_of_a_block_over_the_line() {
    fuse::require_fuse();
    const BLOCK: u64 = 4 << 20;
    let world = World::start_apart(WorldOptions { block_size: "4MiB", ..OPTIONS }, line(20, 20));
    world.cli(&["replication", "pause", "demo", "--for", "1h", "--reason", "test"]).done();
    let data = Random::new(4).bytes(8 * BLOCK as usize);
    fs::write(mount(&world).join("data"), &data).unwrap();
    let mirror = world.mount(MountSpec { name: "b", region: Some(MIRROR), flags: &["--read-only"], ..MountSpec::default() });
    let path = mirror.join("data");
    wait_for("the mount to show it", SOON, || (fs::metadata(&path).ok()?.len() == data.len() as u64).then_some(()));
    let before = world.line().carried_from(PRIMARY);
    let check = |file: &fs::File, at: u64| {
        // Programs that read past the kernel's cache need memory that is aligned.
        let mut memory = vec![0; 8192];
        let start = memory.as_ptr().align_offset(4096);
        let read = &mut memory[start..start + 4096];
        file.read_exact_at(read, at).unwrap();
        assert!(*read == data[at as usize..at as usize + 4096], "the read at {at}");
    };
    let file = fs::File::open(&path).unwrap();
    (1..8).for_each(|block| check(&file, block * BLOCK + block * 40_960));
    let carried = world.line().carried_from(PRIMARY) - before;
    assert!(carried < BLOCK, "{carried} bytes crossed for seven reads of 4 KiB");
    assert!(fs::read(&path).unwrap() == data);
    // Now the blocks are in memory or in the cache on disk.
    let direct = fs::File::options().read(true).custom_flags(libc::O_DIRECT).open(&path).unwrap();
    (0..2000).for_each(|number| check(&direct, number * 7919 * 4096 % (8 * BLOCK)));
}
