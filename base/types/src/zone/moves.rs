//! Directories change their zone by *transfers* (law 44, decision 0147). A transfer takes some directories with all their files from one zone
//! to another. Zone 0 decides it, and both zones carry that out as an order, so no cut divides it. A volume has one transfer at a time.
//!
//! A *move* takes a tree to a zone by many transfers. A *meeting* brings two inodes into one zone for a rename, a link or a clone: the
//! directory of one *visits* the zone of the other, and returns a little later. If that is impossible or costly, a transfer *carries* a
//! renamed file alone, and is the rename.

use super::{PlannedMove, ZoneId};
use crate::quota::{Amount, QuotaTarget};
use crate::{AnyOp, ErrorKind, ExtendedOp, Ino, LogIndex, LogTime, Op, RenameMode, SessionId, SliceId};
use serde::{Deserialize, Serialize};

/// The greatest weight of the directories that must move together, inclusive. Each name, each row of an extent and each 256 bytes of
/// extended attributes count 1. One entry applies a whole transfer, so this bounds how long it holds up a zone.
pub const MAX_TRANSFER_WEIGHT: usize = 32_768;
/// Most moves that are kept, inclusive. If none of them has ended, a request fails with `NoSpace`.
pub const MAX_MOVES: usize = 256;

/// Refuses an operation until its client has arranged a [`Meeting`]. [`ErrorKind`] can gain no variant, and apply has no other use for this one.
pub const NEEDS_MEETING: ErrorKind = ErrorKind::ReadOnly;

/// One from a zone to itself moves nothing. It only keeps others away, for a [`MoveChange::Permit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// Counts the volume's transfers, from 1.
    pub number: u64,
    pub from: ZoneId,
    pub to: ZoneId,
}

/// Why some directories are transferred, which decides what goes with them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    /// The move with this number. Subdirectories go along while there is room.
    Move(u64),
    /// All subdirectories stay.
    Visit,
    /// Those go along that were made since the visit began.
    Return { since: LogTime },
    /// As `Move`, but pinned trees stay.
    Balance(u64),
}

/// What keeps a directory in its zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    #[error("it has left its zone meanwhile, or was removed")]
    Gone,
    #[error("a clone, a truncation, a new quota or token, or the placing of a directory is under way")]
    Busy,
    #[error("a client keeps changes of it back")]
    Leased,
    #[error("a client that is gone or stalled has kept changes of it back; see `farshore staged list`")]
    Stranded,
    #[error("it has more than 32,768 names and extents, together with the directories that share its hard links")]
    TooLarge,
    #[error("it is the root, shares a hard link with the root, or lies in the trash or in a snapshot")]
    Fixed,
    #[error("it is pinned")]
    Pinned,
    #[error("it shares a hard link with a directory that stays")]
    Linked,
    #[error("programs keep bringing directories of other zones into the tree; repeat the command")]
    Restless,
    /// The rename of a carried file would fail.
    #[error(transparent)]
    Refused(ErrorKind),
}

impl Obstacle {
    /// Whether it ends by itself.
    pub fn is_passing(self) -> bool {
        matches!(self, Obstacle::Busy | Obstacle::Leased)
    }
}

/// What zone 0 must know of the inodes that a source has frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waybill {
    /// The directories in ascending order, or one file without a name.
    pub members: Vec<Ino>,
    pub inodes: u64,
    /// What they count for each quota.
    pub usage: Vec<(QuotaTarget, Amount)>,
    /// Those that hold or await locks on the files.
    pub sessions: Vec<SessionId>,
    /// The junctions and tops in third zones whose other halves move.
    pub neighbours: Vec<(ZoneId, Vec<Ino>)>,
}

/// A tree that is to lie in a zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub number: u64,
    pub directory: Ino,
    pub to: ZoneId,
    /// How many have changed their zone so far.
    pub inodes: u64,
    pub end: Option<MoveEnd>,
    /// A move of the balancer takes only what this zone has of the tree.
    pub from: Option<ZoneId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveEnd {
    /// Names the first directories that have stayed in other zones, and counts the rest.
    Done {
        stayed: Vec<(Ino, ZoneId, Obstacle)>,
        more: u64,
    },
    Cancelled,
}

/// What a zone tells another one about something that it has got by a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Notice {
    /// Ends one loan of a slice.
    Repaid(SliceId),
    /// The inode needs its forward no longer.
    Purged(Ino),
}

