//! Dumps go through the plan into a state machine in memory, and come out of it again.

#[allow(dead_code, reason = "the tests of meta use the rest")]
#[path = "../../../base/meta/tests/meta/support/mod.rs"]
mod support;

use crate::blocks;
use crate::error::Result;
use crate::input::read;
use crate::node::Node;
use crate::plan::{Plan, SLICES};
use crate::send::make_steps;
use farshore_control::Context;
use farshore_control::progress::Unit;
use farshore_meta::kv::{Memory, Store};
use farshore_meta::{export, load_state, recount};
use farshore_types::load::{LoadPlan, LoadStep};
use farshore_types::{Control, ExtentOrder, SliceId, Uuid};
use proptest::prelude::*;
use std::io::Write;
use support::random::{Play, step};
use support::{BLOCK, History, US, US_BUCKET, volume};

const SETTING: &str = r#"{"Name":"old","UUID":"u","Storage":"s3","BlockSize":64,"Compression":"lz4","TrashDays":1}"#;
/// A directory, with a file of two names that shows parts of one slice; and a link in the trash.
const JSON: &str = r#"{"Setting":SETTING,"Counters":{"nextInodes":5,"nextChunk":9},"Quotas":{"2":{"maxSpace":4096,"maxInodes":-1}},
"FSTree":{"attr":{"inode":1,"type":"directory","mode":511},"entries":{"d%FF":{"attr":{"inode":2,"type":"directory","mode":511},"entries":{
"f":FILE,"g":FILE}}}},"Trash":{"attr":{"inode":9223372032828243968,"type":"directory"},"entries":{"2026-01-02-03":{
"attr":{"inode":9223372032828243969,"type":"directory"},"entries":{"2-4-l":{"attr":{"inode":4,"type":"symlink","mode":511},"symlink":"to"}}}}}}"#;
const FILE: &str = r#"{"attr":{"inode":3,"type":"regular","mode":511,"length":90},"xattrs":[{"name":"user.a","value":"%00"}],
"posix_acl_access":{"owner":7,"group":7,"other":7,"mask":7,"users":[{"id":5,"perm":4}],"groups":null},
"chunks":[{"index":0,"slices":[{"id":8,"size":70000,"off":10,"len":50},{"id":8,"pos":40,"size":70000,"len":99}]}]}"#;

fn json() -> Vec<u8> {
    JSON.replace("SETTING", SETTING).replace("FILE", FILE).into_bytes()
}

fn varint(number: u64) -> Vec<u8> {
    postcard::to_extend(&number, Vec::new()).unwrap()
}

/// A field of protobuf with a number, and one with bytes.
fn number(tag: u64, value: u64) -> Vec<u8> {
    [varint(tag << 3), varint(value)].concat()
}

fn field(tag: u64, parts: &[&[u8]]) -> Vec<u8> {
    [varint(tag << 3 | 2), varint(parts.concat().len() as u64), parts.concat()].concat()
}

