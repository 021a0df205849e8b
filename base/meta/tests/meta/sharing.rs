//! Slices that several files share. `model.rs` and `rewind.rs` have them in random histories.

use crate::rewind::check_rewind;
use crate::support::*;
use farshore_meta::kv::{Memory, Store};
use farshore_meta::{WHOLE_SLICE, reached_bytes, slice_owners};
use farshore_types::*;

/// The most references to one slice before version 4.
pub const FORMER_REFERENCES_MAX: u32 = 4096;

/// A file with one slice of 100 bytes, and an empty file.
fn two_files() -> (History<Memory>, Ino, Ino, SliceId) {
    two_files_in(History::newest())
}

fn two_files_in(mut h: History<Memory>) -> (History<Memory>, Ino, Ino, SliceId) {
    let (source, copy) = (h.make(Ino::ROOT, "source", NewNode::File), h.make(Ino::ROOT, "copy", NewNode::File));
    let id = h.alloc(ALICE, 1);
    h.op(commit(source, vec![slice(id, 0, 0, 100)])).unwrap();
    (h, source, copy, id)
}

#[test]
fn law_13_a_shared_slice_is_added_once_and_dropped_with_its_last_extent() {
    let (mut h, source, copy, id) = two_files();
    let added = h.header().index;
    let mut play = |op| {
        let changes = h.apply_op(ALICE, op).changes;
        let owners = slice_owners(&*h.store.read().unwrap(), id).unwrap().into_iter().map(|(ino, _)| ino).collect::<Vec<_>>();
        (changes.added.len(), changes.dropped.iter().map(|it| (it.id, it.size, it.added)).collect::<Vec<_>>(), owners)
    };
    assert_eq!(play(share(source, copy, vec![shared(0, 10, id, 90), shared(50, 5, id, 0)])), (0, vec![], vec![source, copy]));
    assert_eq!(play(Op::Truncate { ino: source, size: 0 }), (0, vec![], vec![copy]));
    assert_eq!(play(Op::Truncate { ino: copy, size: 50 }), (0, vec![], vec![copy]));
    assert_eq!(play(share(copy, source, vec![shared(0, 100, id, 0)])), (0, vec![], vec![source, copy]));
    assert_eq!(play(Op::Truncate { ino: copy, size: 0 }), (0, vec![], vec![source]));
    assert_eq!(play(Op::Truncate { ino: source, size: 0 }), (0, vec![(id, 100, added)], vec![]));
    (1..h.log.len()).for_each(|at| drop(check_rewind(Memory::new(), &h.log, at)));
}

#[test]
fn only_a_part_of_a_slice_marks_a_file_and_only_until_it_is_emptied() {
    let (mut h, source, copy, id) = two_files();
    let is_whole = |h: &History<Memory>| !h.attr(copy).flags.has_any(InodeFlags::PARTIAL_SLICES);
    h.op(share(source, copy, vec![shared(0, 100, id, 0)])).unwrap();
    assert!(is_whole(&h));
    h.op(share(source, copy, vec![shared(200, 30, id, 20)])).unwrap();
    assert!(!is_whole(&h) && h.attr(source).flags.is_empty());
    let (view, original) = (h.slices(copy, 0).remove(1), h.slices(source, 0).remove(0));
    assert_eq!((view.offset, view.length(), view.slice, view.origin), (20, 30, original.slice, original.origin));
    h.op(Op::Truncate { ino: copy, size: 0 }).unwrap();
    assert!(is_whole(&h));
}

#[test]
fn a_share_with_one_wrong_range_changes_nothing() {
    let (mut h, source, copy, id) = two_files();
    let (good, before) = (shared(0, 100, id, 0), h.attr(copy));
    for (from, wrong, kind) in [
        (copy, good, ErrorKind::Changed),
        (Ino::ROOT, good, ErrorKind::IsDirectory),
        (Ino(999), good, ErrorKind::Stale),
        (source, shared(0, 1, SliceId(999), 0), ErrorKind::Changed),
        (source, shared(0, 0, id, 0), ErrorKind::InvalidArgument),
        (source, shared(0, 100, id, 1), ErrorKind::InvalidArgument),
        (source, shared(0, 2, id, u32::MAX), ErrorKind::InvalidArgument),
        (source, shared(CHUNK_SIZE as u32 - 1, 2, id, 0), ErrorKind::InvalidArgument),
        (source, SharedRange { chunk: u32::MAX, ..good }, ErrorKind::FileTooLarge),
    ] {
        assert_eq!(h.op(share(from, copy, vec![good, wrong])), Err(kind), "{wrong:?}");
    }
    for count in [0, 256] {
        assert_eq!(h.op(share(source, copy, vec![good; count])), Err(ErrorKind::InvalidArgument));
    }
    assert_eq!((h.attr(copy), slice_owners(&*h.store.read().unwrap(), id).unwrap()), (before, vec![(source, 0)]));
}

#[test]
fn law_31_a_directory_reaches_only_the_bytes_that_its_files_show() {
    let (mut h, source, _, id) = two_files();
    let team = h.make(Ino::ROOT, "team", NewNode::Directory);
    let copy = h.make(team, "copy", NewNode::File);
    let reached = |h: &History<Memory>, root, wanted| {
        let found = reached_bytes(&*h.store.read().unwrap(), id, root, &wanted).unwrap();
        Vec::from_iter(found.into_iter().map(|(_, bytes)| bytes))
    };
    assert_eq!((reached(&h, Ino::ROOT, WHOLE_SLICE), reached(&h, team, WHOLE_SLICE)), (vec![WHOLE_SLICE], vec![]));
    h.op(share(source, copy, vec![shared(0, 10, id, 20), shared(10, 60, id, 40)])).unwrap();
    assert_eq!(reached(&h, team, WHOLE_SLICE), [20..30, 40..100]);
    assert_eq!([reached(&h, team, 25..45), reached(&h, team, 50..200)].concat(), [25..30, 40..45, 50..200]);
    h.op(share(source, copy, vec![shared(100, 50, id, 0)])).unwrap();
    assert_eq!(reached(&h, team, WHOLE_SLICE), [WHOLE_SLICE]);

    h.op(Op::Truncate { ino: copy, size: 5 }).unwrap();
    assert!(reached(&h, team, WHOLE_SLICE).iter().eq([&(20..25)]));
    let newer = h.alloc(ALICE, 1);
    h.op(commit(source, vec![slice(newer, 0, 10, 30)])).unwrap();
    h.op(Op::Truncate { ino: source, size: 90 }).unwrap();
    assert_eq!(
        reached(&h, Ino::ROOT, WHOLE_SLICE),
        [0..10, 40..90, 20..25],
        "neither overwritten bytes nor those that were cut off"
    );
}

#[test]
fn law_27_the_references_to_one_slice_are_bounded_only_before_version_4() {
    let (mut h, source, copy, id) = two_files_in(History::of_version(3));
    let at = |position| shared(position, 1, id, 0);
    for first in (0..FORMER_REFERENCES_MAX).step_by(128) {
        h.op(share(source, copy, (first..first + 128).map(at).collect())).unwrap();
    }
    assert_eq!(h.op(share(source, copy, vec![at(FORMER_REFERENCES_MAX)])), Err(ErrorKind::TooManyLinks));
    h.raise();
    h.op(share(source, copy, vec![at(FORMER_REFERENCES_MAX)])).unwrap();
}
