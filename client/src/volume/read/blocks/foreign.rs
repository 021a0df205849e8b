//! Reads the blocks that JuiceFS has compressed or encrypted. They can only be decoded whole, so the last ones are also kept decoded.

use super::{BlockError, Blocks};
use crate::layout::BlockRef;
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;

/// Size limit of the decoded blocks in memory, in bytes.
pub(super) const DECODED_BYTES: u64 = 128 << 20;

impl Blocks {
    pub(super) async fn read_foreign(self: &Arc<Self>, block: BlockRef, range: Range<u32>) -> Result<Bytes, BlockError> {
        let decode = async {
            self.codec.key().map_err(|error| BlockError::Failed(error.to_string()))?;
            let (stored, codec) = (self.stored(block, 0..block.stored_length, None).await?, self.codec.clone());
            // A private operation of RSA takes milliseconds.
            let decoded = tokio::task::spawn_blocking(move || codec.decode(block.key, block.crc32c, &stored)).await;
            decoded.map_err(|error| BlockError::Failed(error.to_string()))?.map_err(|error| BlockError::Failed(error.to_string()))
        };
        Ok(self.decoded.get_or_insert_async(&block, decode).await?.slice(range.start as usize..range.end as usize))
    }

    /// As [`Blocks::read_cached`], once a read has decoded the block.
    pub(super) fn foreign_cached(&self, block: &BlockRef, range: &Range<u32>) -> Option<Bytes> {
        Some(self.decoded.get(block)?.slice(range.start as usize..range.end as usize))
    }
}