/// The volume of [`json`] as a binary dump.
fn binary() -> Vec<u8> {
    let (trash, words) =
        (crate::juicefs::TRASH.0, |words: &[u32]| words.iter().flat_map(|word| word.to_be_bytes()).collect::<Vec<_>>());
    let node = |ino, kind: u16, length: u32, acl: u32| {
        let attr = [&[0][..], &(kind << 12 | 0o777).to_be_bytes(), &[0; 52], &words(&[length, 0, 0, 0, acl, 0])];
        field(1, &[&number(1, ino), &field(2, &attr)])
    };
    let edge =
        |parent, ino, name: &[u8], kind| field(2, &[&number(1, parent), &number(2, ino), &field(3, &[name]), &number(4, kind)]);
    let rule = [&[0, 7, 0, 7, 0, 7, 0, 7][..], &words(&[1, 5]), &[0, 4], &words(&[0])];
    let segments = [
        (1, field(1, &[SETTING.as_bytes()])),
        (2, field(13, &[&field(1, &[b"nextChunk"]), &number(2, 9)])),
        (4, [edge(2, 3, b"g", 1), edge(trash + 1, 4, b"2-4-l", 3), edge(1, 2, b"d\xff", 2), edge(2, 3, b"f", 1)].concat()),
        (3, [node(3, 1, 90, 6), node(1, 2, 4096, 0), node(4, 3, 2, 0), node(2, 2, 4096, 0), node(77, 1, 0, 0)].concat()),
        (4, edge(trash, trash + 1, b"2026-01-02-03", 2)),
        (5, field(3, &[&number(1, 3), &field(3, &[&words(&[0, 0, 8, 70_000, 10, 50, 40, 0, 8, 70_000, 0, 99])])])),
        (7, field(7, &[&number(1, 4), &field(2, &[b"to"])])),
        (10, field(5, &[&number(1, 3), &field(2, &[b"user.a"]), &field(3, &[b"\0"])])),
        (11, field(12, &[&number(1, 6), &field(2, &rule)])),
        (13, field(11, &[&number(1, 2), &number(2, 4096)])),
    ];
    let (mut dump, mut offsets) = (Vec::new(), Vec::new());
    for (kind, body) in segments {
        offsets.extend(number(1, dump.len() as u64));
        dump.extend([words(&[kind, 0, body.len() as u32]), body].concat());
    }
    let footer = [number(1, 0x74_7083), number(2, 1), field(3, &[&field(1, &[b"all"]), &field(2, &[&offsets])])].concat();
    [dump, words(&[0x74_7083]), footer.clone(), words(&[0, footer.len() as u32])].concat()
}

/// Loads a dump. The first run ends after its first step, and the second begins at the volume's position.
fn loaded(dump: &[u8]) -> Result<History<Memory>> {
    let (work, context, id) = (tempfile::tempdir().unwrap(), Context::default(), Uuid([1; 16]));
    let (file, slices, table) = (work.path().join("dump"), work.path().join(SLICES), work.path().join("found"));
    std::fs::write(&file, dump).unwrap();
    let plan = Plan::make(&file, id, work.path(), &context)?;
    let task = context.task("", Unit::Nothing, None);
    futures::executor::block_on(blocks::pass((&slices, &table), BLOCK, task, |_, block| async move { Ok((block.index, 9)) }))?;
    let mut h = History::empty(Memory::new());
    h.control(Control::Format(volume())).unwrap();
    h.start(US, 0);
    h.raise();
    let Plan { records, next_ino, next_slice, .. } = plan;
    h.control(Control::Load(LoadStep::Begin(LoadPlan { id, origin: US_BUCKET, records, next_ino, next_slice }))).unwrap();
    let position = |h: &History<Memory>| load_state(&*h.store.read().unwrap()).unwrap().unwrap().position;
    for goes_on in [false, true] {
        let taken = make_steps(&plan, (work.path(), &table), position(&h), |step| {
            h.control(Control::Load(LoadStep::Add { id, position: position(&h), records: step.into_list() })).unwrap();
            goes_on
        });
        taken.unwrap();
    }
    let counted = recount(&*h.store.read().unwrap(), &|_| {}).unwrap();
    assert!(position(&h) == records && counted.faults.is_empty() && !counted.index_is_broken, "{counted:?}");
    Ok(h)
}

fn exported(h: &History<Memory>) -> Vec<u8> {
    let mut dump = Vec::new();
    export(&*h.store.read().unwrap(), &mut dump).map(|()| dump).unwrap()
}

/// The nodes and quotas of a volume, without what a load gives anew.
fn content(h: &History<Memory>) -> (Vec<Node>, String) {
    let (work, context, mut nodes) = (tempfile::tempdir().unwrap(), Context::default(), Vec::new());
    std::fs::write(work.path().join("dump"), exported(h)).unwrap();
    let (_, mut tree) = read(&work.path().join("dump"), work.path(), &context).unwrap();
    let visited = tree.visit(&context, |_, (mut node, _)| {
        for (_, view) in &mut node.extents {
            (view.order, view.origin) = (ExtentOrder::INLINE, None);
            // A hole has no slice. Its view names the length that it had before a truncation.
            if view.slice.id == SliceId::HOLE {
                view.slice.size = view.length() as u32;
            }
        }
        nodes.push(node);
        Ok(())
    });
    visited.map(|()| (nodes, format!("{:?}", tree.quotas))).unwrap()
}

