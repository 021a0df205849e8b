//! Reads blocks from memory, the disk cache, the first bucket or other regions' buckets, in this order.
//!
//! A sequential reader gets whole blocks from the buckets, ahead of time. A random reader gets the parts of a block that it needs
//! ([`parts`]), and the whole block when it keeps coming back. The disk cache has whole blocks, and gives parts of them. Nothing is returned
//! that was not verified against the block's checksum in metadata (law 16).
//!
//! Concurrent readers of a missing block, or of a part, cost one remote GET: they all wait for the same task.
//!
//! Readahead waits for a slot, and is dropped if its reader has left. A read that a program waits for needs no slot. Blocks that come from
//! buckets count against a memory budget (`budget`).

mod ahead;
mod budget;
mod cache;
mod cache_file;
mod disk;
mod parts;
mod remote;
mod reported;
mod retry;
#[cfg(test)]
pub(crate) mod tests;
mod warm;

pub(crate) use ahead::{Access, Readahead};
pub(crate) use cache::BlockCache;
pub(crate) use cache_file::Pages;
pub(crate) use reported::Reported;
pub(crate) use retry::Retry;
pub(crate) use warm::NotKept;

use crate::concurrency::{Slot, Slots};
use crate::counters::Counters;
use crate::layout::BlockRef;
use crate::session::Session;
use crate::stores::Stores;
use budget::MemoryBudget;
use bytes::Bytes;
use farshore_types::Locked;
use futures::FutureExt;
use parts::Parts;
use quick_cache::sync::DefaultLifecycle;
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};
use remote::{Fetch, Remote};
use std::collections::HashMap;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex};
use tokio::sync::Semaphore;

/// Size limit of the blocks in memory, in bytes.
const MEMORY_BYTES: u64 = 128 << 20;
/// Estimated number of blocks in memory, which sizes the cache's tables.
const MEMORY_BLOCKS: usize = 256;
/// Share of the memory for blocks that were read. The rest keeps readahead blocks until their reader needs them.
const MEMORY_FOR_USED: f64 = 0.25;
/// Most concurrent fetches for readahead. The adaptive limit gets this high only if throughput gains from it.
const AHEAD_MAX: u32 = 24;
/// Most blocks that wait for one of those fetches. Further ones are not read ahead.
const QUEUED_MAX: usize = 256;
/// Most concurrent disk cache lookups for readahead. Further blocks are not read ahead.
const DISK_LOOKUPS_MAX: usize = 64;

/// Why a block cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BlockError {
    /// Every bucket answered, and none has the block.
    #[error("no bucket has it")]
    Absent,
    /// A bucket that may have the block has stopped answering only recently, so a retry may succeed.
    #[error("{0}")]
    Unanswered(String),
    /// At least one bucket has not answered for long, or returned an error or a damaged block.
    #[error("{0}")]
    Failed(String),
}

impl BlockError {
    /// Whether a bucket or its network link may have failed. Such an error lowers the concurrency limit.
    fn is_break(&self) -> bool {
        *self != BlockError::Absent
    }
}

#[derive(Clone)]
struct ByLength;

impl<K> Weighter<K, Bytes> for ByLength {
    fn weight(&self, _: &K, data: &Bytes) -> u64 {
        data.len() as u64 + 1
    }
}

type BlockMemory = quick_cache::sync::Cache<BlockRef, Bytes, ByLength>;

/// Builds the memory cache. It has one shard, because blocks are large: one shard would evict while others have free space.
fn memory() -> BlockMemory {
    let mut options = OptionsBuilder::new();
    options.shards(1).hot_allocation(MEMORY_FOR_USED).estimated_items_capacity(MEMORY_BLOCKS).weight_capacity(MEMORY_BYTES);
    let options = options.build().expect("both capacities are set");
    BlockMemory::with_options(options, ByLength, DefaultHashBuilder::default(), DefaultLifecycle::default())
}

/// Bytes that were found in a cache.
pub(crate) enum CacheHit {
    InMemory(Bytes),
    /// In the caller's buffer.
    InBuffer(Range<usize>),
}

/// Reads blocks through the caches.
pub(crate) struct Blocks {
    remote: Arc<Remote>,
    memory: BlockMemory,
    parts: Arc<Parts>,
    disk: Option<Arc<BlockCache>>,
    running: Mutex<HashMap<BlockRef, Fetch<Bytes>>>,
    ahead: Arc<Slots>,
    /// Permits for readahead's lookups in the disk cache.
    disk_lookups: Arc<Semaphore>,
    /// Permits for blocks that wait for a readahead slot.
    queued: Semaphore,
    budget: MemoryBudget,
}

impl Blocks {
    pub fn new(
        stores: Arc<Stores>,
        disk: Option<Arc<BlockCache>>,
        session: Arc<Session>,
        counters: Arc<Counters>,
    ) -> Arc<Blocks> {
        let remote = Arc::new(Remote::new(stores, session, counters));
        let (parts, ahead) = (Parts::new(remote.clone()), Slots::new(AHEAD_MAX));
        let (running, budget, disk_lookups) =
            (Mutex::default(), MemoryBudget::default(), Arc::new(Semaphore::new(DISK_LOOKUPS_MAX)));
        let queued = Semaphore::new(QUEUED_MAX);
        Arc::new(Blocks { remote, memory: memory(), parts, disk, running, ahead, disk_lookups, queued, budget })
    }

