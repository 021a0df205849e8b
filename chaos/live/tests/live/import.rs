//! `farshore import`: objects as files, together with mounts, cache groups, tokens, backups and a failover.

use crate::backups::{backup_to, is_listed, write};
use crate::compression::{metric, read_at_random, watched_mount};
use crate::disaster::far_world;
use crate::encryption::{encrypted_world, files_with};
use farshore_client::ConnectOptions;
use farshore_client::internal::OpenFlags;
use farshore_client::internal::imported::Reference;
use farshore_clouds::Cloud;
use farshore_live::interface::Outputs;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Random, World, WorldOptions, pages, process, tree, wait_for};
use farshore_objects::{BucketUrl, Credentials, PlainBucket};
use farshore_types::xattr::IMPORT_XATTR;
use farshore_types::{CHUNK_SIZE, ErrorKind, Ino, NewNode, Op, XattrMode};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::AdminClient;
use farshore_wire::cache_group::{CacheAnswer, CacheCall, GroupName, Verdict};
use farshore_wire::pinned::PeerKey;
use farshore_wire::tls::Identity;
use farshore_wire::token::TokenFile;
use futures::TryStreamExt;
use serde_json::Value;
use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::process::Command;
use tokio::runtime::Runtime;

const SMALL_BLOCKS: WorldOptions = WorldOptions { nodes: 1, block_size: "256KiB" };
const BLOCK: usize = 256 << 10;
const READER: &[&str] = &["--cache-group", "g", "--no-sharing", "--read-only", "--cache-size", "0"];

/// Objects of another program, whose credentials are in `bucket.keys`.
pub struct Source {
    pub url: String,
    bucket: PlainBucket,
    runtime: Runtime,
}

impl Source {
    /// The prefix `photos` in the mirror's bucket.
    pub fn embedded(world: &World) -> Source {
        let (url, runtime) = (format!("{}/photos", world.bucket_url(MIRROR)), Runtime::new().unwrap());
        let keys = Credentials::from_file(&world.scratch("").join("bucket.keys")).unwrap();
        let bucket = runtime.block_on(PlainBucket::open(&BucketUrl::parse(&url).unwrap(), Some(keys))).unwrap();
        Source { url, bucket, runtime }
    }

    /// Puts the URL into the list of the world's clients.
    pub fn listed(self, world: &World) -> Source {
        fs::write(world.scratch("").join("import-credentials"), format!("{} bucket.keys\n", self.url)).unwrap();
        self
    }

    pub fn put(&self, key: &str, content: impl AsRef<[u8]>) {
        self.runtime.block_on(self.bucket.put(key, content.as_ref().to_vec().into())).unwrap();
    }

    fn delete(&self, key: &str) {
        self.runtime.block_on(self.bucket.delete(key)).unwrap();
    }

    fn versions(&self) -> Vec<farshore_objects::ObjectMeta> {
        self.runtime.block_on(self.bucket.list("", None).map_ok(|(object, _)| object).try_collect()).unwrap()
    }

    /// Imports into `/in`. Returns the numbers of added, replaced, unchanged, removed and failed files.
    #[track_caller]
    fn import(&self, world: &World, flags: &str) -> [u64; 5] {
        let output = world.operate(PRIMARY, &format!("import {} demo:/in --json {flags}", self.url));
        let counts: Value = serde_json::from_slice(&output.stdout).expect(&output.stderr);
        assert_eq!(output.status.success(), counts["failed"] == 0, "{}", output.stderr);
        ["added", "replaced", "unchanged", "removed", "failed"].map(|key| counts[key].as_u64().unwrap())
    }
}

#[track_caller]
fn cat(world: &World, path: &str) -> Vec<u8> {
    world.operate(PRIMARY, &format!("cat {path}")).done().stdout
}

#[track_caller]
fn refused(world: &World, line: &str, words: &str) {
    let output = world.operate(PRIMARY, line);
    assert!(!output.status.success() && output.stderr.contains(words), "{line}: {}", output.stderr);
}

