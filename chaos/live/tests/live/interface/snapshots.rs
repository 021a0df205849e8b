//! A snapshot keeps its content in both regions while the volume changes, and a restore brings that back.

use super::{ONE, Script};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{MountSpec, World, fuse, wait_for};
use serde_json::Value;
use std::fs;

#[test]
fn a_snapshot_is_read_only_reaches_the_mirror_and_can_be_restored() {
    fuse::require_fuse();
    let world = World::start(ONE);
    let mount = world.mount(MountSpec { name: "near", ..MountSpec::default() });
    fs::create_dir(mount.join("d")).unwrap();
    fs::write(mount.join("d/f"), "old").unwrap();
    let mut script = Script::new(&world);
    script.run_until("snapshot create", "demo one", |taken| {
        taken["schedule"] = Value::from("*");
        Some(())
    });
    fs::write(mount.join("d/f"), "newer").unwrap();
    let kept = mount.join(".snapshots/one/d/f");
    assert_eq!(wait_for("the snapshot in the mount", SOON, || fs::read(&kept).ok()), b"old");
    assert_eq!(fs::write(&kept, "other").unwrap_err().raw_os_error(), Some(libc::EPERM));
    world.wait_recoverable();
    assert_eq!(
        world.operate(MIRROR, &format!("cat demo:/.snapshots/one/d/f --region {MIRROR} --consistency region")).done().stdout,
        b"old"
    );

    let refused = world.operate(PRIMARY, "snapshot restore demo one --path /d");
    assert!(!refused.status.success() && refused.stderr.contains("--replace"), "{refused:?}");
    script.run("snapshot restore", "demo one --path /d --replace");
    world.operate(PRIMARY, "snapshot delete demo one").done();
    assert_eq!(world.operate(PRIMARY, "cat demo:/d/f").done().stdout, b"old");

    world.operate(PRIMARY, "snapshot schedule demo daily --every 1d --keep 2").done();
    script.run_until("snapshot list", "demo", |list| {
        list["schedules"][0]["failure"] = Value::from("*");
        (list["snapshots"][0]["state"] == "ready").then_some(())
    });
    script.outputs.check("json-snapshots.txt");
}
