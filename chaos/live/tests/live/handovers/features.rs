//! The trash, quotas, clones and snapshots of one volume, after a failover that rewinds and after a restore from a backup.

use super::*;
use crate::backups::{backup_to, is_listed, objects, wait_busy};
use crate::keeping::{Beside, now};
use farshore_live::{Random, fuse, topology, tree};
use std::fs;
use std::io::ErrorKind;

fn start(sections: &str) -> World {
    fuse::require_fuse();
    World::start_from(|| topology::with_trash(SINGLE) + sections)
}

/// The content of the cloned file.
fn large() -> Vec<u8> {
    Random::new(1).bytes(3 * BLOCK)
}

/// Makes a clone whose source is gone for good, two snapshots, a full quota, and a trash with a tree and two versions of a file.
fn fill(world: &World, mount: &Mount) {
    let write = |path: &str, content: &[u8]| write_durably(&mount.join(path), content).unwrap();
    let operate = |line: &str| drop(world.operate(PRIMARY, line).done());
    for directory in ["source", "docs", "team/one", "team/two", "gone/below"] {
        fs::create_dir_all(mount.join(directory)).unwrap();
    }
    write("source/large", &large());
    operate("clone demo:/source demo:/copy");
    fs::remove_dir_all(mount.join("source")).unwrap();
    operate("trash empty demo --yes");

    // The versions have one length, so only their content tells them apart.
    write("docs/text", b"one");
    operate("snapshot create demo one");
    write("docs/text", b"two");
    operate("snapshot create demo two --path /docs");
    write("docs/text", b"now");

    operate("quota set demo --path /team --inodes 2");
    operate("quota set demo --uid 1001 --capacity 1MiB");

    write("gone/below/file", b"removed");
    fs::remove_dir_all(mount.join("gone")).unwrap();
    for version in ["older", "newer"] {
        write("docs/note", version.as_bytes());
        fs::remove_file(mount.join("docs/note")).unwrap();
    }
}

/// One key of each object in a list, sorted.
fn texts<'a>(list: &'a Value, key: &str) -> Vec<&'a str> {
    let mut found: Vec<&str> = list.as_array().unwrap().iter().filter_map(|entry| entry[key].as_str()).collect();
    found.sort_unstable();
    found
}

/// Checks all that [`fill`] has made, in a volume that is mounted on `root`. `operate` runs a command that must succeed.
fn assert_filled(volume: &str, root: &Path, operate: impl Fn(&str) -> Vec<u8>) {
    let json = |line: &str| serde_json::from_slice::<Value>(&operate(&format!("{line} --json"))).unwrap();
    let cat = |path: &str| operate(&format!("cat {volume}:{path}"));
    assert!(fs::read(root.join("copy/large")).unwrap() == large(), "the clone outlives its source");
    assert!(fs::read(root.join(".snapshots/one/copy/large")).unwrap() == large());
    let versions = [".snapshots/one/docs/text", ".snapshots/two/docs/text", "docs/text"];
    assert_eq!(versions.map(|path| fs::read_to_string(root.join(path)).unwrap()), ["one", "two", "now"]);
    assert!(!root.join(".snapshots/two/copy").exists(), "that snapshot covers one directory");

    let team = json(&format!("quota get {volume} --path /team"));
    assert_eq!((team["used_inodes"].as_u64(), team["max_inodes"].as_u64()), (Some(2), Some(2)), "{team}");
    assert_eq!(json(&format!("quota get {volume} --uid 1001"))["max_bytes"].as_u64(), Some(1 << 20));
    assert_eq!(fs::create_dir(root.join("team/three")).unwrap_err().kind(), ErrorKind::QuotaExceeded);

    let trash = json(&format!("trash list {volume}"));
    assert_eq!(texts(&trash["entries"], "path"), ["/docs/note", "/docs/note", "/gone", "/gone/below", "/gone/below/file"]);
    operate(&format!("trash restore {volume}:/"));
    assert_eq!((cat("/gone/below/file"), cat("/docs/note")), (b"removed".to_vec(), b"newer".to_vec()));
    operate(&format!("snapshot restore {volume} one --path /docs --to /back"));
    assert_eq!(cat("/back/text"), b"one");

    let checked = json(&format!("fsck {volume} --metadata-only"));
    assert_eq!(checked["metadata"]["faults"], serde_json::json!([]));
}

