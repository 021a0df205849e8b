//! The reconcile loop of a node. Every round reads the state, asks [`plan`] and [`disk`] which commands are due, and runs them. A
//! command that fails is due again in the next round.

mod dates;
mod disk;
mod pace;
mod plan;
mod regions;
mod sight;
#[cfg(test)]
mod tests;

use crate::consensus::raft::ProposeError;
use crate::consensus::raft::{Observer, stored};
use crate::machine::local;
use crate::machine::role::Tenure;
use crate::node::Node;
use crate::replicate::dispatch;
use crate::replicate::{goals, ledgers};
use crate::serve::ingress::{ClientRegistry, not_leader, shut_out};
use crate::telemetry;
use disk::{Disk, LogTask};
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{
    ClusterId, Control, ControlTime, Ino, LocalTime, LogTime, PREVIOUS_VERSION, RegionId, RegionRecord, Role, SessionId,
    SharedBody,
};
use farshore_wire::encode;
use farshore_wire::parts::Part;
use farshore_wire::v1::{self, server_frame::Frame};
use pace::ROUND;
use plan::{Clients, Command, Observed, Reconciler};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A node's state between rounds.
#[derive(Default)]
struct LoopState {
    checkpoint_us: LocalTime,
    /// `None` while the node does not lead.
    lead: Option<LeaderState>,
}

/// A leader's state between rounds.
struct LeaderState {
    tenure: Tenure,
    plan: plan::PlanState,
    /// The plan's state for each region that has only a bucket.
    regions: BTreeMap<RegionId, plan::PlanState>,
    /// The last `Nodes` message that the clients were sent.
    announced: Option<v1::Nodes>,
    /// The version that the connected clients were last checked for.
    version: u32,
    /// How many jumps of this node's clock the log shows, or need not show.
    jumps: u64,
}

impl Clients for ClientRegistry {
    fn last_heard(&self, session: SessionId) -> Option<LocalTime> {
        ClientRegistry::last_heard(self, session)
    }

    fn holders(&self, inos: &[Ino]) -> BTreeMap<Ino, Vec<SessionId>> {
        ClientRegistry::holders(self, inos)
    }

    fn presumed_holders(&self, inos: &[Ino]) -> BTreeMap<Ino, Vec<SessionId>> {
        ClientRegistry::presumed_holders(self, inos)
    }

    fn has_heard(&self, index: farshore_types::LogIndex) -> bool {
        ClientRegistry::has_heard(self, index)
    }
}

/// Starts the loop, and the dispatcher.
pub fn spawn(node: &Arc<Node>) {
    node.host.spawn(run(Arc::downgrade(node)));
    node.host.spawn(dispatch::run(Arc::downgrade(node)));
}

async fn run(node: Weak<Node>) {
    let mut memory = LoopState::default();
    loop {
        let Some(node) = node.upgrade() else { return };
        if node.registry.stop_reason().is_some() {
            return;
        }
        node.begin(Part::Reconciler).await;
        let began = node.host.boot_us();
        let took = match round(&node, &mut memory).await {
            Ok(()) => {
                node.alive(Part::Reconciler);
                Duration::from_micros(node.host.boot_us().saturating_sub(began))
            }
            Err(error) => {
                tracing::debug!(%error, "a reconcile round failed; the next one retries");
                ROUND
            }
        };
        let pause = node.host.pause(memory.lead.as_mut().map_or(ROUND, |lead| lead.plan.pace.pause(took)));
        drop(node);
        pause.await;
    }
}

