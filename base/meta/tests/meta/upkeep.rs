//! What version 2 adds to merges and appends: sources (law 32), salvages, and merges that free space.

use crate::rewind::check_rewind;
use crate::support::*;
use farshore_meta::kv::{Memory, Space, Store};
use farshore_meta::{WORK_BUDGET, first_with_sources, query_within};
use farshore_types::*;

/// A file whose slice of 15 bytes has replaced one of 10, with these two slices and the next free id.
fn appended(h: &mut History<Memory>) -> (Ino, [SliceId; 3]) {
    let ino = h.make(Ino::ROOT, "log", NewNode::File);
    let first = h.alloc(ALICE, 9).0;
    let ids = [0, 1, 2].map(|n| SliceId(first + n));
    h.op(commit(ino, vec![slice(ids[0], 0, 0, 10)])).unwrap();
    h.op(append(ino, slice(ids[1], 0, 0, 15), ids[0])).unwrap();
    (ino, ids)
}

fn salvage(ino: Ino, of: SliceId, id: SliceId, length: u32) -> Op {
    Op::Salvage(Salvage { ino, chunk: 0, of, id, ranges: vec![ChunkRange { position: 0, length }], checksums: vec![7] })
}

#[test]
fn law_32_an_append_names_its_sources_until_they_are_forgotten() {
    let mut h = History::newest();
    let (ino, [old, new, _]) = appended(&mut h);
    let (added, asked) = (h.header().index, Query::Sources { ino, slice: new, added: None });
    let Ok(QueryReply::Sources(Some(sources))) = h.query(asked.clone()) else { panic!("no sources") };
    assert_eq!(sources.slices[0].slice.id, old);
    assert_eq!(sources.split(0..15), [(0..10, Provenance::Copied(&sources.slices[0], 0)), (10..15, Provenance::Original)]);
    let home = h.make(Ino::ROOT, "home", NewNode::Directory);
    let of_another = Query::Sources { ino: h.make(home, "mine", NewNode::File), slice: new, added: Some(added) };
    assert_eq!(query_within(&*h.store.read().unwrap(), &of_another, home).unwrap(), Ok(QueryReply::Sources(None)));
    h.control(Control::ForgetSources { through: LogIndex(added.0 - 1) }).unwrap();
    assert_eq!(first_with_sources(&*h.store.read().unwrap(), LogIndex(0)).unwrap(), Some(added));
    h.control(Control::ForgetSources { through: added }).unwrap();
    assert_eq!(h.query(asked), Ok(QueryReply::Sources(None)));
}

#[test]
fn law_4_a_volume_of_version_1_stores_no_sources() {
    let mut h = History::in_memory();
    appended(&mut h);
    assert_eq!(first_with_sources(&*h.store.read().unwrap(), LogIndex(0)).unwrap(), None);
}

#[test]
fn law_32_a_salvage_drops_its_slice_only_when_nothing_of_it_shows_and_never_covers_a_write() {
    let shown = |h: &History<Memory>, ino| h.slices(ino, 0).iter().map(|view| view.slice.id).collect::<Vec<_>>();
    for (length, stays) in [(10, true), (15, false)] {
        let mut h = History::newest();
        let (ino, [_, lost, id]) = appended(&mut h);
        h.op(salvage(ino, lost, id, length)).unwrap();
        assert_eq!(shown(&h, ino), if stays { vec![lost, id] } else { vec![id] });
    }
    let mut h = History::newest();
    let (ino, [_, lost, id]) = appended(&mut h);
    h.op(commit(ino, vec![slice(SliceId(id.0 + 1), 0, 9, 1)])).unwrap();
    assert_eq!(h.op(salvage(ino, lost, id, 10)), Err(ErrorKind::Changed));
}

#[test]
fn a_chunk_is_marked_while_it_hides_more_than_a_quarter_and_a_block() {
    let size = 20 * BLOCK;
    let marked = |mut h: History<Memory>, change: &dyn Fn(Ino, SliceId) -> Op| {
        let (ino, id) = (h.make(Ino::ROOT, "f", NewNode::File), h.alloc(ALICE, 2));
        h.op(commit(ino, vec![slice(id, 0, 0, size)])).unwrap();
        h.op(change(ino, SliceId(id.0 + 1))).unwrap();
        let marks = h.crowded().len();
        h.op(Op::Truncate { ino, size: 0 }).unwrap();
        assert_eq!(h.crowded(), []);
        marks
    };
    let overwritten = |length| marked(History::newest(), &|ino, id| commit(ino, vec![slice(id, 0, 1, length)]));
    assert_eq!([6 * BLOCK, 6 * BLOCK + 1].map(overwritten), [0, 1]);
    let cut = |ino, _| Op::Truncate { ino, size: 1000 };
    assert_eq!([History::in_memory(), History::newest()].map(|h| marked(h, &cut)), [0, 1]);
}

#[test]
fn law_27_chunks_that_were_wasteful_in_version_1_are_marked_by_a_job_after_the_raise() {
    const CHUNKS: u32 = 500;
    let mut h = History::in_memory();
    let ino = h.make(Ino::ROOT, "f", NewNode::File);
    // The second slice hides most of each even chunk, and one byte of each odd one.
    for first in (0..CHUNKS).step_by(100) {
        let id = h.alloc(ALICE, 200).0;
        let below = (0..100).map(|n| slice(SliceId(id + u64::from(n)), first + n, 0, 4 * BLOCK));
        h.op(commit(ino, below.collect())).unwrap();
        let above = (0..100).map(|n| slice(SliceId(id + u64::from(100 + n)), first + n, 1, [3 * BLOCK, 1][n as usize % 2]));
        h.op(commit(ino, above.collect())).unwrap();
    }
    let (before, rows) = (h.log.len(), h.rows(Space::Shared).len());
    h.raise();
    assert_eq!((h.crowded().len(), h.rows(Space::Shared).len()), (0, rows + 1), "the raise only records the job");
    let job = h.rows(Space::Shared).into_iter().find(|(key, _)| key[0] == b'j');
    assert_eq!(job, Some((b"j\x01".to_vec(), vec![0x10, 2, 0])), "golden bytes: the job goes on at chunk 0 of inode 2");

    h.run_jobs().unwrap();
    assert!((1..=WORK_BUDGET / 5).contains(&h.crowded().len()), "an entry examines no more rows than its budget allows");
    h.run_jobs().unwrap();
    assert!(h.run_jobs().is_none());
    let marked: Vec<_> = h.crowded().iter().map(|of| (of.ino, of.chunk, of.bucket)).collect();
    assert_eq!(marked, (0..CHUNKS).step_by(2).map(|chunk| (ino, chunk, None)).collect::<Vec<_>>());
    for at in before..h.log.len() {
        check_rewind(Memory::new(), &h.log, at);
    }
}
