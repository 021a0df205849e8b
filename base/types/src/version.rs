//! Versions of a volume, and which version introduced each entry, query and error (law 4, decision 0097).
//!
//! A new volume begins at the newest version. One of an earlier release is raised by an entry. The primary's leader proposes that by itself up
//! to [`PREVIOUS_VERSION`], and `farshore upgrade` asks for the rest once every node and client knows it. A node stops at an entry that it cannot
//! decode. So nobody sends an operation or a query, and no leader proposes an entry, before the volume has reached its version. Apply refuses
//! it before that.
//!
//! Each enum that nodes exchange or store has a function `since`. Those of `LocalOp`, `Proposal` and the fields of rows lie beside them,
//! in the crates `syncer`, `primary` and `meta`. The first addition after a release raises [`MACHINE_VERSION`], and gets a line in
//! [`changes_of`].

use crate::xattr::XATTRS_SINCE;
use crate::{Control, ErrorKind, JobId, Op, Query, SessionField, Setting};

/// The version of the empty history, and the oldest one that a node reads.
pub const FIRST_VERSION: u32 = 1;
/// The version of the previous release. No client and no volume is served below it.
pub const PREVIOUS_VERSION: u32 = 3;
/// The highest version that this build knows.
pub const MACHINE_VERSION: u32 = 4;
/// The version from which on the volume's time follows a clock that is set back (law 6).
pub const SET_TIME_SINCE: u32 = 3;
/// The version from which on apply looks at all names of an inode, and at all directories above them, to decide whether a token reaches it.
pub const WHOLE_SEARCH_SINCE: u32 = 4;
/// The version from which a read-only token may take shared locks.
pub const READERS_LOCK_SINCE: u32 = 4;

/// What a version brings, as a sentence for operators; `None` for a version that no operator raises a volume to.
pub fn changes_of(version: u32) -> Option<&'static str> {
    match version {
        4 => Some(
            "A token for a directory can change a file however many hard links it has, and however deep it lies. \
             A former owner's late chmod cannot reopen a directory. A lost block does not slow the fsync of other files. \
             A conditional DELETE at a gateway notices a write that a mount makes at the same moment. \
             A read-only token can take shared locks, and a lock on a mount of a mirror waits for those of writers. \
             A mirror keeps its recovery point while it catches up from snapshots. \
             A scrub goes on where it was after a restart or an election, and archived blocks are told from missing ones. \
             A file can be copied and cloned any number of times. \
             A file with one name can be renamed between large directories of two zones. \
             A mirror's recovery point keeps moving while a file is overwritten faster than it is copied.",
        ),
        _ => None,
    }
}

impl Op {
    /// The version that introduced this operation.
    pub fn since(&self) -> u32 {
        match self {
            Op::Rename { mode: crate::RenameMode::ReplaceVersion { .. }, .. } => 2,
            Op::Punch { .. } | Op::MakeUnnamed { .. } | Op::Rename { mode: crate::RenameMode::Whiteout { .. }, .. } => 2,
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
            Op::SetAtime { .. } => 2,
            Op::Journal { .. } => crate::JOURNALS_SINCE,
            Op::Lock { .. } | Op::AppendSlices { .. } => 2,
            Op::ShareSlices { .. } | Op::Salvage(_) => 2,
            Op::CloneTree(_) | Op::UnlinkInode { .. } => 2,
            Op::UnlinkVersion { .. } => 4,
            Op::SetXattr { .. } | Op::SetFlags { .. } => XATTRS_SINCE,
        }
    }
}

impl Control {
    /// The version that introduced this entry.
    pub fn since(&self) -> u32 {
        match self {
            Control::Region(crate::RegionChange::AddNumberedCluster { .. }) => 2,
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
            Control::OpenSessionWith { fields, .. } => fields.iter().map(SessionField::since).fold(2, u32::max),
            Control::Repair(_) => 2,
            Control::Load(_) => crate::load::LOADS_SINCE,
            Control::Compression(_) => crate::CODECS_SINCE,
            Control::Quota(_) => crate::quota::QUOTAS_SINCE,
            Control::Set(setting) => setting.since(),
            Control::RunJobs { from } => from.since(),
            Control::ForgetSources { .. } => 2,
            Control::Snapshot(_) => crate::snapshot::SNAPSHOTS_SINCE,
            Control::TrashDays(_) | Control::ExpireTrash { .. } | Control::EmptyTrash => crate::trash::TRASH_SINCE,
            Control::SetTime(_) => SET_TIME_SINCE,
            Control::Zone(change) => change.since(),
            Control::EvictTrash(_) => crate::trash::EVICTIONS_SINCE,
        }
    }
}

impl SessionField {
    /// The version that introduced this field.
    pub fn since(&self) -> u32 {
        match self {
            SessionField::Capabilities(_) => 2,
        }
    }
}

impl Setting {
    /// The version that introduced this setting.
    pub fn since(&self) -> u32 {
        match self {
            Setting::RequiredFeatures(_) => 2,
            Setting::Keyring(_) => crate::CODECS_SINCE,
            Setting::Packing(_) => crate::pack::PACKS_SINCE,
        }
    }
}

impl JobId {
    /// The version that introduced this kind of job.
    pub fn since(self) -> u32 {
        match self {
            JobId::EmptyTrash => crate::trash::TRASH_SINCE,
            JobId::CloneTree(_) => 2,
            JobId::CountUsage => crate::quota::QUOTAS_SINCE,
            JobId::TakeSnapshot | JobId::DeleteSnapshot(_) => crate::snapshot::SNAPSHOTS_SINCE,
            JobId::Repack(_) => crate::pack::PACKS_SINCE,
            JobId::Reclaim(_) | JobId::MarkWaste => 2,
        }
    }
}

impl Query {
    /// The version that introduced this query.
    pub fn since(&self) -> u32 {
        match self {
            Query::Usage { .. } => crate::quota::QUOTAS_SINCE,
            Query::TestLock { .. } | Query::DoubtfulSlices { .. } => 4,
            Query::Seek { .. } => 2,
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
            Query::Sources { .. } | Query::Endangered { .. } => 2,
            Query::Xattrs { .. } => XATTRS_SINCE,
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
            ErrorKind::QuotaExceeded => crate::quota::QUOTAS_SINCE,
            ErrorKind::TooManyLocks => 2,
            ErrorKind::NoXattr | ErrorKind::XattrTooLarge | ErrorKind::XattrsFull | ErrorKind::Protected => XATTRS_SINCE,
        }
    }
}
