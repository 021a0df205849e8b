//! Law 26: the encodings of every kind of row, of before-images and of canonical entries change only with a version. To accept an
//! intended change, take the new text from the message of the failed test.

mod teams;

use crate::support::*;
use farshore_meta::encode_entry;
use farshore_meta::kv::{KvRead, Memory, Space, Store};
use farshore_mutate::hex;
use farshore_types::*;

pub fn text(rows: &[(Vec<u8>, Vec<u8>)]) -> String {
    rows.iter().map(|(key, value)| format!("{} {} {}\n", char::from(*key.first().unwrap()), hex(&key[1..]), hex(value))).collect()
}

/// A history whose state has a row of every kind.
fn every_row() -> History<Memory> {
    let mut h = History::in_memory();
    let dir = h.make(Ino::ROOT, "dir", NewNode::Directory);
    let file = h.make(dir, "file", NewNode::File);
    h.make(dir, "gone", NewNode::Symlink(b"target".to_vec()));
    h.make(dir, "null", NewNode::CharDevice(259));
    let id = h.alloc(ALICE, 5);
    h.op(commit(file, vec![slice(id, 0, 3, BLOCK + 1)])).unwrap();
    h.op(link(file, Ino::ROOT, "second")).unwrap();
    h.op(Op::Truncate { ino: file, size: 100 }).unwrap();
    h.op(unlink(dir, "gone")).unwrap();
    h.op(unlink(dir, "none")).unwrap_err();
    let at = TimeChange::At(Timestamp { secs: -1, nanos: 1 });
    h.op(Op::SetAttr { ino: dir, mode: None, uid: None, gid: None, atime: Some(at), mtime: None }).unwrap();
    h.make(dir, "empty", NewNode::File);
    let whole = h.make(dir, "whole", NewNode::File);
    h.op(commit(whole, vec![slice(SliceId(id.0 + 1), 0, 0, 100)])).unwrap();
    let unusual = h.make(dir, "unusual", NewNode::File);
    h.op(commit(unusual, vec![slice(SliceId(id.0 + 2), 0, 0, 7)])).unwrap();
    h.op(Op::Truncate { ino: unusual, size: 100 }).unwrap();
    h.op(Op::SetAttr { ino: unusual, mode: Some(0o4711), uid: Some(77), gid: Some(77), atime: None, mtime: Some(at) }).unwrap();
    h.control(Control::RosterAdd { cluster: EU }).unwrap();
    h.op(make_as(dir, "held", NewNode::Directory, None, true)).unwrap();
    h.op(make_as(dir, "recalled", NewNode::Directory, None, true)).unwrap();
    h.op(Op::AllocInos { count: 300 }).unwrap();
    h.open(BOB);
    h.apply_op(BOB, recall(dir, "recalled")).outcomes.remove(0).unwrap();
    h.op(Op::ReportStaged { staging: Uuid([9; 16]), data: Some(staged_data()) }).unwrap();
    let crowded = h.make(dir, "crowded", NewNode::File);
    let id = h.alloc(ALICE, 50);
    h.op(commit(crowded, (0..40).map(|n| slice(SliceId(id.0 + n), 0, 2 * n as u32, 1)).collect())).unwrap();
    let merge = merge(&h.crowded()[0], &h.slices(crowded, 0)[1..7], 0, SliceId(id.0 + 40));
    h.op(Op::Merge(merge)).unwrap();
    h
}

#[test]
fn law_26_rows_have_golden_bytes() {
    let shared = every_row().rows(Space::Shared);
    let tags: String = shared.iter().map(|(key, _)| char::from(key[0])).collect();
    for tag in "hLduvrielocmsSWINRD".chars() {
        assert!(tags.contains(tag), "no row of kind {tag}");
    }
    let text = text(&shared);
    assert!(text == include_str!("golden/rows.txt"), "rows changed:\n{text}");
}

