//! The stored form of a compressed or encrypted block (law 26): a frame for each 32 KiB of the block, and then a trailer.
//!
//! A frame is compressed if that makes it shorter, and then encrypted if the volume is. The trailer's numbers are little endian:
//!
//! | bytes | what |
//! |---|---|
//! | 4, 4 for each frame | where the frame ends, and the CRC-32C of all stored bytes up to there |
//! | 16 | the salt of the block's key; only in an encrypted volume |
//! | 1 | the compression: 0 none, 1 LZ4, 2 Zstandard |
//! | 4 | magic `FSF` and the version, 1 |
//!
//! The last frame's checksum, continued over the trailer, is the block's checksum in metadata. So a reader verifies the trailer alone, and
//! then each frame alone, without a key (law 16).

use crate::cipher::{SALT_BYTES, Salt};
use farshore_types::{BlockKey, Compression, MAX_BLOCK_SIZE};
use std::ops::Range;

/// Bytes of a block in one frame. Only the last frame may have fewer.
pub const FRAME_BYTES: u32 = 32 << 10;
/// The last bytes of each object that has frames.
pub const MAGIC: [u8; 4] = *b"FSF\x01";
/// No block's object is longer.
pub const MAX_STORED_BYTES: u32 = MAX_BLOCK_SIZE + (128 << 10);
const ENTRY_BYTES: usize = 8;
/// The compressions by their numbers.
const METHODS: [Compression; 3] = [Compression::None, Compression::Lz4, Compression::Zstd];

/// Whether an object of this length, with these last bytes, can be the block's. It is for those who lack the block's checksum. The
/// encodings of JuiceFS have no mark at their end.
pub fn is_whole(block: &BlockKey, length: u64, end: &[u8]) -> bool {
    length == u64::from(block.size) || end.ends_with(&MAGIC) || (length > 0 && block.slice.is_foreign_encoded())
}

/// The trailer of a block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frames {
    pub(crate) block: BlockKey,
    pub(crate) method: Compression,
    pub(crate) salt: Option<Salt>,
    /// For each frame, where it ends and the checksum up to there.
    pub(crate) ends: Vec<(u32, u32)>,
}

impl Frames {
    /// Where the trailer is in an object of `stored_length` bytes. `None` if the object is too short to have one.
    pub fn trailer(block: &BlockKey, stored_length: u32, is_encrypted: bool) -> Option<Range<u32>> {
        let entries = block.size.div_ceil(FRAME_BYTES) as usize * ENTRY_BYTES;
        let length = entries + if is_encrypted { SALT_BYTES } else { 0 } + 1 + MAGIC.len();
        Some(stored_length.checked_sub(length as u32)?..stored_length)
    }

    /// Reads the bytes of [`Frames::trailer`]. `None` unless they belong to an object of this length and checksum.
    pub fn parse(block: BlockKey, (stored_length, crc32c): (u32, u32), is_encrypted: bool, trailer: &[u8]) -> Option<Frames> {
        let place = Frames::trailer(&block, stored_length, is_encrypted).filter(|place| place.len() == trailer.len())?;
        let (method, rest) = trailer.strip_suffix(&MAGIC)?.split_last()?;
        let (entries, salt) = match is_encrypted {
            true => rest.split_last_chunk().map(|(entries, salt)| (entries, Some(*salt)))?,
            false => (rest, None),
        };
        let entry =
            |&[a, b, c, d, e, f, g, h]: &[u8; ENTRY_BYTES]| (u32::from_le_bytes([a, b, c, d]), u32::from_le_bytes([e, f, g, h]));
        let ends: Vec<(u32, u32)> = entries.as_chunks().0.iter().map(entry).collect();
        let (end, sum) = *ends.last()?;
        let fits = end == place.start && ends.is_sorted_by(|one, next| one.0 < next.0);
        let method = *METHODS.get(usize::from(*method))?;
        (fits && crc32c::crc32c_append(sum, trailer) == crc32c).then_some(Frames { block, method, salt, ends })
    }

    /// As [`Frames::parse`] for a whole object. Also returns where its trailer is.
    pub(crate) fn of_object(block: BlockKey, crc32c: u32, is_encrypted: bool, stored: &[u8]) -> Option<(Frames, Range<u32>)> {
        let trailer = Frames::trailer(&block, stored.len() as u32, is_encrypted)?;
        Some((Frames::parse(block, (trailer.end, crc32c), is_encrypted, &stored[trailer.start as usize..])?, trailer))
    }

    /// Records that the next frame ends with `stored`, which has all frames so far.
    pub(crate) fn push(&mut self, stored: &[u8]) {
        let (start, sum) = self.before(self.ends.len() as u32);
        self.ends.push((stored.len() as u32, crc32c::crc32c_append(sum, &stored[start as usize..])));
    }

    /// Appends the trailer to the frames.
    pub(crate) fn write(&self, stored: &mut Vec<u8>) {
        stored.extend(self.ends.iter().flat_map(|(end, sum)| [end.to_le_bytes(), sum.to_le_bytes()]).flatten());
        stored.extend(self.salt.iter().flatten());
        stored.push(self.method_number());
        stored.extend(MAGIC);
    }

    pub(crate) fn method_number(&self) -> u8 {
        METHODS.iter().position(|method| *method == self.method).expect("each compression has a number") as u8
    }

    /// Where a frame begins, and the checksum up to there.
    fn before(&self, frame: u32) -> (u32, u32) {
        frame.checked_sub(1).map_or((0, 0), |last| self.ends[last as usize])
    }

    /// The numbers of the frames that have these bytes of the block.
    pub fn touched(range: &Range<u32>) -> Range<u32> {
        range.start / FRAME_BYTES..range.end.div_ceil(FRAME_BYTES)
    }

    /// Where these frames of the block are stored.
    pub fn place(&self, frames: &Range<u32>) -> Range<u32> {
        self.before(frames.start).0..self.before(frames.end).0
    }

    /// Whether `stored` are these frames.
    pub fn verify(&self, frames: &Range<u32>, stored: &[u8]) -> bool {
        let sum = crc32c::crc32c_append(self.before(frames.start).1, stored);
        stored.len() == self.place(frames).len() && sum == self.before(frames.end).1
    }

    /// The memory that it takes.
    pub fn weight(&self) -> usize {
        size_of::<Frames>() + self.ends.len() * ENTRY_BYTES
    }
}
