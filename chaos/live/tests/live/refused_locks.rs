//! A lock excludes, or it is refused (law 33): on read-only mounts, and for SQLite's WAL mode.

use crate::locks::{fails, run};
use crate::zones;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Mount, MountSpec, Shell, World, WorldOptions, fuse, topology, wait_for};

const ONE_NODE: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };
const READ_ONLY: MountSpec = MountSpec { name: "reader", region: None, flags: &["--read-only"], within: None };

fn writable(world: &World, name: &str) -> Mount {
    world.mount(MountSpec { name, ..MountSpec::default() })
}

fn wait_until(shell: &mut Shell, command: &str) {
    wait_for(command, SOON, || (!fails(shell, command)).then_some(()));
}

#[test]
fn law_33_writers_wait_for_the_lock_of_a_read_only_mount_in_any_zone() {
    fuse::require_fuse();
    let world = zones::start_from(2, || topology::made(ONE_NODE));
    let token = world.scratch("tokens").join("reader.token");
    let token = token.to_str().unwrap();
    world.cli(&["token", "create", "demo", "--read-only", "--out", token]).done();
    zones::pin(&world, "/far", 1);
    let spec = MountSpec { flags: &["--token", token], ..READ_ONLY };
    let (first, mut second) = (writable(&world, "writer"), world.mount(spec));
    let (mut writer, mut reader) = (Shell::start(first.path()), Shell::start(second.path()));
    run(&mut writer, "touch lock far/lock; echo old >data; echo kept >removed");
    run(&mut reader, "exec 3<lock 4<far/lock 5<removed");
    run(&mut writer, "rm removed");
    assert!(fails(&mut reader, "flock -x -n 3"));
    run(&mut reader, "flock -s 4; flock -s 3");
    second.take_over(&world, spec);
    assert_eq!(run(&mut reader, "cat data - <&5"), "old\nkept");
    for lock in ["lock", "far/lock"] {
        assert!(fails(&mut writer, &format!("flock -n {lock} true")), "{lock}");
        run(&mut writer, &format!("flock -s -n {lock} true"));
    }
    run(&mut reader, "flock -u 3; flock -u 4");
    run(&mut writer, "flock -n lock flock -n far/lock sh -c 'echo new >data'");
    assert_eq!(run(&mut reader, "flock -s lock cat data"), "new");
}

#[test]
fn law_33_a_mount_of_a_mirror_shows_a_locked_file_as_it_was_at_the_grant() {
    fuse::require_fuse();
    let world = World::start_with(ONE_NODE, "[clients]\nsession_lease = \"5s\"\n");
    let spec = MountSpec { region: Some(MIRROR), ..READ_ONLY };
    let (first, mut dying, mut second) = (writable(&world, "writer"), writable(&world, "dying"), world.mount(spec));
    let [mut writer, mut holder, mut reader] = [&first, &dying, &second].map(|mount| Shell::start(mount.path()));
    run(&mut holder, "touch empty; yes old | head -c 400000 >data; exec 3<data; flock 3");
    world.wait_recoverable();
    wait_until(&mut reader, "grep -q old data");
    assert!(fails(&mut reader, "flock -s -n data true"), "a writer has the lock");
    assert!(fails(&mut reader, "flock -s -n empty true"), "it stands for other files");
    dying.kill();
    run(&mut reader, "exec 3<data 4<data; flock -s 3");
    second.take_over(&world, spec);
    run(&mut reader, "flock -u 3; flock -s 3");
    assert!(fails(&mut reader, "flock -x -n data true"), "it would keep no other mount out");

    run(&mut writer, "flock data sh -c 'yes new | head -c 8000 >data'; touch changed");
    wait_until(&mut reader, "test -e changed");
    // Only the blocks that the cluster has freed by now are missing, and their read fails.
    let found = run(&mut reader, "stat -c %s data; (cat <&3 2>/dev/null; cat data 2>/dev/null) | grep -vc old || true");
    assert_eq!(found, "400000\n0");
    assert!(fails(&mut reader, "flock -s -n data true"), "later readers wait as behind a writer");
    run(&mut reader, "flock -u 3");
    wait_until(&mut reader, "test $(stat -L -c %s /proc/self/fd/4) = 8000");
    assert_eq!(run(&mut reader, "flock -s data uniq -c data | tr -d ' '"), "2000new");
    world.wait_recoverable();
    world.kill_node(&world.wait_leader(PRIMARY));
    assert_eq!(run(&mut reader, "flock -s data uniq data"), "new", "a mirror needs no primary");
}

#[test]
fn law_33_sqlite_on_a_read_only_mount_gives_only_sums_that_a_transaction_has_had() {
    const TABLE: &str = "create table accounts (id integer primary key, balance, padding); \
        insert into accounts select value, 10, randomblob(2000) from generate_series(1, 400)";
    const TRANSFER: &str = "update accounts set balance = balance + (id = 400) - (id = 1) where id in (1, 400)";
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    let first = writable(&world, "writer");
    let mut writer = Shell::start(first.path());
    for (region, outcome, last) in [(None, "locked", 10), (Some(MIRROR), "committed", 11)] {
        let (second, db) = (world.mount(MountSpec { region, ..READ_ONLY }), outcome);
        let mut reader = Shell::start(second.path());
        run(&mut writer, &format!("sqlite3 {db} '{TABLE}'"));
        run(
            &mut writer,
            &format!(
                "echo 'sqlite3 {} \"{TRANSFER}\" 2>/dev/null && echo committed || echo locked' >{db}.sh",
                first.join(db).display()
            ),
        );
        wait_until(&mut reader, &format!("test -s {db}.sh"));
        // The other mount tries to commit in the middle of the reader's transaction.
        let [low, high] = ["<", ">="].map(|side| format!("'select sum(balance) from accounts where id {side} 200'"));
        let query = format!("sqlite3 -readonly {db} begin {low} '.shell sh {db}.sh >&2; sleep 1' {high} commit 2>&1 | sort");
        assert_eq!(run(&mut reader, &query), format!("1990\n2010\n{outcome}"));
        wait_until(
            &mut reader,
            &format!("test $(sqlite3 -readonly {db} 'select balance from accounts where id = 400') = {last}"),
        );
    }
}

#[test]
fn law_33_a_database_in_wal_mode_belongs_to_one_mount_at_a_time() {
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    let mounts = [writable(&world, "first"), writable(&world, "second"), world.mount(READ_ONLY)];
    let [mut first, mut second, _] = mounts.each_ref().map(|mount| Shell::start(mount.path()));
    run(&mut first, "sqlite3 db 'pragma journal_mode = wal; create table rows (n)'");
    run(&mut first, "printf '%s\\n' 'sqlite3 $1/db \"select count(*) from rows\" 2>/dev/null || echo refused' >count");
    let counts = mounts.each_ref().map(|mount| format!("'.shell sh count {}'", mount.path().display())).join(" ");
    assert_eq!(run(&mut first, &format!("sqlite3 db 'insert into rows values (1)' {counts}")), "1\nrefused\nrefused");
    assert!(world.client_logs().contains("WAL mode, which only one mount can use"));
    assert_eq!(
        run(&mut second, "sqlite3 db 'insert into rows values (2); pragma integrity_check; select sum(n) from rows'"),
        "ok\n3"
    );
}
