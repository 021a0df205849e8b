//! What a backup promises: each listed moment comes back from its bucket alone, and a restore can be broken off.

use crate::keeping::{Beside, exact_time, now, windows};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{MountSpec, World, WorldOptions, fuse, tree, wait_for};
use serde_json::Value;
use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::Path;
use std::process::Stdio;

const SINGLE: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };

pub fn backup_to(region: &str) -> String {
    format!("[volume.demo.backup]\nevery = \"3s\"\nkeep = \"1d\"\nto = [\"{region}\"]\n")
}

/// Whether `farshore backup` lists this moment.
pub fn is_listed(world: &World, at_us: u64) -> bool {
    is_listed_of(world, "demo", at_us)
}

/// The same for any volume.
pub fn is_listed_of(world: &World, volume: &str, at_us: u64) -> bool {
    let listed = world.operate(PRIMARY, &format!("backup {volume} --json"));
    let listed: Vec<Value> = serde_json::from_slice(&listed.stdout).unwrap_or_default();
    listed.iter().any(|window| (window["from_us"].as_u64()..=window["until_us"].as_u64()).contains(&Some(at_us)))
}

/// Writes a file whose content is its name, and returns a moment after that.
pub fn write(world: &World, name: &str) -> (String, u64) {
    fs::write(world.scratch("source").join(name), name).unwrap();
    world.operate(PRIMARY, &format!("cp source/{name} demo:/")).done();
    now()
}

/// Waits for a condition. Each look adds entries to the log, since a backup ends with its last entry.
pub fn wait_busy(world: &World, what: &str, is: impl Fn() -> bool) {
    wait_busy_in(world, "demo", what, is);
}

/// The same for any volume.
pub fn wait_busy_in(world: &World, volume: &str, what: &str, is: impl Fn() -> bool) {
    fs::write(world.scratch("source").join("empty"), "").unwrap();
    wait_for(what, 2 * SOON, || {
        is().then_some(()).or_else(|| {
            world.operate(PRIMARY, &format!("cp source/empty {volume}:/")).done();
            std::thread::sleep(std::time::Duration::from_millis(500));
            None
        })
    });
}

/// The objects of the mirror's bucket whose paths contain this text.
pub fn objects(world: &World, part: &str) -> Vec<String> {
    let (mut pending, mut found) = (vec![world.bucket_dir(MIRROR)], vec![]);
    while let Some(path) = pending.pop() {
        match fs::read_dir(&path) {
            Ok(entries) => pending.extend(entries.flatten().map(|entry| entry.path())),
            Err(_) => found.push(path.display().to_string()),
        }
    }
    found.retain(|path| path.contains(part));
    found
}

/// The time in the path of a segment, or of a checkpoint's object.
fn time_of(path: &str) -> Option<u64> {
    path.rsplit('-').next()?.split(['/', '=']).next()?.parse().ok()
}

/// Waits until the mirror's bucket has the log beyond a moment, with or without its blocks.
fn wait_logged(world: &World, at_us: u64) {
    wait_busy(world, "the log to be uploaded", || objects(world, "/log/").iter().any(|path| time_of(path) > Some(at_us)));
}

fn beside<'a>(world: &'a World, name: &str) -> Beside<'a> {
    Beside(world, world.scratch("").join(name))
}