/// A history that has every kind of entry, row and field that version 2 has added, except the stored lengths, which `row.rs` tests.
fn every_row_of_version_2() -> History<Memory> {
    let mut h = History::newest();
    let [source, copy, cut] = ["source", "copy", "cut"].map(|name| h.make(Ino::ROOT, name, NewNode::File));
    let id = h.alloc(ALICE, 5);
    let ids = [0, 1, 2, 3, 4].map(|n| SliceId(id.0 + n));
    h.op(commit(source, vec![slice(ids[0], 0, 0, 100), slice(ids[1], 0, 200, 100)])).unwrap();
    h.op(share(source, copy, vec![shared(3, 10, ids[0], 20), shared(50, 100, ids[1], 0)])).unwrap();
    h.op(Op::Truncate { ino: source, size: 100 }).unwrap();
    let full = |chunk| slice(ids[chunk as usize + 2], chunk, 0, CHUNK_SIZE as u32);
    h.op(commit(cut, vec![full(0), full(1), slice(ids[4], 2, 0, 9)])).unwrap();
    h.op(Op::Truncate { ino: cut, size: 0 }).unwrap();
    h.run_jobs().unwrap();
    h.control(Control::Set(Setting::RequiredFeatures(Features::SHARED_SLICES))).unwrap();
    let fields = vec![SessionField::Capabilities(Capabilities { version: 2, features: Features::SHARED_SLICES })];
    h.control(Control::OpenSessionWith { session: BOB, info: info(), token: None, fields }).unwrap();
    h
}

#[test]
fn law_26_the_rows_and_entries_of_version_2_have_golden_bytes() {
    let h = every_row_of_version_2();
    let mut rows = h.rows(Space::Shared);
    rows.retain(|(key, value)| b"gjyz".contains(&key[0]) || value[0] >> 4 == 2);
    let tags: String = rows.iter().map(|(key, _)| char::from(key[0])).collect();
    assert_eq!(tags, "Sccgiiijsyyz");
    let is_new = |entry: &&SharedEntry| match &entry.body {
        SharedBody::Control(control) => control.since() == 2,
        SharedBody::Batch(requests) => requests[0].op.since() == 2,
    };
    let text = h.log.iter().filter(is_new).fold(text(&rows), |text, entry| text + &hex(&encode_entry(entry)) + "\n");
    assert!(text == include_str!("golden/version-2.txt"), "rows or entries changed:\n{text}");
}

/// A history with an append, a salvage, and the entry that forgets the sources of the append.
fn with_sources() -> History<Memory> {
    let mut h = History::newest();
    let (ino, id) = (h.make(Ino::ROOT, "log", NewNode::File), h.alloc(ALICE, 3));
    let [old, of, id] = [0, 1, 2].map(|n| SliceId(id.0 + n));
    h.op(commit(ino, vec![slice(old, 0, 0, 10)])).unwrap();
    h.op(append(ino, slice(of, 0, 0, 15), old)).unwrap();
    let (through, ranges) = (h.header().index, vec![ChunkRange { position: 2, length: 8 }]);
    h.op(Op::Salvage(Salvage { ino, chunk: 0, of, id, ranges, checksums: vec![7] })).unwrap();
    h.control(Control::ForgetSources { through }).unwrap();
    h
}

#[test]
fn law_26_sources_have_golden_bytes() {
    let h = with_sources();
    let mut rows = h.rows(Space::Shared);
    rows.retain(|(key, _)| key[0] == b'p');
    let text = h.log[h.log.len() - 2..].iter().fold(text(&rows), |text, entry| text + &hex(&encode_entry(entry)) + "\n");
    assert!(text == include_str!("golden/sources.txt"), "rows or entries changed:\n{text}");
}

#[test]
fn law_26_the_rows_of_a_failover_have_golden_bytes() {
    let of_failover = |h: &History<Memory>| {
        let mut rows = h.rows(Space::Shared);
        rows.retain(|(key, _)| matches!(key[0], b'E' | b'K' | b'x'));
        text(&rows)
    };
    let mut h = History::in_memory();
    h.start(EU, 0);
    h.make(Ino::ROOT, "file", NewNode::File);
    h.control(Control::CloseSession { session: ALICE }).unwrap();
    assert_eq!(of_failover(&h), format!("K {} 1001\n", hex(&ALICE.0)));
    h.control(Control::DismissLosses).unwrap();
    assert_eq!(of_failover(&h), "x  1001020107\n");
    let mut h = History::in_memory();
    h.make(Ino::ROOT, "file", NewNode::File);
    h.control(Control::Expire { session: ALICE }).unwrap();
    assert_eq!(of_failover(&h), format!("E 0000000000000005 10{}01\n", hex(&ALICE.0)));
}