    /// Reads bytes of a block.
    pub async fn read(self: &Arc<Self>, block: BlockRef, range: Range<u32>, access: Access) -> Result<Bytes, BlockError> {
        let cut = |data: Bytes| data.slice(range.start as usize..range.end as usize);
        if let Some(data) = self.memory.get(&block) {
            return Ok(cut(data));
        }
        if let Some(disk) = &self.disk
            && let Some(data) = disk.read(block, range.clone()).await
        {
            return Ok(data);
        }
        if access == Access::Random
            && Parts::suit(&block, &range)
            && let Some(data) = self.parts.read(&block, &range).await?
        {
            if self.parts.want_whole(&block, self.disk.as_ref().is_some_and(|disk| disk.has_space(&block.key))) {
                self.fetch_ahead(block);
            }
            return Ok(data);
        }
        self.join_fetch(block, None).await.map(cut)
    }

    /// Reads a whole block.
    pub async fn get(self: &Arc<Self>, block: BlockRef) -> Result<Bytes, BlockError> {
        self.read(block, 0..block.key.size, Access::Sequential).await
    }

    /// Reads bytes of a block from memory or the disk cache. Waits only for a disk, and only if `pages` allows it. May use `buffer`.
    pub fn read_cached(&self, block: &BlockRef, range: &Range<u32>, buffer: &mut Vec<u8>, pages: Pages) -> Option<CacheHit> {
        let whole = self.memory.get(block).map(|data| data.slice(range.start as usize..range.end as usize));
        if let Some(data) = whole.or_else(|| self.parts.cached(block, range)) {
            return Some(CacheHit::InMemory(data));
        }
        self.disk.as_ref()?.read_into(block, range, buffer, pages).map(CacheHit::InBuffer)
    }

    /// Reads a block into memory before a reader asks for it: from the disk cache, or from a bucket once a slot is free. Never waits. With
    /// the slot, calls `begin`, which returns a guard to keep during the fetch, or `None` if the block is no longer wanted.
    pub fn read_ahead(self: &Arc<Self>, block: BlockRef, begin: impl FnOnce() -> Option<Arc<()>> + Send + 'static) {
        if self.memory.get(&block).is_some() {
            return;
        }
        let Ok(permit) = self.disk_lookups.clone().try_acquire_owned() else { return };
        let this = self.clone();
        tokio::spawn(async move {
            // The disk cache has no index, so only a disk access shows whether it has the block.
            if let Some(disk) = &this.disk
                && disk.read_ahead(block).await
            {
                return;
            }
            drop(permit);
            let Ok(_queued) = this.queued.try_acquire() else { return };
            let slot = this.ahead.take().await;
            if let Some(_in_flight) = begin() {
                // A later read of the block reports an error.
                let _ = this.join_fetch(block, Some(slot)).await;
            }
        });
    }

    /// Fetches a whole block for a later read. Does nothing if no readahead slot is free.
    fn fetch_ahead(self: &Arc<Self>, block: BlockRef) {
        if let Some(slot) = self.ahead.try_take() {
            // The fetch runs by itself. A later read of the block reports its error.
            drop(self.join_fetch(block, Some(slot)));
        }
    }

    /// Puts an uploaded block into the disk cache, since it is often read soon.
    pub fn remember(self: &Arc<Self>, block: BlockRef, data: &Bytes) {
        if let Some(disk) = &self.disk {
            disk.store_later(block, data.clone());
        }
    }

    /// Evicts cached blocks from the disk that `path` is on, to free space for data that cannot be fetched again. Returns the freed bytes.
    pub async fn free_disk(&self, path: &Path, bytes: u64) -> u64 {
        match &self.disk {
            Some(disk) => disk.free(path, bytes).await,
            None => 0,
        }
    }

    fn join_fetch(self: &Arc<Self>, block: BlockRef, slot: Option<Slot>) -> Fetch<Bytes> {
        let mut running = self.running.locked();
        if let Some(fetch) = running.get(&block) {
            return fetch.clone();
        }
        // A fetch may have ended after the caller looked into the memory cache.
        if let Some(data) = self.memory.get(&block) {
            return futures::future::ready(Ok(data)).boxed().shared();
        }
        let (this, ending) = (self.clone(), self.clone());
        let fetch = remote::start(async move { this.fetch(&block, slot).await }, move |_| {
            ending.running.locked().remove(&block);
        });
        running.insert(block, fetch.clone());
        fetch
    }

    async fn fetch(&self, block: &BlockRef, slot: Option<Slot>) -> Result<Bytes, BlockError> {
        let permit = self.budget.take(block.key.size).await;
        let remote = self.remote.block(block);
        let data = match slot {
            Some(slot) => slot.run(u64::from(block.key.size), BlockError::is_break, remote).await?,
            None => remote.await?,
        };
        if let Some(disk) = &self.disk {
            disk.store_later(*block, data.clone());
        }
        self.memory.insert(*block, data.clone());
        self.parts.fetched_whole(block);
        Ok(permit.hold(data))
    }
}
