//! Snapshots and clones of trees that span zones (law 45). Each zone copies its own parts, and junctions tie the copies together.

use super::ZoneId;
use crate::snapshot::TreeSnapshot;
use crate::{Cloner, Ino, LogIndex, Withheld};
use serde::{Deserialize, Serialize};

/// All zones know a snapshot by its index in zone 0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotOrder {
    /// The snapshot shows the zone as it is when it carries out this order.
    Begin(Box<TreeSnapshot>),
    Publish(LogIndex),
    Delete(LogIndex),
}

/// The entries by which zone 0's leader takes a snapshot from zone to zone. Each may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotStep {
    /// Begins the copies of some parts. Each top comes with the number of directories above it.
    CopyTops { above: ZoneId, tops: Vec<(Ino, u32)> },
    /// Gives those copies their junctions. Each comes after its source.
    Attach(Vec<(Ino, Ino)>),
    /// In zone 0: all parts are copied.
    Publish { inodes: u64, bytes: u64, withheld: Vec<Withheld> },
    /// In zone 0: the snapshot's path has led to no directory in another zone.
    Fail,
    /// In zone 0: no zone keeps rows for this snapshot any more, so the next one may begin.
    Swept,
}

/// A *branch* is the copy of one part in a clone. Its top is held until the whole clone is finished or given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Branch {
    /// The clone or the branch that is to get its junction.
    pub of: Ino,
    /// The clone to which all branches lead.
    pub trunk: Ino,
}

/// What a session does for a clone at a junction of its source. A `CloneAction::Step` that has reached one answers with that junction's
/// number in place of the clone's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CloneStep {
    /// In the zone of `parent`: begins the clone of a directory that lies in another zone, so that its top is a branch.
    Trunk { parent: Ino, cloner: Cloner },
    /// In the zone of `source`: begins a branch, whose number is that of its top. `gid` is that of a destination with the set-group-ID bit.
    /// Fails with `Changed` if `branch.of` lies in the same zone.
    Branch { source: Ino, branch: Branch, cloner: Cloner, gid: Option<u32> },
    /// In the zone of `clone`: gives the still empty branch `top` its junction. Fails with `Changed` unless the clone is at `source`.
    Attach { clone: Ino, source: Ino, top: Ino },
}
