//! The oracle judges a world: it reads every node's disk, extends the reference model by the entries that the primary has
//! applied, and checks the invariants. It changes nothing.

use crate::bucket::Buckets;
use crate::client_reports::Answered;
use crate::disk::SimDisk;
use crate::invariants;
use crate::model::Model;
use crate::nodes::{EU, US};
use crate::trace::Trace;
use crate::world_state::{NodeState, WorldState};
use farshore_meta::kv::{Memory, Store};
use farshore_primary::Proposal;
use farshore_primary::local;
use farshore_primary::raft::log::RaftLog;
use farshore_primary::raft::snapshot::Checkpoints;
use farshore_primary::raft::stored;
use farshore_primary::raft::types::{Entry, EntryPayload};
use farshore_types::{BlockKey, ClusterId, Locked, LogIndex, RaftIndex};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};

/// The most answers that wait until their entries appear in the history (law 27).
const ANSWERS: usize = 4096;

/// Whether a node's cluster counts on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    Member,
    /// The node is gone, and is still a voter.
    Lost,
    /// Another node has taken its place.
    Replaced,
}

/// The durable parts of one node, and how far the oracle has read them.
pub struct NodeStorage {
    pub name: String,
    pub cluster: ClusterId,
    pub running: bool,
    pub place: Place,
    pub store: Memory,
    pub disk: SimDisk,
    pub checkpoints: Arc<Checkpoints>,
    pub looked: LogIndex,
}

/// Judges a world.
pub struct Oracle {
    primary: ClusterId,
    buckets: Arc<Buckets>,
    trace: Arc<Trace>,
    storages: Mutex<Vec<NodeStorage>>,
    model: Mutex<Model>,
    answers: Mutex<VecDeque<Answered>>,
    promised: Mutex<BTreeMap<ClusterId, LogIndex>>,
    blind: bool,
}

type Read<T> = Result<T, String>;

pub fn or_unreadable<T, E: std::fmt::Display>(result: Result<T, E>) -> Read<T> {
    result.map_err(|error| format!("a node's state cannot be read: {error}"))
}

impl Oracle {
    /// A `blind` oracle checks nothing, to show that the clients' history alone reveals a fault.
    pub fn new(
        primary: ClusterId,
        buckets: Arc<Buckets>,
        trace: Arc<Trace>,
        storages: Vec<NodeStorage>,
        blind: bool,
    ) -> Arc<Self> {
        let (model, answers, promised) = (Mutex::default(), Mutex::default(), Mutex::default());
        Arc::new(Oracle { primary, buckets, trace, storages: Mutex::new(storages), model, answers, promised, blind })
    }

    pub fn storages(&self) -> MutexGuard<'_, Vec<NodeStorage>> {
        self.storages.locked()
    }

    pub fn model(&self) -> MutexGuard<'_, Model> {
        self.model.locked()
    }

    /// Whether any node of a region's cluster owes a block.
    pub fn is_owed(&self, region: ClusterId, block: BlockKey) -> bool {
        self.storages().iter().filter(|storage| storage.cluster == region).any(|storage| {
            let owed = storage.store.read().and_then(|kv| farshore_syncer::owed(&*kv, block));
            owed.map_or(true, |owed| owed.is_some())
        })
    }

    /// The checksum of a block in metadata.
    pub fn checksum(&self, block: BlockKey) -> Option<u32> {
        self.model().blocks.get(&block).map(|interval| interval.crc32c)
    }

    /// Checks all invariants. Writes observations and violations to the trace.
    pub fn look(&self, answers: Vec<Answered>) {
        if self.blind {
            return;
        }
        self.answers.locked().extend(answers);
        if let Err(what) = self.observe() {
            self.trace.broken(what);
        }
    }

    fn observe(&self) -> Read<()> {
        self.extend_history()?;
        let answers: Vec<Answered> = self.answers.locked().drain(..).take(ANSWERS).collect();
        self.with_state(answers, |state| {
            for node in &state.nodes {
                let synced = node.data_synced.map_or("null".to_owned(), |at| at.to_string());
                let (name, index, floor, applied) = (&node.name, node.index, node.floor, node.applied);
                let digest = node.digest.0 as u64;
                self.trace.say(format!("{name} index {index} digest {digest:016x} synced {synced} floor {floor} raft {applied}"));
                if node.skipped {
                    self.trace.say(format!("{name} has taken a snapshot"));
                }
            }
            invariants::check(state)
        })?
    }

    /// Why the world has not converged; `None` if it has.
    pub fn why_not_converged(&self) -> Option<String> {
        if self.blind {
            return None;
        }
        let converged = self.extend_history().and_then(|()| self.with_state(vec![], invariants::converged::check)?);
        converged.err()
    }

    /// Calls `look` with the present state of the world.
    pub fn with_state<T>(&self, answers: Vec<Answered>, look: impl FnOnce(&WorldState<'_>) -> T) -> Read<T> {
        let is_judged = |storage: &&mut NodeStorage| storage.place != Place::Replaced;
        let nodes = self.storages().iter_mut().filter(is_judged).map(state_of).collect::<Read<Vec<_>>>()?;
        let model = self.model();
        let buckets = self.buckets.lock();
        let mut promised = self.promised.locked();
        for node in &nodes {
            let highest = promised.entry(node.cluster).or_default();
            *highest = node.floor.max(*highest);
        }
        let promised = promised.clone();
        Ok(look(&WorldState { primary: self.primary, nodes, model: &model, buckets: &buckets, answers, promised }))
    }

    /// Checks a deletion before it happens.
    pub fn deletes(&self, region: ClusterId, block: BlockKey) {
        if self.blind {
            return;
        }
        let checked = self.extend_history().and_then(|()| {
            let floors = [(US, self.promised_floor(US)?), (EU, self.promised_floor(EU)?)];
            invariants::deletion::check(&self.model(), block, &floors)
        });
        if let Err(what) = checked {
            self.trace.broken(format!("deletion in region {region}: {what}"));
        }
    }

    /// The highest floor that a cluster has ever had. Its logs keep that floor while all its nodes have lost their states.
    fn promised_floor(&self, cluster: ClusterId) -> Read<LogIndex> {
        let present = self.floor(cluster)?;
        Ok(present.max(self.promised.locked().get(&cluster).copied().unwrap_or_default()))
    }

    /// The highest floor that the state of any node of a cluster has.
    pub fn floor(&self, cluster: ClusterId) -> Read<LogIndex> {
        let mut highest = LogIndex(0);
        for storage in self.storages().iter().filter(|storage| storage.cluster == cluster) {
            let kv = or_unreadable(storage.store.read())?;
            if or_unreadable(farshore_syncer::home(&*kv))?.is_some() {
                let lineage = or_unreadable(farshore_meta::header(&*kv))?.lineage;
                highest = highest.max(or_unreadable(farshore_syncer::floor(&*kv, &lineage))?);
            }
        }
        Ok(highest)
    }

    /// Adds every entry that any node of the primary has applied to the reference model.
    fn extend_history(&self) -> Read<()> {
        let storages = self.storages();
        let mut model = self.model();
        loop {
            let next = model.last().next();
            let (mut needed, mut found) = (false, None);
            for storage in storages.iter().filter(|storage| storage.cluster == self.primary) {
                let kv = or_unreadable(storage.store.read())?;
                if or_unreadable(farshore_meta::header(&*kv))?.index < next {
                    continue;
                }
                needed = true;
                let position = or_unreadable(local::position(&*kv, next))?;
                found = position.map(|at| canonical_at(&storage.disk, at.raft)).transpose()?.flatten();
                if found.is_some() {
                    break;
                }
            }
            match found {
                Some(canonical) => model.take(canonical)?,
                None if needed => return Err(format!("chained: no node of the primary holds entry {next} any more")),
                None => return Ok(()),
            }
        }
    }
}

