//! Mounts with `--writeback`: the leader's recalls for other clients, and a journal that outlives its process (law 10).

mod quotas;

use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Mount, MountSpec, World, WorldOptions, fuse, process, wait_for};
use farshore_types::topology::bucket_process;
use std::process::Command;

pub const KEEPING: &[&str] = &["--writeback", "--no-bgjob"];

/// Runs a script in a mount's root, and returns what it prints.
pub fn shell(mount: &Mount, script: &str) -> String {
    let mut command = Command::new("sh");
    let output = process::run(command.args(["-ec", &format!("cd \"$0\"; {script}")]).arg(mount.path()), SOON);
    assert!(output.status.success(), "{script}: {}", output.stderr);
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn law_10_what_was_closed_is_seen_by_all_clients_and_outlives_its_mount() {
    fuse::require_fuse();
    let world = World::start(WorldOptions { nodes: 1, block_size: "64KiB" });
    let mut writer = world.mount(MountSpec { name: "writer", flags: KEEPING, ..MountSpec::default() });
    let near = world.mount(MountSpec { name: "near", flags: &["--read-only"], ..MountSpec::default() });
    let far = world.mount(MountSpec { name: "far", region: Some(MIRROR), flags: &["--no-bgjob"], ..MountSpec::default() });
    let bucket = bucket_process(PRIMARY);

    world.pause(&bucket);
    shell(
        &writer,
        "mkdir a; echo one >a/new; mv a/new a/file; ln -s file a/link; tar -C a -cf a.tar .; mkdir b; tar -C b -xf a.tar",
    );
    let point = writer.path().to_owned();
    std::thread::scope(|scope| {
        let readers = [near.path(), far.path()].map(|root| {
            let file = root.join("b/link");
            scope.spawn(move || process::run(Command::new("cat").arg(file), SOON).stdout)
        });
        wait_for("the backlog to be listed", SOON, || {
            let lag = world.lag();
            lag["journals"].as_array()?.iter().any(|it| it["mount"] == point.to_str().unwrap() && it["bytes"] != 0).then_some(())
        });
        world.resume(&bucket);
        assert_eq!(readers.map(|reader| reader.join().unwrap()), [b"one\n".to_vec(), b"one\n".to_vec()]);
    });

    // The mount avoids the root after its recall, so the directory is made while the bucket answers.
    shell(&writer, "mkdir c; sync c");
    world.pause(&bucket);
    shell(&writer, "echo two >c/file; : >c/_SUCCESS");
    writer.kill();
    world.resume(&bucket);
    let again = world.mount(MountSpec {
        name: "again",
        flags: &["--cache-dir", world.scratch("cache-writer").to_str().unwrap()],
        ..MountSpec::default()
    });
    for mount in [&again, &far] {
        assert_eq!(shell(mount, "cat c/file c/_SUCCESS"), "two\n");
    }
}
