//! Lists the bytes of files that this cluster's bucket may lack: what a failover `--at metadata` has to look for elsewhere. Bytes whose
//! sources are in the bucket are not lacking (law 32).

use crate::ProposeError;
use crate::node::Node;
use crate::replicate::owners::{Owners, Search, Use};
use crate::replicate::sources::{Evidence, unbacked};
use farshore_meta::kv::{KvRead, StorageError};
use farshore_syncer::WriteOffState;
use farshore_types::loss::ByteRange;
use farshore_types::{
    BlockKey, ExtentView, Ino, LogIndex, Presence, Query, QueryReply, Reason, SliceId, Span, blocks_of, file_offset,
    visible_spans,
};
use farshore_wire::admin::AdminAnswer;
use farshore_wire::handover::{LackingBlock, LackingCursor};
use std::ops::Range;

/// Most blocks that one page examines. A block counts once for each chunk that has it, but a page has at least one block.
const PAGE: usize = 512;
/// Most chunks for which one answer describes a block, if its caller can ask for further ones.
pub const OWNERS_PAGE: usize = 512;
/// Most blocks of sources that are looked for on behalf of one page. Further ones count as missing.
const UNPROVEN_MAX: usize = 4096;

impl crate::Node {
    /// Whether some files may have blocks that no bucket has: this cluster's bucket has lost some, or still lacks some from before a
    /// failover, or a worker has found one nowhere (law 35).
    pub(crate) fn may_lack_blocks(&self) -> Result<bool, crate::Stopped> {
        if self.missed_above().is_some() {
            return Ok(true);
        }
        // A client may use a moved file without the zone that has issued its slices, but every client hears zone 0.
        if self.state.read(farshore_meta::last_transfer)?.is_some()
            && self.observations.zones.any_may_lack_blocks(&self.state.header()?)
        {
            return Ok(true);
        }
        self.state.read(|kv| {
            let header = farshore_meta::header(kv)?;
            let marks = farshore_syncer::watermarks(kv, header.index, &header.lineage)?;
            let failover = header.lineage.0.iter().rfind(|epoch| !epoch.planned && epoch.failovers > 0);
            let owes_older = marks.oldest_owed.zip(failover).is_some_and(|((added, _), failover)| added <= failover.start);
            Ok(owes_older || marks.damaged > 0 || marks.written_off > 0)
        })
    }

    /// If a mirror's worker has found a block nowhere: an index above which that block was added. This cluster's ledger may not know of it.
    fn missed_above(&self) -> Option<LogIndex> {
        let mirrors = self.observations.mirrors();
        let missing = mirrors.values().filter(|status| status.figures.failing.contains_key(Reason::NoSource.label()));
        let is_sound = |status: &crate::MirrorStatus| status.figures.blocks_damaged == 0;
        missing.map(|status| LogIndex(status.figures.data_synced.filter(|_| is_sound(status)).unwrap_or(0))).min()
    }

