//! Answers the queries of reading streams at a mirror (law 34). They have a queue of their own, because other readers of a mirror wait
//! for no proof.
//!
//! The leader proves its lead for all of them, as the primary's does. A fresh query that no promise covers then waits for its mark, and
//! holds up no other query.

use super::reader::{self, QueuedQuery};
use super::refuse::{not_leader, refused};
use super::{ClientRegistry, grace};
use crate::consensus::raft::ProposeError;
use crate::machine::state::Stopped;
use crate::node::Node;
use crate::plant::{self, PromiseFault};
use crate::telemetry;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{Ino, LocalTime, LogIndex, Query, QueryReply, SessionId};
use farshore_wire::v1::refused::Kind as Why;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use tokio::sync::mpsc;

/// Most queries that wait for marks. The client of a further one is refused, and reads at the primary (law 27).
const WAITING_MAX: usize = 16_384;

/// A query that waits for the mark with this stamp, or a later one.
struct Waiting {
    stamp: u64,
    since_us: LocalTime,
    asked: QueuedQuery,
}

/// Empties the queue until the node is dropped.
pub async fn run(node: Weak<Node>, registry: Arc<ClientRegistry>, mut queue: mpsc::Receiver<QueuedQuery>) {
    let (mut batch, mut waiting) = (Vec::new(), VecDeque::new());
    loop {
        // Registers before the state is read, so that an entry or a mark in between wakes this loop.
        let (changed, news) = (registry.changed.notified(), registry.far_news.notified());
        let Some(node) = node.upgrade() else { return };
        if take(&node, std::mem::take(&mut batch), &mut waiting).await.is_err() || answer_marked(&node, &mut waiting).is_err() {
            return;
        }
        drop(node);
        tokio::select! {
            biased;
            taken = queue.recv_many(&mut batch, reader::BATCH) => if taken == 0 { return },
            () = changed, if !waiting.is_empty() => {}
            () = news, if !waiting.is_empty() => {}
        }
    }
}

/// Whether the query's connection still exists. On a new one the client asks again.
fn is_wanted(node: &Node, asked: &QueuedQuery) -> bool {
    node.registry.is_current(asked.session, asked.connection)
}

/// Answers new queries, or adds them to those that wait.
async fn take(node: &Arc<Node>, mut batch: Vec<QueuedQuery>, waiting: &mut VecDeque<Waiting>) -> Result<(), Stopped> {
    batch.retain(|asked| is_wanted(node, asked));
    if batch.is_empty() {
        return Ok(());
    }
    let (stamp, since_us) = node.registry.holder(|holder, now| (holder.next_stamp(), now));
    reader::register_opens(node, &mut batch);
    let reads = batch.iter().any(|asked| !matches!(asked.query, Query::Close { .. }));
    if reads
        && !plant::has(PromiseFault::RegionUnproven)
        && let Err(error) = node.consensus.prove_lead().await
    {
        let refusal = not_leader(if let ProposeError::NotLeader { leader } = error { leader } else { None });
        batch.iter().for_each(|asked| node.registry.refuse(asked.session, refusal.clone()));
        return Ok(());
    }
    let mut protected = BTreeMap::new();
    let kept = reader::answer_unless(node, batch, |kv, applied, asked| needs_mark(node, kv, applied, asked, &mut protected))?;
    if kept.is_empty() {
        return Ok(());
    }
    node.registry.far_news.notify_waiters();
    if waiting.len() + kept.len() > WAITING_MAX {
        waiting.retain(|waiting| is_wanted(node, &waiting.asked));
    }
    for asked in kept {
        if waiting.len() < WAITING_MAX {
            waiting.push_back(Waiting { stamp, since_us, asked });
        } else {
            node.registry.refuse(asked.session, refused(Why::Busy, "too many queries wait for this mirror to catch up"));
        }
    }
    Ok(())
}

