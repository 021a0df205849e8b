//! Merges and appends that take in earlier slices: whatever happens meanwhile, the file shows the bytes that were written.

use crate::support::*;
use farshore_meta::kv::{Memory, Store};
use farshore_meta::{CROWDED, MAX_MERGED, MAX_RANGES, MAX_REPLACED, live_slices};
use farshore_types::*;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use std::collections::BTreeMap;

/// Random writes begin in the first bytes of the file.
const SPAN: u32 = 160;

#[derive(Clone, Debug)]
enum Step {
    /// Writes at an offset.
    Write(u32, u32),
    /// Writes single bytes with gaps between them, in one commit.
    Scatter(u32),
    Truncate(u32),
    /// Appends, and takes in so many slices.
    Append(u32, usize),
    /// Reads the list, and prepares a merge of some neighbours; joins ranges with gaps up to the last number.
    Read(usize, usize, u32),
    /// Commits the merge that was prepared last.
    Merge,
    /// Salvages an extent's visible bytes, except every so many spans of them.
    Salvage(usize, usize),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (0..SPAN, 1..50u32).prop_map(|(at, length)| Step::Write(at, length)),
        3 => (0..30u32).prop_map(Step::Scatter),
        1 => (0..SPAN + 50).prop_map(Step::Truncate),
        2 => (1..9u32, 0..4usize).prop_map(|(length, count)| Step::Append(length, count)),
        5 => (0..200usize, 0..99usize, 0..6u32).prop_map(|(at, count, gap)| Step::Read(at, count, gap)),
        4 => Just(Step::Merge),
        1 => (0..200usize, 2..9usize).prop_map(|(at, every)| Step::Salvage(at, every)),
    ]
}

/// A file with the bytes that it should have, and those of its slices.
struct File {
    h: History<Memory>,
    ino: Ino,
    next: u64,
    expected: Vec<u8>,
    slices: BTreeMap<SliceId, Vec<u8>>,
    appends: Vec<SliceId>,
    prepared: Option<Merge>,
    merged: u32,
    refused: u32,
}

impl File {
    fn new() -> File {
        File::within(History::in_memory())
    }

    fn within(mut h: History<Memory>) -> File {
        let ino = h.make(Ino::ROOT, "f", NewNode::File);
        let next = h.alloc(ALICE, 60_000).0;
        let (expected, slices, appends, prepared) = Default::default();
        File { h, ino, next, expected, slices, appends, prepared, merged: 0, refused: 0 }
    }

    fn data(&mut self, length: u32) -> Vec<u8> {
        self.next += 1;
        (0..length).map(|at| (self.next * 7 + u64::from(at) * 3 + 1) as u8).collect()
    }

    fn slice(&mut self, position: u32, data: Vec<u8>) -> NewSlice {
        self.next += 1;
        let slice = slice(SliceId(self.next), 0, position, data.len() as u32);
        self.slices.insert(slice.id, data);
        slice
    }

    fn expect(&mut self, position: u32, data: &[u8]) {
        let (from, to) = (position as usize, position as usize + data.len());
        self.expected.resize(self.expected.len().max(to), 0);
        self.expected[from..to].copy_from_slice(data);
    }

    fn views(&self) -> Vec<ExtentView> {
        self.h.slices(self.ino, 0)
    }

    /// The bytes that a reader sees through these extents.
    fn shown(&self, views: &[ExtentView]) -> Vec<u8> {
        let mut shown = vec![0; 4 * SPAN as usize];
        for view in views {
            let mut from = 0;
            for range in &view.ranges {
                let to = &mut shown[range.position as usize..range.end() as usize];
                match self.slices.get(&view.slice.id) {
                    Some(bytes) => to.copy_from_slice(&bytes[from..from + range.length as usize]),
                    None => to.fill(0),
                }
                from += range.length as usize;
            }
        }
        shown
    }

    /// Prepares a merge as a client does: the bytes are those that the extents up to the last one show.
    fn read(&mut self, at: usize, count: usize, gap: u32) {
        let views = self.views();
        let Some(crowded) = self.crowded() else { return };
        let from = at % views.len();
        let to = (from + count).min(views.len() - 1);
        let shown = self.shown(&views[..=to]);
        let of = |range: ChunkRange| shown[range.position as usize..range.end() as usize].to_vec();
        let data = covered(&views[from..=to], gap).into_iter().flat_map(of).collect();
        let id = self.slice(0, data).id;
        self.prepared = Some(merge(&crowded, &views[from..=to], gap, id));
    }

    fn crowded(&self) -> Option<CrowdedChunk> {
        self.h.crowded().pop()
    }

