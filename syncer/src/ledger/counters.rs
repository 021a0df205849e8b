//! The ledger's counters, in one row, so that reading them costs one read whatever the size of the backlog.

use crate::rows::{self, prefix};
use crate::txn::LocalTxn;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{ByteCount, Reason};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Why a block is owed. The order of the variants is part of the persisted format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Class {
    /// An entry added the block, or a rewind revived it.
    Live,
    /// A reader waits for the block. Only leases use this class; the stored row keeps its own.
    Reader,
    /// The block existed before this bucket or this ledger.
    History,
    /// The block was complete and is lost or rotten (law 15). It is listed as damage, never as owed.
    Repair,
}

impl Class {
    pub const ALL: [Class; 4] = [Class::Live, Class::Reader, Class::History, Class::Repair];
}

/// A number of blocks and their bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    pub blocks: u64,
    pub bytes: ByteCount,
}

impl Tally {
    pub(crate) fn add(&mut self, bytes: u32) {
        self.blocks += 1;
        self.bytes.0 += u64::from(bytes);
    }

    pub(crate) fn sub(&mut self, bytes: u32) {
        self.blocks = self.blocks.checked_sub(1).expect("a row is counted before it is taken away");
        self.bytes.0 = self.bytes.0.checked_sub(u64::from(bytes)).expect("a row's bytes are counted before they are taken away");
    }
}

/// The counters of one region's ledger.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// Owed blocks by class. [`Class::Repair`] and [`Class::Reader`] are always empty.
    pub owed: BTreeMap<Class, Tally>,
    /// Owed blocks that are probably here already and need a HEAD first (law 20).
    pub unverified: u64,
    /// Owed or damaged blocks whose last attempt failed, by its reason.
    pub failing: BTreeMap<Reason, u64>,
    /// Distinct uncopied intervals above the floor (law 13).
    pub uncopied: u64,
    /// Dropped blocks whose objects wait for the floor (law 14).
    pub deletions: Tally,
    pub damaged: Tally,
    pub written_off: Tally,
    /// Totals since the ledger began: blocks proven here by a completion, and blocks owed.
    pub copied: Tally,
    pub owed_ever: Tally,
    /// Completions that were refused because their evidence contradicted metadata (law 16).
    pub rejected: u64,
}

impl Counters {
    /// The sum of all classes of owed blocks.
    pub fn owed_total(&self) -> Tally {
        self.owed.values().fold(Tally::default(), |sum, one| Tally {
            blocks: sum.blocks + one.blocks,
            bytes: ByteCount(sum.bytes.0 + one.bytes.0),
        })
    }

    pub(crate) fn fail(&mut self, reason: Option<Reason>) {
        if let Some(reason) = reason {
            *self.failing.entry(reason).or_default() += 1;
        }
    }

    pub(crate) fn unfail(&mut self, reason: Option<Reason>) {
        if let Some(count) = reason.and_then(|reason| self.failing.get_mut(&reason)) {
            *count = count.checked_sub(1).expect("a failing block is counted before it is taken away");
        }
    }
}

/// Reads the counters.
pub fn counters(kv: &dyn KvRead) -> Result<Counters, StorageError> {
    Ok(rows::get(kv, prefix::COUNTERS)?.unwrap_or_default())
}

pub(crate) fn save(txn: &mut LocalTxn<'_>, counters: &Counters) -> Result<(), StorageError> {
    rows::put(txn, prefix::COUNTERS, counters)
}