/// Whether the state at `applied` may lack a change that the query must see. Then asks for a mark, and for the promise that was lacking.
/// `protected` remembers for which sessions promises may be used.
fn needs_mark(
    node: &Node,
    kv: &dyn KvRead,
    applied: LogIndex,
    asked: &QueuedQuery,
    protected: &mut BTreeMap<SessionId, bool>,
) -> Result<bool, StorageError> {
    // The directories whose promises cover the query together; `None` if no promise does.
    let directories: Option<[Ino; 2]> = match asked.query {
        Query::Open { ino } if asked.fresh => farshore_meta::deciding_directory(kv, ino)?.map(|directory| [directory; 2]),
        Query::Lookup { parent, .. } if asked.fresh => match farshore_meta::query(kv, &asked.query)? {
            Ok(_) if !asked.barrier => return Ok(false),
            Ok(QueryReply::Attr(found)) => farshore_meta::deciding_directory(kv, found.ino)?.map(|own| [parent, own]),
            _ => Some([parent; 2]),
        },
        _ => return Ok(false),
    };
    let is_protected = match protected.get(&asked.session) {
        Some(is_protected) => *is_protected,
        None => grace::protects(kv, node.config.cluster, asked.session)?,
    };
    protected.insert(asked.session, is_protected);
    Ok(node.registry.holder(|holder, now| {
        let Some(both) = directories.filter(|_| is_protected) else {
            holder.miss(None);
            return true;
        };
        let lacking = both.into_iter().find(|directory| !holder.is_promised(*directory, applied, now));
        lacking.inspect(|directory| holder.miss(Some(*directory))).is_some()
    }))
}

