//! Carries out the steps of a script.

use super::script::{Client, Role, Step};
use super::world::World;
use super::{FULL_SYNC_EVERY_US, reader, scenes, wait_until};
use crate::nodes::{self, Loss};
use crate::trace::now_us;
use crate::world::look;
use farshore_client::internal::streams::Source;
use farshore_types::{ClusterId, Freeze, Rank};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::handover::{At, Failover, HandoverCall};
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Open files must survive a silence of so many microseconds. That leaves half of a session lease for elections and reconnections.
const SURVIVED_US: u64 = nodes::SESSION_LEASE.as_micros() as u64 / 2;
/// After a longer silence, the microseconds until every client and mirror has connected again.
const RECOVERY_US: u64 = 3_000_000;
/// The most attempts at a step of a handover, the pause between two, and the time limit of an operator's call.
const ATTEMPTS: usize = 150;
const PAUSE: Duration = Duration::from_millis(200);
const CALL_PATIENCE: Duration = Duration::from_secs(2);

/// The faults that are in force.
pub struct Troubles {
    world: Arc<World>,
    killed_nodes: Vec<usize>,
    killed_mounts: Vec<Client>,
    /// Since when a fault may have silenced a mount or a cluster.
    silent_us: Option<u64>,
}

impl Troubles {
    pub fn new(world: Arc<World>) -> Self {
        Troubles { world, killed_nodes: vec![], killed_mounts: vec![], silent_us: None }
    }

    pub async fn take(&mut self, step: Step) -> Result<(), String> {
        let world = self.world.clone();
        let (common, net) = (&world.common, &world.common.net);
        common.trace.say(format!("{step:?}"));
        if step.silences() {
            self.silent_us.get_or_insert(now_us());
        }
        let mounts_in = |region: ClusterId| world.mounts().into_iter().filter(move |mount| mount.client.region == region);
        match step {
            Step::Wait(ms) => self.wait(ms * 1000).await,
            Step::Heal => self.heal().await?,
            Step::KillLeader(cluster) => {
                if let Some(at) = nodes::leader(net, cluster) {
                    nodes::kill(common, at, Loss::Unflushed)?;
                    self.killed_nodes.push(at);
                }
            }
            Step::PauseLeader(cluster) => nodes::leader(net, cluster).into_iter().for_each(|at| net.pause(at, true)),
            Step::DeposeLeader(cluster) => nodes::leader(net, cluster).into_iter().for_each(|at| net.lines.depose(at)),
            Step::TransferLead(cluster) => drop(self.call(cluster, AdminCall::StepDown).await),
            Step::Cut(a, b) => net.set_cut(a, b, true),
            Step::Separate(a, b) => net.lines.separate(a, b),
            Step::Late(cluster, ms) => net.lines.delay(cluster, ms * 1000),
            Step::SlowPeers(cluster, ms) => net.lines.slow_down(cluster, ms * 1000),
            Step::SlowDisks(cluster, ms) => {
                let storages = common.oracle.storages();
                storages.iter().filter(|node| node.cluster == cluster).for_each(|node| node.disk.flush_every(ms * 1000));
            }
            Step::BreakLines => world.mounts().iter().for_each(|mount| mount.break_lines(true)),
            Step::PauseMounts(region) => mounts_in(region).for_each(|mount| mount.pause(true)),
            Step::CutOffReaders => {
                for mount in world.mounts().into_iter().filter(|mount| mount.client.role == Role::Rereader) {
                    mount.session().is_cut_off = true;
                    if world.script.holds {
                        reader::hold_all(&world, &mount);
                    }
                }
            }
            Step::KillMounts(region) => {
                for mount in mounts_in(region).filter(|mount| mount.client.role != Role::Probe) {
                    mount.kill();
                    self.killed_mounts.push(mount.client);
                }
            }
            Step::Mount(client) => world.mount(client),
            Step::Play(scene, region) => scenes::play(&world, scene, region).await?,
            Step::Switchover(to) => self.switch_over(to).await?,
            Step::Failover(to) => self.fail_over(to).await?,
            Step::Failback(cluster) => self.fail_back(cluster).await?,
            Step::AwaitReturn => {
                let is_back = || {
                    let mounts = world.mounts();
                    mounts.iter().all(|mount| mount.client.role == Role::Probe || !mount.session().is_on_detour())
                };
                wait_until(&world, "all mounts read in their regions again", is_back).await?;
            }
        }
        look(common)
    }

