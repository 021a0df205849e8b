//! Mounts that answer reads from memory, under promises (law 29). A mount never waits long for a promise, so a busy machine adds queries. The
//! counts of warm reads are therefore those of the first undisturbed pass.

use farshore_client::internal::fuse::MountControl;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Mount, MountSpec, World, WorldOptions, fuse, wait_for};
use std::fs::{self, File};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

const SINGLE: WorldOptions = WorldOptions { nodes: 1, block_size: "4MiB" };
/// With these flags every call of a program reaches the mount.
const UNCACHED: &str = "--attr-cache 0 --entry-cache 0 --dir-entry-cache 0";

fn mount(world: &World, name: &str, region: &str, flags: &str) -> Mount {
    let flags: Vec<&str> = flags.split_whitespace().chain(["--no-bgjob"]).collect();
    world.mount(MountSpec { name, region: Some(region), flags: &flags, within: Some(15 * SOON) })
}

/// The calls to the cluster, and the kernel's requests, that `work` causes.
fn cost(mount: &Mount, work: impl FnOnce()) -> (u64, u64) {
    let control = MountControl::of(mount.path()).unwrap();
    let count = || control.stats().map(|it| (it.metadata.count, it.operations.values().map(|op| op.count).sum::<u64>())).unwrap();
    let before = count();
    work();
    let after = count();
    (after.0 - before.0, after.1 - before.1)
}

/// Repeats `work` until it needs no query.
fn warm(mount: &Mount, work: impl Fn()) {
    wait_for("reads without a query", 3 * SOON, || (cost(mount, &work).0 == 0).then_some(()));
}

/// The names of a directory, each with its mode and its content, and whether it has the name `new`.
fn view(directory: &Path) -> (Vec<(String, u32, Option<String>)>, bool) {
    let read = |entry: fs::DirEntry| {
        let mode = entry.metadata().unwrap().permissions().mode();
        (entry.file_name().into_string().unwrap(), mode, fs::read_to_string(entry.path()).ok())
    };
    (fs::read_dir(directory).unwrap().map(|entry| read(entry.unwrap())).collect(), directory.join("new").exists())
}

fn fill(directory: &Path) {
    fs::create_dir_all(directory.join("sub")).unwrap();
    fs::write(directory.join("file"), "old").unwrap();
    symlink("file", directory.join("link")).unwrap();
}

const CHANGES: [fn(&Path) -> std::io::Result<()>; 6] = [
    |it| fs::write(it.join("file"), "new"),
    |it| fs::write(it.join("new"), "new"),
    |it| fs::remove_file(it.join("file")),
    |it| fs::rename(it.join("file"), it.join("sub/file")),
    |it| fs::set_permissions(it.join("sub"), PermissionsExt::from_mode(0o700)),
    |it| fs::hard_link(it.join("file"), it.join("sub/other")).and_then(|()| fs::write(it.join("sub/other"), "new")),
];

