//! Puts the requests of all sessions into shared entries. An entry takes the requests that wait, up to a bound. While it is being
//! fsynced, the next one is proposed if it has enough requests to be worth a flush of its own (decision 0042).

use super::refuse::{not_leader, refused};
use super::registry::Closed;
use super::{admission, rights};
use crate::consensus::raft::ProposeError;
use crate::consensus::raft::types::{Refusal, Response};
use crate::machine::role::Tenure;
use crate::node::Node;
use crate::telemetry;
use farshore_meta::QuotaRefusal;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{
    ErrorKind, Grant, Ino, Locked, LogIndex, NewNode, Op, Outcome, Query, QueryReply, Reply, Sequence, SessionId, SessionRequest,
    SharedBody,
};
use farshore_wire::audit::Actor;
use farshore_wire::encode;
use farshore_wire::v1::{self, refused::Kind};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, mpsc};

/// Most requests in one entry.
const BATCH: usize = farshore_meta::MAX_ENTRY_REQUESTS;
/// Encoded bytes after which an entry takes no further request.
const BATCH_BYTES: usize = 256 << 10;
/// Most entries in flight if the next one is not full: one is fsynced while another is applied and the next fills. With more
/// entries each carries fewer requests, and each costs extra work in six logs and six states.
const IN_FLIGHT: usize = 2;
/// Most entries in flight if the next one is full; then requests wait in the queue. One flush takes all entries that arrived
/// during the flush before it.
const FULL_IN_FLIGHT: usize = 4;
/// After a flush of at least so many microseconds, the next entry waits for fewer callers, because the disk is idle until the
/// entry comes. After a shorter flush, waiting costs less than one more entry would.
const SLOW_FLUSH_US: u64 = 1_500;

/// Requests that were taken out of the queue and have no entry yet, at most [`BATCH`].
#[derive(Default)]
struct PendingBatch {
    requests: Vec<Queued>,
    /// How many of `requests` are counted in `bytes`.
    counted: usize,
    bytes: usize,
}

impl PendingBatch {
    fn free_slots(&self) -> usize {
        BATCH - self.requests.len()
    }

    /// Adds the new requests to `bytes`.
    fn count(&mut self) {
        self.bytes += bytes_of(&self.requests[self.counted..]);
        self.counted = self.requests.len();
    }

    fn fill_an_entry(&self) -> bool {
        self.requests.len() >= BATCH || self.bytes >= BATCH_BYTES
    }

    /// Takes the requests of the next entry, in order: as many as fit, and at least one if any waits.
    fn take(&mut self) -> Vec<Queued> {
        let mut bytes = 0;
        let fitting = self.requests.iter().take_while(|queued| {
            bytes += queued.bytes;
            bytes <= BATCH_BYTES
        });
        let taken = fitting.count().max(1).min(self.requests.len());
        let batch: Vec<Queued> = self.requests.drain(..taken).collect();
        self.counted -= taken;
        self.bytes -= bytes_of(&batch);
        batch
    }
}

fn bytes_of(queued: &[Queued]) -> usize {
    queued.iter().map(|queued| queued.bytes).sum()
}

/// The entries in flight.
#[derive(Default)]
struct InFlight {
    entries: usize,
    requests: usize,
    /// Most requests that waited or were in flight at one time. Each new entry lowers this figure by a sixteenth.
    callers: usize,
    /// When the last entry was proposed, in microseconds on the boot clock.
    proposed_us: u64,
    /// Whether a slow flush has ended since then and the log has nothing to flush.
    disk_idle: bool,
}

impl InFlight {
    fn count_callers(&mut self, backlog: &PendingBatch) {
        self.callers = self.callers.max(self.requests + backlog.requests.len());
    }

    /// Whether the waiting requests become an entry now. Callers that have just been answered soon send their next request. If an
    /// entry left with a few requests before they arrive, it would take a whole flush, and the others would wait for the flush
    /// after that.
    fn admits(&self, backlog: &PendingBatch) -> bool {
        let enough = if self.disk_idle { (self.callers * 3).div_ceil(8) } else { self.callers.div_ceil(2) };
        match self.entries {
            0 => !backlog.requests.is_empty(),
            entries if entries < IN_FLIGHT => backlog.requests.len() >= enough || backlog.fill_an_entry(),
            entries => entries < FULL_IN_FLIGHT && backlog.fill_an_entry(),
        }
    }

