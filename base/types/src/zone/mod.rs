//! Zones: the Raft groups over which a volume spreads its directories (decision 0145).
//!
//! The order of the variants is part of the persisted and wire formats: append, never reorder.

mod balance;
mod copies;
mod moves;
mod part;
mod share;
mod versions;

pub use balance::*;
pub use copies::*;
pub use moves::*;
pub use part::*;
pub use share::*;
pub use versions::CARRIES_SINCE;

use crate::quota::{Amount, QuotaTarget};
use crate::{BucketId, COUNTER_BITS, Control, Freeze, Ino, LogIndex, RESERVED_SLOT, Rank, SessionId};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Range;

/// The version that introduced zones.
pub const ZONES_SINCE: u32 = 3;
/// Most zones of a volume, inclusive.
pub const MAX_ZONES: u16 = 1 << ZONE_BITS;
/// The index of [`ZoneChange::Found`] in the log of every further zone.
pub const FOUNDED: LogIndex = LogIndex(3);
/// The top bits of an id's counter, which name the zone that has issued it (law 7).
const ZONE_BITS: u32 = 10;
pub(crate) const LOW_BITS: u32 = COUNTER_BITS - ZONE_BITS;

/// A zone's number, below [`MAX_ZONES`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ZoneId(pub u16);

impl fmt::Display for ZoneId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl ZoneId {
    /// The zone that every volume has. It has the root directory, and governs the others.
    pub const FIRST: ZoneId = ZoneId(0);

    pub fn is_first(self) -> bool {
        self == ZoneId::FIRST
    }

    /// The zone that has issued an inode number or a slice id. Only for a volume with several zones: a single one may use all counters.
    pub fn of_id(id: u64) -> ZoneId {
        let is_foreign = id >> COUNTER_BITS >= u64::from(RESERVED_SLOT.0);
        if is_foreign { ZoneId::FIRST } else { ZoneId((id >> LOW_BITS) as u16 % MAX_ZONES) }
    }

    /// The counters of this zone's ids.
    pub fn counters(self) -> Range<u64> {
        u64::from(self.0) << LOW_BITS..(u64::from(self.0) + 1) << LOW_BITS
    }

    /// The number by which a client knows this zone's own [`Ino::ROOT`]. No zone issues it.
    pub fn root(self) -> Ino {
        Ino(self.counters().start + Ino::ROOT.0)
    }

    /// The name of this zone's Raft group, which stands for the volume in the header of a call: `VOLUME`, or `VOLUME@ZONE`.
    pub fn group_name(self, volume: &str) -> String {
        if self.is_first() { volume.to_owned() } else { format!("{volume}@{self}") }
    }

    /// The inverse of [`ZoneId::group_name`]. Any other text counts as the name of a volume.
    pub fn of_group(group: &str) -> (&str, ZoneId) {
        let parts = group.split_once('@').and_then(|(volume, zone)| Some((volume, ZoneId(zone.parse().ok()?))));
        parts.filter(|(volume, zone)| zone.0 < MAX_ZONES && zone.group_name(volume) == group).unwrap_or((group, ZoneId::FIRST))
    }
}

/// Names a cut by the entry of zone 0 that begins it (law 42).
///
/// The volume *at* a cut is zone 0 just after that entry, and each other zone just after it has first entered this cut or a later one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Cut {
    /// The rank of the entry's epoch. After a failover, the same index names another entry.
    pub rank: Rank,
    pub index: LogIndex,
}

/// The entry by which a zone has entered a cut. The state after it is the zone at all cuts above `after`, up to `cut` (inclusive).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Boundary {
    /// In the zone's own log.
    pub index: LogIndex,
    pub after: Cut,
    pub cut: Cut,
}

/// The part of a state's header that only the zones of a volume with several have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneHeader {
    pub zone: ZoneId,
    /// The number of the volume's zones; 0 in a zone that zone 0 has not added yet.
    pub count: u16,
    /// The last boundary. Its cut is open.
    pub entered: Boundary,
    /// The number of the last order that zone 0 has given, or that this zone has carried out.
    pub orders: u64,
}

/// What zone 0 tells another zone to commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// A change of the whole volume, or the beginning or the end of a session.
    Copy(Box<Control>),
    /// The volume has so many zones now.
    Count(u16),
    /// The session is ending. The zone applies no more of its requests, but keeps its locks.
    Fence(SessionId),
    /// The session uploads to this bucket from now on (law 12).
    UseBucket(SessionId, BucketId),
    Share(QuotaTarget, ShareOrder),
    Transfer(TransferOrder),
    Snapshot(SnapshotOrder),
}

