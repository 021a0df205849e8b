//! A world of two regions with real processes, in a directory and on ports of its own.

use crate::faults::Faults;
use crate::mount::{Mount, MountSpec};
use crate::network::Network;
use crate::trace::Trace;
use crate::{binary, blocks, fuse, process, topology, wait_for};
use farshore_types::Locked;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Mutex;
use std::time::Duration;

/// The message of `up` if a port is in use.
const PORT_TAKEN: &str = "is held by something else";
/// How often new ports are chosen for a world.
const DRAWS: usize = 5;

/// The longest run of `up` and `down`.
pub(crate) const UP_WITHIN: Duration = Duration::from_secs(120);
/// The longest run of any other command.
const COMMAND_WITHIN: Duration = Duration::from_secs(180);
/// The longest wait for a change that happens by itself.
pub const SOON: Duration = Duration::from_secs(60);
/// The bytes of each log, from its end, that a failed test prints.
const TAIL_BYTES: usize = 6 << 10;

pub const PRIMARY: &str = "us-east";
pub const MIRROR: &str = "eu-west";

/// The options of a world.
#[derive(Clone, Copy, Debug)]
pub struct WorldOptions {
    /// The number of metadata nodes per region: 1 or 3.
    pub nodes: usize,
    /// The size of a full block. A small size produces many blocks from little data.
    pub block_size: &'static str,
}

impl Default for WorldOptions {
    fn default() -> Self {
        WorldOptions { nodes: 3, block_size: "4MiB" }
    }
}

/// The library that intercepts libc calls in the processes of a world.
pub(crate) enum Preloaded {
    Nothing,
    Faults(Faults),
    Trace(Trace),
}

/// A world. Dropping it kills its processes and removes its directory.
pub struct World {
    pub(crate) root: tempfile::TempDir,
    pub(crate) topology: PathBuf,
    pub(crate) preloaded: Preloaded,
    workers: Mutex<Vec<Child>>,
    /// `None` if the processes share the machine's network and nothing is in front of the buckets.
    pub(crate) network: Option<Network>,
}

/// The output of a command.
#[derive(Debug)]
pub struct Output {
    pub status: ExitStatus,
    pub stdout: Vec<u8>,
    pub stderr: String,
}

impl Output {
    /// Returns the output. Panics if the command failed.
    pub fn done(self) -> Output {
        assert!(self.status.success(), "the command failed ({}): {}{}", self.status, self.stderr, self.text());
        self
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.stdout).unwrap_or_else(|error| panic!("no JSON ({error}): {}{}", self.text(), self.stderr))
    }
}

impl World {
    /// Writes a topology and starts its world.
    pub fn start(options: WorldOptions) -> World {
        World::begin(|| topology::made(options), |_| Preloaded::Nothing)
    }

    /// Starts the world of a topology. Calls `topology` again if another process takes a port first.
    pub fn start_from(topology: impl Fn() -> String) -> World {
        World::begin(topology, |_| Preloaded::Nothing)
    }

    /// Starts a world with additional sections at the end of the topology.
    pub fn start_with(options: WorldOptions, sections: &str) -> World {
        World::begin(|| topology::made(options) + sections, |_| Preloaded::Nothing)
    }

    /// Starts a world in which tests can make flushes fail and cut nodes off from each other.
    pub fn start_with_faults(options: WorldOptions) -> World {
        World::start_with_faults_and(options, "")
    }

    /// The same with additional sections.
    pub fn start_with_faults_and(options: WorldOptions, sections: &str) -> World {
        World::begin(|| topology::made(options) + sections, |root| Preloaded::Faults(Faults::build(root)))
    }

    /// Starts a world with additional sections, which traces all file operations of one node.
    pub fn start_traced(options: WorldOptions, sections: &str, node: &str) -> World {
        let trace = |root: &Path| Preloaded::Trace(Trace::build(root, root.join("world/nodes").join(node)));
        World::begin(|| topology::without_mirror(options) + sections, trace)
    }

    /// Starts the world of the shipped `topology.toml`, which the documentation uses, with 1 or 3 metadata nodes per region.
    pub fn start_shipped(nodes: usize) -> World {
        World::begin(|| topology::shipped(nodes), |_| Preloaded::Nothing)
    }

    fn begin(topology: impl Fn() -> String, preloaded: impl FnOnce(&Path) -> Preloaded) -> World {
        World::begin_in(topology, preloaded, |_, _| None)
    }

