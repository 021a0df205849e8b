//! Punches holes, and keeps each file's count of the bytes in its holes (decision 0112).
//!
//! The count is never too high, so `st_blocks` is never too low. It is zero, and takes no space, in a dense file. It is too low in a
//! file whose holes are older than version 2, and after one operation has removed more extents of a sparse file than a scan reads.

use super::{Apply, Fail};
use crate::holes::{chunk_of, count, scan, start_of};
use crate::inode::take_content;
use crate::inode::{Body, Inode};
use crate::kv::StorageError;
use crate::row::Extent;
use farshore_types::{CHUNK_SIZE, ChunkRange, ErrorKind, Ino, MAX_FILE_SIZE, NewSlice, Reply};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};

/// The version that introduced the count.
const HOLES_SINCE: u32 = 2;

/// The data of a file before an operation changes some of its chunks, or makes it longer.
pub(super) struct Tally {
    chunks: BTreeSet<u32>,
    /// The bytes that counted as data in all other chunks.
    elsewhere: u64,
}

impl Apply<'_> {
    /// Counts the data in these chunks of the stored file; `None` if the volume counts no holes.
    pub(super) fn tally(&self, ino: Ino, chunks: impl IntoIterator<Item = u32>) -> Result<Option<Tally>, StorageError> {
        if self.header.version < HOLES_SINCE {
            return Ok(None);
        }
        let inode = self.named_inode(ino)?;
        // A merge can store zeros beyond the end of a file. They become data when the file grows.
        let chunks = chunks.into_iter().chain([chunk_of(inode.size())]).collect();
        let elsewhere = (inode.size() - inode.holes).saturating_sub(self.data_in(ino, &inode, &chunks)?);
        Ok(Some(Tally { chunks, elsewhere }))
    }

    /// Like [`Apply::tally`], for a commit to a file of this size. A dense file that stays dense needs no count.
    pub(super) fn tally_commit(&self, ino: Ino, size: u64, holes: u64, new: &[&NewSlice]) -> Result<Option<Tally>, StorageError> {
        let dense_end = new.iter().try_fold(size, |end, slice| {
            let start = start_of(slice.chunk) + u64::from(slice.position);
            (start <= end).then_some(end.max(start + u64::from(slice.size)))
        });
        if holes == 0 && dense_end.is_some() { Ok(None) } else { self.tally(ino, new.iter().map(|slice| slice.chunk)) }
    }

    /// Sets the count of holes after the operation. The inode must have its new length and inline extent.
    pub(super) fn recount(&self, ino: Ino, inode: &mut Inode, tally: Option<Tally>) -> Result<(), StorageError> {
        if let Some(Tally { chunks, elsewhere }) = tally {
            inode.holes = inode.size().saturating_sub(elsewhere + self.data_in(ino, inode, &chunks)?);
        }
        Ok(())
    }

    fn data_in(&self, ino: Ino, inode: &Inode, chunks: &BTreeSet<u32>) -> Result<u64, StorageError> {
        let of_chunk = |chunk: &u32| start_of(*chunk)..inode.size().min(start_of(*chunk) + CHUNK_SIZE);
        chunks.iter().map(|chunk| count(&self.txn, (ino, inode), of_chunk(chunk)).map(|(bytes, _)| bytes)).sum()
    }

    /// Makes a file longer. Only its inode changes, which the caller stores.
    pub(super) fn grow(&self, ino: Ino, inode: &mut Inode, new_size: u64) -> Result<(), StorageError> {
        let added = inode.size()..new_size;
        if self.header.version >= HOLES_SINCE {
            inode.holes += added.end - added.start - count(&self.txn, (ino, inode), added.clone())?.0;
        }
        if let Body::File { size, .. } = &mut inode.body {
            *size = added.end;
        }
        Ok(())
    }

    /// Sets the count of holes of a file that is about to be cut to `size`. Returns the offset from which its extents can go. That is
    /// the start of the last chunk if only holes would remain there, because no merge can free a chunk that shows nothing.
    pub(super) fn before_cut(&self, ino: Ino, inode: &mut Inode, size: u64) -> Result<u64, StorageError> {
        if inode.holes == 0 || size == 0 {
            inode.holes = 0;
            return Ok(size);
        }
        let data_in = |range| count(&self.txn, (ino, inode), range);
        let (removed, is_all) = data_in(size..inode.size())?;
        let mut kept = (inode.size() - inode.holes).saturating_sub(removed);
        if !is_all && let (counted, true) = data_in(0..size)? {
            kept = counted;
        }
        let last_chunk = start_of(chunk_of(size));
        let from = if data_in(last_chunk..size)?.0 == 0 { last_chunk } else { size };
        inode.holes = size.saturating_sub(kept);
        Ok(from)
    }

    pub(super) fn punch(
        &mut self,
        ino: Ino,
        (offset, length): (u64, u64),
        extend: bool,
        clear_set_id: bool,
    ) -> Result<Reply, Fail> {
        let mut inode = self.inode(ino)?;
        let (size, _) = take_content(&mut inode.clone())?;
        inode.check_change(false)?;
        inode.check_own_content()?;
        let end = offset.saturating_add(length);
        if length == 0 {
            return Err(ErrorKind::InvalidArgument.into());
        }
        if extend && end > MAX_FILE_SIZE {
            return Err(ErrorKind::FileTooLarge.into());
        }
        if offset < size {
            self.clear(ino, &mut inode, offset..end.min(size))?;
        }
        if extend && end > size {
            self.grow(ino, &mut inode, end)?;
        }
        self.put_written(ino, inode, clear_set_id)
    }

    /// Makes a range inside a file a hole. Chunks that keep no data are cut like those of a truncation, by a job if they are many.
    fn clear(&mut self, ino: Ino, inode: &mut Inode, range: Range<u64>) -> Result<(), StorageError> {
        let (removed, _) = count(&self.txn, (ino, inode), range.clone())?;
        // The second bound makes the count of a dense file exact, however little of the range the scan has seen.
        inode.holes = (inode.holes + removed).clamp(range.end - range.start, inode.size());
        let (first, last) = (chunk_of(range.start), chunk_of(range.end - 1));
        let mut emptied = first..last + 1;
        if self.clear_part(ino, inode, first, &range)? {
            emptied.start += 1;
        }
        if last > first && self.clear_part(ino, inode, last, &range)? {
            emptied.end -= 1;
        }
        match &mut inode.body {
            Body::File { inline, .. } if !emptied.is_empty() => {
                self.cut(ino, (start_of(emptied.start), Some(emptied.end)), inline, &mut inode.cuts)
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the chunk has data outside the range. If so, it puts a hole over the data inside it. That is an overwrite like
    /// any other: it stays on top of a merge that is under way, and a later merge frees the bytes that it hides.
    fn clear_part(&mut self, ino: Ino, inode: &mut Inode, chunk: u32, range: &Range<u64>) -> Result<bool, StorageError> {
        let (start, mut keeps_data, mut hole) = (start_of(chunk), false, None::<Range<u64>>);
        scan(&self.txn, (ino, inode), start..inode.size().min(start + CHUNK_SIZE), |data| {
            let inside = data.start.max(range.start)..data.end.min(range.end);
            keeps_data |= inside != data;
            if !inside.is_empty() {
                hole.get_or_insert(inside.clone()).end = inside.end;
            }
            ControlFlow::Continue(())
        })?;
        if let (true, Some(hole), Body::File { inline, .. }) = (keeps_data, hole, &mut inode.body) {
            let hole = ChunkRange { position: (hole.start - start) as u32, length: (hole.end - hole.start) as u32 };
            self.drop_covered(ino, (chunk, hole), inline, &mut BTreeMap::new())?;
            self.put_extent(ino, chunk, &Extent::new(hole.position, hole.length, None))?;
        }
        Ok(keeps_data)
    }
}
