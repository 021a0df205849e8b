//! The kernel never gets, or keeps, something older than its mount has confirmed (law 29). Programs on two mounts race with slow listings,
//! signals and a stopped mount, and their history is checked.

mod history;

use crate::locks::run;
use farshore_live::{Mount, MountSpec, Shell, World, WorldOptions, from_env, fuse};
use history::{Event, Kind};
use std::collections::BTreeSet;
use std::process::Command;

const ONE_NODE: WorldOptions = WorldOptions { nodes: 1, block_size: "4MiB" };

/// Runs the programs in a new directory of this name, for at most 255 rounds. Returns what is wrong in their history.
pub fn findings(mounts: [&Mount; 2], directory: &str, rounds: u64) -> Vec<String> {
    let mut command = Command::new("python3");
    command.args(["-c", include_str!("programs.py"), &rounds.to_string()]);
    for mount in mounts {
        command.arg(mount.join(directory)).arg(mount.pid().to_string());
    }
    let output = command.output().expect("these programs need python3");
    let history: Vec<Event> = String::from_utf8_lossy(&output.stdout).lines().map(Event::parse).collect();
    let mut findings = history::check(&history);
    let kinds_of_subjects =
        history.iter().filter(|event| event.kind != Kind::Failure).map(|event| event.subject.split('/').next());
    if !output.status.success() || BTreeSet::from_iter(kinds_of_subjects).len() != 5 {
        findings.push(format!("the programs have not done all their work: {}", String::from_utf8_lossy(&output.stderr)));
    }
    findings
}

#[test]
fn law_29_programs_that_race_on_two_mounts_see_nothing_older_than_was_confirmed() {
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    let [m, n] = ["m", "n"].map(|name| world.mount(MountSpec { name, ..MountSpec::default() }));
    assert_eq!(findings([&m, &n], "race", from_env("FARSHORE_RACING_ROUNDS", 6)), [""; 0]);
    [m, n].into_iter().for_each(Mount::unmount);
}

#[test]
fn law_29_a_slow_listing_undoes_no_change_of_its_own_mount() {
    const PROGRAM: &str = r#"
import ctypes, os
for number in range(120):
    os.mknod(f"{number:03}", 0o644)
os.link("112", "../other")
getdents, buffer, listing = ctypes.CDLL(None).getdents64, ctypes.create_string_buffer(512), os.open(".", os.O_RDONLY)
getdents(listing, buffer, len(buffer))
log = os.open("110", os.O_WRONLY)
os.write(log, b"123")
os.fsync(log)
os.chmod("111", 0o600)
os.unlink("../other")
os.unlink("113")
os.rename("114", "115")
moved = os.stat("115").st_ino
os.fstat(log)
for looked_at in range(100):
    os.stat(f"{looked_at:03}")
    getdents(listing, buffer, len(buffer))
print(os.lseek(log, 0, os.SEEK_END), oct(os.stat("111").st_mode & 0o777), os.stat("112").st_nlink)
print(os.path.exists("113"), os.path.exists("114"), os.stat("115").st_ino == moved)
"#;
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    let mount = world.mount(MountSpec { name: "m", ..MountSpec::default() });
    let program = world.scratch("program").join("list.py");
    std::fs::write(&program, PROGRAM).unwrap();
    let said = run(&mut Shell::start(mount.path()), &format!("mkdir listed; (cd listed; python3 {})", program.display()));
    assert_eq!(said, "3 0o600 1\nFalse False True");
    mount.unmount();
}
