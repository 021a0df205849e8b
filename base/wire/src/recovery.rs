//! The numbers and messages of `farshore node recover`, which makes a cluster from one surviving node (decision 0099).
//!
//! Each recovery opens a *generation*: a range of epoch numbers, of slots and of Raft terms that no earlier epoch can have reached.

use crate::admin::MemberView;
use crate::handover::Standing;
use farshore_types::{Epoch, LogTime, RESERVED_SLOT, VolumeRecord};
use serde::{Deserialize, Serialize};

/// Epoch numbers, and counts of failovers, in one generation. Each start takes a slot, so no generation can use them up.
pub const GENERATION_EPOCHS: u32 = 100_000;
const _: () = assert!(GENERATION_EPOCHS > RESERVED_SLOT.0 as u32);
/// The last generation, and so the most recoveries of one volume. Each generation has half as many slots as the one before.
pub const GENERATION_MAX: u32 = 7;

/// The number of the epoch with which a recovery opens this generation. Every volume begins in generation 0.
pub fn first_epoch(generation: u32) -> u64 {
    u64::from(generation) * u64::from(GENERATION_EPOCHS)
}

/// The generation that has the epoch with this number.
pub fn generation_of_epoch(number: u64) -> u32 {
    u32::try_from(number / u64::from(GENERATION_EPOCHS)).unwrap_or(u32::MAX)
}

/// Whether a recovery has started this epoch.
pub fn is_recovery(epoch: &Epoch) -> bool {
    epoch.id.number > 0 && epoch.id.number.is_multiple_of(u64::from(GENERATION_EPOCHS))
}

/// What a recovery from one node would keep.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Survivor {
    /// The cluster's standing after the entries of this node's log that a recovery keeps.
    pub standing: Standing,
    /// The time of the last of these entries.
    pub time: LogTime,
    pub volume: VolumeRecord,
    /// The other members, as this node knows them. `answers` says whether a member has just answered, and has its vote.
    pub others: Vec<MemberView>,
    /// Whether a majority of the voters answers, so that the cluster needs no recovery.
    pub has_majority: bool,
    /// The generation of the cluster's last recovery; 0 if it had none.
    pub generation: u32,
    /// Whether that recovery has yet to start its epoch.
    pub is_unfinished: bool,
    /// The highest generation of which this node knows an epoch or a slot.
    pub highest_generation: u32,
}