#[test]
fn every_listed_moment_comes_back_from_its_bucket_alone() {
    let world = World::start_with(SINGLE, &backup_to(MIRROR));
    world.worker(MIRROR);
    wait_busy(&world, "the first moment", || world.operate(PRIMARY, "backup").status.success());
    world.operate(PRIMARY, "replication pause demo").done();
    let (at, at_us) = write(&world, "brief");
    world.operate(PRIMARY, "rm demo:/brief").done();
    let (_, kept_us) = write(&world, "kept");
    wait_logged(&world, kept_us);
    let is_listed_in_pause = is_listed(&world, at_us);

    world.operate(PRIMARY, "replication resume demo").done();
    wait_busy(&world, "both moments to be listed", || is_listed(&world, at_us) && is_listed(&world, kept_us));

    // While no bucket has the block of a removed file, only the moments after its purge are complete.
    world.operate(PRIMARY, "replication pause demo").done();
    let (_, hidden_us) = write(&world, "hidden");
    world.operate(PRIMARY, "rm demo:/hidden").done();
    let (_, removed_us) = now();
    wait_logged(&world, removed_us);
    let put_back = hide_block(&world, "hidden".len());
    world.operate(PRIMARY, "replication resume demo").done();
    wait_busy(&world, "a moment after the gap to be listed", || windows(&world).iter().any(|(from_us, _)| *from_us > hidden_us));
    let is_listed_without_block = is_listed(&world, hidden_us);
    put_back();
    wait_busy(&world, "the gap to be closed", || is_listed(&world, hidden_us));

    world.operate(PRIMARY, "replication pause demo").done();
    let (_, owed_us) = write(&world, "owed");
    wait_logged(&world, owed_us);
    world.kill_node("use-a");
    world.kill_bucket(PRIMARY);
    let old = beside(&world, "old");
    world.operate(MIRROR, &format!("restore demo --at {at} --as old")).done();
    assert_eq!(old.run("cat old:/brief").stdout, b"brief");
    drop(old);
    assert_eq!([is_listed_in_pause, is_listed_without_block, is_listed(&world, owed_us)], [false; 3]);

    let last = beside(&world, "last");
    let restored = world.operate(MIRROR, "restore demo --as last").done();
    assert!(restored.stderr.contains("the last complete moment is restored"), "{}", restored.stderr);
    assert_eq!((last.run("cat last:/kept").stdout, last.run("ls last:/owed").status.success()), (b"kept".to_vec(), false));
    drop(last);

    // The advice gives the newest changes with holes, and a repetition fills them when the other bucket is back.
    let newest = beside(&world, "newest");
    let partial = world.operate(MIRROR, "restore demo --at 0s --as newest");
    assert!(partial.status.code() == Some(1) && partial.stderr.contains("1 file lacks blocks"), "{}", partial.stderr);
    world.start_bucket(PRIMARY);
    world.operate(MIRROR, "restore demo --at 0s --as newest").done();
    assert_eq!(newest.run("cat newest:/owed").stdout, b"owed");
    drop(newest);

    world.up();
    world.edit_topology(|text| text.replace(&backup_to(MIRROR), ""));
    world.operate(PRIMARY, "apply").done();
    assert!(!is_listed(&world, at_us), "nothing keeps its blocks any more");
}

#[test]
fn the_last_moment_before_a_gap_in_the_log_comes_back_and_one_within_it_is_refused() {
    let world = World::start_with(SINGLE, &backup_to(MIRROR));
    world.worker(MIRROR);
    wait_busy(&world, "the first moment", || world.operate(PRIMARY, "backup").status.success());
    wait_logged(&world, write(&world, "kept").1);
    let end_us = objects(&world, "/log/").iter().filter_map(|path| time_of(path)).max().unwrap();
    let (lost, lost_us) = write(&world, "lost");
    let later = |part, us| Vec::from_iter(objects(&world, part).into_iter().filter(|path| time_of(path) > Some(us)));
    wait_busy(&world, "checkpoints after the gap", || later("/complete", lost_us).len() > 1);
    world.kill_node("use-a");
    let mut checkpoints = later("/complete", end_us);
    checkpoints.sort();
    checkpoints.pop();
    later("/log/", end_us).iter().chain(&checkpoints).for_each(|path| fs::remove_file(path).unwrap());

    let old = beside(&world, "old");
    let refused = world.operate(MIRROR, &format!("restore demo --at {lost} --as old"));
    assert!(refused.stderr.contains("has no log between"), "{}", refused.stderr);
    world.operate(MIRROR, &format!("restore demo --at {} --as old", exact_time(end_us))).done();
    assert_eq!(old.run("cat old:/kept").stdout, b"kept");
    world.up();
}

/// Takes the only block of this length out of the primary's bucket. The result puts it back.
fn hide_block(world: &World, length: usize) -> impl FnOnce() + use<> {
    let block = world.blocks(PRIMARY).into_iter().find(|(name, _)| name.ends_with(&format!("_{length}"))).unwrap().1;
    let aside = world.scratch("aside").join(length.to_string());
    fs::rename(&block, &aside).unwrap();
    move || fs::rename(aside, block).unwrap()
}

const WRITE_OFF: &str = "replication write-off demo --target eu-west --file /failing";

/// A world in which the only block of `/failing` is lost and written off. Returns a moment with that file, and how to bring the block back.
fn with_a_written_off_block() -> (World, u64, impl FnOnce()) {
    let world = World::start_with(SINGLE, &backup_to(MIRROR));
    let run = |line: &str| world.operate(PRIMARY, line);
    world.worker(MIRROR);
    wait_busy(&world, "the first moment", || run("backup").status.success());

    run("replication pause demo").done();
    let (_, failing_us) = write(&world, "failing");
    let put_back = hide_block(&world, "failing".len());
    run("replication resume demo").done();
    wait_busy(&world, "the write-off", || run(&format!("{WRITE_OFF} --reason lost")).text().contains("1 block written off"));
    wait_busy(&world, "the backup to complain", || run("status").text().contains("blocks that are written off"));
    wait_logged(&world, now().1);
    (world, failing_us, put_back)
}

