//! Versions of the state machine, and which version introduced each entry, query and error (law 4).
//!
//! A volume begins at [`FIRST_VERSION`]. An entry raises its version once every node of every cluster on the roster has announced
//! that it knows the new one. A node stops at an entry that it cannot decode. So nobody sends an operation or a query, and no leader
//! proposes an entry, before the volume has reached its version. Apply refuses it before that, and a client gets only errors that it
//! can decode.
//!
//! Each enum that nodes exchange has a function `since`. Those of `LocalOp` and `Proposal` lie beside them, in the crates `syncer` and
//! `primary`. Until the first release everything has version 1. After it, give each addition the next version, and raise
//! [`MACHINE_VERSION`].

use crate::{Control, ErrorKind, Op, Query};

/// The version at which a volume begins.
pub const FIRST_VERSION: u32 = 1;
/// The highest version that this build knows.
pub const MACHINE_VERSION: u32 = 1;

impl Op {
    /// The version that introduced this operation.
    pub fn since(&self) -> u32 {
        match self {
            Op::Make { .. }
            | Op::Unlink { .. }
            | Op::Rmdir { .. }
            | Op::Rename { .. }
            | Op::Link { .. }
            | Op::SetAttr { .. }
            | Op::Truncate { .. }
            | Op::CommitSlices { .. }
            | Op::AllocSlices { .. }
            | Op::CloseSlices { .. }
            | Op::MakeAs { .. }
            | Op::AllocInos { .. }
            | Op::ReleaseLeases { .. }
            | Op::Recall { .. }
            | Op::CommitStaged { .. }
            | Op::ReportStaged { .. }
            | Op::CommitAppend { .. }
            | Op::Merge(_)
            | Op::Extend { .. }
            | Op::UseBucket { .. } => 1,
        }
    }
}

impl Control {
    /// The version that introduced this entry.
    pub fn since(&self) -> u32 {
        match self {
            Control::Format(_)
            | Control::Start { .. }
            | Control::Version(_)
            | Control::Tick(_)
            | Control::OpenSession { .. }
            | Control::CloseSession { .. }
            | Control::Expire { .. }
            | Control::Purge { .. }
            | Control::ReplaceBucket { .. }
            | Control::RosterAdd { .. }
            | Control::RosterRemove { .. }
            | Control::RosterNeedsSnapshot { .. }
            | Control::Freeze(_)
            | Control::DismissLosses
            | Control::Ledger { .. }
            | Control::Region(_)
            | Control::AddToken(_)
            | Control::RevokeToken { .. }
            | Control::OpenSessionBy { .. }
            | Control::Topology(_)
            | Control::KeepBlocks { .. } => 1,
        }
    }
}

impl Query {
    /// The version that introduced this query.
    pub fn since(&self) -> u32 {
        match self {
            Query::Lookup { .. }
            | Query::GetAttr { .. }
            | Query::Open { .. }
            | Query::Close { .. }
            | Query::ReadLink { .. }
            | Query::ReadDir { .. }
            | Query::Slices { .. }
            | Query::StatFs
            | Query::Parent { .. }
            | Query::PathOf { .. }
            | Query::NextMerge => 1,
        }
    }
}

impl ErrorKind {
    /// The version that introduced this error.
    pub fn since(self) -> u32 {
        match self {
            ErrorKind::NotFound
            | ErrorKind::Exists
            | ErrorKind::NotDirectory
            | ErrorKind::IsDirectory
            | ErrorKind::NotEmpty
            | ErrorKind::InvalidArgument
            | ErrorKind::NameTooLong
            | ErrorKind::TooManyLinks
            | ErrorKind::NotPermitted
            | ErrorKind::FileTooLarge
            | ErrorKind::ReadOnly
            | ErrorKind::Stale
            | ErrorKind::NoSpace
            | ErrorKind::SliceConflict
            | ErrorKind::SliceOfOlderEpoch
            | ErrorKind::SessionLost
            | ErrorKind::SequenceGap
            | ErrorKind::NotLeader
            | ErrorKind::Fenced
            | ErrorKind::Unsupported
            | ErrorKind::Unavailable
            | ErrorKind::Busy
            | ErrorKind::Io
            | ErrorKind::Leased
            | ErrorKind::Changed
            | ErrorKind::Denied => 1,
        }
    }
}
