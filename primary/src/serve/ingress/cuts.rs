//! Holds a query back at a mirror if its answer would show a change whose causes another zone may still lack (law 42).

use super::QueuedQuery;
use crate::Node;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{ErrorKind, LogIndex, Query, QueryReply};
use std::sync::Arc;
use std::time::Duration;

/// Most queries that wait at a time (law 27). Further ones are answered with `Busy`, and their clients ask again.
const WAITING_MAX: usize = 16_384;
/// A query is tried again after this time, even without news.
const RETRY: Duration = Duration::from_millis(250);

/// Whether the state at `shown` would have given the same answer. A directory's version covers its names.
fn is_shown(
    kv: &dyn KvRead,
    shown: LogIndex,
    query: &Query,
    result: &Result<QueryReply, ErrorKind>,
) -> Result<bool, StorageError> {
    let Some(ino) = query.subject().filter(|_| !matches!(query, Query::Close { .. })) else { return Ok(true) };
    let is_old = |result: &Result<QueryReply, ErrorKind>| match result {
        Ok(QueryReply::Attr(attr)) => attr.version <= shown,
        Ok(QueryReply::Entries { entries, .. }) => entries.iter().all(|entry| entry.attr.version <= shown),
        other => *other != Err(ErrorKind::Stale),
    };
    Ok(is_old(result) && is_old(&farshore_meta::query(kv, &Query::GetAttr { ino })?))
}

/// Returns the query if it can be answered now, for which `result` may have been replaced. Otherwise it comes into the queue again later.
/// `shown` is `None` if the whole state may be shown.
pub(super) fn hold_back(
    node: &Arc<Node>,
    (kv, shown): (&dyn KvRead, Option<LogIndex>),
    asked: QueuedQuery,
    result: &mut Result<QueryReply, ErrorKind>,
) -> Result<Option<QueuedQuery>, StorageError> {
    if shown.map_or(Ok(true), |shown| is_shown(kv, shown, &asked.query, result))? {
        return Ok(Some(asked));
    }
    let (place, own) = (node.observations.zones.readers.clone(), node.clone());
    if Arc::strong_count(&place) > WAITING_MAX {
        *result = Err(ErrorKind::Busy);
        return Ok(Some(asked));
    }
    node.host.spawn(async move {
        own.host.timeout(RETRY, own.observations.zones.news.notified()).await;
        // A client that has connected again asks again. The send fails only if the node is stopping.
        if own.registry.is_current(asked.session, asked.connection) {
            let _ = own.ingress.queries.send(asked).await;
        }
        drop(place);
    });
    Ok(None)
}
