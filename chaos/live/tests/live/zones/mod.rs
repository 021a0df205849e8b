//! Volumes with several zones.

mod deployment;
mod doors;
mod features;
mod handovers;
mod mounts;
mod upkeep;
mod views;
mod writeback;

use farshore_live::{World, WorldOptions, topology};
use farshore_types::zone::ZoneId;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const SMALL: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };

/// Gives the volume `demo` of a topology so many zones.
pub fn with_zones(topology: &str, zones: u16) -> String {
    let is_count = |line: &str| line.starts_with("zones = ") && !line.contains('[');
    let rest: String = topology.split_inclusive('\n').filter(|line| !is_count(line)).collect();
    rest.replace("[volume.demo]\n", &format!("[volume.demo]\nzones = {zones}\n"))
}

/// Starts the world of a topology with so many zones. Each further zone N gets the directory `/zN`.
fn start_from(zones: u16, topology: impl Fn() -> String) -> World {
    let world = World::start_from(|| with_zones(&topology(), zones));
    (1..zones).for_each(|zone| pin(&world, &format!("/z{zone}"), zone));
    world
}

/// The same with two regions of one node each.
fn start(zones: u16) -> World {
    start_from(zones, || topology::made(SMALL))
}

/// Makes a new directory of the volume in a zone.
fn pin(world: &World, path: &str, zone: u16) {
    world.cli(&["zone", "pin", &format!("demo:{path}"), "--to", &zone.to_string()]).done();
}

/// The zone of a file in a mount.
fn zone_of(path: impl AsRef<Path>) -> u16 {
    ZoneId::of_id(path.as_ref().symlink_metadata().unwrap().ino()).0
}
