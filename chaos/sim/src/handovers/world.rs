//! The life of a world: it is formatted, takes random steps under faults, heals, and must converge within a bound.

use super::blocks::Bucket;
use super::clients::Client;
use super::cluster::Cluster;
use super::oracle::Oracle;
use super::trees::Trees;
use super::upkeep::Contents;
use super::{Checked, Fault, Report};
use crate::dice::Dice;
use farshore_meta::kv::{KvRead, Store};
use farshore_primary::Proposal;
use farshore_primary::handover::steps::{self, Start};
use farshore_types::{
    ClusterId, Compression, Control, GroupId, LogIndex, LogTime, MIN_BLOCK_SIZE, RegionId, RegionRecord, Role, Uuid, VolumeRecord,
};
use std::collections::BTreeSet;

/// A cluster has the number of its region. The region after them has only a bucket.
pub const CLUSTERS: usize = 3;
pub const DATA_REGION: usize = CLUSTERS;
pub const REGIONS: usize = CLUSTERS + 1;
pub const BLOCK_SIZE: u32 = MIN_BLOCK_SIZE;
/// The steps under faults, and the duration of each in virtual microseconds.
const STEPS: u64 = 160;
const STEP_US: u64 = 60_000;
/// A healed world that has not converged after so many rounds fails.
const ROUNDS_MAX: u64 = 64;

/// Something that happens at a cluster with this state. It only proposes: a commit under an open read would copy the whole store.
type Action = fn(&mut World, usize, &dyn KvRead) -> Checked;

pub struct World {
    pub dice: Dice,
    pub fault: Option<Fault>,
    pub report: Report,
    pub now: LogTime,
    pub clusters: [Cluster; CLUSTERS],
    pub buckets: [Bucket; REGIONS],
    /// The session of each region's client.
    pub clients: [Option<Client>; REGIONS],
    pub oracle: Oracle,
    /// Whether faults are off, and everybody does all that is due at once.
    pub is_calm: bool,
    /// Whether this is a world of [`super::run_mixed`].
    pub is_mixed: bool,
    pub has_slow_data_region: bool,
    /// Whether this is a world of [`super::run_with_trees`].
    pub has_trees: bool,
    pub has_packs: bool,
    pub has_heavy_tree: bool,
    pub trees: Trees,
    pub contents: Contents,
    /// Pairs of regions without a line, the lower one first.
    cuts: BTreeSet<(usize, usize)>,
}

pub fn id(at: usize) -> ClusterId {
    ClusterId(at as u8)
}

fn volume() -> VolumeRecord {
    let region = |at: usize| {
        RegionRecord::first(RegionId(at as u8), &format!("r{at}"), (at < CLUSTERS).then_some(id(at)), Uuid([at as u8; 16]))
    };
    VolumeRecord {
        name: "handovers".to_owned(),
        uuid: Uuid([7; 16]),
        group: GroupId(7),
        block_size: BLOCK_SIZE,
        compression: Compression::None,
        encrypted: false,
        trash_days: 0,
        revision: 0,
        regions: (0..REGIONS).map(region).collect(),
    }
}

impl World {
    pub fn new(seed: u64, fault: Option<Fault>) -> World {
        World {
            dice: Dice::new(seed),
            fault,
            report: Report::default(),
            now: LogTime(STEP_US),
            clusters: std::array::from_fn(|_| Cluster::empty()),
            buckets: Default::default(),
            clients: Default::default(),
            oracle: Oracle::default(),
            is_calm: true,
            is_mixed: false,
            has_slow_data_region: false,
            has_trees: false,
            has_packs: false,
            has_heavy_tree: false,
            trees: Trees::default(),
            contents: Contents::new(),
            cuts: BTreeSet::new(),
        }
    }

    pub fn live(&mut self) -> Checked {
        self.format()?;
        if self.has_trees {
            self.make_first_tree()?;
        }
        self.is_calm = false;
        let (has_failovers, has_purges) = (self.dice.chance(800), self.dice.chance(150));
        for _ in 0..if self.is_mixed { 2 * STEPS } else { STEPS } {
            self.now.0 += STEP_US;
            self.step(has_failovers, has_purges)?;
            if self.has_trees {
                self.step_trees()?;
            }
            (0..CLUSTERS).try_for_each(|at| self.advance(at))?;
        }
        self.report.trace.push("all faults end".to_owned());
        self.is_calm = true;
        self.cuts.clear();
        self.converge()?;
        if self.has_trees {
            self.finish_trees()?;
        }
        self.check_converged()
    }

    pub fn reaches(&self, one: usize, other: usize) -> bool {
        !self.cuts.contains(&(one.min(other), one.max(other)))
    }

    /// How many things an action does at once: 1 to `most` under faults, and else all.
    pub fn portion(&self, most: u64) -> usize {
        if self.is_calm { usize::MAX } else { self.dice.between(1, most) as usize }
    }

