//! Chooses the extents of a crowded chunk that are merged, and the bytes that the merged one gets. Pure.
//!
//! A merge takes neighbours in the list, of which the longest has at most a quarter of the bytes. So a byte lies in a slice at least
//! four times as long after each merge: a byte of a log, whose slices have 64 KiB or more, is uploaded again five times at most.
//!
//! Writes over earlier content leave that content alone, and only the new bytes are gathered. But a reader then fetches both. So
//! once the hidden bytes exceed a quarter of the visible ones, everything is merged, the earlier content too. The test below has the sums:
//! small writes all over a chunk of 64 MiB are uploaded again eight times on average, and a reader never fetches more than 1.3
//! times what it reads.

use crate::layout::{LayoutError, segments};
use farshore_types::{ChunkRange, ExtentView, SliceId, is_wasteful, visible_spans};
use std::ops::Range;

/// The longest extent has at most `1 / GROWTH` of the merged bytes.
const GROWTH: u64 = 4;
/// Most extents of one merge. The cluster takes no more.
const EXTENTS_MAX: usize = 1024;
/// Bytes between two ranges that are uploaded again rather than kept apart.
const GAP: u32 = 8 << 10;
/// Width of the windows in which [`ranges`] scans a chunk, in bytes.
const STEP: u32 = 1 << 20;

/// The positions in the list of the extents to merge: at least two, if there are so many.
pub(super) fn neighbours(views: &[ExtentView]) -> Range<usize> {
    // Merging has fallen behind. If it began at the bottom, the earlier content would be uploaded again for each part of the list.
    if views.len() > EXTENTS_MAX {
        let start = lightest(views);
        let run = longest_run(&views[start..start + EXTENTS_MAX]);
        let run = if run.len() < 2 { start..start + EXTENTS_MAX } else { start + run.start..start + run.end };
        return if gives_no_slice(views, &run) { 1..run.end + 1 } else { run };
    }
    let all = 0..views.len();
    let run = if is_wasteful(views, 0) { all.clone() } else { longest_run(views) };
    if run.len() < 2 || shows_a_hole(views, &run) || gives_no_slice(views, &run) { all } else { run }
}

/// Whether the run is at the bottom of the list and shows only holes, so that its merge would have nothing to commit.
fn gives_no_slice(views: &[ExtentView], run: &Range<usize>) -> bool {
    run.start == 0 && visible_spans(&views[run.clone()]).iter().all(|span| views[span.extent].slice.id == SliceId::HOLE)
}

/// Whether a hole in the run shows more than [`GAP`] bytes in a row. Only a merge from the bottom of the list keeps it a hole.
fn shows_a_hole(views: &[ExtentView], run: &Range<usize>) -> bool {
    let is_hole = |at: usize| run.contains(&at) && views[at].slice.id == SliceId::HOLE;
    run.start > 0 && visible_spans(views).iter().any(|span| is_hole(span.extent) && span.range.length > GAP)
}

/// The start of the run of [`EXTENTS_MAX`] adjacent extents with the fewest bytes. The list must be at least that long.
fn lightest(views: &[ExtentView]) -> usize {
    let mut sums = vec![0];
    views.iter().for_each(|view| sums.push(sums[sums.len() - 1] + view.length()));
    (0..=views.len() - EXTENTS_MAX).min_by_key(|start| sums[start + EXTENTS_MAX] - sums[*start]).unwrap_or(0)
}

/// The longest run of adjacent extents in which no extent has more than `1 / GROWTH` of the bytes.
fn longest_run(views: &[ExtentView]) -> Range<usize> {
    let all = 0..views.len();
    let (mut found, mut left) = (0..0, vec![all]);
    while let Some(run) = left.pop() {
        if run.len() <= found.len() {
            continue;
        }
        let total: u64 = views[run.clone()].iter().map(ExtentView::length).sum();
        let longest = run.clone().max_by_key(|at| views[*at].length()).expect("a run that is longer than another has extents");
        if views[longest].length() * GROWTH <= total {
            found = run;
        } else {
            left.extend([run.start..longest, longest + 1..run.end]);
        }
    }
    found
}

