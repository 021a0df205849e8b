//! Applies entries on a thread of its own: in groups, each in one transaction, and only entries that this node's own log has
//! flushed (law 5). A storage error stops the node; it never becomes a reply.
//!
//! openraft hands over committed entries a few at a time, and each transaction has a fixed cost. So the applier reads ahead: it
//! also applies the next entries that are committed and flushed, and keeps their responses until openraft hands those entries
//! over. The state may therefore be ahead of openraft's applied index, but never of the commit index.

use super::Observer;
use super::log::{LogFailure, RaftLog};
use super::log_store::stored;
use super::types::{Entry, EntryPayload, Membership, Response, StoredMembership, Types};
use crate::machine::apply::{ApplyContext, ApplyError, apply};
use crate::machine::local;
use crate::machine::proposal::Proposal;
use crate::machine::store::SharedStore;
use farshore_meta::Applied;
use farshore_meta::kv::{KvWrite, StorageError, Store};
use farshore_types::{NodeId, RaftIndex};
use openraft::AsyncRuntime;
use openraft::storage::EntryResponder;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Most entries that share one transaction (law 27).
pub const GROUP: usize = 256;
/// A transaction takes no further entry after so many bytes, which are some thousand creates.
pub const GROUP_BYTES: usize = 256 << 10;

/// The highest entry known to be committed, as an index of our log. openraft hands over only entries up to it.
#[derive(Clone, Default)]
pub struct Committed(Arc<AtomicU64>);

impl Committed {
    /// Records that all entries up to `index` (inclusive) are committed.
    pub fn raise(&self, index: RaftIndex) {
        self.0.fetch_max(index.0, Ordering::Release);
    }

    pub fn get(&self) -> RaftIndex {
        RaftIndex(self.0.load(Ordering::Acquire))
    }
}

