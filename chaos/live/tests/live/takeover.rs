//! A new process takes a mount over while programs use it, and no call fails.

use crate::locks::{run, wait_for_waiters};
use crate::space::give_name;
use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{Mount, MountSpec, Shell, World, WorldOptions, fuse, wait_for};
use serde_json::Value;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::os::unix::net::{SocketAddr, UnixStream};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(120);
const ONE_NODE: WorldOptions = WorldOptions { nodes: 1, block_size: "1MiB" };
const PAGE: usize = 4096;
const RECORD: usize = 3001;
/// So many long names take more than one call of getdents(2).
const NAMES: usize = 150;

fn open(path: &Path) -> File {
    File::options().read(true).write(true).create(true).truncate(false).open(path).unwrap()
}

fn content(file: &File) -> String {
    let mut bytes = vec![0; file.metadata().unwrap().len() as usize];
    file.read_exact_at(&mut bytes, 0).unwrap();
    String::from_utf8(bytes).unwrap()
}

/// Expects that a takeover with these options is refused, and that the message has this text.
fn is_refused(world: &World, mount: &Mount, options: &str, text: &str) {
    let cache = world.scratch("cache-refused");
    let ended =
        world.operate(PRIMARY, &format!("mount demo {} --cache-dir {} {options}", mount.path().display(), cache.display()));
    assert!(ended.status.code() == Some(1) && ended.stderr.contains(text), "{options}: {ended:?}");
}

/// Programs that work until they are stopped, and count their rounds.
#[derive(Default)]
struct Load {
    is_stopped: AtomicBool,
    rounds: [AtomicU64; 4],
}

/// Stops the load, also when the scenario fails.
struct Stop<'a>(&'a Load);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.is_stopped.store(true, Ordering::SeqCst);
    }
}

