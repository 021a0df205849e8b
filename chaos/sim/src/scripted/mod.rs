//! A volume in two or three regions with up to three zones, each group on real nodes, through faults and handovers.
//!
//! A [`Script`] names the layout, who works in it, and the steps. The seed draws all times and choices, and for `drawn` the script too.
//! An oracle replays every history of every zone from the nodes' disks, and judges each cut by what the programs have sent and heard (laws 42
//! to 44). The history of the mounts must pass [`farshore_history::mounts`]. At the end all faults are healed: everybody must work again, the
//! manifests must be exact, and all logs must come to rest.

mod checks;
mod drawn;
pub(crate) mod script;
mod troubles;
pub(crate) mod truth;
pub(crate) mod world;

pub use script::Script;

use crate::common::Common;
use crate::dice::Dice;
use crate::net::{Group, Net};
use crate::oracle::or_unreadable;
use crate::trace::{Trace, now_us};
use crate::witness::SimWitness;
use crate::world::{Failure, found, look, simulate};
use crate::zones::{land, programs, tenants};
use crate::{nodes, worker};
use farshore_history::mounts::Checked;
use farshore_meta::kv::Store;
use farshore_types::Locked;
use farshore_wire::admin::AdminCall;
use farshore_wire::handover::HandoverCall;
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use script::Step;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use world::{World, ZONES};

/// Longer than any world lives.
const FULL_SYNC_EVERY_US: u64 = 3_600_000_000;
/// The longest wait for something that must happen, in microseconds.
const LIVENESS_US: u64 = 40_000_000;
/// How often the oracle reads the disks. No cluster commits an entry, records its loss and rewinds it in less time.
const READING: Duration = Duration::from_millis(10);
/// For so many milliseconds, an idle volume must commit nothing.
const IDLE_MS: u64 = 1200;

/// The results of a world that has passed.
pub struct Report {
    pub trace: Vec<String>,
    /// The kinds of events that have occurred.
    pub events: BTreeSet<&'static str>,
    /// The size of the mounts' history.
    pub checked: Checked,
}

/// Runs a script with a seed.
pub fn run(seed: u64, script: &Script) -> Result<Report, Box<Failure>> {
    let trace = Arc::new(Trace::default());
    let (lived, _) = simulate(seed, false, &trace, live(seed, script, trace.clone()));
    lived.map_err(|what| Box::new(Failure { seed, name: script.name, suite: "scripted", what, trace: trace.lines() }))
}

async fn live(seed: u64, script: &Script, trace: Arc<Trace>) -> Result<Report, String> {
    let world = begin(seed, script, trace.clone()).await?;
    for (program, region) in &script.programs {
        drop(SimRuntime::spawn(programs::run(world.clone(), *program, *region)));
    }
    script.mounts.iter().for_each(|client| world.mount(*client));
    let ending = [Step::Heal, Step::Failback, Step::AddZones(script.last_zones)];
    for step in [Step::Wait(1500)].iter().chain(&script.steps).chain(&ending) {
        let taken = world.take(*step).await;
        // The history comes first, since it says more than a step that has not ended.
        world.check_mounts().and(taken)?;
    }
    let finished = finish(&world).await;
    let checked = world.check_mounts()?;
    finished?;
    world.common.end();
    let events = std::mem::take(&mut world.record().events);
    Ok(Report { trace: trace.lines(), events, checked })
}

/// Starts the nodes and the oracle, and makes the volume with its zones and trees.
async fn begin(seed: u64, script: &Script, trace: Arc<Trace>) -> Result<Arc<World>, String> {
    let names = script.groups().flat_map(|group| {
        let count = if script.replicated.contains(&group.cluster) { nodes::NODES } else { 1 };
        nodes::names_of(&[group.cluster], count)
            .into_iter()
            .map(move |(name, cluster)| (format!("{name}/{}", group.zone), cluster))
    });
    let net = Net::new(Arc::new(Dice::new(seed)), trace, names.collect());
    net.lines.pipeline();
    let common = Common::new(net, false);
    common.rests.store(script.rests, Ordering::Relaxed);
    if let Some(at) = script.witness {
        common.witness.get_or_init(|| SimWitness::new(at));
    }
    let world = World::new(common.clone(), script.clone());
    drop(SimRuntime::spawn(read_disks(world.clone())));
    found(&common, FULL_SYNC_EVERY_US).await?;
    for group in script.groups() {
        if group.zone.is_first() {
            drop(SimRuntime::spawn(checks::watch(world.clone(), group.cluster)));
        } else {
            nodes::ask(&common, group, AdminCall::Initialize { members: nodes::founders(&common.net, group) }).await?;
        }
        drop(SimRuntime::spawn(work(world.clone(), group)));
    }
    for step in [Step::Converge, Step::AddZones(script.zones), Step::Revoke, Step::Converge] {
        world.take(step).await?;
    }
    if let Some(zone) = script.site {
        let site = tenants::Site::make(&world, zone).await.ok_or("liveness: the tenants' site cannot be made")?;
        world.say(format!("{:?}", world.site.get_or_init(|| site)));
        world.take(Step::Converge).await?;
    }
    if script.has_land {
        let land = land::Land::make(&world).await.ok_or("liveness: the land cannot be made")?;
        world.say(format!("{:?}", world.land.get_or_init(|| land)));
        world.take(Step::Converge).await?;
    }
    Ok(world)
}

