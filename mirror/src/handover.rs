//! Runs a leader's steps in a handover, which `farshore_primary::handover::steps` decides. A step that fails is due again in the next
//! round, also for the next leader.

use crate::clusters::{Clusters, hears_primary, running};
use crate::{comparison, witness};
use farshore_primary::handover::Recorder;
use farshore_primary::handover::steps::{self, Promotion, Step, StepInputs};
use farshore_primary::handover::{FailoverRequest, standing, unfinished_recovery};
use farshore_primary::raft::types::Response;
use farshore_primary::zones::Whole;
use farshore_primary::{Node, Proposal, ProposeError, newest_lineage};
use farshore_syncer::{LACKING_FAILOVER_SINCE, LocalOp};
use farshore_types::{EpochId, LocalTime, LogIndex, LogTime, Role, SharedEntry};
use farshore_wire::handover::{At, Failover};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Pause between two rounds: while writers wait for a decision, of a leader otherwise, and of another node.
const FROZEN_ROUND: Duration = Duration::from_millis(10);
const ROUND: Duration = Duration::from_millis(100);
const FOLLOWER_ROUND: Duration = Duration::from_millis(300);
/// Most steps of one failover. A failover takes two steps, and two more whenever an entry of the old primary, or a floor, was still in
/// flight.
const STEPS_MAX: usize = 1000;
/// Most steps of a further zone in one round. A new zone takes seven.
const ZONE_STEPS_MAX: usize = 8;

/// How often a leader retries reading a tail that its own log lacks while a member is down, and the pause between tries.
const MEMBER_TRIES: usize = 60;
const MEMBER_PAUSE: Duration = Duration::from_secs(1);

/// The attempt at a switchover that the leader sees, and since when the primary is frozen for it.
type Frozen = Option<(EpochId, LocalTime)>;

/// Updates [`Frozen`] with the attempt that the state has now. Writers have been waiting since the primary committed the freeze, so the
/// start is dated back by this cluster's lag.
fn frozen_since(before: Frozen, attempt: Option<EpochId>, behind_us: u64, now: LocalTime) -> Frozen {
    let attempt = attempt?;
    before.filter(|(known, _)| *known == attempt).or(Some((attempt, now.saturating_sub(behind_us.min(steps::FITS_US)))))
}

pub async fn run(node: Weak<Node>, clusters: Arc<Clusters>) {
    let mut frozen: Frozen = None;
    while let Some(node) = running(&node) {
        let observations = node.observations.clone();
        let news = observations.zones.news.notified();
        let pause = if node.consensus.is_leader() {
            if let Err(error) = round(&node, &clusters, &mut frozen).await {
                tracing::debug!(%error, "a step of a handover failed; the next round retries");
            }
            let is_urgent = frozen.is_some_and(|(_, since)| node.host.boot_us() < since + 2 * steps::DRAIN_US);
            if is_urgent { FROZEN_ROUND } else { ROUND }
        } else {
            let mut memory = node.observations.handover();
            (memory.promotion, memory.leased_us) = (None, node.host.boot_us());
            *node.observations.failover_request() = FailoverRequest::None;
            FOLLOWER_ROUND
        };
        let (pause, is_led) = (node.host.pause(pause), !node.config.zone().is_first());
        drop(node);
        tokio::select! {
            biased;
            () = news, if is_led => {}
            () = pause => {}
        }
    }
}

