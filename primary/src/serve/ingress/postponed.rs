//! Keeps a query out of the queue until it can be answered.

use super::QueuedQuery;
use crate::Node;
use farshore_types::{ErrorKind, QueryReply};
use std::sync::Arc;

/// Most queries that wait for one reason at a time (law 27). Further ones are answered with `Busy`, and their clients ask again.
const WAITING_MAX: usize = 16_384;

/// Queues the query again after `wait`, and holds a clone of `waiting` until then. If too many wait, it replaces `result` and returns the
/// query.
pub(super) fn postpone(
    node: &Arc<Node>,
    waiting: &Arc<()>,
    asked: QueuedQuery,
    result: &mut Result<QueryReply, ErrorKind>,
    wait: impl Future<Output = ()> + Send + 'static,
) -> Option<QueuedQuery> {
    if Arc::strong_count(waiting) > WAITING_MAX {
        *result = Err(ErrorKind::Busy);
        return Some(asked);
    }
    let (place, weak) = (waiting.clone(), Arc::downgrade(node));
    node.host.spawn(async move {
        wait.await;
        // A client that has connected again asks again. The send fails only if the node is stopping.
        if let Some(node) = weak.upgrade().filter(|node| node.registry.is_current(asked.session, asked.connection)) {
            let _ = node.ingress.queries.send(asked).await;
        }
        drop(place);
    });
    None
}
