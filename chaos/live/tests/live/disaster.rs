//! A world whose regions are far apart and whose primary is lost, for the scenarios of the servers that run in the mirror's region.

use crate::keeping::{Beside, now, windows};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{LineSpec, World, WorldOptions, wait_for};
use std::time::Duration;

/// For a command that makes tokens. These must name the buckets as the volume does, and not by the harness's proxies.
pub const WITHOUT_PROXIES: &str = "--topology=world/topology.toml";

/// 80 ms for a round trip, 16 Mbit/s, and backups in the mirror's bucket.
pub fn far_world() -> World {
    let line = LineSpec { bytes_per_second: Some(2_000_000), delay: Duration::from_millis(40) };
    let backup = format!("[volume.demo.backup]\nevery = \"1h\"\nkeep = \"1d\"\nto = [\"{MIRROR}\"]\n");
    let world = World::start_apart_with(WorldOptions { nodes: 1, block_size: "1MiB" }, &backup, line);
    world.worker(MIRROR);
    wait_for("the first checkpoint", SOON, || windows(&world).pop());
    world
}

/// Waits until the backup has the present moment, kills the primary's region, and fails over. Returns that moment.
pub fn lose_the_primary(world: &World) -> String {
    let (moment, us) = now();
    std::fs::write(world.scratch("source").join("later"), "").unwrap();
    wait_for("the backup to have the moment", 2 * SOON, || {
        world.operate(PRIMARY, "cp source/later demo:/").done();
        windows(world).iter().any(|(from, until)| *from < us && *until > us).then_some(())
    });
    world.wait_recoverable();
    world.kill_region(PRIMARY);
    world.operate(MIRROR, "failover demo --to eu-west --at metadata --confirm-dead us-east").done();
    moment
}

/// The volume `old`, in the mirror's region.
pub fn restore<'a>(world: &'a World, moment: &str) -> Beside<'a> {
    let restored = Beside(world, world.scratch("").join("old"));
    world.operate(MIRROR, &format!("restore demo --at {moment} --as old")).done();
    restored
}