/// Why a group was not applied. Each of these errors stops the node.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error(transparent)]
    Log(#[from] LogFailure),
    #[error("an entry of the log cannot be read: {0}")]
    Entry(#[from] postcard::Error),
}

impl From<StorageError> for Failure {
    fn from(error: StorageError) -> Self {
        Failure::Apply(error.into())
    }
}

/// Records which members this entry removes. A removed node can never be a member again, and every node knows that from this
/// entry on.
fn record_removed(kv: &mut dyn KvWrite, before: &StoredMembership, after: &Membership) -> Result<(), StorageError> {
    for (id, member) in before.nodes().filter(|(id, _)| after.get_node(id).is_none()) {
        local::set_removed(kv, NodeId(*id), &member.name)?;
    }
    Ok(())
}

/// The time that each request takes longer, if a benchmark lets one small machine stand for many (`bench/zones`).
fn brake() -> Option<Duration> {
    let rate = std::env::var("FARSHORE_BENCH_APPLY_RATE").ok()?.parse().ok()?;
    let brake = Duration::from_secs(1).checked_div(rate)?;
    tracing::warn!(rate, "FARSHORE_BENCH_APPLY_RATE caps the requests that this group applies in a second");
    Some(brake)
}

/// Applies the entries of one node, on a thread of its own.
pub struct Applier {
    own: ApplyContext,
    store: SharedStore,
    log: Arc<dyn RaftLog>,
    committed: Committed,
    observer: Arc<dyn Observer>,
    /// Responses of entries that were applied ahead, in order; the first is that of the entry `ahead_first`.
    ahead: VecDeque<Response>,
    ahead_first: RaftIndex,
    brake: Option<Duration>,
}

impl Applier {
    pub fn new(
        own: ApplyContext,
        store: SharedStore,
        log: Arc<dyn RaftLog>,
        committed: Committed,
        observer: Arc<dyn Observer>,
    ) -> Applier {
        Applier { own, store, log, committed, observer, ahead: VecDeque::new(), ahead_first: RaftIndex(0), brake: brake() }
    }

    /// Applies a group that openraft hands over, and sends the responses. The log must have flushed the whole group.
    pub fn take<R: AsyncRuntime>(&mut self, group: Vec<EntryResponder<Types<R>>>) -> io::Result<()> {
        let (mut entries, mut responders) = (Vec::with_capacity(group.len()), Vec::with_capacity(group.len()));
        for (entry, responder) in group {
            match self.applied_ahead(&entry) {
                Some(response) => responder.into_iter().for_each(|responder| responder.send(response.clone())),
                None => {
                    entries.push(entry);
                    responders.push(responder);
                }
            }
        }
        if entries.is_empty() {
            return Ok(());
        }
        let responses = self.apply_with_ahead(entries).map_err(|error| {
            self.observer.stopped(&error.to_string());
            io::Error::other(error)
        })?;
        for (responder, response) in responders.into_iter().zip(responses) {
            if let Some(responder) = responder {
                responder.send(response);
            }
        }
        Ok(())
    }

    /// Whether the entry at `index` is applied already, before openraft hands it over.
    pub fn is_ahead_of(&self, index: RaftIndex) -> bool {
        index.0 < self.ahead_first.0 + self.ahead.len() as u64
    }

    /// Forgets the responses of entries applied ahead, because a snapshot has replaced the state.
    pub fn forget(&mut self) {
        self.ahead.clear();
    }

    fn applied_ahead(&mut self, entry: &Entry) -> Option<Response> {
        let response = self.ahead.pop_front()?;
        assert_eq!(stored(entry.log_id.index), self.ahead_first, "entries are handed over in order, each once");
        self.ahead_first.0 += 1;
        Some(response)
    }

    /// Applies `entries` together with the entries that it reads ahead. Returns the responses of `entries` and keeps the others.
    fn apply_with_ahead(&mut self, mut entries: Vec<Entry>) -> Result<Vec<Response>, Failure> {
        assert!(self.ahead.is_empty(), "what was applied ahead comes first");
        let asked = entries.len();
        self.read_ahead(&mut entries)?;
        let alone = entries.iter().rposition(|entry| needs_own_transaction(Some(entry)));
        let mut responses = match alone.filter(|_| entries.len() > 1) {
            None => self.apply_group(&entries)?,
            Some(at) => {
                assert_eq!(at + 1, entries.len(), "a group ends with the entry that stands alone");
                let mut responses = self.apply_group(&entries[..at])?;
                responses.extend(self.apply_group(&entries[at..])?);
                responses
            }
        };
        self.ahead = responses.drain(asked..).collect();
        self.ahead_first = stored(entries[asked - 1].log_id.index + 1);
        Ok(responses)
    }

    /// Adds the next entries after `entries` that are committed and flushed, within a group's bounds.
    fn read_ahead(&self, entries: &mut Vec<Entry>) -> Result<(), Failure> {
        let mut bytes: usize = entries.iter().map(payload_bytes).sum();
        let Some(last) = entries.last().filter(|last| !needs_own_transaction(Some(last))) else { return Ok(()) };
        let mut next = RaftIndex(stored(last.log_id.index).0 + 1);
        let upto = self.committed.get().min(self.log.flushed());
        if next > upto || entries.len() >= GROUP || bytes >= GROUP_BYTES {
            return Ok(());
        }
        for (index, record) in self.log.read(next, upto, GROUP_BYTES - bytes)? {
            // If the log was purged meanwhile, it continues at a later index. openraft then hands over the right entries.
            if index != next || entries.len() >= GROUP || bytes >= GROUP_BYTES {
                break;
            }
            let entry: Entry = postcard::from_bytes(&record)?;
            if needs_own_transaction(Some(&entry)) {
                break;
            }
            bytes += record.len();
            next.0 += 1;
            entries.push(entry);
        }
        Ok(())
    }

    fn apply_group(&self, entries: &[Entry]) -> Result<Vec<Response>, Failure> {
        let old = if needs_own_transaction(entries.first()) { Some(self.store.read()?) } else { None };
        let mut kv = self.store.write()?;
        let mut position = local::applied(&*kv)?;
        let (mut responses, mut applied, mut local_changed) = (Vec::with_capacity(entries.len()), vec![], false);
        for entry in entries {
            let response = match &entry.payload {
                EntryPayload::Blank => Response::Nothing,
                EntryPayload::Membership(membership) => {
                    record_removed(&mut *kv, &position.membership, membership)?;
                    position.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                    Response::Nothing
                }
                EntryPayload::Normal(payload) => {
                    let effect = apply(&mut *kv, self.own, stored(entry.log_id.index), &payload.0, old.as_deref())?;
                    local_changed |= effect.applied.is_none();
                    applied.extend(effect.applied);
                    effect.response
                }
            };
            position.log_id = Some(entry.log_id);
            responses.push(response);
        }
        local::set_applied(&mut *kv, &position)?;
        if let Some(brake) = self.brake {
            let requests =
                |response: &Response| if let Response::Shared { outcomes, .. } = response { outcomes.len() } else { 0 };
            std::thread::sleep(brake * responses.iter().map(requests).sum::<usize>() as u32);
        }
        self.observer.committing(&applied);
        kv.commit()?;
        self.notify(&applied, local_changed);
        Ok(responses)
    }

    fn notify(&self, applied: &[Applied], local_changed: bool) {
        for applied in applied {
            self.observer.applied(applied);
        }
        if local_changed {
            self.observer.local_changed();
        }
    }
}

/// Bytes that count against a group's bound.
pub fn payload_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(payload) => payload.0.len(),
        _ => 0,
    }
}

/// Whether an entry needs a transaction of its own, because it reads the state from before that transaction.
pub fn needs_own_transaction(entry: Option<&Entry>) -> bool {
    matches!(entry.map(|entry| &entry.payload), Some(EntryPayload::Normal(payload)) if Proposal::is_reset_commit(&payload.0))
}
