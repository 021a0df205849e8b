//! Punches, seeks and the count of holes; files without a name; whiteouts.

use crate::jobs::{assert_no_content, file_of, full_chunks, to_the_end};
use crate::model::content;
use crate::rewind::check_rewind;
use crate::support::random::{RandomOp, position, random_op, to_op, vary};
use crate::support::*;
use farshore_meta::kv::{Memory, Space, Store};
use farshore_meta::{CROWDED, MAX_SCANNED, WORK_BUDGET, awaits_its_creator, encode_entry, orphans};
use farshore_types::*;
use proptest::prelude::*;

fn seek(h: &History<Memory>, ino: Ino, offset: u64, target: SeekTarget) -> SeekResult {
    let Ok(QueryReply::Seek(found)) = h.query(Query::Seek { ino, offset, target }) else { panic!() };
    found
}

fn made(outcome: Outcome) -> Attr {
    let Ok(Reply::Attr(attr)) = outcome else { panic!("{outcome:?}") };
    attr
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn seeks_and_the_count_of_holes_are_exact_after_every_change_of_content(ops in prop::collection::vec(random_op(), 1..60)) {
        let mut h = History::newest();
        let (ino, mut ids) = (h.make(Ino::ROOT, "f", NewNode::File), h.alloc(ALICE, 3000));
        for random in ops {
            let random = RandomOp { verb: 14 + random.verb % 3, ..random };
            let op = to_op(&random, &[ino], &mut ids);
            let op = vary(&h, &random, op, &mut ids);
            let outcome = h.op(op.clone());
            prop_assert!(matches!(outcome, Ok(_) | Err(ErrorKind::Changed)), "{op:?}: {outcome:?}");
            let (attr, offset) = (h.attr(ino), position(random.a));
            let bytes = content(&h, ino, attr.size);
            prop_assert_eq!(attr.allocated(), bytes.len() as u64, "{:?}", op);
            let data = bytes.range(offset..).next().map_or(SeekResult::Nothing, |(at, _)| SeekResult::Found(*at));
            let hole = SeekResult::Found((offset..u64::MAX).find(|at| !bytes.contains_key(at)).unwrap());
            prop_assert_eq!([SeekTarget::Data, SeekTarget::Hole].map(|target| seek(&h, ino, offset, target)), [data, hole]);
        }
    }
}

#[test]
fn law_27_a_huge_punch_shows_at_once_and_a_job_frees_its_blocks_and_keeps_later_writes() {
    let mut h = History::newest();
    let ino = full_chunks(&mut h, "f", 12);
    let punched = h.apply_op(ALICE, punch(ino, 100, 10 * CHUNK_SIZE));
    assert_eq!((h.attr(ino).size, h.attr(ino).holes), (12 * CHUNK_SIZE, 10 * CHUNK_SIZE));
    assert_eq!(seek(&h, ino, 0, SeekTarget::Hole), SeekResult::Found(100));
    assert_eq!(seek(&h, ino, 100, SeekTarget::Data), SeekResult::Found(10 * CHUNK_SIZE + 100));
    let id = h.alloc(ALICE, 1);
    h.op(commit(ino, vec![slice(id, 8, 7, 10)])).unwrap();
    let dropped = to_the_end(&mut h, &punched);
    assert!(dropped.iter().sum::<usize>() == 9 * 1024 && dropped.iter().all(|blocks| *blocks <= WORK_BUDGET), "{dropped:?}");
    assert_eq!(seek(&h, ino, 100, SeekTarget::Data), SeekResult::Found(8 * CHUNK_SIZE + 7));
    assert_eq!((h.attr(ino).holes, h.slices(ino, 11).len()), (10 * CHUNK_SIZE - 10, 1));
    assert_eq!(h.crowded().iter().map(|of| of.chunk).collect::<Vec<_>>(), [0], "a merge frees the rest of the first chunk");
    check_rewind(Memory::new(), &h.log, punched.index.0 as usize - 1);
}

#[test]
fn a_chunk_that_shows_nothing_is_freed_and_a_shared_slice_outlives_the_punch() {
    let endings: [fn(Ino) -> Op; 2] = [|ino| punch(ino, 50, 99), |ino| Op::Truncate { ino, size: 50 }];
    for last in endings {
        let mut h = History::newest();
        let (ino, copy) = (file_of(&mut h, "f", [(0, 0, 100)].into_iter()), h.make(Ino::ROOT, "copy", NewNode::File));
        let id = h.slices(ino, 0)[0].slice.id;
        h.op(share(ino, copy, vec![shared(0, 100, id, 0)])).unwrap();
        h.op(punch(ino, 0, 50)).unwrap();
        h.op(last(ino)).unwrap();
        assert_eq!((h.slices(ino, 0).len(), h.attr(ino).allocated(), content(&h, copy, 100).len()), (0, 0, 100));
        h.op(punch(copy, 0, u64::MAX)).unwrap();
        assert_no_content(&h);
    }
}

#[test]
fn law_32_a_merge_or_an_append_that_was_planned_before_a_punch_brings_nothing_back() {
    for (length, expected) in [(5, Ok(())), (1000, Err(ErrorKind::Changed))] {
        let mut h = History::newest();
        let ino = file_of(&mut h, "f", (0..CROWDED as u32 + 8).map(|n| (0, n, 1)));
        let (id, views) = (h.alloc(ALICE, 2), h.slices(ino, 0));
        let planned = Op::Merge(merge(&h.crowded()[0], &views, 0, id));
        let appended = append(ino, slice(SliceId(id.0 + 1), 0, 39, 3), views[39].slice.id);
        h.op(punch(ino, 0, length)).unwrap();
        assert_eq!((h.op(appended).map(drop), h.op(planned).map(drop)), (Err(ErrorKind::Changed), expected));
        assert!(content(&h, ino, 40).into_keys().eq(length..40));
    }
}

