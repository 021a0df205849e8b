//! The scrub (laws 15, 16).

use crate::backups::{self, backup_to, is_listed, objects, wait_busy};
use crate::handovers::wait_until;
use crate::keeping::{Beside, windows};
use farshore_live::topology::{self, DATA};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{MountSpec, World, WorldOptions, fuse, wait_for};
use farshore_wire::admin::AdminCall;
use farshore_wire::scrub::Hurry;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

const ONE: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };

fn write(world: &World, name: &str, blocks: usize) {
    let source = world.scratch("source").join(name);
    fs::write(&source, vec![7; blocks << 16]).unwrap();
    world.cli(&["cp", &source.to_string_lossy(), &format!("demo:/{name}")]).done();
}

/// An object's file, with what it had first.
struct Spoiled(PathBuf, u8);

impl Spoiled {
    fn flip(path: &Path) -> Spoiled {
        let mut bytes = fs::read(path).unwrap();
        bytes[0] ^= 1;
        fs::write(path, &bytes).unwrap();
        Spoiled(path.to_owned(), bytes[0] ^ 1)
    }

    fn is_repaired(&self) -> bool {
        fs::read(&self.0).is_ok_and(|bytes| bytes[0] == self.1)
    }
}

fn nth(world: &World, region: &str, at: usize) -> PathBuf {
    world.blocks(region).into_values().nth(at).expect("there are blocks")
}

/// A figure of each region in the output of `scrub --json`.
fn each(scrubbed: &Value, key: &str) -> Value {
    let regions = scrubbed["volumes"][0]["regions"].as_array().unwrap().iter();
    Value::Object(regions.map(|region| (region["region"].as_str().unwrap().to_owned(), region[key].clone())).collect())
}

fn verified(world: &World) -> Vec<bool> {
    world.status()["buckets"].as_array().unwrap().iter().map(|bucket| bucket["verified_us"].is_u64()).collect()
}

#[test]
fn law_16_a_scrub_finds_what_no_listing_shows_and_repairs_it_from_another_region() {
    let world = World::start_from(|| topology::made(ONE) + &topology::data_region());
    [PRIMARY, MIRROR].iter().for_each(|region| world.worker(region));
    write(&world, "file", 6);
    for region in [MIRROR, DATA] {
        world.operate(PRIMARY, &format!("wait demo --region {region}")).done();
    }
    let spoiled = [(MIRROR, 0), (DATA, 1)].map(|(region, at)| Spoiled::flip(&nth(&world, region, at)));
    for line in ["fsck demo", "heal demo --dry-run"] {
        let text = world.operate(PRIMARY, line).done().text();
        assert!(!text.contains("damaged"), "nothing was read: {text}");
    }
    assert_eq!(verified(&world), [false; 3]);
    let removed = nth(&world, PRIMARY, 2);
    fs::remove_file(&removed).unwrap();

    let scrubbed = world.operate(PRIMARY, "scrub --json").done().json();
    assert_eq!(each(&scrubbed, "blocks"), json!({ PRIMARY: 6, MIRROR: 6, DATA: 6 }));
    assert_eq!(each(&scrubbed, "damaged"), json!({ PRIMARY: 1, MIRROR: 1, DATA: 1 }));
    assert!(spoiled.iter().all(Spoiled::is_repaired) && removed.exists());
    wait_until("`status` to show it", || verified(&world), |verified| *verified == [true; 3]);

    for region in [PRIMARY, MIRROR, DATA] {
        Spoiled::flip(&nth(&world, region, 3));
    }
    let lost = world.operate(PRIMARY, &format!("scrub demo --target {MIRROR}"));
    assert_eq!(lost.status.code(), Some(1), "{}", lost.stderr);
    assert!(lost.text().contains("1 block is still damaged") && lost.text().contains("/file"), "{}", lost.text());
    assert!(world.operate(PRIMARY, "scrub --target nowhere").stderr.contains("no volume that is scrubbed has a region"));
}

#[test]
fn a_scrub_runs_by_itself_and_takes_a_bucket_that_is_down_for_no_damage() {
    let world = World::start_with(ONE, "scrub = { every = \"2s\" }\n");
    world.worker(MIRROR);
    write(&world, "file", 3);
    world.wait_recoverable();
    let spoiled = Spoiled::flip(&nth(&world, MIRROR, 1));
    wait_for("the block to be repaired", 2 * SOON, || spoiled.is_repaired().then_some(()));
    let state = || world.replication_of(MIRROR);
    wait_until("a clean pass", state, |it| it["scrub"]["blocks"] == 3 && it["scrub"]["damaged"] == 0);

    world.kill_bucket(MIRROR);
    let is_stuck = |it: &Value| it["scrub"]["problem"].as_str().is_some_and(|why| why.contains("cannot be read"));
    let stuck = wait_until("the scrub to wait for the bucket", state, is_stuck);
    assert_eq!([&stuck["scrub"]["damaged"], &stuck["scrub"]["unreadable"], &stuck["figures"]["blocks_damaged"]], [&json!(0); 3]);
    let dead = world.operate(PRIMARY, &format!("scrub --target {MIRROR}"));
    assert!(dead.status.code() == Some(1) && dead.stderr.contains("the bucket of eu-west"), "{}", dead.stderr);
}

