//! Operations on whole regions of a world: a test kills, pauses and restarts them, and asks their clusters directly.

use crate::world::{Preloaded, SOON};
use crate::{Output, World, process, wait_for};
use farshore_types::topology::{RegionSpec, Topology, bucket_process};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::{AdminClient, AdminError};
use farshore_wire::handover::{At, Failover, HandoverCall, Standing};
use farshore_wire::parts::Part;
use farshore_wire::tls::Identity;
use farshore_wire::token::TokenFile;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The longest wait for one node's answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

impl World {
    fn declared(&self, region: &str) -> RegionSpec {
        let text = std::fs::read_to_string(&self.topology).expect("the topology was written at the start");
        let topology = Topology::parse(&text, &self.topology).expect("the harness writes correct topologies");
        topology.region(region).unwrap_or_else(|| panic!("the world has no region {region}")).clone()
    }

    /// Sends a signal to the running nodes and the bucket's server of a region. Returns their processes.
    fn signal_region(&self, region: &str, signal: libc::c_int) -> Vec<u32> {
        let running = self.pids();
        let names = self.declared(region).nodes.into_iter().map(|node| node.name).chain([bucket_process(region)]);
        let pids = names.filter_map(|name| running.get(&name).copied());
        let reached: Vec<u32> = pids.filter(|pid| process::signal(*pid, signal)).collect();
        assert!(!reached.is_empty(), "nothing runs in {region}");
        reached
    }

    /// Kills the nodes and the bucket's server of a region at once with SIGKILL. Its mounts and workers stay.
    pub fn kill_region(&self, region: &str) {
        self.signal_region(region, libc::SIGKILL).into_iter().for_each(|pid| process::wait_gone(pid, SOON));
    }

    /// Kills a node, and removes its directory.
    pub fn lose_node(&self, name: &str) {
        self.kill_node(name);
        std::fs::remove_dir_all(self.dir().join("nodes").join(name)).expect("a node has a directory");
    }

    pub fn pause_region(&self, region: &str) {
        self.signal_region(region, libc::SIGSTOP);
    }

    pub fn resume_region(&self, region: &str) {
        self.signal_region(region, libc::SIGCONT);
    }

    /// Stops one part of a process while the others go on, or lets it go on.
    pub fn stop_part(&self, process: &str, part: Part, is_stopped: bool) {
        self.faults().stop(self.pids()[process], part, is_stopped);
    }

    /// Kills a region's nodes, calls `act` with the directory of each and the place of its copy, and starts them again.
    fn with_disks(&self, region: &str, act: impl Fn(&Path, &Path)) {
        let nodes = self.declared(region).nodes;
        nodes.iter().for_each(|node| self.kill_node(&node.name));
        for node in &nodes {
            act(&self.dir().join("nodes").join(&node.name), &self.scratch("copies").join(&node.name));
        }
        self.try_start_region(region);
    }

    /// Copies the directories of a region's nodes, as a snapshot of their disks would.
    pub fn copy_disks(&self, region: &str) {
        self.with_disks(region, |directory, copy| {
            let copied = process::run(Command::new("cp").arg("-a").args([directory, copy]), SOON);
            assert!(copied.status.success(), "{}", copied.stderr);
        });
    }

    /// Puts back what [`World::copy_disks`] has copied. The bucket loses its owner's claim, so that the copy serves until other evidence comes.
    pub fn restore_disks(&self, region: &str) {
        self.with_disks(region, |directory, copy| {
            process::succeed(
                Command::new("find").arg(self.bucket_dir(region)).args(["-name", "farshore_owner_*", "-delete"]),
                SOON,
            );
            std::fs::remove_dir_all(directory).and_then(|()| std::fs::rename(copy, directory)).expect("there is a copy");
        });
    }

    /// Starts the missing processes of one region.
    pub fn start_region(&self, region: &str) {
        self.try_start_region(region).done();
    }

    /// The same for a primary that may refuse to serve. `up` then fails, and leaves the processes running.
    pub fn try_start_region(&self, region: &str) -> Output {
        self.up_region(region, &[])
    }

