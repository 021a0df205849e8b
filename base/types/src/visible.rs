//! Which extent of a chunk shows each byte, and how much of what the extents store is hidden. Pure.

use crate::{ChunkRange, ExtentView, SliceId};
use std::collections::BTreeMap;
use std::ops::Range;

/// A chunk is wasteful once its hidden bytes exceed `1 / HIDDEN_SHARE` of its visible ones.
const HIDDEN_SHARE: u64 = 4;

/// Bytes of a chunk that one extent shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub range: ChunkRange,
    /// The position of the extent in the chunk's list.
    pub extent: usize,
    /// The byte of the extent's slice at which the span begins.
    pub offset: u32,
}

/// The parts of a range that nothing has covered yet, by their starts and ends.
#[derive(Debug)]
pub struct Uncovered(BTreeMap<u32, u32>);

impl Uncovered {
    pub fn new(bytes: Range<u32>) -> Uncovered {
        Uncovered(BTreeMap::from_iter((!bytes.is_empty()).then_some((bytes.start, bytes.end))))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The parts that have some of these bytes, the last one first.
    pub fn meeting(&self, bytes: &Range<u32>) -> impl Iterator<Item = Range<u32>> {
        self.0.range(..bytes.end).rev().map(|(start, end)| *start..*end).take_while(|part| part.end > bytes.start)
    }

    /// Covers these bytes, and returns those of them that were uncovered.
    pub fn cover(&mut self, bytes: Range<u32>) -> Vec<Range<u32>> {
        let mut met = Vec::from_iter(self.meeting(&bytes));
        for part in &mut met {
            let (low, high) = (part.start.max(bytes.start), part.end.min(bytes.end));
            self.0.remove(&part.start);
            self.0.extend([(part.start, low), (high, part.end)].into_iter().filter(|(start, end)| start < end));
            *part = low..high;
        }
        met
    }
}

impl Span {
    /// The bytes of the extent's slice that it shows.
    pub fn in_slice(&self) -> Range<u32> {
        self.offset..self.offset.saturating_add(self.range.length)
    }
}

/// The bytes that each extent shows, also a hole, in the order of their positions. Bytes that no extent covers have no span.
pub fn visible_spans(views: &[ExtentView]) -> Vec<Span> {
    let (mut uncovered, mut spans) = (Uncovered::new(0..u32::MAX), Vec::new());
    for (extent, view) in views.iter().enumerate().rev() {
        let mut offset = view.offset;
        for range in &view.ranges {
            for Range { start, end } in uncovered.cover(range.position..range.end()) {
                let shown = ChunkRange { position: start, length: end - start };
                spans.push(Span { range: shown, extent, offset: offset.saturating_add(start - range.position) });
            }
            offset = offset.saturating_add(range.length);
        }
    }
    spans.sort_unstable_by_key(|span| span.range.position);
    spans
}

/// Whether the extents hide more than a quarter of what they show, and `allowance` bytes besides. Such a chunk is worth a merge
/// that uploads its visible bytes again.
pub fn is_wasteful(views: &[ExtentView], allowance: u32) -> bool {
    if views.len() < 2 {
        return false;
    }
    let has_data = |view: &&ExtentView| view.slice.id != SliceId::HOLE;
    let stored: u64 = views.iter().filter(has_data).map(ExtentView::length).sum();
    let shown = visible_spans(views).into_iter().filter(|span| has_data(&&views[span.extent]));
    let visible: u64 = shown.map(|span| u64::from(span.range.length)).sum();
    stored - visible > visible / HIDDEN_SHARE + u64::from(allowance)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ExtentOrder, Slice};

    fn extent(id: u64, ranges: &[(u32, u32)]) -> ExtentView {
        let ranges = ranges.iter().map(|&(position, length)| ChunkRange { position, length }).collect();
        ExtentView::new(ExtentOrder::INLINE, ranges, Slice { id: SliceId(id), size: 0, checksums: vec![] }, None)
    }

    #[test]
    fn the_latest_extent_shows_each_byte() {
        let views = [extent(1, &[(0, 100)]), extent(2, &[(10, 20), (90, 30)]), extent(0, &[(15, 5)]), extent(3, &[(200, 1)])];
        let spans = visible_spans(&views).into_iter().map(|it| (it.range.position, it.range.length, it.extent, it.offset));
        let expected =
            [(0, 10, 0, 0), (10, 5, 1, 0), (15, 5, 2, 0), (20, 10, 1, 10), (30, 60, 0, 30), (90, 30, 1, 20), (200, 1, 3, 0)];
        assert_eq!(spans.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn what_is_cut_off_or_overwritten_counts_as_waste() {
        let over = |id, length| [extent(1, &[(0, 1000)]), extent(id, &[(1000 - length, length)])];
        assert_eq!([250, 251].map(|length| is_wasteful(&over(2, length), 0)), [false, true]);
        assert_eq!([200, 201].map(|length| is_wasteful(&over(0, length), 0)), [false, true], "a hole stores nothing");
        assert_eq!([998, 999].map(|allowance| is_wasteful(&over(0, 999), allowance)), [true, false]);
    }
}