#[test]
fn law_27_a_seek_goes_on_where_its_bound_has_stopped_it_and_skips_empty_chunks() {
    let mut h = History::newest();
    let (count, far) = (MAX_SCANNED as u32, 1 << 30);
    let dense = (0..count).map(|n| (0, n << 14, 1 << 14));
    let ino = file_of(&mut h, "f", dense.chain([(1, 0, 5), (far, 0, 1)]));
    assert_eq!(seek(&h, ino, 0, SeekTarget::Hole), SeekResult::NotBefore(CHUNK_SIZE));
    assert_eq!(seek(&h, ino, CHUNK_SIZE, SeekTarget::Hole), SeekResult::Found(CHUNK_SIZE + 5));
    assert_eq!(seek(&h, ino, CHUNK_SIZE + 5, SeekTarget::Data), SeekResult::Found(u64::from(far) * CHUNK_SIZE));
    h.op(Op::Truncate { ino, size: 7 }).unwrap();
    assert_eq!(h.attr(ino).allocated(), 7);
}

#[test]
fn law_4_version_1_counts_no_holes_and_its_files_count_too_much_data_afterwards() {
    let mut h = History::in_memory();
    let ino = file_of(&mut h, "f", [(0, 1000, 10)].into_iter());
    let whiteout = rename(Ino::ROOT, "f", Ino::ROOT, "g", RenameMode::Whiteout { replace: true, uid: 0, gid: 0 });
    for op in [punch(ino, 0, 1), make_unnamed(Ino::ROOT), whiteout] {
        assert_eq!(h.op(op), Err(ErrorKind::Unsupported));
    }
    h.raise();
    assert_eq!(h.attr(ino).allocated(), 1010);
    h.op(punch(ino, 1005, 5)).unwrap();
    h.op(Op::Extend { ino, size: 5000 }).unwrap();
    assert_eq!(h.attr(ino).allocated(), 1005);
    assert_eq!(h.op(punch(ino, 0, 0)), Err(ErrorKind::InvalidArgument));
    let too_far = Op::Punch { ino, offset: MAX_FILE_SIZE, length: 1, extend: true, clear_set_id: false };
    assert_eq!(h.op(too_far), Err(ErrorKind::FileTooLarge));
    h.op(Op::SetFlags { ino, flags: InodeFlags::APPEND_ONLY }).unwrap();
    assert_eq!(h.op(punch(ino, 0, 1)), Err(ErrorKind::Protected));
}

#[test]
fn an_unnamed_file_is_an_orphan_until_its_first_name_and_is_kept_until_its_creator_has_the_reply() {
    let mut h = History::newest();
    let waits = |h: &History<Memory>, ino| awaits_its_creator(&*h.store.read().unwrap(), ino).unwrap();
    let (kept, root) = (made(h.op(make_unnamed(Ino::ROOT))), h.attr(Ino::ROOT));
    assert!(kept.nlink == 0 && waits(&h, kept.ino));
    h.acknowledged = h.used[&ALICE];
    let freed = made(h.op(make_unnamed(Ino::ROOT))).ino;
    assert!(!waits(&h, kept.ino) && waits(&h, freed) && h.attr(Ino::ROOT) == root);
    assert_eq!(made(h.op(link(kept.ino, Ino::ROOT, "f"))).nlink, 1);
    assert_eq!(orphans(&*h.store.read().unwrap(), None, 9).unwrap(), [freed]);
    h.control(Control::Expire { session: ALICE }).unwrap();
    assert!(!waits(&h, freed));
    h.control(Control::Purge { inos: vec![kept.ino, freed] }).unwrap();
    assert_eq!(h.query(Query::GetAttr { ino: freed }), Err(ErrorKind::Stale));
    assert_eq!(h.query(Query::PathOf { ino: kept.ino }), Ok(QueryReply::Path(Some("/f".to_owned()))));
}

#[test]
fn law_26_holes_unnamed_files_and_whiteouts_have_golden_bytes() {
    let mut h = History::newest();
    let ino = full_chunks(&mut h, "f", 3);
    h.op(punch(ino, 0, 2 * CHUNK_SIZE)).unwrap();
    h.op(make_unnamed(Ino::ROOT)).unwrap();
    h.op(rename(Ino::ROOT, "f", Ino::ROOT, "g", RenameMode::Whiteout { replace: true, uid: 1, gid: 2 })).unwrap();
    let Ok(QueryReply::Attr(whiteout)) = h.query(Query::Lookup { parent: Ino::ROOT, name: b"f".into() }) else { panic!() };
    assert_eq!((whiteout.kind, whiteout.rdev, whiteout.mode, whiteout.uid), (NodeKind::CharDevice, 0, 0, 1));
    let rows = h.rows(Space::Shared).into_iter().filter(|(key, _)| key[0] == b'i').skip(1).map(|(_, value)| value);
    let hex = |bytes: Vec<u8>| bytes.iter().fold(String::new(), |text, byte| text + &format!("{byte:02x}")) + "\n";
    let text: String = rows.chain(h.log[h.log.len() - 3..].iter().map(encode_entry)).map(hex).collect();
    assert!(text == include_str!("golden/space.txt"), "rows or entries changed:\n{text}");
}
