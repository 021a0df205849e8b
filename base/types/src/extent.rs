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
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExtentView {
    pub order: ExtentOrder,
    /// The bytes of the chunk that it covers, in order. They are those of the slice from `offset` on, one after the other. Only a
    /// merged extent has more than one range.
    pub ranges: Vec<ChunkRange>,
    /// The slice with the content. A hole has the id [`SliceId::HOLE`] and no checksums, and reads as zeros.
    pub slice: Slice,
    /// The bucket that the slice was uploaded to; `None` when no bucket had it at commit.
    pub origin: Option<BucketId>,
    /// The byte of the slice at which the extent begins.
    pub offset: u32,
    /// The length of each block's object, in order. It is empty if the objects are as long as the blocks.
    pub stored_lengths: Vec<u32>,
}

impl ExtentView {
    /// An extent that begins at the first byte of a slice whose blocks are stored as they are.
    pub fn new(order: ExtentOrder, ranges: Vec<ChunkRange>, slice: Slice, origin: Option<BucketId>) -> ExtentView {
        ExtentView { order, ranges, slice, origin, offset: 0, stored_lengths: Vec::new() }
    }

    /// The number of bytes that it covers.
    pub fn length(&self) -> u64 {
        self.ranges.iter().map(|range| u64::from(range.length)).sum()
    }

    /// Whether it shows only a part of its slice.
    pub fn is_partial(&self) -> bool {
        self.offset > 0 || self.length() < u64::from(self.slice.size)
    }
}

/// A range of a file that is to show bytes of a slice that is committed already ([`crate::Op::ShareSlices`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedRange {
    /// Which chunk of the file, from 0.
    pub chunk: u32,
    pub range: ChunkRange,
    /// With [`SliceId::HOLE`] the range reads as zeros.
    pub slice: SliceId,
    /// The byte of the slice at which the range begins.
    pub offset: u32,
}

/// A chunk with at least so many extents is crowded, and clients merge them. They also merge a chunk that is
/// [wasteful](crate::is_wasteful). A merge keeps the file's version, so such a list is not the only one of its version.
pub const CROWDED: usize = 32;

/// A chunk with so many extents that reading it is slow, or with so many hidden bytes that a merge frees space.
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
    /// As [`crate::NewSlice::checksums`].
    pub checksums: Vec<u32>,
}
