//! The scrub reads every block that a ledger believes to be in its bucket, and compares it with the metadata (laws 15, 16).
//!
//! A pass goes through the live slices in the order of their ids. [`Scrubber`] leases the reads, and lives in the leader's memory. The
//! leader lists what they find as damage, and stores the position now and then ([`crate::LocalOp::Scrub`]), so that the next leader goes on
//! from there. A pass never moves beyond a damaged block before that is listed.
//!
//! Bytes also rot while the cluster is down, so passes are dated by the wall clock. A wrong clock causes one more pass, and nothing else.

mod readers;
mod scrubber;
mod window;

pub use readers::Reader;
pub use scrubber::{Answer, HURRY_US, Obstacle, Scrubber};

use crate::home::home;
use crate::ledger::counters::Tally;
use crate::rows::{self, prefix};
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{BlockKey, Incarnation, LogIndex};
use serde::{Deserialize, Serialize};

/// The version from which on a ledger stores its scrub. Before it, only the leader's memory has it.
pub const SCRUB_SINCE: u32 = 4;

/// The state of a bucket's scrub. Times are microseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scrub {
    /// The bucket that was read. It says nothing about another one (law 12).
    pub incarnation: Incarnation,
    /// The number of the running or else the last pass, which the next fields describe; 0 before the first one.
    pub pass: u64,
    pub is_running: bool,
    pub began_us: u64,
    /// Blocks that were added above this index are left to the next pass, so that a pass ends on a busy volume too.
    pub begin: LogIndex,
    /// The blocks up to this one (inclusive) are done, and counted below.
    pub after: Option<BlockKey>,
    pub read: Tally,
    /// How many of the blocks in `read` were damaged.
    pub damaged: u64,
    pub unreadable: Tally,
    /// The blocks that were owed or written off.
    pub skipped: Tally,
    /// The end of the last pass without an unreadable block.
    pub verified_us: Option<u64>,
}

/// The stored scrub of the ledger's present bucket.
pub fn stored(kv: &dyn KvRead) -> Result<Scrub, StorageError> {
    let incarnation = home(kv)?.map(|home| home.incarnation).unwrap_or_default();
    let stored = rows::get::<Scrub>(kv, prefix::SCRUB)?.filter(|scrub| scrub.incarnation == incarnation);
    Ok(stored.unwrap_or(Scrub { incarnation, ..Scrub::default() }))
}
