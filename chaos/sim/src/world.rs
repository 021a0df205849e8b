//! Runs a world from one seed: two clusters of three real nodes each, writers, callers, workers and buckets. Faults are
//! injected first. Then all faults end, and the world must converge within a bound.

use crate::caller::Caller;
use crate::common::{Common, NEWEST_VERSION, VOLUME};
use crate::dice::Dice;
use crate::faults::Faults;
use crate::model::BLOCK_SIZE;
use crate::net::Net;
use crate::nodes::{self, EU, US};
use crate::scenario::Scenario;
use crate::standby::Standby;
use crate::trace::Trace;
use crate::writer::Writer;
use crate::{flips, hot_page, invariants, panics, resting, worker};
use farshore_history::Checked;
use farshore_meta::kv::Store;
use farshore_types::{ClusterId, Compression, GroupId, Incarnation, RegionId, RegionRecord, Uuid, VolumeRecord};
use farshore_wire::admin::AdminCall;
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The duration of one step in virtual microseconds.
const STEP_US: (u64, u64) = (50_000, 350_000);
/// The most checks until a healed world has converged, and the pause between two of them. Together they take 6 virtual minutes.
const CONVERGE_LOOKS: u64 = 720;
const CONVERGE_PAUSE: Duration = Duration::from_millis(500);
/// The number of checks after which a volume must have been raised to a version that all of its nodes know.
const RAISED_LOOKS: u64 = 60;
/// The number of workers in a region.
const WORKERS: u64 = 2;
/// The number of trace lines in the message of a failure.
const LAST_LINES: usize = 40;

/// The results of a world in which all invariants held.
#[derive(Debug)]
pub struct Report {
    pub trace: Vec<String>,
    /// The runtime's trace of polls, wakes and timers, if it was requested.
    pub schedule: Vec<String>,
    /// The last index of the history.
    pub entries: u64,
    /// The size of the callers' history that was checked.
    pub checked: Checked,
}

/// A world that has broken a rule.
#[derive(Debug)]
pub struct Failure {
    pub seed: u64,
    /// The name of the scenario or of the script.
    pub name: &'static str,
    /// The module whose test `replay` repeats the world.
    pub suite: &'static str,
    pub what: String,
    pub trace: Vec<String>,
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Failure { seed, name, suite, what, trace } = self;
        trace[trace.len().saturating_sub(LAST_LINES)..].iter().try_for_each(|line| writeln!(f, "{line}"))?;
        writeln!(f, "seed {seed} of `{name}`: {what}")?;
        let script = if name == suite { String::new() } else { format!("FARSHORE_SCRIPT={name} ") };
        write!(f, "replay: {script}FARSHORE_SEED={seed} cargo test -p farshore-sim --test sim -- --nocapture {suite}::replay")
    }
}

/// Runs the world of a seed.
pub fn run(seed: u64, scenario: &Scenario) -> Result<Report, Box<Failure>> {
    run_recorded(seed, scenario, false)
}

/// Runs the world of a seed. With `record`, the report includes the runtime's trace.
pub fn run_recorded(seed: u64, scenario: &Scenario, record: bool) -> Result<Report, Box<Failure>> {
    let trace = Arc::new(Trace::default());
    let (what, schedule) = simulate(seed, record, &trace, live(seed, scenario, trace.clone()));
    match what {
        Ok((entries, checked)) => Ok(Report { trace: trace.lines(), schedule, entries, checked }),
        Err(what) => Err(Box::new(Failure { seed, name: scenario.name, suite: scenario.name, what, trace: trace.lines() })),
    }
}

/// Runs a world on a new runtime. Returns its result or its first violation, and with `record` the runtime's trace.
pub(crate) fn simulate<T: Send>(
    seed: u64,
    record: bool,
    trace: &Trace,
    world: impl Future<Output = Result<T, String>>,
) -> (Result<T, String>, Vec<String>) {
    panics::watch();
    let mut runtime = SimRuntime::with_seed(seed);
    runtime.record_trace(record);
    let world = std::panic::AssertUnwindSafe(|| runtime.block_on(world));
    // A panic here comes from the runtime: a deadlock, or a task that never lets virtual time advance.
    let lived = std::panic::catch_unwind(world).unwrap_or_else(|_| Err(panics::take().join("; ")));
    let schedule = runtime.take_trace();
    drop(runtime);
    panics::unwatch();
    (trace.verdict().map_or(lived, Err), schedule)
}

