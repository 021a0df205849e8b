//! Reads file content: committed data, overlaid with this client's uncommitted writes.
//!
//! A read looks for uncommitted data first, and for committed slices after that. A slice leaves the write buffer only
//! when the metadata cache knows its commit, so the read finds every byte in at least one of the two.

use super::blocks::{Access, BlockError, Retry};
use crate::error::{FsError, FsErrorKind};
use crate::layout::{BlockRead, BlockRef, Fragment, Segment, by_block, segments};
use crate::volume::Volume;
use crate::volume::files::FileHandle;
use crate::volume::names::queries::ask_slices;
use crate::volume::table::OpenInode;
use bytes::{Bytes, BytesMut};
use farshore_macros::boxed;
use farshore_objects::keeper::SMALL_BYTES;
use farshore_types::pack::{MAX_PACKED_BYTES, looks_packed};
use farshore_types::{CHUNK_SIZE, ExtentView, InodeFlags, Locked, Query, QueryReply};
use futures::StreamExt;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

/// Blocks fetched at once for one read.
const PARALLEL_MAX: usize = 8;
/// Most blocks beyond the readahead whose reads are signed in advance.
const SIGNED_AHEAD: usize = 16;
/// Most bytes that one read returns. The caller reads again for more.
pub const READ_MAX: u32 = 16 << 20;

#[doc(hidden)]
impl Volume {
    /// At most `len` bytes from `offset`; fewer only at the end of the file, or beyond [`READ_MAX`]. They may be part of a larger block,
    /// which stays in memory until they are dropped.
    #[boxed]
    pub async fn read(&self, handle: &FileHandle, offset: u64, len: u32) -> Result<Bytes, FsError> {
        self.valid(handle)?;
        if !handle.flags().read {
            return Err(FsError::new(FsErrorKind::BadHandle, format!("read of {}", handle.ino())));
        }
        let inode = handle.inode();
        self.place_appends(inode).await?;
        let asked_end = offset.saturating_add(len.min(READ_MAX).into());
        let (is_dirty, mut dirty_end) = inode.writer.touches(offset, asked_end);
        let (mut above, mut covered) = (BytesMut::new(), vec![]);
        if is_dirty {
            above = BytesMut::zeroed((asked_end - offset) as usize);
            (covered, dirty_end) = inode.writer.overlay(offset, &mut above);
        }
        let attr = self.attr_of(inode).await?;
        self.learn_import(inode, &attr).await?;
        let committed_size = attr.size;
        // A query that waits through a failover is answered from the new history (law 9).
        self.valid(handle)?;
        let end = committed_size.max(dirty_end).min(asked_end);
        if end <= offset {
            return Ok(Bytes::new());
        }
        let mut data = Bytes::new();
        if offset < committed_size && !covered.iter().any(|(low, high)| *low <= offset && end <= *high) {
            // The rest of a packed file's block belongs to other files, so even its first read fetches only parts.
            let is_packed = committed_size <= MAX_PACKED_BYTES.into() && attr.flags.has_any(InodeFlags::PARTIAL_SLICES);
            let access = if is_packed { Access::Random } else { handle.ahead().locked().access(offset, end - offset) };
            data = self.flushed(inode, offset, (end.min(committed_size) - offset) as usize, access).await?;
        }
        self.valid(handle)?;
        self.read_ahead(handle, offset, end, committed_size);
        let length = (end - offset) as usize;
        if data.len() == length && covered.is_empty() {
            return Ok(data);
        }
        let mut whole = BytesMut::zeroed(length);
        whole[..data.len()].copy_from_slice(&data);
        for (low, high) in covered {
            let range = (low - offset) as usize..(high - offset) as usize;
            whole[range.clone()].copy_from_slice(&above[range]);
        }
        Ok(whole.freeze())
    }

    /// Caches the slices of the chunk that has `offset`.
    pub(crate) async fn locate(&self, handle: &FileHandle, offset: u64) -> Result<(), FsError> {
        self.valid(handle)?;
        let (inode, attr) = (handle.inode(), self.attr_of(handle.inode()).await?);
        if offset < attr.size {
            self.learn_import(inode, &attr).await?;
            self.slices_of(inode, (offset / CHUNK_SIZE) as u32).await?;
        }
        Ok(())
    }