async fn round(node: &Arc<Node>, memory: &mut LoopState) -> Result<(), ProposeError> {
    node.state.check()?;
    let jumps = node.observations.clock().watch.jumps();
    read_clock(node)?;
    maintain_log(node, memory).await?;
    let now = node.host.boot_us();
    node.peers.poll_members(now, node.host.is_resting()).await;
    if node.peers.is_removed() {
        node.registry.stopped("the cluster has taken this node out");
    }
    if !node.consensus.is_leader() {
        // The next leader hears of the mirrors itself. This node's statuses of them would go stale.
        node.observations.mirrors().clear();
        *node.observations.leads_since() = None;
        if memory.lead.take().is_some() {
            let refusal = not_leader(node.consensus.leader_address().await);
            node.registry.refuse_all(&refusal);
            node.dispatch.reset();
        }
        return Ok(());
    }
    if memory.lead.is_none() {
        node.dispatch.reset();
        node.consensus.confirm_lead().await?;
        telemetry::began_to_lead_in(&node.config.volume);
    }
    node.check_grace()?;
    // Sessions' leases count from the start of the epoch (law 11).
    let tenure = node.state.tenure()?;
    let mut plan = plan::PlanState::new(now);
    if let Some(before) = memory.lead.take_if(|lead| lead.tenure != tenure) {
        node.observations.begin(tenure);
        plan.sight = before.plan.sight.after(before.tenure, tenure, node.state.header()?.lineage.head());
    }
    if memory.lead.is_none() {
        *node.observations.leads_since() = Some((tenure, now));
    }
    let begins = || LeaderState { tenure, plan, regions: BTreeMap::new(), announced: None, version: 0, jumps };
    lead(node, memory.lead.get_or_insert_with(begins), now).await
}

/// Adds a reading to the clock's history. Returns the wall clock's time, and the number of its jumps so far.
fn read_clock(node: &Node) -> Result<(LogTime, u64), ProposeError> {
    let (log, wall_us) = (node.state.header()?.time, node.host.wall_us());
    let mut clock = node.observations.clock();
    clock.read(wall_us, node.host.boot_us(), log);
    Ok((LogTime(wall_us), clock.watch.jumps()))
}

/// A leader's part of the round.
async fn lead(node: &Arc<Node>, lead: &mut LeaderState, now: LocalTime) -> Result<(), ProposeError> {
    finish_change(node, lead, now).await;
    announce_to_clients(node, lead)?;
    let version = node.state.header()?.version;
    if std::mem::replace(&mut lead.version, version) != version {
        shut_out(node)?;
    }
    if matches!(lead.tenure.role, Role::Retired | Role::Fenced) {
        node.registry.refuse_all(&not_leader(None));
    }
    let kept = node.state.read(|kv| node.ledgers.regions(kv))?;
    let Some((own, others)) = kept.split_first() else { return Ok(()) };
    let volume = node.state.read(local::known_volume)?;
    let reports = volume.map(|volume| node.observations.clients.summary(&volume, now).0).unwrap_or_default();
    lead.plan.sight.observe(reports.iter().filter(|report| report.bucket == own.name), now);
    run_reconcilers(node, own, &plan::REGION, &mut lead.plan, now).await?;
    if node.registry.take_rewound() {
        node.dispatch.rewound();
    }
    for region in others {
        let memory = lead.regions.entry(region.id).or_insert_with(|| plan::PlanState::new(now));
        memory.sight.observe(reports.iter().filter(|report| report.bucket == region.name), now);
        run_reconcilers(node, region, &regions::DATA_REGION, memory, now).await?;
    }
    for region in &kept {
        goals::pursue(node, region, &mut lead.plan.given_up).await?;
        node.full_sync.drive(region.id).await?;
        node.dispatch.drive_scrub(region).await?;
    }
    if lead.tenure.role == Role::Primary && node.state.tenure()? == lead.tenure {
        if node.has_halted()? || node.closed(lead.tenure.rank).is_some() {
            // Clients cannot reach a node whose gate is closed, so their leases start again.
            lead.plan.reopen(node.host.boot_us());
            return Ok(());
        }
        // Every program that can run beside this one knows that version, so a lost node or mirror holds nothing up (law 4).
        // A further zone gets its version from its founding entries.
        if version < PREVIOUS_VERSION && node.config.zone().is_first() {
            return propose_control(node, Control::Version(PREVIOUS_VERSION)).await;
        }
        lead.plan.orphan_hint |= node.registry.take_orphan_hint();
        lead.plan.recalled.extend(node.registry.take_recalled());
        // Reads the clock again, because the earlier commands may have waited for a quorum.
        run_reconcilers(node, own, &plan::PRIMARY, &mut lead.plan, node.host.boot_us()).await?;
        let (wall, jumps) = read_clock(node)?;
        for control in node.state.read(|kv| dates::due(kv, &node.observations.clock(), wall, jumps > lead.jumps))? {
            propose_control(node, control).await?;
        }
        lead.jumps = jumps;
    }
    Ok(())
}

