//! Reads blocks from memory, the disk cache, the cache group, the first bucket or other regions' buckets, in this order.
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
mod fetch;
mod foreign;
mod framed;
mod parts;
mod pieces;
mod remote;
mod reported;
mod retry;
#[cfg(test)]
pub(crate) mod tests;
mod warm;

pub(crate) use crate::buckets::wanted::Wanted;
pub(crate) use ahead::{Access, Readahead};
pub(crate) use cache::BlockCache;
pub(crate) use cache_file::Pages;
pub(crate) use fetch::Origin;
pub(crate) use reported::Reported;
pub(crate) use retry::Retry;
pub(crate) use warm::NotKept;

use super::group::Group;
use super::imported::{ChunkId, Imports};
use crate::buckets::concurrency::Slots;
use crate::buckets::stores::Stores;
use crate::counters::Counters;
use crate::layout::BlockRef;
use crate::session::Session;
use budget::MemoryBudget;
use bytes::Bytes;
use farshore_codec::Codec;
use farshore_macros::SendSync;
use farshore_objects::parts::PartSums;
use farshore_types::Compression;
use parts::{Division, Parts};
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
/// The same in a cache group, where readahead must keep the links to several members busy.
const MEMORY_BYTES_IN_GROUP: u64 = 384 << 20;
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
    /// [`Blocks::read_pieces`] reads it.
    #[error("the token may read only a part of it")]
    Withheld,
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
        !matches!(self, BlockError::Absent | BlockError::Withheld)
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
fn memory(bytes: u64) -> BlockMemory {
    let mut options = OptionsBuilder::new();
    options.shards(1).hot_allocation(MEMORY_FOR_USED).estimated_items_capacity(MEMORY_BLOCKS).weight_capacity(bytes);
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
#[derive(SendSync)]
pub(crate) struct Blocks {
    pub codec: Codec,
    remote: Arc<Remote>,
    /// All caches have the stored bytes of blocks.
    memory: BlockMemory,
    /// Except this one, for the blocks that only JuiceFS encodes.
    decoded: BlockMemory,
    parts: Arc<Parts>,
    trailers: framed::Trailers,
    pieces: pieces::KnownPieces,
    disk: Option<Arc<BlockCache>>,
    running: Mutex<HashMap<(BlockRef, Origin), Fetch<Bytes>>>,
    ahead: Arc<Slots>,
    /// Permits for readahead's lookups in the disk cache.
    disk_lookups: Arc<Semaphore>,
    /// Permits for blocks that wait for a readahead slot.
    queued: Semaphore,
    /// One for each [`Origin`].
    budgets: [MemoryBudget; 3],
}

impl Blocks {
    pub fn new(
        stores: Arc<Stores>,
        (disk, group): (Option<Arc<BlockCache>>, Option<Arc<Group>>),
        codec: Codec,
        session: Arc<Session>,
        counters: Arc<Counters>,
    ) -> Arc<Blocks> {
        let decoded = memory(foreign::DECODED_BYTES);
        let memory = memory(if group.is_some() { MEMORY_BYTES_IN_GROUP } else { MEMORY_BYTES });
        let remote = Arc::new(Remote::new(stores, group, session, counters));
        let (parts, trailers, ahead) = (Parts::new(remote.clone()), framed::trailers(), Slots::new(AHEAD_MAX));
        let (disk_lookups, queued) = (Arc::new(Semaphore::new(DISK_LOOKUPS_MAX)), Semaphore::new(QUEUED_MAX));
        let ((running, budgets), pieces) = (Default::default(), pieces::KnownPieces::new());
        Arc::new(Blocks {
            codec,
            remote,
            memory,
            decoded,
            parts,
            trailers,
            pieces,
            disk,
            running,
            ahead,
            disk_lookups,
            queued,
            budgets,
        })
    }

    pub fn group(&self) -> Option<&Arc<Group>> {
        self.remote.group.as_ref()
    }

    pub fn imports(&self) -> &Imports {
        &self.remote.imports
    }

    /// Whether this chunk of an imported file has the block, as another client of the group claims.
    pub async fn confirm_import(&self, chunk: ChunkId, block: &BlockRef) -> bool {
        let Some(record) = self.remote.stores.record() else { return false };
        self.imports().confirm(&self.remote.session, (chunk, block), record.block_size).await
    }

    /// How the volume compresses new blocks now.
    pub fn compression(&self) -> Compression {
        self.remote.stores.record().map_or(Compression::None, |record| record.compression)
    }

    /// In an encrypted volume nothing is taken for plain, whatever metadata says.
    fn is_framed(&self, block: &BlockRef) -> bool {
        (block.stored_length != block.key.size && !block.key.slice.is_imported()) || self.codec.is_encrypted()
    }

    pub async fn is_in_first_bucket(&self, block: &BlockRef) -> bool {
        let Some(first) = self.remote.stores.in_order().first().cloned() else { return false };
        first.has(&block.key).await
    }

    /// Fetches a block from any bucket, past all caches.
    pub async fn fetch_uncached(&self, block: &BlockRef) -> Result<Bytes, BlockError> {
        self.remote.block(block).await
    }

    /// Drops a block from memory. The disk cache keeps it.
    pub fn drop_from_memory(&self, block: &BlockRef) {
        self.memory.remove(block);
    }

    /// Reads the `range` of a block. Only its `needed` bytes are certain to be the block's, since the token may not reach those between.
    pub async fn read_needed(
        self: &Arc<Self>,
        (block, range): (BlockRef, Range<u32>),
        needed: impl Into<Vec<Range<u32>>>,
        access: Access,
    ) -> Result<Bytes, BlockError> {
        if !self.pieces.is_withheld(&block) {
            match self.read(block, range.clone(), access).await {
                Err(BlockError::Withheld) => {}
                read => return read,
            }
        }
        self.read_pieces((block, range), needed.into(), access).await
    }

    /// Reads bytes of a block.
    pub async fn read(self: &Arc<Self>, block: BlockRef, range: Range<u32>, access: Access) -> Result<Bytes, BlockError> {
        if block.key.slice.is_foreign_encoded() {
            return self.read_foreign(block, range).await;
        }
        if self.is_framed(&block) {
            return self.read_framed(block, range, access).await;
        }
        // The object of an imported file has no checksums of its parts.
        let is_by_parts = access == Access::Random && !block.key.slice.is_imported() && Parts::suit(&block, &range);
        let parts = is_by_parts.then(|| (Division::Even, parts::touched(&block, &range)));
        self.stored(block, range, parts).await
    }

    /// Reads stored bytes of a block. With `parts`, which have these bytes, a fetch gets only those.
    async fn stored(
        self: &Arc<Self>,
        block: BlockRef,
        bytes: Range<u32>,
        parts: Option<(Division, Range<u32>)>,
    ) -> Result<Bytes, BlockError> {
        if let Some(data) = self.cached(block, bytes.clone()).await {
            return Ok(data);
        }
        if let Some((division, numbers)) = parts
            && let Some(data) = self.parts.read(&block, &division, numbers, &bytes).await?
        {
            let has_space = self.disk.as_ref().is_some_and(|disk| disk.has_space(&block.object().key));
            if self.parts.want_whole(&block, has_space && self.belongs_here(&block)) {
                self.fetch_ahead(block, self.origin(&block));
            }
            return Ok(data);
        }
        self.fetched(block, bytes).await
    }

    /// Reads stored bytes of a block from memory or the disk cache.
    pub async fn cached(&self, block: BlockRef, bytes: Range<u32>) -> Option<Bytes> {
        match self.memory.get(&block) {
            Some(data) => Some(data.slice(bytes.start as usize..bytes.end as usize)),
            None => self.disk.as_ref()?.read(block.object(), bytes).await,
        }
    }

    /// The checksums of the parts of a cached block's object.
    pub async fn cached_sums(&self, block: BlockRef) -> Option<Vec<u32>> {
        let on_disk = self.disk.as_ref()?.sums(block.object()).await;
        on_disk.or_else(|| Some(PartSums::of(&self.memory.get(&block)?).sums().to_vec()))
    }

    /// Whether a block is in memory or in the disk cache. The kernel then reads it into its memory.
    pub async fn is_cached_here(&self, block: BlockRef) -> bool {
        if self.memory.get(&block).is_some() {
            return true;
        }
        // The disk cache has no index, so only a disk access shows whether it has the block.
        let Some(disk) = &self.disk else { return false };
        disk.read_ahead(block.object()).await
    }

    /// Reads a whole block.
    pub async fn get(self: &Arc<Self>, block: BlockRef) -> Result<Bytes, BlockError> {
        self.read(block, 0..block.key.size, Access::Sequential).await
    }

    /// Reads bytes of a block from memory or the disk cache. Waits only for a disk, and only if `pages` allows it. May use `buffer`.
    pub fn read_cached(&self, block: &BlockRef, range: &Range<u32>, buffer: &mut Vec<u8>, pages: Pages) -> Option<CacheHit> {
        if block.key.slice.is_foreign_encoded() {
            return self.foreign_cached(block, range).map(CacheHit::InMemory);
        }
        if self.is_framed(block) {
            return self.decode_cached(block, range, buffer, pages).map(CacheHit::InMemory);
        }
        self.stored_at_once(block, range, &Division::Even, parts::touched(block, range), (buffer, pages))
    }

    /// As [`Blocks::read_cached`] for stored bytes, which lie in the parts with these numbers.
    fn stored_at_once(
        &self,
        block: &BlockRef,
        bytes: &Range<u32>,
        division: &Division,
        numbers: Range<u32>,
        (buffer, pages): (&mut Vec<u8>, Pages),
    ) -> Option<CacheHit> {
        let whole = self.memory.get(block).map(|data| data.slice(bytes.start as usize..bytes.end as usize));
        if let Some(data) = whole.or_else(|| self.parts.cached(block, division, numbers, bytes)) {
            return Some(CacheHit::InMemory(data));
        }
        self.disk.as_ref()?.read_into(&block.object(), bytes, buffer, pages).map(CacheHit::InBuffer)
    }

    /// Reads a block into memory before a reader asks for it: from the disk cache, from the group, or from a bucket once a slot is free.
    /// Never waits. Before a fetch it calls `begin`, which returns a guard to keep meanwhile, or `None` if the block is no longer wanted.
    /// If a bucket must be asked, the reads of the `later` blocks are signed meanwhile.
    pub fn read_ahead(
        self: &Arc<Self>,
        block: BlockRef,
        later: Arc<[BlockRef]>,
        begin: impl FnOnce() -> Option<Arc<()>> + Send + 'static,
    ) {
        if self.memory.get(&block).is_some() || self.pieces.is_withheld(&block) {
            return;
        }
        let Ok(permit) = self.disk_lookups.clone().try_acquire_owned() else { return };
        let this = self.clone();
        tokio::spawn(async move {
            if this.is_cached_here(block).await {
                return;
            }
            drop(permit);
            let Ok(_queued) = this.queued.try_acquire() else { return };
            // Each member has a queue of its own. With common slots, the busiest member would leave the others idle.
            let origin = this.origin(&block);
            if origin == Origin::Buckets && !later.is_empty() {
                let first = this.remote.stores.first();
                tokio::spawn(async move { first.prepare_reads(&later).await });
            }
            let slot = if origin == Origin::Buckets { Some(this.ahead.take().await) } else { None };
            if let Some(_in_flight) = begin() {
                // A later read of the block reports an error.
                let _ = this.join_fetch(block, origin, slot).0.await;
            }
        });
    }

    /// Puts the stored bytes of a block into the disk cache, in the background.
    pub fn remember(&self, block: BlockRef, stored: &Bytes) {
        if let Some(disk) = &self.disk {
            disk.store_later(block.object(), stored.clone());
        }
    }

    /// Evicts cached blocks from the disk that `path` is on, to free space for data that cannot be fetched again. Returns the freed bytes.
    pub async fn free_disk(&self, path: &Path, bytes: u64) -> u64 {
        match &self.disk {
            Some(disk) => disk.free(path, bytes).await,
            None => 0,
        }
    }
}
