//! Law 27: purges and truncations of any size do a bounded amount of work in each entry, and nobody can see that they are not finished.

use crate::model::content;
use crate::rewind::check_rewind;
use crate::support::random::{position, write_slices};
use crate::support::*;
use farshore_meta::kv::{Memory, Space, Store};
use farshore_meta::{Applied, CROWDED, MAX_CUTS, WORK_BUDGET, can_merge, live_slices};
use farshore_types::*;
use proptest::prelude::*;

const CHUNK: u32 = CHUNK_SIZE as u32;
/// The blocks of a slice that fills a chunk.
const CHUNK_BLOCKS: usize = (CHUNK / BLOCK) as usize;

/// Makes a file of slices, each given by its chunk, position and size.
pub fn file_of(h: &mut History<Memory>, name: &str, shapes: impl Iterator<Item = (u32, u32, u32)>) -> Ino {
    let (ino, shapes) = (h.make(Ino::ROOT, name, NewNode::File), shapes.collect::<Vec<_>>());
    for some in shapes.chunks(255) {
        let ids = h.alloc(ALICE, some.len() as u32).0..;
        let slices = ids.zip(some).map(|(id, &(chunk, position, size))| slice(SliceId(id), chunk, position, size));
        h.op(commit(ino, slices.collect())).unwrap();
    }
    ino
}

pub fn full_chunks(h: &mut History<Memory>, name: &str, chunks: u32) -> Ino {
    file_of(h, name, (0..chunks).map(|chunk| (chunk, 0, CHUNK)))
}

fn blocks_dropped(applied: &Applied) -> usize {
    applied.changes.dropped.iter().map(|slice| slice.size.div_ceil(BLOCK) as usize).sum()
}

/// The blocks that an entry and the jobs after it drop, entry by entry.
pub fn to_the_end(h: &mut History<Memory>, first: &Applied) -> Vec<usize> {
    std::iter::once(blocks_dropped(first)).chain(std::iter::from_fn(|| h.run_jobs().as_ref().map(blocks_dropped))).collect()
}

fn purge(h: &mut History<Memory>, files: &[(&str, Ino)]) -> Applied {
    for (name, _) in files {
        h.op(unlink(Ino::ROOT, name)).unwrap();
    }
    h.apply(SharedBody::Control(Control::Purge { inos: files.iter().map(|(_, ino)| *ino).collect() }))
}

fn truncate(h: &mut History<Memory>, ino: Ino, size: u64) -> Applied {
    let applied = h.apply_op(ALICE, Op::Truncate { ino, size });
    applied.outcomes[0].as_ref().unwrap();
    applied
}

pub fn assert_no_content(h: &History<Memory>) {
    let left: String =
        h.rows(Space::Shared).iter().map(|(key, _)| char::from(key[0])).filter(|tag| "cjmsyz".contains(*tag)).collect();
    assert_eq!(left, "", "the kinds of rows that are left");
    assert!(matches!(h.query(Query::StatFs), Ok(QueryReply::StatFs { used_bytes: 0, .. })));
}

#[test]
fn law_27_a_file_of_262144_blocks_is_purged_a_few_blocks_at_a_time_from_version_2_on() {
    for (mut h, most) in [(History::newest(), CHUNK_BLOCKS), (History::in_memory(), 262_144)] {
        let ino = full_chunks(&mut h, "huge", 256);
        let purged = purge(&mut h, &[("huge", ino)]);
        assert_eq!(h.query(Query::GetAttr { ino }), Err(ErrorKind::Stale));
        let dropped = to_the_end(&mut h, &purged);
        assert_eq!((dropped.iter().sum(), dropped.iter().max()), (262_144, Some(&most)));
        assert_no_content(&h);
    }
}

#[test]
fn law_27_the_budget_holds_for_many_files_and_for_many_extents_in_one_chunk() {
    let mut h = History::newest();
    let names: Vec<String> = (0..12).map(|n| n.to_string()).collect();
    let mut files: Vec<_> =
        names.iter().map(|name| (name.as_str(), file_of(&mut h, name, [(0, 0, 300 * BLOCK)].into_iter()))).collect();
    files.push(("crumbs", file_of(&mut h, "crumbs", (0..3000).map(|n| (0, 2 * n, 1)))));
    let purged = purge(&mut h, &files);
    let dropped = to_the_end(&mut h, &purged);
    assert_eq!(dropped.iter().sum::<usize>(), 12 * 300 + 3000);
    assert!(dropped.iter().all(|blocks| *blocks < WORK_BUDGET + 300), "{dropped:?}");
    assert_no_content(&h);
}

#[test]
fn a_truncated_file_shows_none_of_its_old_bytes_while_the_job_runs_and_keeps_its_new_ones() {
    let mut h = History::newest();
    let ino = full_chunks(&mut h, "f", 6);
    let old = h.slices(ino, 5)[0].slice.id;
    truncate(&mut h, ino, 100);
    truncate(&mut h, ino, 6 * CHUNK_SIZE);
    let id = h.alloc(ALICE, 2);
    assert_eq!(h.op(append(ino, slice(SliceId(id.0 + 1), 5, 0, CHUNK), old)), Err(ErrorKind::Changed));
    h.op(commit(ino, vec![slice(id, 4, 7, 10)])).unwrap();
    let ids = |h: &History<Memory>| (1..6).flat_map(|chunk| h.slices(ino, chunk)).map(|view| view.slice.id).collect::<Vec<_>>();
    let mut entries = 0;
    while ids(&h) == [id] && h.run_jobs().is_some() {
        entries += 1;
    }
    assert_eq!((ids(&h), entries), (vec![id], 4));
    assert_eq!(
        h.slices(ino, 0)[1].ranges,
        [ChunkRange { position: 100, length: CHUNK - 100 }],
        "a hole hides the rest of chunk 0"
    );
    assert!(can_merge(&*h.store.read().unwrap(), ino).unwrap(), "the inode has no cut left");
}

