//! The parts that all tasks of a world share: network, buckets, dice, trace, client reports, arena, history record and oracle.

use crate::bucket::Buckets;
use crate::client_reports::ClientReports;
use crate::dice::Dice;
use crate::net::Net;
use crate::nodes::{self, US};
use crate::oracle::Oracle;
use crate::trace::{Trace, now_us};
use crate::witness::SimWitness;
use farshore_history::{Arena, Record};
use farshore_types::{Locked, MACHINE_VERSION};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

/// The newest version of the state machine that nodes know. It is one above this build's version and changes nothing, so
/// that there is always a version to which a volume can be raised.
pub const NEWEST_VERSION: u32 = MACHINE_VERSION + 1;
/// The name of the simulated volume.
pub const VOLUME: &str = "sim";

/// The shared parts of a world.
pub struct Common {
    pub dice: Arc<Dice>,
    pub trace: Arc<Trace>,
    pub net: Arc<Net>,
    pub buckets: Arc<Buckets>,
    pub reports: Arc<ClientReports>,
    pub oracle: Arc<Oracle>,
    arena: Mutex<Arena>,
    record: Mutex<Record>,
    faulty: AtomicBool,
    writing: AtomicBool,
    over: AtomicBool,
    writers: AtomicU64,
    /// The position of the node that knows one version less than the others. A value beyond all positions: none.
    older: AtomicUsize,
    /// Whether the groups of nodes that start from now on rest when they are idle.
    pub rests: AtomicBool,
    /// Whether the writer of a hot page goes on. It outlasts the other writers.
    pub is_hot: AtomicBool,
    /// Is set before the first node starts, if the world has one.
    pub witness: OnceLock<SimWitness>,
}

impl Common {
    /// Only a world with one history can be judged by the [`Oracle`].
    pub fn new(net: Arc<Net>, is_judged: bool) -> Arc<Self> {
        let buckets = Arc::new(Buckets::default());
        let oracle = Oracle::new(US, buckets.clone(), net.trace.clone(), nodes::storages(&net), !is_judged);
        Arc::new(Common {
            dice: net.dice.clone(),
            trace: net.trace.clone(),
            net,
            buckets,
            reports: Arc::default(),
            oracle,
            arena: Mutex::new(Arena::new(0, true)),
            record: Mutex::default(),
            faulty: AtomicBool::new(false),
            writing: AtomicBool::new(true),
            over: AtomicBool::new(false),
            writers: AtomicU64::new(0),
            older: AtomicUsize::new(usize::MAX),
            rests: AtomicBool::new(false),
            is_hot: AtomicBool::new(false),
            witness: OnceLock::new(),
        })
    }

    /// The arena, which draws the callers' operations.
    pub fn arena(&self) -> MutexGuard<'_, Arena> {
        self.arena.locked()
    }

    /// The record of the callers' history.
    pub fn record(&self) -> MutexGuard<'_, Record> {
        self.record.locked()
    }

    /// The time for the history record, in nanoseconds.
    pub fn record_time(&self) -> u64 {
        now_us() * 1000
    }

    pub fn volume(&self) -> &'static str {
        VOLUME
    }

    /// Makes the node at this position know one version less from its next start on; `None`: all nodes know the newest version.
    pub fn set_older(&self, at: Option<usize>) {
        self.older.store(at.unwrap_or(usize::MAX), Ordering::Relaxed);
    }

    /// The version of the state machine that a node at this position knows if it starts now.
    pub fn machine(&self, at: usize) -> u32 {
        if self.older.load(Ordering::Relaxed) == at { MACHINE_VERSION } else { NEWEST_VERSION }
    }

    /// Whether workers may fail.
    pub fn is_faulty(&self) -> bool {
        self.faulty.load(Ordering::Relaxed)
    }

    pub fn set_faulty(&self, faulty: bool) {
        self.faulty.store(faulty, Ordering::Relaxed);
    }

    /// Whether writers begin new operations.
    pub fn is_writing(&self) -> bool {
        self.writing.load(Ordering::Relaxed)
    }

    pub fn stop_writing(&self) {
        self.writing.store(false, Ordering::Relaxed);
    }

    /// Counts a writer or caller that begins.
    pub fn writer_began(&self) {
        self.writers.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a writer or caller that has ended: it has all its answers, or its session is lost.
    pub fn writer_ended(&self) {
        self.writers.fetch_sub(1, Ordering::Relaxed);
    }

    /// Whether all writers and callers have ended.
    pub fn is_quiet(&self) -> bool {
        self.writers.load(Ordering::Relaxed) == 0
    }

    pub fn is_over(&self) -> bool {
        self.over.load(Ordering::Relaxed)
    }

    pub fn end(&self) {
        self.over.store(true, Ordering::Relaxed);
    }
}