fn errno<T: std::fmt::Debug>(result: std::io::Result<T>) -> i32 {
    result.unwrap_err().raw_os_error().unwrap()
}

#[test]
fn law_16_a_mount_shows_one_version_of_an_object_or_fails() {
    let world = World::start(SMALL_BLOCKS);
    let (source, old) = (Source::embedded(&world), Random::new(1).bytes(40 * BLOCK + 7));
    for (key, content) in [("large", &old[..]), ("a b/é+%20", b"odd"), ("empty", b""), ("cached", &old[..2 * BLOCK])] {
        source.put(key, content);
    }
    assert_eq!(source.import(&world, "--credentials bucket.keys"), [4, 0, 0, 0, 0]);
    assert!(world.blocks(PRIMARY).is_empty());
    let (mount, _) = watched_mount(&world, "near", PRIMARY, &[]);
    let large = mount.join("in/large");
    assert_eq!(errno(fs::read(mount.join("in/a b/é+%20"))), libc::EIO, "this machine has no credentials");
    wait_for("the fix in the log", SOON, || {
        world.client_logs().contains("import-credentials has no credentials for").then_some(())
    });
    let source = source.listed(&world);
    assert_eq!(fs::read(mount.join("in/a b/é+%20")).unwrap(), b"odd");
    assert_eq!(fs::read(mount.join("in/empty")).unwrap(), b"");
    read_at_random(&large, &old, 5 * BLOCK + 4096);
    assert_eq!(errno(fs::File::options().append(true).open(&large)), libc::EPERM);
    assert!(large.metadata().unwrap().blocks() * 512 >= old.len() as u64, "no program takes it for a hole");
    let copied = process::run(Command::new("cp").arg("-a").arg(mount.join("in/cached")).arg(mount.join("own")), SOON);
    assert!(copied.status.success() && copied.stderr.is_empty(), "{}", copied.stderr);
    world.operate(PRIMARY, "warmup mount-near/in/cached").done();

    let (file, mut page) = (fs::File::open(&large).unwrap(), [0; 4096]);
    fs::set_permissions(&large, fs::Permissions::from_mode(0o400)).unwrap();
    let new = Random::new(2).bytes(old.len());
    source.put("large", &new);
    source.delete("cached");
    assert_eq!(errno(file.read_exact_at(&mut page, 39 * BLOCK as u64)), libc::EIO);
    refused(&world, "cat demo:/in/large", "`large` was replaced after it was imported");
    refused(&world, "cat demo:/in/cached", "`cached` was removed after it was imported");
    assert!(cat(&world, "demo:/own") == old[..2 * BLOCK]);
    // A new mount has only the disk cache of the first one.
    let cache = world.scratch("cache-near").display().to_string();
    let (again, _) = watched_mount(&world, "again", PRIMARY, &["--cache-dir", &cache]);
    read_at_random(&again.join("in/cached"), &old, BLOCK + 4096);

    assert_eq!(source.import(&world, ""), [0, 1, 2, 1, 0]);
    wait_for("the new version", SOON, || fs::read(&large).ok().filter(|read| *read == new));
    assert_eq!(large.metadata().unwrap().mode() & 0o777, 0o400);
    assert_eq!(errno(file.read_exact_at(&mut page, 39 * BLOCK as u64)), libc::EIO, "the old file gets no block of the new one");
}

