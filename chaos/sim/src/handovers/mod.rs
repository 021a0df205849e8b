//! A volume changes hands at random among three clusters, with a data region, from a seed (laws 7, 13, 14, 19 to 22).
//!
//! Whole nodes are too slow for thousands of seeds. So a cluster here is one store in memory and a list of entries, and a queue of
//! proposals stands in for Raft: they may be delayed, lost or duplicated. Apply, the steps of a handover, the recorder of losses, the
//! ledger with its floors, and the merge of the manifest are the real code. The loops that call them, and the clients, are imitations.
//! No gate and no lease delays anything, so safety rests on apply alone. The witness is not part of this world.
//!
//! The oracle remembers every entry that any primary has committed. The checks compare with it at random times, and after all faults
//! have ended. Everything is synchronous, and the same seed gives the same trace.

mod blocks;
mod checks;
mod clients;
mod cluster;
mod expiry;
mod journals;
mod leader;
mod operator;
mod oracle;
mod packs;
mod steering;
mod trees;
mod upkeep;
mod world;

pub use expiry::repeat_and_expire;

use crate::{Failure, panics};
use farshore_meta::MetaFault;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use world::World;

/// An error ends the world: a check has failed, or the real code would have stopped its node.
type Checked<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// A law that a test breaks on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A dropped block is deleted at once (14).
    DeletionWithoutFloors,
    /// A fenced cluster applies its own entries (19). Only builds with debug assertions have this fault.
    FenceIgnored,
    /// A frozen primary takes its target's silence for a void attempt (21).
    ThawByTimeout,
    /// The manifest keeps operations that their clients have repeated (22).
    RepeatsListed,
    /// The first records of a cluster's part do not reach the manifest (22).
    PageDropped,
    /// A reader does not fall back on the sources of a slice (32).
    SourcesIgnored,
    /// Only a repack has no sources (32).
    RepackWithoutSources,
    /// Sources are deleted although a region without a cluster lacks their copy (32).
    SourcesDeleted,
    /// Deletions do not wait for backups (14).
    BackupsIgnored,
    /// A cluster judges a token by its shared state alone, so a rewind makes a revoked token valid again (20).
    RevocationsRewound,
    /// A snapshot is expected to show the tree of the moment when its job ends, as a copy without kept rows would.
    SnapshotTakenLate,
    /// A broken rule of journals or packs (10, 14). Only builds with debug assertions have these faults.
    Meta(MetaFault),
}

/// The trace and the events of one simulated world.
#[derive(Debug, Default)]
pub struct Report {
    pub trace: Vec<String>,
    /// The kinds of events that occurred.
    pub events: BTreeSet<&'static str>,
}

impl Report {
    /// Notes an event at a cluster, or in its region.
    fn note(&mut self, at: usize, event: &'static str) {
        self.events.insert(event);
        self.say(at, event);
    }

    fn say(&mut self, at: usize, line: impl std::fmt::Display) {
        self.trace.push(format!("@{at} {line}"));
    }
}

/// Runs the world of a seed.
pub fn run(seed: u64, fault: Option<Fault>) -> Result<Report, Box<Failure>> {
    run_world(World::new(seed, fault), seed, "handovers")
}

/// Runs the mixed world of a seed. It has the newest version, and adds merges, salvages, backups, tokens, pauses, and a region that
/// comes and goes.
pub fn run_mixed(seed: u64, fault: Option<Fault>) -> Result<Report, Box<Failure>> {
    let mut world = World::new(seed, fault);
    (world.is_mixed, world.has_slow_data_region) = (true, seed.is_multiple_of(2));
    run_world(world, seed, "upkeep")
}

/// Runs a mixed world that also has clones of trees, snapshots, quotas that refuse, and repairs.
pub fn run_with_trees(seed: u64, fault: Option<Fault>) -> Result<Report, Box<Failure>> {
    let mut world = World::new(seed, fault);
    (world.is_mixed, world.has_trees, world.has_heavy_tree) = (true, true, seed.is_multiple_of(12));
    run_world(world, seed, "trees")
}

/// Runs a mixed world whose clients also write packs and repack them. Every third one has trees too.
pub fn run_with_packs(seed: u64, fault: Option<Fault>) -> Result<Report, Box<Failure>> {
    let mut world = World::new(seed, fault);
    (world.is_mixed, world.has_packs, world.has_trees) = (true, true, seed.is_multiple_of(3));
    world.has_slow_data_region = seed % 3 == 1;
    run_world(world, seed, "packs")
}

/// `scenario` is the module whose test `replay` repeats the world.
fn run_world(mut world: World, seed: u64, scenario: &'static str) -> Result<Report, Box<Failure>> {
    let fault = world.fault;
    farshore_primary::plant::set_fence_ignored(fault == Some(Fault::FenceIgnored));
    farshore_meta::set_meta_fault(if let Some(Fault::Meta(fault)) = fault { Some(fault) } else { None });
    panics::watch();
    let lived = catch_unwind(AssertUnwindSafe(|| world.live())).unwrap_or_else(|_| Err(panics::take().join("; ").into()));
    panics::unwatch();
    farshore_primary::plant::set_fence_ignored(false);
    farshore_meta::set_meta_fault(None);
    match lived {
        Ok(()) => Ok(world.report),
        Err(what) => {
            Err(Box::new(Failure { seed, name: scenario, suite: scenario, what: what.to_string(), trace: world.report.trace }))
        }
    }
}