async fn round(node: &Node, clusters: &Clusters, frozen: &mut Frozen) -> Result<(), ProposeError> {
    commit_news(node).await?;
    if !node.config.zone().is_first() {
        return follow_first_zone(node).await;
    }
    order_end_of_recovery(node).await?;
    if node.observations.failover_request().pending().is_some() {
        comparison::ask_others(node, clusters).await?;
        commit_news(node).await?;
        comparison::decide(node, clusters)?;
    }
    let order = node.observations.handover().promotion;
    if let Some(order) = order {
        let goes_back =
            order.at == At::Data && node.state.role()?.is_primary() && node.state.read(newest_lineage)?.rank() == order.above;
        node.observations.handover().gate.goes_back = goes_back;
        let refusal = promote(node, clusters, order).await;
        let mut memory = node.observations.handover();
        (memory.promotion, memory.gate.goes_back) = (None, false);
        memory.refusal = refusal?.map(|why| (order, why));
        return Ok(());
    }
    if node.awaits_comparison()? {
        return Ok(());
    }
    let (header, now) = (node.state.header()?, node.host.boot_us());
    let attempt = header.frozen.map(|_| header.lineage.head_id());
    let behind_us = node.observations.upstream().as_ref().map_or(0, |upstream| upstream.behind_us);
    *frozen = frozen_since(*frozen, attempt, behind_us, now);
    // A heartbeat alone may have waited in a socket while this node was paused.
    let has_answered = node.observations.handover().gate.is_confirmed(header.lineage.rank(), now);
    let inputs = StepInputs {
        time: LogTime(node.host.wall_us()),
        hears_primary: has_answered && hears_primary(node),
        frozen_us: frozen.map_or(0, |(_, since)| now - since),
        voided: node.observations.handover().voided.values().copied().collect(),
        whole: node.state.read(|kv| match farshore_meta::header(kv)? {
            // No zone counts as ready for a freeze that comes after this.
            header if header.frozen.is_none() => Ok(header.zones.map(|_| Default::default())),
            header => node.observations.zones.whole(kv, &header),
        })?,
    };
    match node.state.read(|kv| steps::due(kv, node.config.cluster, &inputs))? {
        Some(step) => execute(node, step).await.map(drop),
        None => Ok(()),
    }
}

/// Takes the steps of a further zone, which zone 0 has decided.
async fn follow_first_zone(node: &Node) -> Result<(), ProposeError> {
    for _ in 0..ZONE_STEPS_MAX {
        let Some(step) = node.zone_step()? else { break };
        if execute(node, step).await? {
            node.observations.handover().gate.started();
        }
        node.observations.zones.wake.notify_one();
    }
    Ok(())
}

/// Orders the failover with which a recovered cluster starts its epoch, if it has not done so (decision 0099).
async fn order_end_of_recovery(node: &Node) -> Result<(), ProposeError> {
    let generation = node.consensus.generation().max(node.observations.zones.generation());
    let order = || node.state.read(|kv| unfinished_recovery(kv, node.config.cluster, generation));
    if order()?.is_some() {
        // A new leader may not have applied the start of that epoch yet.
        node.consensus.confirm_lead().await?;
        if let Some(order) = order()? {
            node.observations.handover().promotion = Some(order);
        }
    }
    Ok(())
}

/// Commits the newest lineage that this node has heard of. On a primary that is the fence.
async fn commit_news(node: &Node) -> Result<(), ProposeError> {
    let committed = node.state.read(newest_lineage)?.rank();
    let news = node.observations.handover().gate.news(committed).cloned();
    if let Some(lineage) = news {
        tracing::info!(group = %node.config.volume, epoch = %lineage.head_id(), "another cluster has started an epoch");
        node.consensus.propose(&Proposal::Follow { lineage }).await?;
    }
    Ok(())
}

/// Carries out a failover. Returns why it was refused, if it was.
async fn promote(node: &Node, clusters: &Clusters, order: Failover) -> Result<Option<String>, ProposeError> {
    // A campaign for an outdated order would take the leases away from a working primary.
    let is_decided = || node.state.read(newest_lineage).map(|newest| newest.rank() > order.above);
    if is_decided()? {
        return Ok(None);
    }
    let standstill = node.stop_zones();
    if let Err(why) = standstill.points().await {
        return Ok(Some(why));
    }
    // The wait for the zones may have been long.
    commit_news(node).await?;
    if is_decided()? {
        return Ok(None);
    }
    let known = order.above.max(node.observations.zones.newest()).max(node.observations.handover().of_clients).failovers;
    let failovers = match witness::campaign(node, clusters, known).await {
        Ok(failovers) => failovers,
        Err(why) => return Ok(Some(why)),
    };
    for _ in 0..STEPS_MAX {
        commit_news(node).await?;
        let whole = match if is_decided()? { Ok(None) } else { standstill.points().await } {
            Ok(whole) => whole,
            Err(why) => return Ok(Some(why)),
        };
        let time = LogTime(node.host.wall_us());
        match node.state.read(|kv| steps::promotion(kv, node.config.cluster, order, failovers, time, whole))? {
            Promotion::Done => return Ok(None),
            Promotion::Refused(why) => return Ok(Some(why)),
            Promotion::Next(step) => {
                if matches!(step, Step::Start(_)) {
                    record_lack(node, order.at, failovers, whole).await?;
                }
                if execute(node, step).await? {
                    let mut memory = node.observations.handover();
                    memory.gate.started();
                    memory.outbid = false;
                }
            }
        }
    }
    Ok(Some("its state keeps changing; stop its writers and repeat the command".to_owned()))
}

