//! Lists the bytes of files that this cluster's bucket may lack: what a failover `--at metadata` has to look for elsewhere.

use farshore_meta::Paths;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_syncer::WriteOffState;
use farshore_types::loss::ByteRange;
use farshore_types::{BlockKey, CHUNK_SIZE, ExtentView, LogIndex, Query, QueryReply};
use farshore_wire::handover::{LackingBlock, LackingCursor};
use std::ops::Range;

/// Most blocks that one page examines. A block counts once for each chunk that has it, but a page has at least one block.
const PAGE: usize = 512;

/// A page of owed blocks, then of damaged ones, then of those that are written off, and where the next one begins. A block that several
/// files share is listed for each of them.
pub fn page(kv: &dyn KvRead, from: Option<LackingCursor>) -> Result<(Vec<LackingBlock>, Option<LackingCursor>), StorageError> {
    let (mut blocks, mut next) = candidates(kv, from, PAGE)?;
    let (mut owners, mut listed) = (vec![], 0);
    for block in &blocks {
        if listed >= PAGE {
            break;
        }
        owners.push(farshore_meta::slice_owners(kv, block.slice)?);
        listed += owners.last().map_or(0, Vec::len);
    }
    if owners.len() < blocks.len() {
        (blocks, next) = candidates(kv, from, owners.len())?;
    }
    let block_size = farshore_syncer::home(kv)?.map_or(0, |home| home.block_size);
    let (mut paths, mut found) = (Paths::default(), vec![]);
    for (block, owners) in blocks.into_iter().zip(owners) {
        let Some(farshore_meta::SliceRecord { added, .. }) = farshore_meta::slice_record(kv, block.slice)? else { continue };
        for (ino, chunk) in owners {
            // A removed file keeps its blocks until it is purged, but nobody misses them.
            if matches!(farshore_meta::query(kv, &Query::GetAttr { ino })?, Ok(QueryReply::Attr(attr)) if attr.nlink == 0) {
                continue;
            }
            let Ok(QueryReply::Slices(extents)) = farshore_meta::query(kv, &Query::Slices { ino, chunk })? else { continue };
            let in_file = |range: Range<u32>| ByteRange {
                offset: u64::from(chunk) * CHUNK_SIZE + u64::from(range.start),
                length: range.len() as u64,
            };
            let ranges: Vec<_> = visible(&extents, block, block_size).into_iter().map(in_file).collect();
            if !ranges.is_empty() {
                found.push(LackingBlock { block, added, ino, path: paths.of(kv, ino)?, ranges });
            }
        }
    }
    Ok((found, next))
}

/// At most `limit` (at least 1) blocks from the ledger, and where the next ones begin.
fn candidates(
    kv: &dyn KvRead,
    from: Option<LackingCursor>,
    limit: usize,
) -> Result<(Vec<BlockKey>, Option<LackingCursor>), StorageError> {
    Ok(if let Some(LackingCursor::Damaged(after)) = from {
        let blocks: Vec<_> = farshore_syncer::damage_after(kv, after, limit)?.into_iter().map(|(block, _)| block).collect();
        let next = blocks.get(limit - 1).map_or(LackingCursor::WrittenOff(None), |last| LackingCursor::Damaged(Some(*last)));
        (blocks, Some(next))
    } else if let Some(LackingCursor::WrittenOff(after)) = from {
        let rows = farshore_syncer::written_off_after(kv, after, limit)?;
        let next = rows.get(limit - 1).map(|(last, _)| LackingCursor::WrittenOff(Some(*last)));
        (rows.into_iter().filter(|(_, row)| row.state == WriteOffState::Standing).map(|(block, _)| block).collect(), next)
    } else {
        let first = if let Some(LackingCursor::Owed(added, block)) = from { (added, Some(block)) } else { (LogIndex(0), None) };
        let owed = farshore_syncer::owed_from(kv, first, limit + 1)?;
        let next = owed.get(limit).map_or(LackingCursor::Damaged(None), |(added, block, _)| LackingCursor::Owed(*added, *block));
        (owed.into_iter().take(limit).map(|(_, block, _)| block).collect(), Some(next))
    })
}

/// The bytes of a chunk that come from a block, and that no later extent hides.
fn visible(extents: &[ExtentView], block: BlockKey, block_size: u32) -> Vec<Range<u32>> {
    let (first, mut visible) = (block.index * block_size, Vec::<Range<u32>>::new());
    for extent in extents {
        for later in &extent.ranges {
            let around =
                |range: Range<u32>| [range.start..range.end.min(later.position), range.start.max(later.end())..range.end];
            visible = visible.into_iter().flat_map(around).filter(|range| !range.is_empty()).collect();
        }
        let mut in_slice = extent.offset;
        for range in extent.ranges.iter().filter(|_| extent.slice.id == block.slice) {
            let in_chunk = |byte: u32| range.position + byte.saturating_sub(in_slice).min(range.length);
            visible.extend(Some(in_chunk(first)..in_chunk(first + block.size)).filter(|range| !range.is_empty()));
            in_slice += range.length;
        }
    }
    visible
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{ChunkRange, ExtentOrder, Slice, SliceId};

    fn extent(id: u64, ranges: &[(u32, u32)]) -> ExtentView {
        let ranges = ranges.iter().map(|&(position, length)| ChunkRange { position, length }).collect();
        ExtentView::new(ExtentOrder::INLINE, ranges, Slice { id: SliceId(id), size: 0, checksums: vec![] }, None)
    }

    #[test]
    fn a_block_shows_where_its_extent_puts_it_and_no_later_one_does() {
        let extents = [extent(1, &[(0, 1000)]), extent(2, &[(10, 150), (500, 150)]), extent(3, &[(120, 10)])];
        assert_eq!(visible(&extents, BlockKey { slice: SliceId(2), index: 1, size: 100 }, 100), [110..120, 130..160, 500..550]);
        assert_eq!(visible(&extents, BlockKey { slice: SliceId(1), index: 5, size: 100 }, 100), []);
        let shared = [extent(2, &[(0, 300)]), ExtentView { offset: 150, ..extent(2, &[(190, 100)]) }];
        assert_eq!(visible(&shared, BlockKey { slice: SliceId(2), index: 1, size: 100 }, 100), [100..190, 190..240]);
    }
}
