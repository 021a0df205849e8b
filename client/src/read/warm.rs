//! Operations on the disk cache for commands: fill, check and evict.

use super::{BlockError, Blocks, Retry};
use crate::concurrency::Slots;
use crate::layout::BlockRef;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;

/// Why a block is not in the cache on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NotKept {
    Unreadable(BlockError),
    /// The cache takes no blocks.
    Refused(String),
}

impl Blocks {
    /// Whether blocks are cached on disk at all.
    pub fn has_disk(&self) -> bool {
        self.disk.is_some()
    }

    pub async fn is_on_disk(&self, block: BlockRef) -> bool {
        let Some(disk) = &self.disk else { return false };
        disk.has(block.key).await
    }

    /// Puts a block into the cache on disk. Returns whether it was there already.
    pub async fn keep(&self, block: BlockRef, slots: &Arc<Slots>, call_timeout: Duration) -> Result<bool, NotKept> {
        let Some(disk) = &self.disk else { return Err(NotKept::Refused("there is no cache on disk".to_owned())) };
        if disk.has(block.key).await {
            return Ok(true);
        }
        let data = match self.memory.get(&block) {
            Some(data) => data,
            None => self.fetch_with_retries(block, slots, call_timeout).await.map_err(NotKept::Unreadable)?,
        };
        disk.store(block, &data).await.map_err(NotKept::Refused)?;
        Ok(false)
    }

    /// Fetches a block in a slot. The time for retries begins with the first failure, because a slow transfer may break late.
    async fn fetch_with_retries(&self, block: BlockRef, slots: &Arc<Slots>, call_timeout: Duration) -> Result<Bytes, BlockError> {
        let mut retry = None;
        loop {
            let slot = slots.take().await;
            let fetched = slot.run(u64::from(block.key.size), BlockError::is_break, self.remote.block(&block)).await;
            drop(slot);
            let Err(error) = &fetched else { return fetched };
            if !retry.get_or_insert_with(|| Retry::new(call_timeout)).wait(error).await {
                return fetched;
            }
        }
    }

    /// Removes a block from the caches. Returns whether it was on disk.
    pub async fn forget(&self, block: BlockRef) -> bool {
        self.memory.remove(&block);
        self.parts.forget(&block);
        match &self.disk {
            Some(disk) => disk.remove(block.key).await,
            None => false,
        }
    }
}