    fn proposed(&mut self, now: u64, requests: usize) {
        self.entries += 1;
        self.requests += requests;
        self.callers -= self.callers.div_ceil(16);
        self.proposed_us = now;
        self.disk_idle = false;
    }

    /// Records that the log has flushed all its entries.
    fn flushed(&mut self, now: u64) {
        self.disk_idle = now.saturating_sub(self.proposed_us) >= SLOW_FLUSH_US;
    }

    fn ends(&mut self, requests: usize) {
        self.entries -= 1;
        self.requests -= requests;
    }
}

/// Counts one entry as in flight. When it is dropped, also by a cancelled task, it reports how many requests the entry carried.
struct InFlightSlot {
    requests: usize,
    back: mpsc::Sender<usize>,
}

impl Drop for InFlightSlot {
    fn drop(&mut self) {
        // The channel has capacity for all entries, so this fails only when the node is gone.
        let _ = self.back.try_send(self.requests);
    }
}

/// A request that waits for its entry.
pub struct Queued {
    pub request: SessionRequest,
    /// Length of the encoded operation, in bytes.
    pub bytes: usize,
    /// Whether the session holds the created inode open.
    pub open: bool,
    pub(super) grant: Grant,
    /// `None` without an audit log.
    pub(super) actor: Option<Arc<Actor>>,
    /// The tenure in which the client was admitted.
    pub(super) tenure: Tenure,
    /// The directories in which it may add a name that leads elsewhere.
    pub(super) closed: Option<Closed>,
}

/// The caller that waits for the answer to one request.
struct Waiter {
    session: SessionId,
    tenure: Tenure,
    grant: Grant,
    sequence: Sequence,
    open: bool,
    /// Number of the created inode, if the session chose it. The inode is registered as open before it is created, since a
    /// program has it open already.
    number: Option<Ino>,
    /// Parent of the created directory, if the request creates one.
    parent: Option<Ino>,
    residents: [Option<Ino>; 2],
    /// Lasts until the entry is applied.
    _closed: Option<Closed>,
}

/// Returns the time on the boot clock if the log has flushed all its entries.
fn all_flushed(node: &Weak<Node>) -> Option<u64> {
    let node = node.upgrade()?;
    (node.log.flushed() == node.log.last()).then(|| node.host.boot_us())
}

/// Turns queued requests into entries until the node is dropped. The log notifies `flushes` after each flush.
pub async fn run(node: Weak<Node>, mut queue: mpsc::Receiver<Queued>, flushes: Arc<Notify>) {
    let (back, mut ended) = mpsc::channel(FULL_IN_FLIGHT);
    let mut in_flight = InFlight::default();
    let mut backlog = PendingBatch::default();
    let mut flush = std::pin::pin!(flushes.notified());
    loop {
        while backlog.free_slots() > 0 {
            let Ok(next) = queue.try_recv() else { break };
            backlog.requests.push(next);
        }
        backlog.count();
        in_flight.count_callers(&backlog);
        if !in_flight.admits(&backlog) {
            let free_slots = backlog.free_slots();
            tokio::select! {
                biased;
                Some(requests) = ended.recv() => in_flight.ends(requests),
                () = &mut flush => {
                    flush.set(flushes.notified());
                    if let Some(now) = all_flushed(&node) {
                        in_flight.flushed(now);
                    }
                }
                taken = queue.recv_many(&mut backlog.requests, free_slots), if free_slots > 0 => if taken == 0 { return },
            }
            continue;
        }
        let Some(node) = node.upgrade() else { return };
        let mut taken = backlog.take();
        // Grouped by session, the entry is shorter. Each session's requests keep their order.
        taken.sort_by_key(|queued| queued.request.session);
        let ops = taken.iter().map(|queued| (queued.actor.as_ref(), &queued.request.op));
        let intents = node.audit_log().map(|log| log.begin(&node.state, ops));
        let (waiters, batch) = batch_of(taken);
        in_flight.proposed(node.host.boot_us(), waiters.len());
        node.observations.zones.traffic.locked().record(waiters.iter().filter_map(|it| it.residents[0]), node.host.boot_us());
        let slot = InFlightSlot { requests: waiters.len(), back: back.clone() };
        for (session, ino) in waiters.iter().filter_map(|waiter| Some((waiter.session, waiter.number?))) {
            node.registry.open(session, ino);
        }
        match node.shared_log.submit(SharedBody::Batch(batch)).await {
            Ok(pending) => {
                let host = node.host.clone();
                host.spawn(async move {
                    let began = node.host.boot_us();
                    let result = pending.await;
                    telemetry::committed_in(&node.config.volume, Duration::from_micros(node.host.boot_us() - began));
                    if let (Some(log), Some(intents)) = (node.audit_log(), intents) {
                        log.end(&node.state, node.host.wall_us(), intents, outcomes_of(&result));
                    }
                    answer(&node, &waiters, result);
                    drop(slot);
                });
            }
            Err(error) => answer(&node, &waiters, Err(error)),
        }
    }
}