#[test]
fn law_29_warm_reads_ask_nobody_near_far_and_on_a_mirror_and_see_every_change() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let writers = [("plain", ""), ("kept", "--writeback")].map(|(name, flags)| mount(&world, name, PRIMARY, flags));
    (0..3 * CHANGES.len()).for_each(|at| fill(&writers[0].join(at.to_string())));
    let [near, far] = [("near", PRIMARY), ("far", MIRROR)].map(|(name, region)| mount(&world, name, region, UNCACHED));
    let mirror = mount(&world, "mirror", MIRROR, &format!("{UNCACHED} --read-only"));
    wait_for("the mirror", SOON, || mirror.join(format!("{}/link", 3 * CHANGES.len() - 1)).exists().then_some(()));
    // Write-back comes last, because it takes leases on the neighbours too.
    let cases = [&writers[0], &far, &writers[1]].into_iter().flat_map(|writer| CHANGES.map(|change| (writer, change)));
    for (at, (writer, change)) in cases.enumerate().take(2 * CHANGES.len() + 1) {
        let seen = |mount: &Mount| view(&mount.join(at.to_string()));
        [&mirror, &far, &near].into_iter().for_each(|reader| warm(reader, || drop(seen(reader))));
        let before = seen(&far);
        change(&writer.join(at.to_string())).unwrap();
        let contents = |mount: &Mount| ["file", "new"].map(|name| fs::read(mount.join(format!("{at}/{name}"))).ok());
        assert_eq!(contents(&far), contents(&near), "change {at}");
        let after = seen(&near);
        assert_ne!(after, before, "change {at}");
        wait_for("the other region", SOON, || {
            [&far, &mirror].iter().all(|it| contents(it) == contents(&near) && seen(it) == after).then_some(())
        });
    }
    let without = mount(&world, "without", PRIMARY, "--metadata-cache 0");
    assert!(cost(&without, || (0..50).for_each(|_| drop(File::open(without.join("0/file")).unwrap()))).0 >= 50);
}

#[test]
fn law_29_warm_reads_ask_no_zone_and_see_what_is_written_through_new_names_and_after_moves() {
    fuse::require_fuse();
    let world = World::start_with(SINGLE, "zones = 3\n");
    let operate = |words: &str| drop(world.operate(PRIMARY, words).done());
    let writer = mount(&world, "writer", PRIMARY, "");
    world.worker(MIRROR);
    for zone in 1..3 {
        operate(&format!("zone pin demo:/{zone} --to {zone}"));
        fill(&writer.join(zone.to_string()));
    }
    let reader = mount(&world, "reader", MIRROR, UNCACHED);
    let seen =
        |mount: &Mount| (["1", "2", "1/sub", "2/sub"].map(|name| view(&mount.join(name))), mount.join("1/far/late").exists());
    let changes: [&dyn Fn(); 5] = [
        &|| fs::write(writer.join("1/file"), "new").unwrap(),
        &|| symlink("../2", writer.join("1/far")).and_then(|()| fs::write(writer.join("1/far/late"), "new")).unwrap(),
        &|| fs::rename(writer.join("2/file"), writer.join("1/sub/file")).unwrap(),
        &|| {
            operate("zone move demo:/2 --to 0");
            fs::write(writer.join("2/sub/new"), "moved").unwrap();
        },
        &|| {
            operate("switchover demo --to eu-west");
            fs::write(writer.join("1/file"), "after the switchover").unwrap();
        },
    ];
    for (at, change) in changes.into_iter().enumerate() {
        warm(&reader, || drop(seen(&reader)));
        let is_changed = AtomicBool::new(false);
        std::thread::scope(|scope| {
            // A reader at rest would hold nobody back.
            scope.spawn(|| {
                while !is_changed.load(Ordering::Relaxed) {
                    drop(fs::read(reader.join("1/file")));
                    drop(fs::read(reader.join("2/sub/new")));
                    std::thread::sleep(std::time::Duration::from_millis(20));
                }
            });
            let changed = std::panic::catch_unwind(std::panic::AssertUnwindSafe(change));
            is_changed.store(true, Ordering::Relaxed);
            changed.unwrap();
        });
        assert_eq!(seen(&reader), seen(&writer), "change {at}");
    }
}

