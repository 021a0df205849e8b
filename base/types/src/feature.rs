//! Features of clients, as entries and rows record them. Every client that is served has all of them, so only apply still reads them:
//! it must give the result that earlier releases have computed for the same entry (law 4).

use crate::MACHINE_VERSION;
use serde::{Deserialize, Serialize};

/// A set of features. Their bits are part of the persisted and wire formats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Features(pub u64);

impl Features {
    pub const NONE: Features = Features(0);
    /// The client reads extents that show only a part of their slice.
    pub const SHARED_SLICES: Features = Features(1 << 0);
    /// The client reads and copies blocks whose stored length differs from their logical length: compressed or encrypted ones.
    pub const COMPRESSION: Features = Features(1 << 1);
    /// The client sends each request to the zone of its inode.
    pub const ZONES: Features = Features(1 << 2);
    pub const SUPPORTED: Features = Features(Features::SHARED_SLICES.0 | Features::COMPRESSION.0 | Features::ZONES.0);

    pub fn with(self, other: Features) -> Features {
        Features(self.0 | other.0)
    }

    pub fn contains(self, other: Features) -> bool {
        other.0 & !self.0 == 0
    }
}

/// What a session records of its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capabilities {
    /// The highest version whose answers it can decode.
    pub version: u32,
    pub features: Features,
}

impl Capabilities {
    /// Those of this build's clients.
    pub const CURRENT: Capabilities = Capabilities { version: MACHINE_VERSION, features: Features::SUPPORTED };
}
