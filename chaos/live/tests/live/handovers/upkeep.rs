//! Merges and appends replace slices that the mirror has by slices that it lacks, and then the primary's region is lost (law 32).

use super::*;
use crate::backups::{backup_to, is_listed, wait_busy};
use crate::keeping::{Beside, now};
use farshore_live::{LineSpec, Random, fuse};
use serde_json::json;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::time::Duration;

const PIECES: usize = 40;
/// The log has so many records before the pause. The next one takes them all in.
const RECORDS: usize = 63;
const RECORD: usize = 512;
/// The page that is overwritten during the pause.
const CHANGED: std::ops::Range<usize> = 3 * BLOCK..3 * BLOCK + 4096;

fn write_in_pieces(path: &Path, content: &[u8], piece: usize) {
    let mut file = File::options().create(true).append(true).open(path).unwrap();
    content.chunks(piece).for_each(|piece| file.write_all(piece).and_then(|()| file.sync_all()).unwrap());
}

/// Reads past the kernel's cache, which would fail the whole page around an unreadable byte.
fn read_direct(path: &Path, range: std::ops::Range<usize>) -> Result<Vec<u8>, Option<i32>> {
    let (file, mut read) = (File::options().read(true).custom_flags(libc::O_DIRECT).open(path).unwrap(), vec![0; range.len()]);
    file.read_exact_at(&mut read, range.start as u64).map(|()| read).map_err(|error| error.raw_os_error())
}

fn only_changed_bytes_fail(mount: &Mount, content: &[u8]) {
    assert!(fs::read(mount.join("merged")).unwrap() == content, "nobody has changed this file");
    let (changed, log) = (mount.join("changed"), mount.join("log"));
    for (path, range) in [(&changed, 0..CHANGED.start), (&changed, CHANGED.end..content.len()), (&log, 0..RECORDS * RECORD)] {
        assert!(read_direct(path, range.clone()).as_deref() == Ok(&content[range.clone()]), "{range:?} of {path:?}");
    }
    assert_eq!(read_direct(&changed, CHANGED), Err(Some(libc::EIO)));
    assert_eq!(read_direct(&log, RECORDS * RECORD..(RECORDS + 1) * RECORD), Err(Some(libc::EIO)));
}

fn assert_absent(files: &Value) {
    let ranges = |name: &str| &files.as_array().unwrap().iter().find(|file| file["path"] == name).unwrap()["ranges"];
    assert_eq!(paths(files), BTreeSet::from(["changed", "log"]), "{files}");
    assert_eq!(*ranges("/changed"), json!([{ "offset": CHANGED.start, "length": CHANGED.len() }]));
    assert_eq!(*ranges("/log"), json!([{ "offset": RECORDS * RECORD, "length": RECORD }]));
}

/// A world whose mirror gets no more blocks.
fn paused() -> World {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    world.wait_recoverable();
    run(&world, PRIMARY, "replication pause demo");
    world
}

/// A mount that has no cache, and neither merges nor salvages.
fn quiet(world: &World, name: &str) -> Mount {
    world.mount(MountSpec { name, flags: &["--no-bgjob", "--cache-size", "0"], ..MountSpec::default() })
}

/// Returns a new mount once it has merged the file `merged`.
fn merge(world: &World) -> Mount {
    let first_block = || run(world, PRIMARY, "info demo:/merged --blocks")["blocks"][0]["block"].as_str().unwrap().to_owned();
    let (before, merger) = (first_block(), mount_near(world, "merger"));
    wait_until("the file to be merged", first_block, |now| *now != before);
    merger
}