/// Runs the reconcilers in order on a region's ledger, and carries out the commands of each before the next.
async fn run_reconcilers(
    node: &Arc<Node>,
    region: &RegionRecord,
    reconcilers: &[Reconciler],
    memory: &mut plan::PlanState,
    now: LocalTime,
) -> Result<(), ProposeError> {
    let mirror_opens = node.observations.mirror_opens().clone();
    let mut observed = Observed {
        now,
        cluster: node.config.cluster,
        session_lease: node.config.session_lease,
        mirrors: node.observations.mirrors().clone(),
        mirror_opens,
        purged: node.consensus.progress().purged.map(|id| stored(id.index)),
        full_sync: None,
        full_sync_every: ControlTime(node.config.full_sync_every_us),
        clients: &*node.registry,
        zones: &node.observations.zones,
    };
    for reconciler in reconcilers {
        let commands = node.state.read(|kv| {
            // Read after the state: an operator may have started a run while earlier commands were carried out.
            observed.full_sync = node.full_sync.active_run(region.id);
            ledgers::read(kv, region.id, |ledger| reconciler(ledger, &observed, memory))
        })?;
        for command in commands.unwrap_or_default() {
            execute(node, region, command).await?;
        }
    }
    Ok(())
}

async fn execute(node: &Arc<Node>, region: &RegionRecord, command: Command) -> Result<(), ProposeError> {
    match command {
        Command::Propose(proposal) => drop(node.consensus.propose(&proposal).await?),
        Command::Ledger(op) => {
            if let Some(lowest) = node.ledgers.propose(region.id, op).await?.lowest_owed {
                node.dispatch.owed_again(region.id, lowest);
            }
        }
        Command::Control(control) => propose_control(node, control).await?,
        Command::Expire { session, heard } => {
            let is_ending = node.state.read(|kv| farshore_meta::is_ending(kv, session))?;
            if !is_ending && node.registry.last_heard(session).is_none_or(|last| last <= heard) {
                tracing::info!(%session, "a session that was silent for longer than a lease expires");
                node.shared_log.link.expire(&node.shared_log, session).await?;
            }
        }
        Command::AllowDeletions(window) => {
            // A copy of this cluster may need what this one has dropped, or has never known (law 19).
            let is_in_doubt = node.ownership().is_in_doubt;
            node.dispatch.allow_deletions(if is_in_doubt { Default::default() } else { window });
        }
        Command::StartFullSync { begin } => node.full_sync.begin_run(region, begin).await?,
        Command::MarkUnlessPeerHas { mirror, entry } => {
            if node.peers.entries(entry, entry).await.is_empty() {
                propose_control(node, Control::RosterNeedsSnapshot { cluster: mirror, needs: true }).await?;
            }
        }
    }
    Ok(())
}

async fn propose_control(node: &Arc<Node>, control: Control) -> Result<(), ProposeError> {
    if let Control::RosterNeedsSnapshot { cluster, needs: true } = &control {
        tracing::warn!(%cluster, "the log no longer has the next entry of a mirror, which must take a snapshot");
    }
    node.shared_log.propose(SharedBody::Control(control)).await?;
    Ok(())
}

/// Finishes a change of the voters if its caller has not done so in time.
async fn finish_change(node: &Node, lead: &mut LeaderState, now: LocalTime) {
    if lead.plan.must_finish_membership_change(node.consensus.is_in_joint_config(), now)
        && let Err(error) = node.consensus.finish_membership_change().await
    {
        tracing::debug!(%error, "a change of the members is not finished yet");
    }
}

