//! Copies a range of one open file to another as metadata, for copy_file_range(2). The target refers to the source's slices, so no block is
//! read or written.

use crate::error::{FsError, FsErrorKind};
use crate::volume::Volume;
use crate::volume::files::FileHandle;
use crate::volume::names::attributes::commit_in_background;
use farshore_macros::boxed;
use farshore_types::zone::NEEDS_MEETING;
use farshore_types::{CHUNK_SIZE, ChunkRange, ErrorKind, ExtentView, InodeFlags, Op, SharedRange, SliceId, visible_spans};
use std::ops::Range;

/// Most bytes that one call shares. The caller calls again for more.
const SHARED_MAX: u64 = 1 << 30;
/// Most ranges of one operation, which is the cluster's limit.
const RANGES_MAX: usize = 255;
/// How often a call reads the source's extents again because they have changed.
const ATTEMPTS_MAX: u32 = 3;

#[doc(hidden)]
impl Volume {
    /// Makes `length` bytes of `target` from `to` on show the bytes of `source` from `from` on, and returns how many it did. They are fewer at
    /// the end of the source, beyond 1 GiB, and if an error follows them. The change is committed when the call returns.
    ///
    /// `None` means that nothing was shared, and that the caller must copy the bytes: a slice is shared too often, or the source
    /// is imported, cannot be committed, keeps changing, or may have lost blocks.
    /// Files of different zones share nothing either.
    #[boxed]
    pub async fn share_range(
        &self,
        (source, from): (&FileHandle, u64),
        (target, to): (&FileHandle, u64),
        length: u64,
    ) -> Result<Option<u64>, FsError> {
        let context = || format!("copy a range of {} to {}", source.ino(), target.ino());
        self.valid(source)?;
        self.check_write(target, to, 0)?;
        if !source.flags().read || target.flags().append {
            return Err(FsError::new(FsErrorKind::BadHandle, context()));
        }
        // An error of the source's earlier writes is kept for their writer.
        if self.zone_of(source.ino()) != self.zone_of(target.ino()) || !commit_in_background(source.inode(), &self.session).await
        {
            return Ok(None);
        }
        self.commit_kept_of(source.ino()).await?;
        let original = self.committed_attr_of(source.inode()).await?;
        if original.flags.has_any(InodeFlags::IMPORTED) {
            return Ok(None);
        }
        let length = length.min(SHARED_MAX).min(original.size.saturating_sub(from));
        self.check_write(target, to, length as usize)?;
        if source.ino() == target.ino() && from.abs_diff(to) < length {
            return Err(FsError::refused(ErrorKind::InvalidArgument, context()));
        }
        let (mut done, mut attempts) = (0, 0);
        while done < length {
            match self.share_part((source, from + done..from + length), (target, to + done)).await {
                Ok(bytes) => done += bytes,
                Err(error) if error.is(ErrorKind::Changed) && attempts < ATTEMPTS_MAX => {
                    attempts += 1;
                    self.cache().discard(source.ino());
                }
                // The next call meets the error again.
                Err(_) if done > 0 => break,
                Err(error) if [ErrorKind::Changed, ErrorKind::TooManyLinks, NEEDS_MEETING].iter().any(|kind| error.is(*kind)) => {
                    return Ok(None);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(Some(done))
    }

    /// Shares as much of the range's first chunk as one operation can, and returns the number of bytes, at least 1.
    async fn share_part(
        &self,
        (source, range): (&FileHandle, Range<u64>),
        (target, to): (&FileHandle, u64),
    ) -> Result<u64, FsError> {
        let start = range.start - range.start % CHUNK_SIZE;
        // The cache keeps slices only together with current attributes.
        self.committed_attr_of(source.inode()).await?;
        let views = self.slices_of(source.inode(), (start / CHUNK_SIZE) as u32).await?;
        let wanted = (range.start - start) as u32..(range.end - start).min(CHUNK_SIZE) as u32;
        let may_share = self.may_share((source.ino(), (start / CHUNK_SIZE) as u32), wanted.clone()).await?;
        // A query that waits through a failover is answered from the new history (law 9).
        self.valid(source)?;
        self.valid(target)?;
        let context = || format!("share a range of {} with {}", source.ino(), target.ino());
        if !may_share {
            return Err(FsError::refused(ErrorKind::TooManyLinks, context()));
        }
        let ranges = shared_ranges(&views, wanted, to);
        let bytes = ranges.iter().map(|shared| u64::from(shared.range.length)).sum();
        self.resize(target.inode(), share(source, target, ranges), context).await?;
        Ok(bytes)
    }
}

fn share(source: &FileHandle, target: &FileHandle, ranges: Vec<SharedRange>) -> Op {
    Op::ShareSlices { source: source.ino(), ino: target.ino(), ranges, clear_set_id: !target.flags().keep_set_id }
}

/// The first [`RANGES_MAX`] ranges that show the bytes `wanted` of a chunk at the offset `to` of a file. They leave no gap: a hole of the
/// source hides what the target had.
fn shared_ranges(views: &[ExtentView], wanted: Range<u32>, mut to: u64) -> Vec<SharedRange> {
    let (spans, mut ranges, mut at) = (visible_spans(views), Vec::new(), wanted.start);
    while at < wanted.end && ranges.len() < RANGES_MAX {
        let (end, slice, offset) = match spans.get(spans.partition_point(|span| span.range.end() <= at)) {
            Some(span) if span.range.position > at => (span.range.position, SliceId::HOLE, 0),
            Some(span) => (span.range.end(), views[span.extent].slice.id, span.offset + (at - span.range.position)),
            None => (wanted.end, SliceId::HOLE, 0),
        };
        let (chunk, position) = ((to / CHUNK_SIZE) as u32, (to % CHUNK_SIZE) as u32);
        let length = (end.min(wanted.end) - at).min(CHUNK_SIZE as u32 - position);
        let offset = if slice == SliceId::HOLE { 0 } else { offset };
        ranges.push(SharedRange { chunk, range: ChunkRange { position, length }, slice, offset });
        at += length;
        to += u64::from(length);
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{ExtentOrder, Slice};

    fn extent(id: u64, position: u32, length: u32) -> ExtentView {
        let slice = Slice { id: SliceId(id), size: length, checksums: vec![] };
        ExtentView::new(ExtentOrder::INLINE, vec![ChunkRange { position, length }], slice, None)
    }

    fn shared(views: &[ExtentView], wanted: Range<u32>, to: u64) -> Vec<(u32, u32, u32, u64, u32)> {
        let ranges = shared_ranges(views, wanted, to);
        ranges.iter().map(|it| (it.chunk, it.range.position, it.range.length, it.slice.0, it.offset)).collect()
    }

    #[test]
    fn the_visible_bytes_are_shared_and_gaps_become_holes() {
        let views = [extent(1, 0, 100), extent(2, 20, 10), extent(3, 150, 10)];
        let expected = [(0, 0, 10, 1, 10), (0, 10, 10, 2, 0), (0, 20, 70, 1, 30), (0, 90, 50, 0, 0), (0, 140, 10, 3, 0)];
        assert_eq!(shared(&views, 10..160, 0), expected);
        assert_eq!(shared(&views, 155..170, 7), [(0, 7, 5, 3, 5), (0, 12, 10, 0, 0)]);
    }

    #[test]
    fn a_range_is_split_where_a_chunk_of_the_target_ends() {
        let last = CHUNK_SIZE as u32 - 30;
        assert_eq!(shared(&[extent(1, 0, 100)], 0..100, last.into()), [(0, last, 30, 1, 0), (1, 0, 70, 1, 30)]);
    }

    #[test]
    fn law_27_one_operation_has_a_bounded_number_of_ranges() {
        let views: Vec<ExtentView> = (0..300).map(|at| extent(u64::from(at) + 1, at, 1)).collect();
        assert_eq!(shared(&views, 0..300, 0).len(), RANGES_MAX);
    }
}
