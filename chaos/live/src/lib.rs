//! The test harness of `tests/live`: starts, kills and observes real processes.
//!
//! The harness uses only the command line, the world's directory and the wire protocol, and none of the crates behind them,
//! so it sees what a user sees. Each world has a directory and ports of its own, so that many can run at once ([`busy`]). A
//! world leaves nothing behind, even if its test fails: the harness kills the processes, removes the mounts and prints the
//! end of every log.
//!
//! Every wait has a bound. Each mount has a watchdog that aborts its connection, because a process that waits for an
//! unresponsive file system cannot even be killed.

#![allow(clippy::expect_used, clippy::unwrap_used, clippy::panic, reason = "a harness fails by panicking: its callers are tests")]

mod admission;
pub mod binary;
pub mod blocks;
pub mod browser;
mod bucket_proxy;
mod caller;
mod daemon;
pub mod differential;
pub mod document;
mod faults;
pub mod fuse;
pub mod hosts;
pub mod interface;
pub mod line;
pub mod load;
pub mod loopdisk;
pub mod machines;
mod mount;
pub mod namespace;
mod network;
pub mod pages;
pub mod play;
pub mod process;
mod random;
mod regions;
pub mod sample;
mod shell;
pub mod topology;
pub mod trace;
pub mod tree;
pub mod world;

pub use admission::wait_for_processors;
pub use caller::{Caller, Crowd};
pub use daemon::Daemon;
pub use line::{Line, LineSpec, Meter};
pub use loopdisk::{LoopDisk, require_loop_disks};
pub use mount::{Mount, MountSpec};
pub use network::connect_regions;
pub use random::Random;
pub use shell::Shell;
pub use world::{Output, World, WorldOptions};

use std::time::{Duration, Instant};

/// The interval between two checks of a condition.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// A look that starts a command takes processors from what it waits for. So the pause is three times as long as the look, up to this.
const PAUSE_MAX: Duration = Duration::from_millis(400);

/// The size of a scenario: the number in the environment variable `name`, by which a long check asks for more, or else `usual`.
pub fn from_env(name: &str, usual: u64) -> u64 {
    std::env::var(name).map_or(usual, |text| text.parse().unwrap_or_else(|_| panic!("{name} is a number, not {text:?}")))
}

/// Calls `look` until it returns a value. Panics with `what` after `bound`.
pub fn wait_for<T>(what: &str, bound: Duration, mut look: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + bound;
    loop {
        let began = Instant::now();
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < end, "timed out after {} s while waiting for: {what}", bound.as_secs());
        std::thread::sleep((3 * began.elapsed()).clamp(LOOK_EVERY, PAUSE_MAX));
    }
}
