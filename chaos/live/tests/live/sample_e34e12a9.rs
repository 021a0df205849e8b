//! Today's program opens all that the release e34e12a9 has stored (law 26). `chaos/samples/e34e12a9/make` describes the sample.

use crate::keeping::Beside;
use crate::xattrs::run;
use farshore_live::sample::{self, NEW_AFTER_RESTORE, TIMES};
use farshore_live::world::{MIRROR, PRIMARY, SOON, stand};
use farshore_live::{Daemon, Mount, MountSpec, World, fuse, process, wait_for};
use farshore_types::{MACHINE_VERSION, PREVIOUS_VERSION};
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::Command;

const VOLUMES: [&str; 3] = ["demo", "vault", "loaded"];
/// The fields that change when a mount with background jobs merges a file's extents, which can fill small holes.
const SPACE: [&str; 2] = ["blocks=", "data="];

fn records() -> Value {
    serde_json::from_str(&sample::read("e34e12a9/records.json")).unwrap()
}

#[track_caller]
fn assert_described(listing: &str, root: &Path, except: &[&str]) {
    sample::assert_described(&format!("e34e12a9/listings/{listing}.txt"), root, except);
}

#[track_caller]
fn operate(world: &World, line: &str) -> String {
    world.operate(PRIMARY, line).done().text()
}

/// The flags by which a client gets the stored token of a volume, and its key.
fn credentials(volume: &str) -> String {
    let key = if volume == "demo" { String::new() } else { format!(" --encrypt-rsa-key {volume}.pem") };
    format!("--token {volume}.token{key}")
}

/// Mounts without a cache on disk, so that every block comes from a bucket.
fn mount(world: &World, volume: &str, region: Option<&str>, flags: &str) -> Mount {
    let flags = format!("{} --cache-size 0 {flags}", credentials(volume));
    let flags: Vec<&str> = flags.split_whitespace().collect();
    world.mount_volume(volume, MountSpec { name: volume, region, flags: &flags, within: Some(10 * SOON) })
}

/// Compares every name of a volume that was committed when the sample was made.
fn assert_whole(volume: &str, mount: &Mount, except: &[&str]) {
    assert_described(volume, &mount.join(if volume == "loaded" { "" } else { "tree" }), except);
    if volume == "demo" {
        assert_described("snapshots", &mount.join(".snapshots"), &[]);
        assert_described("trash", &mount.join(".trash"), &[]);
    }
}

/// Repeats the recorded commands whose lines contain `part`.
fn assert_same_answers(world: &World, part: &str) {
    for (line, stored) in records()["commands"].as_object().unwrap().iter().filter(|(line, _)| line.contains(part)) {
        let found = world.operate(PRIMARY, &format!("{line} --json")).json();
        assert!(sample::answer_agrees(line, stored, &found), "`{line}` has answered {stored}, and answers {found}");
    }
}

fn raise_and_restart(world: &World) {
    for volume in VOLUMES {
        let report = world.operate(PRIMARY, &format!("upgrade {volume} --yes --json")).done().json();
        assert!(report["from"] == PREVIOUS_VERSION && report["to"] == MACHINE_VERSION, "{report}");
        assert_eq!(report["raised"], true);
    }
    // The nodes must also start from what both programs have written.
    world.down();
    world.up();
    assert!(world.status()["volumes"].as_array().unwrap().iter().all(|volume| volume["machine"] == MACHINE_VERSION));
}

/// A mount commits the journal that it finds, and the command uploads the staged data.
fn the_killed_mounts_lose_nothing(world: &World, volume: &str) {
    operate(world, &format!("staged upload {volume} --cache-dir staging-{volume} {}", credentials(volume)));
    let heir = mount(world, volume, None, &format!("--no-bgjob --cache-dir journal-{volume}"));
    wait_for("the journal to be committed", SOON, || {
        (operate(world, &format!("staged list {volume} --journals --json")).trim() == "[]").then_some(())
    });
    heir.unmount();
    assert_described(&format!("{volume}-pending"), &mount(world, volume, None, "--no-bgjob").join("pending"), &TIMES);
}

