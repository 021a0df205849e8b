//! Extents: which bytes of a chunk come from which slice, and how many small ones are merged into one.

use crate::{BucketId, Ino, LogIndex, Slice, SliceId};
use serde::{Deserialize, Serialize};

/// Orders the extents of a chunk. Where they overlap, the one with the higher order is visible.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ExtentOrder {
    /// The entry that added the extent, or the newest one that it replaced.
    pub index: LogIndex,
    /// Numbers the extents of one entry.
    pub sub: u16,
}

impl ExtentOrder {
    /// The order of a file's inline extent, below all others.
    pub const INLINE: ExtentOrder = ExtentOrder { index: LogIndex(0), sub: 0 };
}

/// Some bytes of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkRange {
    /// Where they start inside the chunk, in bytes.
    pub position: u32,
    /// In bytes, at least 1.
    pub length: u32,
}

impl ChunkRange {
    /// The first byte behind the range.
    pub fn end(self) -> u32 {
        self.position.saturating_add(self.length)
    }
}

/// One extent of a chunk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtentView {
    pub order: ExtentOrder,
    /// The bytes of the chunk that it covers, in order. They are those of the slice, one after the other. Only a merged extent has
    /// more than one range.
    pub ranges: Vec<ChunkRange>,
    /// The slice with the content. A hole has the id [`SliceId::HOLE`] and no checksums, and reads as zeros.
    pub slice: Slice,
    /// The bucket that the slice was uploaded to; `None` when no bucket had it at commit.
    pub origin: Option<BucketId>,
}

/// A chunk with at least so many extents is crowded, and clients merge them. A merge keeps the file's version, so a list with fewer
/// extents is the only one of its version.
pub const CROWDED: usize = 32;

/// A chunk with so many extents that reading it is slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CrowdedChunk {
    pub ino: Ino,
    pub chunk: u32,
    /// The entry that marked the chunk. A truncation or a merge marks it anew.
    pub since: LogIndex,
    /// The bucket of the client whose write made the chunk crowded.
    pub bucket: Option<BucketId>,
}

/// Replaces consecutive extents of a chunk by one extent with their visible bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Merge {
    pub ino: Ino,
    pub chunk: u32,
    /// The mark of the chunk when its list was read ([`CrowdedChunk::since`]).
    pub since: LogIndex,
    /// Orders of the first and the last extent to replace, both inclusive. The new extent takes the order `last`.
    pub first: ExtentOrder,
    pub last: ExtentOrder,
    /// The new slice.
    pub id: SliceId,
    /// The ranges of the chunk that the new slice covers, in order and apart from each other.
    pub ranges: Vec<ChunkRange>,
    /// CRC-32C of each of its blocks, in order.
    pub checksums: Vec<u32>,
}
