//! The operations of a client that keeps changes back in a journal on its own disk, and commits them later (law 10, decision 0118).
//!
//! The order of the variants is part of the persisted and wire formats: append, never reorder.

use crate::{Ino, LogTime, NewNode, NewSlice, Op, RenameMode, TimeChange, Timestamp};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// The version that introduced journals.
pub const JOURNALS_SINCE: u32 = 2;
/// The version from which on a snapshot records what is [`Withheld`].
pub const WITHHELD_SINCE: u32 = 3;
/// Most inodes of one [`JournalAction::Release`], and most leases that one [`JournalAction::Close`] ends, inclusive.
pub const MAX_RELEASED_INODES: usize = 1024;

/// What an [`Op::Journal`] does. A session that does not own the journal gets `NotPermitted`, except where an action says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JournalAction {
    /// Makes the session the owner of the journal, which is created if it does not exist, and answers with [`crate::Reply::Journal`].
    /// `claim` is a random number of the client's process. A journal with another claim is taken only with `adopt`, which fences the
    /// former owner. `directory` is the journal's place on the client's host, for operators.
    Open { claim: u64, adopt: bool, directory: String },
    /// Issues `count` (1..=65536) consecutive inode numbers to the journal, which uses all its numbers in ascending order.
    AllocInos { count: u32 },
    /// Gives the journal the lease on an inode, and answers with the inode. Fails with `Leased` if another client has one, and with
    /// `Protected` for an inode whose flags or ACLs only the cluster can apply. Fails with `QuotaExceeded` if a quota of the inode
    /// has no room to reserve, and with `Changed` if it has room only for the next journal.
    Lease { ino: Ino },
    /// Ends the journal's leases on these inodes. Does nothing for a session that does not own the journal.
    Release { inos: Vec<Ino> },
    /// Applies the change that stands for the records `first..=last`. Fails with `InvalidArgument` unless the last applied record is the
    /// one before `first`, and with `Changed` if another client has changed one of the inodes while their leases were not in force.
    Apply { first: u64, last: u64, change: Change },
    /// Says what the client keeps back. With `is_stalled`, the journal's leases are not in force until the next report.
    Report { kept: KeptBack, is_stalled: bool },
    /// Ends leases, and removes the journal when none is left. Answers with [`crate::Reply::Journal`] if it must be sent again. Does
    /// nothing for a session that does not own the journal.
    Close,
}

/// A summary of the changes that a client has acknowledged to programs, and not committed yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptBack {
    pub changes: u64,
    /// Bytes of written data.
    pub bytes: u64,
    /// When the oldest change was made, on the cluster's clock.
    pub oldest: Option<LogTime>,
}

/// A client whose changes a snapshot lacks, because it kept them back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withheld {
    pub host: String,
    pub mount: String,
    /// By its last report. A client that was lost may have had more.
    pub changes: u64,
}

/// A change that a client can keep back. [`Change::op`] says what it means.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// `ino` is one of the journal's numbers. The journal gets the lease on the new inode.
    Make {
        parent: Ino,
        #[serde(with = "serde_bytes")]
        name: Vec<u8>,
        node: NewNode,
        mode: u16,
        uid: u32,
        gid: u32,
        ino: Ino,
    },
    Unlink {
        parent: Ino,
        #[serde(with = "serde_bytes")]
        name: Vec<u8>,
    },
    Rmdir {
        parent: Ino,
        #[serde(with = "serde_bytes")]
        name: Vec<u8>,
    },
    Rename {
        parent: Ino,
        #[serde(with = "serde_bytes")]
        name: Vec<u8>,
        new_parent: Ino,
        #[serde(with = "serde_bytes")]
        new_name: Vec<u8>,
    },
    Link {
        ino: Ino,
        new_parent: Ino,
        #[serde(with = "serde_bytes")]
        new_name: Vec<u8>,
    },
    SetAttr {
        ino: Ino,
        mode: Option<u16>,
        uid: Option<u32>,
        gid: Option<u32>,
        atime: Option<Timestamp>,
        mtime: Option<Timestamp>,
    },
    Write {
        ino: Ino,
        slices: Vec<NewSlice>,
        is_append: bool,
        clear_set_id: bool,
    },
}

