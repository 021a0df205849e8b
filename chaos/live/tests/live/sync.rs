//! `farshore sync` with volumes, with emulators of each cloud, and with processes that are killed.

use crate::disaster::{WITHOUT_PROXIES, far_world, lose_the_primary, restore};
use farshore_clouds::Cloud;
use farshore_live::interface::Outputs;
use farshore_live::process::Running;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Random, World, WorldOptions, binary, pages, process, tree, wait_for};
use farshore_objects::{BucketUrl, Credentials};
use serde_json::Value;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Stdio};

const ONE_NODE: WorldOptions = WorldOptions { nodes: 1, block_size: "1MiB" };
/// Two parts and a bit.
const LARGE_BYTES: usize = (16 << 20) + 12_345;

/// No two parts are alike.
fn write_large(path: &Path) {
    let piece = Random::new(1).bytes(99_991);
    fs::write(path, &piece.repeat(LARGE_BYTES / piece.len() + 1)[..LARGE_BYTES]).unwrap();
}

/// The words of a sync. A side with a URL gets the credentials in `keys`.
fn words(from: &str, to: &str, flags: &str, keys: &str) -> Vec<String> {
    let sides = [(from, "--src-credentials"), (to, "--dst-credentials")];
    let credentials = sides.into_iter().filter(|(side, _)| side.contains("://")).flat_map(|(_, flag)| [flag, keys]);
    ["sync", from, to, "--json"].into_iter().chain(flags.split_whitespace()).chain(credentials).map(str::to_owned).collect()
}

fn command(world: &World, from: &str, to: &str, flags: &str) -> Command {
    let mut command = world.command(&[]);
    command.args(words(from, to, flags, "bucket.keys"));
    command
}

#[track_caller]
fn counts(command: &mut Command) -> Value {
    serde_json::from_str(&process::succeed(command, 5 * SOON)).unwrap()
}

#[track_caller]
fn sync(world: &World, from: &str, to: &str, flags: &str) -> Value {
    counts(&mut command(world, from, to, flags))
}

#[test]
fn a_tree_passes_through_all_nine_pairs_and_a_mirror() {
    let world = World::start(ONE_NODE);
    let (bucket, source) = (world.bucket_url(PRIMARY), world.scratch("d1"));
    tree::write(&source, 20, 50_000, 1);
    write_large(&source.join("large"));
    let [b1, b2, b3] = ["b1", "b2", "b3"].map(|prefix| format!("{bucket}/{prefix}"));
    let way = ["d1", "d2", &b1, &b2, "demo:/v1", "demo:/v/2", &b3, "d3", "demo:/v3", "d4"];
    for (pair, flags) in way.windows(2).zip(["", "", "", "", "--region eu-west", "", "", "", ""]) {
        assert_eq!(sync(&world, pair[0], pair[1], flags)["copied"], 21, "{pair:?}");
        assert_eq!(sync(&world, pair[0], pair[1], "--update")["skipped"], 21, "{pair:?}");
    }
    let same = sync(&world, "d1", "d4", "--check-all --delete-dst");
    assert_eq!([&same["checked"], &same["copied"], &same["deleted_dst"]], [21, 0, 0]);
    let mut outputs = Outputs::default();
    outputs.record("sync", &same);
    outputs.check("json-sync.txt");
}

#[test]
fn a_change_that_keeps_the_size_and_the_time_is_neither_left_out_nor_deleted() {
    let script = r#"
        mkdir from; change() { echo $1 >from/f; touch -d @${2:-1000} from/f; }
        change 1; farshore sync from demo:/in
        change 2 999; farshore sync from demo:/in; farshore cat demo:/in/f
        change 9 999; farshore sync from demo:/in; farshore cat demo:/in/f
        change 3 999; farshore sync from demo:/in --delete-src; farshore cat demo:/in/f; ls from
        change 4 999; farshore cp from/f demo:/in; farshore cat demo:/in/f
        change 5 999; farshore cp demo:/in/f from; cat from/f
        change 66 999.5; farshore sync from demo:/in --update; farshore cat demo:/in/f
        change 77; farshore sync from demo:/in --size-only; farshore cat demo:/in/f
    "#;
    let world = World::start(ONE_NODE);
    assert_eq!(process::succeed(&mut world.script(PRIMARY, script), 5 * SOON), "2\n9\n3\nf\n4\n4\n66\n66\n");
}

