//! A mount in a process of its own, with a watchdog.

use crate::fuse::{self, Watchdog};
use crate::world::{PRIMARY, SOON};
use crate::{World, process, wait_for};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

/// The watchdog's default deadline. A test that uses a mount for longer has failed.
const WATCHDOG_SECONDS: u64 = 300;
/// The longest wait for a mount to end after SIGTERM.
const END_WITHIN: Duration = Duration::from_secs(60);

/// The options of a mount.
#[derive(Clone, Copy, Debug, Default)]
pub struct MountSpec<'a> {
    /// The name of its directory, unique among the present mounts of a test.
    pub name: &'a str,
    pub region: Option<&'a str>,
    /// For example `["--read-only"]`. Without `--cache-dir` the mount has a cache directory of its own.
    pub flags: &'a [&'a str],
    /// The watchdog's deadline; `None`: the default.
    pub within: Option<Duration>,
}

/// A mount. It is unmounted when dropped.
pub struct Mount {
    volume: String,
    point: PathBuf,
    child: Option<Child>,
    connection: u64,
    watchdog: Watchdog,
}

impl Mount {
    fn command(world: &World, volume: &str, spec: MountSpec<'_>, point: &Path) -> Command {
        let cache = world.scratch(&format!("cache-{}", spec.name));
        let mut command = world.command_in(spec.region.unwrap_or(PRIMARY), &["mount", volume]);
        command.arg(point);
        if !spec.flags.contains(&"--cache-dir") {
            command.arg("--cache-dir").arg(&cache);
        }
        if let Some(region) = spec.region {
            command.args(["--region", region]);
        }
        command.args(spec.flags);
        let log = world.log(&format!("mount-{}", spec.name));
        command.stdin(Stdio::null()).stdout(log.try_clone().expect("a descriptor can be shared")).stderr(log);
        command
    }

    pub(crate) fn start(world: &World, volume: &str, spec: MountSpec<'_>) -> Mount {
        fuse::require_fuse();
        let point = world.scratch(&format!("mount-{}", spec.name));
        let mut child = Mount::command(world, volume, spec, &point).spawn().expect("the program can be started");
        let mounted = wait_for(&format!("the mount {}", spec.name), SOON, || {
            if let Some(status) = child.try_wait().expect("a child can be asked") {
                panic!("`farshore mount` ended at once ({status}):\n{}", world.client_logs());
            }
            fuse::mounted_on(&point)
        });
        let usual = Duration::from_secs(crate::from_env("FARSHORE_WATCHDOG_SECONDS", WATCHDOG_SECONDS));
        let watchdog = Watchdog::over(mounted.connection, spec.within.unwrap_or(usual));
        // The kernel lists the mount before it serves requests, so wait for the first answer.
        std::fs::metadata(&point).unwrap_or_else(|error| panic!("{} does not serve: {error}", point.display()));
        Mount { volume: volume.to_owned(), point, child: Some(child), connection: mounted.connection, watchdog }
    }

    /// Lets a new process with these options take the mount over, and waits until the old one has exited with 0.
    pub fn take_over(&mut self, world: &World, spec: MountSpec<'_>) {
        let status = self.try_take_over(world, spec);
        assert!(status.success(), "the old process ended with {status}:\n{}", world.client_logs());
    }

    /// The same, and returns how the old process has ended.
    pub fn try_take_over(&mut self, world: &World, spec: MountSpec<'_>) -> ExitStatus {
        let mut command = Mount::command(world, &self.volume, spec, &self.point);
        let mut new = command.arg("--takeover").stdout(Stdio::piped()).spawn().expect("the program can be started");
        let mut said = String::new();
        BufReader::new(new.stdout.take().expect("it was asked for")).read_line(&mut said).expect("a pipe can be read");
        let mut old = self.child.replace(new).expect("a mount that was not ended has its process");
        if !said.contains("is mounted on") {
            self.kill();
            self.child = Some(old);
            panic!("the takeover failed:\n{}", world.client_logs());
        }
        wait_for("the old process to end", END_WITHIN, || old.try_wait().expect("a child can be asked"))
    }

    /// The mount point.
    pub fn path(&self) -> &Path {
        &self.point
    }

    /// A path inside.
    pub fn join(&self, path: impl AsRef<Path>) -> PathBuf {
        self.point.join(path)
    }

    pub fn connection(&self) -> u64 {
        self.connection
    }

    /// The process that serves the mount.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("a mount that was not ended has its process").id()
    }

    /// Suspends the process that serves the mount, as when its machine sleeps. Programs that use the mount wait until
    /// [`Mount::resume`].
    pub fn pause(&self) {
        assert!(process::signal(self.pid(), libc::SIGSTOP), "the mount's process ended by itself");
    }

    pub fn resume(&self) {
        assert!(process::signal(self.pid(), libc::SIGCONT), "the mount's process ended by itself");
    }

    /// Ends the mount with SIGTERM, as a user does, and waits until all data is written and the mount is gone.
    pub fn unmount(mut self) {
        let mut child = self.child.take().expect("a mount is ended once");
        assert!(process::signal(child.id(), libc::SIGTERM), "the mount's process ended by itself");
        let status = wait_for("the mount to end", END_WITHIN, || child.try_wait().expect("a child can be asked"));
        assert!(status.success(), "the mount ended with {status}");
        assert_eq!(fuse::mounted_on(&self.point), None, "the mount is there after its process ended");
        assert!(!self.watchdog.has_fired(), "the watchdog aborted the mount");
    }

    /// Waits until the process has ended, for whatever reason.
    pub fn ended(mut self) -> ExitStatus {
        let child = self.child.as_mut().expect("a mount that was not ended has its process");
        let status = wait_for("the mount to end", END_WITHIN, || child.try_wait().expect("a child can be asked"));
        self.child = None;
        status
    }

    /// Kills the process with SIGKILL. The dead mount stays.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let fired = self.watchdog.has_fired();
        if let Some(child) = &mut self.child {
            process::signal(child.id(), libc::SIGTERM);
            let end = std::time::Instant::now() + END_WITHIN;
            while !std::thread::panicking() && std::time::Instant::now() < end && matches!(child.try_wait(), Ok(None)) {
                std::thread::sleep(Duration::from_millis(20));
            }
            if fuse::mounted_on(&self.point).is_some_and(|mounted| mounted.connection == self.connection) {
                fuse::abort(self.connection);
            }
            let _ = child.kill();
            let _ = child.wait();
        }
        if fuse::mounted_on(&self.point).is_some() {
            fuse::detach(&self.point);
        }
        assert!(std::thread::panicking() || !fired, "the watchdog aborted the mount on {}", self.point.display());
    }
}