#[test]
fn a_repeat_follows_the_bucket_and_touches_only_its_own_files() {
    let world = World::start(SMALL_BLOCKS);
    let (source, run) = (Source::embedded(&world).listed(&world), |line: &str| world.operate(PRIMARY, line).done());
    fs::write(world.scratch("local/in").join("taken"), "mine").unwrap();
    run("cp -r local/in demo:/");
    ["taken", "file", "dir/deep/x", "same"].iter().for_each(|key| source.put(key, key));
    assert_eq!(source.import(&world, ""), [3, 0, 0, 0, 1]);
    run("clone demo:/in/file demo:/in/clone");
    ["taken", "file", "dir/deep/x"].iter().for_each(|key| source.delete(key));
    ["file/y", "dir"].iter().for_each(|key| source.put(key, key));
    assert_eq!(source.import(&world, ""), [2, 0, 1, 2, 0]);
    assert_eq!(run("ls demo:/in").text(), "clone\ndir\nfile\nsame\ntaken\n");
    assert_eq!(cat(&world, "demo:/in/taken demo:/in/dir demo:/in/file/y"), b"minedirfile/y");

    fs::write(world.scratch("").join("wrong.keys"), "access_key=a\nsecret_key=b\n").unwrap();
    refused(&world, &format!("import {} demo:/in --credentials wrong.keys", source.url), "denied");
    refused(
        &world,
        &format!("import {} demo:/in --credentials bucket.keys", source.url.replace("photos", "demo/chunks")),
        "own objects",
    );
    assert_eq!(source.import(&world, ""), [0, 0, 3, 0, 0]);

    let mut outputs = Outputs::default();
    outputs.record("lag", &serde_json::json!({ "has_imports": world.lag()["has_imports"] }));
    run("rm demo:/in/clone");
    assert_eq!(source.import(&world, "--copy"), [0, 3, 0, 0, 0]);
    assert!(world.lag()["has_imports"].is_null() && run("info demo:/ --json").json()["imported_files"] == 0);
    source.delete("same");
    source.put("dir", "changed");
    assert_eq!((source.import(&world, ""), source.import(&world, "--copy")), ([0, 0, 1, 0, 1], [0, 1, 1, 0, 0]));
    assert_eq!(cat(&world, "demo:/in/same demo:/in/dir"), b"samechanged");
    outputs.record("import", &run(&format!("import {} demo:/in --json", source.url)).json());
    outputs.check("json-import.txt");
}

#[test]
fn references_pass_through_all_copies_of_metadata_and_no_upkeep_touches_their_objects() {
    let world = World::start_with(SMALL_BLOCKS, &backup_to(MIRROR));
    let (source, run) = (Source::embedded(&world).listed(&world), |line: &str| world.operate(PRIMARY, line).done());
    let content = Random::new(3).bytes(BLOCK + 1);
    source.put("x", &content);
    let before = source.versions();
    world.worker(MIRROR);
    wait_for("the first backup", 2 * SOON, || crate::keeping::windows(&world).pop());
    source.import(&world, "");
    let (at, at_us) = write(&world, "marker");
    write(&world, "later");
    run("clone demo:/in demo:/clone");
    run("snapshot create demo one");
    run("dump demo demo.dump");
    refused(&world, "dump demo demo.json --format juicefs", "it is imported");
    wait_for("the backup", 2 * SOON, || is_listed(&world, at_us).then_some(()));
    let restored = crate::keeping::Beside(&world, world.scratch("").join("old"));
    run(&format!("restore demo --at {at} --as old"));
    run("load copy demo.dump --primary eu-west");
    for path in ["demo:/clone/x", "demo:/.snapshots/one/in/x", "copy:/in/x"] {
        assert!(cat(&world, path) == content, "{path}");
    }
    assert!(restored.run("cat old:/in/x").stdout == content);
    run("destroy copy --confirm copy --force");

    let info = run("info demo:/ --json").json();
    assert_eq!([&info["imported_files"], &info["imported_bytes"], &info["block_count"]], [2, 2 * content.len(), 2]);
    assert!(["info demo:/in", "lag demo"].iter().all(|line| run(line).text().contains("not replicated")));
    world.wait_recoverable();
    for line in ["fsck demo", "heal demo", "rm -r demo:/in", "trash empty demo --yes", "gc demo --delete", "fsck demo"] {
        run(line);
    }
    world.wait_recoverable();
    world.kill_region(PRIMARY);
    world.operate(MIRROR, "failover demo --to eu-west --at data --confirm-dead us-east").done();
    assert!(cat(&world, "demo:/clone/x") == content);
    assert_eq!(world.lag()["has_imports"], true);
    run("rm -r demo:/clone");
    assert!(world.lag()["has_imports"].is_null());
    assert_eq!(source.versions(), before);
}

