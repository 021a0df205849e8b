//! The periodic work for far mounts: promises expire, writing streams hear that the leader is alive, and reading streams hear their
//! position. Without far mounts and withheld replies the task rests. It is apart from the reconcile loop, whose rounds may wait for a quorum.

use super::ClientRegistry;
use crate::node::Node;
use farshore_wire::v1::{self, server_frame::Frame};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Time between two ticks. A client relies on its leases only within twice this time after it has heard the leader.
const TICK: Duration = Duration::from_millis(50);
/// Reading streams hear their position once in so many ticks.
const POSITION_TICKS: u64 = 2;
/// The longest rest, after which the task looks whether the node still exists.
const REST: Duration = Duration::from_secs(5);

/// Runs until the node is dropped or stops.
pub async fn run(node: Weak<Node>, registry: Arc<ClientRegistry>) {
    let mut ticks = 0u64;
    while let Some(node) = node.upgrade().filter(|_| registry.stop_reason().is_none()) {
        let host = node.host.clone();
        if !registry.tick() {
            drop(node);
            host.timeout(REST, registry.needs_ticks.notified()).await;
            continue;
        }
        ticks += 1;
        // A leader that is cut off from its cluster falls silent, so that its clients look for another.
        if ticks.is_multiple_of(POSITION_TICKS) && registry.has_reading_streams() && node.consensus.hears_quorum() {
            registry.send_positions();
        }
        futures::future::join(host.sleep(TICK), host.timeout(TICK, tell_writers(&node))).await;
    }
}

/// A far mount asks the primary nothing while it works under its leases, so no answer shows it that no recall was lost.
async fn tell_writers(node: &Node) {
    let writers = node.registry.active_writers();
    if !writers.is_empty() && node.feed.proves_primary().await == Ok(true) {
        writers.into_iter().for_each(|session| node.registry.send(session, Frame::Alive(v1::Alive {})));
    }
}