fn volume(clusters: &[ClusterId]) -> VolumeRecord {
    let region = |&cluster: &ClusterId| RegionRecord {
        incarnation: Incarnation(1),
        ..RegionRecord::first(RegionId(cluster.0), nodes::region_of(cluster), Some(cluster), Uuid([cluster.0; 16]))
    };
    VolumeRecord {
        name: VOLUME.to_owned(),
        uuid: Uuid([7; 16]),
        group: GroupId(7),
        block_size: BLOCK_SIZE,
        compression: Compression::None,
        encrypted: false,
        trash_days: 0,
        revision: 0,
        regions: clusters.iter().map(region).collect(),
    }
}

/// Starts all nodes, and formats the volume with [`US`] as its primary and the other clusters as its mirrors.
pub(crate) async fn found(common: &Arc<Common>, full_sync_every_us: u64) -> Result<(), String> {
    let clusters = common.net.clusters();
    for at in 0..common.net.count() {
        nodes::start(common, at, full_sync_every_us).await?;
    }
    for &cluster in &clusters {
        nodes::ask(common, cluster, AdminCall::Initialize { members: nodes::founders(&common.net, cluster) }).await?;
    }
    nodes::ask(common, US, AdminCall::Format { volume: volume(&clusters) }).await?;
    for &mirror in clusters.iter().filter(|cluster| **cluster != US) {
        nodes::ask(common, mirror, AdminCall::Follow { volume: volume(&clusters) }).await?;
        nodes::ask(common, US, AdminCall::RosterAdd { cluster: mirror.0 }).await?;
    }
    Ok(())
}

async fn live(seed: u64, scenario: &Scenario, trace: Arc<Trace>) -> Result<(u64, Checked), String> {
    let dice = Arc::new(Dice::new(seed));
    let net = Net::new(dice.clone(), trace, nodes::names_of(&[US, EU], nodes::NODES + u64::from(scenario.standby)));
    if dice.is_drawn(scenario.long_links) {
        net.lengthen_link();
    }
    let common = Common::new(net, scenario.judged);
    let older = scenario.older.then(|| dice.below(common.net.count() as u64) as usize);
    common.set_older(older);
    common.rests.store(scenario.rests, Ordering::Relaxed);
    found(&common, scenario.full_sync_every_us).await?;
    let mut standby = if scenario.standby { Some(Standby::join(&common, scenario).await?) } else { None };
    let mut faults = Faults::new(common.clone(), scenario.clone());
    if scenario.rests {
        resting::idle(&common, &mut faults, scenario).await?;
    }
    start_workers(&common);
    let has_hot_page = dice.is_drawn(scenario.hot_pages);
    if has_hot_page {
        hot_page::begin(&common, scenario).await?;
    }
    start_clients(&common, scenario);
    common.set_faulty(scenario.failing_copies);
    common.net.set_loss(scenario.loss);
    common.net.set_flips(scenario.flips);
    common.net.set_line_rate(scenario.line_rate);
    for number in 0..scenario.steps {
        if let Some(standby) = &mut standby {
            standby.step(number).await?;
        }
        step(&common, &mut faults).await?;
    }
    faults.heal().await?;
    common.set_faulty(false);
    if let Some(standby) = &mut standby {
        standby.finish().await?;
    }
    if has_hot_page {
        hot_page::end(&common, scenario).await?;
    }
    if let Some(at) = older {
        upgrade(&common, at, scenario).await?;
    }
    converge(&common, scenario).await?;
    common.end();
    let entries = common.oracle.model().last().0;
    common.trace.say(format!("converged at {entries}"));
    let checked = farshore_history::check(common.record().operations()).map_err(|failure| format!("history: {failure}"))?;
    common.trace.say(format!("{checked:?}"));
    Ok((entries, checked))
}

/// Draws faults, lets some time pass, and checks all invariants.
pub(crate) async fn step(common: &Common, faults: &mut Faults) -> Result<(), String> {
    faults.step().await?;
    SimRuntime::sleep(Duration::from_micros(common.dice.between(STEP_US.0, STEP_US.1))).await;
    look(common)
}

/// Checks all invariants. A violation ends the world.
pub(crate) fn look(common: &Common) -> Result<(), String> {
    common.oracle.look(common.reports.take_answers());
    if let Some(panicked) = panics::take().into_iter().next() {
        return Err(format!("a task panicked: {panicked}"));
    }
    common.trace.verdict().map_or(Ok(()), Err)
}

