//! The records of a history's tail name what it did, and nothing else (law 22).

use crate::support::*;
use farshore_meta::ReverseReplay;
use farshore_meta::kv::{Memory, Store};
use farshore_types::loss::{ByteRange, LossRecord, LostChunk, LostOperation, Verb};
use farshore_types::*;

/// The operations of the entries above `after`, oldest first, and the chunks of their files.
pub fn tail(h: &History<Memory>, after: LogIndex) -> (Vec<LostOperation>, Vec<LostChunk>) {
    let mut retrace = ReverseReplay::new(&h.header());
    let kv = h.store.read().unwrap();
    let (mut operations, mut chunks) = (vec![], vec![]);
    for record in h.log[after.0 as usize..].iter().rev().flat_map(|entry| retrace.pass(&*kv, entry).unwrap().unwrap()) {
        match record {
            LossRecord::Operation(operation) => operations.push(operation),
            LossRecord::Chunk(chunk) => chunks.push(chunk),
            other => panic!("{other:?}"),
        }
    }
    operations.sort_by_key(|operation| (operation.index, operation.sequence));
    (operations, chunks)
}

pub fn text(path: &Option<Vec<u8>>) -> &str {
    std::str::from_utf8(path.as_deref().unwrap_or_default()).unwrap()
}

#[test]
fn law_22_an_operation_has_the_path_of_its_time_after_renames_and_removals() {
    let mut h = History::in_memory();
    let dir = h.make(Ino::ROOT, "d", NewNode::Directory);
    let file = h.make(dir, "f", NewNode::File);
    let after = h.header().index;
    let done = [
        (Op::Truncate { ino: file, size: 5 }, (Verb::Truncate, "/d/f", "")),
        (rename(Ino::ROOT, "d", Ino::ROOT, "e", RenameMode::Replace), (Verb::Rename, "/d", "/e")),
        (rename(dir, "f", dir, "g", RenameMode::Replace), (Verb::Rename, "/e/f", "/e/g")),
        (Op::Truncate { ino: file, size: 6 }, (Verb::Truncate, "/e/g", "")),
        (make(Ino::ROOT, "l", NewNode::Symlink(b"e/g".to_vec())), (Verb::Symlink, "/l", "e/g")),
        (unlink(dir, "g"), (Verb::Unlink, "/e/g", "")),
        (rmdir(Ino::ROOT, "e"), (Verb::Rmdir, "/e", "")),
    ];
    for (op, _) in &done {
        h.op(op.clone()).unwrap();
    }
    h.control(Control::Purge { inos: vec![file] }).unwrap();
    let (operations, chunks) = tail(&h, after);
    let said: Vec<_> = operations.iter().map(|op| (op.verb, text(&op.path), text(&op.to))).collect();
    assert_eq!(said, done.map(|(_, expected)| expected));
    assert!(chunks.is_empty(), "a removed file has nothing to export");
}

#[test]
fn law_22_a_change_of_attributes_and_a_link_are_operations_without_content() {
    let mut h = History::in_memory();
    let dir = h.make(Ino::ROOT, "d", NewNode::Directory);
    let file = h.make(Ino::ROOT, "f", NewNode::File);
    let after = h.header().index;
    h.op(Op::SetAttr { ino: dir, mode: Some(0o700), uid: None, gid: None, atime: None, mtime: None }).unwrap();
    h.op(link(file, dir, "g")).unwrap();
    let (operations, chunks) = tail(&h, after);
    let said: Vec<_> = operations.iter().map(|op| (op.verb, op.ino, text(&op.path))).collect();
    assert_eq!(said, [(Verb::SetAttr, Some(dir), "/d"), (Verb::Link, Some(file), "/d/g")]);
    assert!(chunks.is_empty());
}