    /// Starts a world in the network that `network` makes for the topology's text and the world's temporary directory.
    pub(crate) fn begin_in(
        topology: impl Fn() -> String,
        preloaded: impl FnOnce(&Path) -> Preloaded,
        network: impl Fn(&str, &Path) -> Option<Network>,
    ) -> World {
        let mut world = World::empty(preloaded);
        // Another process may take a free port before ours listens on it. Then try again with other ports.
        for _ in 0..DRAWS {
            let text = topology();
            std::fs::write(&world.topology, &text).expect("the temporary directory can be written");
            world.network = network(&text, world.root.path());
            let up = world.try_up();
            if up.status.success() || !up.stderr.contains(PORT_TAKEN) {
                up.done();
                return world;
            }
        }
        panic!("{DRAWS} times in a row, a port was taken between its choice and its use");
    }

    /// A temporary directory for a world, with no topology and no processes yet.
    pub(crate) fn empty(preloaded: impl FnOnce(&Path) -> Preloaded) -> World {
        binary::farshore();
        crate::wait_for_processors();
        let base = std::env::var_os("FARSHORE_WORLDS").map_or_else(std::env::temp_dir, PathBuf::from);
        let root = tempfile::Builder::new().prefix("farshore-live-").tempdir_in(base).expect("a temporary directory can be made");
        let file = root.path().join("topology.toml");
        let preloaded = preloaded(root.path());
        World { root, topology: file, preloaded, workers: Mutex::default(), network: None }
    }

    /// Edits the topology's file. The running world does not notice.
    pub fn edit_topology(&self, edit: impl FnOnce(&str) -> String) {
        let text = std::fs::read_to_string(&self.topology).expect("the topology was written at the start");
        std::fs::write(&self.topology, edit(&text)).expect("the temporary directory can be written");
    }

    /// A free port that the topology does not name, for a node that is added later.
    pub fn free_port(&self) -> u16 {
        topology::free_port()
    }

    /// Starts the missing processes. Panics if `up` fails.
    pub fn up(&self) -> Value {
        self.try_up().done().json()
    }

    pub fn down(&self) {
        self.run(&mut self.command(&["down"]), UP_WITHIN).done();
    }

    pub fn dir(&self) -> PathBuf {
        self.root.path().join("world")
    }

    /// A directory beside the world's directory, for files of the test.
    pub fn scratch(&self, name: &str) -> PathBuf {
        let path = self.root.path().join(name);
        std::fs::create_dir_all(&path).expect("the temporary directory can be written");
        path
    }

    /// A command for this world, ready to run.
    pub fn command(&self, arguments: &[&str]) -> Command {
        self.command_in(PRIMARY, arguments)
    }

    /// The same in a region, which matters only for a world that has a line between its regions.
    pub fn command_in(&self, region: &str, arguments: &[&str]) -> Command {
        let mut command = self.program_in(region, binary::farshore());
        command.args(arguments);
        command
    }

    /// Runs a command to its end.
    pub fn cli(&self, arguments: &[&str]) -> Output {
        self.cli_in(PRIMARY, arguments)
    }

    /// The same in a region.
    pub fn cli_in(&self, region: &str, arguments: &[&str]) -> Output {
        self.run(&mut self.command_in(region, arguments), COMMAND_WITHIN)
    }

    pub(crate) fn run(&self, command: &mut Command, within: Duration) -> Output {
        let ended = process::run(command, within);
        Output { status: ended.status, stdout: ended.stdout, stderr: ended.stderr }
    }

    /// Runs `farshore status --json`. This also works while a node is down.
    pub fn status(&self) -> Value {
        self.cli(&["status", "--json"]).json()
    }

    /// Runs `farshore lag demo --json`.
    pub fn lag(&self) -> Value {
        self.cli(&["lag", "demo", "--json"]).json()
    }

    /// The entry of one region in [`World::lag`].
    pub fn lag_of(&self, region: &str) -> Value {
        of_region(&self.lag()["regions"], region).unwrap_or_else(|| panic!("`lag` does not know {region}"))
    }

    /// The entry of one region in `farshore replication status demo --json`.
    pub fn replication_of(&self, region: &str) -> Value {
        let all = self.cli(&["replication", "status", "demo", "--limit", "1000", "--json"]).json();
        of_region(&all["regions"], region).unwrap_or_else(|| panic!("`replication status` does not know {region}"))
    }

    /// The entry of a node in the status, whether it runs or not.
    pub fn node(&self, name: &str) -> Option<Value> {
        self.status()["nodes"].as_array()?.iter().find(|node| node["name"] == name).cloned()
    }

    /// `host:port` of a node.
    pub fn address(&self, node: &str) -> Option<String> {
        Some(self.node(node)?["address"].as_str()?.to_owned())
    }

