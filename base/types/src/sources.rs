//! The sources of a slice that upkeep has made: the older slices from which a merge, an append or a salvage has copied its bytes.
//!
//! The copy lies only in its writer's bucket at first, while other regions may have the older slices already. A reader that finds
//! the copy nowhere reads the sources instead (law 32).

use crate::{BlockKey, ChunkRange, Ino, LogIndex, Slice, SliceId};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Where the bytes of one slice came from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sources {
    /// The file to which the slice was committed.
    pub ino: Ino,
    pub slices: Vec<SourceSlice>,
    /// In order, and without overlap. Bytes between and behind them have no source.
    pub pieces: Vec<CopiedPiece>,
}

/// An older slice, which may be dropped by now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceSlice {
    /// Its checksums are [joined](crate::join_checksums) with its stored lengths.
    pub slice: Slice,
    /// The entry that added it.
    pub added: LogIndex,
}

/// Bytes of a slice that are a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedPiece {
    /// Where they begin in the slice.
    pub at: u32,
    pub length: u32,
    /// The position of their source in [`Sources::slices`], and the byte of it at which they begin. `None`: they are zeros.
    pub from: Option<(u32, u32)>,
}

/// What some bytes of a slice are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provenance<'a> {
    /// A program wrote them with this slice, so no other slice has them.
    Original,
    Zeros,
    /// The bytes of this slice, from this offset on.
    Copied(&'a SourceSlice, u32),
}

impl Sources {
    /// Splits bytes of the slice by their provenance, in order and without gaps.
    pub fn split(&self, bytes: Range<u32>) -> Vec<(Range<u32>, Provenance<'_>)> {
        let end_of = |piece: &CopiedPiece| piece.at.saturating_add(piece.length);
        let first = self.pieces.partition_point(|piece| end_of(piece) <= bytes.start);
        let (mut parts, mut at) = (Vec::new(), bytes.start);
        for piece in self.pieces[first..].iter().take_while(|piece| piece.at < bytes.end) {
            let part = piece.at.max(at)..end_of(piece).min(bytes.end);
            if part.is_empty() {
                continue;
            }
            let provenance = piece.from.map_or(Provenance::Zeros, |(position, offset)| {
                let offset = offset.saturating_add(part.start - piece.at);
                self.slices.get(position as usize).map_or(Provenance::Original, |source| Provenance::Copied(source, offset))
            });
            parts.extend((at < part.start).then_some((at..part.start, Provenance::Original)));
            at = part.end;
            parts.push((part, provenance));
        }
        parts.extend((at < bytes.end).then_some((at..bytes.end, Provenance::Original)));
        parts
    }
}

/// Puts a copy of bytes that a chunk shows from the slice `of` on top of them, because no bucket may have that slice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Salvage {
    pub ino: Ino,
    pub chunk: u32,
    pub of: SliceId,
    /// The new slice.
    pub id: SliceId,
    /// The ranges of the chunk that the new slice covers, in order and apart from each other.
    pub ranges: Vec<ChunkRange>,
    /// As [`crate::NewSlice::checksums`].
    pub checksums: Vec<u32>,
}

/// A slice with sources that a chunk shows, and that the primary's bucket lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EndangeredSlice {
    pub ino: Ino,
    pub chunk: u32,
    pub slice: SliceId,
}

/// Where a page of endangered slices begins: an owed block, after the entry that added it.
pub type EndangeredCursor = (LogIndex, BlockKey);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_without_a_piece_are_original() {
        let old = SourceSlice { slice: Slice { id: SliceId(4), size: 99, checksums: vec![7] }, added: LogIndex(3) };
        let piece = |at, length, from| CopiedPiece { at, length, from };
        let pieces =
            vec![piece(0, 10, Some((0, 50))), piece(10, 5, None), piece(20, 5, Some((0, 0))), piece(25, 1, Some((1, 0)))];
        let sources = Sources { ino: Ino(2), slices: vec![old.clone()], pieces };
        let expected = [
            (4..10, Provenance::Copied(&old, 54)),
            (10..15, Provenance::Zeros),
            (15..20, Provenance::Original),
            (20..25, Provenance::Copied(&old, 0)),
            (25..26, Provenance::Original),
            (26..30, Provenance::Original),
        ];
        assert_eq!(sources.split(4..30), expected);
        assert_eq!(sources.split(21..22), [(21..22, Provenance::Copied(&old, 1))]);
    }
}