#[test]
fn law_26_before_images_have_golden_bytes() {
    let mut h = every_row();
    h.control(Control::RosterNeedsSnapshot { cluster: EU, needs: true }).unwrap();
    let kv = h.store.read().unwrap();
    let index = h.header().index.0.to_be_bytes();
    let row = hex(kv.get(Space::Undo, &index).unwrap().unwrap());
    assert_eq!(row, include_str!("golden/undo.txt").trim(), "before-images changed");
}

#[test]
fn law_1_entries_have_golden_bytes() {
    let epoch = EpochId { number: 2, cluster: EU };
    let time = LogTime(1_790_000_000_000_000);
    let request = |sequence, op: Op| SessionRequest {
        session: ALICE,
        sequence: Sequence(sequence),
        acknowledged: Sequence(3),
        at: None,
        op: op.into(),
    };
    let batch = SharedBody::Batch(vec![
        request(4, make(Ino::ROOT, "file", NewNode::File)),
        request(5, commit(Ino(2), vec![slice(SliceId(300), 1, 5, BLOCK + 1)])),
    ]);
    let parent = EpochId { number: 1, cluster: US };
    let start = Epoch { id: epoch, parent, start: LogIndex(77), chain: Chain([5; 32]), planned: true, failovers: 3 };
    let range = |position, length| ChunkRange { position, length };
    let order = |index, sub| ExtentOrder { index: LogIndex(index), sub };
    let merged = Merge {
        ino: Ino(2),
        chunk: 1,
        since: LogIndex(301),
        first: order(299, 0),
        last: order(300, 7),
        id: SliceId(302),
        ranges: vec![range(5, 9), range(300, 1)],
        checksums: vec![7],
    };
    let bodies = [
        batch,
        SharedBody::Control(Control::Start { epoch: start, slot: Slot(17) }),
        SharedBody::Batch(vec![
            request(4, make_as(Ino(2), "file", NewNode::File, Some(Ino(300)), false)),
            request(5, Op::AllocInos { count: 256 }),
            request(6, Op::ReleaseLeases { dirs: vec![Ino(2), Ino(300)] }),
            request(7, recall(Ino(2), "file")),
        ]),
        SharedBody::Control(Control::OpenSession { session: BOB, info: info() }),
        SharedBody::Control(Control::Freeze(Freeze { to: ClusterId(2), allow_behind: true })),
        SharedBody::Batch(vec![
            request(4, commit_staged(Ino(2), LogIndex(300), vec![slice(SliceId(300), 1, 5, BLOCK + 1)])),
            request(5, Op::ReportStaged { staging: Uuid([9; 16]), data: Some(staged_data()) }),
            request(6, Op::ReportStaged { staging: Uuid([9; 16]), data: None }),
        ]),
        SharedBody::Batch(vec![
            request(4, append(Ino(2), slice(SliceId(301), 1, 5, 77), SliceId(300))),
            request(5, Op::Merge(merged)),
        ]),
        SharedBody::Control(Control::Ledger { region: RegionId(2), op: vec![1, 9] }),
        SharedBody::Control(Control::DismissLosses),
    ];
    let text: String = bodies.into_iter().map(|body| hex(&encode_entry(&SharedEntry { epoch, time, body })) + "\n").collect();
    assert!(text == include_str!("golden/entries.txt"), "entries changed:\n{text}");
}

/// Each entry of the history is mutated, and applied in its place if it is admissible there.
#[test]
fn no_mutation_of_an_entry_stops_apply() {
    let golden: Vec<_> = include_str!("golden/entries.txt").lines().map(farshore_mutate::unhex).collect();
    for bytes in &golden {
        farshore_mutate::some(farshore_mutate::count().div_ceil(golden.len()), bytes, |bytes| {
            farshore_meta::decode_entry(bytes).is_ok()
        });
    }
    mutate_entries(&every_row().log, farshore_mutate::count());
    // Some entries of this history have a thousand blocks, and take that much longer.
    mutate_entries(&every_row_of_version_2().log, farshore_mutate::count() / 10);
}