#[test]
fn law_20_trash_quotas_clones_and_snapshots_hold_after_a_rewind_and_the_manifest_names_what_was_undone() {
    let world = start("");
    let near = mount_near(&world, "near");
    fill(&world, &near);
    world.wait_recoverable();

    // Nobody copies, so `--at data` goes back to before this file's content.
    run(&world, PRIMARY, "replication pause demo");
    write_durably(&near.join("uncopied"), b"uncopied").unwrap();
    for line in [
        "clone demo:/copy demo:/late-copy",
        "rm demo:/copy/large",
        "quota set demo --path /team --inodes 100",
        "quota delete demo --uid 1001",
        "snapshot create demo late",
        "snapshot delete demo one",
        "trash restore demo:/gone",
        "trash empty demo --yes",
    ] {
        world.operate(PRIMARY, line).done();
    }
    fs::create_dir(near.join("team/three")).unwrap();
    wait_follows(&world, MIRROR, PRIMARY);
    near.unmount();
    world.kill_region(PRIMARY);

    let done = run(&world, MIRROR, "failover demo --to eu-west --at data --confirm-dead us-east");
    assert!(paths(&done["absent"]).is_empty(), "{done}");
    let manifest = run(&world, MIRROR, "manifest show demo");
    let undone = texts(&manifest["changes"], "action");
    for action in ["quota set", "quota delete", "snapshot create", "snapshot delete", "trash empty"] {
        assert!(undone.contains(&action), "{action}: {manifest}");
    }
    let lines = manifest["lines"].as_array().unwrap();
    for (operation, key, path) in [
        ("clone", "path", "/late-copy"),
        ("unlink", "path", "/copy/large"),
        ("rename", "to", "/gone"),
        ("mkdir", "path", "/team/three"),
    ] {
        assert!(lines.iter().any(|line| line["operation"] == operation && line[key] == path), "{operation} {path}: {manifest}");
    }

    let far = world.mount(MountSpec { name: "far", region: Some(MIRROR), ..MountSpec::default() });
    wait_writable(&far);
    assert!(!far.join("late-copy").exists());
    assert_eq!(texts(&run(&world, MIRROR, "snapshot list demo")["snapshots"], "name"), ["one", "two"]);
    assert_filled("demo", far.path(), |line| world.operate(MIRROR, line).done().stdout);
}

/// Restores a path of the backup as a deployment beside the world.
fn restore<'a>(world: &'a World, name: &str, options: &str) -> Beside<'a> {
    let restored = Beside(world, world.scratch("").join(name));
    world.operate(PRIMARY, &format!("restore demo --as {name} {options}")).done();
    restored
}

fn output_of(restored: &Beside<'_>, line: &str) -> Vec<u8> {
    let ended = restored.run(line);
    assert!(ended.status.success(), "{line}: {}", ended.stderr);
    ended.stdout
}

#[test]
fn a_whole_restore_brings_back_trash_quotas_and_snapshots_and_a_path_in_them_comes_back_as_files() {
    let world = start(&backup_to(MIRROR));
    let near = mount_near(&world, "near");
    wait_busy(&world, "the first moment", || world.operate(PRIMARY, "backup").status.success());
    fill(&world, &near);
    world.operate(PRIMARY, "snapshot schedule demo daily --every 1d --keep 2 --path /team").done();
    let removed = run(&world, PRIMARY, "trash list demo:/gone/below/file");
    let (expected, (at, at_us)) = (tree::read(near.path()).unwrap(), now());
    wait_busy(&world, "the moment to be listed", || is_listed(&world, at_us));

    let whole = restore(&world, "whole", &format!("--at {at}"));
    let stored: u64 =
        objects(&world, "/whole/chunks/").iter().filter_map(|path| fs::metadata(path).ok()).map(|it| it.len()).sum();
    assert!((3 * BLOCK as u64..4 * BLOCK as u64).contains(&stored), "the snapshot shares the file's blocks: {stored} bytes");
    let (point, _watchdog) = whole.mount("whole");
    assert_eq!(tree::differences(&tree::read(&point).unwrap(), &expected), [""; 0]);
    assert_filled("whole", &point, |line| output_of(&whole, line));
    let listed: Value = serde_json::from_slice(&output_of(&whole, "snapshot list whole --json")).unwrap();
    assert_eq!(texts(&listed["schedules"], "name"), ["daily"]);
    drop(whole);

    let bins = restore(&world, "bins", &format!("--at {at} --path /.trash"));
    let inside = removed["entries"][0]["in_trash"].as_str().unwrap().strip_prefix("/.trash").unwrap();
    assert_eq!(output_of(&bins, &format!("cat bins:{inside}")), b"removed");
    drop(bins);

    let first = restore(&world, "first", &format!("--at {at} --path /.snapshots/one"));
    assert_eq!(output_of(&first, "cat first:/docs/text"), b"one");
    // The copy is not read-only.
    output_of(&first, "rm first:/docs/text");
    drop(first);

    let plain = restore(&world, "plain", &format!("--at {at} --files-only"));
    assert_eq!(output_of(&plain, "cat plain:/docs/text"), b"now");
    assert!(!plain.run("ls plain:/.snapshots").status.success() && !plain.run("ls plain:/.trash").status.success());
}
