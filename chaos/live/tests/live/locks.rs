//! Locks and appends between real mounts (law 33).

use farshore_live::interface::Outputs;
use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{Mount, MountSpec, Random, Shell, World, WorldOptions, fuse, wait_for};
use serde_json::{Value, json};
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

const SOON: Duration = Duration::from_secs(120);
const ONE_NODE: WorldOptions = WorldOptions { nodes: 1, block_size: "4MiB" };

/// Runs a command that must succeed, and returns what it printed.
pub fn run(shell: &mut Shell, command: &str) -> String {
    let said = shell.run(command, SOON).unwrap();
    assert_eq!(said.code, 0, "{command}: {said:?}");
    said.lines.join("\n")
}

pub fn fails(shell: &mut Shell, command: &str) -> bool {
    shell.run(command, SOON).unwrap().code != 0
}

fn mount(world: &World, name: &str) -> Mount {
    world.mount(MountSpec { name, ..MountSpec::default() })
}

pub fn open(path: &Path) -> File {
    OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path).unwrap()
}

/// Calls fcntl(2) about `length` bytes from `start` on. Returns the kind, start and length of the answer, or the errno.
pub fn fcntl(file: &File, command: i32, kind: i32, (start, length): (i64, i64)) -> Result<(i32, i64, i64), i32> {
    // SAFETY: all zeros are a valid `flock`.
    let mut lock: libc::flock = unsafe { std::mem::zeroed() };
    (lock.l_type, lock.l_start, lock.l_len) = (kind as i16, start, length);
    // SAFETY: the descriptor is open, and `lock` lives until the call returns.
    match unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut lock) } {
        0 => Ok((lock.l_type.into(), lock.l_start, lock.l_len)),
        _ => Err(std::io::Error::last_os_error().raw_os_error().unwrap()),
    }
}

/// The locks that `session list` shows.
pub fn listed(world: &World) -> Vec<Value> {
    let sessions = world.cli(&["session", "list", "--json"]).done().json();
    sessions.as_array().unwrap().iter().flat_map(|session| session["locks"].as_array().cloned().unwrap_or_default()).collect()
}

/// Waits until so many requests wait for a lock.
pub fn wait_for_waiters(world: &World, count: usize) {
    let waiters = || listed(world).iter().filter(|lock| !lock["waiting"].is_null()).count();
    wait_for(&format!("{count} requests to wait"), SOON, || (waiters() == count).then_some(()));
}

#[test]
fn law_33_mounts_exclude_each_other_in_order_and_see_what_the_last_holder_wrote() {
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    let (a, b) = (mount(&world, "a"), mount(&world, "b"));
    ranges_conflict_and_end_at_close(&world, &a, &b);
    eight_contenders_count_without_an_error(&a, &b);
    appends_are_whole(&a, &b);
    an_unlock_commits_a_mapping_of_another_descriptor(&a, &b);
    a_close_that_ends_a_lock_commits_the_other_files_of_its_process(&a, &b);
    the_largest_appends_are_whole(&a, &b);
    a_flag_that_is_set_later_appends_too(&a, &b);
    an_appender_follows_its_other_flags(&a, &b);

    let (mut first, mut second) = (Shell::start(a.path()), Shell::start(b.path()));
    run(&mut first, "exec 3> lock; flock 3");
    assert!(fails(&mut second, "flock -n lock true"));
    assert_eq!(run(&mut second, "flock -w 0.5 -E 7 lock true; echo $?"), "7", "a timer's signal ends the wait");
    wait_for_waiters(&world, 0);
    run(&mut second, "flock lock sh -c 'echo 1 >> order' &");
    wait_for_waiters(&world, 1);
    run(&mut second, "flock lock sh -c 'echo killed >> order' & killed=$!");
    wait_for_waiters(&world, 2);
    run(&mut first, "flock lock sh -c 'echo 2 >> order' 3>&- &");
    wait_for_waiters(&world, 3);
    run(&mut second, "kill -9 $killed; flock lock sh -c 'echo 3 >> order' & wait $killed; true");
    let places =
        || Vec::from_iter(listed(&world).iter().filter_map(|lock| Some((lock["waiting"].as_u64()?, lock["pid"].to_string()))));
    let killed = run(&mut second, "echo $killed");
    wait_for("the killed waiter to leave", SOON, || {
        (places().len() == 3 && places().iter().all(|(_, pid)| *pid != killed)).then_some(())
    });
    let table = world.cli(&["session", "list"]).done().text();
    assert!(["holds", "waits (3)", "exclusive flock", "/lock"].iter().all(|word| table.contains(word)), "{table}");

    world.wait_recoverable();
    let mirror = world.mount(MountSpec { name: "mirror", region: Some(MIRROR), flags: &["--read-only"], ..MountSpec::default() });
    let mut reader = Shell::start(mirror.path());
    assert!(fails(&mut reader, "flock -s -n lock true"), "a mirror knows the locks of writers");
    drop(reader);
    mirror.unmount();

    world.cli(&["switchover", "demo", "--to", MIRROR]).done();
    assert!(fails(&mut second, "flock -n lock true"), "the lock survives a switchover");
    run(&mut first, "exec 3>&-; wait");
    assert_eq!(run(&mut second, "wait; cat order"), "1\n2\n3");
    drop((first, second));
    [a, b].into_iter().for_each(Mount::unmount);
}