#[test]
fn a_merge_that_was_planned_before_a_truncation_brings_nothing_back() {
    let mut h = History::newest();
    let ino = file_of(&mut h, "f", [(1, 0, CHUNK)].into_iter().chain((0..CROWDED as u32).map(|n| (2, n, 1))));
    let id = h.alloc(ALICE, 1);
    let planned = Op::Merge(merge(&h.crowded()[0], &h.slices(ino, 2), 0, id));
    truncate(&mut h, ino, 0);
    assert!(h.crowded().len() == 1 && !can_merge(&*h.store.read().unwrap(), ino).unwrap());
    assert_eq!(h.op(planned.clone()), Err(ErrorKind::Changed));
    while h.run_jobs().is_some() {}
    assert_eq!(h.op(planned), Err(ErrorKind::Changed));
    assert_no_content(&h);
}

#[test]
fn law_27_the_truncation_that_finds_too_many_cuts_does_all_its_work() {
    let mut h = History::newest();
    let chunks = 2 * MAX_CUTS as u32 + 6;
    let ino = full_chunks(&mut h, "f", chunks);
    for cut in 1..=MAX_CUTS as u64 + 1 {
        let dropped = blocks_dropped(&truncate(&mut h, ino, 2 * cut * CHUNK_SIZE));
        assert_eq!(dropped / CHUNK_BLOCKS, if cut <= MAX_CUTS as u64 { 1 } else { 4 }, "cut {cut}");
        truncate(&mut h, ino, u64::from(chunks) * CHUNK_SIZE);
    }
    while h.run_jobs().is_some() {}
    assert_eq!(live_slices(&*h.store.read().unwrap(), SliceId(0), None).unwrap().count(), 2);
}

#[test]
fn law_20_a_job_goes_on_from_wherever_a_rewind_puts_it() {
    let mut h = History::newest();
    let (first, second) = (full_chunks(&mut h, "first", 4), full_chunks(&mut h, "second", 1));
    let purged = purge(&mut h, &[("first", first), ("second", second)]);
    to_the_end(&mut h, &purged);
    for at in 1..h.log.len() {
        let mut rewound = check_rewind(Memory::new(), &h.log, at);
        if at >= purged.index.0 as usize {
            // A failover starts another epoch there.
            rewound.start(EU, 0);
            while rewound.run_jobs().is_some() {}
            assert_no_content(&rewound);
        }
    }
}

/// A volume whose one file is changed in entries that have little or no budget left.
struct Starved {
    h: History<Memory>,
    ino: Ino,
    ballast: Ino,
    ids: SliceId,
}

impl Starved {
    fn new(mut h: History<Memory>) -> Starved {
        let (ballast, ino) = (h.make(Ino::ROOT, "ballast", NewNode::File), h.make(Ino::ROOT, "f", NewNode::File));
        let ids = h.alloc(ALICE, 1000);
        Starved { h, ino, ballast, ids }
    }

    /// The ballast uses the budget up, except for `left`.
    fn ballast(&mut self, left: u64) -> Op {
        self.ids.0 += 1;
        commit(self.ballast, vec![slice(SliceId(self.ids.0 - 1), 0, 0, (WORK_BUDGET as u32 - left as u32) * BLOCK)])
    }

    fn play(&mut self, (verb, a, b): (u8, u64, u64)) {
        let empty_ballast = Op::Truncate { ino: self.ballast, size: 0 };
        let ops = match verb % 8 {
            0..4 => {
                let slices = write_slices(self.ids, position(a), 1 + b % 9);
                self.ids.0 += 2;
                vec![commit(self.ino, slices)]
            }
            4 | 5 => vec![self.ballast(b % 6), empty_ballast, Op::Truncate { ino: self.ino, size: position(a) * (b % 7).min(1) }],
            6 => vec![Op::Extend { ino: self.ino, size: 2 * CHUNK_SIZE }],
            // The second ballast is left to a job that comes first, so the file's job gets only a few steps.
            _ => vec![self.ballast(0), empty_ballast.clone(), self.ballast(2 + b % 6), empty_ballast],
        };
        let requests = ops.into_iter().map(|op| self.h.request(ALICE, op)).collect();
        assert!(self.h.apply(SharedBody::Batch(requests)).outcomes.iter().all(Result::is_ok));
        if verb % 8 == 7 {
            self.h.run_jobs();
        }
    }

    /// Bytes beyond the file's end count too, because it may grow.
    fn content(&self) -> crate::model::Bytes {
        content(&self.h, self.ino, u64::MAX)
    }

    fn live(&self) -> Vec<SliceId> {
        live_slices(&*self.h.store.read().unwrap(), SliceId(0), None).unwrap().map(|row| row.unwrap().0).collect()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]
    #[test]
    fn a_file_is_the_same_whether_jobs_or_truncations_remove_its_extents(steps in prop::collection::vec(any::<(u8, u64, u64)>(), 1..50)) {
        let (mut at_once, mut by_jobs) = (Starved::new(History::in_memory()), Starved::new(History::newest()));
        for step in steps {
            at_once.play(step);
            by_jobs.play(step);
            prop_assert_eq!(at_once.content(), by_jobs.content());
        }
        while by_jobs.h.run_jobs().is_some() {}
        prop_assert_eq!((at_once.content(), at_once.live()), (by_jobs.content(), by_jobs.live()));
        check_rewind(Memory::new(), &by_jobs.h.log, by_jobs.h.log.len() * 2 / 3);
    }
}
