//! What clients do in the background on a volume with several zones: write-back, staged data, merges and the worker's copies.

use super::{SMALL, pin, start, start_from, zone_of};
use crate::writeback::{KEEPING, shell};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Mount, MountSpec, World, fuse, process, topology, wait_for};
use farshore_types::topology::bucket_process;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::process::Command;

fn mount(world: &World, name: &str, flags: &[&str]) -> Mount {
    world.mount(MountSpec { name, flags, ..MountSpec::default() })
}

/// The id of the journal that keeps data back.
fn busy_journal(world: &World) -> String {
    wait_for("a backlog to be listed", SOON, || {
        Some(world.lag()["journals"].as_array()?.iter().find(|it| it["bytes"] != 0)?["id"].as_str()?.to_owned())
    })
}

fn upload_staged(world: &World, mount: &str) {
    world.operate(PRIMARY, &format!("staged upload demo --cache-dir cache-{mount}")).done();
}

#[test]
fn law_42_no_change_overtakes_the_journal_of_another_zone() {
    fuse::require_fuse();
    let (world, bucket) = (start_from(3, || topology::without_mirror(SMALL)), bucket_process(PRIMARY));
    let (mut writer, other) = (mount(&world, "writer", KEEPING), mount(&world, "other", &["--no-bgjob"]));
    world.operate(PRIMARY, "zone pin demo:/ --spread").done();

    // The journal has the leases of the root and of a top when these lose their names.
    shell(&writer, "echo top >file; mkdir d0 d1 d2");
    let mut zones = ["d0", "d1", "d2"].map(|name| zone_of(other.join(name)));
    zones.sort_unstable();
    assert_eq!(zones, [0, 1, 2]);
    shell(&writer, "for d in d0 d1 d2; do for n in $(seq 8); do echo $n >$d/$n; done; mv $d/8 z1/$d; rm -r $d; done");
    assert_eq!(shell(&other, "ls; cat z1/*"), "file\nz1\nz2\n8\n8\n8\n");

    shell(&writer, "for n in $(seq 9); do mkdir z2/$n; done; sync z2");
    world.pause(&bucket);
    shell(&writer, "echo kept >z2/9/result");
    let marker = writer.join("z1/_SUCCESS");
    std::thread::scope(|scope| {
        let marking = scope.spawn(|| process::run(Command::new("mkdir").arg(marker), SOON));
        busy_journal(&world);
        writer.kill();
        assert!(!marking.join().unwrap().status.success());
    });
    assert!(!other.join("z1/_SUCCESS").exists());
    world.resume(&bucket);
    upload_staged(&world, "writer");
    assert_eq!(shell(&other, "cat z2/9/result"), "kept\n");

    let mut lost = mount(&world, "lost", KEEPING);
    world.pause(&bucket);
    shell(&lost, "echo rescued >z2/1/late");
    let journal = busy_journal(&world);
    lost.kill();
    world.resume(&bucket);
    let dismiss = format!("staged dismiss demo {journal}");
    wait_for("the journal to be dismissed", SOON, || world.operate(PRIMARY, &dismiss).status.success().then_some(()));
    upload_staged(&world, "lost");
    let saved = shell(&other, "cat conflict-*/not-applied.txt; find conflict-* -name '*late' -exec cat {} +");
    assert!(saved.ends_with("\twrite\t/z2/1/late\nrescued\n"), "{saved}");
    assert_eq!(world.lag()["journals"], serde_json::json!([]));
}

#[test]
fn a_zone_that_is_added_later_gets_copies_merges_and_its_staged_data() {
    fuse::require_fuse();
    let world = start(1);
    world.worker(MIRROR);
    let writer = mount(&world, "writer", &["--soft", "3s", "--no-bgjob"]);
    world.operate(PRIMARY, "zone add demo").done();
    pin(&world, "/z1", 1);

    let file = File::create(writer.join("z1/crowded")).unwrap();
    (0..40).rev().try_for_each(|at| file.write_all_at(b"x", at).and_then(|()| file.sync_data())).unwrap();
    drop(file);
    world.wait_recoverable();
    assert_eq!(world.blocks(MIRROR).len(), 40);

    world.kill_bucket(PRIMARY);
    let mut file = File::create(writer.join("z1/staged")).unwrap();
    assert!(file.write_all(b"late").and_then(|()| file.sync_data()).is_err());
    drop(file);
    assert!(process::signal(writer.pid(), libc::SIGTERM) && !writer.ended().success());
    world.start_bucket(PRIMARY);
    upload_staged(&world, "writer");

    let healed = world.operate(PRIMARY, "heal demo").done();
    assert!(healed.stderr.contains("chunks that were merged"), "{}", healed.stderr);
    let read = |name: &str| world.operate(PRIMARY, &format!("cat demo:/z1/{name}")).done().text();
    assert_eq!([read("crowded"), read("staged")], ["x".repeat(40), "late".to_owned()]);
}