/// Joins ranges that are at most `gap` bytes apart. Returns them in order.
pub(super) fn joined(mut ranges: Vec<ChunkRange>, gap: u32) -> Vec<ChunkRange> {
    ranges.sort_unstable_by_key(|range| range.position);
    let mut apart: Vec<ChunkRange> = Vec::new();
    for range in ranges {
        match apart.last_mut() {
            Some(last) if range.position <= last.end().saturating_add(gap) => {
                last.length = last.end().max(range.end()) - last.position;
            }
            _ => apart.push(range),
        }
    }
    apart
}

/// The ranges of the chunk that the merged extent gets. The gaps between them are neither uploaded nor changed. Holes are bytes that
/// read as zeros, except at the bottom of the list, where nothing shows through them.
pub(super) fn ranges(views: &[ExtentView], run: &Range<usize>, block_size: u32) -> Result<Vec<ChunkRange>, LayoutError> {
    let covered = joined(views[run.clone()].iter().flat_map(|view| view.ranges.clone()).collect(), 0);
    if run.start > 0 {
        return Ok(joined(covered, GAP));
    }
    let mut visible = Vec::new();
    for range in covered {
        for from in (range.position..range.end()).step_by(STEP as usize) {
            let found = segments(&views[run.clone()], from, range.end().min(from + STEP), block_size)?;
            let data = found.iter().filter(|segment| segment.source.is_some());
            visible.extend(data.map(|segment| ChunkRange { position: segment.at, length: segment.length }));
        }
    }
    Ok(joined(visible, GAP))
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{CHUNK_SIZE, CROWDED, ExtentOrder, LogIndex, Slice};

    /// The cluster's bound.
    const RANGES_MAX: u64 = 8192;
    const PAGE: u32 = 4 << 10;

    fn view(ranges: Vec<ChunkRange>) -> ExtentView {
        let size = ranges.iter().map(|range| range.length).sum();
        let slice = Slice { id: SliceId(1), size, checksums: vec![0; size.div_ceil(4 << 20) as usize] };
        ExtentView::new(ExtentOrder { index: LogIndex(1), sub: 0 }, ranges, slice, None)
    }

    fn one(position: u32, length: u32) -> ExtentView {
        view(vec![ChunkRange { position, length }])
    }

    fn hole(position: u32, length: u32) -> ExtentView {
        let mut view = one(position, length);
        view.slice = Slice { id: SliceId::HOLE, size: length, checksums: vec![] };
        view
    }

    /// Writes ranges to a chunk, which is merged whenever it is crowded. Returns how often a byte was uploaded again on average, and
    /// how much a reader fetches at most, in percent of what it reads.
    fn life(mut views: Vec<ExtentView>, writes: impl Iterator<Item = ChunkRange>) -> (u64, u64) {
        let (mut written, mut merged, mut worst) = (0, 0, 0);
        for (n, range) in writes.enumerate() {
            views.retain(|view| view.ranges[0].position < range.position || view.ranges.iter().any(|of| of.end() > range.end()));
            views.push(view(vec![range]));
            written += u64::from(range.length);
            while views.len() > CROWDED {
                let run = neighbours(&views);
                assert!(run.len() > 1, "it ends");
                let whole = view(ranges(&views, &run, 4 << 20).unwrap());
                merged += whole.length();
                views.splice(run, [whole]);
            }
            if n % 64 != 0 {
                continue;
            }
            let visible: u64 = joined(views.iter().flat_map(|view| view.ranges.clone()).collect(), 0)
                .iter()
                .map(|of| u64::from(of.length))
                .sum();
            worst = worst.max(views.iter().map(ExtentView::length).sum::<u64>() * 100 / visible);
        }
        (merged / written, worst)
    }

    fn random(seed: u64) -> impl Iterator<Item = u32> {
        let mut state = seed;
        std::iter::repeat_with(move || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) as u32
        })
    }

    #[test]
    fn a_byte_is_uploaded_again_a_few_times_and_little_that_is_hidden_is_fetched() {
        let pages = (CHUNK_SIZE / u64::from(PAGE)) as u32;
        let page = |at: u32| ChunkRange { position: at % pages * PAGE, length: PAGE };
        let log = (0..640).map(|n| ChunkRange { position: n * 100_000, length: 100_000 });
        let log = life(vec![], log);
        assert!(log.0 <= 1 && log.1 == 100, "a log: {log:?}");
        let over = life(vec![one(0, CHUNK_SIZE as u32)], random(1).take(8000).map(page));
        assert!(over.0 <= 8 && over.1 <= 130, "pages of a database: {over:?}");
        let sparse = life(vec![], random(2).take(3000).map(page));
        assert!(sparse.0 <= 7 && sparse.1 <= 130, "pages of a new one: {sparse:?}");
    }

    #[test]
    fn the_earlier_content_is_uploaded_once_however_far_merging_has_fallen_behind() {
        let mut views = vec![one(0, CHUNK_SIZE as u32)];
        views.extend(random(3).take(8000).map(|at| one(at % 16_384 * PAGE, PAGE)));
        let last = ChunkRange { position: 0, length: PAGE };
        let (pages, _) = life(views, [last].into_iter());
        assert!(pages <= 16_384 + 2 * 8000, "{pages} pages were uploaded again");
    }

    #[test]
    fn the_bytes_between_small_writes_stay_where_they_are() {
        let far = 1 << 20;
        let mut views = vec![one(0, CHUNK_SIZE as u32)];
        views.extend((1..40).map(|n| one(n * far, 100)));
        let run = neighbours(&views);
        assert_eq!(run, 1..40);
        let found = ranges(&views, &run, 4 << 20).unwrap();
        assert_eq!((found.len(), found[0]), (39, ChunkRange { position: far, length: 100 }));
        views.push(one(5 * far + 200, 1));
        let found = ranges(&views, &(1..41), 4 << 20).unwrap();
        assert_eq!(found[4], ChunkRange { position: 5 * far, length: 201 }, "a small gap is joined");
    }

    #[test]
    fn a_hole_hides_what_lies_below_and_takes_no_block_at_the_bottom() {
        let views = [one(0, 40 << 20), hole(1 << 20, 39 << 20), one(1 << 20, 5)];
        assert_eq!(ranges(&views, &(0..3), 4 << 20).unwrap(), [ChunkRange { position: 0, length: (1 << 20) + 5 }]);
        assert_eq!(ranges(&views, &(1..3), 4 << 20).unwrap(), [ChunkRange { position: 1 << 20, length: 39 << 20 }]);
    }

    #[test]
    fn punched_holes_are_merged_with_the_content_below_them_unless_they_are_small() {
        let punched = |length| [one(0, CHUNK_SIZE as u32)].into_iter().chain((1..40).map(move |n| hole(n << 20, length)));
        let views: Vec<ExtentView> = punched(GAP + 1).collect();
        assert_eq!(neighbours(&views), 0..40);
        assert_eq!(ranges(&views, &(0..40), 4 << 20).unwrap().len(), 40);
        assert_eq!(neighbours(&punched(GAP).collect::<Vec<_>>()), 1..40);
        let emptied: Vec<ExtentView> = (0..39).map(|n| hole(n * PAGE, PAGE)).chain([one(1 << 20, 1 << 20)]).collect();
        assert_eq!(neighbours(&emptied), 0..40, "holes alone give no slice");
    }

    #[test]
    fn law_27_a_merge_has_bounds() {
        assert!(CHUNK_SIZE / u64::from(GAP) <= RANGES_MAX, "ranges are further apart than the gap");
        let views: Vec<ExtentView> = (0..3000).map(|n| one(n * 2, 1)).collect();
        assert_eq!(neighbours(&views), 0..EXTENTS_MAX);
        let rising: Vec<ExtentView> = (0..13).map(|n| one(0, 5u32.pow(n) % 60_000_000 + 1)).collect();
        assert_eq!(neighbours(&rising[..3]), 0..3, "something is merged whatever the lengths");
    }
}
