//! The whole of pjdfstest, a conformance suite for POSIX file systems, on a mount. `.ci/setup` installs it.

use crate::zones::moves::{four_zones, under_moves};

use farshore_live::{Mount, MountSpec, World, WorldOptions, process, topology};
use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

const VERSION: &str = "pjdfstest 0.2.2";
/// How many cases this version has on Linux.
const CASES: usize = 398;
/// The one case that does not run. The C library knows the limit of links only for some types of file systems, and not for FUSE.
const SKIPPED: (&str, &str) = ("link::link_count_max", "skipped Cannot get value for LINK_MAX: filesystem limit is unknown");
/// The cases that remount the file system read-only. They need a process of their own, because other cases leave files open for writing.
const REMOUNTING: &str = "erofs";
/// Stands in for mount(8), so that a remount does not depend on the mount helpers that the machine has.
const MOUNT: &str = "#!/bin/sh\nexec /bin/mount --internal-only \"$@\"\n";
/// Beside moves the suite takes minutes of a processor, which it shares with other scenarios.
const WITHIN: Duration = Duration::from_secs(900);

/// It turns on every feature that Linux has. The suite acts as two users, and takes two that every system has.
fn configuration(allow_remount: bool) -> String {
    let group = Command::new("id").args(["-gn", "nobody"]).output().unwrap().stdout;
    format!(
        r#"[features]
        posix_fallocate = {{}}
        rename_ctime = {{}}
        utime_now = {{}}
        utimensat = {{}}
        [settings]
        naptime = 0.02
        allow_remount = {allow_remount}
        [dummy_auth]
        entries = [["nobody", "{}"], ["daemon", "daemon"]]"#,
        String::from_utf8(group).unwrap().trim()
    )
}

/// Shows a mount under a short path too. The suite binds sockets two long names below it, and a socket's path has 107 bytes at most.
struct ShortPath(TempDir);

impl ShortPath {
    fn of(mount: &Mount) -> ShortPath {
        let point = TempDir::new_in("/tmp").unwrap();
        assert!(Command::new("mount").arg("--bind").arg(mount.path()).arg(point.path()).status().unwrap().success());
        ShortPath(point)
    }
}

impl Drop for ShortPath {
    fn drop(&mut self) {
        drop(Command::new("umount").args(["--internal-only", "--lazy"]).arg(self.0.path()).status());
    }
}

/// Runs the cases whose names contain `pattern`. Returns each with its result, and with what the suite has said about it.
fn pjdfstest(world: &World, mount: &Mount, pattern: &str) -> BTreeMap<String, String> {
    let version = Command::new("pjdfstest").arg("--version").output().map(|output| output.stdout).unwrap_or_default();
    assert_eq!(String::from_utf8_lossy(&version).trim(), VERSION, "run `.ci/setup tools`, and then `. .ci/env`");
    let local = world.scratch("local");
    std::fs::write(local.join("pjdfstest.toml"), configuration(pattern == REMOUNTING)).unwrap();
    std::fs::write(local.join("mount"), MOUNT).unwrap();
    std::fs::set_permissions(local.join("mount"), PermissionsExt::from_mode(0o755)).unwrap();
    let mut command = Command::new("pjdfstest");
    command.env("PATH", format!("{}:{}", local.display(), std::env::var("PATH").unwrap()));
    command.current_dir(&local).env("NO_COLOR", "1").env("RUST_BACKTRACE", "0");
    command.args(["--configuration-file", "pjdfstest.toml", pattern]).arg("--secondary-fs").arg(&local);
    let point = ShortPath::of(mount);
    let ended = process::run(command.arg("--path").arg(point.0.path()), WITHIN);
    let printed = String::from_utf8_lossy(&ended.stdout);
    let Some((cases, _)) = printed.split_once("\nSummary: ") else { panic!("the suite broke off:\n{printed}{}", ended.stderr) };

    let mut results = BTreeMap::new();
    let mut lines = cases.lines().peekable();
    let is_case = |line: &str| !line.starts_with('\t') && [" ok", " skipped", " FAILED"].iter().any(|end| line.ends_with(end));
    while let Some(line) = lines.next() {
        let said = std::iter::from_fn(|| lines.next_if(|line| !is_case(line)));
        let mut words = [line].into_iter().chain(said).flat_map(str::split_whitespace);
        let case = words.next().unwrap().to_owned();
        assert_eq!(results.insert(case, words.collect::<Vec<_>>().join(" ")), None, "two cases have one name: {line}");
    }
    results
}

fn passes(world: &World) -> Mount {
    let flags = &["--allow-other", "-o", "suid,dev"];
    let mount = world.mount(MountSpec { name: "a", flags, within: Some(WITHIN), ..MountSpec::default() });
    let mut results = pjdfstest(world, &mount, "");
    results.extend(pjdfstest(world, &mount, REMOUNTING));
    assert_eq!(results.len(), CASES);
    results.retain(|_, result| result != "ok");
    assert_eq!(results, BTreeMap::from([(SKIPPED.0.to_owned(), SKIPPED.1.to_owned())]));
    mount
}

#[test]
fn a_mount_of_four_zones_passes_while_directories_move() {
    let world = four_zones();
    under_moves(&world, || passes(&world));
}

#[test]
fn a_mount_passes_all_of_pjdfstest() {
    let world = World::start_from(|| topology::without_mirror(WorldOptions { nodes: 1, block_size: "64KiB" }));
    let mount = passes(&world);

    // The suite notices a mount that breaks a rule: here root cannot create the devices that some cases need.
    std::os::unix::fs::chown(mount.path(), Some(3000), None).unwrap();
    let flags = &["--allow-other", "--root-squash", "3000:3000"];
    let squashed = world.mount(MountSpec { name: "b", flags, ..MountSpec::default() });
    let results = pjdfstest(&world, &squashed, "::chown::");
    assert!(results.values().any(|result| result.starts_with("FAILED") && result.contains("EPERM")), "{results:#?}");
}
