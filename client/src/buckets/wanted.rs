//! Some stored bytes of a block, and how a reader verifies them without the rest (law 16).

use crate::layout::BlockRef;
use farshore_codec::Frames;
use farshore_objects::parts::PartSums;
use std::ops::Range;
use std::sync::Arc;

/// What the bytes are.
#[derive(Clone, Debug)]
pub(crate) enum Piece {
    /// Whole parts of a block that is stored as it is.
    Parts,
    Trailer {
        is_encrypted: bool,
    },
    /// The frames with these numbers.
    Frames(Arc<Frames>, Range<u32>),
}

#[derive(Clone, Debug)]
pub(crate) struct Wanted {
    pub bytes: Range<u32>,
    pub piece: Piece,
    /// Whether these are the first bytes fetched of their block. Only the first fetch counts the block as read from another region.
    pub first: bool,
}

impl Wanted {
    /// Whether the checksums of the object's parts must come with the bytes.
    pub fn needs_sums(&self) -> bool {
        matches!(self.piece, Piece::Parts)
    }

    /// Whether `data` are these bytes. `None` if that cannot be told, because `sums` are not those of the block.
    pub fn verify(&self, block: &BlockRef, data: &[u8], sums: Option<PartSums>) -> Option<bool> {
        let is_right = match &self.piece {
            Piece::Parts => {
                let sums = sums.filter(|sums| sums.are_of(block.stored_length, block.crc32c))?;
                sums.verify(self.bytes.start.into(), data)
            }
            Piece::Trailer { is_encrypted } => block.frames(*is_encrypted, data).is_some(),
            Piece::Frames(frames, numbers) => frames.verify(numbers, data),
        };
        Some(is_right && data.len() == self.bytes.len())
    }
}