    /// Whether a node of the primary leads or believes to lead.
    pub fn leads(&self, node: &str) -> bool {
        self.node(node).is_some_and(|node| node["role"] == "leader")
    }

    /// The leader of a region's cluster, if it has one.
    pub fn leader(&self, region: &str) -> Option<String> {
        let role = if region == PRIMARY { "leader" } else { "mirror-leader" };
        let status = self.status();
        let found = status["nodes"].as_array()?.iter().find(|node| node["region"] == region && node["role"] == role)?;
        Some(found["name"].as_str()?.to_owned())
    }

    /// Waits until a region's cluster has a leader.
    pub fn wait_leader(&self, region: &str) -> String {
        wait_for(&format!("a leader in {region}"), SOON, || self.leader(region))
    }

    /// The running processes of the world by name, from the files in its directory.
    pub fn pids(&self) -> BTreeMap<String, u32> {
        let mut found = BTreeMap::new();
        for entry in std::fs::read_dir(self.dir().join("pids")).into_iter().flatten().flatten() {
            let path = entry.path();
            let Some(name) = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".json")) else { continue };
            let pid = std::fs::read(&path).ok().and_then(|text| serde_json::from_slice::<Value>(&text).ok()?["pid"].as_u64());
            if let Some(pid) = pid.and_then(|pid| u32::try_from(pid).ok())
                && process::runs(pid, binary::farshore())
            {
                found.insert(name.to_owned(), pid);
            }
        }
        found
    }

    fn pid(&self, name: &str) -> u32 {
        *self.pids().get(name).unwrap_or_else(|| panic!("{name} does not run"))
    }

    /// Kills a process with SIGKILL, and waits until it is gone.
    fn kill(&self, name: &str) {
        let pid = self.pid(name);
        assert!(process::signal(pid, libc::SIGKILL), "{name} does not run");
        process::wait_gone(pid, SOON);
    }

    pub fn kill_node(&self, name: &str) {
        self.kill(name);
    }

    pub fn kill_bucket(&self, region: &str) {
        self.kill(&format!("bucket-{region}"));
    }

    /// Starts the server of a killed bucket again.
    pub fn start_bucket(&self, region: &str) {
        // `up` starts what is missing, and nothing else.
        self.up();
        self.pid(&format!("bucket-{region}"));
    }

    /// Kills all processes of the world at once with SIGKILL.
    pub fn kill_all(&self) {
        let pids = self.pids();
        for pid in pids.values() {
            process::signal(*pid, libc::SIGKILL);
        }
        pids.values().for_each(|pid| process::wait_gone(*pid, SOON));
    }

    /// Suspends a process, as a partition or a very slow machine would.
    pub fn pause(&self, name: &str) {
        assert!(process::signal(self.pid(name), libc::SIGSTOP), "{name} does not run");
    }

    pub fn resume(&self, name: &str) {
        assert!(process::signal(self.pid(name), libc::SIGCONT), "{name} does not run");
    }

    pub(crate) fn faults(&self) -> &Faults {
        let Preloaded::Faults(faults) = &self.preloaded else { panic!("the test asked for no world with faults") };
        faults
    }

    /// The trace of the process that runs a node.
    pub fn trace(&self, node: &str) -> PathBuf {
        let Preloaded::Trace(trace) = &self.preloaded else { panic!("the test asked for no world with a trace") };
        trace.of(self.pid(node))
    }

    /// Makes the next flush of the node's log fail, once.
    pub fn fail_flush(&self, node: &str) {
        self.faults().fail_flush(self.pid(node));
    }

    /// Whether the requested flush failure has happened. `pid` is the node's process at the time of the request.
    pub fn flush_has_failed(&self, pid: u32) -> bool {
        self.faults().flush_has_failed(pid)
    }

    /// Cuts the connections between two groups of nodes in both directions. All other processes still reach both groups.
    pub fn cut(&self, these: &[&str], those: &[&str]) {
        let port = |name: &str| -> u16 {
            let address = self.address(name).expect("a node has an address");
            let (_, port) = address.rsplit_once(':').expect("an address has a port");
            port.parse().expect("a port is a number")
        };
        for (one, other) in these.iter().flat_map(|this| those.iter().map(move |that| (*this, *that))) {
            self.faults().cut(self.pid(one), port(other));
            self.faults().cut(self.pid(other), port(one));
        }
    }

    pub fn mend_cuts(&self) {
        self.faults().mend_cuts();
    }

    /// Starts a client that only copies blocks. It ends with the world, or by [`World::stop_workers`].
    pub fn worker(&self, region: &str) {
        let log = self.log(&format!("worker-{region}"));
        let mut command = self.command_in(region, &["worker", "demo", "--region", region]);
        command.stdin(Stdio::null()).stdout(log.try_clone().expect("a descriptor can be shared")).stderr(log);
        let child = command.spawn().expect("the program can be started");
        self.workers.locked().push(child);
    }

    /// Ends all workers of this world.
    pub fn stop_workers(&self) {
        for mut child in self.workers.locked().drain(..) {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Mounts the volume `demo`, and waits until the mount serves requests.
    pub fn mount(&self, spec: MountSpec<'_>) -> Mount {
        self.mount_volume("demo", spec)
    }

    /// The same for any volume.
    pub fn mount_volume(&self, volume: &str, spec: MountSpec<'_>) -> Mount {
        Mount::start(self, volume, spec)
    }

    /// Opens a log file for a process that the harness starts itself.
    pub(crate) fn log(&self, name: &str) -> std::fs::File {
        let path = self.scratch("logs").join(format!("{name}.log"));
        std::fs::File::options().create(true).append(true).open(path).expect("the temporary directory can be written")
    }

    /// The logs of mounts and workers so far.
    pub fn client_logs(&self) -> String {
        let entries = std::fs::read_dir(self.scratch("logs")).into_iter().flatten().flatten();
        entries.map(|entry| String::from_utf8_lossy(&std::fs::read(entry.path()).unwrap_or_default()).into_owned()).collect()
    }

    /// The blocks in a region's bucket, read from its files.
    pub fn blocks(&self, region: &str) -> BTreeMap<String, PathBuf> {
        blocks::blocks(&self.bucket_dir(region))
    }

    pub fn bucket_dir(&self, region: &str) -> PathBuf {
        self.dir().join("buckets").join(region)
    }

    /// Waits until both buckets have the same blocks and the mirror has every entry.
    pub fn wait_recoverable(&self) {
        wait_for("the mirror to have all entries and all blocks", 2 * SOON, || {
            let lag = self.lag_of(MIRROR);
            let caught_up = lag["entries_behind"] == 0 && lag["blocks_behind"] == 0;
            (caught_up && lag["recoverable"].is_u64() && lag["recoverable"] == lag["committed"]).then_some(())
        });
    }

    fn print_logs(&self) {
        for directory in [self.dir().join("logs"), self.root.path().join("logs")] {
            for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
                let bytes = std::fs::read(entry.path()).unwrap_or_default();
                let tail = &bytes[bytes.len().saturating_sub(TAIL_BYTES)..];
                eprintln!("--- {} ---\n{}", entry.path().display(), String::from_utf8_lossy(tail));
            }
        }
    }
}

