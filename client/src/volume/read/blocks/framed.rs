//! Reads blocks that are compressed or encrypted. Every cache has their stored bytes, and a read decodes only the frames that it touches.

use super::parts::Division;
use super::{Access, BlockError, Blocks, CacheHit, Origin, Pages, Parts};
use crate::buckets::wanted::{Piece, Wanted};
use crate::layout::BlockRef;
use bytes::Bytes;
use farshore_codec::{CodecError, Frames};
use quick_cache::Weighter;
use std::ops::Range;
use std::sync::Arc;

/// Size limit of the trailers in memory, in bytes. They describe about 60 GiB of blocks.
const TRAILER_BYTES: u64 = 16 << 20;
/// Their estimated number, which sizes the cache's tables.
const TRAILERS: usize = 16 << 10;

#[derive(Clone)]
pub(super) struct ByFrames;

impl Weighter<BlockRef, Arc<Frames>> for ByFrames {
    fn weight(&self, _: &BlockRef, frames: &Arc<Frames>) -> u64 {
        frames.weight() as u64
    }
}

pub(super) type Trailers = quick_cache::sync::Cache<BlockRef, Arc<Frames>, ByFrames>;

pub(super) fn trailers() -> Trailers {
    Trailers::with_weighter(TRAILERS, TRAILER_BYTES, ByFrames)
}

enum Undecoded {
    Unread(BlockError),
    Codec(CodecError),
}

impl Blocks {
    pub(super) async fn read_framed(
        self: &Arc<Self>,
        block: BlockRef,
        range: Range<u32>,
        access: Access,
    ) -> Result<Bytes, BlockError> {
        let failed = |error: CodecError| BlockError::Failed(error.to_string());
        self.codec.key().map_err(failed)?;
        match self.decoded(block, &range, access).await {
            Ok(data) => Ok(data),
            Err(Undecoded::Unread(error)) => Err(error),
            // The bytes have the right checksum, so somebody has forged them. The bucket may still have the true ones.
            Err(Undecoded::Codec(error)) => {
                tracing::error!(block = %block.key, "a block does not decode, and is read from the bucket again: {error}");
                self.forget_here(block).await;
                let stored = self.join_fetch(block, Origin::Buckets, None).0.await?;
                let whole = self.codec.decode(block.key, block.crc32c, &stored).map_err(failed)?;
                Ok(whole.slice(range.start as usize..range.end as usize))
            }
        }
    }

    async fn decoded(self: &Arc<Self>, block: BlockRef, range: &Range<u32>, access: Access) -> Result<Bytes, Undecoded> {
        let is_by_parts = access == Access::Random && Parts::suit(&block, range);
        let frames = self.trailers.get_or_insert_async(&block, self.trailer(block, is_by_parts)).await?;
        let touched = Frames::touched(range);
        let (place, division) = (frames.place(&touched), Division::Framed(frames.clone()));
        let stored = self.stored(block, place, is_by_parts.then_some((division, touched))).await.map_err(Undecoded::Unread)?;
        self.codec.decode_range(&frames, range, &stored).map_err(Undecoded::Codec)
    }

    async fn trailer(self: &Arc<Self>, block: BlockRef, is_by_parts: bool) -> Result<Arc<Frames>, Undecoded> {
        let (is_encrypted, changed) = (self.codec.is_encrypted(), || Undecoded::Codec(CodecError::Changed));
        let bytes = Frames::trailer(&block.key, block.stored_length, is_encrypted).ok_or_else(changed)?;
        let mut found = self.cached(block, bytes.clone()).await;
        if found.is_none() && is_by_parts {
            let wanted = Wanted { bytes: bytes.clone(), piece: Piece::Trailer { is_encrypted }, first: false };
            found = self.remote.parts(&block, &wanted).await.map_err(Undecoded::Unread)?;
        }
        let found = match found {
            Some(found) => found,
            None => self.fetched(block, bytes).await.map_err(Undecoded::Unread)?,
        };
        block.frames(is_encrypted, &found).map(Arc::new).ok_or_else(changed)
    }

    /// As [`Blocks::read_cached`], once a read has found the block's trailer.
    pub(super) fn decode_cached(
        &self,
        block: &BlockRef,
        range: &Range<u32>,
        buffer: &mut Vec<u8>,
        pages: Pages,
    ) -> Option<Bytes> {
        let (frames, touched) = (self.trailers.get(block)?, Frames::touched(range));
        let decode = |stored: &[u8]| self.codec.decode_range(&frames, range, stored).ok();
        match self.stored_at_once(block, &frames.place(&touched), &Division::Framed(frames.clone()), touched, (buffer, pages))? {
            CacheHit::InMemory(stored) => decode(&stored),
            CacheHit::InBuffer(at) => decode(&buffer[at]),
        }
    }
}
