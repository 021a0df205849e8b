//! What the balancer measures and plans (decision 0149).

use super::ZoneId;
use crate::Ino;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Measure {
    /// The changes and queries that a zone's leader gets in a second.
    Load,
    /// A zone's inodes.
    Size,
}

/// One zone by both measures.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Weight {
    pub load: u64,
    pub size: u64,
}

impl Weight {
    pub fn by(self, measure: Measure) -> u64 {
        match measure {
            Measure::Load => self.load,
            Measure::Size => self.size,
        }
    }
}

/// A move of what the zone `from` has of a tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedMove {
    pub directory: Ino,
    pub from: ZoneId,
    pub to: ZoneId,
    pub measure: Measure,
    /// An estimate of what it takes along, by that measure.
    pub amount: u64,
}
