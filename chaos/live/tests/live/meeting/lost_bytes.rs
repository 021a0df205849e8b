//! No copy and no fsync vouches for bytes that are lost, and each file that shows them is named (law 35).

use super::SINGLE;
use crate::handovers::{Upload, wait_follows};
use farshore_client::ConnectOptions;
use farshore_live::load::write_durably;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{MountSpec, World, fuse, process, topology, wait_for};
use farshore_server::{Draft, Expected};
use farshore_types::Ino;
use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

#[test]
fn law_35_after_a_failover_at_metadata_no_copy_and_no_fsync_vouches_for_an_absent_block() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let flags = &["--cache-size", "0"];
    let mount = world.mount(MountSpec { name: "near", region: None, flags, within: Some(15 * SOON) });
    write_durably(&mount.join("whole"), b"whole").unwrap();
    world.wait_recoverable();
    world.operate(PRIMARY, "replication pause demo").done();
    write_durably(&mount.join("lost"), b"lost").unwrap();
    let open = Upload::begin(&mount.join("open"), &[7; 1000]);
    wait_for("the mount to commit the open file by itself", SOON, || {
        (world.operate(PRIMARY, "cat demo:/open").stdout.len() == 1000).then_some(())
    });
    wait_follows(&world, MIRROR, PRIMARY);
    world.kill_region(PRIMARY);
    world.operate(MIRROR, "failover demo --to eu-west --at metadata --confirm-dead us-east").done();
    world.operate(MIRROR, "config demo --bucket us-east=eu-west").done();

    let copy =
        |name: &str| process::run(Command::new("cp").arg(mount.join(name)).arg(mount.join(format!("{name}.copy"))), 4 * SOON);
    wait_for("the mount to write again", SOON, || write_durably(&mount.join("probe"), b"").ok());
    let syncs = |name: &str| process::run(Command::new("sync").arg(mount.join(name)), 4 * SOON).status.success();
    assert_eq!(["open", "lost", "whole"].map(syncs), [false, false, true], "`sync` opens a file only for reading");
    let complaint = open.finish(b"the end").unwrap_err();
    assert!(complaint.contains("Input/output error"), "{complaint}");
    assert_eq!(["lost", "whole"].map(|name| copy(name).status.success()), [false, true]);
    let cloned = world.operate(MIRROR, "clone demo:/lost demo:/twin");
    assert!(!cloned.status.success() && cloned.stderr.contains("is lost"), "{cloned:?}");
    world.kill_bucket(MIRROR);
    assert!(syncs("whole.copy"), "the cluster knows the blocks of this file, so nobody asks a bucket");
    world.start_bucket(MIRROR);

    world.operate(MIRROR, "snapshot create demo damaged").done();
    write_durably(&mount.join("open"), b"new").unwrap();
    fs::remove_file(mount.join("lost")).unwrap();
}

/// The steps are those of the runbook `block-failing`, on a volume that has the default trash.
#[test]
fn law_35_every_file_that_shows_a_lost_block_is_named_and_recoverable_moves_when_they_are_gone() {
    let world = World::start_from(|| topology::with_trash(SINGLE));
    world.operate(PRIMARY, "replication pause demo").done();
    crate::backups::write(&world, "first");
    world.operate(PRIMARY, "clone demo:/first demo:/second").done();
    world.operate(PRIMARY, "snapshot create demo kept").done();
    let located = world.operate(PRIMARY, "locate demo --only-in us-east").done().text();
    assert_eq!(located, "/first\n/second\n/.snapshots/kept/first\n/.snapshots/kept/second\n");
    world.blocks(PRIMARY).into_values().for_each(|file| fs::remove_file(file).unwrap());
    world.operate(PRIMARY, "replication resume demo").done();
    world.worker(MIRROR);
    let named = |is_there: fn(&BTreeSet<String>) -> bool| {
        wait_for("the failing block to be listed", SOON, || {
            let status = world.operate(PRIMARY, &format!("replication status demo --target {MIRROR} --json")).json();
            let owed = status["regions"].as_array()?.iter().find(|region| region["region"] == MIRROR)?["owed"].as_array()?;
            let failing = owed.iter().filter(|block| block["reason"].is_string());
            Some(failing.filter_map(|block| block["path"].as_str().map(str::to_owned)).collect()).filter(is_there)
        })
    };
    let all = named(|paths| !paths.is_empty());
    assert_eq!(Vec::from_iter(&all), ["/.snapshots/kept/first", "/.snapshots/kept/second", "/first", "/second"]);

    world.operate(PRIMARY, "rm demo:/first demo:/second").done();
    world.operate(PRIMARY, "snapshot delete demo kept").done();
    for path in named(|paths| paths.len() == 2 && paths.iter().all(|path| path.starts_with("/.trash/"))) {
        world.operate(PRIMARY, &format!("rm demo:{path}")).done();
    }
    world.wait_recoverable();
}