/// An order, with its place among all that zone 0 has given.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NumberedOrder {
    pub number: u64,
    /// The cut in which it was given. The zone carries it out in the same one.
    pub cut: Cut,
    pub order: Order,
}

/// The entries that tie the zones together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ZoneChange {
    /// In zone 0: adds the next zone, and begins a cut.
    Add(ZoneId),
    /// In zone 0: begins a cut. So do its freezes and the starts of its epochs.
    Cut,
    /// In zone 0: stands for the changes that other zones make in the open cut, if zone 0 has none of its own there.
    Changed,
    /// In zone 0: lets a session write in another zone too.
    Join {
        session: SessionId,
        zone: ZoneId,
    },
    /// In zone 0: these zones have carried out their orders up to these numbers (inclusive).
    Acknowledge(Vec<(ZoneId, u64)>),
    /// Makes a new group this zone.
    Found(ZoneId),
    /// In a further zone: closes the earlier cuts, and freezes the zone if a freeze has begun this one.
    Enter {
        cut: Cut,
        freeze: Option<Freeze>,
    },
    /// In a further zone: carries out the order that follows the one with the number `after`.
    Obey {
        after: u64,
        number: u64,
        order: Order,
    },
    /// Ends the hold that an ended session had on a top, which stays only if it has its junction. Fails with `Changed` if that has
    /// changed its zone after the entry `after`.
    Settle {
        top: Ino,
        session: SessionId,
        has_junction: bool,
        after: LogIndex,
    },
    /// In zone 0: books what a zone has of some quotas, and divides these anew.
    Tally(Tally),
    /// Records what the other zones use of some quotas.
    Elsewhere(Vec<(QuotaTarget, Amount)>),
    /// Gives tops the anchors above them, the nearest first. Fails with `Changed` if one has got others after the entry `after`.
    Anchor {
        after: LogIndex,
        tops: Vec<(Ino, Vec<Ino>)>,
    },
    /// All tops below the directory have learned of the change of anchors in the entry `since`.
    Announced {
        directory: Ino,
        since: LogIndex,
    },
    /// Says whether the [`Premise`] holds for which a session's request has waited since this entry.
    Confirm {
        session: SessionId,
        since: LogIndex,
        holds: bool,
    },
    Move(MoveChange),
    /// Fails with `Changed` unless the snapshot with this index needs the step.
    Snapshot(LogIndex, SnapshotStep),
    /// Gives a session's new branch its anchors. Fails with `Denied` unless the top is such a branch.
    AnchorBranch {
        top: Ino,
        session: SessionId,
        branch: Branch,
        anchors: Vec<Ino>,
    },
    /// Keeps the branches that have their junctions, and removes the others. It skips those whose junctions have changed their zones after
    /// the entry `after`.
    SettleBranches {
        after: LogIndex,
        tops: Vec<(Ino, bool)>,
    },
}

impl Control {
    /// The entry of zone 0 that this one copies, or else this one itself.
    pub fn original(&self) -> &Control {
        if let Control::Zone(ZoneChange::Obey { order: Order::Copy(original), .. }) = self { original } else { self }
    }

    /// Whether only zone 0 takes this entry, and all other zones copy it.
    pub fn is_volume_wide(&self) -> bool {
        match self {
            Control::Region(change) => !matches!(change, crate::RegionChange::Sweep { .. }),
            Control::Format(_) | Control::Version(_) | Control::Set(_) | Control::Compression(_) | Control::TrashDays(_) => true,
            Control::AddToken(_) | Control::RevokeToken { .. } | Control::EmptyTrash | Control::DismissLosses => true,
            Control::Quota(_) => true,
            Control::ReplaceBucket { .. } | Control::RosterAdd { .. } | Control::RosterRemove { .. } => true,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Slot;

    #[test]
    fn law_7_an_id_names_its_zone_in_every_slot() {
        for zone in [0, 1, MAX_ZONES - 1].map(ZoneId) {
            for (slot, counter) in [(0, zone.counters().start), (0x7FFE, zone.counters().end - 1)] {
                assert_eq!(ZoneId::of_id(Slot(slot).id(counter)), zone);
            }
            assert_eq!(ZoneId::of_id(RESERVED_SLOT.id(zone.counters().start)), ZoneId::FIRST);
        }
    }

    #[test]
    fn a_group_has_one_name() {
        assert_eq!(ZoneId::of_group(&ZoneId(7).group_name("data")), ("data", ZoneId(7)));
        for other in ["data", "data@0", "data@07", "data@+7", "data@1024", "data@"] {
            assert_eq!(ZoneId::of_group(other), (other, ZoneId::FIRST));
        }
    }
}
