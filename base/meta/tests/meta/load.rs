//! The steps of a load, and the export. The crate `migrate` has the tests with whole dumps.

use crate::recount::assert_sound;
use crate::support::*;
use farshore_meta::kv::{Memory, Space, Store};
use farshore_meta::{ExportReader, encode_entry, export};
use farshore_mutate::hex;
use farshore_types::load::{InodeRecord, LoadPlan, LoadStep, Record};
use farshore_types::quota::{Limits, QuotaTarget};
use farshore_types::*;

const PLAN: LoadPlan = LoadPlan { id: Uuid([1; 16]), origin: US_BUCKET, records: 7, next_ino: 50, next_slice: 60 };

fn records() -> Vec<Record> {
    let (time, flags, ino) = (Timestamp { secs: 5, nanos: 6 }, InodeFlags::NONE, Ino(2));
    let inode = |ino, node, size| {
        let (atime, mtime, ctime) = (time, time, time);
        Record::Inode(InodeRecord {
            ino,
            node,
            mode: 0o644,
            uid: 3,
            gid: 4,
            size,
            holes: 0,
            atime,
            mtime,
            ctime,
            btime: None,
            flags,
        })
    };
    let id = foreign::ForeignEncoding { compression: Compression::None, cipher: None }.id(9).unwrap();
    let slice = Slice { id, size: 10, checksums: vec![7] };
    let view = ExtentView::new(ExtentOrder::INLINE, vec![ChunkRange { position: 0, length: 10 }], slice, None);
    vec![
        inode(ino, NewNode::File, 10),
        Record::Xattr { ino, xattr: Xattr { name: b"user.a".to_vec(), value: vec![1] } },
        Record::Extent { ino, chunk: 0, view },
        Record::Name { ino, parent: Ino::ROOT, name: b"f".to_vec() },
        inode(Ino(3), NewNode::Fifo, 0),
        Record::Removed { ino: Ino(3), parent: Ino::ROOT, name: b"g".to_vec(), time: LogTime(8) },
        Record::Quota { target: QuotaTarget::User(3), limits: Limits { bytes: None, inodes: Some(9) } },
    ]
}

fn add(position: u64, records: &[Record]) -> Control {
    Control::Load(LoadStep::Add { id: PLAN.id, position, records: postcard::to_extend(records, Vec::new()).unwrap() })
}

fn begun() -> History<Memory> {
    let mut h = History::empty(Memory::new());
    h.control(Control::Format(volume())).unwrap();
    h.start(US, 0);
    h.raise();
    h.control(Control::Load(LoadStep::Begin(PLAN))).unwrap();
    h
}

#[test]
fn a_volume_opens_with_its_last_record_and_takes_each_only_once() {
    let (mut h, records) = (begun(), records());
    h.control(add(0, &records[..4])).unwrap();
    assert_eq!(h.control(Control::OpenSession { session: ALICE, info: info() }), Err(ErrorKind::Busy));
    assert_eq!(h.control(add(0, &records[..4])), Err(ErrorKind::Changed));
    assert_eq!(h.control(Control::Load(LoadStep::Begin(LoadPlan { id: Uuid([2; 16]), ..PLAN }))), Err(ErrorKind::Exists));
    h.start(EU, 0);
    h.control(add(4, &records[4..])).unwrap();
    assert_eq!(h.control(add(7, &records[6..])), Err(ErrorKind::InvalidArgument));
    h.open(ALICE);
    // The trash has taken three numbers for its directories.
    assert_eq!((h.attr(Ino(2)).size, h.header().next_ino, h.header().next_slice), (10, 53, 60));
    assert_sound(&h.store);
    h.op(Op::Truncate { ino: Ino(2), size: 0 }).unwrap();
    assert_sound(&h.store);
}

#[test]
fn law_7_only_a_volume_that_has_issued_nothing_is_loaded() {
    let mut h = History::newest();
    h.make(Ino::ROOT, "f", NewNode::File);
    assert_eq!(h.control(Control::Load(LoadStep::Begin(PLAN))), Err(ErrorKind::NotEmpty));
}

#[test]
fn law_26_a_load_and_an_export_have_golden_bytes() {
    let (mut h, mut dump) = (begun(), Vec::new());
    h.control(add(0, &records())).unwrap();
    export(&*h.store.read().unwrap(), &mut dump).unwrap();
    let state = h.rows(Space::Shared).into_iter().find(|(key, _)| key == b"Z").unwrap().1;
    let parts = h.log[h.log.len() - 2..].iter().map(encode_entry).chain([state, dump.clone()]);
    let text: String = parts.map(|bytes| hex(&bytes) + "\n").collect();
    assert!(text == include_str!("golden/load.txt"), "entries, the row or the export changed:\n{text}");
    let is_whole = |bytes: &mut [u8]| {
        let Ok((mut reader, _)) = ExportReader::begin(&*bytes) else { return false };
        reader.records().is_ok() && reader.records().is_ok() && bytes.len() == dump.len()
    };
    assert_eq!(farshore_mutate::some(farshore_mutate::count() / 10, &dump, is_whole), 0);
}

#[test]
fn law_27_mutated_records_do_not_stop_apply() {
    let golden = postcard::to_extend(&records(), Vec::new()).unwrap();
    farshore_mutate::some(farshore_mutate::count() / 50, &golden, |bytes| {
        begun().control(Control::Load(LoadStep::Add { id: PLAN.id, position: 0, records: bytes.to_vec() })).is_ok()
    });
}
