//! One client, tenant or disk slows only itself (law 39).

use super::{SINGLE, mount, shell};
use farshore_live::Random;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{World, WorldOptions, fuse, topology, wait_for};
use std::fs;

#[test]
fn law_39_the_mirror_does_not_wait_for_a_mount_that_copies_slowly() {
    fuse::require_fuse();
    let world = World::start(WorldOptions { block_size: "4MiB", ..SINGLE });
    // A block takes it more than a minute.
    let _slow = mount(&world, "slow", &["--upload-limit", "64KiB/s"]);
    fs::write(world.scratch("sources").join("file"), Random::new(1).bytes(32 << 20)).unwrap();
    world.operate(PRIMARY, "cp sources/file demo:/").done();
    wait_for("the slow mount to hold a copy", SOON, || {
        world.replication_of(MIRROR)["workers"].as_array()?.iter().any(|worker| worker["leases"].as_u64() > Some(0)).then_some(())
    });
    world.worker(MIRROR);
    world.wait_recoverable();
}

#[test]
fn law_39_a_quota_limits_write_back_only_where_it_applies_and_the_mount_says_so() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let mount = mount(&world, "back", &["--writeback"]);
    shell(mount.path(), "mkdir other work; sync other work");
    world.operate(PRIMARY, "quota set demo --path /other --inodes 100").done();
    shell(mount.path(), "touch other/file; sync other");
    let said = "changes of /other are written through, and not kept back, because a quota";
    assert!(world.client_logs().contains(said), "{}", world.client_logs());
    // Nothing can be committed now, so only a change that is kept back returns.
    shell(mount.path(), "touch work/first");
    world.pause("use-a");
    shell(mount.path(), "timeout 10 touch work/second");
    world.resume("use-a");
    shell(mount.path(), "for i in $(seq 99); do touch other/$i; done; ! touch other/too-many");
    mount.unmount();
    world.operate(PRIMARY, "quota check demo").done();
}

#[test]
fn law_39_a_path_leads_through_the_directory_of_a_dead_holder() {
    fuse::require_fuse();
    let world = World::start_with(SINGLE, "[clients]\nsession_lease = \"10m\"\n");
    let reader = mount(&world, "reader", &[]);
    shell(reader.path(), "mkdir models; echo weights > models/weights");
    reader.unmount();
    let mut dead = mount(&world, "dead", &["--writeback"]);
    shell(dead.path(), "echo text > file; sync file");
    dead.kill();
    assert_eq!(shell(mount(&world, "other", &[]).path(), "timeout 20 cat models/weights"), "weights\n");
}

#[test]
fn law_39_a_confined_token_frees_its_own_trash_and_no_other() {
    fuse::require_fuse();
    let world = World::start_from(|| topology::with_trash(SINGLE));
    let all = mount(&world, "all", &[]);
    shell(all.path(), "mkdir ada other; echo text > other/file; rm other/file");
    world.operate(PRIMARY, "quota set demo --path /ada --capacity 4MiB").done();
    world.operate(PRIMARY, "token create demo --read-write --subdir /ada --out ada.token").done();
    world.operate(PRIMARY, "token create demo --read-only --subdir /ada --out reader.token").done();
    let ada = mount(&world, "ada", &["--token", "ada.token"]);
    const SAVE: &str = "dd if=/dev/urandom of=new bs=1M count=1 conv=fsync 2>/dev/null && mv new file";
    shell(ada.path(), &format!("for i in 1 2 3 4; do {SAVE} || break; done; ! ({SAVE}); rm -f new"));

    assert!(!world.operate(PRIMARY, "trash empty demo --yes --token reader.token").status.success());
    let emptied = world.operate(PRIMARY, "trash empty demo --yes --json --token ada.token").done().json();
    assert!(emptied["bytes"].as_u64() >= Some(2 << 20), "{emptied}");
    shell(ada.path(), &format!("for i in $(seq 100); do {SAVE} && exit; sleep 0.2; done; exit 1"));
    assert_eq!(world.operate(PRIMARY, "trash list demo:/other --json").done().json()["count"], 1);
}

#[test]
fn law_39_racing_creates_and_removals_give_no_stale_handle() {
    fuse::require_fuse();
    let world = World::start_from(|| topology::with_trash(SINGLE));
    let mounts = ["m", "n"].map(|name| mount(&world, name, &[]));
    let race = "for d in mount-m mount-n mount-m mount-n; do (for i in $(seq 100); do flock $d/L rm -f $d/L 2>&1 || :; done) & done; wait";
    assert_eq!(shell(mounts[0].path().parent().unwrap(), race), "");
}

/// An open that ends with ENOENT leaves the mount waiting for the rest of its second attempt.
#[test]
fn law_39_an_open_after_a_failed_one_gets_no_file_that_was_replaced() {
    fuse::require_fuse();
    let world = World::start_from(|| topology::with_trash(SINGLE));
    let mounts = ["m", "n"].map(|name| mount(&world, name, &[]));
    let [here, there] = mounts.each_ref().map(|mount| mount.join("file"));
    for round in 0..150 {
        std::fs::write(&there, "first").unwrap();
        let _ = here.exists();
        std::fs::remove_file(&there).unwrap();
        assert!(std::fs::File::open(&here).is_err());
        std::fs::write(&there, "old").unwrap();
        std::fs::write(there.with_extension("new"), "new").unwrap();
        let _ = here.exists();
        std::fs::rename(there.with_extension("new"), &there).unwrap();
        assert_eq!(std::fs::read_to_string(&here).unwrap(), "new", "round {round}");
    }
}

#[test]
fn law_39_a_mount_whose_journal_loses_its_disk_says_so_and_writes_through() {
    fuse::require_fuse();
    let world = World::start_with_faults(SINGLE);
    let mount = mount(&world, "back", &["--writeback"]);
    shell(mount.path(), "echo early > early; sync early");
    world.kill_bucket(PRIMARY);
    world.kill_bucket(MIRROR);
    // That is more than the uploads hold in memory.
    shell(mount.path(), "for i in $(seq 48); do head -c 1000000 /dev/zero > large$i; done; echo kept > kept");
    world.kill_disk(mount.pid(), &world.scratch("cache-back"));
    world.up();
    shell(mount.path(), "for i in $(seq 100); do echo late > late && sync late && exit; sleep 0.2; done; exit 1");
    for name in ["early", "late"] {
        assert_eq!(world.operate(PRIMARY, &format!("cat demo:/{name}")).done().text(), format!("{name}\n"));
    }
    assert!(world.client_logs().contains("written through until a journal can be begun"), "{}", world.client_logs());
    let is_there = world.operate(PRIMARY, "cat demo:/kept").text() == "kept\n";
    assert!(is_there || shell(mount.path(), "cat conflict-*/not-applied.txt").contains("/kept"));
}