    /// Whether this cluster's bucket is known to have all blocks of these extents, so that no client has to look for them. The ledger
    /// speaks only for the slices of its own zone (law 44).
    pub(crate) fn has_all_blocks(&self, kv: &dyn KvRead, extents: &[ExtentView]) -> Result<bool, StorageError> {
        let (header, missed_above) = (farshore_meta::header(kv)?, self.missed_above());
        let Some(home) = farshore_syncer::home(kv)? else { return Ok(false) };
        for slice in extents.iter().map(|extent| &extent.slice).filter(|slice| slice.id != SliceId::HOLE) {
            let record = farshore_meta::slice_record(kv, slice.id)?.filter(|_| header.owns_slice(slice.id));
            if record.is_none_or(|record| missed_above.is_some_and(|above| record.added > above)) {
                return Ok(false);
            }
            for block in blocks_of(slice.id, slice.size, home.block_size) {
                if farshore_syncer::presence(kv, block)? != Presence::Present {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}

/// Owed blocks, then damaged ones, then those that are written off.
pub struct Page {
    /// A block that several files share is listed for each of them.
    pub blocks: Vec<LackingBlock>,
    /// The blocks that are left to `again`, because too many chunks have them or because they are lent.
    pub undescribed: Vec<BlockKey>,
    pub next: Option<LackingCursor>,
}

/// A page that describes the blocks which fewer than [`OWNERS_PAGE`] chunks have.
pub fn page(kv: &dyn KvRead, from: Option<LackingCursor>) -> Result<Page, StorageError> {
    let (mut blocks, mut next) = candidates(kv, from, PAGE)?;
    let (mut owners, mut listed) = (vec![], 0);
    for block in &blocks {
        if listed >= PAGE {
            break;
        }
        owners.push(farshore_meta::slice_owners_after(kv, block.slice, None, OWNERS_PAGE)?);
        listed += owners.last().map_or(0, Vec::len);
    }
    if owners.len() < blocks.len() {
        (blocks, next) = candidates(kv, from, owners.len())?;
    }
    let mut page = Page { blocks: vec![], undescribed: vec![], next };
    let mut whole = vec![];
    for (block, owners) in blocks.into_iter().zip(owners) {
        let is_lent = !farshore_meta::borrowers(kv, block.slice)?.is_empty();
        if is_lent || owners.len() >= OWNERS_PAGE { &mut page.undescribed } else { &mut whole }.push(block);
    }
    let (owners, _) = Search { with_bytes: true, ..Search::new(whole, usize::MAX) }.run(kv)?;
    Ok(Page { blocks: describe(kv, owners, &mut Evidence::default())?, ..page })
}

/// Describes blocks of a page again, whose sources have the blocks that were `found` too, for the next [`OWNERS_PAGE`] of their chunks.
pub(crate) async fn again(
    node: &Node,
    blocks: &[BlockKey],
    found: &[BlockKey],
    after: Option<Use>,
) -> Result<AdminAnswer, ProposeError> {
    let search = Search { after, with_bytes: true, ..Search::new(blocks.iter().copied(), OWNERS_PAGE) };
    let owners = node.shared_log.find_owners(&search).await?;
    let (next, mut evidence) = (search.next(&owners), Evidence { found: found.iter().copied().collect(), ..Evidence::default() });
    let blocks = node.state.read(|kv| describe(kv, owners, &mut evidence))?;
    Ok(AdminAnswer::Lacking { blocks, unproven: evidence.unproven.into_iter().take(UNPROVEN_MAX).collect(), next })
}

fn describe(kv: &dyn KvRead, owners: Owners, evidence: &mut Evidence) -> Result<Vec<LackingBlock>, StorageError> {
    let (zone, mut found) = (farshore_meta::header(kv)?.zone(), vec![]);
    // A removed file keeps its blocks until it is purged, but nobody misses them.
    for ((block, (ino, chunk)), owner) in owners.into_iter().filter(|(_, owner)| !owner.is_removed) {
        let Some(farshore_meta::SliceRecord { added, .. }) = farshore_meta::slice_record(kv, block.slice)? else { continue };
        let (lacking, mut ranges) = (unbacked(kv, (block.slice, added), &owner, evidence)?, vec![]);
        for (position, bytes) in &owner.shown {
            let parts = lacking.iter().map(|part| part.start.max(bytes.start)..part.end.min(bytes.end));
            ranges.extend(parts.filter(|part| !part.is_empty()).map(|part| ByteRange {
                offset: file_offset(chunk, position + (part.start - bytes.start)),
                length: part.len() as u64,
            }));
        }
        if !ranges.is_empty() {
            let path = owner.path_from(zone, ino).map_or_else(|| farshore_meta::path_of(kv, ino), |path| Ok(Some(path)))?;
            found.push(LackingBlock { block, added, ino, path, ranges });
        }
    }
    Ok(found)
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

/// The bytes of a slice that lie in this block and that a chunk shows, each after their position in the chunk.
pub(crate) fn shown(kv: &dyn KvRead, (ino, chunk): (Ino, u32), block: BlockKey) -> Result<Vec<(u32, Range<u32>)>, StorageError> {
    let Ok(QueryReply::Slices(extents)) = farshore_meta::query(kv, &Query::Slices { ino, chunk })? else { return Ok(vec![]) };
    Ok(visible(&extents, block, farshore_syncer::home(kv)?.map_or(0, |home| home.block_size)))
}

fn visible(extents: &[ExtentView], block: BlockKey, block_size: u32) -> Vec<(u32, Range<u32>)> {
    let first = block.index * block_size;
    let spans = visible_spans(extents).into_iter().filter(|span| extents[span.extent].slice.id == block.slice);
    let in_block = |span: Span| {
        let bytes = span.offset.max(first)..(span.offset + span.range.length).min(first + block.size);
        (!bytes.is_empty()).then(|| (span.range.position + (bytes.start - span.offset), bytes))
    };
    spans.filter_map(in_block).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake;
    use farshore_types::{ChunkRange, ExtentOrder, Op, RegionId, SharedRange, Slice, SliceId};

    fn extent(id: u64, ranges: &[(u32, u32)]) -> ExtentView {
        let ranges = ranges.iter().map(|&(position, length)| ChunkRange { position, length }).collect();
        ExtentView::new(ExtentOrder::INLINE, ranges, Slice { id: SliceId(id), size: 0, checksums: vec![] }, None)
    }

    #[tokio::test]
    async fn law_27_the_files_of_a_block_that_very_many_share_come_in_pages() {
        let (node, _) = fake::node(0);
        let source = fake::write(&node, fake::volume(), RegionId(1), 1).await;
        let first_page = || node.state.read(|kv| page(kv, None)).unwrap();
        let block = first_page().blocks[0].block;
        for sequence in 4..10 {
            let range =
                |chunk| SharedRange { chunk, range: ChunkRange { position: 0, length: 1 }, slice: block.slice, offset: 0 };
            let ranges = (200 * sequence..200 * (sequence + 1)).map(range).collect();
            fake::ask(&node, sequence.into(), Op::ShareSlices { source, ino: source, ranges, clear_set_id: false }).await;
        }
        let Page { mut blocks, undescribed, .. } = first_page();
        let mut after = None;
        for length in [512, 512, 177] {
            let answer = again(&node, &undescribed, &[], after).await.unwrap();
            let AdminAnswer::Lacking { blocks: page, next, .. } = answer else { panic!("{answer:?}") };
            assert_eq!(page.len(), length);
            blocks.extend(page);
            after = next;
        }
        let at_once = node.state.read(|kv| {
            let (owners, _) = Search { with_bytes: true, ..Search::new([block], usize::MAX) }.run(kv)?;
            describe(kv, owners, &mut Evidence::default())
        });
        assert!(after.is_none() && blocks == at_once.unwrap());
    }

    #[test]
    fn a_block_shows_where_its_extent_puts_it_and_no_later_one_does() {
        let extents = [extent(1, &[(0, 1000)]), extent(2, &[(10, 150), (500, 150)]), extent(3, &[(120, 10)])];
        assert_eq!(
            visible(&extents, BlockKey { slice: SliceId(2), index: 1, size: 100 }, 100),
            [(110, 100..110), (130, 120..150), (500, 150..200)]
        );
        assert_eq!(visible(&extents, BlockKey { slice: SliceId(1), index: 5, size: 100 }, 100), []);
        let shared = [extent(2, &[(0, 300)]), ExtentView { offset: 150, ..extent(2, &[(190, 100)]) }];
        assert_eq!(
            visible(&shared, BlockKey { slice: SliceId(2), index: 1, size: 100 }, 100),
            [(100, 100..190), (190, 150..200)]
        );
    }
}