impl Load {
    fn repeat(&self, program: usize, mut round: impl FnMut(u64)) {
        while !self.is_stopped.load(Ordering::SeqCst) {
            round(self.rounds(program));
            self.rounds[program].fetch_add(1, Ordering::SeqCst);
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    fn rounds(&self, program: usize) -> u64 {
        self.rounds[program].load(Ordering::SeqCst)
    }

    fn wait_for_progress(&self) {
        for program in 0..self.rounds.len() {
            let before = self.rounds(program);
            wait_for(&format!("program {program} to go on"), SOON, || (self.rounds(program) > before + 1).then_some(()));
        }
    }

    /// Appends without a sync, and reads each record through another descriptor.
    fn append(&self, path: &Path) {
        let (reader, mut log) = (open(path), File::options().append(true).open(path).unwrap());
        self.repeat(0, |round| {
            let (record, mut read) = ([round as u8; RECORD], [0; RECORD]);
            log.write_all(&record).unwrap();
            reader.read_exact_at(&mut read, round * RECORD as u64).unwrap();
            assert!(read == record, "record {round}");
        });
        log.sync_all().unwrap();
    }

    fn replace(&self, dir: &Path) {
        self.repeat(1, |round| {
            fs::write(dir.join("new"), round.to_string()).unwrap();
            fs::rename(dir.join("new"), dir.join("present")).unwrap();
            assert_eq!(fs::read_to_string(dir.join("present")).unwrap(), round.to_string());
        });
    }

    /// Raises a number in a shared mapping, under an OFD lock.
    fn count(&self, program: usize, path: &Path) {
        let file = open(path);
        let lock = |kind: i32| {
            // SAFETY: all zeros are a valid `flock`, which lives until the call returns.
            let done = unsafe {
                let mut lock = libc::flock { l_type: kind as i16, ..std::mem::zeroed() };
                libc::fcntl(file.as_raw_fd(), libc::F_OFD_SETLKW, &raw mut lock)
            };
            assert_eq!(done, 0, "{}", std::io::Error::last_os_error());
        };
        // SAFETY: the file has one page, and the lock keeps the other program from the number.
        unsafe {
            let access = libc::PROT_READ | libc::PROT_WRITE;
            let page = libc::mmap(std::ptr::null_mut(), PAGE, access, libc::MAP_SHARED, file.as_raw_fd(), 0);
            assert!(page != libc::MAP_FAILED && libc::madvise(page, PAGE, libc::MADV_DONTFORK) == 0);
            self.repeat(program, |_| {
                lock(libc::F_WRLCK);
                page.cast::<u64>().write_volatile(page.cast::<u64>().read_volatile() + 1);
                lock(libc::F_UNLCK);
            });
            libc::munmap(page, PAGE);
        }
    }
}

/// Acts as a new process until the old one has paused and sent its state. Returns the socket and the state.
fn begin_takeover(mount: &Mount) -> (UnixStream, Value) {
    let name = SocketAddr::from_abstract_name(format!("farshore-mount-{}", mount.connection())).unwrap();
    let mut socket = UnixStream::connect_addr(&name).unwrap();
    let mut byte = [0];
    while byte != *b"\n" {
        socket.read_exact(&mut byte).unwrap();
    }
    let receive = |mut socket: &UnixStream| {
        let mut length = [0; 4];
        socket.read_exact(&mut length).unwrap();
        serde_json::from_reader::<_, Value>(socket.take(u32::from_be_bytes(length).into())).unwrap()
    };
    socket.write_all(&[2]).unwrap();
    assert_eq!(receive(&socket), 1, "the format");
    assert_eq!(receive(&socket)["Ok"]["volume"], "demo");
    socket.write_all(b"\0\0\0\x07\"Pause\"").unwrap();
    let state = receive(&socket)["Ok"].take();
    socket.read_exact(&mut byte).unwrap();
    (socket, state)
}

/// Takes the mount over three times under load. Before each, another new process dies during the pause.
fn take_over_under_load(world: &World, (a, spec): (&mut Mount, MountSpec<'_>), b: &Mount) {
    let (load, point) = (Load::default(), a.path().to_owned());
    open(&point.join("number")).set_len(PAGE as u64).unwrap();
    std::thread::scope(|scope| {
        let _stop = Stop(&load);
        scope.spawn(|| load.append(&point.join("log")));
        scope.spawn(|| load.replace(&point.join("leased")));
        scope.spawn(|| load.count(2, &point.join("number")));
        scope.spawn(|| load.count(3, &point.join("number")));
        for _ in 0..3 {
            load.wait_for_progress();
            let (socket, state) = begin_takeover(a);
            assert!(state["waiters"].as_array().unwrap().len() >= 2, "{state}");
            drop(socket);
            load.wait_for_progress();
            a.take_over(world, spec);
            run(&mut Shell::start(b.path()), "! flock -n held true");
        }
        load.wait_for_progress();
    });
    let expected: Vec<u8> = (0..load.rounds(0)).flat_map(|round| [round as u8; RECORD]).collect();
    assert!(fs::read(b.join("log")).unwrap() == expected, "each record is there once");
    assert_eq!(fs::read_to_string(b.join("leased/present")).unwrap(), (load.rounds(1) - 1).to_string());
    assert_eq!(fs::read(b.join("number")).unwrap()[..8], (load.rounds(2) + load.rounds(3)).to_ne_bytes());
}

#[test]
fn programs_keep_their_files_locks_and_places_through_takeovers_and_failed_ones() {
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    let metrics = format!("127.0.0.1:{}", world.free_port());
    let spec =
        MountSpec { name: "a", flags: &["--takeover", "--durable", "close", "--metrics", &metrics], ..MountSpec::default() };
    let (mut a, b) = (world.mount(spec), world.mount(MountSpec { name: "b", ..MountSpec::default() }));
    let (mut first, mut second) = (Shell::start(a.path()), Shell::start(b.path()));

    run(&mut first, "mkdir leased idle listed gone; exec 3> held; flock 3");
    let names: Vec<OsString> = (0..NAMES).map(|number| format!("{number:0>250}").into()).collect();
    names.iter().for_each(|name| drop(open(&a.join("listed").join(name))));
    let mut listing = fs::read_dir(a.join("listed")).unwrap().map(|entry| entry.unwrap().file_name());
    assert_eq!(listing.next().as_ref(), names.first());
    fs::remove_file(a.join("listed").join(&names[0])).unwrap();
    let mut homeless = Shell::start(&a.join("gone"));
    run(&mut homeless, "rmdir ../gone");
    let unlinked = open(&a.join("unlinked"));
    fs::remove_file(a.join("unlinked")).unwrap();
    let unnamed = File::options().read(true).write(true).custom_flags(libc::O_TMPFILE).open(a.path()).unwrap();
    [&unlinked, &unnamed].into_iter().for_each(|file| file.write_all_at(b"before", 0).unwrap());

    run(&mut second, "exec 3> awaited; flock 3");
    run(&mut first, "flock awaited sh -c 'echo 1 >> order' 3>&- &");
    wait_for_waiters(&world, 1);
    run(&mut first, "flock awaited sh -c 'echo killed >> order' 3>&- & killed=$!");
    wait_for_waiters(&world, 2);
    run(&mut second, "flock awaited sh -c 'echo 2 >> order' 3>&- &");
    wait_for_waiters(&world, 3);

    is_refused(&world, &a, "", "--takeover replaces its process");
    is_refused(&world, &a, "--takeover --read-only", "without --read-only");
    is_refused(&world, &a, "--takeover --subdir idle", "shows another directory");
    is_refused(&world, &a, "--takeover --subdir missing", "a takeover cannot make it");
    take_over_under_load(&world, (&mut a, spec), &b);

    assert_eq!(listing.collect::<Vec<_>>(), names[1..], "a listing goes on after the same name");
    assert_eq!(run(&mut homeless, "stat --cached=never -c %h ."), "0");
    [&unlinked, &unnamed].into_iter().for_each(|file| file.write_all_at(b" and after", 6).unwrap());
    give_name(&unnamed, &a.join("named"));
    assert_eq!([content(&unlinked), fs::read_to_string(b.join("named")).unwrap()], ["before and after"; 2]);
    run(&mut second, "touch idle/file");
    run(&mut first, "kill -9 $killed; wait $killed; true");
    wait_for_waiters(&world, 2);
    run(&mut second, "exec 3>&-; wait");
    assert_eq!(run(&mut first, "wait; cat order"), "1\n2", "the waiters have kept their order");
    run(&mut first, "exec 3>&-");
    run(&mut second, "flock held true");
    wait_for("the last process to serve the metrics", SOON, || TcpStream::connect(&metrics).ok());

    drop((first, second, homeless, unlinked, unnamed));
    // A program that another scenario is just starting has copies of those files.
    wait_for("the mount to be unused", SOON, || {
        Some(world.cli(&["umount", a.path().to_str().unwrap()])).filter(|said| !said.stderr.contains("is in use"))
    })
    .done();
    assert!(a.ended().success());
    b.unmount();
}

#[test]
fn mounts_with_tokens_are_taken_over_in_both_regions() {
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    fs::write(world.scratch("source/team").join("file"), "first").unwrap();
    world.operate(PRIMARY, "cp -r source/team demo:/").done();
    for (name, rights) in [("reader", "--read-only"), ("old", "--read-write"), ("new", "--read-write")] {
        world.operate(PRIMARY, &format!("token create demo --out tokens/{name} {rights} --subdir /team")).done();
    }
    world.worker(MIRROR);
    world.wait_recoverable();
    let of_mirror =
        MountSpec { name: "far", region: Some(MIRROR), flags: &["--read-only", "--token", "tokens/reader"], within: None };
    let mut far = world.mount(of_mirror);
    let mut near = world.mount(MountSpec { name: "near", flags: &["--token", "tokens/old"], ..MountSpec::default() });
    let (mut reader, mut writer) = (Shell::start(far.path()), Shell::start(near.path()));
    let read = File::open(far.join("file")).unwrap();
    assert_eq!(content(&read), "first");
    run(&mut reader, "exec 3< file; flock -s 3");
    run(&mut writer, "exec 3>> file; flock 3; printf ' second' >&3");

    is_refused(&world, &near, "--takeover", "use a token with the same rights");
    near.take_over(&world, MountSpec { name: "near", flags: &["--token", "tokens/new"], ..MountSpec::default() });
    far.take_over(&world, of_mirror);
    run(&mut writer, "! flock -n file true && printf ' third' >&3 && exec 3>&-");
    world.wait_recoverable();
    assert_eq!(run(&mut reader, "! flock -s -n file true && stat -c %s file"), "5", "the lock still holds the file as it was");
    run(&mut reader, "exec 3<&-; flock -s file true");
    wait_for("the open file to show the change", SOON, || (content(&read) == "first second third").then_some(()));
    drop((reader, writer, read));
    [near, far].into_iter().for_each(Mount::unmount);
}

#[test]
fn law_9_a_file_that_a_failover_has_lost_stays_stale_through_a_takeover() {
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    world.worker(PRIMARY);
    let spec = MountSpec { name: "a", region: Some(MIRROR), flags: &["--flip", "--no-bgjob"], within: None };
    let (mut a, writer) =
        (world.mount(spec), world.mount(MountSpec { name: "b", flags: &["--no-bgjob"], ..MountSpec::default() }));
    world.wait_recoverable();
    world.operate(PRIMARY, "replication pause demo").done();
    fs::write(writer.join("lost"), "lost").unwrap();
    writer.unmount();
    let lost = open(&a.join("lost"));
    assert_eq!(content(&lost), "lost");
    crate::handovers::wait_follows(&world, MIRROR, PRIMARY);
    world.kill_region(PRIMARY);
    world.operate(MIRROR, &format!("failover demo --to {MIRROR} --at data --confirm-dead {PRIMARY}")).done();
    wait_for("the mount to follow", SOON, || fs::create_dir(a.join("after")).ok());
    let after = open(&a.join("after/file"));
    after.write_all_at(b"before", 0).unwrap();
    let write_to_lost = || lost.write_all_at(b"late", 0).and_then(|()| lost.sync_all()).unwrap_err().raw_os_error();
    assert_eq!(write_to_lost(), Some(libc::ESTALE));

    a.take_over(&world, MountSpec { flags: &[], ..spec });
    assert_eq!(write_to_lost(), Some(libc::ESTALE));
    after.write_all_at(b" and after", 6).unwrap();
    after.sync_all().unwrap();
    assert_eq!([content(&after), fs::read_to_string(a.join("lost")).unwrap()], ["before and after", ""]);
}
