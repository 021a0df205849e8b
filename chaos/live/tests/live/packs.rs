//! Small files that share objects: the setting, repacks, failovers, dumps and backups. Timing decides which files share a pack, so no check
//! depends on that.

use crate::backups::{backup_to, is_listed, wait_busy};
use crate::compression::{CANARY, LARGE_BLOCKS};
use crate::encryption::{encrypted_world, files_with};
use crate::handovers::wait_follows;
use crate::keeping::{Beside, now};
use farshore_live::interface::Outputs;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Mount, MountSpec, World, blocks, fuse, process, tree, wait_for};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

const PACKING: &str = "packing = true\n";
const FILE_BYTES: usize = 2000;
/// The files of one directory, where their number is not the point.
const FILES: usize = 48;

fn run(world: &World, line: &str) -> Value {
    world.operate(PRIMARY, &format!("{line} --json")).done().json()
}

#[track_caller]
fn assert_refused(world: &World, line: &str, words: &str) {
    let output = world.operate(PRIMARY, line);
    assert!(!output.status.success() && output.stderr.contains(words), "{line}: {}", output.stderr);
}

fn spec<'a>(name: &'a str, region: &'a str, flags: &'a [&'a str]) -> MountSpec<'a> {
    MountSpec { name, region: Some(region), flags, within: Some(15 * SOON) }
}

/// A mount that neither copies nor repacks.
fn quiet(world: &World, name: &str, region: &str) -> Mount {
    world.mount(spec(name, region, &["--no-bgjob", "--cache-size", "0"]))
}

/// The local directory that has what the volume's directory of this name should have.
fn expected(world: &World, directory: &str) -> PathBuf {
    world.scratch(&format!("expected/{directory}"))
}

/// Runs `tar x` of a new directory in a mount with write-back, and returns when its files are committed.
fn untar(world: &World, directory: &str, files: usize) {
    for at in 0..files {
        let content: Vec<u8> = format!("{directory} {at} {CANARY}\n").bytes().cycle().take(FILE_BYTES).collect();
        fs::write(expected(world, directory).join(format!("{at:03}")), content).unwrap();
    }
    let mount = world.mount(spec(&format!("tar-{directory}"), PRIMARY, &["--writeback", "--no-bgjob"]));
    let mut tar = Command::new("sh");
    tar.args(["-ec", r#"tar c --sort=name "$0" | tar x -C "$1"; sync "$1/$0""#, directory]).arg(mount.path());
    process::succeed(tar.current_dir(expected(world, "")), 5 * SOON);
    mount.unmount();
}

/// Removes the files with these numbers, also from what is expected. Returns when they are purged.
fn remove(world: &World, directory: &str, is_removed: fn(&usize) -> bool) {
    let mount = quiet(world, &format!("rm-{directory}"), PRIMARY);
    for name in (0..FILES).filter(is_removed).map(|at| format!("{at:03}")) {
        fs::remove_file(mount.join(directory).join(&name)).unwrap();
        fs::remove_file(expected(world, directory).join(&name)).unwrap();
    }
    mount.unmount();
    let live = tree::read(&expected(world, "")).unwrap().values().filter(|node| matches!(node, tree::Node::File { .. })).count();
    wait_for("the files to be purged", 3 * SOON, || {
        let report = garbage(world);
        let dead = report["packs"]["dead_bytes"].as_u64()? as usize;
        (report["held"]["files"] == live * FILE_BYTES + dead).then_some(())
    });
}

/// The command ends with 1 while copies are paused, and reports all the same.
fn garbage(world: &World) -> Value {
    world.operate(PRIMARY, "gc demo --json").json()
}

fn dead_bytes(world: &World) -> u64 {
    garbage(world)["packs"]["dead_bytes"].as_u64().unwrap()
}

#[test]
fn the_setting_is_changed_by_the_topology_or_else_by_the_command() {
    let world = World::start_with(LARGE_BLOCKS, "packing = false\n");
    let mut outputs = Outputs::default();
    world.edit_topology(|text| text.replace("packing = false\n", PACKING));
    assert!(world.operate(PRIMARY, "plan").done().text().contains("1. switch packing on"));
    assert_refused(&world, "format more --primary us-east", "switch packing on");
    assert_eq!(run(&world, "config")["packing"], false);

    for verb in ["plan", "apply"] {
        outputs.record(verb, &json!({ "packing": run(&world, verb)["packing"] }));
    }
    outputs.check("json-packs.txt");
    assert!(world.operate(PRIMARY, "plan").done().text().contains("is as declared"));
    assert_refused(&world, "config --packing off", "the topology declares packing = true");

    world.edit_topology(|text| text.replace(PACKING, "") + "[volume.more]\ninitial_primary = \"eu-west\"\n");
    run(&world, "apply");
    assert_eq!(run(&world, "config more --yes")["packing"], true, "a new volume packs");
    assert_eq!(run(&world, "config demo")["packing"], true, "a topology without the key keeps the setting");
    assert_eq!(run(&world, "config demo --packing off")["packing"], false);
    assert!(world.operate(PRIMARY, "config demo --packing on").done().text().contains("packing on"));
}

fn assert_few_objects_are_read_at_the_mirror(world: &World) {
    const MANY: usize = 300;
    untar(world, "tree", MANY);
    world.worker(MIRROR);
    wait_follows(world, MIRROR, PRIMARY);
    world.wait_recoverable();
    // Two would do, but a slow machine writes only a few files while a batch gathers.
    let objects = [PRIMARY, MIRROR].map(|region| world.blocks(region).len());
    println!("objects in the two buckets: {objects:?}");
    assert!(objects.iter().all(|count| (1..=MANY * 2 / 3).contains(count)));
    run(world, "fsck demo");
    let far = world.mount(spec("far", MIRROR, &["--read-only", "--no-bgjob"]));
    world.kill_bucket(PRIMARY);
    tree::assert_equal(&expected(world, "tree"), &far.join("tree"));
}

#[test]
fn an_archive_of_small_files_makes_few_objects() {
    fuse::require_fuse();
    assert_few_objects_are_read_at_the_mirror(&World::start_with(LARGE_BLOCKS, PACKING));
}

#[test]
fn packs_are_compressed_and_encrypted_and_only_the_key_repacks_them() {
    fuse::require_fuse();
    let (world, keys) = encrypted_world(&format!("{PACKING}compression = \"zstd\"\n[clients]\nsession_lease = \"10s\"\n"));
    assert_few_objects_are_read_at_the_mirror(&world);
    world.start_bucket(PRIMARY);
    remove(&world, "tree", |at| at % 8 == 1);
    let [key, hidden] = ["key.pem", "hidden.pem"].map(|name| keys.path().join(name));
    fs::rename(&key, &hidden).unwrap();
    assert_refused(&world, "gc demo --delete", "nothing was repacked");
    fs::rename(&hidden, &key).unwrap();
    assert_eq!(run(&world, "gc demo --delete")["packs"]["dead_bytes"], 0);
    tree::assert_equal(&expected(&world, "tree"), &quiet(&world, "reader", PRIMARY).join("tree"));
    assert_eq!(files_with(&world.dir(), CANARY), Vec::<PathBuf>::new());
}

#[test]
fn a_mount_repacks_what_is_mostly_dead_and_gc_the_rest_while_a_snapshot_keeps_its_files() {
    fuse::require_fuse();
    let world = World::start_with(LARGE_BLOCKS, &format!("{PACKING}[clients]\nsession_lease = \"10s\"\n"));
    ["dense", "sparse"].into_iter().for_each(|directory| untar(&world, directory, FILES));
    remove(&world, "dense", |at| at % 8 == 1);
    remove(&world, "sparse", |at| at % 4 != 1);
    run(&world, "snapshot create demo one");
    run(&world, "dump demo demo.dump");
    let before = dead_bytes(&world);

    let near = world.mount(spec("near", PRIMARY, &[]));
    fs::remove_dir_all(near.join("dense")).unwrap();
    wait_for("the mount to repack", 5 * SOON, || {
        std::thread::sleep(SOON / 20);
        (dead_bytes(&world) < before).then_some(())
    });
    assert!(world.operate(PRIMARY, "gc demo").done().text().contains("packs (dead bytes)"));
    assert_eq!(run(&world, "gc demo --delete")["packs"]["dead_bytes"], 0);

    // The command does not wait for a mirror that is slow.
    world.worker(MIRROR);
    let live = ((FILES - FILES / 8 + FILES / 4) * FILE_BYTES) as u64;
    let stored = |region| world.blocks(region).keys().filter_map(|name| blocks::size_of(name)).sum::<u64>();
    wait_for("the buckets to have only live bytes", 3 * SOON, || ([PRIMARY, MIRROR].map(stored) == [live; 2]).then_some(()));
    assert_refused(&world, "load loaded demo.dump --primary us-east", "a merge or a repack");
    assert_refused(&world, "ls loaded:/", "loaded");
    for mount in [near, quiet(&world, "far", MIRROR)] {
        tree::assert_equal(&expected(&world, ""), &mount.join(".snapshots/one"));
        tree::assert_equal(&expected(&world, "sparse"), &mount.join("sparse"));
    }
    assert_eq!(run(&world, "fsck demo")["metadata"]["faults"], json!([]));
}

#[test]
fn a_worker_repacks_when_no_mount_of_the_whole_volume_runs() {
    fuse::require_fuse();
    let world = World::start(LARGE_BLOCKS);
    world.worker(PRIMARY);
    untar(&world, "old", FILES);
    remove(&world, "old", |at| at % 10 > 0);
    assert!(dead_bytes(&world) > 0);
    wait_for("the worker to repack", Duration::from_secs(150), || {
        std::thread::sleep(Duration::from_secs(3));
        (dead_bytes(&world) == 0).then_some(())
    });
    tree::assert_equal(&expected(&world, "old"), &quiet(&world, "reader", PRIMARY).join("old"));
}

/// A deployment whose mirror has the packs of `old` only as they were before a repack. `settings` are further keys of the volume.
fn with_uncopied_repack(settings: &str, before_the_repack: impl FnOnce(&World)) -> World {
    fuse::require_fuse();
    let world = World::start_with(LARGE_BLOCKS, &format!("{PACKING}{settings}[clients]\nsession_lease = \"10s\"\n"));
    repack_uncopied(&world, before_the_repack);
    world
}

fn repack_uncopied(world: &World, before_the_repack: impl FnOnce(&World)) {
    untar(world, "old", FILES);
    remove(world, "old", |at| at % 2 == 1);
    before_the_repack(world);
    world.worker(MIRROR);
    wait_follows(world, MIRROR, PRIMARY);
    world.wait_recoverable();
    run(world, "replication pause demo");
    let collected = world.operate(PRIMARY, "gc demo --delete");
    assert!(collected.stderr.contains("repacked") && dead_bytes(world) == 0, "{}", collected.stderr);
}

const TWO_ZONES: &str = "zones = 2\n[clients]\nsession_lease = \"3s\"\n";

fn assert_a_further_zone_repacks_and_salvages(world: &World) {
    crate::zones::pin(world, "/old", 1);
    repack_uncopied(world, |_| ());
    world.operate(PRIMARY, "wait demo --region eu-west --metadata --timeout 60s").done();
    world.kill_region(PRIMARY);
    let done = world.operate(MIRROR, "failover demo --to eu-west --at metadata --confirm-dead us-east --json").done().json();
    assert_eq!(done["absent"], json!([]), "{done}");
    world.operate(MIRROR, "replication resume demo --target eu-west").done();
    let healed = world.operate(MIRROR, "heal demo");
    assert!(healed.stderr.contains("salvaged"), "{}", healed.stderr);
    wait_for("the new primary to lack no block", SOON, || (world.lag_of(MIRROR)["blocks_behind"] == 0).then_some(()));
    tree::assert_equal(&expected(world, "old"), &quiet(world, "reader", MIRROR).join("old"));
}

#[test]
fn law_32_a_further_zone_repacks_and_salvages_its_packs() {
    fuse::require_fuse();
    assert_a_further_zone_repacks_and_salvages(&World::start_with(LARGE_BLOCKS, &format!("{PACKING}{TWO_ZONES}")));
}

#[test]
fn law_32_a_further_zone_repacks_and_salvages_its_encrypted_packs() {
    fuse::require_fuse();
    let (world, _keys) = encrypted_world(&format!("{PACKING}{TWO_ZONES}"));
    assert_a_further_zone_repacks_and_salvages(&world);
}

#[test]
fn law_32_an_export_reads_older_packs() {
    let world = with_uncopied_repack("compression = \"lz4\"\n", |_| ());
    let (mount, names) = (quiet(&world, "cutter", PRIMARY), || (0..FILES).step_by(2).map(|at| format!("old/{at:03}")));
    for path in names().flat_map(|name| [mount.join(&name), expected(&world, "").join(name)]) {
        fs::File::options().write(true).open(path).unwrap().set_len(FILE_BYTES as u64 - 1).unwrap();
    }
    mount.unmount();
    wait_follows(&world, MIRROR, PRIMARY);
    world.kill_region(PRIMARY);
    let lost = world.scratch("lost");
    let failover = format!("failover demo --to eu-west --at data --confirm-dead us-east --export {}", lost.display());
    world.operate(MIRROR, &failover).done();
    for name in names() {
        assert_eq!(fs::read(lost.join("epoch-1").join(&name)).unwrap(), fs::read(expected(&world, "").join(name)).unwrap());
    }
}

#[test]
fn law_32_a_restore_reads_older_packs_and_a_salvage_keeps_them_shared() {
    let world = with_uncopied_repack(&format!("compression = \"lz4\"\n{}", backup_to(MIRROR)), |world| {
        run(world, "snapshot create demo one");
        wait_busy(world, "the first moment", || world.operate(PRIMARY, "backup").status.success());
    });
    run(&world, "clone demo:/old demo:/clone");
    wait_follows(&world, MIRROR, PRIMARY);
    let packs = garbage(&world)["packs"].clone();
    world.kill_region(PRIMARY);
    world.operate(MIRROR, "failover demo --to eu-west --at metadata --confirm-dead us-east").done();
    world.operate(MIRROR, "replication resume demo --target eu-west").done();
    world.operate(MIRROR, "format restored --primary eu-west --no-doctor").done();
    wait_busy(&world, "the backup to have the clone", || {
        let restored = world.operate(MIRROR, "restore demo --as restored --at 0s --from eu-west --path /clone");
        assert!(!restored.stderr.contains("has holes"), "{}", restored.stderr);
        restored.status.success()
    });
    tree::assert_equal(&expected(&world, "old"), world.mount_volume("restored", spec("restored", MIRROR, &[])).path());

    let dump_warns = || world.operate(MIRROR, "dump demo demo.dump").done().stderr.contains("run `farshore heal`");
    assert!(dump_warns());
    let healed = world.operate(MIRROR, "heal demo");
    assert!(healed.stderr.contains("salvaged"), "{}", healed.stderr);
    wait_for("a dump without a warning", SOON, || (!dump_warns()).then_some(()));
    let began = std::time::Instant::now();
    let collected = world.operate(MIRROR, "gc demo --json");
    assert!(began.elapsed().as_secs() < 40, "gc has waited for the dead region: {}", collected.stderr);
    assert!(!collected.status.success() && collected.stderr.contains(PRIMARY), "{}", collected.stderr);
    assert_eq!(collected.json()["packs"], packs);
    let reader = quiet(&world, "reader", MIRROR);
    ["old", "clone", ".snapshots/one/old"].iter().for_each(|it| tree::assert_equal(&expected(&world, "old"), &reader.join(it)));
}

#[test]
fn law_32_a_failover_keeps_repacked_files_and_names_those_of_packs_that_were_never_copied() {
    let world = with_uncopied_repack("", |_| ());
    let copied = world.blocks(MIRROR);
    untar(&world, "new", FILES);
    remove(&world, "new", |at| *at == 0);
    wait_follows(&world, MIRROR, PRIMARY);
    world.kill_region(PRIMARY);
    assert!(world.blocks(MIRROR).keys().all(|name| copied.contains_key(name)), "no new pack was copied");

    let done = world.operate(MIRROR, "failover demo --to eu-west --at metadata --confirm-dead us-east --json").done().json();
    let absent = done["absent"].as_array().unwrap().iter();
    let absent: BTreeMap<_, _> = absent.map(|file| (file["path"].as_str().unwrap().to_owned(), &file["ranges"])).collect();
    let whole = json!([{ "offset": 0, "length": FILE_BYTES }]);
    assert_eq!(absent, (1..FILES).map(|at| (format!("/new/{at:03}"), &whole)).collect());
    let reader = quiet(&world, "reader", MIRROR);
    tree::assert_equal(&expected(&world, "old"), &reader.join("old"));
    assert_eq!(fs::read(reader.join("new/001")).unwrap_err().raw_os_error(), Some(libc::EIO));
}

/// Clones two files of `tree` until their pack has more than the 4,096 references that any other slice may have. Returns the name of
/// one of them, and the path of its last clone.
fn crowd_a_pack(world: &World) -> (String, String) {
    let mut packs = BTreeMap::<String, Vec<String>>::new();
    let names = (0..FILES).map(|at| format!("{at:03}")).filter(|name| expected(world, "tree").join(name).exists());
    let mut full = names.filter_map(|name| {
        let pack =
            packs.entry(run(world, &format!("info demo:/tree/{name} --blocks"))["blocks"][0]["block"].to_string()).or_default();
        pack.push(name);
        (pack.len() == 2).then(|| pack.clone())
    });
    let (names, mount) = (full.next().expect("two files share a pack"), quiet(world, "cloner", PRIMARY));
    (0..=5).for_each(|level| fs::create_dir(mount.join(format!("level{level}"))).unwrap());
    mount.unmount();
    let clone = |from: String, to: String| drop(run(world, &format!("clone demo:/{from} demo:/{to}")));
    (0..4).for_each(|at| clone(format!("tree/{}", names[at % 2]), format!("level0/{at}")));
    for level in 1..=5 {
        (0..4).for_each(|at| clone(format!("level{}", level - 1), format!("level{level}/{at}")));
    }
    (names[1].clone(), format!("level5{}", "/3".repeat(6)))
}

#[test]
fn packed_files_come_back_from_a_dump_and_from_a_backup() {
    fuse::require_fuse();
    let world = World::start_with(LARGE_BLOCKS, &format!("{PACKING}compression = \"lz4\"\n{}", backup_to(MIRROR)));
    world.worker(MIRROR);
    wait_busy(&world, "the first moment", || world.operate(PRIMARY, "backup").status.success());
    untar(&world, "tree", FILES);
    remove(&world, "tree", |at| at % 8 == 0);
    let (at, at_us) = now();
    wait_busy(&world, "the moment to be listed", || is_listed(&world, at_us));

    let restored = Beside(&world, world.scratch("").join("restored"));
    world.operate(MIRROR, &format!("restore demo --at {at} --as restored")).done();
    let (point, _watchdog) = restored.mount("restored");
    tree::assert_equal(&expected(&world, "tree"), &point.join("tree"));
    assert!(String::from_utf8_lossy(&restored.run("config").stdout).contains("packing on"));

    let (name, last_clone) = crowd_a_pack(&world);
    run(&world, "dump demo demo.dump");
    let packs = run(&world, "gc demo")["packs"].clone();
    // The backup keeps the old packs, which the dump names.
    assert_eq!(run(&world, "gc demo --delete")["packs"]["dead_bytes"], 0);
    run(&world, "load loaded demo.dump --primary us-east");
    let loaded = world.mount_volume("loaded", spec("loaded", PRIMARY, &["--no-bgjob"]));
    tree::assert_equal(&expected(&world, "tree"), &loaded.join("tree"));
    assert_eq!(fs::read(loaded.join(&last_clone)).unwrap(), fs::read(expected(&world, "tree").join(name)).unwrap());
    run(&world, "fsck loaded");
    assert_eq!(run(&world, "gc loaded")["packs"], packs, "the packs are recognised");
}