pub fn mutate_entries(log: &[SharedEntry], count: usize) {
    let mut h = History::empty(Memory::new());
    for entry in log {
        let before = h.header();
        farshore_mutate::some(count.div_ceil(log.len()), &encode_entry(entry), |bytes| {
            let entry =
                farshore_meta::decode_entry(bytes).and_then(|entry| farshore_meta::admissible(&before, &entry).map(|()| entry));
            let stamp =
                |entry| farshore_meta::Stamped { index: before.index.next(), chain: before.chain, entry, known: MACHINE_VERSION };
            entry
                .as_ref()
                .map(|entry| farshore_meta::apply_shared(&mut *h.store.write().unwrap(), &stamp(entry)).unwrap())
                .is_ok()
        });
        h.apply_entry(entry.clone());
    }
}

/// Calls the readers of the row with this key.
fn is_readable(kv: &dyn KvRead, key: &[u8]) -> bool {
    let ask = |query| farshore_meta::query(kv, &query).is_ok();
    // The number of its bytes comes first.
    let ino = || Ino(key[2..][..key[1].into()].iter().fold(0, |ino, byte| ino << 8 | u64::from(*byte)));
    match key[0] {
        b'i' => {
            // An inode's row may hold an extent. A directory has none, and refuses.
            ask(Query::Slices { ino: ino(), chunk: 0 });
            ask(Query::GetAttr { ino: ino() })
        }
        b'c' => ask(Query::Slices { ino: ino(), chunk: 0 }),
        b'e' => ask(Query::ReadDir { ino: ino(), after: None, limit: 20 }),
        b'm' => farshore_meta::crowded_chunks(kv, None, 1).is_ok(),
        b's' => farshore_meta::live_slices(kv, SliceId(0), None).is_ok_and(|mut all| all.all(|slice| slice.is_ok())),
        b'S' | b'W' => farshore_meta::session(kv, SessionId(key[1..17].try_into().unwrap())).is_ok(),
        b'D' => farshore_meta::staged_reports(kv).is_ok(),
        b'd' => farshore_meta::digest(kv).is_ok(),
        b'v' => farshore_meta::volume(kv).is_ok(),
        b'r' => farshore_meta::roster(kv).is_ok(),
        b'g' => farshore_meta::settings(kv).is_ok(),
        b'z' => farshore_meta::slice_record(kv, SliceId(ino().0)).is_ok(),
        b'p' => farshore_meta::sources(kv, SliceId(3), LogIndex(ino().0)).is_ok(),
        b'u' => ask(Query::StatFs),
        b'h' | b'L' => farshore_meta::header(kv).is_ok(),
        other => panic!("no reader for rows of kind {}", char::from(other)),
    }
}

#[test]
fn no_mutation_of_a_row_or_a_before_image_panics_its_readers() {
    // No query reads the values of the kinds that are left out. `row.rs` tests their decoders.
    mutate_rows(&every_row(), |key, _| !b"INRlo".contains(&key[0]));
    mutate_rows(&every_row_of_version_2(), |key, value| b"gz".contains(&key[0]) || value[0] >> 4 == 2);
    mutate_rows(&with_sources(), |key, _| key[0] == b'p');
}

fn mutate_rows(h: &History<Memory>, is_chosen: impl Fn(&[u8], &[u8]) -> bool) {
    let (rows, last) = (h.rows(Space::Shared), h.header().index);
    for (key, value) in rows.iter().filter(|(key, value)| is_chosen(key, value)) {
        let of_its_kind = rows.iter().filter(|(other, _)| other[0] == key[0]).count();
        let count = farshore_mutate::count().div_ceil(of_its_kind);
        let accepted = farshore_mutate::some(count, value, |bytes| {
            let mut kv = h.store.write().unwrap();
            kv.put(Space::Shared, key, bytes).unwrap();
            is_readable(&*kv, key)
        });
        assert!(accepted < count, "nothing has read the row {}", hex(key));
    }
    let (key, value) = h.rows(Space::Undo).pop().unwrap();
    farshore_mutate::each(&value, |bytes| {
        let mut kv = h.store.write().unwrap();
        kv.put(Space::Undo, &key, bytes).unwrap();
        farshore_meta::rewind(&mut *kv, LogIndex(last.0 - 1)).is_ok()
    });
}