#[test]
fn a_mistyped_prefix_deletes_nothing() {
    let world = World::start(ONE_NODE);
    fs::write(world.scratch("to").join("file"), "kept").unwrap();
    let mistyped = format!("{}/mistyped", world.bucket_url(PRIMARY));
    let refused = process::run(&mut command(&world, &mistyped, "to", "--delete-dst"), SOON);
    assert!(refused.status.code() == Some(1) && refused.stderr.contains("the source is empty"), "{}", refused.stderr);
    assert_eq!(sync(&world, &mistyped, "to", "--delete-dst --allow-empty-source")["deleted_dst"], 1);
}

#[test]
fn a_volume_keeps_links_and_permissions_and_no_link_leads_out_of_its_directory() {
    let world = World::start(ONE_NODE);
    let (source, plain) = (world.scratch("source"), world.scratch("plain/way"));
    tree::write(&source, 10, 1000, 2);
    fs::create_dir(source.join("empty")).unwrap();
    fs::File::create(source.join("holes")).unwrap().set_len(9 << 20).unwrap();
    symlink("/outside", source.join("way")).unwrap();
    symlink("d0/../../outside/x", source.join("up")).unwrap();
    symlink("d0/../d1/f1", source.join("around")).unwrap();
    fs::write(world.scratch("source/closed").join("x"), "private").unwrap();
    fs::set_permissions(source.join("closed"), fs::Permissions::from_mode(0o700)).unwrap();
    symlink("closed/x", source.join("leak")).unwrap();
    fs::write(world.scratch("outside").join("x"), "private").unwrap();
    symlink(".", source.join("circle")).unwrap();
    fs::write(plain.join("x"), "kept").unwrap();
    sync(&world, "plain/way", "demo:/outside", "");
    sync(&world, "source", "demo:/in", "--links --perms --dirs");
    sync(&world, "demo:/in", "back", "--links --perms --dirs");
    tree::assert_equal(&source, &world.scratch("back"));
    for from in ["source", "demo:/in"] {
        let refused = world.operate(PRIMARY, &format!("sync {from} followed"));
        assert!(refused.status.code() == Some(1) && refused.stderr.contains("up is a link that leads out"), "{refused:?}");
        let copied = ["around", "way/x", "up", "leak"].map(|name| world.scratch("followed").join(name).exists());
        assert_eq!(copied, [true, false, false, false], "{from}");
        fs::remove_dir_all(world.scratch("followed")).unwrap();
    }
    sync(&world, "demo:/in", "followed", "--copy-unsafe-links");
    assert_eq!(fs::read(world.scratch("followed").join("way/x")).unwrap(), b"kept");

    fs::write(plain.join("x"), "replaced").unwrap();
    let refused = world.operate(PRIMARY, "sync plain demo:/in");
    assert!(refused.status.code() == Some(1) && refused.stderr.contains("symbolic link"), "{}", refused.stderr);
    world.operate(PRIMARY, "token create demo --read-only --out reader.token").done();
    let refused = world.operate(PRIMARY, "sync plain demo:/in --delete-dst --token reader.token");
    assert_eq!(refused.status.code(), Some(1), "{}", refused.stderr);
    world.operate(PRIMARY, "snapshot create demo before").done();
    sync(&world, "plain", "demo:/in", "--delete-dst --dirs");
    assert_eq!(world.operate(PRIMARY, "ls demo:/in").done().text(), "way\n");
    assert_eq!(world.operate(PRIMARY, "cat demo:/outside/x demo:/in/way/x").done().text(), "keptreplaced");
    sync(&world, "demo:/.snapshots/before", "demo:/", "--delete-dst --links --perms --dirs");
    sync(&world, "demo:/in", "moved", "--links --perms --dirs --delete-src-after");
    tree::assert_equal(&source, &world.scratch("moved"));
    assert_eq!(world.operate(PRIMARY, "ls demo:/in").done().text(), "");
}