fn ranges_conflict_and_end_at_close(world: &World, a: &Mount, b: &Mount) {
    let (mine, theirs) = (open(&a.join("ranges")), open(&b.join("ranges")));
    fcntl(&mine, libc::F_SETLK, libc::F_WRLCK, (10, 20)).unwrap();
    fcntl(&mine, libc::F_SETLK, libc::F_UNLCK, (15, 5)).unwrap();
    assert_eq!(fcntl(&theirs, libc::F_GETLK, libc::F_RDLCK, (15, 0)), Ok((libc::F_WRLCK, 20, 10)));
    assert_eq!(fcntl(&theirs, libc::F_SETLK, libc::F_RDLCK, (14, 2)), Err(libc::EAGAIN));
    fcntl(&theirs, libc::F_OFD_SETLK, libc::F_WRLCK, (15, 5)).unwrap();
    a_list_of_locks_says_where_it_is_cut(world, a);
    // Closing any descriptor ends a process's POSIX locks, and no OFD lock.
    drop((File::open(a.join("ranges")).unwrap(), open(&b.join("ranges"))));
    fcntl(&theirs, libc::F_SETLK, libc::F_WRLCK, (20, 0)).unwrap();
    assert_eq!(fcntl(&mine, libc::F_SETLK, libc::F_RDLCK, (15, 1)), Err(libc::EAGAIN));
    drop(theirs);
    fcntl(&mine, libc::F_SETLKW, libc::F_WRLCK, (0, 0)).unwrap();
}

fn a_list_of_locks_says_where_it_is_cut(world: &World, mount: &Mount) {
    let file = open(&mount.join("many"));
    (0..100).for_each(|n| assert!(fcntl(&file, libc::F_SETLK, libc::F_RDLCK, (2 * n, 1)).is_ok()));
    let sessions = world.cli(&["session", "list", "--json"]).done().json();
    let cut: Vec<_> = sessions.as_array().unwrap().iter().filter(|session| session["more_locks"] == true).collect();
    assert!(matches!(cut[..], [session] if session["locks"].as_array().unwrap().len() == 100), "{sessions}");
    let mut outputs = Outputs::default();
    outputs.record("session list", &json!([{ "locks": listed(world), "more_locks": cut[0]["more_locks"] }]));
    outputs.check("json-locks.txt");
}

