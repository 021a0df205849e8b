//! Names the goals that keep a region's recovery point moving while files are overwritten (law 13). With several zones a goal is a cut,
//! which zone 0 names, because only a cut that every zone has reached is a recovery point (law 42).

use super::ledgers;
use crate::consensus::raft::ProposeError;
use crate::node::Node;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_syncer::{Dispatcher, GoalState, LocalOp, MISSED_SINCE};
use farshore_types::zone::Cut;
use farshore_types::{LogIndex, RegionRecord};

/// Takes the next step for a region whose ledger this leader keeps. `given_up` is the last cut that this zone could not reach.
pub(crate) async fn pursue(node: &Node, region: &RegionRecord, given_up: &mut Option<Cut>) -> Result<(), ProposeError> {
    let (header, zones) = (node.state.header()?, &node.observations.zones);
    if header.version < MISSED_SINCE || crate::plant::goals_unnamed() {
        return Ok(());
    }
    let has_cuts = header.zones.is_some() && region.cluster.is_some();
    let has_gaps = with_dispatcher(node, region, |ledger, _| farshore_syncer::has_gaps(ledger, &header.lineage))?;
    // Without a recovery point, this zone may be one that can never reach the present goal, and must say so.
    if has_gaps != Some(true) && (!has_cuts || zones.has_recovery_point()) {
        return with_dispatcher(node, region, |_, dispatcher| aim(dispatcher, None)).map(drop);
    }
    if !has_cuts {
        let has_failed = !settle(node, region).await?;
        return with_dispatcher(node, region, |ledger, dispatcher| follow_applied(ledger, dispatcher, has_failed)).map(drop);
    }
    let Ok(cut) = node.shared_log.link.goal(*given_up).await else { return Ok(()) };
    let is_reachable = with_dispatcher(node, region, |kv, dispatcher| {
        let first = farshore_syncer::history(kv)?.until;
        let index =
            zones.index_of(kv, &farshore_meta::header(kv)?, cut)?.filter(|index| *index >= first && *given_up != Some(cut));
        dispatcher.aim(index);
        Ok(index.is_some())
    })?;
    if is_reachable == Some(false) || !settle(node, region).await? {
        *given_up = Some(cut);
    }
    Ok(())
}

fn aim(dispatcher: &mut Dispatcher, goal: Option<LogIndex>) -> Result<(), StorageError> {
    dispatcher.aim(goal);
    Ok(())
}

/// Names the applied index when the last goal has failed, or the watermark has got to it.
fn follow_applied(ledger: &dyn KvRead, dispatcher: &mut Dispatcher, has_failed: bool) -> Result<(), StorageError> {
    let applied = farshore_meta::header(ledger)?.index;
    let complete = farshore_syncer::largest_complete(ledger, applied)?;
    let goes_on = dispatcher.goal().filter(|goal| complete < *goal && *goal <= applied && !has_failed);
    aim(dispatcher, goes_on.or(Some(applied)))
}

/// Commits that the goal is reached, once its blocks are here. Returns `false` if it never will be.
async fn settle(node: &Node, region: &RegionRecord) -> Result<bool, ProposeError> {
    let found = with_dispatcher(node, region, |ledger, dispatcher| Ok(dispatcher.goal_state(ledger)?.zip(dispatcher.goal())))?;
    match found.flatten() {
        Some((GoalState::Copied, index)) => Ok(node.ledgers.propose(region.id, LocalOp::Reached { index }).await?.done),
        Some((GoalState::Failed, _)) => Ok(false),
        Some((GoalState::Copying | GoalState::Reached, _)) | None => Ok(true),
    }
}

/// `None` if this cluster no longer has the region's ledger.
fn with_dispatcher<T>(
    node: &Node,
    region: &RegionRecord,
    step: impl FnOnce(&dyn KvRead, &mut Dispatcher) -> Result<T, StorageError>,
) -> Result<Option<T>, ProposeError> {
    let step = |ledger: &dyn KvRead| step(ledger, &mut node.dispatch.inner().scheduler(region).dispatcher);
    Ok(node.state.read(|kv| ledgers::read(kv, region.id, step))?)
}
