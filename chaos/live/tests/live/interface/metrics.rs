//! The series on the pages `/metrics`, as entries such as `console farshore_sessions gauge` and `console farshore_sessions{region}`.
//!
//! Some series exist only after a fault. Those of nodes and clients are in a second list, of the names that these processes describe.

use crate::console::{address, scrape};
use farshore_live::interface::{self, Difference, Entries};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Daemon, Mount, World, wait_for};
use farshore_types::Locked;
use farshore_wire::admin::AdminCall;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use std::fs;
use std::process::Stdio;
use std::sync::Mutex;
use std::time::Instant;

/// Labels whose values queries select, and which have the same values in every run: the process, the series and the label.
const SELECTED: [(&str, &str, &str); 7] = [
    ("node", "farshore_component_heartbeat_timestamp_seconds", "component"),
    ("console", "farshore_replication_lag_seconds", "kind"),
    ("console", "farshore_replication_rpo_target_seconds", "kind"),
    ("console", "farshore_fullsync_findings_blocks", "kind"),
    ("console", "farshore_client_troubled_uploads", "state"),
    ("console", "farshore_workers", "state"),
    ("mount", "farshore_link_bytes_total", "purpose"),
];

/// The series that exists only while requests to a bucket fail.
const FAILED_REQUESTS: &str = "farshore_bucket_failed_requests";

/// The pages of a deployment, and the series that they have shown so far.
pub struct Pages<'a> {
    world: &'a World,
    addresses: Vec<(&'static str, String)>,
    found: Entries,
}

impl Pages<'_> {
    pub fn of(world: &World, mounts: [String; 2]) -> Pages<'_> {
        let nodes = ["\"use-a\"", "\"euw-a\""].map(|name| ("node", address(world, name, "metrics")));
        let console = ("console", address(world, "[console]", "listen"));
        let addresses = nodes.into_iter().chain(mounts.map(|mount| ("mount", mount))).chain([console]).collect();
        Pages { world, addresses, found: Entries::new() }
    }

    /// Lets a worker copy what is owed, and reads its page before it ends.
    pub fn copy_by_a_worker(&mut self) {
        let listen = format!("127.0.0.1:{}", self.world.free_port());
        let mut worker = self.world.command(&["worker", "demo", "--metrics", &listen]).stderr(Stdio::null()).spawn().unwrap();
        let copied = self.world.operate(PRIMARY, "wait demo --region eu-west --data --timeout 1m");
        let page = copied.status.success().then(|| scrape(&listen));
        worker.kill().and_then(|()| worker.wait()).unwrap();
        self.found.extend(series("worker", &page.expect(&copied.stderr)));
    }

    /// Waits until each listed series was shown. Copies to the mirror are paused, and no client copies.
    pub fn check(mut self, writer: &Mount, reader: &Mount) {
        fs::write(writer.join("owed"), [2; 100_000]).unwrap();
        wait_for("a read from the other bucket", SOON, || {
            fs::read(reader.join("owed")).ok().filter(|bytes| bytes.len() == 100_000)
        });
        self.world.operate(PRIMARY, "quota set demo --path / --capacity 1TiB --inodes 1000000").done();
        let _lost = crate::journals::lose_client(self.world, "lost");
        let mut member = self.world.command(&["cache", "demo", "--cache-group", "g", "--cache-dir"]);
        let _member = Daemon::start(self.world, member.arg(self.world.scratch("member")), "member", "is cached here");
        let listed = interface::listed("metrics.txt");
        self.gather(&listed.iter().filter(|entry| !entry.contains(FAILED_REQUESTS)).cloned().collect());
        // This comes last, because other series are left out while a bucket is away.
        self.world.kill_bucket(MIRROR);
        fs::read(reader.join("copied")).unwrap();
        self.gather(&listed);
        // A busy machine may cause a trouble that has a series of its own.
        let Difference { gone, new, .. } = Difference::between(&listed, &self.found);
        Difference { gone, new: Entries::new(), perhaps_new: new }.conclude("metrics.txt");
    }

    /// Reads the pages until they have shown these series, or for [`SOON`].
    fn gather(&mut self, wanted: &Entries) {
        let began = Instant::now();
        wait_for("each listed series", 2 * SOON, || {
            // One series exists only during a full sync, and any client that takes tasks can finish that.
            self.world.call(PRIMARY, AdminCall::FullSyncStart { dry_run: false, region: None }).unwrap();
            self.found.extend(self.addresses.iter().flat_map(|(process, address)| series(process, &scrape(address))));
            (wanted.is_subset(&self.found) || began.elapsed() > SOON).then_some(())
        });
    }
}

pub fn series(process: &str, page: &str) -> Entries {
    let (mut found, mut family) = (Entries::new(), "");
    for line in page.lines() {
        if let Some(declared) = line.strip_prefix("# TYPE ") {
            family = declared.split(' ').next().unwrap();
            found.insert(format!("{process} {declared}"));
        }
        let Some((_, labels)) = line.split_once('{').filter(|_| !line.starts_with('#')) else { continue };
        for (label, value) in labels.split("\",").filter_map(|pair| pair.split_once("=\"")) {
            found.insert(format!("{process} {family}{{{label}}}"));
            if SELECTED.contains(&(process, family, label)) {
                found.insert(format!("{process} {family}{{{label}=\"{}\"}}", value.split('"').next().unwrap()));
            }
        }
    }
    found
}

/// Takes the place of a process's recorder, and keeps the names and types that are described to it.
#[derive(Default)]
struct Described(Mutex<Entries>);

impl Recorder for Described {
    fn describe_counter(&self, name: KeyName, _: Option<Unit>, _: SharedString) {
        self.0.locked().insert(format!("{} counter", name.as_str()));
    }

    fn describe_gauge(&self, name: KeyName, _: Option<Unit>, _: SharedString) {
        self.0.locked().insert(format!("{} gauge", name.as_str()));
    }

    fn describe_histogram(&self, name: KeyName, _: Option<Unit>, _: SharedString) {
        self.0.locked().insert(format!("{} histogram", name.as_str()));
    }

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        Counter::noop()
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

#[test]
fn nodes_and_clients_describe_the_listed_metrics() {
    let described = Described::default();
    metrics::with_local_recorder(&described, || {
        farshore_primary::telemetry::describe_metrics();
        farshore_client::describe_metrics();
        farshore_server::describe_metrics();
    });
    interface::check("metrics-described.txt", &described.0.locked());
}