#[test]
fn a_moment_is_not_listed_while_a_block_of_it_is_written_off() {
    let (world, failing_us, put_back) = with_a_written_off_block();
    let run = |line: &str| world.operate(PRIMARY, line);
    assert!(!is_listed(&world, failing_us));
    put_back();
    run(&format!("{WRITE_OFF} --undo")).done();
    wait_busy(&world, "the moment to be listed", || is_listed(&world, failing_us));
    wait_busy(&world, "the complaint to end", || !run("status").text().contains("lacks some moments"));
}

#[test]
fn a_moment_with_a_written_off_block_is_not_listed_after_its_file_is_removed() {
    let (world, failing_us, _) = with_a_written_off_block();
    world.operate(PRIMARY, "rm demo:/failing").done();
    // The next window begins when the file is purged, which is some seconds after its removal.
    let (_, removed_us) = now();
    wait_busy(&world, "a later window", || windows(&world).iter().any(|(from_us, _)| *from_us > removed_us));
    assert!(!is_listed(&world, failing_us));
}

/// Starts a restore, and kills it when it has come so far.
fn kill_restore(world: &World, temporary: &Path, step: &str, has_come: impl Fn() -> bool) {
    let mut command = world.command(&["restore", "demo", "--as", "old"]);
    let mut restore = command.env("TMPDIR", temporary).stdout(Stdio::null()).spawn().unwrap();
    wait_for(step, 2 * SOON, || {
        assert_eq!(restore.try_wait().unwrap(), None, "the restore has ended before {step}");
        has_come().then_some(())
    });
    restore.kill().and_then(|()| restore.wait()).unwrap();
}

#[test]
fn a_restore_that_is_killed_at_any_step_goes_on_with_the_same_moment() {
    fuse::require_fuse();
    let world = World::start_with(SINGLE, &backup_to(MIRROR));
    let live = world.mount(MountSpec { name: "live", ..MountSpec::default() });
    wait_busy(&world, "the first moment", || world.operate(PRIMARY, "backup").status.success());
    fs::create_dir(live.join("top")).unwrap();
    tree::write(&live.join("top/tree"), 150, 150_000, 7);
    fs::write(live.join("top/first"), "linked").and_then(|()| fs::hard_link(live.join("top/first"), live.join("again"))).unwrap();
    symlink("nowhere", live.join("link")).unwrap();
    let (_, written_us) = now();
    wait_busy(&world, "the tree to be listed", || is_listed(&world, written_us));
    let (expected, blocks) = (tree::read(live.path()).unwrap(), objects(&world, "/demo/chunks/").len());

    let (old, temporary) = (beside(&world, "old"), world.scratch("temporary"));
    let journal = world.scratch("").join("old.restore");
    kill_restore(&world, &temporary, "its directory", || old.1.exists());
    let (_, later_us) = write(&world, "later");
    wait_busy(&world, "a later change to be listed", || is_listed(&world, later_us));
    kill_restore(&world, &temporary, "its node", || old.1.join(".farshore/nodes/node").exists());
    kill_restore(&world, &temporary, "its first block", || !objects(&world, "/old/chunks/").is_empty());
    kill_restore(&world, &temporary, "a third of its blocks", || objects(&world, "/old/chunks/").len() > blocks / 3);
    assert_eq!(fs::read_dir(&temporary).unwrap().count(), 0);
    let other = world.operate(PRIMARY, "restore demo --path /top --as old");
    assert!(other.stderr.contains("another restore is unfinished"), "{}", other.stderr);

    world.operate(PRIMARY, "restore demo --as old").done();
    let (point, _watchdog) = old.mount("old");
    assert_eq!(tree::differences(&tree::read(&point).unwrap(), &expected), [""; 0]);
    let [first, again] = ["top/first", "again"].map(|name| point.join(name).metadata().unwrap());
    assert_eq!((first.ino(), first.nlink()), (again.ino(), 2));
    for directory in ["top", "top/tree"] {
        let [copy, original] =
            [point.as_path(), live.path()].map(|root| root.join(directory).metadata().unwrap().modified().unwrap());
        assert_eq!(copy, original, "{directory}");
    }
    let finished = world.operate(PRIMARY, "restore demo --as old");
    assert!(finished.stderr.contains("is no unfinished restore") && !journal.exists(), "{}", finished.stderr);
}