/// The entries of moves and transfers. Each may be repeated, and fails with `Changed` if its transfer is not open.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveChange {
    /// In zone 0: queues a move, unless the last one is the same and has not ended. It cancels those of the balancer.
    Request { directory: Ino, to: ZoneId },
    /// In zone 0.
    End { number: u64, end: MoveEnd },
    /// In zone 0: these directories stay in the zones that they visit.
    Stay(Vec<Ino>),
    /// In zone 0: opens the next transfer, and aborts one that is still open.
    Begin(Transfer),
    /// In zone 0.
    Commit { number: u64, purpose: Purpose, waybill: Waybill },
    /// In zone 0.
    Abort { number: u64 },
    /// In the source: freezes as many of these directories as it can, and recalls the leases that are in the way of others.
    Freeze { number: u64, purpose: Purpose, directories: Vec<Ino> },
    /// In the target: keeps a page of the frozen inodes, where nobody sees them.
    Stage {
        number: u64,
        page: u32,
        #[serde(with = "serde_bytes")]
        cargo: Vec<u8>,
    },
    /// Allows one rename that takes junctions into another part. Each list has the top of a part, and then all tops above that.
    Permit { number: u64, ways: Vec<Vec<Ino>> },
    /// Takes another zone's notices, each after its number. If it `overtakes`, earlier ones are still to come.
    Notices { from: ZoneId, notices: Vec<(u64, Notice)>, overtakes: bool },
    /// Forgets the notices that a zone has taken.
    Delivered { to: ZoneId, numbers: Vec<u64> },
    /// In zone 0: queues the moves of the balancer. Fails with `Changed` while an earlier move has not ended.
    Balance(Vec<PlannedMove>),
    /// In zone 0: says whether the balancer acts by itself. If not, its moves are cancelled.
    Balancing(bool),
    /// As [`super::PartOp::Pin`].
    Pin(Ino),
    /// In the source, and after its page in the target: checks this zone's half of a rename, and freezes the directory.
    Carry { number: u64, carry: Carry },
    /// In zone 0: confirms the premise of a waiting [`super::PartOp::Carry`], whose next attempt gets this outcome.
    Ready { session: SessionId, since: LogIndex, outcome: Result<ReadyCarry, ErrorKind> },
}

/// The rename of a file between two zones, by a client with the directory `root`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Carry {
    pub rename: Op,
    pub root: Ino,
}

/// A carry that both zones have prepared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadyCarry {
    pub number: u64,
    pub waybill: Waybill,
    /// What the quotas at and above the new directory gain, if they do not count the file yet.
    pub growth: Vec<(QuotaTarget, Amount)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransferOrder {
    Open(Transfer),
    Abort,
    /// The source gives the frozen inodes up, and the target shows them. The shares of the quotas follow this usage.
    Commit(Vec<(QuotaTarget, Amount)>),
    /// The other halves of these junctions and tops lie in this zone now.
    Repoint(Vec<Ino>, ZoneId),
    /// The target gets so much of zone 0's shares, for a carried file that enters these quotas.
    Room(Vec<(QuotaTarget, Amount)>),
}

/// What a client asks of zone 0's leader. `id` tells the meetings of one session apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Meeting {
    /// Brings both inodes into one zone, and keeps them there for a moment. Fails with `Unsupported` if neither can move.
    Arrange { id: u64, inos: [Ino; 2], kind: MeetingKind },
    /// The operation is done.
    Leave { id: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MeetingKind {
    Anywhere,
    /// Only the second inode may move.
    AtFirst,
    /// The zone also gets a [`MoveChange::Permit`] for the two directories.
    WithPermit,
    /// The whole trees at these directories come too, so that a rename takes no junction along.
    WithTrees(Ino, Option<Ino>),
    /// Only a small directory may move, because the client can have its file carried instead.
    IfSmall,
}

/// A name in a directory.
type Name<'a> = (Ino, &'a [u8]);

impl Op {
    /// The old and the new name of a rename that a transfer can carry out, if it renames a file with one name.
    #[doc(hidden)]
    pub fn carried_names(&self) -> Option<([Name<'_>; 2], RenameMode)> {
        let Op::Rename { parent, name, new_parent, new_name, mode } = self else { return None };
        let is_plain = matches!(mode, RenameMode::Replace | RenameMode::NoReplace | RenameMode::ReplaceVersion { .. });
        is_plain.then_some(([(*parent, &name[..]), (*new_parent, &new_name[..])], *mode))
    }

    /// The inodes that must lie in the zone which applies the operation.
    #[doc(hidden)]
    pub fn residents(&self) -> impl Iterator<Item = Ino> {
        let locked = if let Op::Lock { ino, .. } = self { Some(*ino) } else { None };
        self.subjects().filter(move |_| locked.is_none()).chain(locked)
    }
}

impl AnyOp {
    /// As [`Op::residents`].
    #[doc(hidden)]
    pub fn residents(&self) -> [Option<Ino>; 2] {
        use super::CloneStep::{Branch, Trunk};
        use super::PartOp::{self, Attach, Detach, Pin, Seal, Spread};
        match self {
            AnyOp::Basic(op) | AnyOp::Extended(ExtendedOp::Part(Detach { op, .. }) | ExtendedOp::AsOwner { op, .. }) => {
                let mut inos = op.residents();
                [inos.next(), inos.next()]
            }
            AnyOp::Extended(
                ExtendedOp::LeaseAhead { ino, .. }
                | ExtendedOp::WritePacked(crate::pack::PackedWrite { ino, .. })
                | ExtendedOp::Part(Attach { parent: ino, .. } | Seal { top: ino, .. } | Spread { directory: ino, .. })
                | ExtendedOp::Part(
                    Pin { directory: ino, .. } | PartOp::Clone(Trunk { parent: ino, .. } | Branch { source: ino, .. }),
                ),
            ) => [Some(*ino), None],
            AnyOp::Extended(_) => [None, None],
        }
    }
}
