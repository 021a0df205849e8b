//! Remembers which bytes a leader has lately named to tokens for directories, and keeps their operations from uncovering others (law 31).
//!
//! A token may read those bytes even if they were overwritten since. Otherwise a reader or a merge could never catch up with a busy writer.
//! If the memory is lost, they ask for the present slices.

use crate::node::Node;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{ExtentView, Ino, LocalTime, Locked, LogIndex, Op, SharedRange, SliceId, TokenId, visible_spans};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Mutex;

/// A range is remembered for one or two generations. A generation ends after this time, or with so many ranges.
const GENERATION_US: LocalTime = 60_000_000;
const GENERATION_MAX: usize = 1 << 17;

#[derive(Default)]
pub(crate) struct ShownLately(Mutex<Generations>);

#[derive(Default)]
struct Generations {
    began: LocalTime,
    /// The present one comes first. Each range has its start and its end.
    ranges: [BTreeSet<(TokenId, SliceId, u32, u32)>; 2],
}

impl Generations {
    fn age(&mut self, now: LocalTime) {
        let passed = now.saturating_sub(self.began) / GENERATION_US;
        for _ in 0..passed.min(2).max(u64::from(self.ranges[0].len() >= GENERATION_MAX)) {
            self.ranges[1] = std::mem::take(&mut self.ranges[0]);
        }
        self.began += passed * GENERATION_US;
    }
}

impl ShownLately {
    pub fn record(&self, token: TokenId, views: &[ExtentView], now: LocalTime) {
        let shown =
            visible_spans(views).into_iter().map(|span| (token, views[span.extent].slice.id, span.offset, span.in_slice().end));
        let mut generations = self.0.locked();
        generations.age(now);
        generations.ranges[0].extend(shown);
    }

    /// Those of the `wanted` bytes of a slice that the token was shown.
    pub fn of(&self, token: TokenId, slice: SliceId, wanted: &Range<u32>, now: LocalTime) -> Vec<Range<u32>> {
        let mut generations = self.0.locked();
        generations.age(now);
        let shown = generations.ranges.iter().flat_map(|all| all.range((token, slice, 0, 0)..(token, slice, wanted.end, 0)));
        shown.map(|&(.., start, end)| start.max(wanted.start)..end.min(wanted.end)).filter(|bytes| !bytes.is_empty()).collect()
    }
}

impl Node {
    /// If an operation of a token for `root` would give a file bytes that no file there shows, makes it one that apply refuses as `Changed`.
    /// That holds at every version, and its client then reads and writes the bytes.
    pub(crate) fn keep_hidden(&self, kv: &dyn KvRead, root: Ino, op: &mut Op) -> Result<(), StorageError> {
        match op {
            Op::Merge(merge) if farshore_meta::may_uncover(kv, merge)? => merge.since = LogIndex(u64::MAX),
            Op::ShareSlices { ranges, .. } => {
                for SharedRange { slice, offset, range, .. } in ranges.iter_mut().filter(|it| it.slice != SliceId::HOLE) {
                    let wanted = *offset..offset.saturating_add(range.length);
                    if !farshore_meta::reached_bytes(kv, *slice, root, &wanted)?.iter().any(|(_, bytes)| *bytes == wanted) {
                        *slice = SliceId(u64::MAX);
                        break;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake;
    use farshore_types::{CROWDED, ChunkRange, ExtentOrder, Merge, NewSlice, Query, QueryReply, RegionId, Reply, Slice};

    #[test]
    fn a_token_keeps_the_bytes_that_it_was_shown_for_at_most_two_generations() {
        let view = |id, position, size| {
            let slice = Slice { id: SliceId(id), size, checksums: vec![] };
            ExtentView::new(ExtentOrder::INLINE, vec![ChunkRange { position, length: size }], slice, None)
        };
        let (shown, [own, other]) = (ShownLately::default(), [1, 2].map(|id| TokenId([id; 8])));
        shown.record(own, &[view(1, 0, 100), view(2, 10, 20)], GENERATION_US - 1);
        assert_eq!(shown.of(own, SliceId(1), &(5..50), 2 * GENERATION_US - 1), [5..10, 30..50]);
        assert_eq!(shown.of(other, SliceId(1), &(5..50), 2 * GENERATION_US - 1), []);
        assert_eq!(shown.of(own, SliceId(1), &(5..50), 2 * GENERATION_US), []);
    }

    #[tokio::test]
    async fn law_31_neither_a_share_nor_a_merge_uncovers_overwritten_bytes() {
        let (node, _) = fake::node(0);
        let ino = fake::write(&node, fake::volume(), RegionId(1), 1).await;
        let Reply::Slices { first, .. } = fake::ask(&node, 4, Op::AllocSlices { count: 100 }).await else { panic!() };
        let over =
            |at: u32| NewSlice { chunk: 0, position: 2 * at, id: SliceId(first.0 + u64::from(at)), size: 1, checksums: vec![7] };
        fake::ask(&node, 5, Op::CommitSlices { ino, slices: (0..CROWDED as u32).map(over).collect(), clear_set_id: false }).await;
        let Ok(QueryReply::Slices(views)) =
            node.state.read(|kv| farshore_meta::query(kv, &Query::Slices { ino, chunk: 0 })).unwrap()
        else {
            panic!()
        };
        let passes = |op: Op| {
            let mut kept = op.clone();
            node.state.read(|kv| node.keep_hidden(kv, Ino::ROOT, &mut kept)).unwrap();
            kept == op
        };
        let range = |position, length| ChunkRange { position, length };
        let share = |offset| {
            let ranges = vec![SharedRange { chunk: 1, range: range(0, 1), slice: views[0].slice.id, offset }];
            passes(Op::ShareSlices { source: ino, ino, ranges, clear_set_id: false })
        };
        assert_eq!([0, 1, 2].map(share), [false, true, false]);
        let mark = node.state.read(|kv| farshore_meta::crowded_chunks(kv, None, 1)).unwrap()[0].since;
        let merge = |since, length| {
            let (first, last, ranges) = (views[1].order, views[2].order, vec![range(0, length)]);
            passes(Op::Merge(Merge { ino, chunk: 0, since, first, last, id: SliceId(999), ranges, checksums: vec![7] }))
        };
        assert_eq!([merge(mark, 3), merge(mark, 2), merge(mark.next(), 3)], [true, false, false]);
    }
}