#[test]
fn law_32_what_the_mirror_had_is_read_after_merges_appends_and_a_failover() {
    fuse::require_fuse();
    let world = World::start_with(SINGLE, "[clients]\nsession_lease = \"2s\"\n");
    let content = Random::new(1).bytes(PIECES * BLOCK);
    let quiet = |name| {
        world.mount(MountSpec { name, region: None, flags: &["--no-bgjob", "--cache-size", "0"], within: Some(15 * SOON) })
    };
    let near = quiet("near");
    write_in_pieces(&near.join("merged"), &content, BLOCK);
    write_in_pieces(&near.join("changed"), &content, BLOCK);
    write_in_pieces(&near.join("log"), &content[..RECORDS * RECORD], RECORD);
    world.worker(MIRROR);
    world.wait_recoverable();
    run(&world, PRIMARY, "replication pause demo");
    write_in_pieces(&near.join("log"), &[1; RECORD], RECORD);
    let changed = File::options().write(true).open(near.join("changed")).unwrap();
    changed.write_all_at(&[2; 4096], CHANGED.start as u64).and_then(|()| changed.sync_all()).unwrap();
    drop(changed);
    near.unmount();
    let (before, merger) = (world.blocks(PRIMARY).len(), mount_near(&world, "merger"));
    let owed = || world.lag_of(MIRROR)["blocks_behind"].as_u64();
    wait_until("both files to be merged", owed, |owed| *owed == Some(2 * PIECES as u64 + 1));
    assert!(world.blocks(PRIMARY).len() >= before + 2 * PIECES);
    merger.unmount();
    wait_follows(&world, MIRROR, PRIMARY);
    world.kill_region(PRIMARY);

    assert_absent(&run(&world, MIRROR, "failover demo --to eu-west --dry-run")["metadata"]["absent"]);
    assert_absent(&run(&world, MIRROR, FAILOVER)["absent"]);
    only_changed_bytes_fail(&quiet("reader"), &content);

    run(&world, MIRROR, "replication resume demo --target eu-west");
    let write_off =
        |name: &str| world.operate(MIRROR, &format!("replication write-off demo --target eu-west --file /{name} --reason lost"));
    wait_until("a write-off to be refused", || write_off("log").text(), |said| said.contains("`farshore heal` salvages"));
    // It ends with 1, because the lost region cannot be synced.
    let healed = world.operate(MIRROR, "heal demo");
    assert!(healed.stderr.contains("salvaged"), "{}", healed.stderr);
    let left = || {
        ["changed", "log"].into_iter().for_each(|name| drop(write_off(name).done()));
        world.standing(MIRROR)
    };
    wait_until("nothing to be owed", left, |standing| standing.recoverable == Some(standing.applied));
    only_changed_bytes_fail(&quiet("later"), &content);
}

#[test]
fn law_32_a_merged_file_is_not_named_as_absent_for_an_older_block_of_another_file() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let content = Random::new(4).bytes(PIECES * BLOCK);
    let near = quiet(&world, "near");
    write_durably(&near.join("lost"), b"text").unwrap();
    world.blocks(PRIMARY).into_values().for_each(|file| fs::remove_file(file).unwrap());
    write_in_pieces(&near.join("merged"), &content, BLOCK);
    near.unmount();
    wait_follows(&world, MIRROR, PRIMARY);
    world.worker(MIRROR);
    let owed = || world.lag_of(MIRROR)["blocks_behind"].as_u64();
    wait_until("all other blocks to be copied", || (owed(), world.blocks(MIRROR).len()), |now| *now == (Some(1), PIECES));
    run(&world, PRIMARY, "replication pause demo");
    let merger = mount_near(&world, "merger");
    wait_until("the file to be merged", owed, |owed| *owed == Some(PIECES as u64 + 1));
    merger.unmount();
    wait_follows(&world, MIRROR, PRIMARY);
    world.kill_region(PRIMARY);
    assert_eq!(paths(&run(&world, MIRROR, FAILOVER)["absent"]), BTreeSet::from(["lost"]));
    assert!(fs::read(quiet(&world, "reader").join("merged")).unwrap() == content);
}

