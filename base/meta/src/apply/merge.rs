//! Keeps the lists of extents short, and free of hidden bytes. An append may absorb the newest slices of its chunk ([`Apply::are_newest`]), and a merge
//! replaces neighbouring extents of the list by one.
//!
//! Clients merge while others write. The merged extent takes the key of the newest extent that it replaces, so concurrent writes
//! stay on top of it. A merge is unsafe only if another merge has replaced some of the same extents, or if the file was
//! truncated: the client's bytes would then restore removed data. Both events renew the chunk's mark, and apply refuses a merge
//! that names an older mark.

use super::{Apply, Fail};
use crate::change::Touched;
use crate::crowded::{CROWDED, CrowdedMark};
use crate::inode::take_content;
use crate::inode::{Body, InlineExtent, Inode};
use crate::key;
use crate::kv::StorageError;
use crate::query::chunk_views;
use crate::row::{Extent, Merged, Window, decode, encode};
use crate::slice_index::{ExtentKey, SliceLocation};
use crate::txn::SharedRead;
use farshore_types::{
    BucketId, CHUNK_SIZE, ChunkRange, ErrorKind, ExtentOrder, Ino, Merge, NewSlice, Reply, SessionId, SliceId, is_wasteful,
};
use std::slice::from_ref;

/// Most slices that an append replaces, inclusive.
pub const MAX_REPLACED: usize = 32;
/// Most extents that a merge replaces, inclusive. Each costs the ledger some rows.
pub const MAX_MERGED: usize = 1024;
/// Most ranges of a merged extent, inclusive.
pub const MAX_RANGES: usize = 8192;