#[test]
fn a_sync_that_is_broken_off_leaves_the_old_file_and_its_repeat_leaves_nothing_else() {
    let world = World::start(ONE_NODE);
    let (in_bucket, large) = (format!("{}/to", world.bucket_url(PRIMARY)), world.scratch("source").join("large"));
    fs::write(world.scratch("old").join("large"), "old").unwrap();
    let names = |directory: &Path| fs::read_dir(directory).unwrap().count();
    let (objects, parts) = (world.bucket_dir(PRIMARY).join("to"), world.bucket_dir(PRIMARY).join(".tmp"));
    let is_part = |entry: std::io::Result<fs::DirEntry>| entry.and_then(|it| it.metadata()).is_ok_and(|it| it.len() >= 8 << 20);
    let unfinished = |to: &str| match to {
        "local" => names(&world.scratch("local")) - 1,
        "demo:/to" => world.operate(PRIMARY, "ls demo:/to").done().text().lines().count() - 1,
        _ => fs::read_dir(&parts).unwrap().map(is_part).filter(|is_part| *is_part).count(),
    };
    for to in ["local", &in_bucket, "demo:/to"] {
        sync(&world, "old", to, "");
        write_large(&large);
        // At this rate the file would take hours.
        let file = fs::File::options().write(true).open(&large).unwrap();
        file.set_len(64 << 30).unwrap();
        for signal in [libc::SIGINT, libc::SIGKILL] {
            let blocks = world.blocks(PRIMARY);
            let mut running = Running(command(&world, "source", to, "--bwlimit 8MiB/s").stdout(Stdio::null()).spawn().unwrap());
            let has_new_block = || world.blocks(PRIMARY).keys().any(|block| !blocks.contains_key(block));
            // The bucket forgets a part whose sender dies before the answer, even if it has all its bytes. So it is to have several.
            let least = if to == "local" { 1 } else { 3 };
            wait_for("a part", 2 * SOON, || {
                (if to == "demo:/to" { has_new_block() } else { unfinished(to) >= least }).then_some(())
            });
            process::signal(running.0.id(), signal);
            assert_eq!(running.0.wait().unwrap().signal(), Some(signal));
            assert_eq!(sync(&world, "old", to, "--dry --check-all")["skipped"], 1, "{to} has the old file");
            if signal == libc::SIGKILL && to != "demo:/to" {
                assert!(unfinished(to) > 0, "{to}");
            } else {
                wait_for("nothing to be left", SOON, || (unfinished(to) == 0).then_some(()));
            }
        }
        file.set_len(LARGE_BYTES as u64).unwrap();
        assert_eq!(sync(&world, "source", to, "--check-new")["copied"], 1);
        wait_for("nothing to be left", SOON, || (unfinished(to) == 0).then_some(()));
    }
    assert_eq!(names(&objects), 1, "no receipt is left");
}

#[test]
fn a_sync_goes_on_through_a_killed_leader_and_a_switchover() {
    let world = World::start(WorldOptions { nodes: 3, ..ONE_NODE });
    let source = world.scratch("source");
    (0..60).for_each(|number| fs::write(source.join(format!("{number:02}")), vec![number + 1; 100_000]).unwrap());
    let mut running =
        Running(command(&world, "source", "demo:/", "--bwlimit 300KB/s -p 2").stdout(Stdio::null()).spawn().unwrap());
    wait_for("a file", 2 * SOON, || (!world.operate(PRIMARY, "ls demo:/").done().stdout.is_empty()).then_some(()));
    world.kill_node(&world.wait_leader(PRIMARY));
    world.wait_leader(PRIMARY);
    world.operate(PRIMARY, "switchover demo --to eu-west --timeout 2m").done();
    assert!(wait_for("the sync to end", 5 * SOON, || running.0.try_wait().unwrap()).success());
    world.operate(MIRROR, "sync demo:/ back").done();
    assert_eq!(sync(&world, "source", "back", "--check-all")["skipped"], 60);
}

#[test]
fn a_tree_crosses_a_slow_link_to_a_bucket_and_a_volume_and_comes_back_after_a_failover_and_from_a_backup() {
    let world = far_world();
    let (bucket, source) = (format!("{}/far", world.bucket_url(PRIMARY)), world.scratch("tree"));
    tree::write(&source, 20, 20_000, 3);
    // It has two parts.
    fs::write(source.join("large"), Random::new(2).bytes((8 << 20) + 1)).unwrap();
    world.operate(PRIMARY, &format!("token create demo --read-write --out team.token {WITHOUT_PROXIES}")).done();
    let from_afar = |from: &str, to: &str, flags: &str| {
        counts(world.command_in(MIRROR, &[]).args(words(from, to, flags, "bucket.keys")))["copied"].as_u64().unwrap()
    };
    assert_eq!([from_afar("tree", &bucket, ""), from_afar(&bucket, "demo:/tree", "--token team.token")], [21, 21]);
    let moment = lose_the_primary(&world);
    assert_eq!(from_afar("demo:/tree", "back", "--token team.token"), 21);
    let old = restore(&world, &moment);
    counts(&mut old.command_in(MIRROR, "sync old:/tree ../restored --json"));
    ["back", "restored"].iter().for_each(|copy| tree::assert_equal(&source, &world.scratch(copy)));
}

