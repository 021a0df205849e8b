//! Finds the blocks that a read of a chunk needs. Pure.
//!
//! Later extents of a list overwrite earlier ones. Bytes that no extent covers read as zeros. Where a file was built from small
//! writes, a read needs many fragments of few blocks; [`by_block`] groups them, so that each block is read once.

use farshore_codec::Frames;
use farshore_types::{BlockKey, ChunkRange, ExtentView, Provenance, Slice, SliceId, Sources};
use std::ops::Range;

/// A block, and the checksum and length that its object must have (law 16).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct BlockRef {
    pub key: BlockKey,
    pub crc32c: u32,
    /// It differs from the block's size exactly if the block is compressed or encrypted.
    pub stored_length: u32,
}

impl BlockRef {
    /// A block that is stored as it is.
    pub fn plain(key: BlockKey, crc32c: u32) -> BlockRef {
        BlockRef { key, crc32c, stored_length: key.size }
    }

    /// One of a slice's blocks, by the slice's checksums and stored lengths. `None` if it lacks a checksum.
    pub(crate) fn of_slice(key: BlockKey, checksums: &[u32], stored_lengths: &[u32]) -> Option<BlockRef> {
        let stored_length = stored_lengths.get(key.index as usize).copied().unwrap_or(key.size);
        Some(BlockRef { key, crc32c: *checksums.get(key.index as usize)?, stored_length })
    }

    /// The block's object as a block of its own, which is what the disk cache keeps.
    pub(crate) fn object(self) -> BlockRef {
        BlockRef::plain(BlockKey { size: self.stored_length, ..self.key }, self.crc32c)
    }

    /// Reads the trailer of the block's object. `None` unless it is the right one.
    pub(crate) fn frames(&self, is_encrypted: bool, trailer: &[u8]) -> Option<Frames> {
        Frames::parse(self.key, (self.stored_length, self.crc32c), is_encrypted, trailer)
    }
}

/// A range of a chunk that comes from one block, or reads as zeros.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Segment {
    /// Offset inside the chunk, in bytes.
    pub at: u32,
    /// In bytes, at least 1.
    pub length: u32,
    /// The block, and the offset inside it; `None`: the range reads as zeros.
    pub source: Option<(BlockRef, u32)>,
}

impl Segment {
    /// The segment's bytes of a block, which go to `at` in the answer to a read. `None` if it reads as zeros.
    pub fn fragment(&self, at: u32) -> Option<Fragment> {
        let (block, inside) = self.source?;
        Some(Fragment { block, inside, at, length: self.length })
    }
}

/// Bytes of a block that a read needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fragment {
    pub block: BlockRef,
    /// Offset inside the block.
    pub inside: u32,
    /// Offset in the answer to the read.
    pub at: u32,
    /// In bytes, at least 1.
    pub length: u32,
}

impl Fragment {
    /// The fragments of its slice's sources that have the same bytes, and the ranges of the answer that no source has. The rest is zeros.
    #[doc(hidden)]
    pub fn trace(&self, sources: Option<&Sources>, block_size: u32) -> (Vec<Fragment>, Vec<Range<u32>>) {
        let start = self.block.key.index * block_size + self.inside;
        let (bytes, mut older, mut lost) = (start..start + self.length, Vec::new(), Vec::new());
        for (part, provenance) in sources.map_or(vec![(bytes.clone(), Provenance::Original)], |sources| sources.split(bytes)) {
            let at = self.at + (part.start - start);
            let target = at..at + (part.end - part.start);
            let found = match provenance {
                Provenance::Original => None,
                Provenance::Zeros => Some(Vec::new()),
                Provenance::Copied(source, offset) => fragments_of(&source.slice, offset, target.clone(), block_size),
            };
            match found {
                Some(found) => older.extend(found),
                None => lost.push(target),
            }
        }
        (older, lost)
    }
}