/// The outcomes of an entry's requests, or the reason why the entry has none.
fn outcomes_of(result: &Result<Response, ProposeError>) -> Result<&[Outcome], &'static str> {
    match result {
        Ok(Response::Shared { outcomes, .. }) => Ok(outcomes),
        Ok(_) => Err("this cluster took no writes"),
        Err(_) => Err("the outcome is unknown"),
    }
}

/// Returns an entry's callers and requests.
fn batch_of(batch: Vec<Queued>) -> (Vec<Waiter>, Vec<SessionRequest>) {
    let of = |Queued { request, open, tenure, grant, closed, .. }: Queued| {
        let number = if let Some(Op::MakeAs { ino, .. }) = request.op.basic() { ino.filter(|_| open) } else { None };
        let parent = match request.op.basic() {
            Some(Op::Make { parent, node, .. } | Op::MakeAs { parent, node, .. }) if *node == NewNode::Directory => Some(*parent),
            _ => None,
        };
        let (session, sequence, residents) = (request.session, request.sequence, request.op.residents());
        (Waiter { session, sequence, tenure, grant, open, number, parent, residents, _closed: closed }, request)
    };
    batch.into_iter().map(of).unzip()
}

fn answer(node: &Arc<Node>, waiters: &[Waiter], result: Result<Response, ProposeError>) {
    let refusal = match result {
        Ok(Response::Shared { index, outcomes, refusals, .. }) => return reply(node, waiters, index, &outcomes, &refusals),
        Ok(Response::Refused { why: Refusal::Frozen | Refusal::WrongEpoch, .. }) => {
            refused(Kind::Fenced, "this cluster may not write in the present epoch; ask the primary")
        }
        Ok(other) => refused(Kind::NotReady, format!("the entry was refused: {other:?}")),
        Err(ProposeError::NotLeader { leader }) => not_leader(leader),
        Err(error @ ProposeError::Unsupported(_)) => refused(Kind::NotReady, error.to_string()),
        Err(ProposeError::Unknown(why)) => refused(Kind::NotReady, why),
    };
    let mut sessions: Vec<SessionId> = waiters.iter().map(|waiter| waiter.session).collect();
    sessions.dedup();
    sessions.into_iter().for_each(|session| node.registry.refuse(session, refusal.clone()));
}