#[test]
fn law_22_attributes_flags_and_whiteouts_have_verbs_of_their_own() {
    let mut h = History::in_memory();
    h.control(Control::Version(MACHINE_VERSION)).unwrap();
    let file = h.make(Ino::ROOT, "f", NewNode::File);
    let after = h.header().index;
    h.op(set_xattr(file, b"user.a", b"")).unwrap();
    h.op(rename(Ino::ROOT, "f", Ino::ROOT, "g", RenameMode::Whiteout { replace: true, uid: 0, gid: 0 })).unwrap();
    h.op(Op::SetFlags { ino: file, flags: InodeFlags::IMMUTABLE }).unwrap();
    let (mut retrace, kv) = (ReverseReplay::new(&h.header()), h.store.read().unwrap());
    let entries = h.log[after.0 as usize..].iter().rev();
    let records: Vec<_> = entries.flat_map(|entry| retrace.pass(&*kv, entry).unwrap().unwrap()).collect();
    let line = |record: &LossRecord| match record {
        LossRecord::Operation(op) => format!("{:?} {} {}", op.verb, text(&op.path), text(&op.to)),
        _ => "other".to_owned(),
    };
    let lines = Vec::from_iter(records.iter().rev().map(line));
    assert_eq!(lines, ["SetXattr /f user.a", "Whiteout /f /g", "SetFlags /g =i", "other"]);
}

#[test]
fn law_22_failed_and_resent_requests_are_no_operations_and_unconfirmed_ones_are_in_doubt() {
    for (end, in_order) in [(Control::Expire { session: ALICE }, false), (Control::CloseSession { session: ALICE }, true)] {
        let mut h = History::in_memory();
        let after = h.header().index;
        let resent = h.request(ALICE, make(Ino::ROOT, "a", NewNode::File));
        let first = h.apply(SharedBody::Batch(vec![resent.clone()])).index;
        h.acknowledged = 1;
        let failing = h.request(ALICE, unlink(Ino::ROOT, "none"));
        let last = h.request(ALICE, make(Ino::ROOT, "b", NewNode::File));
        let second = h.apply(SharedBody::Batch(vec![resent, failing, last.clone(), last])).index;
        h.control(end).unwrap();
        let operations = tail(&h, after).0;
        let said: Vec<_> = operations.iter().map(|op| (op.index, op.sequence.0, text(&op.path), op.acknowledged)).collect();
        assert_eq!(said, [(first, 1, "/a", true), (second, 3, "/b", in_order)]);
        assert!(operations.iter().all(|op| op.host == "host"), "the session's row is gone: {operations:?}");
    }
}

#[test]
fn law_22_a_write_has_only_its_new_bytes_and_its_file_is_recorded_once() {
    let mut h = History::in_memory();
    let file = h.make(Ino::ROOT, "f", NewNode::File);
    let id = h.alloc(ALICE, 3);
    let kept = commit(file, vec![slice(id, 0, 0, 10)]);
    h.op(kept.clone()).unwrap();
    let after = h.header().index;
    // A slice that the file has already changes nothing, also under a new sequence.
    h.op(kept).unwrap();
    h.op(append(file, slice(SliceId(id.0 + 1), 0, 0, 25), id)).unwrap();
    h.op(commit(file, vec![slice(SliceId(id.0 + 2), 2, 5, 7)])).unwrap();
    h.op(rename(Ino::ROOT, "f", Ino::ROOT, "g", RenameMode::Replace)).unwrap();
    let (operations, chunks) = tail(&h, after);
    let range = |offset, length| vec![ByteRange { offset, length }];
    let ranges: Vec<_> = operations.into_iter().map(|op| op.ranges).collect();
    assert_eq!(ranges, [range(10, 15), range(2 * CHUNK_SIZE + 5, 7), vec![]]);
    let end = (h.header().lineage.rank(), h.header().index);
    let last = |chunk| LostChunk { end, attr: h.attr(file), path: Some(b"/g".to_vec()), chunk, extents: h.slices(file, chunk) };
    assert_eq!(chunks, [last(0), last(2)]);
}

#[test]
fn law_22_a_lost_write_to_a_file_in_the_trash_can_be_exported() {
    let mut h = History::newest();
    h.control(Control::TrashDays(1)).unwrap();
    let (file, id) = (h.make(Ino::ROOT, "f", NewNode::File), h.alloc(ALICE, 1));
    let after = h.header().index;
    h.op(commit(file, vec![slice(id, 0, 0, 100)])).unwrap();
    h.op(unlink(Ino::ROOT, "f")).unwrap();
    let (operations, chunks) = tail(&h, after);
    assert_eq!(operations.iter().map(|op| text(&op.path)).collect::<Vec<_>>(), ["/f", "/f"]);
    let [chunk] = chunks.as_slice() else { panic!("{chunks:?}") };
    assert!(text(&chunk.path).starts_with("/.trash/") && chunk.extents[0].slice.size == 100, "{chunk:?}");
}
