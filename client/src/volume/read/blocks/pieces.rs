//! Reads a block of which the token may see only pieces, such as a pack with files of other directories, or one that is partly overwritten.
//!
//! A node verifies the block and cuts the pieces out (law 16). They match no checksum, so they enter no cache that others could share.

use super::{Access, BlockError, Blocks};
use crate::layout::BlockRef;
use bytes::{Bytes, BytesMut};
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::ops::Range;
use std::sync::Arc;

/// Size limit of the pieces in memory, in bytes, and the estimated number of their windows.
const MEMORY_BYTES: u64 = 64 << 20;
const MEMORY_WINDOWS: usize = 256;
/// A random read fetches the pieces in a window that begins and ends at multiples of so many bytes.
const WINDOW_BYTES: u32 = 256 << 10;
/// Most blocks that are remembered as withheld.
const WITHHELD_MAX: usize = 16 << 10;

/// Bytes of a block after their offsets, in order.
struct Pieces(Vec<(u32, Bytes)>);

type Window = (BlockRef, Range<u32>);

#[derive(Clone)]
struct ByPieces;

impl Weighter<Window, Arc<Pieces>> for ByPieces {
    fn weight(&self, _: &Window, pieces: &Arc<Pieces>) -> u64 {
        pieces.0.iter().map(|piece| (size_of_val(piece) + piece.1.len()) as u64).sum()
    }
}

pub(super) struct KnownPieces {
    withheld: Cache<BlockRef, ()>,
    windows: Cache<Window, Arc<Pieces>, ByPieces>,
}

impl KnownPieces {
    pub fn new() -> KnownPieces {
        KnownPieces { withheld: Cache::new(WITHHELD_MAX), windows: Cache::with_weighter(MEMORY_WINDOWS, MEMORY_BYTES, ByPieces) }
    }

    pub fn is_withheld(&self, block: &BlockRef) -> bool {
        self.withheld.get(block).is_some()
    }
}

impl Pieces {
    /// `None` unless `data` has the bytes of all `places`.
    fn of((places, mut data): (Vec<Range<u32>>, Bytes)) -> Option<Pieces> {
        let piece = |place: Range<u32>| (place.len() <= data.len()).then(|| (place.start, data.split_to(place.len())));
        places.into_iter().map(piece).collect::<Option<_>>().map(Pieces)
    }

    /// The `range` of the block, with zeros between the `needed` bytes. `None` if some of those are missing.
    fn assemble(&self, range: &Range<u32>, needed: &[Range<u32>]) -> Option<Bytes> {
        let mut out = BytesMut::zeroed(range.len());
        for bytes in needed {
            let (start, data) = &self.0[self.0.partition_point(|(start, _)| *start <= bytes.start).checked_sub(1)?];
            let found = data.get((bytes.start - start) as usize..(bytes.end - start) as usize)?;
            out[(bytes.start - range.start) as usize..][..found.len()].copy_from_slice(found);
        }
        Some(out.freeze())
    }
}

impl Blocks {
    pub(super) async fn read_pieces(
        &self,
        (block, range): (BlockRef, Range<u32>),
        needed: Vec<Range<u32>>,
        access: Access,
    ) -> Result<Bytes, BlockError> {
        self.pieces.withheld.insert(block, ());
        let unit = if access == Access::Random { WINDOW_BYTES } else { block.key.size };
        let window = (block, range.start / unit * unit..range.end.next_multiple_of(unit).min(block.key.size));
        let unfit = || BlockError::Failed("a node has sent other pieces of it than those that are needed".to_owned());
        let fetch = || async {
            let (places, cut) = self.remote.pieces(&window, &needed).await?;
            let data = self.codec.decode_pieces(block.key, (block.stored_length, block.crc32c), cut, &places);
            Pieces::of((places, data.map_err(|error| BlockError::Failed(error.to_string()))?)).map(Arc::new).ok_or_else(unfit)
        };
        if let Some(data) = self.pieces.windows.get_or_insert_async(&window, fetch()).await?.assemble(&range, &needed) {
            return Ok(data);
        }
        // Further files of the pack have come into the token's directory since.
        let pieces = fetch().await?;
        self.pieces.windows.insert(window.clone(), pieces.clone());
        pieces.assemble(&range, &needed).ok_or_else(unfit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_needed_byte_that_no_piece_has_never_reads_as_zero() {
        let pieces = Pieces::of((vec![2..4, 6..9], "cdghi".into())).unwrap();
        assert_eq!(pieces.assemble(&(3..8), &[3..4, 6..8]).unwrap(), "d\0\0gh");
        for lacking in [1..3, 3..5, 4..5, 8..10] {
            assert_eq!(pieces.assemble(&(0..10), &[6..7, lacking]), None);
        }
        assert!(Pieces::of((vec![2..4, 6..9], "cdgh".into())).is_none());
    }
}
