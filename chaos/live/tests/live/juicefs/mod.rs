//! Volumes of JuiceFS are loaded in place, and volumes are dumped. [`real`] has the scenarios with JuiceFS's own program.

mod dumps;
mod real;
mod sample;

use crate::backups::{backup_to, is_listed, wait_busy};
use crate::disaster::WITHOUT_PROXIES;
use crate::keeping::{Beside, now};
use farshore_live::interface::Outputs;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{LineSpec, Mount, MountSpec, World, WorldOptions, blocks, pages, topology, tree, wait_for};
use farshore_wire::admin::{AdminAnswer, AdminCall};
pub use sample::bucket_of;
use sample::{Format, GARBAGE, Sample, make_key, succeed};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;
use std::process::{Command, Stdio};

const SMALL: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };
const LOAD: &str = "load demo old.json --confirm-stopped";
const PLACES: &str = "--primary us-east --mirror eu-west";
/// Deletion waits for so long.
const LEASE: &str = "[clients]\nsession_lease = \"10s\"\n";

/// A world in which the load declares `demo`.
fn world_without_demo() -> World {
    World::start_from(|| topology::made(SMALL).replace("[volume.demo]", "[volume.first]") + LEASE)
}

fn mount(world: &World, name: &str, region: &str) -> Mount {
    world.mount(MountSpec { name, region: Some(region), ..MountSpec::default() })
}

/// The file of each block of JuiceFS, with its bytes. A replaced one has another inode.
fn objects(world: &World) -> BTreeMap<PathBuf, (u64, Vec<u8>)> {
    let files = blocks::blocks(&world.bucket_dir(PRIMARY).join("old")).into_values();
    files.filter_map(|file| Some((file.clone(), (file.metadata().ok()?.ino(), fs::read(&file).ok()?)))).collect()
}

#[track_caller]
fn refused(world: &World, line: &str, words: &str) {
    let output = world.operate(PRIMARY, line);
    assert!(!output.status.success() && output.stderr.contains(words), "{}{}", output.text(), output.stderr);
}

fn check_keys(verb: &str, output: &Value) {
    let mut outputs = Outputs::default();
    outputs.record(verb, output);
    outputs.check(&format!("json-{verb}.txt"));
}

/// Runs the commands of the page that follow this mark.
fn run_page(world: &World, mark: &str) {
    pages::blocks("start/MIGRATION.md", mark)
        .lines()
        .for_each(|line| drop(world.operate(PRIMARY, line.strip_prefix("farshore ").unwrap()).done()));
}