/// Commits whether this failover keeps entries without their blocks. A later order to go back must fail if it comes too late, and must not
/// be taken for a repetition (law 20).
async fn record_lack(node: &Node, at: At, failovers: u32, whole: Option<Whole>) -> Result<(), ProposeError> {
    let (before, now) = node.state.read(|kv| {
        let (here, before) = (standing(kv, node.config.cluster)?, farshore_syncer::lacking_failover(kv)?);
        let point = |at| steps::failover_point(kv, &here, whole, at);
        // A primary that takes over from itself keeps what its last failover has kept.
        let lacks = at == At::Metadata && (before == Some(here.lineage.rank().failovers) || point(At::Data)? != point(at)?);
        Ok((before, lacks.then_some(failovers)))
    })?;
    if now != before && node.state.header()?.version >= LACKING_FAILOVER_SINCE {
        node.consensus.propose(&Proposal::Local(LocalOp::LackingFailover(now))).await?;
    }
    Ok(())
}

/// Returns whether the step has started an epoch.
async fn execute(node: &Node, step: Step) -> Result<bool, ProposeError> {
    match step {
        Step::Propose(proposal) => {
            if !matches!(proposal, Proposal::Home { .. } | Proposal::Shared(_) | Proposal::Mirrored { .. }) {
                tracing::info!(group = %node.config.volume, ?proposal, "a step of a handover");
            }
            node.consensus.propose(&proposal).await?;
        }
        Step::Start(proposal) => {
            if let Response::Shared { index, .. } = node.consensus.propose(&proposal).await? {
                tracing::info!(group = %node.config.volume, %index, "this cluster has started an epoch, and is the primary");
                return Ok(true);
            }
        }
        Step::Record { after } => record(node, after).await?,
    }
    Ok(false)
}

/// Commits this cluster's part of the loss manifest.
async fn record(node: &Node, after: LogIndex) -> Result<(), ProposeError> {
    // Waits for the entries of earlier leaders, so that none of their rewinds is applied during the recording.
    node.consensus.confirm_lead().await?;
    let (header, vote) = (node.state.header()?, node.consensus.progress().vote);
    let heard = node
        .observations
        .upstream()
        .as_ref()
        .filter(|status| status.epoch == header.lineage.head_id())
        .map(|status| status.committed);
    let mut recorder = node.state.read(|kv| Recorder::new(kv, after, heard))?;
    loop {
        let wanted = recorder.wants();
        let records = match wanted {
            Some(wanted) => {
                let entries = entries(node, wanted).await?;
                node.state.read(|kv| recorder.read(kv, &entries))?
            }
            None => node.state.read(|kv| recorder.last_records(kv))?,
        };
        if node.state.header()?.chain != header.chain || node.consensus.progress().vote != vote {
            return Ok(());
        }
        for proposal in recorder.proposals(records) {
            node.consensus.propose(&proposal).await?;
        }
        if wanted.is_none() {
            tracing::info!(group = %node.config.volume, %after, through = %header.index, "the entries that this cluster leaves are recorded");
            return Ok(());
        }
    }
}

/// Reads entries of the tail. A fenced primary records unreadable entries as such for good, so it first waits a while for a member that
/// is down, whose log may reach further back.
async fn entries(node: &Node, wanted: (LogIndex, LogIndex)) -> Result<Vec<SharedEntry>, ProposeError> {
    for _ in 0..MEMBER_TRIES {
        let all_answer = node.consensus.other_members().iter().all(|member| member.answers == Some(true));
        let entries = node.entries(wanted).await?;
        if !entries.is_empty() || all_answer || node.state.role()? != Role::Fenced {
            return Ok(entries);
        }
        node.host.sleep(MEMBER_PAUSE).await;
    }
    Ok(vec![])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_freeze_is_timed_from_the_primary_s_commit() {
        let [first, second] = [1, 2].map(|number| EpochId { number, ..EpochId::default() });
        let frozen = frozen_since(None, Some(first), 30, 100);
        assert_eq!(frozen, Some((first, 70)));
        assert_eq!(frozen_since(frozen, Some(first), 0, 200), frozen);
        assert_eq!(frozen_since(frozen, Some(second), u64::MAX, steps::FITS_US + 5), Some((second, 5)));
        assert_eq!(frozen_since(frozen, None, 0, 200), None);
    }
}
