//! The demonstration's processes: the world that `up` starts, mounts and workers. All run this program, and all are stopped at
//! the end, even after a failure.

use super::steps::Failed;
use crate::error::{CliError, io_error, io_failed};
use crate::measure::Stop;
use crate::progress::{Progress, Unit};
use crate::world::ports;
use crate::world::process;
use farshore_client::internal::fuse::is_mounted;
use farshore_control::Directory;
use farshore_control::internal::deployment::DEFAULT_TOPOLOGY;
use farshore_types::topology::{Topology, bucket_process};
use farshore_wire::view::{LagView, RegionLag, StatusView};
use serde::de::DeserializeOwned;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

/// How long a mount may take.
const MOUNTED_MAX: Duration = Duration::from_secs(60);
const POLL_EVERY: Duration = Duration::from_millis(50);
/// How long a process may take to end after SIGTERM.
const GONE_MAX: Duration = Duration::from_secs(20);

/// A process of the demonstration, and where it is mounted.
struct DemoProcess {
    name: String,
    child: Child,
    mount: Option<PathBuf>,
}

/// The demonstration's directory and its running processes.
pub struct DemoWorld {
    dir: PathBuf,
    topology: PathBuf,
    exe: PathBuf,
    json: bool,
    keep: bool,
    stop: Stop,
    /// Whether the machine can mount.
    pub fuse: bool,
    processes: Vec<DemoProcess>,
    /// The files that one step writes and later steps compare.
    pub tree: Option<super::tree::Tree>,
    pub last_index: u64,
}