fn compressed(dump: &[u8]) -> [Vec<u8>; 2] {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    [gzip.write_all(dump).and_then(|()| gzip.finish()).unwrap(), zstd::encode_all(dump, 1).unwrap()]
}

#[test]
fn all_forms_of_a_dump_give_the_same_volume() {
    let first = loaded(&json()).unwrap();
    let (nodes, quotas) = content(&first);
    let names: Vec<_> = nodes.iter().flat_map(|node| &node.names).map(|name| (name.parent.0, &name.name[..])).collect();
    assert_eq!(names, [(1, &b"d\xff"[..]), (2, b"f"), (2, b"g"), (2, b"l")]);
    let extents: Vec<_> =
        nodes[2].extents.iter().map(|(_, view)| (view.offset, view.length(), &view.stored_lengths[..])).collect();
    assert_eq!(extents, [(10, 50, &[9, 9][..]), (0, 50, &[9, 9])]);
    assert!(nodes[2].xattrs.len() == 2 && nodes[3].removed.is_some() && quotas.contains("Some(4096)"), "{nodes:?} {quotas}");
    for dump in [json(), binary(), exported(&first)] {
        for form in compressed(&dump).into_iter().chain([dump]) {
            assert_eq!(content(&loaded(&form).unwrap()), content(&first));
        }
    }
}

#[test]
fn a_dump_that_is_cut_anywhere_or_goes_on_is_refused() {
    let [gzip, zstd] = compressed(&json());
    for dump in [json(), binary(), exported(&loaded(&json()).unwrap()), gzip, zstd] {
        (0..dump.len()).for_each(|cut| assert!(loaded(&dump[..cut]).is_err(), "{cut} bytes of {dump:?}"));
        assert!(loaded(&[&dump[..], b"{}"].concat()).is_err());
    }
}

#[test]
fn a_user_of_juicefs_cannot_bring_in_a_reference_to_an_object() {
    let dump = String::from_utf8(json()).unwrap().replace("user.a", "farshore.import");
    let refusal = loaded(dump.as_bytes()).err().unwrap();
    assert!(refusal.what.contains("farshore.import, which is reserved"), "{}", refusal.what);
}

/// A dump that has a plan is never refused by apply, so it leaves no half volume.
#[test]
fn law_27_a_mutated_dump_is_refused_or_loaded_whole() {
    for dump in [json(), binary()] {
        assert!(farshore_mutate::some(farshore_mutate::count() / 100, &dump, |bytes| loaded(bytes).is_ok()) > 0);
    }
}

#[test]
fn a_deep_tree_is_loaded_in_several_steps() {
    const DEPTH: usize = 5000;
    let open = (1..=DEPTH).map(|ino| format!(r#"{{"attr":{{"inode":{ino},"type":"directory"}},"entries":{{"d":"#));
    let tree = open.collect::<String>() + r#"{"attr":{"inode":9000,"type":"fifo"}}"# + &"}}".repeat(DEPTH);
    let dump = format!(r#"{{"Setting":{SETTING},"Counters":{{"nextInodes":0,"nextChunk":0}},"FSTree":{tree}}}"#);
    let h = loaded(dump.as_bytes()).unwrap();
    assert_eq!((content(&h).0.len(), h.header().next_ino), (DEPTH + 1, 9001));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn the_dump_of_a_random_history_is_loaded_as_it_was(steps in prop::collection::vec(step(), 1..120)) {
        let mut play = Play::new(Memory::new());
        steps.iter().for_each(|step| drop(play.play(step)));
        prop_assert_eq!(content(&loaded(&exported(&play.history)).unwrap()), content(&play.history));
    }
}
