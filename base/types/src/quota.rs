//! Quotas: what they limit, how usage is counted, and what clients and operators learn about it (decision 0124).
//!
//! The order of fields and variants is part of the persisted and wire formats: append, never reorder.

use crate::{ErrorKind, Ino};
use serde::{Deserialize, Serialize};

/// The version that introduced quotas.
pub const QUOTAS_SINCE: u32 = 2;
/// The version from which on a journal reserves room only from the quotas that apply to its leases.
pub const SCOPES_SINCE: u32 = 3;
/// Space is counted in units of this many bytes.
pub const SPACE_UNIT: u64 = 4096;
/// The number of no inode. A recall of its lease asks a client to end its journal.
pub const WHOLE_JOURNAL: Ino = Ino(0);

/// The space that an inode of this length takes: whole units, and at least one.
pub fn space_of(length: u64) -> u64 {
    length.div_ceil(SPACE_UNIT).max(1).saturating_mul(SPACE_UNIT)
}

/// What a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QuotaTarget {
    /// Every inode but the root, once each.
    Volume,
    /// Every name below a directory.
    Directory(Ino),
    /// The inodes of an owner, once each.
    User(u32),
    Group(u32),
}

impl QuotaTarget {
    /// The error of a change that would exceed this quota.
    pub fn refusal(self) -> ErrorKind {
        if self == QuotaTarget::Volume { ErrorKind::NoSpace } else { ErrorKind::QuotaExceeded }
    }
}

impl std::fmt::Display for QuotaTarget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            QuotaTarget::Volume => write!(f, "the volume"),
            QuotaTarget::Directory(ino) => write!(f, "directory {}", ino.0),
            QuotaTarget::User(uid) => write!(f, "user {uid}"),
            QuotaTarget::Group(gid) => write!(f, "group {gid}"),
        }
    }
}

/// Space and inodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amount {
    pub bytes: u64,
    pub inodes: u64,
}

impl Amount {
    pub const ZERO: Amount = Amount { bytes: 0, inodes: 0 };

    /// What one inode of this length takes.
    pub fn of_inode(length: u64) -> Amount {
        Amount { bytes: space_of(length), inodes: 1 }
    }

    pub fn plus(self, other: Amount) -> Amount {
        Amount { bytes: self.bytes.saturating_add(other.bytes), inodes: self.inodes.saturating_add(other.inodes) }
    }

    /// The difference, in which neither part goes below 0.
    pub fn minus(self, other: Amount) -> Amount {
        Amount { bytes: self.bytes.saturating_sub(other.bytes), inodes: self.inodes.saturating_sub(other.inodes) }
    }

    /// Whether neither part of `other` is larger.
    pub fn covers(self, other: Amount) -> bool {
        self.bytes >= other.bytes && self.inodes >= other.inodes
    }
}

/// The limits of a quota, inclusive; `None`: no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    pub bytes: Option<u64>,
    pub inodes: Option<u64>,
}

/// An operator's change of the quotas. Each can be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QuotaChange {
    /// Creates or changes a quota. `None` leaves a limit as it is, and 0 lifts it. Recalls the journals that have not reserved from it.
    Set {
        target: QuotaTarget,
        bytes: Option<u64>,
        inodes: Option<u64>,
    },
    Delete {
        target: QuotaTarget,
    },
    /// Drops all counts of usage, and counts again.
    Recount,
}

impl QuotaChange {
    /// The command that makes this change, and its details, for the audit log and for loss manifests.
    pub fn described(&self) -> (&'static str, String) {
        let limit = |limit: &Option<u64>| limit.map_or_else(|| "unchanged".to_owned(), |limit| limit.to_string());
        match self {
            QuotaChange::Set { target, bytes, inodes } => {
                ("quota set", format!("{target}: bytes {}, inodes {}", limit(bytes), limit(inodes)))
            }
            QuotaChange::Delete { target } => ("quota delete", target.to_string()),
            QuotaChange::Recount => ("quota check", "usage is counted again".to_owned()),
        }
    }
}

/// One limit, and how much of it is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gauge {
    pub limit: u64,
    pub used: u64,
}

impl Gauge {
    pub fn free(self) -> u64 {
        self.limit.saturating_sub(self.used)
    }
}

/// What the quotas mean for one inode. It names no other inode, so a client that is confined to a subdirectory may have it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageView {
    /// Whether the volume has any quota.
    pub has_quotas: bool,
    /// The totals of all names below a directory, if they are counted.
    pub tree: Option<Amount>,
    /// Of the quotas of the volume and of the directories above and at the inode, the one with the least free space.
    pub space: Option<Gauge>,
    /// The same for inodes.
    pub inodes: Option<Gauge>,
    /// The greatest length that a file may have now, and the error beyond it. The quotas of its owner and its group count too.
    pub max_length: Option<(u64, ErrorKind)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_is_counted_in_whole_units_and_at_least_one() {
        assert_eq!([0, 1, 4096, 4097].map(space_of), [4096, 4096, 4096, 8192]);
    }
}