#[test]
fn a_pass_goes_on_where_it_was_after_a_restart() {
    let world = World::start_from(|| topology::without_mirror(ONE) + "scrub = { bandwidth = \"128KiB/s\" }\n");
    write(&world, "file", 300);
    world.worker(PRIMARY);
    let hurry = Some(Hurry { pass: 1, bytes_per_second: Some(128 << 10) });
    world.call(PRIMARY, AdminCall::Scrub { region: None, hurry }).unwrap();
    let scrub = || world.replication_of(PRIMARY)["scrub"].clone();
    // Two blocks are read in a second, and the position is stored every five seconds.
    let before = wait_until("a part to be read", scrub, |it| it["running"] == true && it["blocks"].as_u64() >= Some(24));
    world.stop_workers();
    world.kill_all();
    world.up();
    let after = wait_until("the new leader to answer", scrub, |it| it.is_object());
    assert!(after["pass"] == before["pass"] && after["blocks"].as_u64() > Some(0), "{after}");
    // The pass is beyond this block, so it is the next one that finds it.
    let first = world.blocks(PRIMARY).into_iter().find(|(name, _)| name.ends_with("_0_65536")).unwrap().1;
    Spoiled::flip(&first);
    let resumed = world.operate(PRIMARY, "scrub --resume --json").done().json();
    assert_eq!([each(&resumed, "blocks"), each(&resumed, "damaged")], [json!({ PRIMARY: 300 }), json!({ PRIMARY: 0 })]);
    assert_eq!(each(&world.operate(PRIMARY, "scrub --json").json(), "unrepaired"), json!({ PRIMARY: 1 }));
}

#[test]
fn a_scrub_covers_all_zones_with_their_packs_and_needs_no_key() {
    fuse::require_fuse();
    let keys = tempfile::tempdir().unwrap();
    let key = keys.path().join("key.pem");
    crate::encryption::make_key(&key, &[]);
    let more = format!("encryption = {{ key = {{ file = {key:?} }} }}\npacking = true\ncompression = \"zstd\"\n");
    let world = crate::zones::start_from(2, || topology::made(ONE) + &more);
    let mount = world.mount(MountSpec { flags: &["--writeback", "--no-bgjob"], ..MountSpec::default() });
    for at in 0..20 {
        fs::write(mount.join(format!("z1/{at}")), [at; 2000]).unwrap();
    }
    fs::write(mount.join("large"), [9; 150_000]).unwrap();
    world.cli(&["umount", &mount.path().to_string_lossy()]).done();
    fs::remove_file(&key).unwrap();
    world.worker(MIRROR);
    world.operate(PRIMARY, &format!("wait demo --region {MIRROR}")).done();
    let spoiled = Vec::from_iter(world.blocks(MIRROR).values().map(|path| Spoiled::flip(path)));
    let scrubbed = world.operate(PRIMARY, "scrub --json").done().json();
    assert_eq!(each(&scrubbed, "damaged"), json!({ PRIMARY: 0, MIRROR: spoiled.len() }));
    assert_eq!(each(&scrubbed, "blocks"), json!({ PRIMARY: spoiled.len(), MIRROR: spoiled.len() }));
    assert!(spoiled.iter().all(Spoiled::is_repaired));
}

/// The files of the objects in the mirror's bucket whose paths contain this text.
fn stored(world: &World, part: &str) -> Vec<PathBuf> {
    objects(world, part).into_iter().filter(|path| path.ends_with('=')).map(PathBuf::from).collect()
}

fn of_backup(scrubbed: &Value) -> [&Value; 3] {
    ["damaged", "unrepaired", "unreadable"].map(|key| &scrubbed["volumes"][0]["backups"][0][key])
}

