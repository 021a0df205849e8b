//! Holds a query back at a mirror if its answer would show a change whose causes another zone may still lack (law 42).

use super::QueuedQuery;
use super::postponed::postpone;
use crate::Node;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{ErrorKind, InodeFlags, LogIndex, Query, QueryReply};
use std::sync::Arc;
use std::time::Duration;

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
    let is_old = |ino| Ok::<_, StorageError>(farshore_meta::changed_at(kv, ino)?.is_some_and(|changed| changed <= shown));
    for attr in result.iter().flat_map(QueryReply::attrs) {
        let is_new = if attr.flags.has_any(InodeFlags::MOVED) { !is_old(attr.ino)? } else { attr.version > shown };
        if is_new {
            return Ok(false);
        }
    }
    Ok(*result != Err(ErrorKind::Stale) && is_old(ino)?)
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
    let (host, observations) = (node.host.clone(), node.observations.clone());
    let news = async move { host.timeout(RETRY, observations.zones.news.notified()).await.unwrap_or_default() };
    Ok(postpone(node, &node.observations.zones.readers, asked, result, news))
}