/// The fragments that put a slice's bytes from `offset` on into the range `target` of a buffer. `None` if the slice is too short.
pub(crate) fn fragments_of(slice: &Slice, mut offset: u32, mut target: Range<u32>, block_size: u32) -> Option<Vec<Fragment>> {
    let mut fragments = Vec::new();
    let (checksums, stored_lengths) = farshore_types::split_checksums(&slice.checksums, slice.size, block_size);
    while !target.is_empty() {
        let (index, inside) = (offset / block_size, offset % block_size);
        let size = slice.size.checked_sub(offset - inside)?.min(block_size);
        let length = size.checked_sub(inside).filter(|left| *left > 0)?.min(target.end - target.start);
        let block = BlockRef::of_slice(BlockKey { slice: slice.id, index, size }, checksums, stored_lengths)?;
        fragments.push(Fragment { block, inside, at: target.start, length });
        (offset, target.start) = (offset + length, target.start + length);
    }
    Some(fragments)
}

/// The fragments of one block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BlockRead<'a> {
    pub block: BlockRef,
    /// The bytes of the block that cover all fragments.
    pub range: Range<u32>,
    fragments: &'a [Fragment],
}

impl BlockRead<'_> {
    /// The bytes of the block that each fragment has.
    pub fn needed(&self) -> Vec<Range<u32>> {
        self.fragments.iter().map(|fragment| fragment.inside..fragment.inside + fragment.length).collect()
    }

    pub fn fragments(&self) -> &[Fragment] {
        self.fragments
    }

    /// Copies the fragments to their offsets in `out`. `data` holds the block's bytes in `range`.
    pub fn copy(&self, data: &[u8], out: &mut [u8]) {
        for Fragment { inside, at, length, .. } in self.fragments {
            let (from, at, length) = ((inside - self.range.start) as usize, *at as usize, *length as usize);
            out[at..at + length].copy_from_slice(&data[from..from + length]);
        }
    }
}

/// Groups the fragments of a read, which must be sorted, by their blocks. The fragments of a block may overlap if the file shows
/// some of its bytes twice.
pub(crate) fn by_block(fragments: &[Fragment]) -> impl Iterator<Item = BlockRead<'_>> {
    assert!(fragments.is_sorted(), "fragments of one block are neighbours");
    fragments.chunk_by(|one, next| one.block == next.block).map(|fragments| {
        let (first, end) = (fragments[0], fragments.iter().map(|fragment| fragment.inside + fragment.length).fold(0, u32::max));
        BlockRead { block: first.block, range: first.inside..end, fragments }
    })
}

/// An extent reaches beyond the end of its slice, or the slice lacks checksums.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("metadata has an extent or checksums of slice {0} that do not match its length")]
pub(crate) struct LayoutError(pub SliceId);

/// The block fragments that hold the first `length` bytes of a chunk, sorted by block. `None` if the extents contradict themselves.
pub fn chunk_fragments(views: &[ExtentView], length: u32, block_size: u32) -> Option<Vec<Fragment>> {
    let found = segments(views, 0, length, block_size).ok()?;
    let mut fragments: Vec<Fragment> = found.iter().filter_map(|segment| segment.fragment(segment.at)).collect();
    fragments.sort_unstable();
    Some(fragments)
}

/// Splits `from..to` of a chunk into segments, in order and without gaps.
pub(crate) fn segments(views: &[ExtentView], from: u32, to: u32, block_size: u32) -> Result<Vec<Segment>, LayoutError> {
    assert!(block_size > 0, "a volume's block size is never 0");
    let mut uncovered = if from < to { vec![(from, to)] } else { Vec::new() };
    let mut found = Vec::new();
    for view in views.iter().rev() {
        let mut offset = view.offset;
        // A merged extent may have thousands of ranges, in order.
        for range in view.ranges.iter().take_while(|range| range.position < to) {
            if uncovered.is_empty() {
                break;
            }
            if from < range.end() {
                uncovered = take(view, *range, offset, uncovered, block_size, &mut found)?;
            }
            offset = offset.saturating_add(range.length);
        }
    }
    found.extend(uncovered.into_iter().map(|(low, high)| Segment { at: low, length: high - low, source: None }));
    found.sort_by_key(|segment| segment.at);
    assert_eq!(found.iter().map(|s| u64::from(s.length)).sum::<u64>(), u64::from(to.saturating_sub(from)), "no gap, no overlap");
    Ok(found)
}