    async fn wait(&self, us: u64) {
        if self.silent_us.is_some_and(|since_us| now_us() + us > since_us + SURVIVED_US) {
            self.world.silenced_us.store(u64::MAX, Ordering::Relaxed);
        }
        SimRuntime::sleep(Duration::from_micros(us)).await;
    }

    async fn heal(&mut self) -> Result<(), String> {
        let (world, common) = (&self.world, &self.world.common);
        common.net.heal();
        common.oracle.storages().iter().for_each(|node| node.disk.flush_every(0));
        for mount in world.mounts() {
            mount.pause(false);
            if std::mem::take(&mut mount.session().is_cut_off) {
                // The connections have lost frames.
                [Source::Primary, Source::Region].into_iter().for_each(|source| mount.session().lose(source));
            }
            mount.break_lines(false);
        }
        for at in std::mem::take(&mut self.killed_nodes) {
            nodes::start(common, at, FULL_SYNC_EVERY_US).await?;
        }
        self.killed_mounts.drain(..).for_each(|client| world.mount(client));
        self.silent_us = None;
        world.silenced_us.fetch_min(now_us() + RECOVERY_US, Ordering::Relaxed);
        Ok(())
    }

    /// Sends an operator's call to a cluster's leader once; `None` without a leader or an answer.
    async fn call(&self, cluster: ClusterId, call: AdminCall) -> Option<AdminAnswer> {
        let net = &self.world.common.net;
        let life = net.life(nodes::leader(net, cluster)?)?;
        SimRuntime::timeout(CALL_PATIENCE, life.node.admin(call)).await.ok()
    }

    /// The last epoch that the cluster's leader has applied.
    fn rank(&self, cluster: ClusterId) -> Option<Rank> {
        let net = &self.world.common.net;
        Some(net.life(nodes::leader(net, cluster)?)?.node.state.header().ok()?.lineage.rank())
    }

    /// Repeats a call of a handover until `to` is the primary. `order` gets the epoch that `to` is in.
    async fn promote(&self, to: ClusterId, order: impl Fn(Rank) -> (ClusterId, HandoverCall)) -> Result<(), String> {
        let mut last = None;
        for _ in 0..ATTEMPTS {
            if let Some(rank) = self.rank(to) {
                if rank.epoch.cluster == to {
                    self.world.common.trace.say(format!("{} is the primary", nodes::region_of(to)));
                    return Ok(());
                }
                let (cluster, step) = order(rank);
                last = self.call(cluster, AdminCall::Handover { step }).await;
            }
            SimRuntime::sleep(PAUSE).await;
        }
        Err(format!("liveness: {} does not become the primary: {last:?}", nodes::region_of(to)))
    }

    async fn switch_over(&self, to: ClusterId) -> Result<(), String> {
        let freeze = Freeze { to, allow_behind: true };
        self.promote(to, |rank| (rank.epoch.cluster, HandoverCall::Freeze { epoch: rank.epoch, freeze, dry_run: false })).await
    }

    async fn fail_over(&self, to: ClusterId) -> Result<(), String> {
        self.world.has_failed_over.store(true, Ordering::Relaxed);
        self.promote(to, |above| (to, HandoverCall::ForcePromote(Failover { at: At::Metadata, above }))).await
    }

    async fn fail_back(&self, cluster: ClusterId) -> Result<(), String> {
        let mut last = None;
        for _ in 0..ATTEMPTS {
            last = self.call(cluster, AdminCall::Handover { step: HandoverCall::Rejoin }).await;
            if last == Some(AdminAnswer::Done) {
                return Ok(());
            }
            SimRuntime::sleep(PAUSE).await;
        }
        Err(format!("liveness: {} does not follow the new primary: {last:?}", nodes::region_of(cluster)))
    }
}
