//! Clusters tell each other the newest lineage that they know (law 19). So an old primary is fenced as soon as it reaches any cluster
//! that knows a newer epoch, a mirror finds the new primary, and a frozen primary reads its target's decision.
//!
//! A changelog stream carries the same information. So a leader mainly polls the clusters with which it has no stream, and any node polls
//! after it was down or paused.
//!
//! An answer also has the end of the other cluster's chain, by which a primary learns that it runs on an older copy of its disks.

use crate::clusters::{Clusters, hears_primary, running};
use farshore_primary::handover::history::{Evidence, Mark};
use farshore_primary::{Node, Proposal, SILENT_US, Stopped, local, newest_lineage};
use farshore_types::{ClusterId, LocalTime, Rank, Role};
use farshore_wire::handover::HandoverCall;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Pause between two rounds of a leader, and of another node.
const ROUND: (Duration, Duration) = (Duration::from_millis(100), Duration::from_millis(500));
/// Microseconds between two questions to a cluster: while clients wait for the answer, while the changelog does not flow, and otherwise.
const URGENT_US: u64 = 100_000;
const APART_US: u64 = 1_000_000;
const IDLE_US: u64 = 60_000_000;

/// The last question to a cluster.
struct LastRequest {
    at: LocalTime,
    /// The rank of the newest lineage that this node knew when it asked.
    rank: Rank,
    /// The request's task holds a clone while it runs.
    open: Arc<()>,
}

impl LastRequest {
    /// Whether to ask the cluster again: at once if the known rank has changed, else once the last request has ended and `every_us` has
    /// passed.
    fn is_due_again(&self, rank: Rank, every_us: u64, now: LocalTime) -> bool {
        self.rank != rank || (Arc::strong_count(&self.open) == 1 && now >= self.at + every_us)
    }
}

/// This node's contact with another cluster.
#[derive(Clone, Copy, Default)]
struct Contact {
    /// Whether this node serves no clients until other clusters have answered.
    is_closed: bool,
    /// Whether the other cluster has not answered since this node was away.
    is_unheard: bool,
    /// Whether the changelog flows to the other cluster, and from the primary to this one.
    is_fed: bool,
    hears_primary: bool,
}

/// Microseconds between two questions to a cluster, from a node whose own cluster has this role.
fn interval_us(role: Role, contact: Contact) -> u64 {
    match role {
        Role::Frozen => URGENT_US,
        Role::Primary if contact.is_closed => URGENT_US,
        _ if contact.is_unheard => APART_US,
        Role::Primary if contact.is_fed => IDLE_US,
        Role::Mirror if contact.hears_primary => IDLE_US,
        _ => APART_US,
    }
}

/// The other clusters on the roster.
pub fn roster(node: &Node) -> Result<BTreeSet<ClusterId>, Stopped> {
    let (members, newest) = node.state.read(|kv| Ok((farshore_meta::roster(kv)?, newest_lineage(kv)?)))?;
    let all = members.iter().map(|member| member.cluster).chain(newest.head().map(|epoch| epoch.id.cluster));
    Ok(all.filter(|cluster| *cluster != node.config.cluster).collect())
}

pub async fn run(node: Weak<Node>, clusters: Arc<Clusters>) {
    let mut asked = BTreeMap::new();
    while let Some(node) = running(&node) {
        if round(&node, &clusters, &mut asked).is_err() {
            return;
        }
        let pause = node.host.pause(if node.consensus.is_leader() { ROUND.0 } else { ROUND.1 });
        drop(node);
        pause.await;
    }
}