impl Change {
    /// The operation that has the same effect on files.
    pub fn op(&self) -> Op {
        match self.clone() {
            Change::Make { parent, name, node, mode, uid, gid, ino } => {
                Op::MakeAs { parent, name, node, mode, uid, gid, ino: Some(ino), lease: false }
            }
            Change::Unlink { parent, name } => Op::Unlink { parent, name },
            Change::Rmdir { parent, name } => Op::Rmdir { parent, name },
            Change::Rename { parent, name, new_parent, new_name } => {
                Op::Rename { parent, name, new_parent, new_name, mode: RenameMode::Replace }
            }
            Change::Link { ino, new_parent, new_name } => Op::Link { ino, new_parent, new_name },
            Change::SetAttr { ino, mode, uid, gid, atime, mtime } => {
                Op::SetAttr { ino, mode, uid, gid, atime: atime.map(TimeChange::At), mtime: mtime.map(TimeChange::At) }
            }
            Change::Write { ino, slices, is_append: true, clear_set_id } => Op::AppendSlices { ino, slices, clear_set_id },
            Change::Write { ino, slices, is_append: false, clear_set_id } => Op::CommitSlices { ino, slices, clear_set_id },
        }
    }

    /// The slices that it writes.
    pub fn slices(&self) -> &[NewSlice] {
        if let Change::Write { slices, .. } = self { slices } else { &[] }
    }
}

impl Op {
    /// Whether a journal's lease on one of its subjects refuses this operation with `Leased`, if the session's client knows journals.
    /// Such a client must repeat it. Changes of names are refused for every client.
    pub fn waits_for_leases(&self) -> bool {
        matches!(
            self,
            Op::CommitSlices { .. }
                | Op::CommitAppend { .. }
                | Op::AppendSlices { .. }
                | Op::ShareSlices { .. }
                | Op::Truncate { .. }
                | Op::Extend { .. }
                | Op::Punch { .. }
                | Op::SetAttr { .. }
                | Op::SetXattr { .. }
                | Op::SetFlags { .. }
                | Op::Link { .. }
        )
    }

    /// The operation as programs see it: for a change from a journal, [`Change::op`].
    pub fn effective(&self) -> Cow<'_, Op> {
        match self {
            Op::Journal { action: JournalAction::Apply { change, .. }, .. } => Cow::Owned(change.op()),
            other => Cow::Borrowed(other),
        }
    }

    /// The directories in which the operation may add a name that leads elsewhere: that of a directory, a symbolic link or a hard link.
    #[doc(hidden)]
    pub fn passages(&self) -> [Option<Ino>; 2] {
        match *self {
            Op::Make { parent, ref node, .. } | Op::MakeAs { parent, ref node, .. } => {
                [matches!(node, NewNode::Directory | NewNode::Symlink { .. }).then_some(parent), None]
            }
            Op::Rename { parent, new_parent, mode, .. } => [Some(new_parent), (mode == RenameMode::Exchange).then_some(parent)],
            Op::Link { new_parent: parent, .. } | Op::CloneTree(crate::CloneAction::Finish { parent, .. }) => {
                [Some(parent), None]
            }
            _ => [None, None],
        }
    }

    /// The names that the operation changes, each with its directory.
    pub fn names(&self) -> Vec<(Ino, &[u8])> {
        match self {
            Op::Make { parent, name, .. }
            | Op::MakeAs { parent, name, .. }
            | Op::Unlink { parent, name }
            | Op::UnlinkInode { parent, name, .. }
            | Op::UnlinkVersion { parent, name, .. }
            | Op::Rmdir { parent, name } => vec![(*parent, name)],
            Op::Rename { parent, name, new_parent, new_name, .. } => vec![(*parent, name), (*new_parent, new_name)],
            Op::Link { new_parent, new_name, .. } => vec![(*new_parent, new_name)],
            Op::CloneTree(crate::CloneAction::Finish { parent, name, .. }) => vec![(*parent, name)],
            _ => vec![],
        }
    }
}