/// Sends new addresses, a new version and a changed record of the volume to the connected clients. Clients need the addresses to find the
/// cluster after all earlier nodes were replaced, the version to use new features, and the record to use the buckets of new regions.
/// They also learn whether blocks may be lost, and whether to pack small files.
fn announce_to_clients(node: &Node, lead: &mut LeaderState) -> Result<(), ProposeError> {
    let volume = node.volume_for_clients()?.map(|volume| encode(&volume));
    let addresses = node.consensus.member_addresses();
    let (header, lacks_blocks) = (node.state.header()?, node.may_lack_blocks()?);
    let packing = node.state.read(farshore_meta::settings)?.packing;
    let (machine, zones) = (header.version, node.shared_log.link.zone_nodes(&header));
    let now = v1::Nodes { addresses, machine, volume: volume.unwrap_or_default(), lacks_blocks, packing, zones };
    if lead.announced.as_ref() == Some(&now) {
        return Ok(());
    }
    let mut sessions = vec![];
    node.registry.each(|session, _| sessions.push(session));
    for session in sessions {
        node.registry.send(session, Frame::Nodes(now.clone()));
    }
    lead.announced = Some(now);
    Ok(())
}

/// Takes a checkpoint and purges the log when due. Runs on leaders and followers alike.
async fn maintain_log(node: &Arc<Node>, memory: &mut LoopState) -> Result<(), ProposeError> {
    let progress = node.consensus.progress();
    let Some(applied) = progress.applied.map(|id| id.index) else { return Ok(()) };
    let newest = node.checkpoints.newest().and_then(|(meta, body)| Some((meta.last_log_id?.index, body.bytes())));
    let (checkpoint, checkpoint_bytes) = newest.unwrap_or_default();
    let most = if node.host.is_resting() { disk::resting_checkpoint_entries(node.state.header()?.index) } else { u64::MAX };
    let observed = Disk {
        cluster: node.config.cluster,
        now: node.host.boot_us(),
        applied,
        purged: progress.purged.map_or(0, |id| id.index),
        checkpoint,
        checkpoint_bytes,
        lost_checkpoint: node.checkpoints.lost_one(),
        purgeable: node.checkpoints.purgeable(),
        log_bytes: node.log.retained_bytes(),
        bytes_since_checkpoint: node.log.bytes_above(stored(checkpoint)),
        checkpoint_entries: disk::busy_checkpoint_entries(node.config.checkpoint_entries, checkpoint_bytes).min(most),
        log_retention: node.config.log_retention,
        in_use: None,
    };
    let due = node.state.read(|kv| {
        let applied = |mirror: ClusterId| node.observations.mirrors().get(&mirror).map(|seen| seen.applied);
        let mut readers = disk::read_by_mirrors(kv, observed.cluster, applied)?;
        readers.extend(node.checkpoints.in_use());
        let bytes_after = |index| node.log.bytes_above(stored(index));
        let in_use = disk::lowest_in_use(readers, bytes_after, observed.log_retention);
        disk::due_tasks(kv, &Disk { in_use, ..observed }, &mut memory.checkpoint_us)
    })?;
    for task in due {
        match task {
            LogTask::Checkpoint => node.consensus.checkpoint().await?,
            LogTask::PurgeLog(upto) => node.consensus.purge_log(upto).await?,
        }
    }
    Ok(())
}

/// The bytes of this node's log that each mirror still needs, by its region. Only the primary's leader knows; others say 0.
pub(crate) fn log_needed_by_mirrors(node: &Node, kv: &dyn KvRead) -> Result<Vec<(String, u64)>, StorageError> {
    let (Some(volume), header) = (farshore_meta::volume(kv)?, farshore_meta::header(kv)?) else { return Ok(vec![]) };
    let feeds = node.consensus.is_leader() && crate::role(kv, node.config.cluster)?.is_primary();
    let mut needed = vec![];
    for (region, cluster) in volume.regions.iter().filter_map(|region| Some((region, region.cluster?))) {
        let applied = node.observations.mirrors().get(&cluster).map(|seen| seen.applied);
        let applied = applied.map_or_else(|| farshore_syncer::known_floor(kv, cluster, &header.lineage), Ok)?;
        let after = disk::needed_after(kv, applied)?.filter(|_| feeds && region.is_there());
        let bytes = after.map_or(0, |index| node.log.bytes_above(stored(index)));
        needed.extend((cluster != node.config.cluster).then(|| (region.name.clone(), bytes)));
    }
    Ok(needed)
}
