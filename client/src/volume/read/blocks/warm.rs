//! Operations on the disk cache for commands: fill, check and evict. In a cache group, the member that has a block carries them out.

use super::{BlockError, Blocks, Retry};
use crate::buckets::concurrency::Slots;
use crate::layout::BlockRef;
use crate::volume::read::group::{Action, Reply};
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
        self.disk.is_some() || self.group().is_some()
    }

    /// The reply of the block's owner, or of its second member. `None` unless that is another client.
    async fn command(&self, block: BlockRef, action: Action, is_second: bool) -> Option<Reply> {
        self.group()?.command(block, action, is_second).await
    }

    pub async fn is_on_disk(&self, block: BlockRef) -> bool {
        match self.command(block, Action::Has, false).await {
            Some(reply) => reply == Reply::Done { was_cached: true },
            None => self.is_on_this_disk(block).await,
        }
    }

    pub async fn is_on_this_disk(&self, block: BlockRef) -> bool {
        let Some(disk) = &self.disk else { return false };
        disk.has(block.object().key).await
    }

    /// Puts a block into the cache on disk. Returns whether it was there already.
    pub async fn keep(&self, block: BlockRef, slots: &Arc<Slots>, call_timeout: Duration) -> Result<bool, NotKept> {
        match self.command(block, Action::Keep, false).await {
            None => self.keep_here(block, slots, call_timeout).await,
            Some(Reply::Done { was_cached }) => Ok(was_cached),
            Some(Reply::Failed(why)) => Err(NotKept::Unreadable(BlockError::Failed(why))),
            Some(_) => Err(NotKept::Unreadable(BlockError::Absent)),
        }
    }

    pub async fn keep_here(&self, block: BlockRef, slots: &Arc<Slots>, call_timeout: Duration) -> Result<bool, NotKept> {
        let no_disk = || NotKept::Refused("there is no cache on disk, and no member of a cache group".to_owned());
        let disk = self.disk.as_ref().ok_or_else(no_disk)?;
        if disk.has(block.object().key).await {
            return Ok(true);
        }
        let data = match self.memory.get(&block) {
            Some(data) => data,
            None => self.fetch_with_retries(block, slots, call_timeout).await.map_err(NotKept::Unreadable)?,
        };
        disk.store(block.object(), &data).await.map_err(NotKept::Refused)?;
        Ok(false)
    }

    /// Fetches a block in a slot. The time for retries begins with the first failure, because a slow transfer may break late.
    async fn fetch_with_retries(&self, block: BlockRef, slots: &Arc<Slots>, call_timeout: Duration) -> Result<Bytes, BlockError> {
        let mut retry = None;
        loop {
            let slot = slots.take().await;
            let fetched = slot.run(u64::from(block.stored_length), BlockError::is_break, self.remote.block(&block)).await;
            drop(slot);
            let Err(error) = &fetched else { return fetched };
            if !retry.get_or_insert_with(|| Retry::new(call_timeout)).wait(error).await {
                return fetched;
            }
        }
    }

    /// Removes a block from the caches. Returns whether it was on disk.
    pub async fn forget(&self, block: BlockRef) -> bool {
        let (owner, second) = (self.command(block, Action::Evict, false), self.command(block, Action::Evict, true));
        let (of_owner, _, was_here) = tokio::join!(owner, second, self.forget_here(block));
        was_here || of_owner == Some(Reply::Done { was_cached: true })
    }

    pub async fn forget_here(&self, block: BlockRef) -> bool {
        self.memory.remove(&block);
        self.decoded.remove(&block);
        self.trailers.remove(&block);
        self.parts.forget(&block);
        match &self.disk {
            Some(disk) => disk.remove(block.object().key).await,
            None => false,
        }
    }
}
