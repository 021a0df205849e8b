//! Mounts with a backlog meet other features and faults: tokens, regions, backups, kills, takeovers, failovers and a small disk.
//!
//! Shells hold all files, because these mounts wait for a paused bucket.

use super::*;
use crate::backups::{backup_to, is_listed, wait_busy};
use crate::keeping::{Beside, now};
use crate::locks::run as sh;
use farshore_live::{LoopDisk, Shell, require_loop_disks};

/// The size of the small disk, and of the test data, which fits there once but not twice.
const DISK_MIB: u64 = 24;
const DATA_MIB: u64 = DISK_MIB / 2;

fn wait_bytes(world: &World, mount: &Mount, bytes: u64) -> Value {
    wait_journal(world, mount, "the backlog to be listed", |it| it["bytes"] == bytes)
}

#[test]
fn law_10_a_far_mount_with_a_subdirectory_token_syncs_is_backed_up_as_a_prefix_and_survives_a_kill() {
    fuse::require_fuse();
    let world = World::start_with(ONE, &backup_to(PRIMARY));
    [PRIMARY, MIRROR].into_iter().for_each(|region| world.worker(region));
    world.operate(PRIMARY, &format!("cp -r {} demo:/team", world.scratch("empty").display())).done();
    world.operate(PRIMARY, "token create demo --read-write --subdir /team --out team.token").done();
    wait_busy(&world, "the first moment", || world.operate(PRIMARY, "backup").status.success());
    world.wait_recoverable();
    let flags = [KEEPING, &["--token", "team.token"]].concat();
    let spec = MountSpec { name: "far", region: Some(MIRROR), flags: &flags, within: None };
    let (mut far, bucket, synced) = (world.mount(spec), bucket_process(MIRROR), world.scratch("marks").join("synced"));
    let mut shell = Shell::start(far.path());

    sh(&mut shell, "mkdir a && echo early > a/early && sync a/early");
    assert_eq!(world.blocks(MIRROR).len(), 1, "the block is in the region's bucket when fsync returns");
    world.pause(&bucket);
    sh(&mut shell, "echo one > a/data && : > a/_SUCCESS");
    sh(&mut shell, &format!("{{ sync a/data && : > {}; }} > /dev/null 2>&1 &", synced.display()));
    wait_bytes(&world, &far, 4);
    let (at, at_us) = now();
    assert!(!synced.exists(), "fsync has returned without the bucket");
    world.resume(&bucket);
    sh(&mut shell, "wait $!");
    assert!(synced.exists() && world.blocks(MIRROR).len() == 2);

    sh(&mut shell, "mkdir b && sync b");
    world.pause(&bucket);
    sh(&mut shell, "echo two > b/new && mv b/new b/data && : > b/_SUCCESS");
    far.kill();
    drop((shell, far));
    world.resume(&bucket);
    let far = world.mount(spec);
    assert_eq!(sh(&mut Shell::start(far.path()), "ls; ls b; cat a/data b/data"), "a\nb\n_SUCCESS\ndata\none\ntwo");
    assert!(journals(&world).is_empty() && get(&world, "team/b/data") == b"two\n");

    wait_busy(&world, "the moment of the backlog to be listed", || is_listed(&world, at_us));
    let old = Beside(&world, world.scratch("").join("old"));
    world.operate(PRIMARY, &format!("restore demo --at {at} --as old")).done();
    assert_eq!(old.run("cat old:/team/a/early").stdout, b"early\n");
    assert!(old.run("cat old:/team/a/data").stdout.is_empty() && !old.run("ls old:/team/a/_SUCCESS").status.success());
}

/// The old process commits its journal over a slow link before the new one serves.
fn a_takeover_drains(world: &World, writer: &mut Mount, shell: &mut Shell) {
    sh(shell, "exec 3> open; echo before >&3; sync open");
    write_backlog(world, writer, "taken");
    let old = wait_journal(world, writer, "the journal", has_data);
    limit_bucket(world, SLOW);
    writer.take_over(world, MountSpec { name: "writer", flags: KEEPING, ..MountSpec::default() });
    assert!(journals(world).iter().all(|it| it["id"] != old["id"]));
    world.bucket_line(PRIMARY).set(LineSpec::default());
    sh(shell, "echo after >&3; exec 3>&-");
    assert_eq!(get(world, "open"), b"before\nafter\n");
    assert!(get(world, &format!("taken/{}", FILES - 1)) == vec![FILES - 1; FILE_BYTES]);
}