    pub fn format(&mut self) -> Checked {
        let how = Start::Unplanned { after: LogIndex(0), failovers: 0, above: 0 };
        let start = self.clusters[0].read(|kv| steps::start(kv, id(0), how, self.now))?;
        self.propose(0, start.ok_or("the first epoch cannot start")?);
        self.commit_all(0)?;
        if self.is_mixed {
            self.propose_control(0, Control::Version(farshore_types::MACHINE_VERSION));
        }
        self.propose_control(0, Control::Format(volume()));
        for at in 1..CLUSTERS {
            self.propose_control(0, Control::RosterAdd { cluster: id(at) });
            self.propose(at, Proposal::Home { volume: volume() });
        }
        (0..CLUSTERS).try_for_each(|at| self.commit_all(at))?;
        self.converge()
    }

    pub fn act(&mut self, at: usize, action: Action) -> Checked {
        let store = self.clusters[at].store.clone();
        let kv = store.read()?;
        action(self, at, &*kv)
    }

    /// Acts at a random cluster with this role, if there is one.
    pub fn act_as(&mut self, role: Role, action: Action) -> Checked {
        let all: Vec<usize> = (0..CLUSTERS).filter(|at| self.clusters[*at].role == role).collect();
        self.dice.pick(&all).map_or(Ok(()), |at| self.act(at, action))
    }

    fn step(&mut self, has_failovers: bool, has_purges: bool) -> Checked {
        let at = self.dice.below(CLUSTERS as u64) as usize;
        match self.dice.below(if self.is_mixed { 137 } else { 100 }) {
            100..112 => self.act_as(Role::Primary, World::serve)?,
            112..124 => self.act_as(Role::Primary, World::steer)?,
            124..126 => self.pause_cluster(at),
            // Floors pass only if all clusters catch up now and then.
            126..134 => self.catch_up()?,
            0..24 => self.act_as(Role::Primary, World::serve)?,
            24..42 => self.act_as(Role::Mirror, World::tail)?,
            42..56 => self.act(at, World::keep_buckets)?,
            56..66 => (0..CLUSTERS).try_for_each(|at| self.act(at, World::lead))?,
            66..78 => self.act(at, World::gossip)?,
            78..80 => self.act_as(Role::Primary, World::clean_up)?,
            80..82 => self.cut(at),
            82..84 => {
                self.cuts.clear();
                self.report.trace.push("all lines are back".to_owned());
            }
            84..86 => self.crash(at),
            86..88 if has_failovers => self.fail_over(at),
            86..90 => self.switch_over(at),
            90..94 => self.act_as(Role::Fenced, World::rejoin)?,
            94..96 if has_purges => self.purge_log(at),
            _ => self.inspect()?,
        }
        Ok(())
    }

    fn catch_up(&mut self) -> Checked {
        let round: [Action; 3] = [World::tail, World::keep_buckets, World::gossip];
        for action in round {
            for at in 0..CLUSTERS {
                self.act(at, action)?;
                self.commit_all(at)?;
            }
        }
        Ok(())
    }

    /// A leader goes on with what it has begun, and its cluster commits all, one or none of its proposals.
    fn advance(&mut self, at: usize) -> Checked {
        if self.clusters[at].leader.is_busy() && self.dice.chance(700) {
            self.act(at, World::lead)?;
        }
        match self.dice.below(10) {
            0..6 => self.commit_all(at),
            6 => self.commit(at),
            _ => Ok(()),
        }
    }

    /// Cuts most lines of a region.
    fn cut(&mut self, at: usize) {
        for other in (0..REGIONS).filter(|other| *other != at) {
            if self.dice.chance(700) {
                self.cuts.insert((at.min(other), at.max(other)));
                self.report.say(at, format_args!("is cut from @{other}"));
            }
        }
    }

    pub fn converge(&mut self) -> Checked {
        let round: [Action; 5] = [World::gossip, World::lead, World::rejoin, World::keep_buckets, World::tail];
        for _ in 0..ROUNDS_MAX {
            self.now.0 += steps::DRAIN_US / 4;
            for action in round {
                for at in 0..CLUSTERS {
                    self.act(at, action)?;
                    self.commit_all(at)?;
                }
            }
            if self.is_converged()? {
                return Ok(());
            }
        }
        let all: Vec<_> = self.clusters.iter().map(|cluster| format!("{} at {}", cluster.role, cluster.head())).collect();
        Err(format!("the world does not converge: {all:?}").into())
    }

    fn is_converged(&self) -> Checked<bool> {
        let winner = &self.oracle.winner;
        let rests = |cluster: &Cluster| cluster.head().chain == winner.chain && !cluster.leader.is_busy();
        if !self.clusters.iter().all(rests) || self.clusters[winner.author()].role != Role::Primary {
            return Ok(false);
        }
        for region in 0..REGIONS {
            if self.synced_entry(region)?.is_none_or(|entry| entry.index < winner.index) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