fn a_close_that_ends_a_lock_commits_the_other_files_of_its_process(a: &Mount, b: &Mount) {
    let (locked, journal) = (open(&a.join("database")), open(&a.join("journal")));
    fcntl(&locked, libc::F_SETLK, libc::F_WRLCK, (0, 0)).unwrap();
    journal.write_all_at(b"guarded", 0).unwrap();
    drop(locked);
    assert_eq!(std::fs::read(b.join("journal")).unwrap(), b"guarded");
}

fn an_unlock_commits_a_mapping_of_another_descriptor(a: &Mount, b: &Mount) {
    let file = open(&a.join("mapped"));
    file.set_len(1).unwrap();
    let locked = File::open(a.join("mapped")).unwrap();
    locked.lock().unwrap();
    // SAFETY: the mapping is as long as the file, the store lies inside it, and nothing uses it after it is removed.
    unsafe {
        let map = libc::mmap(std::ptr::null_mut(), 1, libc::PROT_WRITE, libc::MAP_SHARED, file.as_raw_fd(), 0);
        assert_ne!(map, libc::MAP_FAILED);
        map.cast::<u8>().write(7);
        locked.unlock().unwrap();
        let seen = std::fs::read(b.join("mapped"));
        libc::munmap(map, 1);
        assert_eq!(seen.unwrap(), [7]);
    }
}

/// Each contender keeps its file open and never syncs, so only the locks make it see the others' writes. No call may fail, neither with
/// EDEADLK nor with the kernel's internal errno 512.
fn eight_contenders_count_without_an_error(a: &Mount, b: &Mount) {
    const ROUNDS: u64 = 8;
    let count = |path: &Path| {
        let file = open(path);
        for _ in 0..ROUNDS {
            fcntl(&file, libc::F_OFD_SETLKW, libc::F_WRLCK, (0, 0)).unwrap();
            let (length, mut number) = (file.metadata().unwrap().len(), [0; 8]);
            file.read_exact_at(&mut number[..length.min(8) as usize], 0).unwrap();
            let next = u64::from_le_bytes(number) + 1;
            assert_eq!(length, 8 * (next - 1), "the length is as new as the content");
            [0, length].into_iter().for_each(|offset| file.write_all_at(&next.to_le_bytes(), offset).unwrap());
            fcntl(&file, libc::F_OFD_SETLK, libc::F_UNLCK, (0, 0)).unwrap();
        }
    };
    let paths = [a.join("count"), b.join("count")];
    std::thread::scope(|scope| paths.iter().cycle().take(8).for_each(|path| drop(scope.spawn(|| count(path)))));
    assert_eq!(std::fs::read(&paths[0]).unwrap()[..8], (8 * ROUNDS).to_le_bytes());
}

/// A synchronous append is committed when it returns, and a file whose `O_APPEND` was cleared is written at the offset.
fn a_flag_that_is_set_later_appends_too(a: &Mount, b: &Mount) {
    let mut files = [a, b].map(|mount| open(&mount.join("later")));
    for file in &files {
        // SAFETY: the descriptor is open.
        assert_eq!(unsafe { libc::fcntl(file.as_raw_fd(), libc::F_SETFL, libc::O_APPEND) }, 0);
    }
    for (file, record) in files.iter_mut().zip(["first\n", "second\n"]) {
        file.write_all(record.as_bytes()).unwrap();
    }
    files.iter().for_each(|file| file.sync_all().unwrap());
    let text = std::fs::read_to_string(a.join("later")).unwrap();
    assert!(["first\nsecond\n", "second\nfirst\n"].contains(&&*text), "{text:?}");
}

fn an_appender_follows_its_other_flags(a: &Mount, b: &Mount) {
    for reads in [false, true] {
        let name = format!("journal-{reads}");
        let mut options = OpenOptions::new();
        let mut file = options.read(reads).append(true).create(true).custom_flags(libc::O_DSYNC).open(a.join(&name)).unwrap();
        file.write_all(b"first").unwrap();
        assert_eq!(std::fs::read(b.join(&name)).unwrap(), b"first");
        // SAFETY: the descriptor is open, and the call takes no memory.
        assert_eq!(unsafe { libc::fcntl(file.as_raw_fd(), libc::F_SETFL, 0) }, 0);
        file.write_all_at(b"F", 0).unwrap();
        assert_eq!([a, b].map(|mount| std::fs::read(mount.join(&name)).unwrap()), [b"First"; 2]);
    }
}