#[test]
fn objects_are_imported_across_a_slow_link_and_an_import_that_a_failover_loses_is_repeated() {
    let world = far_world();
    let (url, local) = (format!("{}/photos", world.bucket_url(MIRROR)), world.scratch("local"));
    fs::write(world.scratch("").join("import-credentials"), format!("{url} bucket.keys\n")).unwrap();
    tree::write(&local, 10, 20_000, 1);
    fs::write(local.join("large"), Random::new(8).bytes((2 << 20) + 1)).unwrap();
    world.operate(MIRROR, &format!("sync local {url} --dst-credentials bucket.keys")).done();
    let added =
        |region, path: &str| world.operate(region, &format!("import {url} demo:/{path} --json")).done().json()["added"].clone();
    let assert_whole = |region, path: &str| {
        world.operate(region, &format!("sync demo:/{path} {path}-{region}")).done();
        // Imported files cannot be written, and their copies have their mode.
        let copy = world.scratch(&format!("{path}-{region}"));
        assert!(std::process::Command::new("chmod").args(["-R", "u+w"]).arg(&copy).status().unwrap().success());
        tree::assert_equal(&local, &copy);
    };
    // The command is far from the primary, and the reader is far from the objects.
    assert_eq!(added(MIRROR, "kept"), 11);
    assert_whole(PRIMARY, "kept");

    world.wait_recoverable();
    world.kill_node("euw-a");
    assert_eq!(added(PRIMARY, "lost"), 11);
    world.kill_region(PRIMARY);
    world.start_region(MIRROR);
    world.operate(MIRROR, "failover demo --to eu-west --at metadata --confirm-dead us-east").done();
    world.try_start_region(PRIMARY);
    let back = world.operate(MIRROR, "failback demo --to us-east --stay-mirror --manifest loss.jsonl --export export").done();
    assert!((back.text() + &back.stderr).contains("imported files are not exported"), "{back:?}");
    assert!(fs::read_to_string(world.scratch("").join("loss.jsonl")).unwrap().contains("/lost/large"));
    assert!(tree::read(&world.scratch("export")).unwrap().is_empty());
    assert_eq!([added(MIRROR, "kept"), added(MIRROR, "lost")], [0, 11]);
    assert_whole(MIRROR, "lost");
}

#[test]
fn a_cache_group_serves_imported_blocks_also_to_a_confined_reader() {
    let world = World::start(SMALL_BLOCKS);
    let (source, content) = (Source::embedded(&world).listed(&world), Random::new(4).bytes(8 * BLOCK));
    source.put("model", &content);
    source.import(&world, "");
    world.operate(PRIMARY, "token create demo --read-only --subdir /in --out in.token").done();
    let (member, _) = watched_mount(&world, "member", PRIMARY, &["--cache-group", "g"]);
    world.operate(PRIMARY, "warmup demo:/in --cache-group g").done();
    assert_eq!(files_with(&world.scratch("cache-member"), "FSBC").len(), 8);
    source.delete("model");
    let (reader, metrics) = watched_mount(&world, "reader", PRIMARY, &[READER, &["--token", "in.token"]].concat());
    wait_for("the reader to see the member", SOON, || (metric(&metrics, &["farshore_group_members"]) == 1).then_some(()));
    assert!(fs::read(reader.join("model")).unwrap() == content, "only the member has these bytes");
    drop(member);

    // The cluster tells a member that this token may not see a clone outside its directory.
    world.operate(PRIMARY, "clone demo:/in/model demo:/outside").done();
    let token = TokenFile::read(&world.scratch("").join("in.token")).unwrap();
    let (node, reader) = (world.address("use-a").unwrap(), PeerKey::generate().unwrap().fingerprint());
    let ask = |identity, step| {
        let call = async { AdminClient::new(identity, "demo", SOON).call(&node, &AdminCall::Cache { step }).await };
        source.runtime.block_on(call).unwrap()
    };
    let group = || GroupName { region: PRIMARY.to_owned(), name: "g".to_owned() };
    for (path, expected) in [("in/model", Verdict::ThisSlice), ("outside", Verdict::NotThisSlice)] {
        let file = Some(world.operate(PRIMARY, &format!("stat demo:/{path} --json")).done().json()["ino"].as_u64().unwrap());
        wait_for("the verdict", SOON, || {
            let heartbeat = CacheCall::Heartbeat { group: group(), fingerprint: reader, offer: None, known: None };
            ask(Identity::fixed(token.clone().material()).unwrap(), heartbeat);
            let answer = ask(world.identity(), CacheCall::Check { group: group(), reader, slice: 0, file });
            matches!(answer, AdminAnswer::Cache { cache: CacheAnswer::Verdict { verdict } } if verdict == Some(expected))
                .then_some(())
        });
    }
}

