//! The disk of a simulated node. Log entries become durable after a virtual delay, and a kill loses those that are not yet
//! durable. The state survives a kill, as LMDB's pages in the page cache do. After a power cut it is rebuilt from a
//! checkpoint.

use crate::dice::Dice;
use crate::plant::{self, Fault};
use crate::trace::now_us;
use farshore_meta::kv::{KvRead, Memory, Space, StorageError, Store};
use farshore_primary::raft::MemoryLog;
use farshore_primary::raft::log::{Flushed, LogFailure, RaftLog, Record};
use farshore_primary::raft::snapshot::{CheckpointError, Checkpoints, restore};
use farshore_primary::raft::stored;
use farshore_primary::raft::types::LogId;
use farshore_primary::voting::{PURGED, VotingState};
use farshore_types::RaftIndex;
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// The duration of an ordinary flush and of a slow one, in microseconds.
const FLUSH_US: (u64, u64) = (100, 3_000);
const SLOW_FLUSH_US: (u64, u64) = (20_000, 400_000);
const SLOW_PERMILLE: u64 = 15;

const NO_FLUSH: &str = "planted flush error";

/// The log on a simulated disk.
#[derive(Clone)]
pub struct SimDisk {
    log: MemoryLog,
    dice: Arc<Dice>,
    /// The next flush and every later one fails; a failed flush is never retried (law 24).
    failing: Arc<AtomicBool>,
    /// Unless it is 0, a flush ends only at a multiple of so many microseconds.
    period_us: Arc<AtomicU64>,
}

impl SimDisk {
    pub fn new(dice: Arc<Dice>) -> Self {
        SimDisk { log: MemoryLog::delayed(), dice, failing: Arc::default(), period_us: Arc::default() }
    }

    /// The disk after a kill. It has a log of its own, so that tasks of the dead process cannot change it.
    pub fn survivor(&self) -> Result<Self, LogFailure> {
        let log = self.log.survivor();
        // The opening of a node's directory finishes a purge whose point was stored before the disk failed.
        if let Some(bytes) = log.load_small(PURGED)? {
            let purged: LogId = postcard::from_bytes(&bytes).map_err(|error| LogFailure(error.to_string()))?;
            log.purge(stored(purged.index))?;
        }
        Ok(SimDisk { log, dice: self.dice.clone(), failing: Arc::default(), period_us: Arc::default() })
    }

    /// Makes every further flush fail.
    pub fn break_flushes(&self) {
        self.failing.store(true, Ordering::Relaxed);
    }

    /// Makes the disk so slow that it flushes only once in each period; 0 ends that.
    pub fn flush_every(&self, period_us: u64) {
        self.period_us.store(period_us, Ordering::Relaxed);
    }

    /// Fails like an append whose flush fails. Called by operations that must be durable when they return.
    fn flushes(&self) -> Result<(), LogFailure> {
        if !self.failing.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.log.fail(NO_FLUSH);
        Err(LogFailure(NO_FLUSH.to_owned()))
    }

    /// Whether the node has lost nothing that it acknowledged.
    pub fn is_whole(&self) -> bool {
        VotingState::load(&self.log).is_ok_and(|voting_state| voting_state == VotingState::Member)
    }

    /// Marks the log as untrusted, as a real node does when it opens its directory after a failed flush.
    pub fn distrust(&self) -> Result<(), LogFailure> {
        VotingState::healing("an earlier flush had failed").store(&self.log)
    }

    /// Cuts the log before the damage and takes the node's vote away, as a real node does when it opens a damaged log.
    pub fn lose_from(&self, from: RaftIndex, voting_state: &VotingState) -> Result<(), LogFailure> {
        voting_state.store(&self.log)?;
        self.log.truncate_after(RaftIndex(from.0.saturating_sub(1)))
    }

    /// The last entry that would survive a power cut, whatever the node believes.
    pub fn durable(&self) -> RaftIndex {
        self.log.flushed()
    }
}