/// The records cross the borders of pages, and one of them that of a chunk. A reader has the file open all the time.
fn appends_are_whole(a: &Mount, b: &Mount) {
    const START: u64 = (64 << 20) - 100_000;
    const RECORD: usize = 3001;
    let reader = open(&a.join("log"));
    reader.set_len(START).unwrap();
    let append = |path: &Path, letter: u8| {
        let mut file = OpenOptions::new().append(true).open(path).unwrap();
        for n in 0..20 {
            assert_eq!(file.write(&[letter; RECORD]).unwrap(), RECORD);
            if n % 3 == 0 {
                file.sync_all().unwrap();
            }
            reader.read_at(&mut [0; 100], reader.metadata().unwrap().len() - 1).unwrap();
        }
    };
    let (paths, append) = ([a.join("log"), b.join("log")], &append);
    std::thread::scope(|scope| {
        paths.iter().cycle().zip(b"abcd").for_each(|(path, letter)| drop(scope.spawn(move || append(path, *letter))));
    });
    for path in &paths {
        let (file, mut records) = (File::open(path).unwrap(), vec![0; 80 * RECORD]);
        assert_eq!(file.metadata().unwrap().len(), START + records.len() as u64);
        file.read_exact_at(&mut records, START).unwrap();
        let whole = |letter: &u8| records.chunks(RECORD).filter(|record| *record == [*letter; RECORD]).count();
        assert_eq!(b"abcd".each_ref().map(whole), [20; 4]);
    }
}

/// The first byte keeps the records off the borders of pages.
fn the_largest_appends_are_whole(a: &Mount, b: &Mount) {
    const RECORD: usize = 1020 << 10;
    std::fs::write(a.join("large"), b"-").unwrap();
    let append = |path: &Path, letter: u8| {
        let mut file = OpenOptions::new().append(true).open(path).unwrap();
        (0..2).for_each(|_| assert_eq!(file.write(&vec![letter; RECORD]).unwrap(), RECORD));
    };
    let (paths, append) = ([a.join("large"), b.join("large")], &append);
    std::thread::scope(|scope| {
        paths.iter().cycle().zip(b"abc").for_each(|(path, letter)| drop(scope.spawn(move || append(path, *letter))));
    });
    let all = std::fs::read(&paths[0]).unwrap();
    let whole = |letter: u8| all[1..].chunks(RECORD).filter(|record| *record == vec![letter; RECORD]).count();
    assert_eq!((all.len(), b"abc".map(whole)), (1 + 6 * RECORD, [2; 3]));
}

#[test]
fn law_33_a_frozen_holder_commits_nothing_and_a_dead_one_blocks_nobody() {
    fuse::require_fuse();
    let world = World::start_with(ONE_NODE, "[clients]\nsession_lease = \"3s\"\n");
    let (frozen, mut dead, other) = (mount(&world, "frozen"), mount(&world, "dead"), mount(&world, "other"));
    // The shells hold the files open. This process must not: it could not start others while a mount is frozen.
    let [mut holder, mut sharer, mut awake] = [&frozen, &dead, &other].map(|mount| Shell::start(mount.path()));
    run(&mut holder, "echo mine > journal; exec 3<> data; flock 3; (printf stale; exec sleep 600) >&3 2>&- & writer=$!");
    run(&mut holder, "until test -s data; do sleep 0.1; done");
    run(&mut sharer, "exec 3> shared; flock -s 3");
    frozen.pause();
    dead.kill();
    run(&mut awake, "flock data sh -c 'printf theirs > data; echo theirs > journal'");
    // A database does not wait for its lock, but tries again.
    run(&mut awake, "until flock -n shared true; do sleep 0.2; done");
    frozen.resume();
    for change in ["rm journal", "sh -c 'echo late > journal'", "mkdir new", "env printf late >&3", "flock -n 3"] {
        assert!(fails(&mut holder, change), "{change}");
    }
    assert_eq!(run(&mut holder, "cat journal data"), "theirs\ntheirs", "the mount still reads");
    run(&mut holder, "kill $writer; wait; exec 3>&-; until mkdir new; do sleep 0.1; done; flock data sh -c 'echo back >> data'");
    assert_eq!(run(&mut awake, "cat journal data"), "theirs\ntheirsback");
    assert!(world.client_logs().contains("locks have ended with the session"));
}

