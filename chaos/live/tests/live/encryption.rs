//! An encrypted volume: its keys, what lies in buckets and on clients' disks, and its backups.

use crate::backups::{backup_to, is_listed, wait_busy};
use crate::compression::{CANARY, LARGE_BLOCKS, metric, read_at_random, text, watched_mount, write_whole};
use crate::journals::{KEPT, lose_client};
use crate::keeping::{Beside, now};
use farshore_live::interface::Outputs;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{MountSpec, World, fuse, process, topology, wait_for};
use farshore_types::topology::bucket_process;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

pub fn make_key(path: &Path, more: &[&str]) {
    let mut command = Command::new("openssl");
    command.args(["genpkey", "-algorithm", "RSA", "-pkeyopt", "rsa_keygen_bits:2048", "-out"]).arg(path).args(more);
    assert!(process::run(&mut command, SOON).status.success());
}

/// A world whose topology names `key.pem` in the returned directory, which has `other.pem` too.
pub fn encrypted_world(more: &str) -> (World, tempfile::TempDir) {
    let keys = tempfile::tempdir().unwrap();
    ["key.pem", "other.pem"].iter().for_each(|name| make_key(&keys.path().join(name), &[]));
    let encryption = format!("encryption = {{ key = {{ file = {:?} }} }}\n", keys.path().join("key.pem"));
    (World::start_from(|| topology::made(LARGE_BLOCKS) + &encryption + more), keys)
}

/// The files below a directory that have this text.
pub fn files_with(directory: &Path, text: &str) -> Vec<PathBuf> {
    let found = process::run(Command::new("grep").args(["-rlF", "--devices=skip", text]).arg(directory), SOON);
    String::from_utf8_lossy(&found.stdout).lines().map(PathBuf::from).collect()
}

#[track_caller]
fn assert_refused(world: &World, line: &str, words: &str) {
    let output = world.operate(PRIMARY, line);
    assert!(!output.status.success() && (output.text() + &output.stderr).contains(words), "{}", output.stderr);
}

fn heal_merges_with_the_key(world: &World) {
    let writer = world.mount(MountSpec { name: "crowding", flags: &["--no-bgjob"], ..MountSpec::default() });
    let file = fs::File::create(writer.join("crowded")).unwrap();
    (0..40).rev().try_for_each(|at| file.write_all_at(b"x", at).and_then(|()| file.sync_data())).unwrap();
    drop((file, writer));
    let healed = world.operate(PRIMARY, "heal demo").done();
    assert!(healed.stderr.contains("chunks that were merged"), "{}", healed.stderr);
    assert_eq!(world.operate(PRIMARY, "cat demo:/crowded").done().text(), "x".repeat(40));
}