#[test]
fn a_first_shuffled_epoch_takes_few_queries_and_the_next_one_none() {
    const DIRECTORIES: u64 = 100;
    const FILES: u64 = 100 * DIRECTORIES;
    fuse::require_fuse();
    let world = World::start_with(SINGLE, "packing = true\n");
    let (local, path) = (world.scratch("set"), |at: u64| format!("{}/{at}", at % DIRECTORIES));
    (0..DIRECTORIES).for_each(|at| fs::create_dir(local.join(at.to_string())).unwrap());
    (0..FILES).for_each(|at| fs::write(local.join(path(at)), format!("{at:4000}")).unwrap());
    farshore_live::process::succeed(&mut world.command(&["cp", "-r", local.to_str().unwrap(), "demo:/set"]), 10 * SOON);
    let (objects, reader) = (world.blocks(PRIMARY).len() as u64, mount(&world, "reader", PRIMARY, ""));
    let shuffled = || (0..FILES).map(|at| at * 1777 % FILES);
    let read = |at: u64| {
        let mut content = [0; 4000];
        std::io::Read::read_exact(&mut File::open(reader.join("set").join(path(at))).unwrap(), &mut content).unwrap();
        assert_eq!(content, format!("{at:4000}").as_bytes());
    };
    let [first, second] = [(); 2].map(|()| cost(&reader, || shuffled().for_each(read)));
    println!("{objects} objects; queries and requests of two epochs: {first:?}, {second:?}");
    assert!(objects <= FILES / 10, "`cp` has made {objects} objects");
    assert!(first.0 <= FILES * 6 / 100, "{first:?}");
    assert!(
        second.1 < FILES * 4,
        "a lookup, an open and a release for each file, and lookups of expired directories: {second:?}"
    );
    warm(&reader, || shuffled().take(500).for_each(read));
}

#[test]
fn law_29_a_frozen_reader_keeps_its_open_file_and_sees_what_changed_meanwhile() {
    fuse::require_fuse();
    let world = World::start(WorldOptions { nodes: 3, ..SINGLE });
    let writer = mount(&world, "writer", PRIMARY, "");
    let events: [&dyn Fn(); 3] = [&|| (), &|| world.kill_node(&world.wait_leader(PRIMARY)), &|| {
        drop(world.operate(PRIMARY, "switchover demo --to eu-west").done())
    }];
    world.worker(MIRROR);
    for (at, event) in events.into_iter().enumerate() {
        let (reader, path) = (mount(&world, &format!("reader-{at}"), PRIMARY, ""), |name| format!("{at}/{name}"));
        fill(&writer.join(path("")));
        fs::write(writer.join(path("held")), "held").unwrap();
        world.wait_recoverable();
        warm(&reader, || ["file", "held"].into_iter().for_each(|name| drop(File::open(reader.join(path(name))).unwrap())));
        let held = File::open(reader.join(path("held"))).unwrap();
        reader.pause();
        event();
        fs::write(writer.join(path("file")), "new").unwrap();
        fs::remove_file(writer.join(path("held"))).unwrap();
        reader.resume();
        assert_eq!(fs::read_to_string(reader.join(path("file"))).unwrap(), "new");
        assert_eq!(std::io::read_to_string(held).unwrap(), "held");
    }
}

#[test]
fn promises_end_with_a_confined_token_s_reach_and_with_a_snapshot() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let whole = mount(&world, "whole", PRIMARY, UNCACHED);
    fill(&whole.join("team/above/below"));
    world.scratch("tokens");
    world.operate(PRIMARY, "token create demo --read-write --subdir /team --out tokens/team").done();
    world.operate(PRIMARY, "snapshot create demo one").done();
    let confined = mount(&world, "confined", PRIMARY, &format!("--token tokens/team {UNCACHED}"));
    let opened =
        [confined.join("above/below"), whole.join(".snapshots/one/team/above/below")].map(|path| File::open(path).unwrap());
    let read = |at: usize| fs::read(format!("/proc/self/fd/{}/file", std::os::fd::AsRawFd::as_raw_fd(&opened[at])));
    warm(&confined, || drop(view(&confined.join("above/below"))));
    fs::rename(whole.join("team/above"), whole.join("outside")).unwrap();
    assert!(read(0).is_err() && view(confined.path()).0.is_empty());
    warm(&whole, || drop(read(1).unwrap()));
    world.operate(PRIMARY, "snapshot delete demo one").done();
    wait_for("the snapshot's file to go", SOON, || read(1).err());
}
