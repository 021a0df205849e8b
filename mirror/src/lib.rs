//! A node's tasks that talk to other clusters. A mirror follows a primary's changelog and proposes its entries to its own cluster's Raft,
//! where apply judges each of them. Every cluster learns of new epochs, and takes its steps in a switchover or failover.

mod acknowledge;
mod clusters;
mod comparison;
mod divergence;
mod gossip;
mod handover;
mod history;
mod pace;
mod release;
mod revocations;
mod snapshot;
mod tail;
mod upstream;
pub mod witness;

pub use upstream::{AnswerFuture, GrpcUpstream, Upstream, UpstreamError, UpstreamFuture};

use clusters::Clusters;
use farshore_primary::Node;
use farshore_primary::handover::Gate;
use farshore_types::ClusterId;
use std::sync::Arc;

/// The volume's other clusters, and its witness.
#[derive(Clone, Debug, Default)]
pub struct MirrorConfig {
    /// Addresses of the nodes of all other clusters.
    pub others: Vec<(ClusterId, Vec<String>)>,
    /// `None` under `fencing = "operator"`.
    pub witness: Option<witness::WitnessConfig>,
}

/// Starts the node's tasks that talk to other clusters. To be called before the node serves clients.
pub fn spawn(node: &Arc<Node>, upstream: Arc<dyn Upstream>, config: MirrorConfig) {
    // The read fails only while the node is stopping.
    let mut others = gossip::roster(node).unwrap_or_default();
    others.extend(config.others.iter().map(|(cluster, _)| *cluster));
    node.observations.handover().gate = Gate::new(node.host.boot_us(), others, config.witness.is_some());
    let clusters = Arc::new(Clusters::new(upstream, config));
    node.host.spawn(tail::run(Arc::downgrade(node), clusters.clone()));
    node.host.spawn(gossip::run(Arc::downgrade(node), clusters.clone()));
    node.host.spawn(handover::run(Arc::downgrade(node), clusters.clone()));
    node.host.spawn(revocations::run(Arc::downgrade(node), clusters.clone()));
    if node.config.zone().is_first() {
        node.host.spawn(witness::run(Arc::downgrade(node), clusters));
    }
}