#[test]
fn only_the_key_opens_a_volume_whose_blocks_are_copied_without_it_and_a_changed_byte_is_eio() {
    fuse::require_fuse();
    let (world, keys) = encrypted_world("");
    let [key, other, hidden] = ["key.pem", "other.pem", "hidden.pem"].map(|name| keys.path().join(name));
    let content = text(9 << 20);
    let (writer, _) = watched_mount(&world, "writer", PRIMARY, &["--cache-writes"]);
    write_whole(&world, &writer.join("large"), &content);
    fs::write(writer.join("small"), CANARY).unwrap();
    let (far, metrics) = watched_mount(&world, "far", MIRROR, &["--read-only"]);
    wait_for("the mirror to show the file", SOON, || fs::read(far.join("small")).ok().filter(|it| it == CANARY.as_bytes()));
    read_at_random(&far.join("large"), &content, 5 << 20);
    let fetched = metric(&metrics, &["farshore_link_bytes_total"]);
    assert!((32 << 10..34 << 10).contains(&fetched), "a trailer and one frame, not {fetched} bytes");
    assert!(fs::read(far.join("large")).unwrap() == content);
    drop((writer, far));

    fs::rename(&key, &hidden).unwrap();
    assert_refused(&world, "mount demo point", "key.pem cannot be read");
    assert_refused(&world, &format!("mount demo point --encrypt-rsa-key {}", other.display()), "is not a key of this volume");
    world.worker(MIRROR);
    world.wait_recoverable();
    let (name, lost) = world.blocks(MIRROR).pop_first().unwrap();
    fs::remove_file(lost).unwrap();
    assert!(world.operate(PRIMARY, "heal demo").stderr.contains("nothing was salvaged or merged"));
    wait_for("the block to be back", SOON, || world.blocks(MIRROR).remove(&name));
    for line in ["heal demo", "fsck demo", "ls demo:/", "clone demo:/small demo:/twin", "warmup demo:/ --cache-dir cache-warm"] {
        world.operate(PRIMARY, line).done();
    }
    assert_eq!(files_with(&world.dir(), CANARY), Vec::<PathBuf>::new());
    for cache in ["cache-writer", "cache-far", "cache-warm"].map(|name| world.scratch(name)) {
        assert!(files_with(&cache, CANARY).is_empty() && !files_with(&cache, "FSBC").is_empty(), "{}", cache.display());
    }
    fs::write(world.scratch("planted").join("file"), &content).unwrap();
    assert_eq!(files_with(&world.scratch("planted"), CANARY).len(), 1, "the search finds what is there");

    // A rotation to a key with a passphrase.
    let stored = || world.blocks(PRIMARY).into_values().map(|file| fs::read(file).unwrap()).collect::<Vec<_>>();
    let (before, locked) = (stored(), keys.path().join("locked.pem"));
    make_key(&locked, &["-aes256", "-pass", "pass:sesame"]);
    let with = |variable: &str, value: &str, line: String| {
        process::run(world.command(&line.split(' ').collect::<Vec<_>>()).env(variable, value), SOON)
    };
    let rotate = format!("key rotate demo --encrypt-rsa-key {} --new-key {}", hidden.display(), locked.display());
    for _ in 0..2 {
        let rotated = with("FARSHORE_RSA_NEW_PASSPHRASE", "sesame", rotate.clone());
        assert!(rotated.status.success() && rotated.stdout.len() == 65, "{}", rotated.stderr);
    }
    assert!(stored() == before, "no data is rewritten");
    let cat = |key: &Path| format!("cat demo:/twin --region {MIRROR} --consistency region --encrypt-rsa-key {}", key.display());
    assert_refused(&world, &cat(&hidden), "is not a key of this volume");
    assert_refused(&world, &cat(&locked), "has a passphrase");
    assert!(with("FARSHORE_RSA_PASSPHRASE", "wrong", cat(&locked)).stderr.contains("does not open with this passphrase"));
    assert_eq!(with("FARSHORE_RSA_PASSPHRASE", "sesame", cat(&locked)).stdout, CANARY.as_bytes());
    let back = format!("key rotate --json --keep-old --encrypt-rsa-key {} --new-key {}", locked.display(), hidden.display());
    let rotated = with("FARSHORE_RSA_PASSPHRASE", "sesame", back);
    assert!(rotated.status.success());
    let (listed, mut outputs) = (world.operate(PRIMARY, "key list --json").done().json(), Outputs::default());
    assert_eq!(listed["fingerprints"].as_array().unwrap().len(), 2);
    outputs.record("key list", &listed);
    outputs.record("key rotate", &serde_json::from_slice(&rotated.stdout).unwrap());
    outputs.check("json-keys.txt");
    fs::rename(&hidden, &key).unwrap();

    heal_merges_with_the_key(&world);
    world.stop_workers();
    let blocks = world.blocks(PRIMARY);
    let changed = blocks.keys().rfind(|name| name.ends_with("_4194304")).unwrap();
    for file in [PRIMARY, MIRROR].map(|region| world.blocks(region).remove(changed).unwrap()) {
        let mut bytes = fs::read(&file).unwrap();
        bytes[100_000] ^= 1;
        fs::write(file, bytes).unwrap();
    }
    let (reader, _) = watched_mount(&world, "reader", PRIMARY, &[]);
    assert_eq!(fs::read(reader.join("large")).err().and_then(|error| error.raw_os_error()), Some(libc::EIO));
    read_at_random(&reader.join("large"), &content, 1 << 20);
}

