//! The JSON view of a bucket's scrub.

use serde::{Deserialize, Serialize};

/// The scrub of one region's bucket, or of the backup there, whose objects all count as blocks. The counts are those of the running pass,
/// or else of the last one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ScrubView {
    pub running: bool,
    /// The number of the pass; 0 before the first one.
    pub pass: u64,
    /// 0.0 to 1.0 while running.
    pub progress: Option<f64>,
    /// The blocks that were read, and their bytes.
    pub blocks: u64,
    pub bytes: u64,
    /// How many of them were missing, or had other bytes than the metadata says.
    pub damaged: u64,
    /// The blocks that are still damaged, whoever has found them.
    pub unrepaired: u64,
    /// Blocks that the bucket would not give, although it answered. Nothing is known about them.
    pub unreadable: u64,
    /// Blocks that the bucket is not supposed to have, because they are owed or written off.
    pub skipped: u64,
    /// The end of the last pass that has read every block, in microseconds since 1970.
    pub verified_us: Option<u64>,
    /// The time since then. Without such a pass it is the time for which the ledger has been kept.
    pub unverified_seconds: u64,
    /// The time between the beginnings of two passes; `null` if none begins by itself.
    pub interval_seconds: Option<u64>,
    /// Why the running pass stands still, or else why the last unreadable block was not read.
    pub problem: Option<String>,
}

/// An operator's wish that a pass ends soon. It lasts for some seconds, so it ends with the command that repeats it.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Hurry {
    /// This pass begins, unless it or a later one has begun.
    pub pass: u64,
    /// The limit for all zones together.
    pub bytes_per_second: Option<u64>,
}
