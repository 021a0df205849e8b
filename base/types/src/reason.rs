//! Why a copy failed. The list is closed, because the reasons are labels of metrics and operators act on them.

use serde::{Deserialize, Serialize};

/// The order of the variants is part of the persisted format: append, never reorder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Reason {
    /// No bucket of any region has the block.
    NoSource,
    SourceUnreachable,
    TargetUnreachable,
    Throttled,
    /// Missing permissions or invalid credentials.
    Denied,
    /// The bucket's encryption key cannot be used.
    KeyUnusable,
    /// The bytes do not have the checksum in metadata.
    Checksum,
    /// The object does not have the length in metadata.
    Length,
    /// The target bucket has an object with this name and other contents.
    Conflict,
    /// The bucket has no space or quota left.
    NoSpace,
    /// The lease expired without an answer. The result is unknown, not failed.
    LeaseExpired,
    /// The worker's evidence did not match metadata (law 16).
    Evidence,
    Other,
    /// The worker knows no bucket for the region, or one that is not the region's present bucket (law 12).
    WrongBucket,
    /// No bucket can give the block, and one has it in an archive. From version 4 on.
    Archived,
}

impl Reason {
    pub const ALL: [Reason; 15] = [
        Reason::NoSource,
        Reason::SourceUnreachable,
        Reason::TargetUnreachable,
        Reason::Throttled,
        Reason::Denied,
        Reason::KeyUnusable,
        Reason::Checksum,
        Reason::Length,
        Reason::Conflict,
        Reason::NoSpace,
        Reason::LeaseExpired,
        Reason::Evidence,
        Reason::Other,
        Reason::WrongBucket,
        Reason::Archived,
    ];

    /// The label in metrics and messages.
    pub fn label(self) -> &'static str {
        match self {
            Reason::NoSource => "no_source",
            Reason::SourceUnreachable => "source_unreachable",
            Reason::TargetUnreachable => "target_unreachable",
            Reason::Throttled => "throttled",
            Reason::Denied => "denied",
            Reason::KeyUnusable => "key_unusable",
            Reason::Checksum => "checksum",
            Reason::Length => "length",
            Reason::Conflict => "conflict",
            Reason::NoSpace => "no_space",
            Reason::LeaseExpired => "lease_expired",
            Reason::Evidence => "evidence",
            Reason::Other => "other",
            Reason::WrongBucket => "wrong_bucket",
            Reason::Archived => "archived",
        }
    }
}
