//! Where features meet a disaster or each other. Each scenario is a fixed case of what the mixed run draws.

mod access;
mod clocks;
mod closed;
mod kept_back;
mod lost_bytes;
mod neighbours;
mod readers;
mod recoveries;
mod restores;
mod safe;
mod users;
mod waits;
mod workers;

use farshore_live::world::SOON;
use farshore_live::{Daemon, Mount, MountSpec, World, WorldOptions, process};
use std::fs::File;
use std::os::fd::AsRawFd;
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

/// A gateway, and the beginning of a command that sends it a request.
fn gateway(world: &World) -> (Daemon, &'static str) {
    let mut command = world.command(&["gateway", "demo", &format!("127.0.0.1:{}", world.free_port())]);
    command.envs([("FARSHORE_GATEWAY_ACCESS_KEY", "owner"), ("FARSHORE_GATEWAY_SECRET_KEY", "of-the-table")]);
    let curl = "curl -fsS --noproxy '*' --user owner:of-the-table --aws-sigv4 aws:amz:us-east-1:s3 -H x-amz-content-sha256:UNSIGNED-PAYLOAD";
    (Daemon::start(world, &mut command, "gateway", "is served at"), curl)
}

/// Takes a lease on a file, so that the next open waits while the result lasts.
fn hold_back_readers(path: &Path) -> File {
    const F_SETSIG: libc::c_int = 10;
    let file = File::open(path).unwrap();
    // The kernel tells of that open by a signal, and this one is ignored.
    for (command, value) in [(F_SETSIG, libc::SIGURG), (libc::F_SETLEASE, libc::F_WRLCK)] {
        // SAFETY: the descriptor is open, and both commands take a number.
        assert_eq!(unsafe { libc::fcntl(file.as_raw_fd(), command, value) }, 0, "{}", std::io::Error::last_os_error());
    }
    file
}
