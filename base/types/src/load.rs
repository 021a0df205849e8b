//! The records of a dump, and the steps by which a load makes them the content of an empty volume (decision 0134).
//!
//! The order of fields and variants is part of the persisted and wire formats: append, never reorder.

use crate::quota::{Limits, QuotaTarget};
use crate::{BucketId, ExtentView, Ino, InodeFlags, LogTime, NewNode, Timestamp, Uuid, Xattr};
use serde::{Deserialize, Serialize};

/// The version that introduced loads.
pub const LOADS_SINCE: u32 = 2;
/// Most records of one step, inclusive.
pub const MAX_STEP_RECORDS: usize = 8192;
/// Most bytes of the records of one step, inclusive.
pub const MAX_STEP_BYTES: usize = 1 << 20;

/// An inode, without what other records say about it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InodeRecord {
    pub ino: Ino,
    pub node: NewNode,
    pub mode: u16,
    pub uid: u32,
    pub gid: u32,
    /// The length of a file; 0 for other kinds.
    pub size: u64,
    /// Bytes of a file that lie in holes.
    pub holes: u64,
    pub atime: Timestamp,
    pub mtime: Timestamp,
    pub ctime: Timestamp,
    pub btime: Option<Timestamp>,
    /// Only [`InodeFlags::PROTECTIONS`].
    pub flags: InodeFlags,
}

/// One fact about a volume. In a load, each inode that a record names has come before it, and a directory has its name before it gets entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    Inode(InodeRecord),
    Xattr {
        ino: Ino,
        xattr: Xattr,
    },
    /// It lies above the earlier extents of its chunk. Its origin does not count, and its order only if it is that of an inline extent.
    Extent {
        ino: Ino,
        chunk: u32,
        view: ExtentView,
    },
    Name {
        ino: Ino,
        parent: Ino,
        #[serde(with = "serde_bytes")]
        name: Vec<u8>,
    },
    /// The inode is in the trash, and had this name until `time`.
    Removed {
        ino: Ino,
        parent: Ino,
        #[serde(with = "serde_bytes")]
        name: Vec<u8>,
        time: LogTime,
    },
    Quota {
        target: QuotaTarget,
        limits: Limits,
    },
}

/// What a load is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadPlan {
    /// The same dump always gives the same id.
    pub id: Uuid,
    /// The bucket that has all blocks (law 12).
    pub origin: BucketId,
    pub records: u64,
    /// The counters of all inode numbers and slice ids in the dump are below these, except those of foreign slices (law 7).
    pub next_ino: u64,
    pub next_slice: u64,
}

/// One step of a load. Each can be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LoadStep {
    /// From now on, and until the last record, the volume serves no client.
    Begin(LoadPlan),
    /// Adds records, if exactly `position` of them were added before.
    Add {
        id: Uuid,
        position: u64,
        /// Postcard of a list of [`Record`]s.
        #[serde(with = "serde_bytes")]
        records: Vec<u8>,
    },
}

/// How far a load is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadState {
    pub plan: LoadPlan,
    /// The number of records that were added.
    pub position: u64,
}

impl LoadState {
    pub fn is_finished(&self) -> bool {
        self.position == self.plan.records
    }
}