#[test]
fn no_object_of_juicefs_is_deleted_or_replaced_before_the_volume_adopts_them() {
    let world = world_without_demo();
    let (sample, run) = (Sample::stored(&world, Format::default()), |line: &str| world.operate(PRIMARY, line));
    let before = objects(&world);
    let loaded = run(&format!("{LOAD} {PLACES} --json")).done();
    check_keys("load", &loaded.json());
    assert!(loaded.stderr.contains("no worker is declared or runs"), "{}", loaded.stderr);
    assert!(blocks::blocks(&world.bucket_dir(PRIMARY).join("demo")).is_empty(), "no block is copied");
    let near = mount(&world, "near", PRIMARY);
    tree::assert_equal(&sample.expected, near.path());
    world.worker(MIRROR);
    world.wait_recoverable();
    run("fsck demo").done();

    let crowded = File::options().write(true).open(near.join("crowded")).unwrap();
    (0..70).for_each(|at| crowded.write_all_at(b"new", at * 100 + 50).and_then(|()| crowded.sync_all()).unwrap());
    drop(crowded);
    ["large", "clone", "part"].iter().for_each(|name| fs::remove_file(near.join(name)).unwrap());
    let copies = |end: &str| world.blocks(MIRROR).keys().filter(|name| name.ends_with(end)).count();
    // All blocks that the volume itself has written are together shorter than one full block of JuiceFS.
    let assert_only_own = |line: &str| {
        let collected = run(line).done().json();
        let of_primary = collected["regions"].as_array().unwrap().iter().find(|it| it["region"] == PRIMARY).unwrap();
        assert!(
            ["dropped", "free", "deleted"].iter().all(|key| of_primary[key]["bytes"].as_u64().unwrap() < 65_536),
            "{collected}"
        );
    };
    wait_for("merged and removed slices to be deleted", 3 * SOON, || {
        std::thread::sleep(SOON / 20);
        assert_only_own("gc demo --json");
        (copies("_100") < 70 && copies("_65536") == 0).then_some(())
    });
    run("heal demo").done();
    assert_only_own("gc demo --delete --json");
    assert!(objects(&world) == before);
    assert!(run("gc demo").done().stderr.contains("us-east: the objects of JuiceFS stay until `farshore adopt demo`"));

    // One object is lost, and one gets another length. The mirror has both.
    let named = |end: &str| before.keys().find(|file| file.to_str().unwrap().ends_with(end)).unwrap().clone();
    let (lost, damaged, other) = (named("_0_77="), named("_0_3000="), named("_0_10="));
    fs::remove_file(&lost).unwrap();
    fs::copy(other, &damaged).unwrap();
    let before = objects(&world);
    let mut heal = world.command(&["heal", "demo"]).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    wait_for("one block to be back, and the other to be refused", 2 * SOON, || {
        let is_back = blocks::blocks(&world.bucket_dir(PRIMARY).join("demo")).keys().any(|name| name.ends_with("_0_77"));
        (is_back && world.replication_of(PRIMARY)["owed"][0]["tries"].as_u64() > Some(1)).then_some(())
    });
    heal.kill().and_then(|()| heal.wait()).unwrap();
    assert_eq!(run("cat demo:/cut").done().stdout, fs::read(sample.expected.join("cut")).unwrap());
    drop(near);
    world.stop_workers();
    run("destroy demo --confirm demo --force").done();
    assert!(objects(&world) == before);
}

#[test]
fn after_the_commands_of_the_page_the_volume_frees_the_objects_of_juicefs() {
    let world = world_without_demo();
    let format = Format { hash_prefix: true, trash_days: 2, ..Format::default() };
    let (_sample, run) = (Sample::stored(&world, format), |line: &str| world.operate(PRIMARY, line));
    let has_garbage = || objects(&world).values().any(|(_, bytes)| bytes.starts_with(GARBAGE));
    run_page(&world, "load");
    run(LOAD).done();
    world.worker(MIRROR);
    world.worker(PRIMARY);
    run_page(&world, "check");

    let near = mount(&world, "near", PRIMARY);
    let of_small = near.join("small").metadata().unwrap();
    assert_eq!((of_small.mtime(), of_small.mtime_nsec(), of_small.nlink()), (981_173_106, 123, 2));
    let script =
        "import os; print(os.getxattr('small', 'user.note'), os.getxattr('large', 'system.posix_acl_access')[12:20].hex())";
    assert_eq!(
        succeed(Command::new("python3").args(["-c", script]).current_dir(near.path())),
        "b'a\\x00\\xff' 020004004d000000\n"
    );
    assert!(run("quota list demo").done().text().contains("/dir"));
    run("trash restore demo:/removed").done();
    assert_eq!(run("cat demo:/removed").done().stdout, fs::read(world.scratch("").join("removed")).unwrap());

    run("load other old.json --confirm-stopped --primary us-east").done();
    refused(&world, "adopt demo --confirm demo", "other reads the blocks of old too");
    let foreign = world.scratch("other.load");
    run("destroy other --confirm other --force").done();
    assert!(foreign.exists(), "no load has made it");
    refused(&world, "adopt first --confirm first", "has no blocks of JuiceFS");
    refused(&world, "format old --primary us-east", "JuiceFS");
    run("replication pause demo").done();
    fs::write(near.join("late"), "text").unwrap();
    refused(&world, "adopt demo --confirm demo", "copying to eu-west is paused");
    run("replication resume demo").done();
    assert!(has_garbage());
    run_page(&world, "adopt");
    check_keys("adopt", &run("adopt demo --confirm demo --json").done().json());
    assert!(!has_garbage());
    refused(&world, "load other old.json --confirm-stopped --primary us-east", "has adopted the objects");
    run("fsck demo").done();
    drop(near);
    world.stop_workers();
    run("destroy demo --confirm demo --force").done();
    assert!(objects(&world).is_empty());
}

