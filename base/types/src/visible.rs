//! Which extent of a chunk shows each byte, and how much of what the extents store is hidden. Pure.

use crate::{ChunkRange, ExtentView, SliceId};
use std::collections::BTreeMap;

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

/// The bytes that each extent shows, also a hole, in the order of their positions. Bytes that no extent covers have no span.
pub fn visible_spans(views: &[ExtentView]) -> Vec<Span> {
    // The start and the end of each range that no later extent covers.
    let mut uncovered = BTreeMap::from([(0, u32::MAX)]);
    let mut spans = Vec::new();
    for (extent, view) in views.iter().enumerate().rev() {
        let mut offset = view.offset;
        for range in &view.ranges {
            let met = uncovered.range(..range.end()).rev().take_while(|(_, end)| **end > range.position);
            for (start, end) in met.map(|(start, end)| (*start, *end)).collect::<Vec<(u32, u32)>>() {
                let (low, high) = (start.max(range.position), end.min(range.end()));
                uncovered.remove(&start);
                uncovered.extend([(start, low), (high, end)].into_iter().filter(|(start, end)| start < end));
                let shown = ChunkRange { position: low, length: high - low };
                spans.push(Span { range: shown, extent, offset: offset.saturating_add(low - range.position) });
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
