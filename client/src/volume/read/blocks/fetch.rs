//! Fetches whole blocks, from the cache group or from the buckets. Concurrent readers of a block wait for the same task.

use super::remote::{self, Fetch};
use super::{BlockError, Blocks};
use crate::buckets::concurrency::Slot;
use crate::layout::BlockRef;
use bytes::Bytes;
use farshore_types::Locked;
use futures::FutureExt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// How long a member keeps the readers of a block waiting for its own disk.
const STORED_WITHIN: Duration = Duration::from_secs(1);

/// Where a fetch asks first. A fetch waits only for those of a later kind, here or at another member, and each kind has its own memory
/// budget. So members cannot deadlock, even while they disagree about who has a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Origin {
    /// The block's owner, which may send the reader on to the second member.
    Group,
    /// The owner, for the second member.
    Owner,
    Buckets,
}

impl Blocks {
    /// Where this client's own readers get a block.
    pub(super) fn origin(&self, block: &BlockRef) -> Origin {
        if self.group().is_some_and(|group| group.may_have(block)) { Origin::Group } else { Origin::Buckets }
    }

    /// Some stored bytes of a block, all of which is fetched.
    pub(super) async fn fetched(self: &Arc<Self>, block: BlockRef, bytes: Range<u32>) -> Result<Bytes, BlockError> {
        Ok(self.join_fetch(block, self.origin(&block), None).0.await?.slice(bytes.start as usize..bytes.end as usize))
    }

    /// Fetches a block for another client of the group. Says too whether that has cost no further request to a bucket.
    pub async fn fetch_for_peer(self: &Arc<Self>, block: BlockRef, origin: Origin) -> Result<(Bytes, bool), BlockError> {
        let (fetch, is_new) = self.join_fetch(block, origin, None);
        Ok((fetch.await?, !is_new || origin == Origin::Owner))
    }

    /// Fetches a whole block for a later read. Does nothing if no readahead slot is free.
    pub fn fetch_ahead(self: &Arc<Self>, block: BlockRef, origin: Origin) {
        if let Some(slot) = self.ahead.try_take() {
            // The fetch runs by itself. A later read of the block reports its error.
            drop(self.join_fetch(block, origin, Some(slot)));
        }
    }

    /// Returns the fetch, and whether this call has started it.
    pub(super) fn join_fetch(self: &Arc<Self>, block: BlockRef, origin: Origin, slot: Option<Slot>) -> (Fetch<Bytes>, bool) {
        let mut running = self.running.locked();
        if let Some(fetch) = running.get(&(block, origin)) {
            return (fetch.clone(), false);
        }
        // A fetch may have ended after the caller looked into the memory cache.
        if let Some(data) = self.memory.get(&block) {
            return (futures::future::ready(Ok(data)).boxed().shared(), false);
        }
        let (this, ending) = (self.clone(), self.clone());
        let fetch = async move {
            match origin {
                Origin::Buckets => this.ask_buckets(block, slot).await,
                Origin::Group | Origin::Owner => this.ask_group(block, origin, slot).await,
            }
        };
        let fetch = remote::start(fetch, move |_| drop(ending.running.locked().remove(&(block, origin))));
        running.insert((block, origin), fetch.clone());
        (fetch, true)
    }

    async fn ask_group(self: &Arc<Self>, block: BlockRef, origin: Origin, slot: Option<Slot>) -> Result<Bytes, BlockError> {
        let permit = self.budgets[origin as usize].take(block.stored_length).await;
        if let Some(group) = self.group()
            && let Some(data) = group.read(&block, None, origin == Origin::Group).await
        {
            self.cache(block, &data, origin == Origin::Owner || group.belongs_here(&block));
            return Ok(permit.hold(data));
        }
        drop(permit);
        self.join_fetch(block, Origin::Buckets, slot).0.await
    }

    async fn ask_buckets(&self, block: BlockRef, slot: Option<Slot>) -> Result<Bytes, BlockError> {
        let permit = self.budgets[Origin::Buckets as usize].take(block.stored_length).await;
        let remote = self.remote.block(&block);
        let data = match slot {
            Some(slot) => slot.run(u64::from(block.stored_length), BlockError::is_break, remote).await?,
            None => remote.await?,
        };
        let belongs_here = self.belongs_here(&block);
        let shared = self.disk.clone().filter(|_| belongs_here && self.group().is_some_and(|group| group.is_member()));
        self.cache(block, &data, belongs_here && shared.is_none());
        if let Some(disk) = shared {
            // A busy disk must not skip the block, or the next reader would cost another GET. A disk that fails reports that itself.
            let data = data.clone();
            let _ =
                tokio::time::timeout(STORED_WITHIN, tokio::spawn(async move { disk.store(block.object(), &data).await })).await;
        }
        Ok(permit.hold(data))
    }

    pub(super) fn belongs_here(&self, block: &BlockRef) -> bool {
        self.group().is_none_or(|group| group.belongs_here(block))
    }

    fn cache(&self, block: BlockRef, data: &Bytes, on_disk: bool) {
        if on_disk {
            self.remember(block, data);
        }
        self.memory.insert(block, data.clone());
        self.parts.fetched_whole(&block);
    }
}
