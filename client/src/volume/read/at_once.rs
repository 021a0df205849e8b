//! Serves reads synchronously, from this process's memory, the kernel's page cache or the disk cache.
//!
//! The calling thread answers such a read. [`Volume::read`] handles all other reads, and all errors.

use super::blocks::{CacheHit, Pages};
use super::content::READ_MAX;
use crate::layout::{Fragment, by_block};
use crate::volume::Volume;
use crate::volume::files::FileHandle;
use bytes::Bytes;
use farshore_types::CHUNK_SIZE;
use std::ops::Deref;

/// A reusable buffer for [`Volume::read_now`].
#[derive(Debug, Default)]
pub struct ReadBuffer {
    /// The bytes of a block that were last read from the disk cache.
    parts: Vec<u8>,
    /// A read that has several fragments.
    whole: Vec<u8>,
}

/// The bytes of a read.
#[derive(Debug)]
pub enum ReadData<'a> {
    Shared(Bytes),
    Buffered(&'a [u8]),
}

impl Deref for ReadData<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            ReadData::Shared(bytes) => bytes,
            ReadData::Buffered(bytes) => bytes,
        }
    }
}

#[doc(hidden)]
impl Volume {
    /// As [`Volume::read`], but returns `None` if that would have to wait, or fail.
    pub fn read_now<'a>(&self, handle: &FileHandle, offset: u64, len: u32, buffer: &'a mut ReadBuffer) -> Option<ReadData<'a>> {
        self.read_cached(handle, offset, len, buffer, Pages::InMemory)
    }

    /// As [`Volume::read_now`]. With [`Pages::All`] it blocks on the cache's disks, without a time limit.
    pub(crate) fn read_cached<'a>(
        &self,
        handle: &FileHandle,
        offset: u64,
        len: u32,
        buffer: &'a mut ReadBuffer,
        pages: Pages,
    ) -> Option<ReadData<'a>> {
        if !handle.flags().read || self.valid(handle).is_err() {
            return None;
        }
        let inode = handle.inode();
        let end = offset.checked_add(len.min(READ_MAX).into())?;
        // Uncommitted data comes first, as in `Volume::read`.
        let (is_dirty, dirty_end) = inode.writer.touches(offset, end);
        if self.keeps_data(inode.ino) {
            return None;
        }
        let attr = inode.locks.version().map(|locked| locked.content_attributes());
        let attr = attr.or_else(|| self.cache().content_attributes(inode.ino, self.cache_time(inode.ino)));
        let committed = attr.filter(|attr| !inode.lacks_reference(attr))?.size;
        if is_dirty || end.min(dirty_end) > committed {
            return None;
        }
        let end = end.min(committed);
        if end <= offset {
            return Some(ReadData::Buffered(&[]));
        }
        let chunk = (offset / CHUNK_SIZE) as u32;
        let start = u64::from(chunk) * CHUNK_SIZE;
        if end > start + CHUNK_SIZE {
            return None;
        }
        let slices = self.known_slices(inode, chunk)?;
        let segments = self.cut(inode, &slices, offset - start, end - start).ok()?;
        let in_answer = |at: u32| (start + u64::from(at) - offset) as u32;
        let mut fragments: Vec<Fragment> =
            segments.iter().filter_map(|segment| segment.fragment(in_answer(segment.at))).collect();
        fragments.sort_unstable();
        let answer = self.collect(&fragments, (end - offset) as usize, buffer, pages)?;
        self.read_ahead(handle, offset, end, committed);
        Some(answer)
    }

    /// Reads each block once. Bytes that no fragment covers are zeros.
    fn collect<'a>(
        &self,
        fragments: &[Fragment],
        length: usize,
        buffer: &'a mut ReadBuffer,
        pages: Pages,
    ) -> Option<ReadData<'a>> {
        let ReadBuffer { parts, whole } = buffer;
        if let [Fragment { block, inside, length: all, .. }] = fragments
            && *all as usize == length
        {
            return Some(match self.blocks.read_cached(block, &(*inside..inside + all), parts, pages)? {
                CacheHit::InMemory(bytes) => ReadData::Shared(bytes),
                CacheHit::InBuffer(at) => ReadData::Buffered(&parts[at]),
            });
        }
        whole.clear();
        whole.resize(length, 0);
        for wanted in by_block(fragments) {
            match self.blocks.read_cached(&wanted.block, &wanted.range, parts, pages)? {
                CacheHit::InMemory(bytes) => wanted.copy(&bytes, whole),
                CacheHit::InBuffer(at) => wanted.copy(&parts[at], whole),
            }
        }
        Some(ReadData::Buffered(whole))
    }
}
