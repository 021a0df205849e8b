//! The parts of the JSON views that say whether a region is healthy: its bucket's state, its clients' problems, pauses, and
//! the verdict.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The longest pause between two reports of a client, whatever its session lease is.
pub const REPORT_EVERY: Duration = Duration::from_secs(20);

/// How a region's bucket answers the clients of one region, as they report it to one cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct BucketObservation {
    /// The region whose bucket it is.
    pub bucket: String,
    /// The region that the clients are in.
    pub from: String,
    /// Clients that have reported lately.
    pub clients: u64,
    /// How many of these clients consider the bucket down.
    pub down: u64,
    /// Requests in the clients' last reports that the bucket answered.
    pub answered: u64,
    /// Requests in the clients' last reports that failed, by reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub failed: BTreeMap<String, u64>,
    /// Seconds since the bucket answered any of them; `null` when never.
    pub answered_seconds_ago: Option<f64>,
}

/// The problems that a cluster's sessions have with their own reads and writes, by their last reports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientTroubles {
    /// Sessions that have reported lately. With none, the other figures say nothing.
    pub sessions: u64,
    /// Blocks of written data whose upload has failed and is being repeated.
    pub waiting_writes: u64,
    /// Uploads of written data that were given up.
    pub failed_writes: u64,
    /// Reads that failed because no bucket has a block.
    pub absent_reads: u64,
}

impl ClientTroubles {
    pub fn is_none(&self) -> bool {
        *self == ClientTroubles::default()
    }
}

/// Whether a bucket answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BucketState {
    #[serde(rename = "ok")]
    Well,
    /// Some requests or some clients fail.
    Failing,
    /// It answers no client.
    Down,
    /// No client has reported about it for a while.
    #[default]
    Unknown,
}

impl BucketState {
    pub fn word(self) -> &'static str {
        match self {
            BucketState::Well => "ok",
            BucketState::Failing => "failing",
            BucketState::Down => "down",
            BucketState::Unknown => "unknown",
        }
    }
}

/// How a region's bucket answers all clients.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct BucketHealth {
    pub state: BucketState,
    /// Seconds since it answered any client; `null` when never.
    pub answered_seconds_ago: Option<f64>,
    /// One line for each region of clients.
    pub seen: Vec<BucketObservation>,
}

/// Why a region's cluster has given the observer no figures.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    pub kind: OutageKind,
    /// For people.
    pub cause: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OutageKind {
    /// No node answers, so the region may be lost.
    #[default]
    Unreachable,
    /// Nodes run, and the observer refuses their certificates.
    Untrusted,
    /// Nodes run, and refuse the observer's call.
    Refused,
    /// Nodes answer, and none of them leads a majority.
    NoLeader,
}

/// A pause of copying into a region's bucket. It ends by itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseView {
    pub by: String,
    pub reason: String,
    /// Microseconds since 1970, to within the 5 seconds in which control time advances.
    pub since_us: u64,
    pub until_us: u64,
}

impl PauseView {
    /// Says that it stops the copies to a region, and whether it lasts for longer than the time that is `left`.
    #[doc(hidden)]
    pub fn holds_up(&self, region: &str, left: std::time::Duration) -> (String, bool) {
        let what = format!("copying to {region} is paused by {} until {}", self.by, farshore_types::rfc3339(self.until_us));
        (what, u128::from(self.until_us.saturating_sub(crate::wall_us())) > left.as_micros())
    }
}

/// A bound on what all workers together copy into a region's bucket. It ends by itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitView {
    pub bytes_per_second: u64,
    pub by: String,
    pub reason: String,
    /// Microseconds since 1970, as in [`PauseView`].
    pub until_us: u64,
}

/// Whether a mirror could become the primary now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Promotion {
    /// The mirror has every entry and every block.
    Lossless,
    /// The mirror could take over, but would lose the entries or blocks that it lacks.
    Lossy,
    Impossible,
    #[default]
    Unknown,
}

/// How much a concern matters. `lag --check` has an exit code for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    #[serde(rename = "ok")]
    Well,
    /// Known to be late, damaged or broken.
    Late,
    #[default]
    Unknown,
}

impl Level {
    pub fn word(self) -> &'static str {
        match self {
            Level::Well => "ok",
            Level::Late => "late",
            Level::Unknown => "unknown",
        }
    }
}

/// Something about a region that an operator should know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConcernView {
    /// From a closed list, for metrics.
    pub concern: String,
    pub level: Level,
    /// For people; the region is its subject.
    pub text: String,
}

/// The health verdict for one region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RegionVerdict {
    pub region: String,
    /// `ok`, or the word of the gravest concern.
    pub verdict: String,
    pub level: Level,
    /// The gravest first.
    pub concerns: Vec<ConcernView>,
    /// Why `recoverable` cannot be relied on now; `null` when it can.
    pub doubt: Option<String>,
    /// The region's recoverable index, and the entries and blocks that it would lack if it became primary now. For people.
    #[serde(default)]
    pub outlook: String,
    #[serde(default)]
    pub promotion: Promotion,
    pub rpo_metadata_seconds: Option<f64>,
    pub rpo_data_seconds: Option<f64>,
}
