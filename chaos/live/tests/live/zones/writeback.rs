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

#[test]
fn law_9_journals_are_saved_after_a_failover_also_if_it_has_undone_their_zone() {
    fuse::require_fuse();
    let world = start(2);
    let [staying, undone, mut killed] = ["staying", "undone", "killed"].map(|name| mount(&world, name, KEEPING));
    shell(&staying, "mkdir z1/d; touch file; sync z1/d file");
    world.wait_recoverable();
    // The failover goes back to before this write, whose block no worker copies. A new file might or might not keep its name.
    shell(&undone, "echo uncopied >>file; sync file");
    world.operate(PRIMARY, "zone add demo").done();
    pin(&world, "/z2", 2);
    pin(&world, "/beside", 2);
    shell(&undone, "for n in $(seq 9); do mkdir z2/$n; done; sync z2");
    world.kill_bucket(PRIMARY);
    shell(&staying, "echo staying >z1/d/kept");
    shell(&undone, "echo undone >z2/9/kept");
    shell(&killed, "echo killed >beside/kept");
    killed.kill();

    world.kill_node("use-a");
    world.operate(MIRROR, "failover demo --to eu-west --at data --confirm-dead us-east").done();
    world.start_bucket(PRIMARY);
    upload_staged(&world, "killed");
    let other = mount(&world, "other", &["--no-bgjob"]);
    wait_for("the data of all three journals", SOON, || {
        (shell(&other, "find . -type f -exec grep -hx '[a-z]*' {} + | sort") == "killed\nstaying\nundone\n").then_some(())
    });
    assert_eq!(shell(&other, "ls | grep -v conflict-; cat file"), "file\nz1\n");
    wait_for("the mount to write again", SOON, || std::fs::write(undone.join("z1/after"), "after").ok());
    assert_eq!(shell(&other, "cat z1/after"), "after");
}
