//! The calls that operators' tools make to a node, and their answers. They travel as JSON, so that an older tool understands a
//! newer node.

mod answer;
mod call;
mod members;
mod status;

pub use answer::AdminAnswer;
pub use call::AdminCall;
pub use members::{MemberView, MembersView, NewMember};
pub use status::{CallView, ClusterStatus, Health};

use farshore_types::{BlockKey, Ino, LogIndex};
use serde::{Deserialize, Serialize};

/// Most entries that a learner may lack when it becomes a voter. It is not 0, because some entries are always in flight.
pub const CAUGHT_UP: u64 = 1024;

/// Most sessions in one answer to [`AdminCall::Status`].
pub const SESSIONS_SHOWN: usize = 1000;

/// Most owed blocks in one answer, and most of their files.
pub const OWED_MAX: usize = 10_000;

/// Where a page of [`AdminCall::Owed`] begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct OwedCursor {
    /// The first block of a batch (inclusive), after the index that has added it.
    pub first: (LogIndex, Option<BlockKey>),
    /// The first block of the next batch, if this one has begun and there is one.
    pub end: Option<(LogIndex, BlockKey)>,
    /// The block, file and chunk that the last page has ended with, if the batch has begun.
    pub after: Option<(BlockKey, (Ino, u32))>,
}