impl RaftLog for SimDisk {
    fn append(&self, records: Vec<Record>, done: Flushed) {
        self.log.append(records, done);
        let (low, high) = if self.dice.chance(SLOW_PERMILLE) { SLOW_FLUSH_US } else { FLUSH_US };
        let period_us = self.period_us.load(Ordering::Relaxed);
        let rest_us = now_us().checked_rem(period_us).map_or(0, |passed| period_us - passed);
        let (log, delay) = (self.log.clone(), Duration::from_micros(self.dice.between(low, high).max(rest_us)));
        let failing = self.failing.clone();
        drop(SimRuntime::spawn(async move {
            SimRuntime::sleep(delay).await;
            if failing.load(Ordering::Relaxed) {
                log.fail(NO_FLUSH);
            } else {
                log.flush();
            }
        }));
    }

    fn read(&self, from: RaftIndex, to: RaftIndex, max_bytes: usize) -> Result<Vec<Record>, LogFailure> {
        self.log.read(from, to, max_bytes)
    }

    fn truncate_after(&self, index: RaftIndex) -> Result<(), LogFailure> {
        self.flushes()?;
        self.log.truncate_after(index)
    }

    fn purge(&self, upto: RaftIndex) -> Result<(), LogFailure> {
        self.flushes()?;
        self.log.purge(upto)
    }

    fn last(&self) -> RaftIndex {
        self.log.last()
    }

    fn flushed(&self) -> RaftIndex {
        if plant::is(Fault::ApplyAheadOfLog) { self.log.last().max(self.log.flushed()) } else { self.log.flushed() }
    }

    fn bytes_above(&self, index: RaftIndex) -> u64 {
        self.log.bytes_above(index)
    }

    fn retained_bytes(&self) -> u64 {
        self.log.retained_bytes()
    }

    fn load_small(&self, name: &str) -> Result<Option<Vec<u8>>, LogFailure> {
        self.log.load_small(name)
    }

    fn store_small(&self, name: &str, bytes: &[u8]) -> Result<(), LogFailure> {
        self.log.store_small(name, bytes)
    }

    fn failure(&self) -> Option<LogFailure> {
        self.log.failure()
    }

    fn forget_failure(&self) -> Result<(), LogFailure> {
        self.log.forget_failure()
    }
}

/// A copy of a state, as a killed process leaves it in the page cache.
pub fn copy_state(of: &Memory) -> Result<Memory, StorageError> {
    let copy = Memory::new();
    let from = of.read()?;
    let mut to = copy.write()?;
    for space in Space::ALL {
        for row in from.scan(space, &[], None)? {
            let (key, value) = row?;
            to.put(space, key, value)?;
        }
    }
    to.commit()?;
    Ok(copy)
}

/// A copy of the checkpoints, which are always durable.
pub fn copy_checkpoints(of: &Checkpoints) -> Result<Checkpoints, CheckpointError> {
    let copy = Checkpoints::in_memory();
    for (meta, body) in of.all().into_iter().rev() {
        copy.receive(&meta, &mut *body.open()?)?;
    }
    Ok(copy)
}

/// The state after a power cut: the newest checkpoint, or an empty state. The log supplies the entries after it.
pub fn rebuilt_state(checkpoints: &Checkpoints) -> Result<Memory, CheckpointError> {
    let store = Memory::new();
    if let Some((_, body)) = checkpoints.newest() {
        restore(&store, &body)?;
    }
    Ok(store)
}

/// Keys and values.
pub type Rows = std::collections::BTreeMap<Vec<u8>, Vec<u8>>;

/// All rows of a space, for comparisons.
pub fn rows(kv: &dyn KvRead, space: Space) -> Result<Rows, StorageError> {
    kv.scan(space, &[], None)?.map(|row| row.map(|(key, value)| (key.to_vec(), value.to_vec()))).collect()
}