/// Answers the queries whose marks the state has reached.
fn answer_marked(node: &Arc<Node>, waiting: &mut VecDeque<Waiting>) -> Result<(), Stopped> {
    while waiting.front().is_some_and(|first| !is_wanted(node, &first.asked)) {
        waiting.pop_front();
    }
    if waiting.is_empty() {
        return Ok(());
    }
    let applied = node.state.header()?.index;
    let (marked, now) = node.registry.holder(|holder, now| (holder.marked(applied), now));
    loop {
        let count = waiting.iter().take(reader::BATCH).take_while(|waiting| waiting.stamp <= marked).count();
        if count == 0 {
            return Ok(());
        }
        let mut batch = Vec::with_capacity(count);
        for Waiting { since_us, asked, .. } in waiting.drain(..count).filter(|waiting| is_wanted(node, &waiting.asked)) {
            telemetry::waited_for_mark(&node.config.volume, &node.config.region, now.saturating_sub(since_us));
            batch.push(asked);
        }
        reader::answer_all(node, batch)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake;
    use farshore_types::{Grant, RegionId, SessionInfo};
    use farshore_wire::v1::{self, ServerFrame, hello::Kind, server_frame::Frame};
    use std::sync::atomic::Ordering;

    /// The session of [`fake::write`].
    const SESSION: SessionId = SessionId([3; 16]);

    /// A client of a node with one file. The code under test does not depend on the node's role, and a primary has state at once.
    struct Reader {
        node: Arc<Node>,
        consensus: Arc<fake::FakeConsensus>,
        file: Ino,
        connection: u64,
        frames: mpsc::Receiver<ServerFrame>,
        waiting: VecDeque<Waiting>,
    }

    impl Reader {
        async fn writing_to(bucket: RegionId) -> Reader {
            let (node, consensus) = fake::node(0);
            let file = fake::write(&node, fake::volume(), bucket, 1).await;
            let (out, frames) = mpsc::channel(8);
            let info = SessionInfo { host: String::new(), mount: String::new(), options: String::new(), bucket: None };
            let (connection, _) = node.registry.connect(SESSION, Kind::Reader, info, String::new(), (&[], 2), out);
            Reader { node: Arc::new(node), consensus, file, connection, frames, waiting: VecDeque::new() }
        }

        /// Returns the frame that the client gets at once.
        async fn ask(&mut self, query: Query, fresh: bool) -> Option<Frame> {
            self.ask_with(query, fresh, false).await
        }

        async fn ask_with(&mut self, query: Query, fresh: bool, barrier: bool) -> Option<Frame> {
            let asked = QueuedQuery {
                session: SESSION,
                id: 1,
                query,
                first: false,
                reopens: false,
                has_waited: false,
                fresh,
                barrier,
                caching: Default::default(),
                connection: self.connection,
                grant: Grant::ALL,
                token: None,
                tenure: self.node.state.tenure().unwrap(),
                actor: None,
            };
            take(&self.node, vec![asked], &mut self.waiting).await.unwrap();
            self.next()
        }

        fn next(&mut self) -> Option<Frame> {
            answer_marked(&self.node, &mut self.waiting).unwrap();
            self.frames.try_recv().ok()?.frame
        }

        /// Plays a mark that promises the root and is so many entries ahead. Its request is dated in the future, so nothing expires.
        fn mark(&self, ahead: u64) {
            let index = Some(self.node.state.header().unwrap().index.0 + ahead);
            self.node.registry.holder(|holder, _| {
                let stamp = holder.request(vec![], LogIndex(0), u64::MAX / 2).stamp;
                holder.take_mark(&v1::Mark { stamp, index, series: 1, directories: vec![Ino::ROOT.0] });
            });
        }
    }

    fn lookup(name: &str) -> Query {
        Query::Lookup { parent: Ino::ROOT, name: name.into() }
    }

    #[tokio::test]
    async fn law_34_fresh_opens_and_missing_names_wait_for_a_mark_unless_a_promise_covers_them() {
        let mut reader = Reader::writing_to(RegionId(0)).await;
        let open = Query::Open { ino: reader.file };
        for (query, fresh, is_answered) in [
            (open.clone(), true, false),
            (lookup("g"), true, false),
            (open.clone(), false, true),
            (lookup("g"), false, true),
            (lookup("f"), true, true),
        ] {
            assert_eq!(reader.ask(query.clone(), fresh).await.is_some(), is_answered, "{query:?}");
        }
        reader.mark(1);
        assert_eq!(reader.next(), None, "the state has not reached the mark");
        fake::ask(&reader.node, 4, farshore_types::Op::AllocSlices { count: 1 }).await;
        assert!(matches!(reader.next(), Some(Frame::Answers(both)) if both.answers.len() == 2));
        assert!(reader.ask(open.clone(), true).await.is_some() && reader.ask(lookup("g"), true).await.is_some());
        let link = farshore_types::Op::Link { ino: reader.file, new_parent: Ino::ROOT, new_name: b"h".to_vec() };
        fake::ask(&reader.node, 5, link).await;
        assert_eq!(reader.ask(open, true).await, None, "a file with two names needs a mark of its own");
    }

    #[tokio::test]
    async fn law_34_behind_a_barrier_a_name_that_exists_needs_a_mark_or_a_promise_too() {
        let mut reader = Reader::writing_to(RegionId(0)).await;
        assert_eq!(reader.ask_with(lookup("f"), true, true).await, None);
        reader.mark(0);
        assert!(reader.next().is_some() && reader.ask_with(lookup("f"), true, true).await.is_some());
        let link = farshore_types::Op::Link { ino: reader.file, new_parent: Ino::ROOT, new_name: b"h".to_vec() };
        fake::ask(&reader.node, 4, link).await;
        assert_eq!(reader.ask_with(lookup("f"), true, true).await, None, "no promise covers a file with two names");
        let make = farshore_types::Op::Make {
            parent: Ino::ROOT,
            name: b"d".to_vec(),
            node: farshore_types::NewNode::Directory,
            mode: 0o755,
            uid: 0,
            gid: 0,
        };
        fake::ask(&reader.node, 5, make).await;
        assert_eq!(reader.ask_with(lookup("d"), true, true).await, None, "a directory's attributes need its own promise");
    }

    #[tokio::test]
    async fn law_34_a_session_that_a_new_primary_would_not_wait_for_gets_only_marks() {
        let mut reader = Reader::writing_to(RegionId(1)).await;
        reader.mark(0);
        assert_eq!(reader.ask(lookup("g"), true).await, None);
        reader.mark(0);
        assert!(matches!(reader.next(), Some(Frame::Answers(_))));
    }

    #[tokio::test]
    async fn law_34_a_deposed_leader_of_a_mirror_answers_no_reading_stream() {
        let mut reader = Reader::writing_to(RegionId(0)).await;
        reader.consensus.leads.store(false, Ordering::Relaxed);
        plant::set_promise_fault(Some(PromiseFault::RegionUnproven));
        assert!(matches!(reader.ask(lookup("g"), false).await, Some(Frame::Answers(_))));
        plant::set_promise_fault(None);
        assert!(matches!(reader.ask(lookup("g"), false).await, Some(Frame::Refused(why)) if why.kind() == Why::NotLeader));
    }
}