fn start_workers(common: &Arc<Common>) {
    for region in [US, EU] {
        for number in 1..=WORKERS {
            drop(SimRuntime::spawn(worker::run(common.clone(), region.into(), format!("worker-{region}-{number}"))));
        }
    }
}

fn start_clients(common: &Arc<Common>, scenario: &Scenario) {
    for number in 1..=scenario.writers {
        // The last writer writes as `--flip` does: from the other region, and first to that region's bucket.
        let flip = number > 1 && number == scenario.writers;
        let region = if flip { EU } else { US };
        let (common, name) = (common.clone(), format!("writer-{number}"));
        let Scenario { pace_us, sleeps, .. } = *scenario;
        let writer = Writer { common, name, region, bucket: region, primary: US, pace_us, sleeps, is_hot: false };
        drop(SimRuntime::spawn(writer.run()));
    }
    for number in 1..=scenario.callers {
        // One caller of three sends only queries, so that changes without a quorum do not delay it.
        let asks_only = number % 3 == 0;
        let (common, number) = (common.clone(), number as u32);
        let caller = Caller { common, number, asks_only, region: US, pace_us: scenario.caller_pace_us };
        drop(SimRuntime::spawn(caller.run()));
    }
}

/// A node that has no vote although all faults have ended (law 24).
fn voteless(common: &Common) -> Option<String> {
    let storages = common.oracle.storages();
    storages.iter().find(|storage| !storage.disk.is_whole()).map(|storage| format!("{} has no vote", storage.name))
}

fn version(common: &Common) -> Result<u32, String> {
    let model = common.oracle.model();
    let kv = model.store.read().map_err(|error| error.to_string())?;
    Ok(farshore_meta::header(&*kv).map_err(|error| error.to_string())?.version)
}

/// Law 4: while one node is older, no operator can raise the volume to a version that it does not know. After its upgrade one can.
async fn upgrade(common: &Arc<Common>, at: usize, scenario: &Scenario) -> Result<(), String> {
    let raise = || nodes::ask(common, US, AdminCall::Upgrade { to: NEWEST_VERSION });
    // All faults have ended, so the nodes have had time to announce their versions.
    for _ in 0..RAISED_LOOKS {
        SimRuntime::sleep(CONVERGE_PAUSE).await;
        raise().await?;
        look(common)?;
    }
    if version(common)? >= NEWEST_VERSION {
        return Err(format!("law 4: the version was raised, and {} does not know it", common.net.name(at)));
    }
    nodes::kill(common, at, nodes::Loss::Unflushed)?;
    common.set_older(None);
    nodes::start(common, at, scenario.full_sync_every_us).await?;
    common.trace.say(format!("{} is upgraded", common.net.name(at)));
    for _ in 0..CONVERGE_LOOKS {
        SimRuntime::sleep(CONVERGE_PAUSE).await;
        raise().await?;
        look(common)?;
        if version(common)? == NEWEST_VERSION {
            common.trace.say("the version is raised");
            return Ok(());
        }
    }
    Err("law 4: every node knows the newer version, and it is not raised".to_owned())
}

/// Waits until the world has converged: all digests equal, no block owed, recoverable equal to committed. Then compares the
/// directories.
async fn converge(common: &Arc<Common>, scenario: &Scenario) -> Result<(), String> {
    common.stop_writing();
    let mut why = None;
    for _ in 0..CONVERGE_LOOKS {
        SimRuntime::sleep(CONVERGE_PAUSE).await;
        flips::watch(common, scenario.full_sync_every_us).await?;
        look(common)?;
        why = common.oracle.why_not_converged().or_else(|| voteless(common)).or_else(|| flips::damaged_node(common));
        if why.is_none() && common.is_quiet() {
            // A blind oracle has no history to compare with.
            if !scenario.judged {
                return Ok(());
            }
            let model = common.oracle.model();
            let kv = model.store.read().map_err(|error| error.to_string())?;
            let directories = common.reports.directories();
            return directories.iter().try_for_each(|directory| {
                invariants::directories::check(&*kv, directory).map_err(|what| format!("directories: {what}"))
            });
        }
    }
    Err(format!(
        "liveness: the world does not converge: {}",
        why.unwrap_or_else(|| "writers or callers have not ended".to_owned())
    ))
}
