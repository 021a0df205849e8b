//! What must work for a user who is not root.

use super::{SINGLE, shell};
use farshore_live::world::{PRIMARY, SOON};
use farshore_live::{World, binary, process};
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

const USER: u32 = 1001;

fn as_user(home: &Path, line: &str) -> String {
    // The user may not be able to enter the directory of the program.
    let program = File::open(binary::farshore()).unwrap();
    let mut command = Command::new(format!("/proc/self/fd/{}", program.as_raw_fd()));
    command.args(line.split(' ')).env_clear().env("HOME", home);
    process::succeed(command.current_dir(home).uid(USER).gid(USER), SOON)
}

#[test]
fn a_sync_deletes_in_the_read_only_directories_whose_permissions_it_has_copied() {
    let home = tempfile::tempdir().unwrap();
    let tree = "mkdir -p from/kept to/kept to/gone; touch to/kept/file to/gone/file; chmod 555 from/kept to/*";
    shell(home.path(), &format!("{tree}; chown -R {USER}:{USER} ."));
    as_user(home.path(), "sync from to --perms --dirs --delete-dst");
    assert_eq!(shell(home.path(), "find to -mindepth 1 -printf '%p %m'"), "to/kept 555");
}

#[test]
fn an_ordinary_user_with_only_a_token_stages_below_the_home_directory() {
    let (world, home) = (World::start(SINGLE), tempfile::tempdir().unwrap());
    world.operate(PRIMARY, "token create demo --read-write --out own.token").done();
    let token = home.path().join("own.token");
    fs::copy(world.scratch("").join("own.token"), &token).unwrap();
    [home.path(), &token].into_iter().for_each(|path| chown(path, Some(USER), Some(USER)).unwrap());
    let said = as_user(home.path(), "staged upload demo --token own.token");
    assert!(said.contains(home.path().join(".local/state/farshore/mounts").to_str().unwrap()), "{said}");
}