    fn append(&mut self, length: u32, count: usize) {
        let (views, data) = (self.views(), self.data(length));
        let newest = &views[views.len() - count.min(views.len())..];
        let fits = newest.windows(2).all(|pair| pair[0].ranges[0].end() == pair[1].ranges[0].position);
        let usable = newest.iter().all(|view| view.slice.id != SliceId::HOLE && view.ranges.len() == 1);
        let end = newest.last().map_or(0, |view| view.ranges[0].end());
        let old = |view: &ExtentView| self.slices[&view.slice.id].clone();
        if newest.is_empty() || !usable || end + length > 2 * SPAN {
            return;
        }
        let replaced: Vec<SliceId> = newest.iter().map(|view| view.slice.id).collect();
        let position = newest[0].ranges[0].position;
        let bytes: Vec<u8> = newest.iter().flat_map(old).chain(data.clone()).collect();
        let slice = self.slice(position, bytes);
        self.appends.push(slice.id);
        let outcome = self.h.op(Op::CommitAppend { ino: self.ino, slice, replaced, clear_set_id: false });
        if fits {
            outcome.unwrap();
            self.expect(end, &data);
        } else {
            assert_eq!(outcome, Err(ErrorKind::Changed));
        }
    }

    fn salvage(&mut self, at: usize, every: usize) {
        let (views, before) = (self.views(), self.h.attr(self.ino));
        let spans = visible_spans(&views);
        let Some(chosen) = spans.get(at % spans.len().max(1)).map(|span| span.extent) else { return };
        let spans = spans.iter().filter(|span| span.extent == chosen).enumerate().filter(|(n, _)| n % every != 1);
        let ranges: Vec<ChunkRange> = spans.map(|(_, span)| span.range).collect();
        let shown = self.shown(&views);
        let data = ranges.iter().flat_map(|range| shown[range.position as usize..range.end() as usize].to_vec()).collect();
        let NewSlice { id, checksums, .. } = self.slice(0, data);
        let of = views[chosen].slice.id;
        let expected = match of {
            _ if self.h.header().version == 1 => Err(ErrorKind::Unsupported),
            SliceId::HOLE => Err(ErrorKind::Changed),
            _ => Ok(Reply::Attr(before)),
        };
        assert_eq!(self.h.op(Op::Salvage(Salvage { ino: self.ino, chunk: 0, of, id, ranges, checksums })), expected);
    }

    /// The sources of each slice have its bytes, and every visible byte of a copy has a source.
    fn check_sources(&self, views: &[ExtentView]) {
        for Span { range, extent, offset } in visible_spans(views) {
            let slice = views[extent].slice.id;
            let Ok(QueryReply::Sources(Some(sources))) = self.h.query(Query::Sources { ino: self.ino, slice, added: None })
            else {
                assert!(self.h.header().version == 1 || views[extent].ranges.len() == 1, "{slice} is merged, and has no sources");
                continue;
            };
            for (part, provenance) in sources.split(offset..offset + range.length) {
                let bytes = &self.slices[&slice][part.start as usize..part.end as usize];
                match provenance {
                    Provenance::Zeros => assert!(bytes.iter().all(|byte| *byte == 0), "law 32: {slice} has no zeros in {part:?}"),
                    Provenance::Copied(source, at) => {
                        assert_eq!(bytes, &self.slices[&source.slice.id][at as usize..][..bytes.len()])
                    }
                    Provenance::Original => assert!(self.appends.contains(&slice), "law 32: {part:?} of {slice} has no source"),
                }
            }
        }
    }

    fn play(&mut self, step: &Step) {
        match *step {
            Step::Write(at, length) => {
                let data = self.data(length);
                self.expect(at, &data);
                let slice = self.slice(at, data);
                self.h.op(commit(self.ino, vec![slice])).unwrap();
            }
            Step::Scatter(at) => {
                let data = self.data(CROWDED as u32 + 4);
                let mut slices = Vec::new();
                for (n, byte) in (0..).zip(&data) {
                    self.expect(at + 3 * n, &[*byte]);
                    slices.push(self.slice(at + 3 * n, vec![*byte]));
                }
                self.h.op(commit(self.ino, slices)).unwrap();
            }
            Step::Truncate(size) => {
                self.expected.resize(size as usize, 0);
                self.h.op(Op::Truncate { ino: self.ino, size: size.into() }).unwrap();
            }
            Step::Append(length, count) => self.append(length, count),
            Step::Read(at, count, gap) => self.read(at, count, gap),
            Step::Salvage(at, every) => self.salvage(at, every),
            Step::Merge => {
                let Some(merge) = self.prepared.take() else { return };
                let before = self.h.attr(self.ino);
                match self.h.op(Op::Merge(merge)) {
                    Ok(reply) => {
                        let holes = self.h.attr(self.ino).holes.min(before.holes);
                        assert_eq!(reply, Reply::Attr(Attr { holes, ..before }), "a merge may only fill small holes");
                        self.merged += 1;
                    }
                    Err(ErrorKind::Changed) => self.refused += 1,
                    Err(other) => panic!("{other:?}"),
                }
            }
        }
        self.check();
    }