#[test]
fn law_35_a_lost_file_is_no_finished_copy_and_a_restored_snapshot_names_it() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    world.operate(PRIMARY, "replication pause demo").done();
    fs::write(world.scratch("original").join("file"), "text").unwrap();
    let copies = ["cp -r original/. demo:/copied", "sync original demo:/synced"];
    for line in copies.into_iter().chain(["snapshot create demo damaged"]) {
        world.operate(PRIMARY, line).done();
    }
    wait_follows(&world, MIRROR, PRIMARY);
    world.kill_region(PRIMARY);
    world.operate(MIRROR, "failover demo --to eu-west --at metadata --confirm-dead us-east").done();
    for (line, path) in copies.into_iter().zip(["copied", "synced"]) {
        world.operate(MIRROR, line).done();
        assert_eq!(world.operate(MIRROR, &format!("cat demo:/{path}/file")).done().text(), "text");
    }
    let said = world.operate(MIRROR, "snapshot restore demo damaged --path /synced --replace").done().stderr;
    assert!(said.contains("1 file at /synced cannot be read whole") && said.contains("/synced/file"), "{said}");

    // The other region is away, so the command ends without having deleted its source.
    let mount = world.mount(MountSpec { name: "after", region: Some(MIRROR), ..MountSpec::default() });
    world.operate(MIRROR, &format!("sync original {} --delete-src --timeout 5s", mount.join("synced").display()));
    assert_eq!(fs::read(mount.join("synced/file")).unwrap(), b"text");
    assert_eq!(fs::read(world.scratch("original").join("file")).unwrap(), b"text");
}

/// The gateway, WebDAV, `sync` and `import` all make their files so.
#[test]
fn law_35_a_file_that_was_complete_before_a_failover_gets_no_name_without_its_content() {
    for at in ["data", "metadata"] {
        let (world, runtime) = (World::start(SINGLE), tokio::runtime::Runtime::new().unwrap());
        world.worker(MIRROR);
        crate::backups::write(&world, "good");
        world.operate(PRIMARY, "token create demo --read-write --out own.token").done();
        let fs = runtime.block_on(ConnectOptions::new().connect("demo", &world.scratch("").join("own.token"))).unwrap();
        let (volume, _inside) = (fs.volume().clone(), runtime.enter());
        let mut draft = runtime.block_on(Draft::create(&volume, Ino::ROOT)).unwrap();
        world.wait_recoverable();
        world.operate(PRIMARY, "replication pause demo").done();
        runtime.block_on(async { draft.write(0, "new".into()).await.and(draft.commit().await) }).unwrap();
        wait_follows(&world, MIRROR, PRIMARY);
        world.kill_region(PRIMARY);
        world.operate(MIRROR, &format!("failover demo --to eu-west --at {at} --confirm-dead us-east")).done();
        runtime.block_on(volume.lookup_current(Ino::ROOT, b"good")).unwrap();

        runtime.block_on(draft.overwrite(Ino::ROOT, b"good", &Expected::Anything)).expect_err(at);
        assert_eq!(world.operate(MIRROR, "cat demo:/good").done().text(), "good");
        if at == "data" {
            runtime.block_on(volume.link(draft.ino(), Ino::ROOT, b"linked")).expect_err("as `linkat` does it");
        }
    }
}

#[test]
fn law_35_a_copy_whose_first_files_a_failover_has_lost_fails() {
    let world = World::start(SINGLE);
    world.worker(MIRROR);
    let trees = world.scratch("trees");
    super::shell(&trees, "mkdir -p copied/later synced/later");
    world.operate(PRIMARY, "cp -r trees/. demo:/").done();
    world.wait_recoverable();
    world.operate(PRIMARY, "replication pause demo").done();
    // The lease holds `cp` back at its last file, and the limit holds `sync` back for half a minute.
    super::shell(
        &trees,
        "echo text | tee copied/first synced/first > copied/later/last; head -c 4M /dev/urandom > synced/later/last",
    );
    let lease = super::hold_back_readers(&trees.join("copied/later/last"));
    std::thread::scope(|scope| {
        let lines = ["cp -r trees/copied demo:/", "sync trees/synced demo:/synced --threads 1 --bwlimit 1"];
        let copies =
            lines.map(|line| scope.spawn(|| process::run(&mut world.command(&Vec::from_iter(line.split(' '))), 4 * SOON)));
        wait_for("both first files", SOON, || {
            (world.operate(PRIMARY, "cat demo:/copied/first demo:/synced/first").text() == "text\ntext\n").then_some(())
        });
        wait_follows(&world, MIRROR, PRIMARY);
        world.kill_node("use-a");
        world.operate(MIRROR, "failover demo --to eu-west --at data --confirm-dead us-east").done();
        drop(lease);
        for said in copies.map(|copy| copy.join().unwrap()) {
            assert!(said.status.code() == Some(1) && said.stderr.contains("a failover may have undone some"), "{said:?}");
        }
    });
}