fn the_locks_hold_until_their_session_ends(world: &World, mount: &Mount) {
    let (stored, sessions) = (records()["locked"].take(), world.operate(PRIMARY, "session list demo --json").done().json());
    assert!(sessions.as_array().unwrap().iter().any(|found| sample::agrees(&stored, found)), "{stored} is not in {sessions}");
    let script = "flock -n small echo free || echo held
        for range in 'EX 1050' 'EX 2000' 'SH 6000' 'EX 6000'; do
            python3 -c 'import fcntl, sys; kind, at = sys.argv[1].split()
fcntl.lockf(open(\"blocks\", \"r+\"), getattr(fcntl, \"LOCK_\" + kind) | fcntl.LOCK_NB, 1, int(at))' \"$range\" 2>/dev/null &&
                echo free || echo held
        done";
    assert_eq!(run(&mount.join("tree/early"), script), ["held", "held", "free", "free", "held"]);
    operate(world, &format!("session evict demo {}", stored["id"].as_str().unwrap()));
    assert_eq!(run(&mount.join("tree/early"), script), ["free"; 5]);
}

fn the_tokens_keep_their_rights(world: &World) {
    assert_eq!(operate(world, "cat demo:/many/7 --token narrow.token"), "7\n");
    for line in ["rm demo:/many/7 --token narrow.token", "cat demo:/tree/early/many/7 --token revoked.token"] {
        assert!(!world.operate(PRIMARY, line).status.success(), "{line}");
    }
}

fn the_backups_and_the_dump_come_back(world: &World) {
    let moment = fs::read_to_string(world.scratch("").join("moment")).unwrap();
    for volume in ["demo", "vault"] {
        let name = format!("restored-{volume}");
        let restored = Beside(world, world.scratch("").join(&name));
        operate(world, &format!("restore {volume} --at {} --as {name}", moment.trim()));
        let (point, _watchdog) = restored.mount(&name);
        assert_described(volume, &point.join("tree"), &NEW_AFTER_RESTORE);
        if volume == "demo" {
            // The schedule comes back too, and takes a snapshot at once.
            let new = wait_for("the schedule's snapshot", SOON, || {
                let listed: Value = serde_json::from_slice(&restored.run(&format!("snapshot list {name} --json")).stdout).ok()?;
                let new = listed["snapshots"].as_array()?.iter().find(|it| it["schedule"] == "rare" && it["state"] == "ready")?;
                Some(new["name"].as_str()?.to_owned())
            });
            let stored = sample::read("e34e12a9/listings/snapshots.txt");
            let different = sample::differences(&stored, &sample::describe(&point.join(".snapshots")), &NEW_AFTER_RESTORE);
            assert_eq!(different.iter().find(|line| !line.starts_with(&format!(" found: ./{new}"))), None);
        }
    }
    operate(world, "load copy demo.dump.zstd --primary us-east");
    let copy = world.mount_volume("copy", MountSpec { name: "copy", ..MountSpec::default() });
    assert_described("demo", &copy.join("tree"), &[]);
    // A load makes the trash's own directories anew.
    assert_described("trash", &copy.join(".trash"), &[&TIMES[..], &["inode="]].concat());
}

/// The texts of the XML elements of this name.
pub fn elements<'a>(xml: &'a str, name: &str) -> Vec<&'a str> {
    xml.split(&format!("<{name}>")).skip(1).filter_map(|rest| rest.split('<').next()).collect()
}