    fn check(&self) {
        let views = self.views();
        let mut shown = self.shown(&views);
        shown.truncate(self.expected.len());
        assert!(shown == self.expected, "the file shows\n{shown:?} and should show\n{:?}", self.expected);
        assert_eq!(self.h.attr(self.ino).size, self.expected.len() as u64);
        let kv = self.h.store.read().unwrap();
        let sizes: BTreeMap<SliceId, u32> =
            live_slices(&*kv, SliceId(0), None).unwrap().map(|row| row.map(|(id, record)| (id, record.size)).unwrap()).collect();
        let of_views = views.iter().filter(|view| view.slice.id != SliceId::HOLE).map(|view| (view.slice.id, view.slice.size));
        assert_eq!(of_views.collect::<BTreeMap<_, _>>(), sizes, "a live slice has one extent");
        let used_bytes = sizes.values().map(|size| u64::from(*size)).sum();
        assert_eq!(self.h.query(Query::StatFs), Ok(QueryReply::StatFs { used_bytes, used_inodes: 2, block_size: BLOCK }));
        let rows = views.iter().filter(|view| view.order != ExtentOrder::INLINE).count();
        assert_eq!(self.crowded().is_some(), rows >= CROWDED, "{rows} rows");
        self.check_sources(&views);
    }
}

fn steps(length: usize) -> impl Strategy<Value = Vec<Step>> {
    prop::collection::vec(step(), 1..length)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]
    #[test]
    fn merges_beside_writes_and_truncations_show_what_was_written(steps in steps(60), is_newest: bool) {
        let mut file = if is_newest { File::within(History::newest()) } else { File::new() };
        steps.iter().for_each(|step| file.play(step));
    }
}

#[test]
fn random_merges_take_effect_and_are_refused() {
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let (mut merged, mut refused) = (0, 0);
    for _ in 0..20 {
        let mut file = File::new();
        steps(100).new_tree(&mut runner).unwrap().current().iter().for_each(|step| file.play(step));
        (merged, refused) = (merged + file.merged, refused + file.refused);
    }
    assert!(merged > 50 && refused > 10, "{merged} merged, {refused} refused");
}

/// A file with a merge of all of its extents, which are `count` single bytes.
fn crowded(count: u32) -> (File, Merge) {
    let mut file = File::new();
    for n in 0..count {
        file.play(&Step::Write(2 * n, 1));
    }
    file.play(&Step::Read(0, 9999, 0));
    let merge = file.prepared.take().unwrap();
    (file, merge)
}

#[test]
fn law_13_a_merge_adds_one_slice_and_drops_those_that_it_replaces() {
    let (mut file, merge) = crowded(40);
    let applied = file.h.apply_op(ALICE, Op::Merge(merge.clone()));
    let index = file.h.header().index;
    let [added] = applied.changes.added.as_slice() else { panic!("{applied:?}") };
    assert_eq!((added.id, added.size, added.added), (merge.id, 40, index));
    assert_eq!(applied.changes.dropped.len(), 40);
    assert!(applied.changes.dropped.iter().all(|dropped| dropped.dropped == index && dropped.added < index));
    file.check();
    let record = farshore_meta::slice_record(&*file.h.store.read().unwrap(), merge.id).unwrap().unwrap();
    assert_eq!((record.added, record.size), (index, 40), "not the entry in the extent's key");
    file.play(&Step::Truncate(0));
    assert_eq!(file.views(), []);
}

#[test]
fn what_was_written_while_a_client_merged_stays_visible_also_where_it_hides_what_was_merged() {
    let (mut file, merge) = crowded(40);
    file.prepared = Some(merge);
    file.play(&Step::Write(10, 7));
    file.play(&Step::Merge);
    assert_eq!((file.merged, file.views().len()), (1, 2), "the merged extent lies below the new one");
}

#[test]
fn law_14_a_merge_that_began_before_a_truncation_or_another_merge_is_refused() {
    for change in [Step::Truncate(60), Step::Merge] {
        let (mut file, merge) = crowded(80);
        if let Step::Merge = change {
            file.play(&Step::Read(5, 20, 0));
        }
        file.play(&change);
        assert_eq!(file.h.op(Op::Merge(merge)), Err(ErrorKind::Changed), "{change:?}");
        file.check();
    }
}

