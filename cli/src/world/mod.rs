//! The local supervisor: the processes, mounts and ports of a deployment on this machine.

pub mod host;
pub mod mounts;
pub mod ports;
pub mod process;
pub mod registry;
pub mod shared_keys;
pub mod supervisor;
pub mod unit_environment;
mod units;
