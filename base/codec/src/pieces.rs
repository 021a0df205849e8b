//! Cuts pieces out of a block for a reader who may not have the rest, and decodes them at that reader.
//!
//! Whoever cuts has no key. So the pieces of an encrypted block are whole frames, which stay encrypted and are followed by the trailer.

use crate::block::{Codec, CodecError};
use crate::frames::{FRAME_BYTES, Frames};
use bytes::Bytes;
use farshore_types::BlockKey;
use std::ops::Range;

impl Codec {
    /// A piece of this block begins and ends at a multiple of so many bytes, or at the block's end.
    pub fn piece_unit(&self, block: BlockKey) -> u32 {
        match (self.is_encrypted(), block.slice.is_foreign_encoded()) {
            (false, _) => 1,
            (true, false) => FRAME_BYTES,
            (true, true) => block.size.max(1),
        }
    }

    /// These pieces of the block whose object is `stored`, with this checksum in metadata. They must lie within the block.
    pub fn cut(&self, block: BlockKey, crc32c: u32, stored: &Bytes, pieces: &[Range<u32>]) -> Result<Bytes, CodecError> {
        if !self.is_encrypted() {
            return Ok(joined(&self.decode(block, crc32c, stored)?, pieces.iter().cloned()));
        }
        let (frames, trailer) = Frames::of_object(block, crc32c, true, stored).ok_or(CodecError::Changed)?;
        Ok(joined(stored, pieces.iter().map(|piece| frames.place(&Frames::touched(piece))).chain([trailer])))
    }

    /// The bytes of the pieces, one after the other, from the result of [`Codec::cut`]. `object` has the length and the checksum of the
    /// block's object.
    pub fn decode_pieces(
        &self,
        block: BlockKey,
        object: (u32, u32),
        cut: Bytes,
        pieces: &[Range<u32>],
    ) -> Result<Bytes, CodecError> {
        if !self.is_encrypted() {
            return Ok(cut);
        }
        let body = Frames::trailer(&block, cut.len() as u32, true).ok_or(CodecError::Changed)?.start;
        let (mut left, trailer) = cut.split_at(body as usize);
        let frames = Frames::parse(block, object, true, trailer).ok_or(CodecError::Changed)?;
        let decoded = pieces.iter().map(|piece| {
            let place = (!piece.is_empty() && piece.end <= block.size).then(|| frames.place(&Frames::touched(piece)));
            self.decode_range(&frames, piece, place.and_then(|place| left.split_off(..place.len())).ok_or(CodecError::Changed)?)
        });
        Ok(decoded.collect::<Result<Vec<Bytes>, _>>()?.concat().into())
    }
}

/// These places of the bytes, one after the other.
pub fn joined(bytes: &[u8], places: impl Iterator<Item = Range<u32>>) -> Bytes {
    Vec::from_iter(places.map(|place| &bytes[place.start as usize..place.end as usize])).concat().into()
}
