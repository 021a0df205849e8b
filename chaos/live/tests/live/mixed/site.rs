//! The deployment of a run as its operator sees it, and the findings so far.

use super::coverage;
use super::features::{self, Feature, Features};
use crate::disaster::WITHOUT_PROXIES;
use crate::encryption::make_key;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{LineSpec, Mount, MountSpec, Output, World};
use farshore_types::Locked;
use serde_json::Value;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// No run takes so long.
pub const MOUNTED_MAX: Duration = Duration::from_secs(3600);
const LINE: LineSpec = LineSpec { bytes_per_second: Some(20 << 20), delay: Duration::from_millis(15) };

pub struct Site {
    pub world: World,
    pub features: Features,
    keys: tempfile::TempDir,
    /// Whether the first mirror's region is the primary now.
    is_moved: AtomicBool,
    serial: AtomicU64,
    began: Instant,
    pub findings: Mutex<Vec<String>>,
}

impl Site {
    pub fn start(features: Features) -> Site {
        let keys = tempfile::tempdir().unwrap();
        let key = keys.path().join("key.pem");
        make_key(&key, &[]);
        let world =
            World::start_faulty(|| features::topology(&features, &key), features.contains(&Feature::Distant).then_some(LINE));
        if !features.contains(&Feature::DeclaredWorkers) {
            [PRIMARY, MIRROR].into_iter().for_each(|region| world.worker(region));
        }
        let (is_moved, serial, findings) = Default::default();
        Site { world, features, keys, is_moved, serial, began: Instant::now(), findings }
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// A file in the directory of the volume's keys. The topology names `key.pem`.
    pub fn key(&self, name: &str) -> PathBuf {
        self.keys.path().join(name)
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
        eprintln!("{:6.1} s  {what}", self.began.elapsed().as_secs_f64());
    }

    /// Records that the product has broken a promise. The run goes on.
    pub fn find(&self, what: impl Display) {
        self.tell(format_args!("FINDING: {what}"));
        self.findings.locked().push(what.to_string());
    }

    /// Runs a command in the primary's region.
    pub fn attempt(&self, line: &str) -> Output {
        coverage::assert_drawn(line);
        self.tell(format_args!("{}$ farshore {line}", self.primary()));
        let has_token = line.starts_with("token create") || line.contains(" --token ");
        self.world.cli_in(self.primary(), &line.split(' ').chain(has_token.then_some(WITHOUT_PROXIES)).collect::<Vec<_>>())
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
        let (goal, end) = (self.world.standing(self.primary()).applied, Instant::now() + within);
        while self.world.standing(self.mirror()).recoverable < Some(goal) {
            if Instant::now() > end {
                return false;
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        true
    }

    pub fn wait_recoverable(&self) {
        assert!(self.becomes_recoverable(2 * SOON), "`recoverable` does not move: {}", self.attempt("lag demo").text());
    }
}
