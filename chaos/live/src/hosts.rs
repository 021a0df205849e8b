//! Hosts of a world that `up` does not run: a network namespace and a directory each, with lines between all of them.
//!
//! Scripts run as an operator types them. Two programs are imitated, because the test machine has neither server: `ssh` enters the host's
//! namespace and puts the host's directory before `/etc/`, and `systemctl` runs the `ExecStart` of the shipped unit.

use crate::line::End;
use crate::namespace::Namespace;
use crate::process::{self, Ended, Running};
use crate::world::SOON;
use crate::{Line, LineSpec, binary, fuse};
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Where root's mounts log on a machine without a world. The hosts share it with the test machine.
pub const MOUNT_LOGS: &str = "/var/log/farshore";
const UNIT: &str = include_str!("../../../packaging/farshore-node@.service");
const SSH: &str = r#"HOST=$ROOT/${1#root@}; export HOST; cd "$HOST"
PATH=$HOST/bin:$PATH exec nsenter --net="$HOST/net" sh -ec "$(printf %s "$2" | sed "s# /etc/# $HOST/etc/#g")""#;
const SYSTEMCTL: &str = r#"if [ "$1" = restart ] || [ "$1" = stop ]; then
  pid=$(cat "$HOST/pid"); kill "$pid"
  while grep -qs node "/proc/$pid/cmdline"; do sleep 0.1; done
  [ "$1" = restart ] || exit 0
  set -- enable --now "$2"
fi
[ "$1 $2" = "enable --now" ]
set -- $(sed -n "s#^ExecStart=/usr/bin/##p" "$ROOT/unit" | sed "s#%i#${3#farshore-node@}#; s# /# $HOST/#g")
setsid "$@" </dev/null >>"$HOST/log" 2>&1 &
echo $! >"$HOST/pid""#;

