//! Holds a query back while other clients keep changes of its inodes in their journals, and recalls their leases (decision 0118).
//!
//! The leader does this for the client, so that it also works for readers, which send no operations, and for older programs. A query
//! waits once, for the leases that it first met: they cover all that was closed before it arrived. For the attributes of a directory it
//! waits only while the holder is heard, or a dead holder would stop every path through the directory.

use super::postponed::postpone;
use super::reader::QueuedQuery;
use crate::node::Node;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_meta::{LeaseInTheWay, lease_holder, leases_in_the_way};
use farshore_types::{ErrorKind, LocalTime, QueryReply, SessionId};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// First and longest pause between two looks at the leases. Each look repeats the recall, which a holder may have missed.
const PAUSE_FIRST: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// Most leases that one look recalls.
const RECALLED_MAX: usize = 256;
/// A holder has so long to answer a recall, or to connect again.
const ANSWER_US: LocalTime = 1_000_000;
/// A holder whose connection is open must also have been silent for so long. One that commits its changes sends something more often.
const SILENT_US: LocalTime = 5_000_000;

/// Returns the query if it can be answered now, for which `result` may have been replaced. Otherwise it comes into the queue again later.
pub(super) fn hold_back(
    node: &Arc<Node>,
    kv: &dyn KvRead,
    asked: QueuedQuery,
    result: &mut Result<QueryReply, ErrorKind>,
) -> Result<Option<QueuedQuery>, StorageError> {
    if asked.has_waited || (asked.tenure.role != farshore_types::Role::Primary && !asked.fresh) {
        return Ok(Some(asked));
    }
    let leased = leases_in_the_way(kv, asked.session, &asked.query, result)?;
    if leased.is_empty() {
        return Ok(Some(asked));
    }
    // A mirror cannot recall a lease, so its client asks the primary.
    if asked.fresh {
        *result = Err(ErrorKind::Leased);
        return Ok(Some(asked));
    }
    let recalled = recall(Arc::downgrade(node), asked.session, asked.connection, leased);
    Ok(postpone(node, &node.ingress.held_back, QueuedQuery { has_waited: true, ..asked }, result, recalled))
}

/// Ends when the leases have, or the connection of the session that waits for them, or the node.
async fn recall(node: Weak<Node>, session: SessionId, connection: u64, mut leased: Vec<LeaseInTheWay>) {
    let (mut pause, mut began) = (PAUSE_FIRST, None);
    while let Some(node) = node.upgrade().filter(|node| node.registry.is_current(session, connection)) {
        let Ok(index) = node.state.header().map(|header| header.index) else { return };
        let (mut held, began) = (Vec::new(), *began.get_or_insert_with(|| node.host.boot_us()));
        let looked = node.state.read(|kv| {
            while held.len() < RECALLED_MAX
                && let Some(lease) = leased.pop()
            {
                let is_awaited =
                    |holder: &SessionId| *holder != session && (!lease.is_on_the_path || is_heard(&node, *holder, began));
                held.extend(lease_holder(kv, lease.ino)?.filter(is_awaited).map(|holder| (holder, lease)));
            }
            Ok(())
        });
        if looked.is_err() || held.is_empty() {
            return;
        }
        for (holder, lease) in held {
            node.registry.recall(holder, lease.ino, index);
            leased.push(lease);
        }
        let sleep = node.host.sleep(pause);
        drop(node);
        sleep.await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// Whether a holder may still answer the recall that began at `began`.
fn is_heard(node: &Node, holder: SessionId, began: LocalTime) -> bool {
    let now = node.host.boot_us();
    let (waited, silent) = (now.saturating_sub(began), now.saturating_sub(node.registry.last_heard(holder).unwrap_or(began)));
    if node.registry.connection(holder).is_some() { waited < ANSWER_US || silent < SILENT_US } else { silent < ANSWER_US }
}