/// The shared entry at an index of a node's log; `None` if the log no longer has it.
pub fn canonical_at(disk: &SimDisk, at: RaftIndex) -> Read<Option<Vec<u8>>> {
    let records = or_unreadable(disk.read(at, at, usize::MAX))?;
    let Some((_, bytes)) = records.first() else { return Ok(None) };
    let entry: Entry = or_unreadable(postcard::from_bytes(bytes))?;
    let EntryPayload::Normal(payload) = entry.payload else { return Err(format!("chained: {at} is no shared entry")) };
    match or_unreadable(Proposal::decode(&payload.0))? {
        Proposal::Shared(canonical) | Proposal::Mirrored { canonical, .. } => Ok(Some(canonical)),
        _ => Err(format!("chained: {at} is no shared entry")),
    }
}

fn state_of(storage: &mut NodeStorage) -> Read<NodeState> {
    let kv = or_unreadable(storage.store.read())?;
    let header = or_unreadable(farshore_meta::header(&*kv))?;
    let applied = or_unreadable(local::applied(&*kv))?.log_id.map_or(RaftIndex(0), |id| stored(id.index));
    // A leader's snapshot is durable as a checkpoint before it becomes the state. The log then follows by a purge, which a
    // disk with failing flushes refuses. The node stops with a state above its log, and has lost nothing.
    let checkpoint = storage.checkpoints.newest().and_then(|(meta, _)| meta.last_log_id).map(|id| stored(id.index));
    let refused = checkpoint.filter(|_| storage.disk.failure().is_some());
    let mut node = NodeState {
        name: storage.name.clone(),
        cluster: storage.cluster,
        running: storage.running,
        index: header.index,
        chain: header.chain,
        digest: or_unreadable(farshore_meta::digest(&*kv))?,
        trimmed: or_unreadable(farshore_meta::lowest_reachable(&*kv))?,
        applied,
        durable: storage.disk.durable().max(refused.unwrap_or_default()),
        diverged: or_unreadable(local::diverged(&*kv))?.is_some(),
        ..NodeState::default()
    };
    let first = or_unreadable(local::first_position(&*kv))?.unwrap_or(header.index.next());
    for index in storage.looked.next().max(first).0..=header.index.0 {
        let chain = or_unreadable(local::position(&*kv, LogIndex(index)))?.map(|position| position.chain);
        node.fresh.push((LogIndex(index), chain));
    }
    // These entries were never in the cluster's own log, because a snapshot of the primary brought them.
    node.skipped =
        first > storage.looked.next() && storage.looked > LogIndex(0) && node.trimmed < first && node.trimmed > storage.looked;
    storage.looked = header.index;
    if or_unreadable(farshore_syncer::home(&*kv))?.is_some() {
        let marks = or_unreadable(farshore_syncer::watermarks(&*kv, header.index, &header.lineage))?;
        node.data_synced = marks.data_synced;
        node.floor = marks.floor;
        node.blocks_behind = marks.blocks_behind;
        node.deletions_held = marks.deletion_held.blocks;
        for other in [US, EU].into_iter().filter(|other| *other != storage.cluster) {
            let known = or_unreadable(farshore_syncer::known_floor(&*kv, other, &header.lineage))?;
            node.known_floors.push((other, known));
        }
    }
    Ok(node)
}
