//! Simulates a whole world in one process from a seed: the real nodes of a primary and a mirror cluster (consensus, apply,
//! ledger, changelog feed, tail) with a virtual clock and simulated disks, network, buckets, writers, callers and workers.
//!
//! Callers record a history, which must be linearizable (`chaos/history`).
//! [`scripted`] has the worlds whose history may fork: a script or a seed chooses their regions, zones, mounts and handovers.
//!
//! [`run`] runs the world of a seed. It first injects faults and checks all [`invariants`] after each step, and then ends
//! all faults and waits until the world converges. The same seed produces the same world and a byte-equal trace. With the
//! cargo feature `plant`, tests can plant one fault at a time, to show that the simulator finds it.

mod bucket;
mod caller;
mod client_reports;
mod common;
mod dice;
mod disk;
mod faults;
mod flips;
pub mod handovers;
mod host;
mod hot_page;
mod identity;
pub mod invariants;
mod model;
mod net;
mod nodes;
mod oracle;
mod panics;
pub mod plant;
mod regions;
mod resting;
mod rewind;
mod scenario;
pub mod scripted;
pub mod spec;
mod standby;
mod trace;
mod upstream;
mod witness;
mod work;
mod worker;
mod world;
mod world_state;
mod writer;
mod zones;

pub use scenario::Scenario;
pub use world::{Failure, Report, run, run_recorded};
