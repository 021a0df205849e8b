//! Finds and counts the data of a file, for seeks and for the count of its holes. A byte is data if the extent that shows it has a slice.

use crate::inode::Inode;
use crate::key;
use crate::kv::StorageError;
use crate::query::chunk_views;
use crate::row::extent_key;
use crate::txn::SharedRead;
use farshore_types::{CHUNK_SIZE, Ino, SeekResult, SeekTarget, SliceId, visible_spans};
use std::ops::{ControlFlow, Range};

/// The number of extents after which a scan enters no further chunk.
pub const MAX_SCANNED: usize = 4096;

/// The chunk of a byte below [`farshore_types::MAX_FILE_SIZE`].
pub(crate) fn chunk_of(offset: u64) -> u32 {
    u32::try_from(offset / CHUNK_SIZE).expect("bounded by MAX_FILE_SIZE")
}

pub(crate) fn start_of(chunk: u32) -> u64 {
    u64::from(chunk) * CHUNK_SIZE
}

/// Visits the data in a range of a file, in order, and skips the chunks without extents. Returns the offset up to which it has looked,
/// which is the end of the range unless it has reached [`MAX_SCANNED`].
pub(crate) fn scan(
    shared: &impl SharedRead,
    (ino, inode): (Ino, &Inode),
    range: Range<u64>,
    mut visit: impl FnMut(Range<u64>) -> ControlFlow<()>,
) -> Result<u64, StorageError> {
    let (mut at, mut left) = (range.start, MAX_SCANNED);
    while at < range.end && left > 0 {
        let chunk = chunk_of(at);
        let (views, start) = (chunk_views(shared, ino, inode, chunk)?, start_of(chunk));
        for span in visible_spans(&views).into_iter().filter(|span| views[span.extent].slice.id != SliceId::HOLE) {
            let data = at.max(start + u64::from(span.range.position))..range.end.min(start + u64::from(span.range.end()));
            if !data.is_empty() && visit(data).is_break() {
                return Ok(range.end);
            }
        }
        left = left.saturating_sub(views.len().max(1));
        let next = shared.rows(&key::chunk(ino, chunk).end(), &key::extents(ino).end())?.next();
        at = next.map(|row| extent_key(row?.0)).transpose()?.map_or(range.end, |(chunk, _)| start_of(chunk));
    }
    Ok(at.min(range.end))
}

/// The bytes of data in a range of a file, and whether the scan has seen all of them.
pub(crate) fn count(shared: &impl SharedRead, file: (Ino, &Inode), range: Range<u64>) -> Result<(u64, bool), StorageError> {
    let (mut bytes, end) = (0, range.end);
    let reached = scan(shared, file, range, |data| {
        bytes += data.end - data.start;
        ControlFlow::Continue(())
    })?;
    Ok((bytes, reached == end))
}

/// Answers [`farshore_types::Query::Seek`] for a file of this size.
pub(crate) fn seek(
    shared: &impl SharedRead,
    file: (Ino, &Inode),
    Range { start: offset, end: size }: Range<u64>,
    target: SeekTarget,
) -> Result<SeekResult, StorageError> {
    let (mut first, mut data_end) = (None, offset);
    let reached = scan(shared, file, offset..size, |data| {
        first.get_or_insert(data.start);
        if target == SeekTarget::Data || data.start > data_end {
            return ControlFlow::Break(());
        }
        data_end = data.end;
        ControlFlow::Continue(())
    })?;
    Ok(match (target, first) {
        (SeekTarget::Data, Some(first)) => SeekResult::Found(first),
        (SeekTarget::Data, None) if reached == size => SeekResult::Nothing,
        (SeekTarget::Hole, _) if data_end < reached || reached == size => SeekResult::Found(data_end),
        _ => SeekResult::NotBefore(reached),
    })
}
