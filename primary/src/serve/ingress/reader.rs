//! Answers queries. All queued queries share one proof of leadership (ReadIndex) and one read transaction. A mirror with one zone needs no
//! proof for read-only mounts, since they get only a prefix of the primary's history. Reading streams come through `far_reader`.

use super::admission;
use super::refuse::not_leader;
use crate::consensus::raft::ProposeError;
use crate::machine::role::{self, Tenure};
use crate::machine::state::Stopped;
use crate::node::Node;
use crate::plant::{ZoneFault, has_zone_fault};
use crate::replicate::sources::EndangeredPage;
use crate::serve::audit::AnsweredRead;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{Access, ErrorKind, Grant, Ino, InodeFlags, Locked, LogIndex, Query, QueryReply, Role, SessionId};
use farshore_wire::audit::Actor;
use farshore_wire::v1::{self, query_request::Caching};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tokio::sync::mpsc;

/// Most queries in one read transaction, which bounds its duration.
pub(super) const BATCH: usize = 1024;
/// A frame takes no further answer at this size. Many listings together would exceed the limit of the protocol.
const FRAME_BYTES: usize = 4 << 20;

/// A query that waits for its answer.
pub struct QueuedQuery {
    pub session: SessionId,
    pub id: u64,
    pub query: Query,
    /// Whether this opens an inode that the session did not hold open before.
    pub first: bool,
    /// Whether it has held the inode open in another zone.
    pub(super) reopens: bool,
    /// Whether it has waited for the leases of other clients already.
    pub(super) has_waited: bool,
    /// Whether it came on a reading stream, and must see every completed change (law 34).
    pub(super) fresh: bool,
    /// Whether that also holds for a lookup that finds its name.
    pub(super) barrier: bool,
    pub(super) caching: Caching,
    pub(super) connection: u64,
    pub(super) grant: Grant,
    pub(super) token: Option<farshore_types::TokenId>,
    /// The tenure in which the client was admitted.
    pub(super) tenure: Tenure,
    /// `None` unless the audit log records this query.
    pub(super) actor: Option<Arc<Actor>>,
}

/// Empties the queue until the node is dropped.
pub async fn run(node: Weak<Node>, mut queue: mpsc::Receiver<QueuedQuery>) {
    let mut asked = Vec::with_capacity(BATCH);
    while queue.recv_many(&mut asked, BATCH).await > 0 {
        let Some(node) = node.upgrade() else { return };
        let mut batch = std::mem::take(&mut asked);
        register_opens(&node, &mut batch);
        // A close reads nothing, so it waits for no proof.
        let (closes, batch): (Vec<QueuedQuery>, Vec<QueuedQuery>) =
            batch.into_iter().partition(|asked| matches!(asked.query, Query::Close { .. }));
        if !closes.is_empty() && answer_all(&node, closes).is_err() {
            return;
        }
        if batch.is_empty() {
            continue;
        }
        if let Err(error) = confirm(&node).await {
            let leader = if let ProposeError::NotLeader { leader } = error { leader } else { None };
            let refusal = not_leader(leader);
            batch.iter().for_each(|asked| node.registry.refuse(asked.session, refusal.clone()));
            continue;
        }
        if answer_all(&node, batch).is_err() {
            return;
        }
    }
}

async fn confirm(node: &Node) -> Result<(), ProposeError> {
    if crate::plant::reads_unproven() {
        return Ok(());
    }
    // Other zones show changes as soon as this one's present leader has their causes, which a replaced leader may lack (law 42).
    if node.state.role()? == Role::Mirror && (node.state.header()?.zones.is_none() || has_zone_fault(ZoneFault::UnprovenMirror)) {
        return Ok(());
    }
    node.consensus.prove_lead().await?;
    node.shared_log.link.learn_decision(&node.shared_log).await
}