/// Runs a group's worker whenever the world has workers.
async fn work(world: Arc<World>, group: Group) {
    let mut has_workers = world.has_workers.subscribe();
    while has_workers.wait_for(|has| *has).await.is_ok() {
        tokio::select! {
        biased;
        _ = async { has_workers.wait_for(|has| !*has).await.is_ok() } => {}
        () = worker::run(world.common.clone(), group, format!("worker-{group:?}")) => return,
        }
    }
}

async fn read_disks(world: Arc<World>) {
    while !world.common.is_over() {
        drop(world.truth());
        SimRuntime::sleep(READING).await;
    }
}

/// Repeats `attempt` until it succeeds.
pub(crate) async fn until(world: &World, what: &str, attempt: impl AsyncFn() -> Result<(), String>) -> Result<(), String> {
    within(world, LIVENESS_US, what, attempt).await
}

async fn within(world: &World, us: u64, what: &str, attempt: impl AsyncFn() -> Result<(), String>) -> Result<(), String> {
    let end_us = now_us() + us;
    while let Err(why) = attempt().await {
        look(&world.common)?;
        if now_us() > end_us {
            world.trace_nodes();
            return Err(format!("liveness: waited in vain until {what}: {why}"));
        }
        world.dawdle(150, 250).await;
    }
    look(&world.common)
}

async fn finish(world: &Arc<World>) -> Result<(), String> {
    let (common, script, healed_us) = (&world.common, &world.script, now_us());
    world.record().secret.clear();
    world.scripted.locked().clear();
    let all_work = async || {
        // An automatic failover that was under way may fence a reader's cluster.
        world.fail_back().await?;
        let stuck = script.programs.iter().find(|it| world.record().rounds_us.get(it).is_none_or(|at_us| *at_us < healed_us));
        stuck.map_or(Ok(()), |stuck| Err(format!("{stuck:?}")))
    };
    until(world, "all programs work again", all_work).await?;
    world.finish_mounts(healed_us).await?;
    common.stop_writing();
    until(world, "all programs have ended", async || common.is_quiet().then_some(()).ok_or_else(String::new)).await?;
    common.buckets.lock().values_mut().for_each(|bucket| bucket.withheld.clear());
    // An order that was under way may have fenced another cluster by now.
    world.take(Step::Failback).await?;
    world.take(Step::Converge).await?;
    for &zone in &ZONES[..script.last_zones.into()] {
        checks::check_losses(world, zone).await?;
    }
    let epoch = world.rank().epoch;
    nodes::ask(common, epoch.cluster, AdminCall::Handover { step: HandoverCall::Dismiss { epoch } }).await?;
    // A silent session that is in nobody's way would stay for long.
    let sessions = world.truth().winner(ZONES[0]).branch.model.store.read().and_then(|kv| farshore_meta::session_ids(&*kv));
    for session in or_unreadable(sessions)? {
        nodes::ask(common, epoch.cluster, AdminCall::SessionEvict { session }).await?;
    }
    if let Some(land) = world.land.get() {
        land.clear(world).await?;
    }
    sync_incomplete_ledgers(world).await?;
    if script.site.is_some() {
        until(world, "the volume is tidy", async || checks::check_tidy(world)).await?;
        tenants::check_room(world).await?;
    }
    let is_idle = async || {
        checks::check_tidy(world)?;
        let ends = || ZONES.map(|zone| world.truth().winner(zone).index);
        let before = ends();
        world.dawdle(IDLE_MS, IDLE_MS).await;
        if ends() == before { checks::check_converged(world).await } else { Err(format!("the logs grow beyond {before:?}")) }
    };
    until(world, "the volume is tidy and idle", is_idle).await
}

/// A group that has had to doubt its history forgets its dropped blocks. One that has taken a snapshot never hears of those that came and went
/// in the skipped entries. Both leave them to the next full sync, and no world lives until that is due.
async fn sync_incomplete_ledgers(world: &Arc<World>) -> Result<(), String> {
    for group in world.script.groups() {
        let Some(life) = world.leader(group) else { continue };
        let has_skipped = or_unreadable(life.node.state.read(farshore_meta::lowest_reachable))?.0 > 0;
        if has_skipped || or_unreadable(life.node.state.read(farshore_syncer::history))?.unverified {
            world.take(Step::Converge).await?;
            nodes::ask(&world.common, group, AdminCall::FullSyncStart { dry_run: false, region: None }).await?;
        }
    }
    Ok(())
}