#[test]
fn law_10_a_takeover_drains_and_a_mirror_and_a_failover_show_a_prefix_of_a_backlog() {
    fuse::require_fuse();
    let world = World::start_with_bucket_proxies(ONE);
    let mut writer = mount(&world, "writer");
    let mut shell = Shell::start(writer.path());
    a_takeover_drains(&world, &mut writer, &mut shell);

    let reader = world.mount(MountSpec { name: "reader", region: Some(MIRROR), flags: &["--read-only"], within: None });
    sh(&mut shell, "mkdir job && echo one > job/1 && sync job/1");
    world.pause(&bucket_process(PRIMARY));
    sh(&mut shell, "echo two > job/2 && echo three > job/3 && : > job/_SUCCESS");
    wait_bytes(&world, &writer, 10);
    let (list, prefix) = ("stat -c '%n %s' job/*", "job/1 4\njob/2 0");
    assert_eq!(sh(&mut Shell::start(reader.path()), &format!("until test -e job/2; do sleep 0.1; done; {list}")), prefix);

    world.kill_node("use-a");
    world.resume(&bucket_process(PRIMARY));
    world.operate(MIRROR, "failover --to eu-west --at metadata --confirm-dead us-east").done();
    wait_for("the mount to end its journal", 2 * SOON, || journals(&world).is_empty().then_some(()));
    let new = world.mount(MountSpec { name: "new", region: Some(MIRROR), flags: &["--no-bgjob"], within: None });
    for mount in [&new, &reader] {
        assert_eq!(sh(&mut Shell::start(mount.path()), list), prefix);
    }
    let saved = "cat job/1 conflict-*/*-2 conflict-*/*-job/3 conflict-*/*-job/_SUCCESS";
    assert_eq!(sh(&mut Shell::start(new.path()), saved), "one\ntwo\nthree");
    assert_says(&world.operate(MIRROR, "status").text(), &["/conflict-"]);

    sh(&mut Shell::start(writer.path()), "echo later > later");
    let said = world.operate(MIRROR, &format!("umount --force {}", writer.path().display()));
    assert!(said.status.code() == Some(1) && said.stderr.contains("/conflict-"), "{said:?}");
}

#[test]
fn law_10_neither_eviction_nor_a_full_disk_nor_a_power_cut_drops_what_is_kept_back() {
    fuse::require_fuse();
    require_loop_disks();
    let world = World::start(ONE);
    let (cache, source, bucket) = (world.scratch("cache-small"), world.scratch("source").join("data"), bucket_process(PRIMARY));
    let disk = LoopDisk::new(&world.scratch("disks").join("image"), DISK_MIB, &cache);
    let mut small = mount(&world, "small");
    let mut shell = Shell::start(small.path());
    sh(&mut shell, &format!("source={}; head -c {DATA_MIB}M /dev/urandom > $source", source.display()));
    world.operate(PRIMARY, "cp source/data demo:/").done();
    world.operate(PRIMARY, &format!("warmup {}", small.join("data").display())).done();
    sh(&mut shell, &format!("test $(du -sb {} | cut -f 1) -ge {}", cache.display(), DATA_MIB << 20));

    // The journal gets its room from the cache, or these writes would wait for the bucket.
    sh(&mut shell, "mkdir out && sync out");
    world.pause(&bucket);
    let part = "dd if=$source bs=1M skip=$((${n#0} - 1)) count=1 status=none > out/part-$n";
    sh(&mut shell, &format!("( for n in $(seq -w {DATA_MIB}); do {part} || exit; done )"));
    wait_bytes(&world, &small, DATA_MIB << 20);
    assert!(!world.client_logs().contains("takes no more"));

    let closed = world.scratch("marks").join("closed");
    sh(&mut shell, &format!("{{ dd if=$source of=out/more bs=1M && : > {}; }} > /dev/null 2>&1 &", closed.display()));
    wait_for("the journal's disk to be full", SOON, || world.client_logs().contains("takes no more").then_some(()));
    assert!(!closed.exists(), "close has returned, although neither the disk nor the bucket has the data");
    world.resume(&bucket);
    sh(&mut shell, "wait $! && sync out");
    wait_for("the journal to give its room back", SOON, || {
        farshore_client::internal::list_journals(&cache).unwrap().iter().all(|journal| journal.bytes == 0).then_some(())
    });

    sh(&mut shell, "mkdir last && sync last");
    world.pause(&bucket);
    sh(&mut shell, "echo durable > last/file");
    wait_journal(&world, &small, "the change to age", |it| it["bytes"] == 8 && it["oldest_seconds"].as_f64() > Some(3.0));
    disk.cut_power();
    small.kill();
    drop((shell, small));
    disk.mend();
    world.resume(&bucket);
    let again = mount(&world, "small");
    let compare = format!("cat out/part-* | cmp - {0} && cmp out/more {0} && cat last/file", source.display());
    assert_eq!(sh(&mut Shell::start(again.path()), &compare), "durable");
}
