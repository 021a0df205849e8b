//! The laws on blocks, tested in a seeded random world: three clusters, each with its bucket, run the real shared state,
//! ledger, floors, deletions and rewind. In some worlds a fourth region has only a bucket. The world is a port of the formal
//! model of the laws, with the same actions and invariants.
//!
//! Raft inside a cluster is left out: an applied entry counts as committed. After every step `judge.rs` checks the
//! invariants against the real contents of the buckets.

mod actions;
mod cluster;
mod fourth;
mod goals;
mod judge;
mod merges;
mod orphans;
mod random;
mod writes;

use cluster::Cluster;
use farshore_syncer::Completion;
use farshore_types::*;
use orphans::Uploaded;
use random::Random;
use std::collections::{BTreeMap, BTreeSet};

pub const REGIONS: usize = 3;

/// The description of a broken law.
pub type Broken = String;
pub type Step = Result<(), Broken>;

pub fn demand(truth: bool, law: u32, text: impl FnOnce() -> String) -> Step {
    if truth { Ok(()) } else { Err(format!("law {law}: {}", text())) }
}

/// How often clusters fail, and how files are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    Calm,
    Restless,
    /// As calm, and some files are written in many small pieces, which are merged.
    Merging,
    /// As restless, with a fourth region that has only a bucket.
    FourBuckets,
    /// As calm. Some slices are committed long after their upload, and some never; full syncs run meanwhile.
    Forgetful,
    /// As restless. Dropped blocks are copied too, and clusters claim to have reached any index.
    Overwriting,
}

/// A reported floor on its way to another cluster.
pub struct Mail {
    to: usize,
    from: usize,
    floor: LogIndex,
    lineage: Lineage,
}

pub struct World {
    r: Random,
    c: Vec<Cluster>,
    /// The buckets of the clusters' regions, and that of the fourth region.
    bucket: Vec<BTreeSet<BlockKey>>,
    /// Regions whose bucket was wiped. They get a new one when their cluster returns.
    wiped: BTreeSet<usize>,
    /// Blocks whose last copy was wiped.
    lost: BTreeSet<BlockKey>,
    /// Every slice id that was issued.
    issued: BTreeSet<u64>,
    /// Every floor that a cluster reported.
    reported: Vec<Vec<(LogIndex, Lineage)>>,
    mail: Vec<Mail>,
    /// Deletions in flight. Object stores know no epochs, so that a deletion may arrive at any time.
    deletions: Vec<(usize, Incarnation, BlockKey)>,
    /// Completions in flight. A proven copy is valid in any epoch (law 16).
    answers: Vec<(usize, Completion)>,
    /// The checksum of each block, which a completion must show (law 16).
    crc: BTreeMap<BlockKey, u32>,
    primary: usize,
    /// The open sessions of the present epoch, by the bucket that they write to: id and last sequence.
    sessions: BTreeMap<BucketId, (SessionId, u64)>,
    names: u64,
    now: u64,
    /// The answers and deletions in flight for the fourth region, if there is one.
    fourth: Option<fourth::Errands>,
    merges: bool,
    forgets: bool,
    has_goals: bool,
    /// Slices that are not committed yet.
    uploaded: Vec<Uploaded>,
    weights: Vec<u64>,
    paces: Vec<u64>,
    trace: bool,
}

impl World {
    pub fn new(seed: u64, pace: Pace, trace: bool) -> Result<World, Broken> {
        let mut r = Random::new(seed);
        let weights = actions::WEIGHTS
            .iter()
            .map(
                |(_, calm, restless)| {
                    if matches!(pace, Pace::Restless | Pace::FourBuckets | Pace::Overwriting) { restless } else { calm }
                },
            )
            .map(|weight| weight * [2, 5, 10][r.below(3)])
            .collect();
        let paces = (0..REGIONS).map(|_| [3, 10, 20][r.below(3)]).collect();
        let mut world = World {
            r,
            c: (0..REGIONS).map(|id| Cluster::new(ClusterId(id as u8))).collect(),
            bucket: vec![BTreeSet::new(); REGIONS + 1],
            wiped: BTreeSet::new(),
            lost: BTreeSet::new(),
            issued: BTreeSet::new(),
            reported: vec![Vec::new(); REGIONS],
            mail: Vec::new(),
            deletions: Vec::new(),
            answers: Vec::new(),
            crc: BTreeMap::new(),
            primary: 0,
            sessions: BTreeMap::new(),
            names: 0,
            now: 0,
            fourth: (pace == Pace::FourBuckets).then(Default::default),
            merges: pace == Pace::Merging,
            forgets: pace == Pace::Forgetful,
            has_goals: pace == Pace::Overwriting,
            uploaded: Vec::new(),
            weights,
            paces,
            trace,
        };
        // The epoch starts first: every mirror's judge would fence an entry outside of any epoch (law 3).
        world.start_epoch(0)?;
        world.format();
        // The mirrors follow the first primary from the empty history on.
        for k in 1..REGIONS {
            world.c[k].target = world.c[0].target.clone();
        }
        Ok(world)
    }

    pub fn step(&mut self) -> Step {
        self.now += 1;
        let action = self.r.weighted(&self.weights.clone());
        let k = self.r.weighted(&self.paces.clone());
        actions::act(self, action, k)?;
        if self.forgets {
            self.forget_some(k)?;
        }
        if self.has_goals && self.c[k].up {
            self.pursue_any_goal(k)?;
        }
        self.serve_fourth()?;
        self.measure_floors();
        if self.trace {
            self.print(actions::WEIGHTS[action].0, k);
        }
        self.check()
    }

    fn print(&self, action: &str, k: usize) {
        print!("{:4} {action:8} {k} | primary {}", self.now, self.primary);
        for c in &self.c {
            let state = if c.up { "up" } else { "down" };
            print!(
                " | {} {state} applied {} data_synced {:?} floor {} owed {}",
                c.id,
                c.applied(),
                c.data_synced().map(|i| i.0),
                c.floor(),
                c.owed().len()
            );
        }
        println!();
    }
}

/// Runs one world. An error holds the step and the broken law.
pub fn run(seed: u64, pace: Pace, steps: usize, trace: bool) -> Result<(), (usize, Broken)> {
    let mut world = World::new(seed, pace, trace).map_err(|broken| (0, broken))?;
    for step in 0..steps {
        world.step().map_err(|broken| (step, broken))?;
    }
    world.quiesce().map_err(|broken| (steps, broken))
}

/// The final state of a world: chains, digests and buckets of all clusters.
pub fn fingerprint(seed: u64, steps: usize) -> Vec<(Chain, usize, Option<LogIndex>)> {
    let mut world = World::new(seed, Pace::Calm, false).expect("a first epoch starts");
    for _ in 0..steps {
        world.step().expect("the laws hold in this world");
    }
    (0..REGIONS).map(|k| (world.c[k].chain(), world.bucket[k].len(), world.c[k].data_synced())).collect()
}