fn own_dir() -> io::Result<PathBuf> {
    let base = std::env::temp_dir();
    for attempt in 0..100 {
        let dir = base.join(format!("farshore-demo-{}-{attempt}", std::process::id()));
        match std::fs::create_dir(&dir) {
            Ok(()) => return Ok(dir),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
    }
    Err(io::Error::other("no free name for a directory"))
}

fn has_fuse() -> bool {
    let device = std::fs::OpenOptions::new().read(true).write(true).open("/dev/fuse").is_ok();
    let root = crate::mounting::user() == crate::mounting::ROOT;
    let helper =
        std::env::var_os("PATH").is_some_and(|path| std::env::split_paths(&path).any(|dir| dir.join("fusermount3").exists()));
    device && (root || helper)
}

impl DemoWorld {
    /// Creates a directory and chooses free ports. Starts nothing yet.
    pub fn set(json: bool, keep: bool, stop: Stop) -> Result<DemoWorld, CliError> {
        let dir = own_dir().map_err(|error| io_error("make a directory in", &std::env::temp_dir(), &error))?;
        // The demonstration shows a backlog, and then starts workers itself.
        let declared = Topology::parse(&DEFAULT_TOPOLOGY.replace("worker = true", "worker = false"), "built-in topology")?;
        let topology = ports::on_free_ports(&declared)?;
        let path = dir.join("topology.toml");
        std::fs::write(&path, &topology.text).map_err(|error| io_error("write", &path, &error))?;
        let exe = std::env::current_exe().map_err(|error| io_failed("find this program", &error))?;
        let (processes, tree, last_index) = Default::default();
        Ok(DemoWorld { topology: path, exe, json, keep, stop, fuse: has_fuse(), processes, tree, last_index, dir })
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(&self.exe);
        command.args(words).arg("--topology").arg(&self.topology).arg("--dir").arg(self.dir.join("world"));
        command.env_remove("FARSHORE_TOPOLOGY").env_remove("FARSHORE_DIR").stdin(Stdio::null());
        command
    }

    /// Fails once the demonstration is interrupted.
    pub fn go_on(&self) -> io::Result<()> {
        if self.stop.is_asked() { Err(io::Error::new(io::ErrorKind::Interrupted, "interrupted")) } else { Ok(()) }
    }

    fn output(&self, words: &[&str]) -> io::Result<Output> {
        self.go_on()?;
        let child = self.command(words).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let pid = child.id() as libc::pid_t;
        let running = std::thread::spawn(move || child.wait_with_output());
        let mut asked = false;
        while !running.is_finished() {
            if self.stop.is_asked() && !asked {
                // SAFETY: kill has no memory preconditions, and the child was not waited for a moment ago.
                unsafe { libc::kill(pid, libc::SIGTERM) };
                asked = true;
            }
            std::thread::sleep(POLL_EVERY);
        }
        running.join().unwrap_or_else(|_| Err(io::Error::other("its output could not be read")))
    }

    /// Runs a verb to its end.
    pub fn run(&self, words: &[&str]) -> Result<Output, Failed> {
        let output = self.output(words)?;
        if output.status.success() {
            return Ok(output);
        }
        let messages = String::from_utf8_lossy(&output.stderr);
        Err(Failed::new(format!("`farshore {}` failed: {}", words.join(" "), messages.trim())))
    }

    fn view<T: DeserializeOwned>(&self, words: &[&str]) -> Result<T, Failed> {
        // Ignores the exit code: a view is printed even if a node does not answer, which the exit code then reports.
        let output = self.output(words)?;
        let messages = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        serde_json::from_slice(&output.stdout)
            .map_err(|error| Failed::new(format!("`farshore {}`: {error} {messages}", words.join(" "))))
    }

    pub fn status(&self) -> Result<StatusView, Failed> {
        self.view(&["status", "--json"])
    }

    /// One region's line of `farshore lag`.
    pub fn lag(&self, region: &str) -> Result<RegionLag, Failed> {
        let view: LagView = self.view(&["lag", "--json"])?;
        let line = view.regions.into_iter().find(|line| line.region == region);
        line.ok_or_else(|| Failed::new(format!("`farshore lag` does not know {region}")))
    }

    fn start(&mut self, name: &str, words: &[&str], mount: Option<PathBuf>) -> Result<(), Failed> {
        let log = File::create(self.dir.join(format!("{name}.log")))?;
        let child = self.command(words).stdout(log.try_clone()?).stderr(log).spawn()?;
        self.processes.push(DemoProcess { name: name.to_owned(), child, mount });
        Ok(())
    }

    pub fn start_worker(&mut self, name: &str) -> Result<(), Failed> {
        self.start(name, &["worker", "demo"], None)
    }

    /// Mounts the volume and waits until it is there.
    pub fn mount(&mut self, name: &str, options: &[&str]) -> Result<PathBuf, Failed> {
        let point = self.dir.join(name);
        std::fs::create_dir_all(&point)?;
        let path = point.to_string_lossy().into_owned();
        // Without a cache on disk, so that what one mount reads comes from a bucket and not from another mount.
        let words: Vec<&str> = ["mount", "demo", &path, "--cache-size", "0"].into_iter().chain(options.iter().copied()).collect();
        self.start(name, &words, Some(point.clone()))?;
        let deadline = Instant::now() + MOUNTED_MAX;
        while !is_mounted(&point) {
            self.go_on()?;
            let process = self.processes.last_mut().expect("it was started above");
            if process.child.try_wait()?.is_some() || Instant::now() > deadline {
                let messages = std::fs::read_to_string(self.dir.join(format!("{name}.log"))).unwrap_or_default();
                return Err(Failed::new(format!("the mount {name} did not appear: {}", messages.trim())));
            }
            std::thread::sleep(POLL_EVERY);
        }
        Ok(point)
    }

    /// Kills a process with SIGKILL, so that it cannot clean up, as after a power cut.
    pub fn kill(&self, pid: u32) -> Result<(), Failed> {
        // SAFETY: kill has no memory preconditions; the pid is one that `status` showed a moment ago.
        let failed = unsafe { libc::kill(pid as libc::pid_t, libc::SIGKILL) };
        if failed == 0 { Ok(()) } else { Err(io::Error::last_os_error().into()) }
    }

    /// Kills the nodes and the bucket's server of a region, and waits until they are gone. Returns their number.
    pub fn kill_region(&self, region: &str) -> Result<usize, Failed> {
        let dir = Directory::new(self.dir.join("world"));
        let nodes = self.status()?.nodes.into_iter().filter(|node| node.region == region);
        let names = nodes.map(|node| node.name).chain([bucket_process(region)]);
        let running: Vec<_> = names.filter_map(|name| process::alive(&dir, &name).map(|file| (name, file))).collect();
        running.iter().try_for_each(|(_, file)| self.kill(file.pid))?;
        process::wait_gone(&running, GONE_MAX);
        Ok(running.len())
    }

    /// Shows progress, unless with --json.
    pub fn progress(&self, what: &str, total: u64, unit: Unit) -> Progress {
        let progress = Progress::new(unit, self.json);
        progress.begin(what, Some(total));
        progress
    }

    /// After a failure: the ends of all logs, on stderr.
    pub fn show_logs(&self) {
        let logs = [self.dir.clone(), self.dir.join("world/logs")];
        for entry in logs.iter().filter_map(|dir| std::fs::read_dir(dir).ok()).flatten().flatten() {
            let path = entry.path();
            if path.extension().is_some_and(|extension| extension == "log") {
                eprintln!("--- {}\n{}", path.display(), crate::world::process::tail(&path));
            }
        }
    }

    /// Stops everything and removes the directory. After an interruption it does not wait for what is still to be written.
    pub fn remove(&mut self) -> io::Result<()> {
        let within = if self.stop.is_asked() { process::SOON } else { GONE_MAX };
        let mut first_error = None;
        for mut process in self.processes.drain(..).rev() {
            if let Err(error) = end(&mut process, within) {
                eprintln!("{} did not end: {error}", process.name);
                first_error.get_or_insert(error);
            }
        }
        if self.dir.join("world/world.json").exists() {
            let down = match self.stop.is_asked() {
                true => process::stop_soon(&Directory::new(self.dir.join("world")), &[]).is_ok(),
                false => self.command(&["down"]).stdout(Stdio::null()).status().is_ok_and(|status| status.success()),
            };
            if !down {
                first_error.get_or_insert(io::Error::other("`farshore down` failed"));
            }
        }
        if !self.keep && first_error.is_none() {
            std::fs::remove_dir_all(&self.dir)?;
        }
        first_error.map_or(Ok(()), Err)
    }
}

impl Drop for DemoWorld {
    fn drop(&mut self) {
        if !self.processes.is_empty() {
            // Stops everything even if the demonstration ended early. `remove` prints its own errors.
            let _ = self.remove();
        }
    }
}

/// Asks a process to end, kills it if it does not, and removes a mount that it left.
fn end(process: &mut DemoProcess, within: Duration) -> io::Result<()> {
    process::end_child(&mut process.child, within)?;
    if let Some(point) = process.mount.as_deref().filter(|point| is_mounted(point)) {
        let _ = rustix::mount::unmount(point, rustix::mount::UnmountFlags::DETACH);
    }
    Ok(())
}