fn round(node: &Arc<Node>, clusters: &Arc<Clusters>, asked: &mut BTreeMap<ClusterId, LastRequest>) -> Result<(), Stopped> {
    let leads = node.consensus.is_leader();
    // Until the node has applied an entry of its leader, its state may be an old one, from a checkpoint, with another roster.
    let progress = node.consensus.progress();
    if !progress.vote.committed || progress.applied.is_none_or(|applied| applied.leader_id != progress.vote.leader_id) {
        return Ok(());
    }
    let (now, role, rank) = (node.host.boot_us(), node.state.role()?, node.state.read(newest_lineage)?.rank());
    let others = roster(node)?;
    let (unheard, is_closed) = {
        let gate = &mut node.observations.handover().gate;
        gate.awake(now, &others);
        let awaits_answers = gate.closed(now, rank).is_some() && gate.halted(rank).is_none();
        (gate.unheard().clone(), awaits_answers && clusters.config.witness.is_none())
    };
    let hears_primary = role == Role::Mirror && hears_primary(node);
    for cluster in others.into_iter().filter(|cluster| role != Role::Retired && (leads || unheard.contains(cluster))) {
        let is_fed =
            node.observations.mirrors().get(&cluster).is_some_and(|status| status.connected && now < status.heard_us + SILENT_US);
        let every = interval_us(role, Contact { is_closed, is_unheard: unheard.contains(&cluster), is_fed, hears_primary });
        if asked.get(&cluster).is_none_or(|last| last.is_due_again(rank, every, now)) {
            let open = Arc::new(());
            asked.insert(cluster, LastRequest { at: now, rank, open: open.clone() });
            let (own, clusters) = (node.clone(), clusters.clone());
            node.host.spawn(async move {
                exchange(&own, &clusters, cluster).await;
                drop(open);
            });
        }
    }
    Ok(())
}

/// Sends a cluster the newest lineage, and records its answer. The next request retries a failed exchange.
async fn exchange(node: &Node, clusters: &Clusters, cluster: ClusterId) -> Option<()> {
    let (asked, heard) = (node.host.boot_us(), node.state.read(newest_lineage).ok());
    let standing = clusters.standing(node, cluster, HandoverCall::Standing { heard }).await?;
    if node.consensus.is_leader() {
        // Comes before the gate opens.
        let mark = Mark { rank: standing.lineage.rank(), index: standing.applied, chain: standing.chain };
        node.check_mark(mark, Evidence::Mirror).await.ok()?;
    }
    {
        let mut memory = node.observations.handover();
        memory.gate.answered(cluster, asked);
        memory.voided.extend(standing.voided.map(|attempt| (cluster, attempt)));
        memory.leaders.insert(cluster, standing.leader.as_ref()?.address.clone());
    }
    if node.consensus.is_leader() && node.state.read(|kv| local::nodes_of(kv, cluster)).ok()? != standing.nodes {
        node.consensus.submit(&Proposal::Nodes { cluster, addresses: standing.nodes.clone() }).await.ok().map(drop)?;
    }
    if node.consensus.is_leader() {
        crate::history::compare(node, clusters, &standing).await?;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_19_a_cluster_is_asked_rarely_only_while_the_changelog_flows() {
        let flows = Contact { is_fed: true, hears_primary: true, ..Contact::default() };
        let cases = [
            (Role::Primary, flows, IDLE_US),
            (Role::Mirror, flows, IDLE_US),
            (Role::Frozen, flows, URGENT_US),
            (Role::Fenced, flows, APART_US),
            (Role::Primary, Contact { is_closed: true, is_unheard: true, ..flows }, URGENT_US),
            (Role::Primary, Contact { is_unheard: true, ..flows }, APART_US),
            (Role::Primary, Contact { is_fed: false, ..flows }, APART_US),
            (Role::Mirror, Contact { hears_primary: false, ..flows }, APART_US),
        ];
        for (case, (role, contact, expected)) in cases.into_iter().enumerate() {
            assert_eq!(interval_us(role, contact), expected, "case {case}");
        }
    }

    #[test]
    fn only_news_overtakes_a_question_that_is_open() {
        let (rank, newer) = (Rank::default(), Rank { failovers: 1, ..Rank::default() });
        let last = LastRequest { at: 100, rank, open: Arc::new(()) };
        assert!(!last.is_due_again(rank, 10, 109) && last.is_due_again(rank, 10, 110));
        let _running = last.open.clone();
        assert!(!last.is_due_again(rank, 10, 999) && last.is_due_again(newer, 10, 100));
    }
}