/// Registers opens before the state is read: from then on the purger keeps the inodes.
pub(super) fn register_opens(node: &Node, batch: &mut [QueuedQuery]) {
    for asked in batch {
        match asked.query {
            Query::Open { ino } => asked.first |= node.registry.open(asked.session, ino),
            Query::Close { ino } => node.registry.close_by(asked.session, ino, asked.id),
            _ => {}
        }
    }
}

/// Answers to one client, and the inodes whose attributes are in them.
#[derive(Default)]
struct AnswerBatch {
    answers: Vec<v1::Answer>,
    inos: Vec<Ino>,
}

pub(super) fn answer_all(node: &Arc<Node>, batch: Vec<QueuedQuery>) -> Result<(), Stopped> {
    answer_unless(node, batch, |_, _, _| Ok(false)).map(drop)
}

/// Answers from one state, and returns the queries for which `must_wait` finds that state and its index too old.
pub(super) fn answer_unless(
    node: &Arc<Node>,
    batch: Vec<QueuedQuery>,
    mut must_wait: impl FnMut(&dyn KvRead, LogIndex, &QueuedQuery) -> Result<bool, StorageError>,
) -> Result<Vec<QueuedQuery>, Stopped> {
    let (mut waiting, mut reads) = (vec![], vec![]);
    node.observations.zones.traffic.locked().record(batch.iter().filter_map(|asked| asked.query.subject()), node.host.boot_us());
    // Registers the inodes before the state is read, so that the client gets the invalidations of all later changes.
    node.registry.record_reading(batch.iter().filter_map(|asked| Some((asked.session, asked.query.subject()?))));
    let (index, by_session) = node.state.read(|kv| {
        let header = farshore_meta::header(kv)?;
        let index = header.index;
        let mut by_session: BTreeMap<SessionId, AnswerBatch> = BTreeMap::new();
        let tenure = role::tenure(kv, node.config.cluster)?;
        let gate = admission::check_gate(node, tenure);
        let shown = (tenure.role == Role::Mirror).then(|| node.observations.zones.shown(kv, &header)).transpose()?;
        let shown = shown.filter(|shown| *shown < index);
        for asked in batch {
            if let Err(refusal) = if asked.tenure == tenure { gate.clone() } else { Err(admission::changed()) } {
                node.registry.refuse(asked.session, refusal);
                continue;
            }
            if must_wait(kv, index, &asked)? {
                waiting.push(asked);
                continue;
            }
            let Some(mut result) = answer(node, kv, &asked)? else { continue };
            let Some(asked) = super::cuts::hold_back(node, (kv, shown), asked, &mut result)? else { continue };
            let Some(asked) = super::recalls::hold_back(node, kv, asked, &mut result)? else { continue };
            let mut answer =
                v1::Answer { id: asked.id, log_index: index.0, result: farshore_wire::encode(&result), ..Default::default() };
            super::covers::add(kv, &asked, &result, &mut answer)?;
            answer.places = super::places::of_answer(kv, &asked.query, &result)?;
            answer.quota = super::quotas::of_answer(kv, &asked.query, &result, &asked.grant)?;
            // A read that is only sent on is recorded by the zone that answers it.
            if result.is_ok() || answer.places.is_empty() {
                reads.extend(asked.actor.as_ref().and_then(|actor| AnsweredRead::of(actor, &asked.query, &result)));
            }
            let of_session = by_session.entry(asked.session).or_default();
            of_session.answers.push(answer);
            // The client keeps such a listing only under a promise, which brings its invalidations.
            of_session.inos.extend(
                result.iter().filter(|_| asked.caching != Caching::Ahead).flat_map(QueryReply::attrs).map(|attr| attr.ino),
            );
        }
        Ok((index, by_session))
    })?;
    if let Some(log) = node.audit_log().filter(|_| !reads.is_empty()) {
        log.record_reads(&node.state, node.host.wall_us(), reads);
    }
    for (session, AnswerBatch { answers, inos }) in by_session {
        node.registry.record_cached(session, inos, index);
        let (mut frame, mut bytes) = (Vec::new(), 0);
        for answer in answers {
            if bytes >= FRAME_BYTES {
                node.registry.send_answers(session, index, std::mem::take(&mut frame));
                bytes = 0;
            }
            bytes += answer.result.len() + answer.slices.len();
            frame.push(answer);
        }
        node.registry.send_answers(session, index, frame);
    }
    Ok(waiting)
}

