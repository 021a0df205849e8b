//! Turns blocks into their stored bytes and back. An object has [frames](crate::frames) exactly if its length differs from the block's.

use crate::cipher::{Cipher, Salt, TAG_BYTES};
use crate::compression::{expand, shrink};
use crate::frames::{FRAME_BYTES, Frames};
use crate::key::VolumeKey;
use bytes::Bytes;
use farshore_types::{BlockKey, Compression};
use std::ops::Range;
use std::sync::Arc;

/// After so many frames in a row that did not shrink, only every so manyth frame is tried. Media and archives then cost little time.
const TRIED_EVERY: u32 = 8;

/// Why a block cannot be encoded or decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    #[error("the volume is encrypted, and this client has no key for it")]
    NoKey,
    #[error("its stored bytes are not those that were written under its name")]
    Changed,
}

/// What a client can do with the blocks of one volume.
#[derive(Clone, Debug, Default)]
pub enum Codec {
    /// The volume is not encrypted. Its blocks may be compressed.
    #[default]
    Plain,
    Encrypted(Arc<VolumeKey>),
    /// The volume is encrypted, and the client lacks its key.
    Locked,
}

/// How the blocks of one upload are stored. With the same value a block always gets the same bytes, so that a PUT can be repeated. It must
/// never be used for two contents of one block.
#[derive(Clone, Copy, Debug)]
pub struct Encoding {
    pub compression: Compression,
    salt: Salt,
}

impl Encoding {
    /// Draws a salt.
    pub fn new(compression: Compression) -> Encoding {
        Encoding { compression, salt: rand::random() }
    }

    /// For a block that is stored again under another name. The salt derives from its present object, so each run makes the same bytes.
    pub fn again(compression: Compression, stored: &[u8]) -> Encoding {
        let hash = blake3::hash(stored);
        Encoding { compression, salt: std::array::from_fn(|at| hash.as_bytes()[at]) }
    }
}

impl Codec {
    pub fn is_encrypted(&self) -> bool {
        !matches!(self, Codec::Plain)
    }

    /// The volume's key; `None` if the volume has none.
    pub fn key(&self) -> Result<Option<&Arc<VolumeKey>>, CodecError> {
        match self {
            Codec::Plain => Ok(None),
            Codec::Encrypted(key) => Ok(Some(key)),
            Codec::Locked => Err(CodecError::NoKey),
        }
    }

    fn cipher(&self, frames: &Frames) -> Result<Option<Cipher>, CodecError> {
        match (self.key()?, &frames.salt) {
            (Some(key), Some(salt)) => Ok(Some(key.of_block(salt, &frames.block, frames.method_number()))),
            (None, None) => Ok(None),
            _ => Err(CodecError::Changed),
        }
    }

    /// The bytes to store for a block. They are `data` itself if the volume is not encrypted and the block does not shrink.
    pub fn encode(&self, block: BlockKey, data: &Bytes, how: Encoding) -> Result<Bytes, CodecError> {
        assert_eq!(data.len(), block.size as usize, "a block's name has its length");
        if !self.is_encrypted() && how.compression == Compression::None {
            return Ok(data.clone());
        }
        let stored = self.frame(block, data, how)?;
        match (self.is_encrypted(), stored.len().cmp(&data.len())) {
            (false, length) if length.is_ge() => Ok(data.clone()),
            // This length would say that the object has no frames. Without compression it is always longer.
            (true, length) if length.is_eq() => self.encode(block, data, Encoding { compression: Compression::None, ..how }),
            _ => Ok(stored.into()),
        }
    }

    fn frame(&self, block: BlockKey, data: &[u8], how: Encoding) -> Result<Vec<u8>, CodecError> {
        let salt = self.is_encrypted().then_some(how.salt);
        let mut frames = Frames { block, method: how.compression, salt, ends: Vec::new() };
        let cipher = self.cipher(&frames)?;
        let overhead = (block.size.div_ceil(FRAME_BYTES) as usize + 1) * 2 * TAG_BYTES;
        let (mut stored, mut scratch, mut misses) = (Vec::with_capacity(data.len() + overhead), Vec::new(), 0u32);
        for (number, part) in (0..).zip(data.chunks(FRAME_BYTES as usize)) {
            let is_tried = misses < TRIED_EVERY || misses.is_multiple_of(TRIED_EVERY);
            let (from, shrunk) = (stored.len(), is_tried.then(|| shrink(how.compression, part, &mut scratch)).flatten());
            misses = if shrunk.is_some() { 0 } else { misses + 1 };
            stored.extend_from_slice(shrunk.unwrap_or(part));
            if let Some(cipher) = &cipher {
                cipher.seal(number, &mut stored, from);
            }
            frames.push(&stored);
        }
        frames.write(&mut stored);
        stored.shrink_to_fit();
        Ok(stored)
    }

    /// The block whose object is `stored`, with this checksum in metadata.
    pub fn decode(&self, block: BlockKey, crc32c: u32, stored: &Bytes) -> Result<Bytes, CodecError> {
        if let Some((encoding, _)) = block.slice.foreign() {
            let key = self.key()?.map(|key| key.foreign.as_ref().ok_or(CodecError::NoKey)).transpose()?;
            return crate::foreign::decode(encoding, key, block.size, stored);
        }
        if stored.len() == block.size as usize && !self.is_encrypted() {
            return Ok(stored.clone());
        }
        let (frames, trailer) = Frames::of_object(block, crc32c, self.is_encrypted(), stored).ok_or(CodecError::Changed)?;
        self.decode_range(&frames, &(0..block.size), &stored[..trailer.start as usize])
    }

    /// Some bytes of a block. `stored` are the frames that they [touch](Frames::touched).
    pub fn decode_range(&self, frames: &Frames, range: &Range<u32>, stored: &[u8]) -> Result<Bytes, CodecError> {
        let (touched, cipher) = (Frames::touched(range), self.cipher(frames)?);
        let (first, place) = (touched.start * FRAME_BYTES, frames.place(&touched));
        if stored.len() != place.len() {
            return Err(CodecError::Changed);
        }
        let mut out = vec![0; (frames.block.size.min(touched.end * FRAME_BYTES) - first) as usize];
        let mut scratch = Vec::new();
        for (number, part) in touched.zip(out.chunks_mut(FRAME_BYTES as usize)) {
            let at = frames.place(&(number..number + 1));
            let mut frame = &stored[(at.start - place.start) as usize..(at.end - place.start) as usize];
            if let Some(cipher) = &cipher {
                scratch.clear();
                scratch.extend_from_slice(frame);
                frame = cipher.open(number.into(), &mut scratch).ok_or(CodecError::Changed)?;
            }
            if frame.len() == part.len() {
                part.copy_from_slice(frame);
            } else if !expand(frames.method, frame, part) {
                return Err(CodecError::Changed);
            }
        }
        Ok(Bytes::from(out).slice((range.start - first) as usize..(range.end - first) as usize))
    }
}

#[cfg(test)]
mod tests;
