//! Mounts in three regions, against the real nodes of three clusters with their marks and promises.
//!
//! Each mount runs the client's real state machines. Its programs write and read files, and record a history that must pass
//! [`farshore_history::mounts`]. A [`Script`] names the mounts and the faults, and the seed draws all times and choices. At its end all
//! faults are healed, and every mount must work again.
//!
//! These worlds have no oracle that reads the nodes' disks. They judge only what programs see, and what the buckets delete.

mod journal;
mod mount;
mod reader;
mod scenes;
mod script;
mod session;
mod troubles;
mod world;
mod writer;

pub use scenes::Scene;
pub use script::{Client, Role, Script, Step};

use crate::bucket::Buckets;
use crate::common::Common;
use crate::dice::Dice;
use crate::net::Net;
use crate::nodes::{AP, EU, US};
use crate::oracle::Oracle;
use crate::trace::{Trace, now_us};
use crate::world::{LAST_LINES, found, look, simulate};
use crate::{nodes, worker};
use farshore_client::internal::streams::Consistency;
use farshore_history::mounts::Checked;
use farshore_types::ClusterId;
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use troubles::Troubles;
use world::World;

pub(crate) const CLUSTERS: [ClusterId; 3] = [US, EU, AP];
/// Longer than any world lives.
pub(crate) const FULL_SYNC_EVERY_US: u64 = 3_600_000_000;
/// The most checks of a condition that a healed world must reach, and the pause between two. Together they take 3 virtual minutes.
const LOOKS: u64 = 720;
const LOOK_PAUSE: Duration = Duration::from_millis(250);
/// The time for the mirrors to catch up, before the first mounts begin.
const SETTLING: Duration = Duration::from_secs(2);
/// So many of each writer's last changes are read at the end.
const LAST_CHANGES: usize = 6;

/// The results of a world that has passed.
#[derive(Debug)]
pub struct Report {
    pub trace: Vec<String>,
    pub checked: Checked,
    /// The close-to-open reads that a mirror has answered in less than a round trip to the primary.
    pub promised_reads: u64,
    /// The reads that a mount has answered itself.
    pub local_reads: u64,
}

/// A world that has broken a rule.
#[derive(Debug)]
pub struct Failure {
    pub seed: u64,
    /// The module whose test `replay` repeats the world.
    pub suite: &'static str,
    pub script: &'static str,
    pub what: String,
    pub trace: Vec<String>,
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Failure { seed, suite, script, what, trace } = self;
        trace[trace.len().saturating_sub(LAST_LINES)..].iter().try_for_each(|line| writeln!(f, "{line}"))?;
        writeln!(f, "seed {seed} of `{script}`: {what}")?;
        write!(
            f,
            "replay: FARSHORE_SCRIPT={script} FARSHORE_SEED={seed} cargo test -p farshore-sim --test sim -- --nocapture {suite}::replay"
        )
    }
}

/// Runs a script with a seed.
pub fn run(seed: u64, script: &Script) -> Result<Report, Box<Failure>> {
    let trace = Arc::new(Trace::default());
    match simulate(seed, false, &trace, live(seed, script, trace.clone())).0 {
        Ok((checked, [promised_reads, local_reads])) => Ok(Report { trace: trace.lines(), checked, promised_reads, local_reads }),
        Err(what) => Err(Box::new(Failure { seed, suite: "regions", script: script.name, what, trace: trace.lines() })),
    }
}

async fn live(seed: u64, script: &Script, trace: Arc<Trace>) -> Result<(Checked, [u64; 2]), String> {
    let net = Net::new(Arc::new(Dice::new(seed)), trace.clone(), nodes::names(&CLUSTERS));
    net.lines.pipeline();
    let buckets = Arc::new(Buckets::default());
    let oracle = Oracle::new(US, buckets.clone(), trace, nodes::storages(&net), true);
    let common = Common::new(net, buckets, oracle);
    found(&common, FULL_SYNC_EVERY_US).await?;
    for region in CLUSTERS {
        drop(SimRuntime::spawn(worker::run(common.clone(), region.into(), format!("worker-{}", nodes::region_of(region)))));
    }
    let world = World::new(common.clone(), script.clone());
    SimRuntime::sleep(SETTLING).await;
    script.clients.iter().for_each(|client| world.mount(*client));
    let mut troubles = Troubles::new(world.clone());
    for step in script.steps.iter().copied().chain([Step::Heal]) {
        let taken = troubles.take(step).await;
        // The history comes first, since it says more than a step that has not ended.
        if taken.is_err() || matches!(step, Step::Wait(_)) {
            check(&world)?;
        }
        taken?;
    }
    let finished = finish(&world).await;
    let checked = check(&world)?;
    finished?;
    common.end();
    common.trace.say(format!("{checked:?}"));
    Ok((checked, [&world.promised_reads, &world.local_reads].map(|reads| reads.load(Ordering::Relaxed))))
}

fn check(world: &World) -> Result<Checked, String> {
    world.history().check().map_err(|violation| violation.to_string())
}

async fn wait_until(world: &World, what: &str, is_reached: impl Fn() -> bool) -> Result<(), String> {
    for _ in 0..LOOKS {
        look(&world.common)?;
        if is_reached() {
            return Ok(());
        }
        SimRuntime::sleep(LOOK_PAUSE).await;
    }
    Err(format!("liveness: waited in vain until {what}"))
}

/// Waits until every mount of the healed world has read and written again, and what killed mounts have kept back is committed. Then reads
/// the last changes of all writers, also of those that have ended.
async fn finish(world: &World) -> Result<(), String> {
    let healed_us = now_us();
    for mount in world.mounts() {
        let works = || {
            let history = world.history();
            let own = history.writers.iter().filter(|writer| writer.mount == mount.number);
            let has_written =
                own.flat_map(|writer| &writer.changes).any(|change| change.began > healed_us && change.closed.is_some());
            let has_read = history.reads.iter().any(|read| read.mount == Some(mount.number) && read.began > healed_us);
            match mount.client.role {
                Role::Writer => has_written && has_read,
                Role::WriteBack => has_written,
                Role::Reader | Role::Rereader => has_read,
                Role::Probe => true,
            }
        };
        wait_until(world, &format!("mount-{} works again", mount.number), works).await?;
    }
    wait_until(world, "all old journals are closed", || !world.journals().iter().any(|journal| journal.is_ending())).await?;
    let is_strict = |client: Client| client.consistency == Consistency::CloseToOpen && client.role != Role::WriteBack;
    let mount =
        world.mounts().into_iter().find(|mount| is_strict(mount.client)).ok_or("the script has no close-to-open reader")?;
    let lasts: Vec<usize> = world.history().writers.iter().map(|writer| writer.changes.len()).collect();
    for (writer, last) in lasts.into_iter().enumerate() {
        reader::read_back(world, &mount, writer, last, LAST_CHANGES).await;
    }
    look(&world.common)
}