/// Answers with the files that all zones have of some endangered slices, without holding up other queries.
async fn answer_with_borrowers(node: Arc<Node>, (session, connection, id): (SessionId, u64, u64), page: EndangeredPage) {
    let found = node.shared_log.find_owners(&page.search).await.or_else(|error| {
        tracing::warn!(%error, "moved files are not salvaged yet, because their zone does not answer");
        node.state.read(|kv| Ok(page.search.run(kv)?.0))
    });
    if let (Ok(owners), Ok(header), true) = (found, node.state.header(), node.registry.is_current(session, connection)) {
        let (slices, next) = page.with(&owners);
        let result = farshore_wire::encode(&Ok::<_, ErrorKind>(QueryReply::Endangered { slices, next }));
        node.registry.send_answers(
            session,
            header.index,
            vec![v1::Answer { id, log_index: header.index.0, result, ..Default::default() }],
        );
    }
}

/// `None` if a task of its own sends the answer.
fn answer(node: &Arc<Node>, kv: &dyn KvRead, asked: &QueuedQuery) -> Result<Option<Result<QueryReply, ErrorKind>>, StorageError> {
    if asked.query == Query::NextMerge {
        return Ok(Some(Ok(QueryReply::Merge(node.next_merge(kv, asked.session, &asked.grant)?))));
    }
    if let Query::Endangered { from } = asked.query
        && asked.grant.background_jobs
        && asked.grant.access == Access::ReadWrite
    {
        let page = EndangeredPage::read(kv, from, asked.grant.root)?;
        if page.is_any_lent(kv)? {
            node.host.spawn(answer_with_borrowers(node.clone(), (asked.session, asked.connection, asked.id), page));
            return Ok(None);
        }
        let (slices, next) = page.with(&page.search.run(kv)?.0);
        return Ok(Some(Ok(QueryReply::Endangered { slices, next })));
    }
    let result = farshore_meta::query_within(kv, &asked.query, asked.grant.root)?;
    if let (Query::DoubtfulSlices { .. }, Ok(QueryReply::Slices(extents))) = (&asked.query, &result)
        && node.has_all_blocks(kv, extents)?
    {
        return Ok(Some(Ok(QueryReply::Slices(vec![]))));
    }
    if let (Query::Slices { .. }, Ok(QueryReply::Slices(extents))) = (&asked.query, &result)
        && let Some(token) = asked.token.filter(|_| asked.grant.is_confined())
    {
        node.shared_log.shown.record(token, extents, node.host.boot_us());
    }
    if let (&Query::TestLock { ino, lock }, Ok(QueryReply::TestLock { against: Some(_), .. })) = (&asked.query, &result) {
        farshore_meta::held_against(kv, ino, lock)?.iter().for_each(|held| node.registry.needs_end_of(held.session));
    }
    if let Query::Open { ino } = asked.query {
        let refused = match &result {
            // Only a session that holds an unlinked inode open may open it again, because the purger may be deleting it.
            Ok(QueryReply::Attr(attr)) => {
                attr.is_orphan() && asked.first && !(asked.reopens && attr.flags.has_any(InodeFlags::MOVED))
            }
            _ => true,
        };
        if refused {
            if asked.first {
                node.registry.close_by(asked.session, ino, asked.id);
            }
            return Ok(Some(Err(result.err().unwrap_or(ErrorKind::Stale))));
        }
    }
    Ok(Some(result))
}