/// A host: its name, its region, and the addresses on which it may listen, with blanks between them.
pub type HostSpec = (&'static str, &'static str, &'static str);

/// Dropping it kills the hosts' nodes and removes their mounts.
pub struct Hosts {
    root: tempfile::TempDir,
    hosts: Vec<(HostSpec, Namespace)>,
    /// Each with the hosts at its ends.
    lines: Vec<(Line, [HostSpec; 2])>,
}

impl Hosts {
    /// `far` is the line between any two hosts of different regions.
    pub fn start(specs: &[HostSpec], far: LineSpec) -> Hosts {
        crate::admission::wait_for_processors_of_hosts();
        let base = std::env::var_os("FARSHORE_WORLDS").map_or_else(std::env::temp_dir, PathBuf::from);
        let root = tempfile::Builder::new().prefix("farshore-hosts-").tempdir_in(base).unwrap();
        let bin = root.path().join("bin");
        fs::create_dir(&bin).unwrap();
        fs::write(root.path().join("unit"), UNIT).unwrap();
        for (name, script) in [("ssh", SSH), ("systemctl", SYSTEMCTL)] {
            // A file that this process has written cannot be run while a process that another test starts has its descriptor.
            fs::write(root.path().join(name), format!("#!/bin/sh -e\n{script}\n")).unwrap();
            assert!(Command::new("install").arg(root.path().join(name)).arg(&bin).status().unwrap().success());
        }
        let hosts: Vec<_> = specs.iter().map(|spec| (*spec, Namespace::of_host())).collect();
        for ((name, ..), namespace) in &hosts {
            fs::create_dir_all(root.path().join(name).join("etc/farshore")).unwrap();
            symlink(namespace.path(), root.path().join(name).join("net")).unwrap();
        }
        let mut lines = vec![];
        for (one, other) in hosts.iter().enumerate().flat_map(|(at, one)| hosts[..at].iter().map(move |other| (one, other))) {
            let ends = [one, other].map(|((name, _, address), namespace)| End {
                region: name,
                namespace,
                listeners: address.split(' ').map(|one| ((*name).to_owned(), one.parse::<SocketAddr>().unwrap())).collect(),
            });
            let is_far = one.0.1 != other.0.1;
            lines.push((Line::between(ends, if is_far { far } else { LineSpec::default() }), [one.0, other.0]));
        }
        let hosts = Hosts { root, hosts, lines };
        specs.iter().for_each(|(name, ..)| hosts.install(name, binary::farshore()));
        hosts
    }

    /// Replaces the program of a host, as a package does. Its processes keep the one that they have.
    pub fn install(&self, host: &str, program: &Path) {
        let bin = self.dir(host).join("bin");
        let _ = fs::remove_dir_all(&bin);
        fs::create_dir(&bin).unwrap();
        ["farshore", "mount.farshore"].iter().for_each(|name| symlink(program, bin.join(name)).unwrap());
    }

    /// The host's directory, in which its scripts begin.
    pub fn dir(&self, host: &str) -> PathBuf {
        self.root.path().join(host)
    }

    pub fn namespace(&self, host: &str) -> &Namespace {
        &self.hosts.iter().find(|((name, ..), _)| *name == host).expect("it is one of the hosts").1
    }

    /// The command that runs a script on a host, until its first command that fails.
    pub fn command(&self, host: &str, script: &str) -> Command {
        eprintln!("{host}$ {script}");
        let mut command = Command::new("sh");
        let path = format!("{}/bin:{}/bin:/usr/bin:/bin", self.dir(host).display(), self.root.path().display());
        command.args(["-ec", script]).current_dir(self.dir(host)).env_clear();
        command.env("PATH", path).env("ROOT", self.root.path()).env("TMPDIR", self.dir(host));
        self.namespace(host).enter(&mut command);
        command
    }

    /// Starts a script on a host, with its output in the host's file `NAME.log`. Only the shell is killed in the end, so a program that
    /// serves needs `exec`.
    pub fn spawn(&self, host: &str, name: &str, script: &str) -> Running {
        let log = fs::File::create(self.dir(host).join(format!("{name}.log"))).unwrap();
        let mut command = self.command(host, script);
        Running(command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap())
    }

    /// Runs a script on a host, until its first command that fails.
    pub fn try_run(&self, host: &str, script: &str) -> Ended {
        process::run(&mut self.command(host, script), 3 * SOON)
    }

    /// The same for a script that must succeed. Returns what it has printed.
    #[track_caller]
    pub fn run(&self, host: &str, script: &str) -> String {
        let Ended { status, stdout, stderr } = self.try_run(host, script);
        let stdout = String::from_utf8_lossy(&stdout).into_owned();
        assert!(status.success(), "{script} failed ({status}): {stdout}{stderr}");
        stdout
    }

    /// Cuts or mends all lines between regions.
    pub fn set_cut(&self, is_cut: bool) {
        self.set_cut_among(is_cut, |_| true);
    }

    /// The same for the lines between those hosts whose names pass.
    pub fn set_cut_among(&self, is_cut: bool, passes: impl Fn(&str) -> bool) {
        let is_meant = |[one, other]: &[HostSpec; 2]| one.1 != other.1 && passes(one.0) && passes(other.0);
        self.lines.iter().filter(|(_, ends)| is_meant(ends)).for_each(|(line, _)| if is_cut { line.cut() } else { line.mend() });
    }

    /// Kills the process in a host's file `pid`, which is its node if it has one.
    pub fn kill(&self, host: &str) {
        let pid = fs::read_to_string(self.dir(host).join("pid")).ok().and_then(|text| text.trim().parse().ok());
        // An id may have been reused. The host's own processes run in its directory.
        if let Some(pid) = pid.filter(|pid| fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd == self.dir(host))) {
            process::signal(pid, libc::SIGKILL);
            process::is_gone_within(pid, SOON);
        }
    }
}

/// The logs in a directory whose paths contain `part`.
fn logs(directory: &Path, part: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.filter(|path| path.to_str().is_some_and(|path| path.ends_with("log") && path.contains(part))).collect()
}

impl Drop for Hosts {
    fn drop(&mut self) {
        for mounted in fuse::mounts().into_iter().filter(|mounted| mounted.point.starts_with(self.root.path())) {
            fuse::abort(mounted.connection);
            fuse::detach(&mounted.point);
        }
        self.hosts.iter().for_each(|((name, ..), _)| self.kill(name));
        let of_mounts = logs(MOUNT_LOGS.as_ref(), &self.root.path().file_name().unwrap_or_default().to_string_lossy());
        for log in self.hosts.iter().flat_map(|((name, ..), _)| logs(&self.dir(name), "")).chain(of_mounts) {
            if std::thread::panicking() {
                eprintln!("--- {} ---\n{}", log.display(), fs::read_to_string(&log).unwrap_or_default());
            }
            let _ = fs::remove_file(log);
        }
    }
}