/// Adds the segments that lie in a range of `view`, whose bytes begin at `offset` of the slice. Returns what is still uncovered.
fn take(
    view: &ExtentView,
    range: ChunkRange,
    offset: u32,
    uncovered: Vec<(u32, u32)>,
    block_size: u32,
    found: &mut Vec<Segment>,
) -> Result<Vec<(u32, u32)>, LayoutError> {
    let mut rest = Vec::with_capacity(uncovered.len() + 1);
    for (low, high) in uncovered {
        let (cut_low, cut_high) = (low.max(range.position), high.min(range.end()));
        if cut_low >= cut_high {
            rest.push((low, high));
            continue;
        }
        cut_blocks(view, (cut_low, cut_high), (cut_low - range.position).saturating_add(offset), block_size, found)?;
        rest.extend([(low, cut_low), (cut_high, high)].into_iter().filter(|(low, high)| low < high));
    }
    Ok(rest)
}

/// Splits `low..high` of the chunk at the slice's block boundaries. The range starts at offset `in_slice` of the slice.
fn cut_blocks(
    view: &ExtentView,
    (low, high): (u32, u32),
    mut in_slice: u32,
    block_size: u32,
    found: &mut Vec<Segment>,
) -> Result<(), LayoutError> {
    if view.slice.id == SliceId::HOLE {
        found.push(Segment { at: low, length: high - low, source: None });
        return Ok(());
    }
    let wrong = LayoutError(view.slice.id);
    let mut at = low;
    while at < high {
        let index = in_slice / block_size;
        let block_start = index * block_size;
        if in_slice >= view.slice.size {
            return Err(wrong);
        }
        let size = block_size.min(view.slice.size - block_start);
        let inside = in_slice - block_start;
        let length = (size - inside).min(high - at);
        let key = BlockKey { slice: view.slice.id, index, size };
        let block = BlockRef::of_slice(key, &view.slice.checksums, &view.stored_lengths).ok_or(wrong.clone())?;
        found.push(Segment { at, length, source: Some((block, inside)) });
        (at, in_slice) = (at + length, in_slice + length);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{ExtentOrder, Slice};
    use proptest::prelude::*;

    const BLOCK: u32 = 16;
    const CHUNK: u32 = 256;

    /// The slice has `more` bytes that the extent does not show.
    fn view(id: u64, ranges: Vec<ChunkRange>, more: u32) -> ExtentView {
        let size = ranges.iter().map(|range| range.length).sum::<u32>() + more;
        let count = if id == 0 { 0 } else { size.div_ceil(BLOCK) };
        let slice = Slice { id: SliceId(id), size, checksums: (0..count).map(|n| id as u32 * 100 + n).collect() };
        ExtentView::new(ExtentOrder::INLINE, ranges, slice, None)
    }

    fn range(position: u32, length: u32) -> ChunkRange {
        ChunkRange { position, length }
    }

    /// Byte `at` of slice `id`, so that every byte tells where it came from.
    fn byte(id: u64, at: u32) -> (u64, u32) {
        if id == 0 { (0, 0) } else { (id, at) }
    }

    /// Extents of one to four ranges, some of them holes.
    fn views() -> impl Strategy<Value = Vec<ExtentView>> {
        let gaps = proptest::collection::vec((0..40u32, 1..60u32), 1..5);
        let one = (0..CHUNK - 1, gaps, 0..20u32, proptest::bool::weighted(0.2));
        proptest::collection::vec(one, 0..12).prop_map(|all| {
            let cut = |n: usize, (mut end, gaps, more, is_hole): (u32, Vec<(u32, u32)>, u32, bool)| {
                let mut ranges = Vec::new();
                for (gap, length) in gaps {
                    let position = if ranges.is_empty() { end } else { end + 1 + gap };
                    if position < CHUNK {
                        end = (position + length).min(CHUNK);
                        ranges.push(range(position, end - position));
                    }
                }
                view(if is_hole { 0 } else { n as u64 + 1 }, ranges, more)
            };
            all.into_iter().enumerate().map(|(n, one)| cut(n, one)).collect()
        })
    }

    proptest! {
        #[test]
        fn a_read_sees_what_a_byte_array_would(views in views(), from in 0..CHUNK, len in 0..CHUNK) {
            let to = (from + len).min(CHUNK);
            let mut model = vec![(0u64, 0u32); CHUNK as usize];
            for view in &views {
                for (n, at) in (0..).zip(view.ranges.iter().flat_map(|range| range.position..range.end())) {
                    model[at as usize] = byte(view.slice.id.0, n);
                }
            }
            let mut at = from;
            for segment in segments(&views, from, to, BLOCK).unwrap() {
                prop_assert_eq!(segment.at, at);
                prop_assert!(segment.length > 0);
                for n in 0..segment.length {
                    let got = match &segment.source {
                        None => (0, 0),
                        Some((block, inside)) => {
                            prop_assert!(inside + n < block.key.size, "inside the block");
                            prop_assert_eq!(block.crc32c, block.key.slice.0 as u32 * 100 + block.key.index);
                            byte(block.key.slice.0, block.key.index * BLOCK + inside + n)
                        }
                    };
                    prop_assert_eq!(got, model[(at + n) as usize]);
                }
                at += segment.length;
            }
            prop_assert_eq!(at, to.max(from));
        }
    }

    #[test]
    fn a_read_takes_each_block_once_however_many_fragments_of_it_it_needs() {
        // Every other page of the older slice was written again, and merged.
        let pages: Vec<ChunkRange> = (0..8).map(|page| range(page * 8, 4)).collect();
        let views = [view(1, vec![range(0, 64)], 0), view(2, pages, 0)];
        let found = segments(&views, 10, 60, BLOCK).unwrap();
        let mut fragments: Vec<Fragment> = found.iter().filter_map(|segment| segment.fragment(segment.at - 10)).collect();
        assert!(fragments.len() > 12, "{fragments:?}");
        fragments.sort_unstable();
        let mut out = vec![(9, 9); 50];
        let reads: Vec<_> = by_block(&fragments).map(|read| (read.block.key, read.range.clone())).collect();
        let key = |slice, index, size| BlockKey { slice: SliceId(slice), index, size };
        let expected = [
            (key(1, 0, 16), 12..16),
            (key(1, 1, 16), 4..16),
            (key(1, 2, 16), 4..16),
            (key(1, 3, 16), 4..8),
            (key(2, 0, 16), 6..16),
            (key(2, 1, 16), 0..16),
        ];
        assert_eq!(reads, expected);
        for fragment in &fragments {
            for n in 0..fragment.length {
                let in_slice = fragment.block.key.index * BLOCK + fragment.inside + n;
                out[(fragment.at + n) as usize] = (fragment.block.key.slice.0, in_slice);
            }
        }
        let shown = |at: u32| if at % 8 < 4 { (2, at / 8 * 4 + at % 8) } else { (1, at) };
        assert_eq!(out, (10..60).map(shown).collect::<Vec<_>>());
    }

    #[test]
    fn fragments_of_a_block_go_to_their_places() {
        let block = BlockRef::plain(BlockKey { slice: SliceId(1), index: 0, size: 100 }, 0);
        let fragments = [Fragment { block, inside: 10, at: 5, length: 3 }, Fragment { block, inside: 14, at: 0, length: 2 }];
        let mut out = *b"........";
        by_block(&fragments).for_each(|read| {
            assert_eq!(read.range, 10..16);
            read.copy(b"abcdef", &mut out);
        });
        assert_eq!(&out, b"ef...abc");
    }

    #[test]
    fn a_list_that_contradicts_itself_is_refused() {
        let mut long = view(7, vec![range(0, 20), range(30, 20)], 0);
        long.ranges[1].length = 30;
        assert_eq!(segments(&[long], 0, 60, BLOCK), Err(LayoutError(SliceId(7))));
        let mut short = view(8, vec![range(0, 40)], 0);
        short.slice.checksums.pop();
        assert_eq!(segments(&[short], 0, 40, BLOCK), Err(LayoutError(SliceId(8))));
    }

    #[test]
    fn an_extent_begins_at_its_offset_and_a_block_may_show_twice() {
        let part = |position, length, offset| ExtentView {
            offset,
            ranges: vec![ChunkRange { position, length }],
            ..view(1, vec![], 90)
        };
        let fragments = chunk_fragments(&[part(0, 50, 10), part(50, 5, 20)], 55, 1000).expect("the extents fit their slice");
        let (block, mut out): (Vec<u8>, _) = ((0..90).collect(), [0; 55]);
        by_block(&fragments).for_each(|read| read.copy(&block[read.range.start as usize..read.range.end as usize], &mut out));
        assert!(out.into_iter().eq((10..60).chain(20..25)), "{out:?}");
        assert_eq!(chunk_fragments(&[part(0, 50, 41)], 55, 1000), None, "it reaches beyond its slice");
    }
}