#[test]
fn law_16_a_scrub_repairs_a_checkpoint_and_the_blocks_that_only_a_backup_needs() {
    let world = World::start_with(ONE, &backup_to(&format!("{PRIMARY}\", \"{MIRROR}")));
    world.worker(MIRROR);
    wait_busy(&world, "the first moment", || !windows(&world).is_empty());
    write(&world, "removed", 2);
    world.wait_recoverable();
    world.operate(PRIMARY, "rm demo:/removed").done();
    let held = || world.replication_of(MIRROR)["ledger"]["deletion_held_bytes"].as_u64();
    wait_busy(&world, "the blocks to be dropped", || held() >= Some(2 << 16));
    let (_, after_us) = backups::write(&world, "later");
    let in_both = || {
        let twin = |path: &PathBuf| world.bucket_dir(PRIMARY).join(path.strip_prefix(world.bucket_dir(MIRROR)).unwrap());
        let is_complete = |path: &PathBuf| path.with_file_name("complete=").exists();
        stored(&world, "/000000=").into_iter().find(|part| is_complete(part) && twin(part).exists())
    };
    let is_confirmed = || windows(&world).iter().any(|(_, until_us)| *until_us >= after_us);
    wait_busy(&world, "both buckets to have the backup", || is_confirmed() && in_both().is_some());
    let removed = Vec::from_iter(world.blocks(MIRROR).into_iter().filter(|(name, _)| name.ends_with("_65536")));
    let spoiled = [Spoiled::flip(&in_both().unwrap()), Spoiled::flip(&removed[0].1)];
    fs::remove_file(&removed[1].1).unwrap();

    let scrubbed = world.operate(PRIMARY, &format!("scrub --target {MIRROR} --json")).done().json();
    assert_eq!(of_backup(&scrubbed), [&json!(3), &json!(0), &json!(0)], "{scrubbed}");
    assert!(spoiled.iter().all(Spoiled::is_repaired) && removed[1].1.exists());

    // The other bucket has the entries of a deleted segment, and of one that another segment has replaced.
    let all = || Vec::from_iter(BTreeSet::from_iter(stored(&world, "/log/")));
    let earlier = all().len();
    wait_busy(&world, "further segments", || all().len() >= earlier + 6);
    let segments = all().split_off(earlier);
    fs::remove_file(&segments[0]).unwrap();
    fs::copy(&segments[2], &segments[3]).unwrap();
    let scrubbed = world.operate(PRIMARY, &format!("scrub --target {MIRROR} --json")).done().json();
    assert_eq!(of_backup(&scrubbed), [&json!(2), &json!(0), &json!(0)], "{scrubbed}");
}

#[test]
fn a_backup_that_has_rotted_lists_no_moment_that_needs_the_damage_and_begins_anew() {
    let world = World::start_with(ONE, &backup_to(MIRROR));
    world.worker(MIRROR);
    wait_busy(&world, "the first moment", || !windows(&world).is_empty());
    let (_, at_us) = backups::write(&world, "file");
    wait_busy(&world, "the moment to be listed", || is_listed(&world, at_us));
    world.kill_node("use-a");
    let all = [stored(&world, "/000000="), stored(&world, "/log/")].concat();
    all.iter().for_each(|path| drop(Spoiled::flip(path)));
    world.up();

    let scrubbed = world.operate(PRIMARY, "scrub");
    assert!(scrubbed.status.code() == Some(1) && scrubbed.text().contains("still damaged or unread"), "{}", scrubbed.stderr);
    wait_until("`status` to say so", || world.operate(PRIMARY, "status").text(), |text| text.contains("a scrub of the backup"));
    assert!(!is_listed(&world, at_us));
    wait_for("a new checkpoint to be listed", 2 * SOON, || windows(&world).pop());
    let restored = Beside(&world, world.scratch("").join("last"));
    world.operate(PRIMARY, "restore demo --as last").done();
    assert_eq!(restored.run("cat last:/file").stdout, b"file");
    drop(restored);

    // Nothing was deleted, so the moments come back with the bytes.
    all.iter().for_each(|path| drop(Spoiled::flip(path)));
    assert_eq!(of_backup(&world.operate(PRIMARY, "scrub --json").done().json()), [&json!(0); 3]);
    assert!(is_listed(&world, at_us));
}

#[test]
fn a_checkpoint_that_another_one_has_replaced_is_not_restored_and_a_scrub_finds_it() {
    let world = World::start_with(ONE, &backup_to(MIRROR));
    world.worker(MIRROR);
    let parts =
        || Vec::from_iter(BTreeSet::from_iter(stored(&world, "/complete=").iter().map(|path| path.with_file_name("000000="))));
    wait_busy(&world, "two checkpoints", || parts().len() >= 2 && !windows(&world).is_empty());
    world.kill_node("use-a");
    let parts = parts();
    fs::copy(&parts[0], parts.last().unwrap()).unwrap();
    let restored = world.operate(MIRROR, "restore demo --as last");
    assert!(!restored.status.success() && restored.stderr.contains("has the state after entry"), "{}", restored.stderr);
    world.up();
    assert_eq!(of_backup(&world.operate(PRIMARY, "scrub --json").json()), [&json!(1), &json!(1), &json!(0)]);
}