#[test]
fn only_an_operator_makes_a_reference_and_nobody_changes_an_imported_file() {
    let world = World::start(SMALL_BLOCKS);
    let source = Source::embedded(&world).listed(&world);
    source.put("x", "content");
    source.import(&world, "");
    let reference = Reference { url: source.url.clone(), key: "x".into(), size: 0, tag: "t".into(), modified: 0 }.to_bytes();
    for (name, rights) in [("team", "--read-write --subdir /in"), ("all", "--read-write"), ("operator", "--operator")] {
        world.operate(PRIMARY, &format!("token create demo {rights} --out {name}.token")).done();
        source.runtime.block_on(async {
            let token = world.scratch("").join(format!("{name}.token"));
            let fs = ConnectOptions::new().background_jobs(false).connect("demo", token).await.unwrap();
            let (volume, path) = (fs.volume(), if name == "team" { "/x" } else { "/in/x" });
            let new = volume.make(Ino::ROOT, name.as_bytes(), NewNode::File, 0o644, 0, 0).await.unwrap().ino;
            let set = volume.set_xattr(new, IMPORT_XATTR, &reference, XattrMode::Set).await;
            assert_eq!(set.err().map(|error| error.is(ErrorKind::Denied)), (name != "operator").then_some(true), "{name}");
            let ino = farshore_client::internal::paths::resolve(volume, path.as_bytes(), true).await.unwrap().ino;
            assert!(volume.set_xattr(ino, IMPORT_XATTR, &reference, XattrMode::Set).await.is_err());
            assert!(volume.remove_xattr(ino, IMPORT_XATTR).await.is_err() && fs.list_xattrs(path).await.unwrap().is_empty());
            assert!(volume.open(ino, OpenFlags::READ_WRITE).await.unwrap_err().is(ErrorKind::Protected));
            let punch = Op::Punch { ino, offset: 0, length: 1, extend: false, clear_set_id: false };
            for op in [Op::Truncate { ino, size: 0 }, Op::Extend { ino, size: 99 }, punch] {
                assert!(format!("{:?}", volume.session().call(op).await).contains("Protected"));
            }
            fs.shutdown().await.unwrap();
        });
    }
    refused(&world, &format!("import {} demo:/more --token team.token", source.url), "may not import");
    assert_eq!(cat(&world, "demo:/in/x"), b"content");
}

#[test]
fn an_encrypted_volume_takes_only_copies() {
    let (world, _keys) = encrypted_world("");
    let source = Source::embedded(&world).listed(&world);
    let content = Random::new(5).bytes((8 << 20) + 1);
    source.put("x", &content);
    refused(&world, &format!("import {} demo:/in", source.url), "add --copy");
    assert_eq!(source.import(&world, "--copy"), [1, 0, 0, 0, 0]);
    assert!(cat(&world, "demo:/in/x") == content);
}

