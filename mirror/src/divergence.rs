//! Finds out which side is wrong when a mirror's digest differs from its primary's (law 2).
//!
//! Apply keeps a digest up to date from the rows that it reads. A node that has lost a row therefore has a digest that its own rows no longer
//! give, and each side can find that out alone. A damaged node stops and rebuilds its state. Only if both are intact has the mirror diverged.

use crate::upstream::Upstream;
use farshore_primary::{Node, Proposal};
use farshore_types::{FaultKind, LogIndex, Uuid};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::parts::Part;
use std::time::Duration;

/// Pause between two questions about the primary's recount.
const POLL: Duration = Duration::from_millis(200);
/// The longest wait for one answer. A new recount costs much more than this wait.
const ANSWER: Duration = Duration::from_secs(60);

/// Has this node and the primary's node at `address` verify their states. Returns false unless both are known to be intact.
pub async fn are_both_intact(node: &Node, upstream: &dyn Upstream, address: &str, index: LogIndex) -> bool {
    // The time of this step grows with the volume.
    node.observations.heartbeats.rest(Part::Tailer);
    if node.state.verify_now(&node.host).await.is_err() {
        tracing::error!(%index, "the digest differs from the primary's, and this node is the one that is wrong");
        return false;
    }
    tracing::warn!(%index, primary = address, "the digest differs, and this node is intact: the primary's node verifies its state");
    let call = AdminCall::Recount { run: Uuid(node.host.random()) };
    while node.registry.stop_reason().is_none() {
        match node.host.timeout(ANSWER, upstream.ask(address, &call)).await {
            Some(Ok(AdminAnswer::Recount { recount: None, .. })) => node.host.sleep(POLL).await,
            Some(Ok(AdminAnswer::Recount { recount: Some(recount), .. })) => {
                let Some(fault) = recount.faults.iter().find(|fault| fault.kind == FaultKind::Store) else { return true };
                tracing::error!(primary = address, fault = fault.what, "the primary's node is wrong: run `farshore fsck`");
                break;
            }
            // A node that finds its state damaged stops instead of answering. The next comparison shows whether that was the cause.
            _ => break,
        }
    }
    false
}

/// Records that this cluster's digest differs from the primary's, and logs an error. The cluster then no longer counts as a mirror.
pub async fn record(node: &Node, index: LogIndex) {
    tracing::error!(%index, "the digest differs from the primary's, and neither state is damaged: this cluster is no longer a mirror");
    if let Err(error) = node.consensus.propose(&Proposal::Diverged { index }).await {
        tracing::warn!(%error, "the divergence was not recorded; the next comparison will find it again");
    }
}
