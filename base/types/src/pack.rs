//! Packs: slices of one block, of which each of many small files shows a part (decision 0142).

use crate::{ChunkRange, ExtentView, Ino, NewSlice, Op, Slice};
use serde::{Deserialize, Serialize};

/// The version that introduced packs.
pub const PACKS_SINCE: u32 = 3;
/// Most bytes of one file in a pack, inclusive.
pub const MAX_PACKED_BYTES: u32 = 64 << 10;
/// Most files that a client puts into one pack, inclusive.
pub const MAX_PACKED_FILES: usize = 256;

/// Whether an extent is like that of a packed file. A dump does not say which slices are packs.
pub fn looks_packed(view: &ExtentView) -> bool {
    let is_own_block = view.slice.id.foreign().is_none() && view.slice.checksums.len() == 1;
    is_own_block && view.is_partial() && view.length() <= u64::from(MAX_PACKED_BYTES)
}

/// A write of a file's first bytes, which lie in a pack that the session has uploaded. The first such write adds the pack. One that comes
/// after the pack was dropped again fails with [`crate::ErrorKind::SliceConflict`], and the client uploads its data anew.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackedWrite {
    pub ino: Ino,
    /// Its checksums are as in [`NewSlice::checksums`].
    pub pack: Slice,
    /// The file's bytes in the pack.
    pub part: ChunkRange,
    pub clear_set_id: bool,
}

impl PackedWrite {
    /// An operation that describes the write, for rights and records. Its slice has no checksums, so it cannot be applied.
    pub fn op(&self) -> Op {
        let place = NewSlice { chunk: 0, position: 0, id: self.pack.id, size: self.part.length, checksums: Vec::new() };
        Op::CommitSlices { ino: self.ino, slices: vec![place], clear_set_id: self.clear_set_id }
    }
}

/// A pack with *dead* bytes, to which no file refers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SparsePack {
    /// Its checksums are as in [`NewSlice::checksums`].
    pub pack: Slice,
    /// Its other bytes, in order and apart from each other.
    pub live: Vec<ChunkRange>,
}

impl SparsePack {
    pub fn dead_bytes(&self) -> u32 {
        self.live.iter().fold(self.pack.size, |left, range| left.saturating_sub(range.length))
    }
}

/// Replaces a pack by one that has its live bytes, one after the other. The files keep their attributes and their versions. Fails with
/// [`crate::ErrorKind::Changed`] if other bytes are live by now. A salvage names the whole pack as live.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repack {
    pub from: SparsePack,
    pub to: Slice,
}

/// Sums over packs. Bytes count as they are before compression.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PackTotals {
    pub packs: u64,
    pub bytes: u64,
    /// The bytes to which no file refers.
    pub dead_bytes: u64,
}

/// A page of a volume's packs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PackPage {
    /// Leaves out the `shared` ones.
    pub totals: PackTotals,
    /// Those that this zone has lent or borrowed, each with the bytes to which its own files refer.
    pub shared: Vec<SparsePack>,
    /// Whether a job moves references out of one of the packs.
    pub is_moving: bool,
    /// Those with dead bytes that are not being repacked.
    pub sparse: Vec<SparsePack>,
    /// The pack after which the next page begins.
    pub next: Option<crate::SliceId>,
}
