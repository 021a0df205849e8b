//! Finds the last index that this cluster shares with a newer epoch's primary, by bisection over their chains (law 8). It is lower than the
//! lineages say only if a primary has run on an older copy of its disks.

use crate::clusters::Clusters;
use farshore_primary::handover::history;
use farshore_primary::{Node, Proposal, local, newest_lineage};
use farshore_types::{EpochId, LogIndex};
use farshore_wire::admin::AdminAnswer;
use farshore_wire::handover::{HandoverCall, Standing};

/// How two chains compare at one index. With a growing index the results come in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Comparison {
    /// One of the clusters no longer has its chain there.
    Trimmed,
    Same,
    Different,
}

/// Compares the chains at one index. Also returns the last floor that the primary has had from this cluster.
async fn compare_at(node: &Node, clusters: &Clusters, epoch: EpochId, index: LogIndex) -> Option<(Comparison, LogIndex)> {
    let call = HandoverCall::Chain { epoch, index, asker: node.config.cluster };
    let take = |answer| if let AdminAnswer::Chain { chain, floor } = answer { Some((chain, floor)) } else { None };
    let (theirs, floor) = clusters.ask(node, epoch.cluster, call, take).await?;
    let comparison = match node.chain_at(index).ok()?.zip(theirs) {
        None => Comparison::Trimmed,
        Some((ours, theirs)) if ours == theirs => Comparison::Same,
        Some(_) => Comparison::Different,
    };
    Some((comparison, floor))
}

/// The last index below `different` at which the chains are not known to differ, and whether they are known to agree there.
async fn bisect(node: &Node, clusters: &Clusters, epoch: EpochId, mut different: u64) -> Option<(LogIndex, bool)> {
    let (mut low, mut agrees) = (0, true);
    while low + 1 < different {
        let middle = low + (different - low) / 2;
        match compare_at(node, clusters, epoch, LogIndex(middle)).await?.0 {
            Comparison::Different => different = middle,
            other => (low, agrees) = (middle, other == Comparison::Same),
        }
    }
    Some((LogIndex(low), agrees))
}

/// Compares this leader's history with that of a cluster that has answered, once for each epoch of which that is the primary. If this
/// fails, the cluster's next answer repeats it.
pub async fn compare(node: &Node, clusters: &Clusters, primary: &Standing) -> Option<()> {
    let (rank, compared) = (primary.lineage.rank(), node.observations.handover().compared);
    let (header, newest) = node.state.read(|kv| Ok((farshore_meta::header(kv)?, newest_lineage(kv)?))).ok()?;
    let is_open = node.state.read(|kv| Ok(history::common(kv)?.is_none() && local::diverged(kv)?.is_none())).ok()?;
    if !is_open || !primary.role.is_primary() || primary.lineage != newest || rank == compared || rank == header.lineage.rank() {
        return Some(());
    }
    let (high, is_in_doubt) = (newest.reach(header.index, &header.lineage), node.awaits_comparison().ok()?);
    let (at_high, floor) = compare_at(node, clusters, rank.epoch, high).await?;
    let (index, agrees) = match at_high {
        Comparison::Different => bisect(node, clusters, rank.epoch, high.0).await?,
        other => (high, other == Comparison::Same || !is_in_doubt),
    };
    // Without the chain, a floor is the best that is known. The cluster that went back has had none from the other one since, so the
    // lower of the two is common. The manifest then lists some operations that are not lost, and omits none.
    let own_floor = node.state.read(|kv| farshore_syncer::known_floor(kv, rank.epoch.cluster, &header.lineage)).ok()?;
    let index = if agrees { index } else { index.min(floor).min(own_floor) };
    // A state that has moved meanwhile was compared in parts, and may have another chain now.
    if node.state.header().ok()?.chain != header.chain {
        return None;
    }
    let common = Proposal::Common { chain: header.chain, index: if index < high { index } else { header.index } };
    let can_store = node.state.check_version(common.since()).is_ok();
    if index < high {
        tracing::warn!(%index, "the chain shows that this cluster's history leaves the primary's inside an epoch");
        // A volume of version 1 cannot record a branch, so the cluster stops being a mirror.
        node.consensus.propose(&if can_store { common } else { Proposal::Diverged { index } }).await.ok()?;
    } else if is_in_doubt && can_store {
        node.consensus.propose(&common).await.ok()?;
    } else {
        node.observations.handover().compared = rank;
    }
    Some(())
}
