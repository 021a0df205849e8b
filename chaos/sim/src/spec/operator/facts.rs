//! The states that operator mode must never reach, and those that it must be able to reach. The winner is the cluster whose epoch has the highest rank; a write
//! is lost if the winner's history lacks it.

use super::state::{OLD_BLOCK, Set, State, bit, last};
use super::{Operator, Plant};
use crate::spec::Spec;
use crate::spec::{REGIONS, Region};

#[derive(Clone, Copy, Debug)]
pub enum Fact {
    /// Two clusters are writable, and no failover lies between their epochs (law 21).
    TwoWriters,
    /// A cluster is writable in another epoch than the newest that it has committed (law 19).
    FencedWriter,
    /// An acknowledged write is in no cluster's history or records, so no manifest will ever name it.
    WriteVanished,
    /// The manifest says that it is complete, and lacks a lost write (law 22).
    LossUnnamed,
    /// The manifest, complete or not, names a write that is not lost.
    LossInvented,
    /// The winner names a block that was deleted (law 14). Any cluster's history wins with one more failover.
    DeletedIsNamed,

    /// A switchover's target has written.
    Switched,
    /// The old primary has written after a void attempt.
    Thawed,
    /// Two clusters are writable.
    SplitBrain,
    /// The manifest lacks a lost write.
    LossUnread,
    /// A complete manifest names a write.
    LossNamed,
    /// The winner has a write that some cluster has recorded as lost.
    LossUndone,
    /// The first primary has lost a write, and leads again by a switchover.
    FailedBack,
    /// There was a failover, and no bucket has the old block any more.
    DeletedEverywhere,
}

pub const VIOLATIONS: &[Fact] =
    &[Fact::TwoWriters, Fact::FencedWriter, Fact::WriteVanished, Fact::LossUnnamed, Fact::LossInvented, Fact::DeletedIsNamed];

const PAIRS: [(Region, Region); 3] = [(Region::Us, Region::Eu), (Region::Us, Region::Ap), (Region::Eu, Region::Ap)];

pub fn shows(spec: &Operator, state: &State, fact: Fact) -> bool {
    let kept = || state.of(winner(state)).history;
    let lost = || state.writes & !kept();
    let failovers = |region| state.of(region).history & state.unplanned;
    let both_write = |one, other| spec.is_writable(state, one) && spec.is_writable(state, other);
    let has_written = || state.unplanned == 0 && state.writes & bit(last(kept())) != 0;
    match fact {
        Fact::TwoWriters => PAIRS.iter().any(|&(one, other)| both_write(one, other) && failovers(one) == failovers(other)),
        Fact::FencedWriter => {
            REGIONS.iter().any(|&own| spec.is_writable(state, own) && state.head(own).epoch != state.newest(own))
        }
        Fact::WriteVanished => state.clusters.iter().fold(state.writes, |rest, it| rest & !it.history & !it.recorded) != 0,
        Fact::LossUnnamed => lost() & !named(spec, state) != 0 && is_complete(spec, state),
        Fact::LossInvented => named(spec, state) & !lost() != 0,
        Fact::DeletedIsNamed => state.deleted && state.live(kept()) & OLD_BLOCK != 0,
        Fact::Switched => has_written() && winner(state) != Region::Us,
        Fact::Thawed => has_written() && state.voids != 0 && state.voids == state.freezes,
        Fact::SplitBrain => PAIRS.iter().any(|&(one, other)| both_write(one, other)),
        Fact::LossUnread => lost() & !named(spec, state) != 0,
        Fact::LossNamed => named(spec, state) != 0 && is_complete(spec, state),
        Fact::LossUndone => recorded(state) & kept() != 0,
        Fact::FailedBack => {
            let us = state.of(Region::Us);
            let is_planned = state.unplanned & bit(us.followed) == 0;
            winner(state) == Region::Us && is_planned && state.voids == 0 && us.recorded & lost() != 0
        }
        Fact::DeletedEverywhere => state.unplanned != 0 && state.clusters.iter().all(|it| it.bucket & OLD_BLOCK == 0),
    }
}

fn winner(state: &State) -> Region {
    let higher = |one, other| if state.newest(one).rank() > state.newest(other).rank() { one } else { other };
    state.newest(higher(higher(Region::Us, Region::Eu), Region::Ap)).region
}

fn recorded(state: &State) -> Set {
    state.clusters.iter().fold(0, |all, cluster| all | cluster.recorded)
}

/// The operations of `Manifest::merge` when all clusters answer. With fewer it names less, and is incomplete after a failover.
fn named(spec: &Operator, state: &State) -> Set {
    let recorded = recorded(state);
    if recorded == 0 || spec.has(Plant::AllRecordsAreLost) {
        return recorded;
    }
    recorded & !state.lineage(state.of(winner(state)).followed)
}

/// Whether `unread_clusters` finds none.
fn is_complete(spec: &Operator, state: &State) -> bool {
    let failovers = state.of(winner(state)).history & state.unplanned;
    if failovers == 0 {
        return true;
    }
    let failover = last(failovers);
    let old_primary = state.entry(last(state.entry(failover).before)).epoch.region;
    REGIONS.into_iter().all(|own| {
        let skipped_by = if own == old_primary { Plant::CompleteWithoutOldPrimary } else { Plant::CompleteWithoutThirdCluster };
        let knows = state.through(state.of(own).followed) & bit(failover) != 0;
        (knows && state.is_recorded(own, state.tail(own))) || spec.has(skipped_by)
    })
}
