//! Nothing is called safe, or destroyed, while a failover can still undo what replaces it (law 37).

use super::SINGLE;
use crate::backups::{backup_to, is_listed, objects, wait_busy, write};
use crate::encryption::encrypted_world;
use crate::handovers::wait_follows;
use crate::import::Source;
use crate::keeping::Beside;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{World, fuse, process, topology};
use farshore_wire::admin::AdminCall;
use serde_json::json;
use std::fs;

#[test]
fn law_37_a_rotation_that_a_failover_undoes_is_not_called_safe_and_its_key_opens_the_volume_and_the_backups() {
    let (world, keys) = encrypted_world(&backup_to(MIRROR));
    let [key, other, old] = ["key.pem", "other.pem", "old.pem"].map(|name| keys.path().join(name));
    world.worker(MIRROR);
    wait_busy(&world, "the first moment", || world.operate(PRIMARY, "backup").status.success());
    let (at, at_us) = write(&world, "early");
    wait_busy(&world, "the moment to be listed", || is_listed(&world, at_us));
    world.wait_recoverable();

    world.stop_workers();
    world.operate(PRIMARY, "replication pause demo").done();
    write(&world, "late");
    let rotated = world.operate(PRIMARY, &format!("key rotate --new-key {} --timeout 2s --json", other.display()));
    wait_follows(&world, MIRROR, PRIMARY);
    for said in [rotated, world.operate(PRIMARY, "key list --json")] {
        assert_eq!((said.status.code(), &said.json()["behind"]), (Some(1), &json!([MIRROR])), "{}", said.stderr);
    }

    // The operator destroys the old key all the same.
    fs::rename(&key, &old).and_then(|()| fs::rename(&other, &key)).unwrap();
    world.kill_region(PRIMARY);
    world.operate(MIRROR, "failover demo --to eu-west --at data --confirm-dead us-east").done();
    assert_eq!(world.operate(MIRROR, "cat demo:/early").done().text(), "early");
    let with_old = world.operate(MIRROR, &format!("cat demo:/early --encrypt-rsa-key {}", old.display()));
    assert!(with_old.stderr.contains("is not a key of this volume"), "{with_old:?}");
    wait_busy(&world, "the new primary to write the backup", || !objects(&world, "/backup/0000000001/").is_empty());
    let copy = Beside(&world, world.scratch("").join("copy"));
    world.operate(MIRROR, &format!("restore demo --at {at} --as copy")).done();
    assert_eq!(copy.run("cat copy:/early").stdout, b"early");
}

#[test]
fn law_37_a_rotation_is_not_called_safe_while_a_backup_lacks_the_new_key() {
    let (world, keys) = encrypted_world(&backup_to(MIRROR));
    world.worker(MIRROR);
    wait_busy(&world, "the first moment", || world.operate(PRIMARY, "backup").status.success());
    world.wait_recoverable();
    world.kill_bucket(MIRROR);
    let rotate = format!("key rotate --new-key {} --json", keys.path().join("other.pem").display());
    assert_eq!(world.operate(PRIMARY, &format!("{rotate} --timeout 5s")).json()["behind"], json!([MIRROR]));
    world.start_bucket(MIRROR);
    world.operate(PRIMARY, &format!("{rotate} --timeout 2m")).done();
    let _copy = Beside(&world, world.scratch("").join("copy"));
    fs::rename(keys.path().join("other.pem"), keys.path().join("key.pem")).unwrap();
    world.operate(PRIMARY, "restore demo --as copy").done();
}

#[test]
fn law_37_a_sync_deletes_its_source_only_when_the_mirror_has_the_copy() {
    let world = World::start(SINGLE);
    let source = world.scratch("moved").join("file");
    fs::write(&source, "text").unwrap();
    world.operate(PRIMARY, "replication pause demo").done();
    let paused = world.operate(PRIMARY, "sync moved demo:/in --delete-src-after");
    assert!(!paused.status.success() && paused.stderr.contains("copying to eu-west is paused"), "{paused:?}");
    assert!(source.exists());

    // No worker runs, so the command copies the block itself.
    world.operate(PRIMARY, "replication resume demo").done();
    world.operate(PRIMARY, "sync moved demo:/in --delete-src-after").done();
    world.kill_region(PRIMARY);
    assert!(!source.exists());
    world.operate(MIRROR, "failover demo --to eu-west --at data --confirm-dead us-east").done();
    assert_eq!(world.operate(MIRROR, "cat demo:/in/file").done().text(), "text");
}

#[test]
fn law_37_a_sync_into_a_mount_deletes_its_source_only_when_the_mirror_has_the_copy() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let mount = super::mount(&world, "back", &["--writeback", "--no-bgjob"]);
    let source = world.scratch("moved").join("file");
    fs::write(&source, "text").unwrap();
    let line = format!("sync moved {} --delete-src-after", mount.join("in").display());
    world.operate(PRIMARY, "replication pause demo").done();
    let paused = world.operate(PRIMARY, &line);
    assert!(!paused.status.success() && paused.stderr.contains("copying to eu-west is paused"), "{paused:?}");
    assert!(source.exists());

    world.operate(PRIMARY, "replication resume demo").done();
    world.operate(PRIMARY, &line).done();
    world.kill_region(PRIMARY);
    assert!(!source.exists());
    world.operate(MIRROR, "failover demo --to eu-west --at data --confirm-dead us-east").done();
    assert_eq!(world.operate(MIRROR, "cat demo:/in/file").done().text(), "text");
}