/// Copies a tree to an emulator by one URL and back by another, and then deletes it there.
fn round_trip(cloud: &Cloud, there: &str, back: &str) {
    let (directory, keys) = (tempfile::tempdir().unwrap(), cloud.keys_file().display().to_string());
    let sync = |from, to, flags| {
        let mut command = Command::new(binary::farshore());
        counts(command.args(words(from, to, flags, &keys)).current_dir(directory.path()).env("NO_PROXY", "*"))
    };
    let source = directory.path().join("source");
    fs::create_dir_all(source.join("a B")).unwrap();
    write_large(&source.join("large"));
    for (name, content) in [("a B/.hidden", "1"), ("a B/é+%20", "2"), ("empty", "")] {
        fs::write(source.join(name), content).unwrap();
    }
    // This version has the same sizes and other times, and is older than the upload.
    let other = directory.path().join("other");
    fs::create_dir_all(other.join("a B")).unwrap();
    for (name, size) in [("a B/.hidden", 1), ("large", LARGE_BYTES as u64)] {
        let file = fs::File::create(other.join(name)).unwrap();
        file.set_len(size).and_then(|()| file.set_modified(std::time::UNIX_EPOCH)).unwrap();
    }
    std::thread::sleep(std::time::Duration::from_millis(1050));
    assert_eq!(sync("source", there, "--check-new")["copied"], 4);
    assert_eq!(["source", "other"].map(|from| sync(from, there, "--dry")["copied"].clone()), [0, 2]);
    assert_eq!(sync("source", there, "--check-all")["skipped"], 4);
    sync(back, "back", "");
    tree::assert_equal(&source, &directory.path().join("back"));
    assert_eq!(sync(there, "back", "--delete-src")["deleted_src"], 4);
    assert_eq!(sync(back, "nothing", "")["copied"], 0);
}

#[test]
fn the_emulator_of_amazon_takes_a_tree_also_through_opendal_under_the_same_keys() {
    let cloud = Cloud::amazon();
    round_trip(&cloud, &cloud.url(), &cloud.url());
    round_trip(
        &cloud,
        &format!("opendal://s3/shore/p?region=us-east-1&endpoint=http://{}", cloud.address()),
        &(cloud.url() + "/p"),
    );
}

#[test]
fn the_fake_of_google_takes_a_tree() {
    let cloud = Cloud::google();
    round_trip(&cloud, &cloud.url(), &cloud.url());
}

#[test]
fn the_emulator_of_azure_takes_a_tree_and_names_are_not_escaped_as_those_of_blocks() {
    let cloud = Cloud::azure();
    round_trip(&cloud, &cloud.url(), &cloud.url());
    farshore_sdks::register();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let (url, keys) = (BucketUrl::parse(&cloud.url()).unwrap(), Credentials::from_file(&cloud.keys_file()).unwrap());
        let blocks = farshore_objects::open(&url, Some(keys)).await.unwrap();
        blocks.put_replace("a\u{1}", "x".into()).await.unwrap();
        assert!(blocks.plain().unwrap().head("a A").await.unwrap().is_some());
    });
}

#[test]
fn the_examples_of_the_page_run() {
    let world = World::start(ONE_NODE);
    for name in ["photos/2026/a.jpg", "photos/2026/a.raw", "photos/cache/b.jpg"] {
        fs::write(world.scratch(name.rsplit_once('/').unwrap().0).join(name.rsplit('/').next().unwrap()), name).unwrap();
    }
    let mut shell = world.script(PRIMARY, &pages::blocks("guides/SYNC.md", "example"));
    assert_eq!(process::succeed(shell.env("BUCKET", world.bucket_url(PRIMARY)), 5 * SOON), "copy 2026/a.jpg\n");
    tree::assert_equal(&world.scratch("photos"), &world.scratch("restored"));
    assert_eq!(
        tree::read(&world.scratch("pictures")).unwrap().into_keys().collect::<Vec<_>>(),
        ["2026", "2026/a.jpg"].map(Path::new)
    );
}