    /// Says that the caller has read these bytes, and does not need them again. The blocks that end among them leave the memory, unless another
    /// handle has the file open. So a long stream uses the same few buffers again, and evicts nothing.
    #[boxed]
    pub async fn drop_behind(&self, handle: &FileHandle, offset: u64, len: u32) {
        if self.open.is_shared(handle.ino()) {
            return;
        }
        // Without the list of slices, the blocks stay until they are evicted.
        let fragments = self.fragments(handle.inode(), offset, len.min(READ_MAX) as usize).await.unwrap_or_default();
        for last in fragments.iter().filter(|fragment| fragment.inside + fragment.length == fragment.block.key.size) {
            self.blocks.drop_from_memory(&last.block);
        }
    }

    /// `length` committed bytes from `offset` on, all inside the file. Waits for a bucket that has just gone silent, if no other
    /// bucket has the bytes.
    pub(in crate::volume) async fn committed(
        &self,
        inode: &OpenInode,
        offset: u64,
        length: usize,
        access: Access,
    ) -> Result<Bytes, FsError> {
        let mut retry = Retry::new(self.config.call_timeout);
        let mut fragments = self.fragments(inode, offset, length).await?;
        let mut failures = 0;
        loop {
            if self.sources.has_any_of(&fragments) {
                let mut data = BytesMut::zeroed(length);
                if self.gather(inode.ino, fragments.clone(), &mut data, access).await.lost.is_empty() {
                    return Ok(data.freeze());
                }
            }
            let (block, error) = match self.fetch(&fragments, length, access).await {
                Ok(data) => return Ok(data),
                Err(failed) => failed,
            };
            if failures == 0 {
                // The slice list may be old, for example after a pause, and its blocks deleted. Asks the leader for the current list, once
                // (law 14). This applies even if a bucket is silent, which may never have had the old blocks.
                self.cache().discard(inode.ino);
                inode.locks.version().inspect(|locked| locked.forget_slices());
                self.attr_of(inode).await?;
            }
            let current = self.fragments(inode, offset, length).await?;
            let is_worth_another = failures == 0 && (current != fragments || error == BlockError::Absent);
            fragments = current;
            // The sources of a slice need no wait for its bucket (law 32).
            let has_sources = failures == 0 && self.sources_of(inode.ino, block.key.slice, None).await.is_some();
            if !has_sources && !retry.wait(&error).await && !is_worth_another {
                if error == BlockError::Absent {
                    self.counters.absent(block.key);
                }
                return Err(self.unreadable(inode, block, &error.to_string()).await);
            }
            failures += 1;
        }
    }

    /// The error for a block that no bucket gives. Names the file's path in the log, but not at each attempt of a program: the leader
    /// has to search for it.
    async fn unreadable(&self, inode: &OpenInode, block: BlockRef, reason: &str) -> FsError {
        let mut path = format!("inode {}", inode.ino);
        if self.unreadable.is_due(block.key, Instant::now()) {
            path = self.path_for_log(inode.ino).await;
            tracing::warn!(block = %block.key, path, "a block cannot be read: {reason}");
        }
        FsError::new(FsErrorKind::Unreadable, format!("{path}: block {} cannot be read: {reason}", block.key))
    }

    /// The block fragments that a read needs, sorted for [`by_block`].
    async fn fragments(&self, inode: &OpenInode, offset: u64, length: usize) -> Result<Vec<Fragment>, FsError> {
        let mut fragments = Vec::new();
        let (mut at, end) = (offset, offset + length as u64);
        while at < end {
            let chunk = (at / CHUNK_SIZE) as u32;
            let chunk_start = u64::from(chunk) * CHUNK_SIZE;
            let chunk_end = end.min(chunk_start + CHUNK_SIZE);
            let views = self.slices_of(inode, chunk).await?;
            let found = self.cut(inode, &views, at - chunk_start, chunk_end - chunk_start)?;
            let in_answer = |segment: &Segment| (chunk_start + u64::from(segment.at) - offset) as u32;
            fragments.extend(found.iter().filter_map(|segment| segment.fragment(in_answer(segment))));
            at = chunk_end;
        }
        fragments.sort_unstable();
        Ok(fragments)
    }

    pub(super) fn cut(&self, inode: &OpenInode, views: &[ExtentView], from: u64, to: u64) -> Result<Vec<Segment>, FsError> {
        let found = segments(views, from as u32, to as u32, self.record.block_size);
        found.map_err(|error| FsError::io(format!("inode {}: {error}", inode.ino)))
    }

    /// The slices of a chunk, if they need no query.
    pub(super) fn known_slices(&self, inode: &OpenInode, chunk: u32) -> Option<Arc<[ExtentView]>> {
        self.imported_views(inode, chunk).or_else(|| match inode.locks.version() {
            Some(locked) => locked.slices(chunk),
            None => self.cache().slices(inode.ino, chunk, self.cache_time(inode.ino)),
        })
    }

