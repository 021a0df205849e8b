//! The records that a cluster makes of a history before it leaves that history (law 22). The loss manifest is made of the records of all clusters.
//!
//! The order of variants and fields is part of the persisted format: append, never reorder.

use crate::{Attr, ClusterId, EpochId, ExtentView, Ino, Lineage, LogIndex, LogTime, Rank, Sequence, SessionId, Xattr};
use serde::{Deserialize, Serialize};

/// Some bytes of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ByteRange {
    pub offset: u64,
    /// At least 1.
    pub length: u64,
}

/// The kind of an operation, in the words of POSIX.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verb {
    /// Made anything but a directory or a symbolic link.
    Create,
    Mkdir,
    Symlink,
    Link,
    Unlink,
    Rmdir,
    Rename,
    SetAttr,
    Truncate,
    Write,
    SetXattr,
    RemoveXattr,
    /// Changed the immutable or the append-only flag.
    SetFlags,
    /// Renamed, and left a whiteout under the old name.
    Whiteout,
    /// Gave a complete clone of a file or a tree its name.
    Clone,
}

/// A committed operation that changed names, attributes or content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostOperation {
    pub epoch: EpochId,
    pub index: LogIndex,
    pub time: LogTime,
    pub session: SessionId,
    pub sequence: Sequence,
    /// The client's machine.
    pub host: String,
    /// Whether the client received the reply: it acknowledged the reply, or closed its session cleanly. Otherwise the operation is in
    /// doubt.
    pub acknowledged: bool,
    pub verb: Verb,
    /// `None` for a rename.
    pub ino: Option<Ino>,
    /// A path at that time, or the last one that the inode had, or the one that an unnamed file got later; `None` if it is not known.
    pub path: Option<Vec<u8>>,
    /// The new path of a rename, the target of a symbolic link, the name of an extended attribute, or the new flags in chattr's letters.
    pub to: Option<Vec<u8>>,
    /// The bytes of a write.
    pub ranges: Vec<ByteRange>,
}

impl LostOperation {
    /// Whether this is no request, but says what a transfer has done to the paths within a zone. A rename gives a tree another hidden name,
    /// and a mkdir makes a junction. Its session only tells such records apart, and no manifest lists it.
    #[doc(hidden)]
    pub fn is_of_transfer(&self) -> bool {
        self.sequence == Sequence(0)
    }

    /// Bytes that it wrote.
    pub fn bytes(&self) -> u64 {
        self.ranges.iter().map(|range| range.length).sum()
    }
}

/// One chunk of a file that a tail has made or changed, as it was at the tail's end. Chunks without extents have no record, except
/// the first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostChunk {
    /// The tail's last epoch and index.
    pub end: (Rank, LogIndex),
    pub attr: Attr,
    pub path: Option<Vec<u8>>,
    pub chunk: u32,
    /// Where several have one order, the later ones show bytes of the first from the older slices that it was copied from (law 32).
    pub extents: Vec<ExtentView>,
}

/// The extended attributes of an inode that a tail has made or changed, as they were at the tail's end.
///
/// [`LossRecord`] can gain no variant, so a record without attributes has another meaning. It gives the path that a junction between zones
/// had before the tail's recorded entries, and the index in `end` is [`LostTail::read_after`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostXattrs {
    /// The tail's last epoch and index.
    pub end: (Rank, LogIndex),
    pub ino: Ino,
    pub path: Option<Vec<u8>>,
    pub xattrs: Vec<Xattr>,
}

/// The last entries of a history. It is recorded after its operations and chunks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostTail {
    pub lineage: Lineage,
    /// The tail has the entries above this index, up to `through` (inclusive). There may be none.
    pub after: LogIndex,
    pub through: LogIndex,
    /// Operations are recorded above this index. It is higher than `after` if the log no longer had all entries.
    pub read_after: LogIndex,
    /// The highest index that the primary reported as committed, at least `through`.
    pub heard: LogIndex,
    /// Number of files with [`LostChunk`]s.
    pub files: u64,
    /// The clusters that may have continued this history.
    pub roster: Vec<ClusterId>,
}

/// A committed change of the volume's regions, tokens or settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostChange {
    pub epoch: EpochId,
    pub index: LogIndex,
    pub time: LogTime,
    /// What the operator did, such as `token create`.
    pub action: String,
    /// What it was done to, for people.
    pub detail: String,
}

/// Says that a tail left the surviving history inside an epoch, which only the chain shows (law 8).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostBranch {
    /// The tail's last epoch and index.
    pub end: (Rank, LogIndex),
    /// The entries above this index are lost, whatever the lineages say.
    pub common: LogIndex,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LossRecord {
    Operation(LostOperation),
    Chunk(LostChunk),
    Tail(LostTail),
    Change(LostChange),
    Branch(LostBranch),
    Xattrs(LostXattrs),
}

impl LossRecord {
    /// The version that introduced this record.
    pub fn since(&self) -> u32 {
        match self {
            LossRecord::Operation(_) | LossRecord::Chunk(_) | LossRecord::Tail(_) => 1,
            LossRecord::Change(_) | LossRecord::Branch(_) | LossRecord::Xattrs(_) => 2,
        }
    }
}