    /// Starts the processes of a region, and does not wait until it serves.
    pub fn launch_region(&self, region: &str) {
        self.up_region(region, &["--timeout", "3s"]);
    }

    fn up_region(&self, region: &str, flags: &[&str]) -> Output {
        let mut command = self.command_in(region, &[&["up", "--region", region], flags].concat());
        self.run(command.env("FARSHORE_TOPOLOGY", &self.topology), crate::world::UP_WITHIN)
    }

    /// A program in a region, with the environment and the directory of the world's commands.
    pub(crate) fn program_in(&self, region: &str, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.root.path());
        command.env("FARSHORE_TOPOLOGY", &self.topology).env("FARSHORE_DIR", self.dir());
        command.env("FARSHORE_IMPORT_CREDENTIALS", self.root.path().join("import-credentials"));
        // Nothing answers there. Buckets and nodes are reached directly, whatever proxy a user's environment names.
        command.env("http_proxy", "http://127.0.0.1:1");
        // Only the fake of Google listens there. It has the URL of a cloud, for which a proxy counts.
        command.env("NO_PROXY", "127.0.0.2");
        match &self.preloaded {
            Preloaded::Nothing => {}
            Preloaded::Faults(faults) => faults.preload(&mut command),
            Preloaded::Trace(trace) => trace.preload(&mut command),
        }
        if let Some(network) = &self.network {
            network.place(region, &mut command);
        }
        command
    }

    /// The URL of a region's bucket. Its credentials are then in the file `bucket.keys` of [`World::scratch`].
    pub fn bucket_url(&self, region: &str) -> String {
        let keys = self.dir().join(format!("secrets/{region}.json"));
        std::fs::copy(keys, self.scratch("").join("bucket.keys")).expect("the world was started");
        let embedded = self.declared(region).bucket.embedded.expect("each region of a test has an embedded bucket");
        format!("s3+http://{}/{}", embedded.listen, embedded.name)
    }

    /// Runs a command in a region, given as one line of words without quotes. A relative path is one of [`World::scratch`]. The
    /// line is logged, so that a failure shows how far its scenario came.
    pub fn operate(&self, region: &str, line: &str) -> Output {
        eprintln!("{region}$ farshore {line}");
        self.cli_in(region, &line.split_whitespace().collect::<Vec<_>>())
    }

    /// The operator's identity, which `up` has made.
    pub fn identity(&self) -> Identity {
        let file = TokenFile::read(&self.dir().join("tls/operator.token")).expect("the world was started");
        Identity::fixed(file.material()).expect("the certificate is new")
    }

    pub fn call_handover(&self, region: &str, step: HandoverCall) -> Result<AdminAnswer, AdminError> {
        self.call(region, AdminCall::Handover { step })
    }

    /// Makes one call to the leader of a region's cluster, from inside that region.
    pub fn call(&self, region: &str, call: AdminCall) -> Result<AdminAnswer, AdminError> {
        let nodes: Vec<String> = self.declared(region).nodes.iter().map(|node| node.address()).collect();
        let ask = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime can be made");
            let client = AdminClient::new(self.identity(), "demo", ANSWER_WITHIN);
            Ok(runtime.block_on(client.call_leader(&nodes, &call))?.1)
        };
        self.inside(region, ask)
    }

    /// Where a region's cluster stands. Unlike a command, this tells it nothing, and so never fences it.
    pub fn standing(&self, region: &str) -> Standing {
        wait_for(&format!("the leader of {region} to answer"), SOON, || {
            match self.call_handover(region, HandoverCall::Standing { heard: None }) {
                Ok(AdminAnswer::Standing(standing)) => Some(*standing),
                _ => None,
            }
        })
    }

    /// Promotes a region at its newest metadata, as an operator does who reaches no other region.
    pub fn promote(&self, region: &str) {
        let order = Failover { at: At::Metadata, above: self.standing(region).newest.rank() };
        wait_for(&format!("{region} to be promoted"), SOON, || match self.call_handover(region, HandoverCall::Promote(order)) {
            Err(error) if error.is_transient() => None,
            answer => Some(answer.unwrap_or_else(|error| panic!("{error}"))),
        });
    }
}