/// A worker leaves this state if a merge drops the blocks while it copies them.
#[test]
fn law_32_a_merged_file_is_not_named_as_absent_if_its_sources_were_copied_unnoticed() {
    let world = paused();
    let content = Random::new(6).bytes(PIECES * BLOCK);
    let caching = |flags| world.mount(MountSpec { name: "near", flags, ..MountSpec::default() });
    let near = caching(&["--no-bgjob"]);
    write_in_pieces(&near.join("merged"), &content, BLOCK);
    world.cli(&["warmup", near.join("merged").to_str().unwrap()]).done();
    near.unmount();
    let sources = world.blocks(PRIMARY);
    for file in sources.values().filter(|file| !fs::read(file).unwrap().starts_with(&content[..BLOCK])) {
        let copy = world.bucket_dir(MIRROR).join(file.strip_prefix(world.bucket_dir(PRIMARY)).unwrap());
        fs::create_dir_all(copy.parent().unwrap()).and_then(|()| fs::copy(file, copy)).unwrap();
    }
    merge(&world).unmount();
    wait_follows(&world, MIRROR, PRIMARY);
    world.kill_region(PRIMARY);
    let expected = json!([{ "offset": 0, "length": BLOCK }]);
    assert_eq!(run(&world, MIRROR, "failover demo --to eu-west --dry-run")["metadata"]["absent"][0]["ranges"], expected);
    assert_eq!(run(&world, MIRROR, FAILOVER)["absent"][0]["ranges"], expected);
    assert!(read_direct(&quiet(&world, "reader").join("merged"), BLOCK..content.len()).as_deref() == Ok(&content[BLOCK..]));

    // A salvage also takes the absent block, from the cache of the mount that has it.
    run(&world, MIRROR, "config demo --bucket us-east=eu-west");
    let _near = caching(&[]);
    wait_until("the salvage", || world.client_logs(), |logs| logs.contains("salvaged from older slices"));
    assert!(fs::read(quiet(&world, "later").join("merged")).unwrap() == content);
}

#[test]
fn law_32_the_mount_that_merged_a_file_of_another_salvages_it_from_its_cache_after_it_is_named_as_absent() {
    let world = paused();
    let content = Random::new(7).bytes(PIECES * BLOCK);
    let writer = quiet(&world, "writer");
    write_in_pieces(&writer.join("merged"), &content, BLOCK);
    writer.unmount();
    let _merger = merge(&world);
    wait_follows(&world, MIRROR, PRIMARY);
    world.kill_region(PRIMARY);
    assert!(world.blocks(MIRROR).is_empty(), "no bucket that is left has a byte of the file");
    assert_eq!(run(&world, MIRROR, FAILOVER)["absent"][0]["ranges"], json!([{ "offset": 0, "length": content.len() }]));

    run(&world, MIRROR, "config demo --bucket us-east=eu-west");
    wait_until("the salvage", || world.client_logs(), |logs| logs.contains("salvaged from older slices"));
    assert!(fs::read(quiet(&world, "later").join("merged")).unwrap() == content);
}

#[test]
fn law_35_a_merged_file_is_named_as_absent_where_its_source_was_damaged() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let content = Random::new(5).bytes(PIECES * BLOCK);
    let near = world.mount(MountSpec { name: "near", flags: &["--no-bgjob"], ..MountSpec::default() });
    write_in_pieces(&near.join("merged"), &content, BLOCK);
    near.unmount();
    world.worker(MIRROR);
    world.wait_recoverable();
    run(&world, PRIMARY, "replication pause demo");
    let is_changed = |file: &std::path::PathBuf| fs::read(file).unwrap().starts_with(&content[3 * BLOCK..4 * BLOCK]);
    let rotten = File::options().write(true).open(world.blocks(MIRROR).into_values().find(is_changed).unwrap());
    rotten.and_then(|file| file.write_all_at(&[0; 16], 0)).unwrap();
    let flags = &["--read-only", "--cache-size", "0"];
    let reader = world.mount(MountSpec { name: "reader", region: Some(MIRROR), flags, ..MountSpec::default() });
    assert!(fs::read(reader.join("merged")).unwrap() == content, "the other bucket has the block");
    let figure = |name: &str| world.lag_of(MIRROR)[name].as_u64();
    wait_until("the damage to be listed", || figure("damaged_blocks"), |damaged| *damaged == Some(1));
    reader.unmount();
    let merger = mount_near(&world, "merger");
    wait_until("the file to be merged", || figure("blocks_behind"), |owed| *owed == Some(PIECES as u64));
    merger.unmount();
    wait_follows(&world, MIRROR, PRIMARY);
    world.kill_region(PRIMARY);
    let absent = &run(&world, MIRROR, FAILOVER)["absent"];
    assert_eq!(absent[0]["ranges"], json!([{ "offset": 3 * BLOCK, "length": BLOCK }]), "{absent}");
}