    pub(in crate::volume) async fn slices_of(&self, inode: &OpenInode, chunk: u32) -> Result<Arc<[ExtentView]>, FsError> {
        let ino = inode.ino;
        if let Some(slices) = self.known_slices(inode, chunk) {
            return Ok(slices);
        }
        self.creations.wait_for_query(&Query::Slices { ino, chunk }).await;
        let slices = ask_slices(&self.session, self.cache(), ino, chunk).await?;
        if let Some(locked) = inode.locks.version() {
            let afterwards = self.ask_attr(Query::GetAttr { ino }, || format!("attributes of {ino}")).await?;
            locked.add_slices(chunk, slices.clone(), &afterwards)?;
        }
        Ok(slices)
    }

    /// Fetches the bytes of a read of this length, each block once. Bytes that no fragment covers are zeros.
    async fn fetch(&self, fragments: &[Fragment], length: usize, access: Access) -> Result<Bytes, (BlockRef, BlockError)> {
        if let [Fragment { block, inside, length: all, .. }] = fragments
            && *all as usize == length
        {
            let range = *inside..inside + all;
            return self.blocks.read_needed((*block, range.clone()), [range], access).await.map_err(|error| (*block, error));
        }
        let wanted: Vec<BlockRead<'_>> = by_block(fragments).collect();
        let read = |(number, of): (usize, &BlockRead<'_>)| {
            let (blocks, bytes, needed) = (self.blocks.clone(), (of.block, of.range.clone()), of.needed());
            async move { (number, blocks.read_needed(bytes, needed, access).await) }
        };
        let reads: Vec<_> = wanted.iter().enumerate().map(read).collect();
        let mut reads = futures::stream::iter(reads).buffer_unordered(PARALLEL_MAX);
        let mut out = BytesMut::zeroed(length);
        while let Some((number, data)) = reads.next().await {
            let of = &wanted[number];
            of.copy(&data.map_err(|error| (of.block, error))?, &mut out);
        }
        Ok(out.freeze())
    }

    /// Reads ahead of a sequential reader. A later read of the same blocks reports errors.
    pub(super) fn read_ahead(&self, handle: &FileHandle, offset: u64, end: u64, size: u64) {
        let block_size = u64::from(self.record.block_size);
        let range = {
            let mut readahead = handle.ahead().locked();
            readahead.is_in_group = self.blocks.group().is_some();
            readahead.advance(offset, end, block_size, handle.in_flight())
        };
        let to = range.end.min(size);
        if range.start >= to || self.keeps_data(handle.ino()) {
            return;
        }
        for chunk in (range.start / CHUNK_SIZE) as u32..to.div_ceil(CHUNK_SIZE) as u32 {
            let start = u64::from(chunk) * CHUNK_SIZE;
            let (from, to) = (range.start.saturating_sub(start) as u32, (to - start).min(CHUNK_SIZE) as u32);
            let (ino, blocks, block_size) = (handle.ino(), self.blocks.clone(), self.record.block_size);
            let begin = handle.fetches_towards(range.end);
            let read = move |views: &[ExtentView]| {
                if size <= MAX_PACKED_BYTES.into() && views.iter().any(looks_packed) {
                    return;
                }
                let mut asked = BTreeSet::new();
                let mut new_in = |from, to| {
                    let sources = segments(views, from, to, block_size).into_iter().flatten().filter_map(|it| it.source);
                    Vec::from_iter(sources.map(|(block, _)| block).filter(|block| asked.insert(*block)))
                };
                let (now, rest) = (new_in(from, to), new_in(to, CHUNK_SIZE as u32));
                let is_signed = |block: &BlockRef| block.key.size as usize > SMALL_BYTES && !block.key.slice.is_imported();
                let later: Arc<[BlockRef]> = rest.into_iter().filter(is_signed).take(SIGNED_AHEAD).collect();
                now.into_iter().for_each(|block| blocks.read_ahead(block, later.clone(), begin.clone()));
            };
            if let Some(views) = self.known_slices(handle.inode(), chunk) {
                read(&views);
                continue;
            }
            // The reader does not wait for the slice list of the next chunk.
            let (session, caches, since) = (self.session.clone(), self.caches.clone(), self.cache().seq());
            let in_use = Arc::downgrade(handle.inode());
            tokio::spawn(async move {
                if let Ok(QueryReply::Slices(views)) = session.query(Query::Slices { ino, chunk }).await
                    && let Some(_open) = in_use.upgrade()
                {
                    read(&views);
                    caches.metadata.slices_answered(ino, chunk, views.into(), since);
                }
            });
        }
    }
}
