//! Volumes with several zones.

mod backlog;
mod balance;
pub mod carries;
mod catch_up;
mod copies;
mod deployment;
mod doors;
mod features;
mod handovers;
mod mounts;
mod moved_blocks;
mod moved_names;
pub mod moves;
mod restores;
mod tenants;
mod upkeep;
mod views;
mod writeback;

use farshore_live::{World, WorldOptions, topology};
use farshore_types::zone::ZoneId;
use serde_json::Value;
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
pub fn start_from(zones: u16, topology: impl Fn() -> String) -> World {
    let world = World::start_from(|| with_zones(&topology(), zones));
    (1..zones).for_each(|zone| pin(&world, &format!("/z{zone}"), zone));
    world
}

/// The same with two regions of one node each.
fn start(zones: u16) -> World {
    start_from(zones, || topology::made(SMALL))
}

/// Makes a new directory of the volume in a zone.
pub fn pin(world: &World, path: &str, zone: u16) {
    world.cli(&["zone", "pin", &format!("demo:{path}"), "--to", &zone.to_string()]).done();
}

/// The zone of a file in a mount.
fn zone_of(path: impl AsRef<Path>) -> u16 {
    ZoneId::of_id(farshore_types::Ino::from_number(path.as_ref().symlink_metadata().unwrap().ino()).0).0
}

/// What `zone list` has at a JSON pointer, for each zone.
pub fn listed(world: &World, pointer: &str) -> Value {
    let list = world.cli(&["zone", "list", "demo", "--json"]).json();
    list["zones"].as_array().unwrap().iter().map(|zone| zone.pointer(pointer).unwrap().clone()).collect()
}

fn node(name: &str) -> String {
    format!("nodes = [{{ name = \"{name}\", listen = \"127.0.0.1:{}\" }}]\n", topology::free_port())
}

/// A further set of one node, which runs one zone.
pub fn set(region: &str, name: &str, zone: u16) -> String {
    format!("[region.{region}.sets.{name}]\nzones = [{zone}]\n{}", node(name))
}
