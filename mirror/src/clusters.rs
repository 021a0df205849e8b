//! Finds and calls the other clusters.

use crate::{MirrorConfig, Upstream};
use farshore_primary::{Node, SILENT_US, local};
use farshore_types::{ClusterId, LocalTime, Locked};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::handover::{HandoverCall, Standing};
use futures::future::select_all;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

/// The longest wait for the answer of another cluster or of the witness.
pub const ANSWER: Duration = Duration::from_secs(4);
/// For how many microseconds an answer counts against a promotion. While the primary is silent, a cluster that can be reached at all
/// answers within this time, even over a slow link. One that was lost must not hold up a failover for longer.
const RECENT_US: u64 = 5_000_000;

pub struct Clusters {
    pub upstream: Arc<dyn Upstream>,
    pub config: MirrorConfig,
    /// The last standing of each cluster's leader (`true`) and of its other nodes, with the time of the answer.
    standings: Mutex<BTreeMap<(ClusterId, bool), (LocalTime, Standing)>>,
}

/// The node, unless it was dropped or has stopped.
pub fn running(node: &Weak<Node>) -> Option<Arc<Node>> {
    node.upgrade().filter(|node| node.registry.stop_reason().is_none())
}

/// Whether this node gets heartbeats from a primary.
pub fn hears_primary(node: &Node) -> bool {
    node.observations.upstream().as_ref().is_some_and(|status| node.host.boot_us().saturating_sub(status.heard_us) < SILENT_US)
}

impl Clusters {
    pub fn new(upstream: Arc<dyn Upstream>, config: MirrorConfig) -> Clusters {
        Clusters { upstream, config, standings: Mutex::default() }
    }

    /// What [`Clusters::standing`] has heard lately. A cluster without a leader is included, because it has at least what its nodes report.
    pub fn recent_standings(&self, node: &Node) -> Vec<Standing> {
        let (now, standings) = (node.host.boot_us(), self.standings.locked());
        standings.values().filter(|(at, _)| now < at + RECENT_US).map(|(_, standing)| standing.clone()).collect()
    }

    /// Another node of the same cluster as this address, if it has proven after `since` that it leads.
    pub fn other_leader(&self, address: &str, since: LocalTime) -> Option<String> {
        let standings = self.standings.locked();
        let of_cluster = standings.values().filter(|(at, it)| *at > since && it.nodes.iter().any(|node| node == address));
        of_cluster.filter_map(|(_, it)| Some(&it.leader.as_ref()?.address)).find(|leader| *leader != address).cloned()
    }

    /// Addresses of a cluster's nodes: first those that it last reported, then those in the topology, or else in the volume's record.
    pub fn addresses(&self, node: &Node, cluster: ClusterId) -> Vec<String> {
        // The read fails only while the node is stopping.
        let (mut all, volume) =
            node.state.read(|kv| Ok((local::nodes_of(kv, cluster)?, local::known_volume(kv)?))).unwrap_or_default();
        let declared = self.config.others.iter().find(|(other, _)| *other == cluster).map(|(_, declared)| declared);
        let recorded = volume.as_ref().and_then(|volume| volume.region_of(cluster)).map(|region| &region.nodes);
        for address in declared.or(recorded).into_iter().flatten() {
            if !all.contains(address) {
                all.push(address.clone());
            }
        }
        all
    }

    /// Like [`Clusters::call`], for a step of a handover.
    pub async fn ask<T>(
        &self,
        node: &Node,
        cluster: ClusterId,
        step: HandoverCall,
        take: impl FnMut(AdminAnswer) -> Option<T>,
    ) -> Option<T> {
        self.call(node, cluster, AdminCall::Handover { step }, take).await
    }

    /// Asks all nodes of a cluster at once. Returns the first answer for which `take` returns `Some`.
    pub async fn call<T>(
        &self,
        node: &Node,
        cluster: ClusterId,
        call: AdminCall,
        mut take: impl FnMut(AdminAnswer) -> Option<T>,
    ) -> Option<T> {
        let asking = async {
            if cluster == node.config.cluster {
                return take(node.admin(call.clone()).await);
            }
            let addresses = self.addresses(node, cluster);
            let mut calls: Vec<_> = addresses.iter().map(|address| self.upstream.ask(address, &call)).collect();
            while !calls.is_empty() {
                let (answer, _, rest) = select_all(calls).await;
                if let Some(taken) = answer.ok().and_then(&mut take) {
                    return Some(taken);
                }
                calls = rest;
            }
            None
        };
        node.host.timeout(ANSWER, asking).await.flatten()
    }

    /// Makes a call, and returns the standing that the cluster's leader answers. Also records a newer epoch that a follower reports.
    pub async fn standing(&self, node: &Node, cluster: ClusterId, step: HandoverCall) -> Option<Standing> {
        let take = |answer| {
            let AdminAnswer::Standing(standing) = answer else { return None };
            if node.state.read(|kv| farshore_primary::handover::is_news(kv, node.config.cluster, &standing.newest)).ok()? {
                node.observations.handover().gate.record_lineage(&standing.newest);
            }
            if standing.cluster == cluster {
                self.standings.locked().insert((cluster, standing.leader.is_some()), (node.host.boot_us(), (*standing).clone()));
            }
            (standing.cluster == cluster && standing.leader.is_some()).then_some(*standing)
        };
        self.ask(node, cluster, step, take).await
    }
}
