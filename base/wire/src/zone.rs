//! What a zone tells an operator about itself.

use crate::inventory::WalkCursor;
use farshore_types::zone::{Cut, ZoneId};
use farshore_types::{Ino, LogIndex, SliceId};
use serde::{Deserialize, Serialize};

/// A zone in one cluster, as its leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneView {
    pub zone: ZoneId,
    /// The number of the volume's zones; 0 from a further zone that was not added yet.
    pub count: u16,
    pub applied: LogIndex,
    /// The newest cut at which this cluster has all zones; `None` if that is not known, or if there is one zone.
    pub closed: Option<Cut>,
    /// From zone 0: the addresses of each further zone's nodes in this cluster, from zone 1 on.
    pub nodes: Vec<Vec<String>>,
    /// From zone 0: the zones whose leaders it does not hear.
    pub silent: Vec<ZoneId>,
}

/// The directories at which a zone meets others, in the order of their numbers. The junctions of unfinished clones are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartPage {
    pub junctions: Vec<JunctionView>,
    pub tops: Vec<TopView>,
    /// The directories whose new subdirectories are spread over the zones.
    pub spreading: Vec<Ino>,
    pub pinned: Vec<Ino>,
    /// The junctions and tops that lie in snapshots.
    pub in_snapshots: Vec<Ino>,
    /// Those that may lack their other halves, because the zone is working on a snapshot.
    pub unfinished: Vec<Ino>,
    /// On the first page of zone 0: the directories that visit any zone, each with its home.
    pub visitors: Vec<(Ino, ZoneId)>,
    pub next: Option<Ino>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopView {
    pub ino: Ino,
    /// The zone of its junction.
    pub above: ZoneId,
    /// Whether a session is making or removing it, so that it may lack its junction.
    pub is_held: bool,
    /// The entry that has last changed it.
    pub changed: LogIndex,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JunctionView {
    pub ino: Ino,
    /// The zone of its top.
    pub below: ZoneId,
    /// The entry that has last changed it.
    pub changed: LogIndex,
}

/// A slice that a zone has borrowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Loan {
    pub lender: ZoneId,
    pub slice: SliceId,
    /// The entry that has brought it.
    pub arrived: LogIndex,
    /// A file that has it, or has had it.
    pub ino: Ino,
}

/// A tree at which a walk goes on in another zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crossing {
    /// Its path from where the walk began.
    pub names: Vec<Vec<u8>>,
    pub zone: ZoneId,
    /// Its path within that zone.
    pub within: Vec<u8>,
    /// How far the walk had come in it when it moved.
    pub after: Option<WalkCursor>,
}
