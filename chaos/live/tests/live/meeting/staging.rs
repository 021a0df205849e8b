//! Every user's client has a place for the data that it cannot commit.

use super::SINGLE;
use farshore_live::world::{PRIMARY, SOON};
use farshore_live::{World, binary, process};
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::process::Command;

const USER: u32 = 1001;

#[test]
fn an_ordinary_user_with_only_a_token_stages_below_the_home_directory() {
    let (world, home) = (World::start(SINGLE), tempfile::tempdir().unwrap());
    world.operate(PRIMARY, "token create demo --read-write --out own.token").done();
    let token = home.path().join("own.token");
    fs::copy(world.scratch("").join("own.token"), &token).unwrap();
    [home.path(), &token].into_iter().for_each(|path| chown(path, Some(USER), Some(USER)).unwrap());
    // The user may not be able to enter the directory of the program.
    let program = File::open(binary::farshore()).unwrap();
    let mut command = Command::new(format!("/proc/self/fd/{}", program.as_raw_fd()));
    command.args(["staged", "upload", "demo", "--token", "own.token"]).env_clear().env("HOME", home.path());
    let said = process::succeed(command.current_dir(home.path()).uid(USER).gid(USER), SOON);
    assert!(said.contains(home.path().join(".local/state/farshore/mounts").to_str().unwrap()), "{said}");
}
