//! The local supervisor: the processes, mounts and ports of a deployment on this machine.

pub mod mounts;
pub mod ports;
pub mod process;
pub mod supervisor;
