//! What write-back keeps is not passed over in silence (law 38).

use super::{SINGLE, mount, shell};
use crate::backups::{backup_to, is_listed, wait_busy};
use crate::keeping::Beside;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{World, fuse, wait_for};

#[test]
fn law_38_a_snapshot_waits_for_what_a_mount_keeps_back() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let mount = mount(&world, "back", &["--writeback", "--upload-limit", "8"]);
    shell(mount.path(), "head -c 5000000 /dev/urandom > large; echo last > last");
    let taken = world.operate(PRIMARY, "snapshot create demo whole --json").done().json();
    assert!(taken["bytes"] == 5_000_005 && taken["lacks"].as_array().is_some_and(Vec::is_empty), "{taken}");
}

#[test]
fn law_38_a_snapshot_a_dump_and_a_restore_name_the_lost_client_whose_changes_they_lack() {
    fuse::require_fuse();
    let world = World::start_with(SINGLE, &backup_to(MIRROR));
    world.worker(MIRROR);
    wait_busy(&world, "the first moment", || world.operate(PRIMARY, "backup").status.success());
    shell(mount(&world, "first", &[]).path(), "mkdir work other");
    let mut mount = mount(&world, "back", &["--writeback", "--upload-limit", "64KiB/s"]);
    shell(mount.path(), "head -c 20000000 /dev/urandom > work/large");
    wait_for("its report", SOON, || (world.lag()["journals"][0]["changes"].as_u64() > Some(0)).then_some(()));
    mount.kill();
    let (at, at_us) = crate::keeping::now();
    wait_busy(&world, "the moment to be listed", || is_listed(&world, at_us));
    let _copy = Beside(&world, world.scratch("").join("copy"));
    let restore = format!("restore demo --at {at} --as copy");
    for line in [
        "snapshot create demo partial",
        "snapshot list demo",
        "snapshot restore demo partial --path /work --to /again",
        "dump demo dump.bin",
        "clone demo:/other demo:/twin",
        "cp -r demo:/other copied",
        "sync demo:/other synced",
        &restore,
    ] {
        let said = world.operate(PRIMARY, line).done();
        let all = said.text() + &said.stderr;
        assert!(all.lines().any(|it| it.contains("lack") && it.contains("mount-back")), "{line}: {all}");
    }
}