/// Inserts a row in a transaction of its own. SQLite polls for its lock at least ten times a second, so that on a busy machine the waiting
/// writers would keep the one that has begun from its commit. They pause in proportion to the time of an attempt instead.
fn insert(shell: &mut Shell, random: &mut Random, (writer, n): (usize, usize)) {
    let insert = format!("insert into rows values ({writer}, {n}, randomblob(3000)); commit");
    let end = Instant::now() + 2 * SOON;
    loop {
        let began = Instant::now();
        let said = shell.run(&format!("sqlite3 -bail db 'begin immediate' '.timeout 100000' '{insert}'"), SOON).unwrap();
        if said.code == 0 {
            return;
        }
        assert!(said.lines.concat().contains("database is locked") && began < end, "{said:?}");
        std::thread::sleep((began.elapsed() * (2 + random.below(14) as u32)).min(Duration::from_secs(8)));
    }
}

#[test]
fn law_33_sqlite_loses_no_row_of_eight_writers_on_four_mounts_when_the_leader_is_killed() {
    const ROWS: usize = 4;
    fuse::require_fuse();
    let world = World::start(WorldOptions::default());
    let mounts = ["a", "b", "c", "d"].map(|name| mount(&world, name));
    let mut shell = Shell::start(mounts[0].path());
    assert!(!fails(&mut shell, "command -v sqlite3"), "this test needs sqlite3: run .ci/setup");
    let mut sql = |statement: &str| run(&mut shell, &format!("sqlite3 -cmd '.timeout 100000' db '{statement}'"));
    assert_eq!(sql("create table rows (writer, n, padding, primary key (writer, n)); pragma journal_mode"), "delete");
    let mut guard = Shell::start(mounts[1].path());
    run(&mut guard, "exec 3> held; flock 3");
    let leader = world.wait_leader(PRIMARY);
    let write = |writer: usize| {
        let mut shell = Shell::start(mounts[writer % 4].path());
        let mut random = Random::new(writer as u64);
        for n in 0..ROWS {
            if (writer, n) == (0, 1) {
                world.kill_node(&leader);
            }
            insert(&mut shell, &mut random, (writer, n));
        }
    };
    std::thread::scope(|scope| (0..8).for_each(|writer| drop(scope.spawn(move || write(writer)))));
    assert_eq!(sql("pragma integrity_check; select count(*) from rows"), format!("ok\n{}", 8 * ROWS));
    assert!(fails(&mut shell, "flock -n held true"), "the lock survives the leader");
    // WAL mode works among the processes of one mount.
    let wal = "sqlite3 -cmd '.timeout 100000' wal";
    assert_eq!(run(&mut shell, &format!("{wal} 'pragma journal_mode = wal; create table rows (n)'")), "wal");
    run(&mut shell, &format!("for n in 1 2 3; do {wal} \"insert into rows values ($n)\" & done; wait"));
    assert_eq!(run(&mut guard, &format!("{wal} 'pragma integrity_check; select sum(n) from rows'")), "ok\n6");
    drop((shell, guard));
    mounts.into_iter().for_each(Mount::unmount);
}