fn reply(node: &Arc<Node>, waiters: &[Waiter], index: LogIndex, outcomes: &[Outcome], refusals: &[QuotaRefusal]) {
    assert_eq!(waiters.len(), outcomes.len(), "apply answers every request of a batch");
    // A node that is stopping has closed all connections.
    let Ok(()) = node.check_grace() else { return };
    // A request may have begun to wait for another zone.
    if outcomes.contains(&Err(ErrorKind::Busy)) {
        node.observations.zones.wake.notify_one();
    }
    // The batch is sorted by session.
    let mut rest = outcomes;
    for waiters in waiters.chunk_by(|one, next| one.session == next.session) {
        let (outcomes, later) = rest.split_at(waiters.len());
        rest = later;
        let session = waiters[0].session;
        // The node may have been paused since it took the requests.
        if let Err(refusal) = admission::check_gate(node, waiters[0].tenure) {
            node.registry.refuse(session, refusal);
            continue;
        }
        let attr = |outcome: &Outcome| if let Ok(Reply::Attr(attr)) = outcome { Some(attr.ino) } else { None };
        // Other requests of this entry may have changed the created inodes, so their changes are looked for from this entry on.
        node.registry.record_cached(session, outcomes.iter().filter_map(attr), LogIndex(index.0 - 1));
        for (waiter, outcome) in waiters.iter().zip(outcomes) {
            // Checks the rights to the parent again: a retry gets the original request's outcome, even if the retry names another parent.
            if let (Some(parent), Some(directory)) = (waiter.parent, attr(outcome))
                && rights::reaches(node, &waiter.grant, parent).unwrap_or(false)
            {
                node.registry.record_mkdir(session, directory, parent);
            }
        }
        let replies = waiters.iter().zip(outcomes).map(|(waiter, outcome)| v1::Reply {
            sequence: waiter.sequence.0,
            log_index: index.0,
            outcome: encode(outcome),
            ..Default::default()
        });
        let mut replies: Vec<v1::Reply> = replies.collect();
        let Ok(()) = explain(node, (waiters, outcomes), refusals, &mut replies) else { return };
        let made = |(at, (waiter, outcome)): (usize, (&Waiter, &Outcome))| match outcome {
            Ok(Reply::Attr(attr)) if waiter.open => Some((at, attr.ino)),
            _ => None,
        };
        let made: Vec<(usize, Ino)> = waiters.iter().zip(outcomes).enumerate().filter_map(made).collect();
        for (waiter, outcome) in waiters.iter().zip(outcomes) {
            if let Some(ino) = waiter.number.filter(|ino| attr(outcome) != Some(*ino) && !is_put_off(outcome)) {
                node.registry.close(session, ino);
            }
        }
        if made.is_empty() {
            node.registry.send_replies(session, None, index, replies);
            continue;
        }
        let Some(connection) = node.registry.connection(session) else { continue };
        let first: Vec<bool> = made.iter().map(|(_, ino)| node.registry.open(session, *ino)).collect();
        // Reads the state after all inodes are registered as open, because from then on the purger keeps them. An inode that was
        // removed before that is answered with `opened: false`.
        let there = node.state.read(|kv| made.iter().map(|(_, ino)| is_there(kv, *ino)).collect::<Result<Vec<bool>, _>>());
        // A node that is stopping has closed all connections.
        let Ok(there) = there else { return };
        for (((at, ino), first), there) in made.into_iter().zip(first).zip(there) {
            replies[at].opened = there;
            if !replies[at].opened && first {
                node.registry.close(session, ino);
            }
        }
        // This reply is valid on this connection only: after a reconnect the client reports its open inodes itself, and this one
        // is not among them.
        node.registry.send_replies(session, Some(connection), index, replies);
    }
}

/// Adds to the replies for one session what their outcomes cannot say.
fn explain(
    node: &Node,
    (waiters, outcomes): (&[Waiter], &[Outcome]),
    refusals: &[QuotaRefusal],
    replies: &mut [v1::Reply],
) -> Result<(), crate::Stopped> {
    let mut refusal = refusals.iter().find(|refusal| refusal.session == waiters[0].session);
    for ((waiter, outcome), reply) in waiters.iter().zip(outcomes).zip(replies) {
        if *outcome == Err(ErrorKind::Stale) {
            reply.places = node.state.read(|kv| super::places::of_request(kv, waiter.residents, node.config.zone()))?;
        } else if let Some(refusal) = refusal.take_if(|refusal| *outcome == Err(refusal.target.refusal())) {
            reply.quota = node.state.read(|kv| super::quotas::of_refusal(node, kv, refusal, &waiter.grant))?;
        }
    }
    Ok(())
}

/// Whether a request was not applied yet, and its client sends it again.
pub(crate) fn is_put_off(outcome: &Outcome) -> bool {
    matches!(outcome, Err(ErrorKind::Busy | ErrorKind::SequenceGap))
}