#[test]
fn law_32_over_a_slow_link_a_merged_file_is_restored_and_is_read_after_a_failover() {
    fuse::require_fuse();
    let link = LineSpec { bytes_per_second: Some(1 << 20), delay: Duration::from_millis(40) };
    let world = World::start_apart_with(SINGLE, &backup_to(MIRROR), link);
    let content = Random::new(3).bytes(PIECES * BLOCK);
    let quiet = |name, region| {
        world.mount(MountSpec { name, region, flags: &["--no-bgjob", "--cache-size", "0"], within: Some(15 * SOON) })
    };
    wait_busy(&world, "the first moment", || world.operate(PRIMARY, "backup").status.success());
    let near = quiet("near", None);
    write_in_pieces(&near.join("merged"), &content, BLOCK);
    near.unmount();
    let (at, at_us) = now();
    world.worker(MIRROR);
    wait_busy(&world, "the moment to be listed", || is_listed(&world, at_us));
    run(&world, PRIMARY, "replication pause demo");
    let merger = mount_near(&world, "merger");
    let owed = || world.lag_of(MIRROR)["blocks_behind"].as_u64();
    wait_until("the file to be merged", owed, |owed| *owed == Some(PIECES as u64));
    merger.unmount();

    // The command runs in the primary's region, so the backup and all blocks cross the link.
    let (old, before) = (Beside(&world, world.scratch("").join("old")), world.line().carried_from(MIRROR));
    world.operate(PRIMARY, &format!("restore demo --at {at} --as old")).done();
    assert!(old.run("cat old:/merged").stdout == content, "the restored file differs");
    assert!(world.line().carried_from(MIRROR) - before >= content.len() as u64);
    drop(old);

    wait_follows(&world, MIRROR, PRIMARY);
    world.kill_region(PRIMARY);
    assert_eq!(paths(&run(&world, MIRROR, FAILOVER)["absent"]), BTreeSet::new());
    assert!(fs::read(quiet("reader", Some(MIRROR)).join("merged")).unwrap() == content, "nobody has changed this file");
}

#[test]
fn space_that_is_cut_off_or_overwritten_comes_back() {
    fuse::require_fuse();
    let world = World::start_with(SINGLE, "[clients]\nsession_lease = \"2s\"\n");
    let (mount, mut content) = (mount_near(&world, "near"), Random::new(2).bytes(PIECES * BLOCK));
    let [cut, overwritten] = ["cut", "overwritten"].map(|name| {
        write_durably(&mount.join(name), &content).unwrap();
        File::options().write(true).open(mount.join(name)).unwrap()
    });
    cut.set_len(1000).unwrap();
    content[4096..].reverse();
    overwritten.write_all_at(&content[4096..], 4096).and_then(|()| overwritten.sync_all()).unwrap();
    let most = (content.len() as u64 + 1000) * 5 / 4 + 2 * BLOCK as u64;
    let stored = |region| world.blocks(region).keys().filter_map(|name| farshore_live::blocks::size_of(name)).sum::<u64>();
    wait_until("the space to come back", || [PRIMARY, MIRROR].map(stored), |all| all.iter().all(|bytes| *bytes <= most));
    world.wait_recoverable();
    let fresh = mount_near(&world, "fresh");
    assert!(fs::read(fresh.join("overwritten")).unwrap() == content && fs::read(fresh.join("cut")).unwrap() == content[..1000]);
}