/// The common index and digest of `nodes` nodes in a region, according to one status; `None` unless all of them agree.
pub fn stand(status: &Value, region: &str, nodes: usize) -> Option<(u64, String)> {
    let of_region = status["nodes"].as_array()?.iter().filter(|node| node["region"] == region);
    let stand = |node: &Value| Some((node["applied"].as_u64()?, node["digest"].as_str()?.to_owned()));
    let stands: Vec<_> = of_region.map(stand).collect::<Option<_>>()?;
    (stands.len() == nodes && stands.windows(2).all(|pair| pair[0] == pair[1])).then(|| stands.into_iter().next())?
}

fn of_region(list: &Value, region: &str) -> Option<Value> {
    list.as_array()?.iter().find(|entry| entry["region"] == region).cloned()
}

/// Whether a path is below a directory of this world.
fn below(path: &Path, root: &Path) -> bool {
    path.starts_with(root)
}

impl Drop for World {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.print_logs();
        }
        self.stop_workers();
        for mounted in fuse::mounts() {
            if below(&mounted.point, self.root.path()) {
                fuse::abort(mounted.connection);
                fuse::detach(&mounted.point);
            }
        }
        // The cleanup does not use `down`: a failed test must not wait for processes that may hang.
        let pids = self.pids();
        for (name, pid) in &pids {
            process::signal(*pid, libc::SIGCONT);
            if !process::signal(*pid, libc::SIGKILL) {
                eprintln!("{name} (process {pid}) ended before it was killed");
            }
        }
        // The next world may use the same ports, and the directory is removed now.
        for (name, pid) in &pids {
            if !process::is_gone_within(*pid, SOON) {
                eprintln!("{name} (process {pid}) was killed and is still there");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_is_found_in_a_list() {
        let list = serde_json::json!([{ "region": "a", "x": 1 }, { "region": "b", "x": 2 }]);
        assert_eq!(of_region(&list, "b").unwrap()["x"], 2);
        assert!(of_region(&list, "c").is_none());
    }
}