#[test]
fn law_37_a_sync_waits_for_the_mirror_with_the_token_of_a_tenant_and_in_a_mount_with_only_that() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    world.operate(PRIMARY, &format!("cp -r {} demo:/", world.scratch("team").display())).done();
    world.operate(PRIMARY, "token create demo --read-write --out all.token").done();
    world.operate(PRIMARY, "token create demo --read-write --subdir /team --out team.token").done();
    let mount = super::mount(&world, "team", &["--token", "team.token"]);
    let source = world.scratch("moved").join("file");
    let moves = ["demo:/all --token all.token", "demo:/in --token team.token", mount.path().to_str().unwrap()];
    let sync = |to: &str| {
        fs::write(&source, "text").unwrap();
        let mut command = world.command(&["sync", "moved", "--delete-src-after"]);
        process::run(command.args(to.split(' ')).env_remove("FARSHORE_TOPOLOGY").env_remove("FARSHORE_DIR"), 4 * SOON)
    };
    world.operate(PRIMARY, "replication pause demo --reason private").done();
    for to in moves {
        let paused = sync(to);
        assert!(source.exists() && paused.stderr.contains("copying to eu-west is paused"), "{to}: {}", paused.stderr);
    }
    let shown = format!("{:?}", world.call(MIRROR, AdminCall::Watermarks).unwrap());
    assert!(shown.contains("PauseView") && !shown.contains("private"), "{shown}");

    // At first no worker runs. Only the token for the whole volume may copy the blocks itself.
    world.operate(PRIMARY, "replication resume demo").done();
    for to in moves {
        let moved = sync(to);
        assert!(moved.status.success() && !source.exists(), "{to}: {}", moved.stderr);
        if to == moves[0] {
            world.worker(MIRROR);
        }
    }
    world.kill_region(PRIMARY);
    world.operate(MIRROR, "failover demo --to eu-west --at data --confirm-dead us-east").done();
    assert_eq!(world.operate(MIRROR, "cat demo:/all/file demo:/team/in/file demo:/team/file").done().text(), "text".repeat(3));
}

#[test]
fn law_37_an_import_with_copies_succeeds_only_when_the_mirror_has_them_and_copies_a_lost_file_again() {
    let world = World::start(SINGLE);
    let source = Source::embedded(&world).listed(&world);
    source.put("file", "text");
    let import = format!("import {} demo:/in --copy", source.url);
    world.operate(PRIMARY, "replication pause demo").done();
    let paused = world.operate(PRIMARY, &import);
    assert!(!paused.status.success() && paused.stderr.contains("the bucket must not be deleted yet"), "{paused:?}");

    wait_follows(&world, MIRROR, PRIMARY);
    world.kill_region(PRIMARY);
    world.operate(MIRROR, "failover demo --to eu-west --at metadata --confirm-dead us-east").done();
    world.operate(MIRROR, "mirror remove demo --region us-east --destroyed --keep-bucket --topology topology.toml").done();
    assert_eq!(world.operate(MIRROR, &format!("{import} --json")).done().json()["replaced"], 1);
    assert_eq!(world.operate(MIRROR, "cat demo:/in/file").done().text(), "text");
}

#[test]
fn law_37_apply_says_that_a_former_bucket_is_needed_and_its_waits_name_a_pause() {
    replace_a_bucket_during_a_pause(&[]);
}

#[test]
fn law_37_apply_says_the_same_beside_a_second_volume() {
    replace_a_bucket_during_a_pause(&["more"]);
}

fn replace_a_bucket_during_a_pause(further_volumes: &[&str]) {
    let world = World::start_with(SINGLE, &topology::data_region());
    let run = |line: &str| world.operate(PRIMARY, &format!("{line} --topology topology.toml"));
    further_volumes.iter().for_each(|name| drop(run(&format!("format {name} --primary eu-west")).done()));
    run("replication pause demo").done();
    write(&world, "file");
    let moved = format!("url = \"file://{}\" }}", world.scratch("moved").display());
    let old = |line: &str| line.starts_with("bucket = { url = \"embedded://us-east\"");
    world.edit_topology(|text| {
        text.lines().map(|line| if old(line) { format!("bucket = {{ {moved}\n") } else { format!("{line}\n") }).collect()
    });
    for _ in 0..2 {
        let applied = run("apply").done();
        assert!(applied.stderr.contains("keep the former bucket of us-east"), "{applied:?}");
    }
    world.down();
    world.up();
    assert_eq!(world.operate(PRIMARY, "cat demo:/file").done().text(), "file", "only the former bucket has it");
    assert!(run("plan").done().text().contains("the former bucket of us-east may have the only copies"));
    world.kill_bucket(PRIMARY);
    let checked = run("fsck demo");
    assert!(checked.status.code() == Some(1) && checked.stderr.contains("while a region moves"), "{checked:?}");
    world.up();
    run("down --region us-east").done();
    assert!(!world.pids().contains_key("bucket-us-east"), "the former bucket stops with its region");
    world.up();
    for name in further_volumes {
        let bucket = world.scratch(name).display().to_string();
        let line = format!("replication enable {name} --target far --bucket file://{bucket}");
        let planned = run(&format!("{line} --dry-run")).done().text();
        assert!(planned.contains(&format!("1. {name}: add region far")), "{planned}");
        run(&format!("{line} --wait --timeout 5m")).done();
    }
    for line in ["apply --wait --timeout 5m", "replication disable demo --region gcp-us --timeout 5m"] {
        let said = run(line);
        assert!(said.status.code() == Some(1) && said.stderr.contains("is paused by"), "{line}: {said:?}");
    }
}