#[test]
fn journals_and_staged_data_are_encrypted_and_come_back_with_the_key() {
    fuse::require_fuse();
    let (world, keys) = encrypted_world("compression = \"lz4\"\n");
    drop(lose_client(&world, "killed"));
    let mut stalled = world.mount(MountSpec { name: "stalled", flags: &["--no-bgjob"], ..MountSpec::default() });
    world.pause(&bucket_process(PRIMARY));
    let mut writer = Command::new("sh")
        .args(["-c", "echo kept back > \"$0\""])
        .arg(stalled.join("staged"))
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    wait_for("the data to be staged", SOON, || (!world.status()["staged"].as_array()?.is_empty()).then_some(()));
    stalled.kill();
    writer.wait().unwrap();
    world.resume(&bucket_process(PRIMARY));
    for (name, path) in [("killed", "killed/file"), ("stalled", "staged")] {
        let cache = world.scratch(&format!("cache-{name}"));
        assert!(files_with(&cache, "kept back").is_empty() && !files_with(&cache, "FSTE").is_empty(), "{name}");
        let export = format!("staged export saved-{name} --cache-dir cache-{name}");
        assert_refused(&world, &export, "it is encrypted");
        world.operate(PRIMARY, &format!("{export} --encrypt-rsa-key {}", keys.path().join("key.pem").display())).done();
        assert_eq!(files_with(&world.scratch(&format!("saved-{name}")), "kept back").len(), 1);
        world.operate(PRIMARY, &format!("staged upload demo --cache-dir cache-{name}")).done();
        assert_eq!(world.operate(PRIMARY, &format!("cat demo:/{path}")).done().stdout, KEPT);
    }
    // A mount with write-back reads its own journal.
    let keeping =
        world.mount(MountSpec { name: "keeping", flags: &["--writeback", "--writeback-time", "1h"], ..MountSpec::default() });
    fs::create_dir(keeping.join("own")).unwrap();
    let content = text(5 << 20);
    fs::write(keeping.join("own/file"), &content).unwrap();
    read_at_random(&keeping.join("own/file"), &content, 30_000);
    keeping.unmount();
    assert!(world.operate(PRIMARY, "cat demo:/own/file").done().stdout == content);
}

