//! A volume with three zones in three clusters, each group on real nodes (laws 42 to 44).
//!
//! A [`Script`] names the programs, the faults and the handovers, and the seed draws all times and choices. An oracle replays every
//! history of every zone from the nodes' disks, and judges each cut by what the programs have sent and heard. At the end all faults are
//! healed: every program must work again, the manifests must be exact, and all logs must come to rest.

mod census;
mod checks;
mod land;
mod programs;
mod script;
mod session;
mod survey;
mod tenants;
mod troubles;
mod truth;
mod world;

pub use script::Script;

use crate::bucket::Buckets;
use crate::common::Common;
use crate::dice::Dice;
use crate::net::{Group, Net};
use crate::nodes::{self, US};
use crate::oracle::{Oracle, or_unreadable};
use crate::regions::{FULL_SYNC_EVERY_US, Failure};
use crate::trace::{Trace, now_us};
use crate::witness::SimWitness;
use crate::worker;
use crate::world::{found, look, simulate};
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
use world::{World, ZONES, groups};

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
}

/// Runs a script with a seed.
pub fn run(seed: u64, script: &Script) -> Result<Report, Box<Failure>> {
    let trace = Arc::new(Trace::default());
    match simulate(seed, false, &trace, live(seed, script, trace.clone())).0 {
        Ok(events) => Ok(Report { trace: trace.lines(), events }),
        Err(what) => Err(Box::new(Failure { seed, suite: "zones", script: script.name, what, trace: trace.lines() })),
    }
}

async fn live(seed: u64, script: &Script, trace: Arc<Trace>) -> Result<BTreeSet<&'static str>, String> {
    let names = groups().flat_map(|group| {
        let count = if script.replicated == Some(group.cluster) { nodes::NODES } else { 1 };
        nodes::names_of(&[group.cluster], count)
            .into_iter()
            .map(move |(name, cluster)| (format!("{name}/{}", group.zone), cluster))
    });
    let net = Net::new(Arc::new(Dice::new(seed)), trace.clone(), names.collect());
    net.lines.pipeline();
    let buckets = Arc::new(Buckets::default());
    let oracle = Oracle::new(US, buckets.clone(), trace, nodes::storages(&net), true);
    let common = Common::new(net, buckets, oracle);
    common.rests.store(script.rests, Ordering::Relaxed);
    if let Some(at) = script.witness {
        common.witness.get_or_init(|| SimWitness::new(at));
    }
    let world = World::new(common.clone());
    drop(SimRuntime::spawn(read_disks(world.clone())));
    found(&common, FULL_SYNC_EVERY_US).await?;
    for group in groups() {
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
    for (program, region) in &script.programs {
        drop(SimRuntime::spawn(programs::run(world.clone(), *program, *region)));
    }
    let ending = [Step::Heal, Step::Failback, Step::AddZones(ZONES.len() as u16)];
    for step in [Step::Wait(1500)].iter().chain(&script.steps).chain(&ending) {
        world.take(*step).await?;
    }
    finish(&world, script).await?;
    common.end();
    Ok(std::mem::take(&mut world.record().events))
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
async fn until(world: &World, what: &str, attempt: impl AsyncFn() -> Result<(), String>) -> Result<(), String> {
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

async fn finish(world: &Arc<World>, script: &Script) -> Result<(), String> {
    let (common, healed_us) = (&world.common, now_us());
    world.record().secret.clear();
    world.scripted.locked().clear();
    let all_work = async || {
        // An automatic failover that was under way may fence a reader's cluster.
        world.fail_back().await?;
        let stuck = script.programs.iter().find(|it| world.record().rounds_us.get(it).is_none_or(|at_us| *at_us < healed_us));
        stuck.map_or(Ok(()), |stuck| Err(format!("{stuck:?}")))
    };
    until(world, "all programs work again", all_work).await?;
    common.stop_writing();
    until(world, "all programs have ended", async || common.is_quiet().then_some(()).ok_or_else(String::new)).await?;
    common.buckets.lock().values_mut().for_each(|bucket| bucket.withheld.clear());
    // An order that was under way may have fenced another cluster by now.
    world.take(Step::Failback).await?;
    world.take(Step::Converge).await?;
    for zone in ZONES {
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
    for group in groups() {
        let Some(life) = world.leader(group) else { continue };
        let has_skipped = or_unreadable(life.node.state.read(farshore_meta::lowest_reachable))?.0 > 0;
        if has_skipped || or_unreadable(life.node.state.read(farshore_syncer::history))?.unverified {
            world.take(Step::Converge).await?;
            nodes::ask(&world.common, group, AdminCall::FullSyncStart { dry_run: false, region: None }).await?;
        }
    }
    Ok(())
}