#[test]
fn compressed_and_encrypted_blocks_are_read_after_a_rotation_and_a_failover() {
    let world = world_without_demo();
    let format = Format { compression: "lz4", is_encrypted: true, ..Format::default() };
    let (sample, run) = (Sample::stored(&world, format), |line: &str| world.operate(PRIMARY, line));
    make_key(&world, "new.pem");
    refused(&world, &format!("{LOAD} {PLACES}"), "name its RSA key");
    refused(&world, &format!("{LOAD} {PLACES} --encrypt-rsa-key new.pem"), "does not open with this key");
    run(&format!("{LOAD} {PLACES} --encrypt-rsa-key key.pem")).done();
    let near = mount(&world, "near", PRIMARY);
    for root in [near.path(), &sample.expected] {
        let file = File::options().write(true).open(root.join("large")).unwrap();
        file.write_all_at(b"written by Farshore", 65_530).and_then(|()| file.sync_all()).unwrap();
    }
    tree::assert_equal(&sample.expected, near.path());
    world.worker(MIRROR);
    world.wait_recoverable();
    drop(near);
    world.stop_workers();
    run("dump demo demo.dump").done();
    run("load copy demo.dump --primary eu-west --encrypt-rsa-key key.pem").done();
    assert_eq!(run("cat copy:/large").done().stdout, fs::read(sample.expected.join("large")).unwrap());
    run("key rotate demo --new-key new.pem").done();
    world.wait_recoverable();
    fs::rename(world.scratch("").join("new.pem"), world.scratch("").join("key.pem")).unwrap();
    world.kill_region(PRIMARY);
    run("failover demo --to eu-west --at metadata --confirm-dead us-east").done();
    tree::assert_equal(&sample.expected, mount(&world, "far", MIRROR).path());
}

#[test]
fn a_loaded_volume_is_read_from_afar_with_a_token_and_restored_from_its_backup() {
    let world = World::start_with(SMALL, &backup_to(PRIMARY));
    let format = Format { compression: "zstd", ..Format::default() };
    let (sample, run) = (Sample::stored(&world, format), |line: &str| world.operate(PRIMARY, line));
    run("token create demo --read-write --out user.token").done();
    for line in [LOAD, "dump demo demo.dump", "adopt demo --confirm demo"] {
        assert!(!run(&format!("{line} --token user.token")).status.success());
    }
    run(LOAD).done();
    let flags = ["--token", "user.token"];
    let far = world.mount(MountSpec { name: "far", region: Some(MIRROR), flags: &flags, ..MountSpec::default() });
    wait_for("the mirror to have the tree", SOON, || far.join("dir/link").symlink_metadata().ok());
    tree::assert_equal(&sample.expected, far.path());
    wait_busy(&world, "the first moment", || run("backup").status.success());
    let (at, at_us) = now();
    wait_busy(&world, "the moment to be listed", || is_listed(&world, at_us));
    let back = Beside(&world, world.scratch("").join("back"));
    run(&format!("restore demo --at {at} --as back")).done();
    assert_eq!(back.run("cat back:/clone").stdout, fs::read(sample.expected.join("clone")).unwrap());
}