#[test]
fn a_backup_hides_names_and_is_restored_with_the_key_and_a_failover_exports_what_it_has_lost() {
    let (world, keys) = encrypted_world(&format!("compression = \"zstd\"\n{}", backup_to(MIRROR)));
    let content = text(100_000);
    let put = |name: &str| {
        fs::write(world.scratch("source").join(name), &content).unwrap();
        world.operate(PRIMARY, &format!("cp source/{name} demo:/")).done();
    };
    world.worker(MIRROR);
    wait_busy(&world, "the first moment", || world.operate(PRIMARY, "backup").status.success());
    let [key, other] = ["key.pem", "other.pem"].map(|name| keys.path().join(name));
    world.operate(PRIMARY, &format!("key rotate --new-key {}", other.display())).done();
    fs::rename(&key, keys.path().join("old.pem")).and_then(|()| fs::rename(&other, &key)).unwrap();
    put(CANARY);
    let (at, at_us) = now();
    wait_busy(&world, "the moment to be listed", || is_listed(&world, at_us));
    assert_eq!(files_with(&world.bucket_dir(MIRROR), CANARY), Vec::<PathBuf>::new());

    world.wait_recoverable();
    world.stop_workers();
    put("lost");
    wait_for("the mirror to have the entry", SOON, || {
        world.operate(MIRROR, "stat demo:/lost --region eu-west --consistency region").status.success().then_some(())
    });
    world.kill_node("use-a");
    let old = keys.path().join("old.pem");
    assert_refused(
        &world,
        &format!("restore demo --at {at} --as copy --encrypt-rsa-key {}", old.display()),
        "is not a key of this volume",
    );
    let copy = Beside(&world, world.scratch("").join("copy"));
    world.operate(MIRROR, &format!("restore demo --at {at} --as copy")).done();
    assert!(copy.run(&format!("cat copy:/{CANARY}")).stdout == content);
    assert!(String::from_utf8_lossy(&copy.run("config").stdout).contains("compression zstd  encrypted"));
    drop(copy);

    world.operate(MIRROR, "failover demo --to eu-west --at data --confirm-dead us-east --export lost").done();
    let exported = files_with(&world.scratch("lost"), CANARY);
    assert!(exported.iter().any(|file| fs::read(file).unwrap() == content), "{exported:?}");
    put("after");
    for name in [CANARY, "after"] {
        assert!(world.operate(MIRROR, &format!("cat demo:/{name}")).done().stdout == content);
    }
}

#[test]
fn law_36_a_backup_is_restored_in_the_clear_only_on_request() {
    let (world, _keys) = encrypted_world(&backup_to(PRIMARY));
    fs::write(world.scratch("").join("file"), text(1000)).unwrap();
    world.operate(PRIMARY, "cp file demo:/").done();
    world.operate(PRIMARY, "format plain --primary us-east").done();
    let (at, at_us) = now();
    wait_busy(&world, "the moment to be listed", || is_listed(&world, at_us));
    assert_refused(&world, &format!("restore demo --at {at} --as plain"), "add --decrypt");
    assert_eq!(files_with(&world.bucket_dir(PRIMARY), CANARY), Vec::<PathBuf>::new());
    world.operate(PRIMARY, &format!("restore demo --at {at} --as plain --decrypt")).done();
    assert!(world.operate(PRIMARY, "cat plain:/file").done().stdout == text(1000));
}

#[test]
fn format_makes_an_encrypted_volume_in_shards_and_a_plain_volume_takes_no_key() {
    let world = World::start(LARGE_BLOCKS);
    let (key, single) = (world.scratch("keys").join("key.pem"), Beside(&world, world.scratch("single")));
    make_key(&key, &[]);
    let flags = format!("--compress lz4 --encrypt-rsa-key {}", key.display());
    assert_refused(&world, &format!("cat demo:/none --encrypt-rsa-key {}", key.display()), "the volume is not encrypted");
    assert_refused(&world, &format!("format demo {flags}"), "already");
    assert_refused(&world, "format second --primary us-east --encrypt-rsa-key topology.toml", "is no private RSA key");
    world.operate(PRIMARY, &format!("format second --primary us-east {flags}")).done();
    assert!(world.operate(PRIMARY, "config second").done().text().contains("compression lz4  encrypted"));
    world.edit_topology(|text| {
        text.lines().filter(|line| !line.starts_with("encryption")).map(|line| format!("{line}\n")).collect()
    });
    assert_refused(&world, "apply", "encryption are fixed");

    fs::write(single.1.join("file"), text(100_000)).unwrap();
    for line in [format!("format own --bucket shard-%d --shards 2 --hash-prefix {flags}"), "cp file own:/".to_owned()] {
        let ended = single.run(&line);
        assert!(ended.status.success(), "{line}: {}", ended.stderr);
    }
    assert!(single.run("cat own:/file").stdout == text(100_000));
    assert!(
        ["shard-0", "shard-1"].map(|name| single.1.join(name)).iter().all(|it| it.exists() && files_with(it, CANARY).is_empty())
    );
}
