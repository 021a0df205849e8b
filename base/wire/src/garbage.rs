//! What a region's bucket holds of blocks that no file shows any more, and what keeps them there.

use crate::view::Amount;
use farshore_types::{BlockKey, LogIndex};
use serde::{Deserialize, Serialize};

/// Where the next page of a deletion queue begins: after this block, which was dropped at this index.
pub type GarbageCursor = (LogIndex, BlockKey);

/// What keeps the objects of dropped blocks in a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Holder {
    /// A region with a cluster could still fail over to a state that has the blocks (law 14).
    Region,
    /// A backup has a moment with the blocks.
    Backups,
    /// A loss manifest that is not dismissed may need the blocks (law 22).
    Losses,
    /// A region that has only a bucket lacks slices that were made of the blocks (law 32).
    Sources,
}

/// The dropped blocks that one holder keeps. A block may have several holders.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    pub holder: Holder,
    /// The region, if the holder is one.
    pub region: Option<String>,
    pub amount: Amount,
}

/// The totals of a part of a region's deletion queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Garbage {
    /// All dropped blocks whose objects are not deleted yet.
    pub dropped: Amount,
    /// Those that nothing holds. Workers delete them a session lease after the last holder has let go.
    pub free: Amount,
    pub holds: Vec<Hold>,
}

fn add(sum: &mut Amount, more: Amount) {
    *sum = Amount { blocks: sum.blocks + more.blocks, bytes: sum.bytes + more.bytes };
}

impl Garbage {
    /// Adds the totals of another part of the queue.
    pub fn absorb(&mut self, more: Garbage) {
        add(&mut self.dropped, more.dropped);
        add(&mut self.free, more.free);
        for hold in more.holds {
            match self.holds.iter().position(|known| known.holder == hold.holder && known.region == hold.region) {
                Some(at) => add(&mut self.holds[at].amount, hold.amount),
                None => self.holds.push(hold),
            }
        }
    }
}

/// Answer of [`crate::admin::AdminCall::Garbage`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GarbagePage {
    pub garbage: Garbage,
    /// Blocks that were dropped after this index were left out.
    pub through: LogIndex,
    /// `None` after the last page.
    pub next: Option<GarbageCursor>,
    /// The session lease, for which free blocks wait.
    pub lease_seconds: u64,
}