/// Whether an inode that was just made still has a name, or never had one.
fn is_there(kv: &dyn KvRead, ino: Ino) -> Result<bool, StorageError> {
    let attr = farshore_meta::query(kv, &Query::GetAttr { ino })?;
    Ok(matches!(attr, Ok(QueryReply::Attr(attr)) if attr.nlink > 0) || farshore_meta::awaits_its_creator(kv, ino)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asking(count: usize, bytes: usize) -> PendingBatch {
        let request = |sequence| SessionRequest {
            session: SessionId([1; 16]),
            sequence: Sequence(sequence),
            acknowledged: Sequence(0),
            at: None,
            op: Op::Unlink { parent: Ino(1), name: vec![b'a'] }.into(),
        };
        let tenure = Tenure { role: farshore_types::Role::Primary, rank: Default::default() };
        let requests = (0..count as u64)
            .map(|sequence| Queued {
                request: request(sequence),
                bytes,
                open: false,
                tenure,
                grant: Grant::ALL,
                actor: None,
                closed: None,
            })
            .collect();
        let mut backlog = PendingBatch { requests, ..PendingBatch::default() };
        backlog.count();
        backlog
    }

    const SET_OUT: u64 = 7;

    fn in_flight(entries: usize, callers: usize) -> InFlight {
        InFlight { entries, requests: 1, callers, proposed_us: SET_OUT, disk_idle: false }
    }

    #[test]
    fn an_entry_takes_what_fits_and_leaves_the_rest_counted() {
        let mut backlog = asking(5, BATCH_BYTES / 2);
        let taken =
            |backlog: &mut PendingBatch| backlog.take().iter().map(|queued| queued.request.sequence.0).collect::<Vec<_>>();
        assert_eq!(taken(&mut backlog), [0, 1]);
        assert!(backlog.fill_an_entry() && backlog.bytes == 3 * (BATCH_BYTES / 2));
        assert_eq!(taken(&mut backlog), [2, 3]);
        assert!(!backlog.fill_an_entry(), "one is left, of half an entry");
        assert_eq!((taken(&mut backlog), backlog.bytes, backlog.counted), (vec![4], 0, 0));
        assert_eq!(taken(&mut asking(2, BATCH_BYTES + 1)), [0], "one that is too long has an entry to itself");
    }

    #[test]
    fn a_second_entry_waits_for_half_of_the_callers() {
        let admits = |entries, callers, backlog| in_flight(entries, callers).admits(&asking(backlog, 1));
        assert!(admits(0, 99, 1) && !admits(0, 0, 0), "nobody waits while nothing is under way");
        assert!(admits(1, 2, 1), "two lone callers do not wait for each other");
        assert!(!admits(1, 64, 31) && admits(1, 64, 32));
        assert!(admits(1, 9999, BATCH), "a full one need not be fuller");
        assert!(!admits(IN_FLIGHT, 64, 64) && admits(IN_FLIGHT, 64, BATCH));
        assert!(!admits(FULL_IN_FLIGHT, 64, BATCH));
        let long = asking(2, BATCH_BYTES / 2);
        assert!(in_flight(1, 64).admits(&long), "long requests fill an entry too");
    }

    #[test]
    fn after_a_slow_flush_the_last_of_the_callers_are_not_waited_for() {
        let admits = |entries, backlog, took| {
            let mut in_flight = in_flight(entries, 64);
            in_flight.flushed(SET_OUT + took);
            in_flight.admits(&asking(backlog, 1))
        };
        assert!(!admits(1, 23, SLOW_FLUSH_US) && admits(1, 24, SLOW_FLUSH_US));
        assert!(!admits(1, 31, SLOW_FLUSH_US - 1), "the disk is soon done with one more");
        assert!(!admits(IN_FLIGHT, 64, SLOW_FLUSH_US), "one is being applied, another one syncs");
        assert!(!admits(1, 0, SLOW_FLUSH_US), "nobody waits");
        let mut next = in_flight(1, 64);
        next.flushed(SET_OUT + SLOW_FLUSH_US);
        next.proposed(SET_OUT, 1);
        next.ends(1);
        assert!(!next.admits(&asking(29, 1)) && next.admits(&asking(30, 1)), "the next one has a flush before it again");
    }

    #[test]
    fn callers_who_left_are_forgotten() {
        let mut in_flight = InFlight::default();
        in_flight.count_callers(&asking(256, 1));
        assert_eq!(in_flight.callers, 256);
        for _ in 0..64 {
            in_flight.count_callers(&asking(2, 1));
            in_flight.proposed(0, 2);
            in_flight.ends(2);
        }
        in_flight.count_callers(&asking(2, 1));
        assert_eq!(in_flight.callers, 2);
    }

    #[test]
    fn a_place_comes_back_from_a_task_that_was_dropped() {
        let (back, mut ended) = mpsc::channel(FULL_IN_FLIGHT);
        let slot = InFlightSlot { requests: 7, back };
        drop(async move { drop(slot) });
        assert_eq!(ended.try_recv(), Ok(7));
    }
}
