//! A mount with `--writeback` under a quota: it loses nothing that was closed, and exceeds no limit.

use super::{KEEPING, shell};
use farshore_live::world::{PRIMARY, SOON};
use farshore_live::{MountSpec, World, WorldOptions, fuse, wait_for};
use farshore_types::topology::bucket_process;
use serde_json::Value;
use std::process::Stdio;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

const LIMIT: u64 = 10 << 20;
/// It fits into the eighth of the limit that a journal reserves.
const KEPT: u64 = 512 << 10;
const PIECE: u64 = 64 << 10;

fn quotas(world: &World) -> Value {
    world.operate(PRIMARY, "quota list demo --json").done().json()
}

fn used(world: &World) -> u64 {
    quotas(world)["quotas"][0]["used_bytes"].as_u64().unwrap()
}

/// Runs `quota set` while the bucket is paused and a journal has data. It ends only after the bucket is back.
fn set_quota_over_a_backlog(world: &World) {
    let mut command = world.command(&["quota", "set", "demo", "--path", "/team", "--capacity", "10MiB"]);
    let mut setting = command.stdout(Stdio::null()).spawn().unwrap();
    wait_for("the journal to be recalled", SOON, || (quotas(world)["recalled_journals"] == 1).then_some(()));
    assert_eq!(setting.try_wait().unwrap(), None, "the quota is not exact yet");
    world.resume(&bucket_process(PRIMARY));
    assert!(wait_for("the quota to be exact", SOON, || setting.try_wait().unwrap()).success());
}

#[test]
fn law_10_a_quota_recalls_a_journal_and_the_next_one_keeps_back_only_what_it_has_reserved() {
    fuse::require_fuse();
    let world = World::start(WorldOptions { nodes: 1, block_size: "64KiB" });
    world.operate(PRIMARY, &format!("cp -r {} demo:/team", world.scratch("empty").display())).done();
    let writer = world.mount(MountSpec { name: "writer", flags: KEEPING, ..MountSpec::default() });
    let bucket = bucket_process(PRIMARY);

    world.pause(&bucket);
    shell(&writer, "echo early >team/early");
    set_quota_over_a_backlog(&world);
    assert_eq!(used(&world), 4096);
    // The command may have looked `team` up while the mount had its lease. Its changes are then written through for two seconds.
    std::thread::sleep(Duration::from_secs(2));

    // The file is closed although no block can be uploaded.
    world.pause(&bucket);
    shell(&writer, &format!("dd if=/dev/zero of=team/kept bs={KEPT} count=1"));
    let list = quotas(&world);
    assert!(list["reserved_bytes"].as_u64() >= Some(KEPT) && used(&world) < KEPT, "{list}");
    let size = shell(&writer, "mkdir team/new; df -B1 --output=size team/new | tail -1; rmdir team/new");
    assert_eq!(size.trim(), LIMIT.to_string(), "a directory that is kept back has the quota of its parent");
    world.resume(&bucket);

    // This file outgrows the reservation, and also gets the room that was reserved. `df` tells the mount of the quota. A write that
    // waits too long for the cluster goes on unchecked, so a busy machine may need another attempt.
    let fill = format!("rm -f team/large; df team; LC_ALL=C dd if=/dev/zero of=team/large bs={PIECE} count=200 2>&1 || :");
    let partial = LIMIT - KEPT - PIECE;
    wait_for("a partial file that fills the quota", SOON, || {
        let (said, bytes) = (shell(&writer, &fill), used(&world));
        assert!(said.contains("quota exceeded") && bytes <= LIMIT, "{bytes} bytes after\n{said}");
        (shell(&writer, "stat -c %s team/large").trim() == partial.to_string()).then_some(())
    });
    shell(&writer, "sync team/large");
    assert_eq!(used(&world), 4096 + KEPT + partial);

    // Too little is left for a reservation, so a closed file is committed, and one that does not fit is refused.
    wait_for("the last reservation to end", SOON, || (quotas(&world)["reserved_bytes"] == 0).then_some(()));
    shell(&writer, "dd if=/dev/zero of=team/last bs=60k count=1");
    assert_eq!(used(&world), LIMIT);
    assert!(shell(&writer, "LC_ALL=C mkdir team/more 2>&1 || :").contains("quota exceeded"));

    writer.unmount();
    let reader = world.mount(MountSpec { name: "reader", flags: &["--read-only"], ..MountSpec::default() });
    let found = shell(&reader, "cd team; ls; cat early; cat kept large last | wc -c");
    assert_eq!(found, format!("early\nkept\nlarge\nlast\nearly\n{}\n", LIMIT - 4096));
    world.operate(PRIMARY, "quota check demo").done();
}

#[test]
fn a_restore_gets_the_room_that_a_journal_has_reserved() {
    fuse::require_fuse();
    let world = World::start(WorldOptions { nodes: 1, block_size: "64KiB" });
    let writer = world.mount(MountSpec { name: "writer", flags: KEEPING, ..MountSpec::default() });
    let run = |line: &str| drop(world.operate(PRIMARY, line).done());
    shell(&writer, "mkdir -p team/restored team/other; truncate -s 95M team/restored/large; sync .");
    run("snapshot create demo before");
    shell(&writer, "rm team/restored/large; sync .");
    run("quota set demo --path /team --capacity 100MiB");
    wait_for("a reservation that leaves too little for the file", SOON, || {
        shell(&writer, "mktemp -p team/other; sync .");
        (quotas(&world)["reserved_bytes"].as_u64() > Some(5 << 20)).then_some(())
    });
    run("snapshot restore demo before --path /team/restored --replace");
    assert_eq!(shell(&writer, "ls team/restored"), "large\n");
}

#[test]
fn a_clone_gets_the_room_of_a_mount_that_keeps_writing() {
    fuse::require_fuse();
    let world = World::start(WorldOptions { nodes: 1, block_size: "64KiB" });
    let writer = world.mount(MountSpec { name: "writer", flags: KEEPING, ..MountSpec::default() });
    shell(&writer, "mkdir -p team/copies team/other; truncate -s 95M large; sync .");
    world.operate(PRIMARY, "quota set demo --path /team --capacity 100MiB").done();
    std::thread::scope(|scope| {
        let (_writing, ended) = channel::<()>();
        let other = writer.join("team/other");
        scope.spawn(move || {
            for number in
                (0..5).cycle().take_while(|_| ended.recv_timeout(Duration::from_millis(5)) == Err(RecvTimeoutError::Timeout))
            {
                std::fs::write(other.join(number.to_string()), "a").unwrap();
            }
        });
        let is_reserved = || quotas(&world)["reserved_bytes"].as_u64() > Some(5 << 20);
        wait_for("a reservation that leaves too little for the file", SOON, || is_reserved().then_some(()));
        world.operate(PRIMARY, "clone demo:/large demo:/team/copies/large").done();
    });
}
