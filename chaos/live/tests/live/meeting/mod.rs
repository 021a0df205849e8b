//! Where features meet a disaster or each other. Each scenario is a fixed case of what the mixed run draws.

mod clocks;
mod kept_back;
mod lost_bytes;
mod neighbours;
mod recoveries;
mod restores;
mod safe;
mod users;
mod workers;

use farshore_live::world::SOON;
use farshore_live::{Mount, MountSpec, World, WorldOptions, process};
use std::path::Path;
use std::process::Command;

const SINGLE: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };

/// Returns what the script prints.
#[track_caller]
fn shell(directory: &Path, script: &str) -> String {
    process::succeed(Command::new("sh").args(["-ec", script]).current_dir(directory), 3 * SOON)
}

fn mount(world: &World, name: &str, flags: &[&str]) -> Mount {
    world.mount(MountSpec { name, flags, ..MountSpec::default() })
}