#[test]
fn a_dump_that_is_refused_leaves_no_volume() {
    let world = world_without_demo();
    let (sample, load) = (Sample::stored(&world, Format::default()), format!("load demo bad.json --confirm-stopped {PLACES}"));
    let (declared, before) = (fs::read(world.scratch("").join("topology.toml")).unwrap(), objects(&world));
    let small = "/FSTree/entries/large";
    for (place, key, value, words) in [
        ("/Setting", "Compression", json!("brotli"), "Compression \"brotli\""),
        ("/Setting", "Compression", json!("lz4"), "is not compressed as the dump says"),
        ("/Setting", "Shards", json!(4), "4 shards"),
        ("/Setting", "HashPrefix", json!(true), "lacks the block old/chunks/01/0/1_0_65536"),
        ("/Setting", "UUID", json!("another"), "another volume than the dumped one"),
        ("/FSTree/attr", "inode", json!(2), "only a subdirectory"),
        ("/FSTree/entries/small/chunks/0/slices/0", "off", json!(1), "malformed"),
        ("/FSTree/entries/crowded/chunks/0/slices/69", "id", json!(5), "lacks the block"),
        (small, "future", json!(1), "the key \"future\""),
        (&format!("{small}/attr"), "tier", json!(2), "the storage tier 2"),
    ] {
        let mut dump = sample.dump.clone();
        dump["FSTree"]["entries"]["dir"]["entries"].as_object_mut().unwrap().remove("second");
        dump.pointer_mut(place).unwrap()[key] = value;
        sample.write("bad.json", &dump);
        refused(&world, &load, words);
    }
    let whole = sample.dump.to_string();
    fs::write(world.scratch("").join("cut.json"), &whole[..whole.len() - 1]).unwrap();
    refused(&world, &load.replace("bad", "cut"), "cut or malformed");
    refused(&world, &format!("load demo old.json {PLACES}"), "--confirm-stopped");
    refused(&world, &format!("load old old.json --confirm-stopped {PLACES}"), "whose `gc` deletes them");
    assert_eq!(fs::read(world.scratch("").join("topology.toml")).unwrap(), declared);
    assert!(!world.bucket_dir(PRIMARY).join("demo").exists() && objects(&world) == before);
    let dropped = world.operate(PRIMARY, &format!("{load} --drop-unsupported")).done();
    assert!(dropped.stderr.contains("the storage tier 2"), "{}", dropped.stderr);
    refused(&world, LOAD, "was loaded from another dump");

    // A load that fails late keeps its work, until its volume is given up.
    let (mut dump, work) = (sample.dump.clone(), world.scratch("").join("more.load"));
    dump["Setting"]["UUID"] = json!("another");
    sample.write("bad.json", &dump);
    world.operate(PRIMARY, "format more --primary us-east").done();
    assert!(!world.operate(PRIMARY, "load more bad.json --confirm-stopped").status.success() && work.exists());
    world.operate(PRIMARY, "destroy more --confirm more").done();
    assert!(!work.exists());
}

fn wait_for_records(world: &World) {
    wait_for("the first records", 2 * SOON, || {
        let state = world.call(PRIMARY, AdminCall::LoadState).ok()?;
        matches!(state, AdminAnswer::Load { state: Some(state) } if state.position > 0).then_some(())
    });
}

#[test]
fn a_load_across_a_slow_link_outlives_its_leader() {
    const FILES: u64 = 30_000;
    // The records take about ten seconds.
    let line = LineSpec { bytes_per_second: Some(200_000), delay: std::time::Duration::from_millis(40) };
    let world = World::start_apart(WorldOptions { nodes: 3, ..SMALL }, line);
    let fifo = |ino: u64| (ino.to_string(), json!({ "attr": { "inode": ino, "type": "fifo" } }));
    let dump = json!({
        "Setting": { "Name": "old", "UUID": "u", "Storage": "s3", "BlockSize": 64 },
        "Counters": { "nextInodes": 0, "nextChunk": 0 },
        "FSTree": { "attr": { "inode": 1, "type": "directory" }, "entries": Value::from_iter((2..FILES + 2).map(fifo)) },
    });
    fs::write(world.scratch("").join("old.json"), dump.to_string()).unwrap();
    let loaded = std::thread::scope(|scope| {
        let load = scope.spawn(|| world.operate(MIRROR, &format!("{LOAD} --json {WITHOUT_PROXIES}")).done().json());
        wait_for_records(&world);
        world.kill_node(&world.wait_leader(PRIMARY));
        load.join().unwrap()
    });
    assert_eq!(loaded["inodes"], FILES + 1);
    assert_eq!(world.operate(PRIMARY, "ls demo:/").done().text().lines().count() as u64, FILES);
    world.operate(PRIMARY, "fsck demo --metadata-only").done();
}