#[test]
fn a_file_of_several_chunks_is_read_across_them() {
    let world = World::start(WorldOptions { nodes: 1, block_size: "1MiB" });
    let (source, piece) = (Source::embedded(&world).listed(&world), Random::new(6).bytes(99_991));
    let content = piece.repeat(CHUNK_SIZE as usize / piece.len() + 2);
    fs::write(world.scratch("local").join("x"), &content).unwrap();
    world.operate(PRIMARY, &format!("sync local {} --dst-credentials bucket.keys", source.url)).done();
    source.import(&world, "");
    let (mount, _) = watched_mount(&world, "far", MIRROR, &[]);
    read_at_random(&mount.join("in/x"), &content, CHUNK_SIZE as usize - 2048);
}

#[test]
fn the_emulators_of_the_clouds_pin_a_version_and_their_damaged_objects_are_not_copied() {
    let world = World::start(SMALL_BLOCKS);
    for (cloud, path) in [(Cloud::amazon(), "s3"), (Cloud::azure(), "az"), (Cloud::google(), "gs")] {
        let (url, keys, content) = (cloud.url_at(cloud.address(), "shore/p"), cloud.keys_file(), Random::new(7).bytes(BLOCK + 9));
        fs::write(world.scratch("").join("import-credentials"), format!("{url} {}\n", keys.display())).unwrap();
        let upload = |content: &[u8]| {
            fs::write(world.scratch("local").join("x"), content).unwrap();
            world.operate(PRIMARY, &format!("sync local {url} -f --dst-credentials {}", keys.display())).done();
        };
        upload(&content);
        world.operate(PRIMARY, &format!("import {url} demo:/{path}")).done();
        assert!(cat(&world, &format!("demo:/{path}/x")) == content, "{url}");
        upload(&vec![1; content.len()]);
        refused(&world, &format!("cat demo:/{path}/x"), "was replaced");
        cloud.rot("p/x");
        refused(&world, &format!("import {url} demo:/damaged --copy"), "its crc32c should be");
        assert!(!world.operate(PRIMARY, "cat demo:/damaged/x").status.success(), "law 36: {url}");
    }
}

#[test]
fn the_examples_of_the_page_run() {
    let world = World::start(SMALL_BLOCKS);
    Source::embedded(&world).put("2026/a.jpg", "picture\n");
    let mut shell = world.script(PRIMARY, &pages::blocks("guides/IMPORT.md", "example"));
    let printed = process::succeed(shell.env("BUCKET", world.bucket_url(MIRROR)), 5 * SOON);
    assert!(printed.starts_with("picture\n"), "{printed}");
    assert_eq!(printed.matches("not replicated").count(), 1, "`info` says so before the copy, and `lag` does not after it");
}

#[test]
fn an_import_makes_and_removes_directories_in_other_zones() {
    let world = World::start_with(SMALL_BLOCKS, "zones = 3\n");
    let source = Source::embedded(&world).listed(&world);
    crate::zones::pin(&world, "/in", 1);
    world.operate(PRIMARY, "zone pin demo:/in --spread").done();
    ["1/a", "2/a", "2/b"].iter().for_each(|key| source.put(key, key));
    assert_eq!(source.import(&world, ""), [3, 0, 0, 0, 0]);
    let placed = || crate::zones::listed(&world, "/placed")[2].to_string();
    assert_eq!((placed().as_str(), cat(&world, "demo:/in/2/b")), (r#"["/in/2"]"#, b"2/b".to_vec()));
    assert_eq!(world.lag()["has_imports"], true);

    ["2/a", "2/b"].iter().for_each(|key| source.delete(key));
    assert_eq!(source.import(&world, "--copy"), [0, 1, 0, 2, 0]);
    source.delete("1/a");
    assert_eq!((placed().as_str(), cat(&world, "demo:/in/1/a")), ("[]", b"1/a".to_vec()));
}
