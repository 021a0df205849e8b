//! The state of the specification: a tree of all entries that any primary has committed, and where each cluster stands in it.

use crate::spec::{Epoch, Region};

/// Entries are numbered in the order of their commits, across all histories. A block has the number of the entry that added it, and a
/// lineage that of its last start.
pub type Id = u8;
/// A bit for each [`Id`].
pub type Set = u16;

/// The first entry starts the first epoch, and adds the one block that may be dropped.
pub const OLD_BLOCK: Set = 1;
/// Bounds that allow more entries end the search with a panic.
const ENTRIES_MAX: usize = 10;

pub fn bit(id: Id) -> Set {
    1 << id
}

pub fn last(set: Set) -> Id {
    set.ilog2() as Id
}

/// From the last one to the first.
pub fn members(mut set: Set) -> impl Iterator<Item = Id> {
    std::iter::from_fn(move || {
        let id = set.checked_ilog2()? as Id;
        set ^= bit(id);
        Some(id)
    })
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Entry {
    /// All entries before it, which is what the chain stands for.
    pub before: Set,
    pub epoch: Epoch,
    /// The target, if it is a freeze.
    pub freeze: Option<Region>,
}

/// The proposal of a start entry.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Start {
    pub before: Set,
    pub epoch: Epoch,
    pub planned: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Cluster {
    pub history: Set,
    /// `local::followed`.
    pub followed: Id,
    /// `Counters::heard`.
    pub heard: u8,
    /// `Decisions::voided`, as the freeze.
    pub voided: Option<Id>,
    /// The writes in its records of losses.
    pub recorded: Set,
    /// The entries up to its floor. Those of them that a history has are the floor on that lineage.
    pub floor: Set,
    /// The starts after which it has reported that floor.
    pub reported: Set,
    pub bucket: Set,
    /// Not committed: a crash loses it.
    pub proposed: Option<Start>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct State {
    pub entries: [Entry; ENTRIES_MAX],
    pub count: u8,
    pub clusters: [Cluster; 3],
    /// The entries of each kind. `unplanned` are among `starts`.
    pub starts: Set,
    pub unplanned: Set,
    pub writes: Set,
    pub drops: Set,
    pub freezes: Set,
    /// The freezes that were ever said to be void.
    pub voids: Set,
    /// Failovers that operators have ordered.
    pub orders: u8,
    /// Whether any cluster has deleted the old block.
    pub deleted: bool,
}

impl State {
    pub fn of(&self, region: Region) -> &Cluster {
        &self.clusters[region as usize]
    }

    pub fn with(mut self, region: Region, change: impl FnOnce(&mut Cluster)) -> State {
        change(&mut self.clusters[region as usize]);
        self
    }

    pub fn entry(&self, id: Id) -> &Entry {
        &self.entries[usize::from(id)]
    }

    /// The history that ends with an entry.
    pub fn through(&self, id: Id) -> Set {
        self.entry(id).before | bit(id)
    }

    /// The last entry that a cluster has applied.
    pub fn head(&self, region: Region) -> &Entry {
        self.entry(last(self.of(region).history))
    }

    /// `newest_lineage`.
    pub fn newest(&self, region: Region) -> Epoch {
        self.entry(self.of(region).followed).epoch
    }

    /// `Lineage::has`, for all entries at once.
    pub fn lineage(&self, start: Id) -> Set {
        let mut end = self.count - 1;
        while self.entry(end).epoch != self.entry(start).epoch {
            end -= 1;
        }
        self.through(end)
    }

    /// The entries above `handover::fork`.
    pub fn tail(&self, region: Region) -> Set {
        self.of(region).history & !self.lineage(self.of(region).followed)
    }

    /// `losses::is_recorded`.
    pub fn is_recorded(&self, region: Region, tail: Set) -> bool {
        tail & self.writes & !self.of(region).recorded == 0
    }

    /// The blocks that files name at the end of a history.
    pub fn live(&self, history: Set) -> Set {
        (history & self.writes) | if history & self.drops == 0 { OLD_BLOCK } else { 0 }
    }

    /// The history up to `data_synced` (law 13).
    pub fn recoverable(&self, region: Region) -> Option<Set> {
        let here = self.of(region);
        members(here.history).map(|id| self.through(id)).find(|history| self.live(*history) & !here.bucket == 0)
    }

    /// Commits an entry in the cluster of its epoch.
    pub fn commit(mut self, entry: Entry) -> State {
        let id = self.count;
        self.entries[usize::from(id)] = entry;
        self.count += 1;
        self.with(entry.epoch.region, |it| it.history = entry.before | bit(id))
    }

    /// `apply::follow_lineage`, of a lineage that outranks the followed one.
    pub fn follow(&self, region: Region, start: Id) -> State {
        self.with(region, |it| (it.followed, it.heard) = (start, it.heard.max(self.entry(start).epoch.number)))
    }
}
