//! `farshore demo` passes with FUSE and without, and leaves nothing behind.

use farshore_live::interface::Outputs;
use farshore_live::{binary, fuse, process, wait_for};
use serde_json::Value;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The longest run of the demonstration on a small, busy machine.
const DEMO_WITHIN: Duration = Duration::from_secs(600);
const SOON: Duration = Duration::from_secs(60);
/// Scripts rely on these names.
const STEPS: [&str; 10] = [
    "start",
    "write a tree",
    "copy to the other region",
    "kill the leader while writing",
    "lose a bucket",
    "read everything from the mirror",
    "lose the whole region",
    "promote the mirror",
    "show what was lost",
    "bring the region back",
];
/// In a mount namespace of its own, mounts `/dev/fuse` with `nodev`, so that it cannot be opened, and then executes the program. A
/// new namespace begins with copies of all mounts. It drops those of other tests first: as long as there is a copy, a mount does not
/// end, and a disk stays in use.
const WITHOUT_FUSE: &str = "cut -d' ' -f5 /proc/self/mountinfo | grep farshore-live- | sort -r | xargs -r umount -lc
mount --bind /dev/fuse /dev/fuse && mount -o remount,bind,nodev /dev/fuse && exec \"$@\"";

/// Processes whose command line contains a path below a directory.
pub fn processes_of(directory: &Path) -> Vec<String> {
    let wanted = directory.to_str().unwrap();
    let entries = std::fs::read_dir("/proc").unwrap().flatten();
    let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    // A process that ends during this search cannot be read.
    let lines = numbers.filter_map(|pid| {
        let words = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        Some(format!("{pid}: {}", String::from_utf8_lossy(&words).replace('\0', " ")))
    });
    lines.filter(|line| line.contains(wanted)).collect()
}

/// Runs the demonstration, and compares its result with what it leaves behind. Returns the result.
fn demonstrate(mut command: Command) -> Value {
    farshore_live::wait_for_processors();
    // The demonstration creates its directory below this one. The path therefore identifies everything that belongs to it.
    let base = tempfile::Builder::new().prefix("farshore-live-demo-").tempdir().unwrap();
    command.env("TMPDIR", base.path()).env_remove("FARSHORE_DIR").env_remove("FARSHORE_TOPOLOGY");
    let ended = process::run(&mut command, DEMO_WITHIN);
    let printed = String::from_utf8_lossy(&ended.stdout).into_owned();
    assert_eq!(ended.status.code(), Some(0), "{printed}{}", ended.stderr);
    let verdict: Value = serde_json::from_slice(&ended.stdout).unwrap_or_else(|error| panic!("no JSON ({error}): {printed}"));
    assert_eq!(verdict["passed"], true, "{printed}");
    let steps = verdict["steps"].as_array().unwrap();
    assert_eq!(steps.iter().map(|step| step["name"].as_str().unwrap()).collect::<Vec<_>>(), STEPS);
    assert_eq!(steps[9]["figures"]["bytes_moved"], 8 << 20, "only what was written meanwhile moves back: {printed}");
    for step in steps {
        assert_eq!(step["passed"], true, "{step}");
        assert!(step["outcome"].as_str().is_some_and(|outcome| !outcome.is_empty()), "{step}");
    }
    let mut outputs = Outputs::default();
    outputs.record("demo", &verdict);
    outputs.check("json-demo.txt");
    assert_eq!(processes_of(base.path()), Vec::<String>::new(), "left running");
    let below = fuse::mounts().into_iter().filter(|mount| mount.point.starts_with(base.path()));
    assert_eq!(below.collect::<Vec<_>>(), [], "left mounted");
    let left: Vec<_> = std::fs::read_dir(base.path()).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert_eq!(left, Vec::<std::path::PathBuf>::new(), "left on the disk");
    verdict
}

#[test]
fn the_demonstration_passes_and_leaves_nothing_behind() {
    fuse::require_fuse();
    let mut command = Command::new(binary::farshore());
    command.args(["demo", "--json"]);
    assert_eq!(demonstrate(command)["fuse"], true, "the demonstration uses mounts where there is FUSE");
}

#[test]
fn the_demonstration_passes_where_fuse_is_unusable() {
    fuse::require_fuse();
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", WITHOUT_FUSE, "sh"]).arg(binary::farshore());
    command.args(["demo", "--json"]);
    assert_eq!(demonstrate(command)["fuse"], false, "there is none");
}

#[test]
fn a_process_that_is_left_running_is_found() {
    let base = tempfile::tempdir().unwrap();
    let mut child = Command::new("sh")
        .args(["-c", "read line; :", "sh"])
        .arg(base.path().join("world"))
        .stdin(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    // `spawn` returns before the child has loaded its program, and only then does the kernel list its command line.
    let found = wait_for("the child to be listed", SOON, || Some(processes_of(base.path())).filter(|found| !found.is_empty()));
    child.kill().unwrap();
    child.wait().unwrap();
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(processes_of(base.path()).is_empty());
}
