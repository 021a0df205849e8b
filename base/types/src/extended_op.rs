//! The operations that are encoded apart from [`Op`]. They are requests of a session like all others, and are applied exactly once (law 10).
//!
//! The order of the variants is part of the persisted and wire formats: append, never reorder.

use crate::pack::{PACKS_SINCE, PackedWrite, Repack};
use crate::zone::PartOp;
use crate::{Grant, Ino, Op, Uuid};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// The version from which on a journal can keep a truncation back.
pub const KEPT_TRUNCATIONS_SINCE: u32 = 3;
/// The version that introduced [`ExtendedOp::LeaseAhead`].
pub const LEASES_AHEAD_SINCE: u32 = 3;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExtendedOp {
    /// Like [`crate::JournalAction::Apply`], for the one record with this sequence.
    Apply {
        journal: Uuid,
        sequence: u64,
        change: ExtendedChange,
    },
    Repack(Repack),
    /// Like [`crate::JournalAction::Lease`], for an inode that no program needs yet. It fails with [`crate::ErrorKind::Leased`] if another
    /// journal has a lease on the inode, also one that is not in force, and neither recalls nor takes that.
    LeaseAhead {
        journal: Uuid,
        ino: Ino,
    },
    /// Like [`Op::CommitSlices`], for bytes in a pack.
    WritePacked(PackedWrite),
    Part(PartOp),
    /// An [`Op::SetAttr`] or an [`Op::SetXattr`] that a client has allowed because this user owns the inode. It fails with
    /// [`crate::ErrorKind::NotPermitted`] if another one does by now (law 36).
    AsOwner {
        uid: u32,
        op: Op,
    },
}

/// The changes of a journal that came after [`crate::Change`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExtendedChange {
    /// Sets a file's length to 0.
    Truncate {
        ino: Ino,
    },
    WritePacked(PackedWrite),
}

impl ExtendedChange {
    /// The operation that has the same effect on files.
    pub fn op(&self) -> Op {
        match self {
            ExtendedChange::Truncate { ino } => Op::Truncate { ino: *ino, size: 0 },
            ExtendedChange::WritePacked(write) => write.op(),
        }
    }
}

impl ExtendedOp {
    /// The version that introduced this operation.
    pub fn since(&self) -> u32 {
        match self {
            ExtendedOp::Apply { change: ExtendedChange::Truncate { .. }, .. } => KEPT_TRUNCATIONS_SINCE,
            ExtendedOp::Apply { change: ExtendedChange::WritePacked(_), .. }
            | ExtendedOp::Repack(_)
            | ExtendedOp::WritePacked(_) => PACKS_SINCE,
            ExtendedOp::LeaseAhead { .. } => LEASES_AHEAD_SINCE,
            ExtendedOp::Part(step) => step.since(),
            ExtendedOp::AsOwner { .. } => 4,
        }
    }
}

/// An operation of either kind. Entries and frames each have their own way to say which it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AnyOp {
    Basic(Op),
    Extended(ExtendedOp),
}

impl From<Op> for AnyOp {
    fn from(op: Op) -> AnyOp {
        AnyOp::Basic(op)
    }
}

impl From<ExtendedOp> for AnyOp {
    fn from(op: ExtendedOp) -> AnyOp {
        AnyOp::Extended(op)
    }
}

impl AnyOp {
    pub fn basic(&self) -> Option<&Op> {
        if let AnyOp::Basic(op) = self { Some(op) } else { None }
    }

    /// The version that introduced this operation.
    pub fn since(&self) -> u32 {
        match self {
            AnyOp::Basic(op) => op.since(),
            AnyOp::Extended(op) => op.since(),
        }
    }

    /// As [`Op::effective`]. `None` for an extended operation that programs do not see.
    pub fn effective(&self) -> Option<Cow<'_, Op>> {
        match self {
            AnyOp::Basic(op) | AnyOp::Extended(ExtendedOp::AsOwner { op, .. }) => Some(op.effective()),
            AnyOp::Extended(ExtendedOp::Apply { change, .. }) => Some(Cow::Owned(change.op())),
            AnyOp::Extended(ExtendedOp::WritePacked(write)) => Some(Cow::Owned(write.op())),
            AnyOp::Extended(ExtendedOp::Part(op)) => op.effective(),
            AnyOp::Extended(ExtendedOp::Repack(_) | ExtendedOp::LeaseAhead { .. }) => None,
        }
    }

    /// As [`Op::translated`].
    pub fn translated(self, grant: &Grant) -> AnyOp {
        match self {
            AnyOp::Basic(op) => op.translated(grant).into(),
            AnyOp::Extended(ExtendedOp::LeaseAhead { journal, ino }) => {
                ExtendedOp::LeaseAhead { journal, ino: grant.translate(ino) }.into()
            }
            // These name only files, which have the same numbers for every token.
            AnyOp::Extended(ExtendedOp::Apply { .. } | ExtendedOp::Repack(_) | ExtendedOp::WritePacked(_)) => self,
            AnyOp::Extended(ExtendedOp::Part(op)) => ExtendedOp::Part(op.translated(grant)).into(),
            AnyOp::Extended(ExtendedOp::AsOwner { uid, op }) => ExtendedOp::AsOwner { uid, op: op.translated(grant) }.into(),
        }
    }
}