impl Apply<'_> {
    /// Whether `replaced` are the newest extents of the slice's chunk, in order, and lie one after the other from the slice's start.
    pub(super) fn are_newest(
        &self,
        ino: Ino,
        slice: &NewSlice,
        replaced: &[SliceId],
        inline: Option<&InlineExtent>,
    ) -> Result<bool, Fail> {
        if !(1..=MAX_REPLACED).contains(&replaced.len()) {
            return Err(ErrorKind::InvalidArgument.into());
        }
        let chunk = key::chunk(ino, slice.chunk);
        let mut before = chunk.end().to_vec();
        let mut follows = None;
        for id in replaced.iter().rev() {
            let newest = match self.txn.last(&chunk, &before)? {
                Some((key, value)) => {
                    let extent: Extent = decode(key, value)?;
                    before = key.to_vec();
                    let is_whole = extent.size() == extent.length;
                    extent.slice.filter(|_| is_whole).map(|of| (of.id, extent.position, extent.length))
                }
                None => inline.filter(|_| slice.chunk == 0 && follows != Some(0)).map(|of| (of.slice.id, 0, of.length)),
            };
            let Some((_, position, length)) = newest.filter(|(of, ..)| of == id) else { return Ok(false) };
            let fits = match follows {
                None => position + length <= slice.position + slice.size,
                Some(next) => position + length == next,
            };
            if !fits {
                return Ok(false);
            }
            follows = Some(position);
        }
        Ok(follows == Some(slice.position))
    }

    pub(super) fn merge(&mut self, session: SessionId, window: &mut Window, merge: &Merge) -> Result<Reply, Fail> {
        let Merge { ino, chunk, first, last, .. } = *merge;
        let mut inode = self.inode(ino)?;
        let views = if self.keeps_sources() { Some(chunk_views(&self.txn, ino, &inode, chunk)?) } else { None };
        let (size, mut inline) = take_content(&mut inode)?;
        let slice = packed_slice(chunk, merge.id, &merge.ranges, &merge.checksums)?;
        if first > last || last.index >= self.index {
            return Err(ErrorKind::InvalidArgument.into());
        }
        if self.check_slices(session, window, ino, from_ref(&slice))?.is_empty() {
            return Ok(Reply::Attr(inode.attr(ino)));
        }
        let mark: Option<CrowdedMark> = self.txn.row(&key::crowded(ino, chunk))?;
        let is_changed =
            mark.is_none_or(|mark| mark.since != merge.since) || self.changed_chunks.get(&(ino, chunk)) == Some(&true);
        // A chunk that is cut off keeps its mark until the job reaches it.
        if is_changed || !inode.cuts.is_empty() {
            return Err(ErrorKind::Changed.into());
        }
        // Later writes may have covered, and so removed, some of the extents since the client listed them.
        let replaced = self.extents(&key::extent(ino, chunk, first), &key::extent(ino, chunk, last).end())?;
        match replaced.len() {
            0 => return Err(ErrorKind::Changed.into()),
            1..=MAX_MERGED => {}
            _ => return Err(ErrorKind::InvalidArgument.into()),
        }
        let origin = self.origin(session)?;
        // A merge may store zeros in place of small holes.
        let tally = if inode.holes > 0 { self.tally(ino, [chunk])? } else { None };
        self.consume_slice(session, window, slice.id)?;
        if let Some(views) = views {
            self.record_copy((ino, slice.id), &merge.ranges, &views, last)?;
        }
        if chunk == 0 && first == ExtentOrder::INLINE {
            self.drop_inline(&mut inline, |_| true)?;
        }
        for (key, extent) in replaced {
            self.drop_extent(ino, &key, extent)?;
        }
        let extent = self.packed_extent(&slice, &merge.ranges, origin);
        self.txn.put(&key::extent(ino, chunk, last), encode(&extent))?;
        self.extents_changed(ino, chunk, true);
        self.add_slice(&slice, origin, SliceLocation::new(ino, Some(ExtentKey { chunk, order: last })))?;
        inode.body = Body::File { size, inline };
        self.recount(ino, &mut inode, tally)?;
        self.put_inode(ino, &inode)?;
        self.touch(Touched::Slices(ino));
        Ok(Reply::Attr(inode.attr(ino)))
    }

    /// The extent of a slice that this entry adds, and whose bytes are those of several ranges.
    pub(super) fn packed_extent(&self, slice: &NewSlice, ranges: &[ChunkRange], origin: Option<BucketId>) -> Extent {
        let length = ranges.last().map_or(0, |range| range.end() - slice.position);
        let stored = self.stored_slice(slice, self.header.time, origin);
        let merged = Merged { added: self.index, ranges: ranges.to_vec() };
        Extent { merged: Some(merged), ..Extent::new(slice.position, length, Some(stored)) }
    }

    /// Records that the extents of a chunk have changed. With `invalidates_merges`, merges planned from the earlier list fail.
    pub(super) fn extents_changed(&mut self, ino: Ino, chunk: u32, invalidates_merges: bool) {
        *self.changed_chunks.entry((ino, chunk)).or_default() |= invalidates_merges;
    }

    /// Marks the chunks that the entry has made crowded or wasteful, and unmarks the chunks that no longer are.
    pub(super) fn mark_crowded(&mut self) -> Result<(), StorageError> {
        for ((ino, chunk), invalidates_merges) in std::mem::take(&mut self.changed_chunks) {
            let (all, mark) = (key::chunk(ino, chunk), key::crowded(ino, chunk));
            let rows = self.count_extents(ino, chunk)?;
            let is_marked = self.txn.bytes(&mark)?.is_some();
            // Bytes become hidden only by an overwrite or a truncation, so other entries need not read the list.
            let may_waste = is_marked || invalidates_merges || self.overwritten_chunks.contains(&(ino, chunk));
            let needs_merge = rows >= CROWDED || (rows > 0 && may_waste && self.is_wasteful(ino, chunk)?);
            if !needs_merge {
                if is_marked {
                    self.txn.delete(&mark)?;
                }
            } else if invalidates_merges || !is_marked {
                let newest = self.txn.last(&all, &all.end())?.map(|(key, value)| decode::<Extent>(key, value)).transpose()?;
                let bucket = newest.and_then(|extent| extent.slice).and_then(|slice| slice.origin);
                self.txn.put(&mark, encode(&CrowdedMark { since: self.index, bucket }))?;
            }
        }
        Ok(())
    }

    /// The number of a chunk's rows of extents, up to [`CROWDED`].
    pub(super) fn count_extents(&self, ino: Ino, chunk: u32) -> Result<usize, StorageError> {
        let all = key::chunk(ino, chunk);
        self.txn.rows(&all, &all.end())?.take(CROWDED).try_fold(0, |count, row| row.map(|_| count + 1))
    }

    /// A file may hide a block more, in its first chunk, so that small files are never uploaded again.
    pub(super) fn is_wasteful(&self, ino: Ino, chunk: u32) -> Result<bool, StorageError> {
        let Some(volume) = self.volume.as_ref().filter(|_| self.keeps_sources()) else { return Ok(false) };
        let Some(inode) = self.txn.row::<Inode>(&key::inode(ino))? else { return Ok(false) };
        Ok(is_wasteful(&chunk_views(&self.txn, ino, &inode, chunk)?, if chunk == 0 { volume.block_size } else { 0 }))
    }
}

/// The slice with the bytes of these ranges. Fails unless they lie in order and apart from each other in the chunk.
pub(super) fn packed_slice(chunk: u32, id: SliceId, ranges: &[ChunkRange], checksums: &[u32]) -> Result<NewSlice, Fail> {
    let (mut end, mut size) = (None, 0);
    for range in ranges {
        let is_apart = end.is_none_or(|end| range.position > end);
        if range.length == 0 || !is_apart || u64::from(range.end()) > CHUNK_SIZE {
            return Err(ErrorKind::InvalidArgument.into());
        }
        (end, size) = (Some(range.end()), size + range.length);
    }
    match ranges.first() {
        Some(first) if ranges.len() <= MAX_RANGES => {
            Ok(NewSlice { chunk, position: first.position, id, size, checksums: checksums.to_vec() })
        }
        _ => Err(ErrorKind::InvalidArgument.into()),
    }
}