fn the_open_upload_is_completed(world: &World, mount: &Mount) {
    let mut command = world.command(&["gateway", "demo", "127.0.0.1:9000", "--upload-expiry", "3650d", "--cache-size", "0"]);
    command.envs([("FARSHORE_GATEWAY_ACCESS_KEY", "sample"), ("FARSHORE_GATEWAY_SECRET_KEY", "of-the-sample")]);
    let gateway = Daemon::start(world, &mut command, "gateway", "is served at");
    let request = |path: &str, options: &[&str]| {
        let mut curl = Command::new("curl");
        curl.args(["-sSf", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", "sample:of-the-sample"]);
        curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", &format!("{}/demo/{path}", gateway.said)]).args(options);
        world.enter(PRIMARY, &mut curl);
        process::succeed(&mut curl, SOON)
    };
    let records = records();
    let stored = |key: &str| records["gateway"][key].as_str().unwrap();
    let head = request("tree/objects/whole", &["--head"]);
    assert_eq!(stored("head").lines().find(|line| !head.lines().any(|found| found == *line)), None, "{head}");

    let upload = format!("uploadId={}", stored("upload"));
    let parts = || request(&format!("parted?{upload}"), &[]);
    let found = parts();
    for name in ["PartNumber", "Size", "ETag", "LastModified"] {
        assert!(elements(&found, name).len() == 1 && elements(&found, name) == elements(stored("parts"), name), "{found}");
    }
    request(&format!("parted?partNumber=2&{upload}"), &["-X", "PUT", "--data-binary", "last"]);
    let part = |(tag, number): (&str, u8)| format!("<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>");
    let both: String = elements(&parts(), "ETag").into_iter().zip(1..).map(part).collect();
    request(
        &format!("parted?{upload}"),
        &["--data-binary", &format!("<CompleteMultipartUpload>{both}</CompleteMultipartUpload>")],
    );
    assert!(request("parted", &["--head"]).contains("x-amz-meta-colour: green"));
    assert_eq!(run(mount.path(), "sha256sum < parted"), [format!("{}  -", stored("completed"))]);
}

/// What the release has set up still acts. This changes the volume, so it comes last.
fn the_features_go_on(world: &World, mount: &Mount) {
    operate(world, "trash restore demo:/tree/early/trashed");
    operate(world, "snapshot restore demo late --path /tree/late/more --to /again");
    let script = "cmp tree/early/trashed/inside/file .snapshots/early/tree/early/trashed/inside/file
        diff -r --no-dereference --exclude whiteout again tree/late/more
        refused permitted rm tree/early/more/immutable
        refused quota truncate -s 2G tree/late/empty
        mkdir tree/early/more/default-acl/new; getfacl -n tree/early/more/default-acl/new | grep -qx user:77:rwx";
    run(mount.path(), script);
    // The other files that share these slices keep them.
    operate(world, "snapshot delete demo early");
    run(mount.path(), "rm tree/late/more/punched tree/late/more/part; cmp again/part tree/late/clone/part");
    for volume in VOLUMES {
        operate(world, &format!("fsck {volume}"));
    }
}

/// Reads each volume in its mirror's region without the primary's bucket, and `demo` from its shards alone.
fn each_region_has_everything(world: &World) {
    for (volume, primary, mirror) in [("demo", PRIMARY, MIRROR), ("vault", MIRROR, PRIMARY), ("loaded", PRIMARY, MIRROR)] {
        // This mount copies the blocks that the release still owed.
        let copier = mount(world, volume, None, "");
        for region in [mirror].into_iter().chain((volume == "demo").then_some("archive")) {
            operate(world, &format!("wait {volume} --region {region} --data --timeout 2m"));
        }
        copier.unmount();
        world.kill_bucket(primary);
        assert_whole(volume, &mount(world, volume, Some(mirror), "--read-only"), &SPACE);
        if volume == "demo" {
            let (blocks, aside) = (world.bucket_dir(MIRROR).join("demo/chunks"), world.scratch("").join("aside"));
            fs::rename(&blocks, &aside).unwrap();
            let reader = world.mount(MountSpec { name: "shards", flags: &["--read-only"], ..MountSpec::default() });
            assert_described("demo", &reader.join("tree"), &SPACE);
            reader.unmount();
            fs::rename(&aside, &blocks).unwrap();
        }
        world.start_bucket(primary);
    }
    wait_for("all nodes to have one digest", SOON, || {
        let status = world.status();
        (stand(&status, PRIMARY, 3)? == stand(&status, MIRROR, 1)?).then_some(())
    });
}

#[test]
fn law_26_the_sample_of_e34e12a9_is_whole_before_and_after_its_version_is_raised() {
    fuse::require_fuse();
    let world = World::start_sample("e34e12a9/sample.tar.xz", "e34e12a9/topology.toml");
    assert!(world.lag_of(MIRROR)["blocks_behind"].as_u64() > Some(0), "the sample owes blocks");
    assert!(operate(&world, "audit demo --since 2026-01-01T00:00:00Z --path /tree/late").contains("/tree/late/more/xattrs"));
    assert_same_answers(&world, "");
    VOLUMES.into_iter().for_each(|volume| assert_whole(volume, &mount(&world, volume, None, "--no-bgjob"), &[]));
    the_killed_mounts_lose_nothing(&world, "vault");

    raise_and_restart(&world);
    assert_same_answers(&world, "demo");
    assert_described("demo", &mount(&world, "demo", None, "--no-bgjob").join("tree"), &[]);
    the_tokens_keep_their_rights(&world);
    each_region_has_everything(&world);
    // This journal removes a file, which changes the trash.
    the_killed_mounts_lose_nothing(&world, "demo");
    the_backups_and_the_dump_come_back(&world);
    let near = mount(&world, "demo", None, "");
    the_locks_hold_until_their_session_ends(&world, &near);
    the_open_upload_is_completed(&world, &near);
    the_features_go_on(&world, &near);
}

#[test]
fn law_26_the_sample_of_e34e12a9_is_whole_without_its_mirror() {
    fuse::require_fuse();
    let world = World::stopped_sample("e34e12a9/sample.tar.xz", "e34e12a9/topology.toml");
    // The imported objects lie only at the mirror's bucket, so that stays. The mirror's nodes are gone before the primary starts.
    operate(&world, &format!("up --region {MIRROR}"));
    world.pids().into_keys().filter(|name| name.starts_with("euw-")).for_each(|name| world.lose_node(&name));
    operate(&world, &format!("up --region {PRIMARY}"));
    for volume in ["demo", "loaded"] {
        let near = mount(&world, volume, None, "--no-bgjob");
        assert_whole(volume, &near, &[]);
        run(near.path(), "echo new > new");
    }
}