#[test]
fn a_load_that_is_broken_off_serves_nobody_and_goes_on_under_another_leader() {
    const FILES: usize = 20_000;
    let world = World::start(WorldOptions { nodes: 3, ..SMALL });
    let (mut sample, run) = (Sample::stored(&world, Format::default()), |line: &str| world.operate(PRIMARY, line));
    let many: serde_json::Map<_, _> = (0..FILES).map(|at| (at.to_string(), json!({ "attr": sample.attr("fifo", 0) }))).collect();
    sample.dump["FSTree"]["entries"]["many"] = json!({ "attr": sample.attr("directory", 0), "entries": many });
    sample.write("old.json", &sample.dump);
    // The load meets this object right after it has closed the volume.
    let link = world.bucket_dir(PRIMARY).join("demo/farshore_link=");
    fs::copy(link.with_file_name("farshore_identity="), &link).unwrap();
    refused(&world, LOAD, "it is no link");
    fs::remove_file(link).unwrap();
    refused(&world, "ls demo:/ --timeout 5s", "not completely loaded");
    refused(&world, "dump demo demo.dump", "not completely loaded");

    let mut load = world.command(&LOAD.split(' ').collect::<Vec<_>>()).stderr(Stdio::null()).spawn().unwrap();
    wait_for_records(&world);
    load.kill().and_then(|()| load.wait()).unwrap();
    world.kill_node(&world.wait_leader(PRIMARY));
    assert_eq!(run(&format!("{LOAD} --json")).done().json()["inodes"], FILES + 12);
    assert_eq!(run("ls demo:/many").done().text().lines().count(), FILES);
    assert_eq!(run("cat demo:/clone").done().stdout, fs::read(sample.expected.join("clone")).unwrap());
    run("fsck demo --metadata-only").done();
    assert!(!world.scratch("").join("demo.load").exists());
}

#[test]
fn a_dump_founds_a_deployment_on_its_own_bucket_and_the_way_back_leaves_the_objects_of_juicefs() {
    let world = world_without_demo();
    let mut sample = Sample::stored(&world, Format { is_encrypted: true, ..Format::default() });
    let ((url, [access, secret]), before) = (bucket_of(&world), objects(&world));
    (sample.dump["Setting"]["Bucket"], sample.dump["Setting"]["Storage"]) = (json!(url), json!("minio"));
    sample.write("old.json", &sample.dump);
    fs::write(world.scratch("").join("bucket.keys"), format!("access_key={access}\nsecret_key={secret}\n")).unwrap();
    // The cloud's chain ends at these variables, whose keys the bucket does not know.
    let without = "env -i PATH=\"$PATH\" HOME=\"$PWD\" AWS_EC2_METADATA_DISABLED=true AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b \
        farshore load files ../old.json --confirm-stopped --encrypt-rsa-key ../key.pem 2>&1 || [ ! -e topology.toml ]";
    let said = succeed(world.script(PRIMARY, without).current_dir(world.scratch("local")));
    assert!(said.contains("no credentials were given") && said.contains("--credentials FILE"), "{said}");
    let page = pages::blocks("start/MIGRATION.md", "from nothing");
    for (name, listen) in [("local", String::new()), ("reached", format!("--listen 127.0.0.1:{}", world.free_port()))] {
        // The dump is saved as PowerShell does, and the load is repeated.
        let page = page.replace(".keys", &format!(".keys --encrypt-rsa-key key.pem {listen}"));
        let script = format!(
            "unset FARSHORE_DIR FARSHORE_TOPOLOGY; trap 'farshore down --force || true' EXIT
            cp ../bucket.keys ../key.pem . && iconv -t UTF-16 ../old.json >old.json\n{}{}
            cmp mnt/large ../expected/large && echo new >mnt/new && farshore umount mnt
            farshore destroy files --confirm files && [ ! -e .farshore ]",
            page.split_inclusive('\n').next().unwrap(),
            page.replace("--background", "--background --encrypt-rsa-key key.pem")
        );
        succeed(world.script(PRIMARY, &script).current_dir(world.scratch(name)));
        assert!(objects(&world) == before && blocks::blocks(&world.bucket_dir(PRIMARY).join("files")).is_empty());
    }
}
