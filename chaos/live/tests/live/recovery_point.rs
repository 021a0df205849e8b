//! The recovery point of a distant mirror, while pages are overwritten faster than they are copied (law 13).

use crate::zones::{pin, with_zones};
use farshore_live::load::write_durably;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{LineSpec, MountSpec, World, WorldOptions, fuse, topology, wait_for};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

const OPTIONS: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };
/// A copy over this line takes several times as long as a version of a page lives.
const FAR: LineSpec = LineSpec { bytes_per_second: Some(256 << 10), delay: Duration::from_millis(40) };
const PAGE: usize = 32 << 10;

/// Overwrites and syncs a page in each directory, one after the other, until `work` ends.
pub fn while_overwriting(directories: &[PathBuf], work: impl FnOnce()) {
    let pages = Vec::from_iter(directories.iter().map(|directory| File::create_new(directory.join("page")).unwrap()));
    let (working, ended) = channel::<()>();
    std::thread::scope(|scope| {
        let _working = working;
        scope.spawn(move || {
            for (version, page) in (0..=u8::MAX).cycle().zip(pages.iter().cycle()) {
                if ended.recv_timeout(Duration::from_millis(20)) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
                page.write_all_at(&[version; PAGE], 0).and_then(|()| page.sync_data()).unwrap();
            }
        });
        work();
    });
}

fn figure(world: &World, key: &str) -> Option<u64> {
    world.lag_of(MIRROR)[key].as_u64()
}

#[test]
fn law_13_the_recovery_point_passes_each_report_while_pages_are_overwritten() {
    fuse::require_fuse();
    for zones in [1, 4] {
        let world = World::start_apart_from(|| with_zones(&topology::made(OPTIONS), zones), FAR);
        (0..zones).for_each(|zone| pin(&world, &format!("/z{zone}"), zone));
        let mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
        let directories = Vec::from_iter((0..zones).map(|zone| mount.join(format!("z{zone}"))));
        while_overwriting(&directories, || {
            world.operate(PRIMARY, "replication pause demo").done();
            let is_old = || world.lag_of(MIRROR)["data_seconds_behind"].as_f64() > Some(2.0);
            wait_for("the lag to grow although each owed block is new", SOON, || is_old().then_some(()));
            world.operate(PRIMARY, "replication resume demo").done();
            for report in 0..2 {
                write_durably(&mount.join(format!("report-{report}")), b"safe").unwrap();
                let written = figure(&world, "committed");
                assert!(written.is_some());
                wait_for("the recovery point to pass a report", SOON, || {
                    (figure(&world, "recoverable") >= written).then_some(())
                });
            }
            world.line().cut();
        });
        drop(mount);
        world.kill_node("use-a");
        world.kill_bucket(PRIMARY);
        world.line().mend();
        world.operate(MIRROR, "failover demo --to eu-west --at data --confirm-dead us-east").done();
        let promoted = world.mount(MountSpec { name: "b", region: Some(MIRROR), ..MountSpec::default() });
        (0..2).for_each(|report| assert_eq!(fs::read(promoted.join(format!("report-{report}"))).unwrap(), b"safe"));
        for zone in 0..zones {
            let page = fs::read(promoted.join(format!("z{zone}/page"))).unwrap();
            assert!(page.len() == PAGE && page.iter().all(|byte| *byte == page[0]), "zone {zone} of {zones}");
        }
    }
}
