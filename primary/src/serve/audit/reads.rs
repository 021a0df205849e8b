//! Records opens and listings, for a volume that asks for it with `audit.reads` (decision 0122).
//!
//! The node that answers a query records it before it sends the answer, so a mirror has the reads of its region's mounts. Like the paths of
//! changes, the path is looked up outside the transaction that has answered.

use super::AuditLog;
use super::events::PATH_BYTES_MAX;
use crate::machine::state::State;
use farshore_meta::LastPaths;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::name::text;
use farshore_types::{ErrorKind, Ino, Locked, MAX_NAME, Query, QueryReply};
use farshore_wire::audit::{Actor, AuditEvent};
use std::sync::Arc;

/// An open, or a page of a listing, with its outcome.
pub(crate) struct AnsweredRead {
    actor: Arc<Actor>,
    ino: Ino,
    /// It has no path yet.
    event: AuditEvent,
}

impl AnsweredRead {
    /// `None` for any other query, and for an answer that only makes the client ask again.
    pub(crate) fn of(actor: &Arc<Actor>, query: &Query, result: &Result<QueryReply, ErrorKind>) -> Option<AnsweredRead> {
        let (action, ino, detail) = match query {
            _ if matches!(result, Err(ErrorKind::Leased | ErrorKind::Busy)) => return None,
            Query::Open { ino } => ("open", *ino, String::new()),
            // Each page is recorded, because a client may begin a listing at any name.
            Query::ReadDir { ino, after, .. } => {
                let after = after.as_ref().map(|name| format!("after {}", text(&name[..name.len().min(MAX_NAME)])));
                ("list", *ino, after.unwrap_or_default())
            }
            _ => return None,
        };
        let error = result.as_ref().err().map(ToString::to_string);
        let event = AuditEvent { action: action.to_owned(), detail, error, ..AuditEvent::default() };
        Some(AnsweredRead { actor: actor.clone(), ino, event })
    }

    fn find_path(&mut self, kv: &dyn KvRead, paths: &mut LastPaths) -> Result<(), StorageError> {
        let path = paths.of(kv, self.ino)?.map(|path| text(&path[..path.len().min(PATH_BYTES_MAX)]));
        self.event.path = Some(path.unwrap_or_else(|| format!("inode {}", self.ino)));
        Ok(())
    }
}

impl AuditLog {
    /// The actor to which a client's query is attributed; `None` if the query leaves no record.
    pub(crate) fn reader(&self, actor: Option<&Arc<Actor>>, query: &Query) -> Option<Arc<Actor>> {
        actor.filter(|_| self.has_reads && matches!(query, Query::Open { .. } | Query::ReadDir { .. })).cloned()
    }

    pub(crate) fn has_reads(&self) -> bool {
        self.has_reads
    }

    /// Records reads whose answers are about to be sent.
    pub(crate) fn record_reads(&self, state: &State, now_us: u64, mut reads: Vec<AnsweredRead>) {
        let mut paths = self.paths.locked();
        // The read fails only while the node is stopping.
        let _ = state.read(|kv| reads.iter_mut().try_for_each(|read| read.find_path(kv, &mut paths)));
        drop(paths);
        let (actors, events): (Vec<_>, Vec<_>) = reads.into_iter().map(|read| (read.actor, read.event)).unzip();
        self.record(now_us, actors.iter().map(|actor| &**actor).zip(events));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake;
    use farshore_types::ByteCount;
    use farshore_types::topology::AuditSpec;
    use farshore_wire::audit::AuditCursor;
    use std::path::{Path, PathBuf};
    use std::time::Duration;

    fn actor() -> Arc<Actor> {
        let address = [10, 0, 0, 1].into();
        Arc::new(Actor { holder: "client".to_owned(), token: None, address, host: String::new(), mount: String::new() })
    }

    fn directory(test: &str) -> PathBuf {
        std::env::temp_dir().join(format!("farshore-audit-{test}-{}", std::process::id()))
    }

    fn log(directory: &Path, reads: bool) -> AuditLog {
        AuditLog::open(directory, AuditSpec { keep: Duration::from_secs(60), limit: ByteCount(1 << 20), reads }).unwrap()
    }

    #[test]
    fn only_opens_and_listings_have_an_actor_and_only_where_the_volume_asks() {
        let (directory, actor) = (directory("actors"), actor());
        let has_actor = |reads, query| log(&directory, reads).reader(Some(&actor), &query).is_some();
        assert!(has_actor(true, Query::Open { ino: Ino(2) }));
        assert!(!has_actor(true, Query::GetAttr { ino: Ino(2) }));
        assert!(!has_actor(false, Query::Open { ino: Ino(2) }));
        std::fs::remove_dir_all(&directory).unwrap();
    }

    #[tokio::test]
    async fn each_page_and_each_refusal_is_recorded_but_no_answer_that_asks_for_a_retry() {
        let (directory, actor) = (directory("reads"), actor());
        let (log, (node, _)) = (log(&directory, true), fake::node(0));
        let page = |after: Option<Vec<u8>>| Query::ReadDir { ino: Ino::ROOT, after, limit: 1 };
        let answered = [
            (page(None), Ok(QueryReply::Done)),
            (page(Some(b"a".to_vec())), Ok(QueryReply::Done)),
            (Query::Open { ino: Ino(99) }, Err(ErrorKind::Leased)),
            (Query::Open { ino: Ino(99) }, Err(ErrorKind::Stale)),
        ];
        let reads = answered.iter().filter_map(|(query, result)| AnsweredRead::of(&actor, query, result)).collect();
        log.record_reads(&node.state, 1_000_000, reads);
        let records = log.page(AuditCursor::default(), 0, None).unwrap().records;
        std::fs::remove_dir_all(&directory).unwrap();
        let events = records.into_iter().map(|record| record.event);
        let said: Vec<_> =
            events.map(|it| (format!("{} {} {}", it.action, it.path.unwrap(), it.detail), it.error.is_some())).collect();
        let refused = format!("open inode {} ", Ino(99));
        assert_eq!(said, [("list / ".to_owned(), false), ("list / after a".to_owned(), false), (refused, true)]);
    }
}
