//! What the proposer of an entry learns once it is applied.

use farshore_types::{LogIndex, Outcome, TaskId};
use serde::{Deserialize, Serialize};

/// The answer to the proposer of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// Blank and membership entries.
    Nothing,
    /// A shared entry took this index; one outcome for each request. `ledger` says what a [`farshore_types::Control::Ledger`]
    /// did.
    Shared {
        index: LogIndex,
        outcomes: Vec<Outcome>,
        ledger: Option<Box<LocalAnswer>>,
        #[serde(skip)]
        refusals: Vec<farshore_meta::QuotaRefusal>,
    },
    /// Nothing changed: the judge made a mirrored entry a no-op, or apply refused a shared one.
    Refused { why: Refusal, applied: LogIndex },
    /// A local entry was applied.
    Local(LocalAnswer),
}

/// Why an entry changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    Duplicate,
    Gap,
    Fork,
    Fenced,
    Frozen,
    /// The entry is of an epoch that is not the head of this lineage, or this cluster is not its primary.
    WrongEpoch,
    /// A start whose slot or parent is no longer the next one.
    StaleStart,
    /// A rewind to an index that the before-images do not reach.
    CannotRewind,
}

/// The outcome of a local entry, or of a shared one in the ledger of a region that has only a bucket; the fields are those of
/// [`farshore_syncer::LocalOutcome`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalAnswer {
    pub done: bool,
    pub copied: u64,
    pub rejected: Vec<TaskId>,
    pub owed: u64,
    pub lowest_owed: Option<LogIndex>,
    pub run: Option<u64>,
    pub damaged: u64,
    pub copied_bytes: u64,
}
