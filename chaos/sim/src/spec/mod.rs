//! Two specifications of how a volume changes hands among three regions, one of a mirror's [`promises`], one of clients as their
//! [`holders`], those of [`zones`], and a search through all their states within bounds.
//!
//! [`operator`] has histories, blocks and the loss manifest; [`witness`] has leases, promises and time. Each action names the function that
//! it stands for: whoever changes a condition there changes it here. A cluster is one process whose commits are atomic and durable, which is
//! what its Raft provides. The simulator runs the real nodes.
//!
//! The network has no state of its own. A message that was once sent can arrive at any later step, any number of times, or never. That covers loss,
//! delay, duplication, reordering and every cut. A region that is lost or paused takes no step. Nothing here proves liveness.

pub mod holders;
pub mod operator;
pub mod promises;
mod search;
pub mod witness;
pub mod zones;

pub use search::{Finding, Spec, Steps, search};

use farshore_types::{ClusterId, EpochId, Rank};

/// A region and its cluster. `Us` is the first primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Region {
    #[default]
    Us,
    Eu,
    Ap,
}

const REGIONS: [Region; 3] = [Region::Us, Region::Eu, Region::Ap];

/// A [`Rank`] in three bytes. The first epoch is the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Epoch {
    failovers: u8,
    number: u8,
    region: Region,
}

impl Epoch {
    fn rank(self) -> Rank {
        let epoch = EpochId { number: self.number.into(), cluster: ClusterId(self.region as u8) };
        Rank { failovers: self.failovers.into(), epoch }
    }
}
