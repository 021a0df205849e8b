//! Where features meet a disaster or each other. Each scenario is a fixed case of what the mixed run draws.

mod clocks;
mod lost_bytes;
mod restores;
mod safe;
mod staging;

use farshore_live::WorldOptions;

const SINGLE: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };
