//! The deployment of a run as its operator sees it.

use super::coverage;
use super::features::{self, Feature, Features};
use super::report::Report;
use crate::disaster::WITHOUT_PROXIES;
use crate::encryption::make_key;
use crate::keeping::now;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{LineSpec, Mount, MountSpec, Output, World, process, wait_for};
use serde_json::Value;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// No run takes so long.
pub const MOUNTED_MAX: Duration = Duration::from_secs(3600);
const LINE: LineSpec = LineSpec { bytes_per_second: Some(20 << 20), delay: Duration::from_millis(15) };
/// The delays of a long line in each direction, in milliseconds.
const LONG_MS: [u64; 3] = [40, 70, 100];

pub struct Site {
    pub world: World,
    pub features: Features,
    /// The line between distant regions.
    pub line: LineSpec,
    /// What belongs to no region: the volume's keys, and its witness.
    outside: tempfile::TempDir,
    /// Whether the first mirror's region is the primary now.
    is_moved: AtomicBool,
    serial: AtomicU64,
    pub report: Report,
}

impl Site {
    pub fn start(seed: u64, features: Features) -> Site {
        let outside = tempfile::tempdir().unwrap();
        make_key(&outside.path().join("key.pem"), &[]);
        std::fs::create_dir(outside.path().join("witness")).unwrap();
        let long = LineSpec { delay: Duration::from_millis(LONG_MS[seed as usize / 7 % LONG_MS.len()]), ..LINE };
        let line = if features.contains(&Feature::LongLine) { long } else { LINE };
        let apart = features.contains(&Feature::Distant).then_some(line);
        let world = World::start_faulty(|| features::topology(&features, outside.path()), apart);
        if !features.contains(&Feature::DeclaredWorkers) {
            [PRIMARY, MIRROR].into_iter().for_each(|region| world.worker(region));
        }
        let (is_moved, serial) = Default::default();
        Site { world, features, line, outside, is_moved, serial, report: Report::begin() }
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// A file in the directory of the volume's keys. The topology names `key.pem`.
    pub fn key(&self, name: &str) -> PathBuf {
        self.outside.path().join(name)
    }

    /// What a command with a token needs to open an encrypted volume, with a space before it.
    pub fn key_flag(&self) -> String {
        if self.has(Feature::Encryption) {
            format!(" --encrypt-rsa-key {}", self.key("key.pem").display())
        } else {
            String::new()
        }
    }

    pub fn primary(&self) -> &'static str {
        if self.is_moved.load(Ordering::SeqCst) { MIRROR } else { PRIMARY }
    }

    pub fn mirror(&self) -> &'static str {
        if self.primary() == PRIMARY { MIRROR } else { PRIMARY }
    }

    pub fn exchange_roles(&self) {
        self.is_moved.fetch_xor(true, Ordering::SeqCst);
    }

    /// A name that nothing else in this run has.
    pub fn fresh(&self, stem: &str) -> String {
        format!("{stem}{}", self.serial.fetch_add(1, Ordering::Relaxed))
    }

    pub fn tell(&self, what: impl Display) {
        self.report.tell(what);
    }

    pub fn find(&self, what: impl Display) {
        self.report.find(what);
    }

    /// Copies the logs of all processes to a place that outlasts the deployment.
    pub fn keep_logs(&self, seed: u64) {
        let kept = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("mixed-{seed}"));
        std::fs::create_dir_all(&kept).unwrap();
        for directory in [self.world.dir().join("logs"), self.world.scratch("logs")] {
            for log in std::fs::read_dir(directory).unwrap().flatten() {
                std::fs::copy(log.path(), kept.join(log.file_name())).unwrap();
            }
        }
        self.tell(format_args!("it is {}, and the logs are in {}", now().0, kept.display()));
    }

    /// Runs a command in the primary's region.
    pub fn attempt(&self, line: &str) -> Output {
        coverage::assert_drawn(line);
        self.tell(format_args!("{}$ farshore {line}", self.primary()));
        let has_token = line.starts_with("token create") || line.contains(" --token ");
        self.world.cli_in(self.primary(), &line.split(' ').chain(has_token.then_some(WITHOUT_PROXIES)).collect::<Vec<_>>())
    }

    /// Starts a command, and presses Ctrl-C after a while.
    pub fn interrupt(&self, line: &str, after: Duration) {
        self.tell(format_args!("{}$ farshore {line}, with Ctrl-C after {after:?}", self.primary()));
        let mut command = self.world.command_in(self.primary(), &Vec::from_iter(line.split(' ')));
        let mut running = process::Running(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        std::thread::sleep(after);
        assert!(process::signal(running.0.id(), libc::SIGINT));
        let status = wait_for("the interrupted command to end", 2 * SOON, || running.0.try_wait().unwrap());
        self.tell(format_args!("it has ended by {status}"));
    }

    /// Runs a command without which the run cannot go on.
    #[track_caller]
    pub fn run(&self, line: &str) -> Output {
        self.attempt(line).done()
    }

    #[track_caller]
    pub fn json(&self, line: &str) -> Value {
        self.run(&format!("{line} --json")).json()
    }

    /// Runs a command whose failure is a finding.
    pub fn expect(&self, line: &str) -> bool {
        let output = self.attempt(line);
        if !output.status.success() {
            self.find(format_args!("`{line}` has failed: {}{}", output.text(), output.stderr));
        }
        output.status.success()
    }

    /// A new mount, which has cached nothing and copies nothing.
    pub fn inspect(&self) -> Mount {
        let (name, flags) = (self.fresh("inspector"), &["--no-bgjob", "--cache-size", "0"]);
        self.world.mount(MountSpec { name: &name, region: Some(self.primary()), flags, within: Some(MOUNTED_MAX) })
    }

    /// The nodes of a region that run, with their processes.
    pub fn nodes(&self, region: &str) -> Vec<(String, u32)> {
        let prefix = if region == PRIMARY { "use-" } else { "euw-" };
        self.world.pids().into_iter().filter(|(name, _)| name.starts_with(prefix)).collect()
    }

    /// The node that leads the first volume in the primary's region.
    pub fn leader(&self) -> String {
        wait_for("the primary to have a leader", SOON, || {
            self.nodes(self.primary()).into_iter().map(|(name, _)| name).find(|name| self.world.leads(name))
        })
    }

    /// Starts what is missing in both regions. A region's `up` may wait for the other.
    pub fn start_all(&self) {
        if self.has(Feature::Close) {
            return drop(self.world.up());
        }
        self.world.launch_region(self.mirror());
        [self.primary(), self.mirror()].into_iter().for_each(|region| self.world.start_region(region));
    }

    /// Whether the mirror gets all that the primary has now, with its data.
    pub fn becomes_recoverable(&self, within: Duration) -> bool {
        let goal = self.world.standing(self.primary()).applied;
        becomes_true(within, || self.world.standing(self.mirror()).recoverable >= Some(goal))
    }

    pub fn wait_recoverable(&self) {
        assert!(self.becomes_recoverable(2 * SOON), "`recoverable` does not move: {}", self.attempt("lag demo").text());
    }
}

/// Waits for a condition whose failure is a finding, and need not end the run.
pub fn becomes_true(within: Duration, condition: impl Fn() -> bool) -> bool {
    let end = Instant::now() + within;
    while !condition() {
        if Instant::now() > end {
            return false;
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    true
}