#[test]
fn only_sound_merges_are_taken() {
    let (mut file, good) = crowded(40);
    let range = |position, length| ChunkRange { position, length };
    let (first, last) = (good.first, good.last);
    let beyond = ExtentOrder { index: LogIndex(u64::MAX), sub: 0 };
    for wrong in [
        Merge { ranges: vec![], ..good.clone() },
        Merge { ranges: vec![range(0, 40), range(40, 1)], ..good.clone() },
        Merge { ranges: vec![range(9, 40), range(0, 1)], ..good.clone() },
        Merge { ranges: vec![range(0, 0)], ..good.clone() },
        Merge { ranges: vec![range(CHUNK_SIZE as u32 - 1, 2)], ..good.clone() },
        Merge { ranges: (0..=MAX_RANGES as u32).map(|n| range(2 * n, 1)).collect(), ..good.clone() },
        Merge { checksums: vec![], ..good.clone() },
        Merge { first: last, last: first, ..good.clone() },
        Merge { last: beyond, ..good.clone() },
        Merge { id: SliceId(u64::MAX >> 1), ..good.clone() },
    ] {
        let outcome = file.h.op(Op::Merge(wrong.clone()));
        assert!(matches!(outcome, Err(ErrorKind::InvalidArgument | ErrorKind::SliceOfOlderEpoch)), "{outcome:?}: {wrong:?}");
    }
    file.h.op(Op::Merge(good.clone())).unwrap();
    assert_eq!(file.h.op(Op::Merge(Merge { ino: Ino::ROOT, ..good })), Err(ErrorKind::IsDirectory));
}

#[test]
fn law_27_a_merge_replaces_a_bounded_number_of_extents() {
    let mut file = File::new();
    for first in (0..1250).step_by(250) {
        let slices = (first..first + 250).map(|n| file.slice(2 * n, vec![1])).collect();
        file.h.op(commit(file.ino, slices)).unwrap();
    }
    let views = file.views();
    let merge = |file: &mut File, count: usize| {
        let NewSlice { id, checksums, .. } = file.slice(0, vec![0]);
        let (since, range) = (file.crowded().unwrap().since, ChunkRange { position: 0, length: 1 });
        // The first one is in the inode.
        let (first, last) = (views[1].order, views[count].order);
        file.h.op(Op::Merge(Merge { ino: file.ino, chunk: 0, since, first, last, id, ranges: vec![range], checksums }))
    };
    assert_eq!(merge(&mut file, MAX_MERGED + 1), Err(ErrorKind::InvalidArgument));
    merge(&mut file, MAX_MERGED).unwrap();
    assert_eq!(file.views().len(), 1250 - MAX_MERGED + 1);
}

#[test]
fn an_append_takes_in_only_the_newest_slices_and_only_if_nobody_else_wrote() {
    let mut file = File::new();
    for length in [4, 3, 2] {
        let end = file.expected.len() as u32;
        file.play(&Step::Write(end, length));
    }
    let ids: Vec<SliceId> = file.views().iter().map(|view| view.slice.id).collect();
    let append = |file: &mut File, position: u32, size: usize, replaced: &[SliceId]| {
        let slice = file.slice(position, vec![9; size]);
        file.h.op(Op::CommitAppend { ino: file.ino, slice, replaced: replaced.to_vec(), clear_set_id: false })
    };
    let changed = Err(ErrorKind::Changed);
    assert_eq!(append(&mut file, 4, 4, &ids[1..2]), changed, "not the newest");
    assert_eq!(append(&mut file, 4, 4, &ids[1..]), changed, "shorter than what it replaces");
    assert_eq!(append(&mut file, 5, 6, &ids[1..]), changed, "elsewhere");
    assert_eq!(append(&mut file, 0, 12, &[ids[2], ids[1], ids[0]]), changed, "in another order");
    assert_eq!(append(&mut file, 0, 12, &[]), Err(ErrorKind::InvalidArgument));
    assert_eq!(append(&mut file, 0, 12, &[ids[0]; MAX_REPLACED + 1]), Err(ErrorKind::InvalidArgument));
    append(&mut file, 4, 6, &ids[1..]).unwrap();
    assert_eq!((file.views().len(), file.h.attr(file.ino).size), (2, 10));
    let ids: Vec<SliceId> = file.views().iter().map(|view| view.slice.id).collect();
    append(&mut file, 0, 11, &ids).unwrap();
    assert_eq!((file.views().len(), file.views()[0].order), (1, ExtentOrder::INLINE), "it is the file's only extent again");
}
