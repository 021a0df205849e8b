//! The values that pass between [`Streams`](super::Streams) and its caller.

use farshore_types::{ClusterId, LogIndex, Query, Rank, SessionId};
use serde::{Deserialize, Serialize};

pub use crate::config::Consistency;

/// The cluster that answers a client's queries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Source {
    Primary,
    /// The cluster of the client's region, which is a mirror.
    Region,
}

/// What a query needs of the cluster that answers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryClass {
    /// It concerns names and attributes, or opens a file.
    Names,
    /// It serves the reads of a file that is open. These go on when only a late region is left.
    OpenFile,
    /// Only the primary's leader may answer it. Programs do not see the answer, so it does not count as seen.
    Primary,
    /// The region has refused it, so the primary answers. Later queries wait until the region has reached that answer.
    Referred,
}

impl QueryClass {
    /// `is_open` says whether the client holds the query's inode open.
    pub fn of(query: &Query, is_open: bool) -> QueryClass {
        match query {
            Query::NextMerge | Query::Endangered { .. } | Query::Close { .. } => QueryClass::Primary,
            Query::GetAttr { .. } | Query::Slices { .. } | Query::Sources { .. } | Query::Seek { .. } if is_open => {
                QueryClass::OpenFile
            }
            _ => QueryClass::Names,
        }
    }
}

/// Where a query goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    pub source: Source,
    /// As [`Question::is_fresh`].
    pub is_fresh: bool,
}

impl Route {
    pub const PRIMARY: Route = Route { source: Source::Primary, is_fresh: false };
}

/// A query on its way to the region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Question {
    pub class: QueryClass,
    /// The lowest index from which it may be answered.
    pub floor: LogIndex,
    /// Whether close-to-open holds for it: an open, and the answer that a name is missing, must then reflect all changes that were
    /// acknowledged in any region.
    pub is_fresh: bool,
}

/// What the hello of the writing stream says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WritingHello {
    /// The cluster for which the client holds the answers to its changes.
    pub reads_at: Option<ClusterId>,
    /// The epoch and the index that the primary's history must contain (law 9).
    pub history: Option<Rank>,
    pub seen: LogIndex,
    /// The lowest rank that the primary may have.
    pub newest: Rank,
}

/// What the client knows once the primary has welcomed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WritingWelcome {
    pub session: SessionId,
    pub rank: Rank,
}

/// What the hello of the reading stream says. Another value needs another connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadingHello {
    /// The id of the writing stream's session, so that the region sends no invalidations for the client's own changes (law 29).
    pub session: SessionId,
    pub(super) serial: u64,
}

/// A rule that a test can break. Only the feature `planted-faults` has a way to do so.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Only the primary's invalidations count, although they may come before the region has the change.
    OnlyPrimaryInvalidates,
    /// The answer to a change is handed on before the region has the change.
    RepliesNotHeld,
    /// The client returns to the region with its caches, and without regard to what it has seen at the primary.
    SeenForgotten,
    /// Indexes of the two streams are compared without their epochs.
    EpochIgnored,
}
