//! Replays entries that the stored sample does not have. They are encoded here as tuples, with the release's numbers of the variants.

use super::*;
use farshore_meta::kv::Memory;
use farshore_types::topology::group_of;
use farshore_types::{Chain, ClusterId, EpochId, NewNode, SessionId, Uuid};
use serde::Serialize;

const TOPOLOGY: &str = r#"
format = 1
name = "old"
region.here = { nodes = [{ name = "a", listen = "127.0.0.1:1" }], bucket = { url = "embedded://here", listen = "127.0.0.1:2" } }
volume.old = { initial_primary = "here" }
"#;
const EPOCH: EpochId = EpochId { number: 1, cluster: ClusterId(0) };
const HOLDER: u8 = 1;
const OTHER: u8 = 2;
/// The first inode that is made.
const LEASED: Ino = Ino(2);

fn proposal(epoch: EpochId, time_ms: u64, body: impl Serialize) -> Vec<u8> {
    let canonical = postcard::to_stdvec(&(epoch, time_ms * 1000, body)).unwrap();
    postcard::to_extend(&canonical, vec![1, 0]).unwrap()
}

fn format() -> Vec<u8> {
    let uuid = Uuid([7; 16]);
    let volume = ("old", uuid, group_of(uuid), 4u32 << 20, 0u8, false, 0u32, vec![(0u8, "here", Some(0u8), 0u32, uuid)]);
    proposal(EpochId::default(), 0, (1u8, 0u8, volume))
}

fn request(time_ms: u64, session: u8, sequence: u64, op: Op) -> Vec<u8> {
    proposal(EPOCH, time_ms, (0u8, vec![(SessionId([session; 16]), sequence, 0u64, vec![op])]))
}

fn make(parent: Ino, name: &str, node: NewNode) -> Op {
    Op::MakeAs { parent, name: name.into(), node, mode: 0o755, uid: 0, gid: 0, ino: None, lease: true }
}

fn recall(dir: Ino, name: &str, take: bool) -> Op {
    Op::Recall { dir, name: name.into(), take }
}

/// The state after these entries, on a volume of this version with two sessions.
fn replayed(version: u32, entries: &[Vec<u8>]) -> Memory {
    let (topology, store) = (Topology::parse(TOPOLOGY, "test").unwrap(), Memory::new());
    let extras = Extras { version: 10, recalled: Default::default() };
    let mut replayer = Replayer { topology: &topology, region: &topology.regions()[0], extras };
    let mut kv = store.write().unwrap();
    replayer.proposal(&mut *kv, &format()).unwrap();
    let chain: Chain = farshore_meta::header(&*kv).unwrap().chain;
    let start = proposal(EPOCH, 0, (1u8, 1u8, (EPOCH, EpochId::default(), 1u64, chain), 0u16));
    let open = |session: u8| proposal(EPOCH, 0, (1u8, 4u8, SessionId([session; 16]), ("", "", "", None::<u8>)));
    for entry in [start, proposal(EPOCH, 0, (1u8, 2u8, version)), open(HOLDER), open(OTHER)].iter().chain(entries) {
        replayer.proposal(&mut *kv, entry).unwrap();
    }
    assert_eq!(farshore_meta::header(&*kv).unwrap().index.0, 5 + entries.len() as u64, "every entry keeps its index");
    assert_eq!(farshore_meta::digest(&*kv).unwrap(), farshore_meta::digest_of(&*kv).unwrap());
    kv.commit().unwrap();
    store
}

fn has(store: &Memory, parent: Ino, name: &str) -> bool {
    lookup(&*store.read().unwrap(), parent, name.as_bytes()).unwrap().is_some()
}

#[test]
fn a_lease_is_taken_only_a_second_after_its_first_recall() {
    let below = Ino(3);
    let store = replayed(
        11,
        &[
            request(0, HOLDER, 1, make(Ino::ROOT, "leased", NewNode::Directory)),
            request(0, HOLDER, 2, make(LEASED, "below", NewNode::Directory)),
            request(1000, OTHER, 1, recall(LEASED, "x", false)),
            request(1999, OTHER, 2, recall(LEASED, "below", true)),
            request(1999, OTHER, 3, make(LEASED, "early", NewNode::File)),
            // One of these two leases has run out.
            request(2000, OTHER, 4, recall(LEASED, "below", true)),
            request(2000, OTHER, 5, make(LEASED, "in time", NewNode::File)),
            request(2000, OTHER, 6, make(below, "early", NewNode::File)),
            request(2999, OTHER, 7, recall(below, "x", true)),
            request(2999, OTHER, 8, make(below, "in time", NewNode::File)),
        ],
    );
    assert_eq!([LEASED, below].map(|dir| [has(&store, dir, "early"), has(&store, dir, "in time")]), [[false, true]; 2]);
}

#[test]
fn refused_and_repeated_requests_change_nothing() {
    let plain = Op::Make { parent: Ino::ROOT, name: "plain".into(), node: NewNode::File, mode: 0, uid: 0, gid: 0 };
    let unlink = Op::Unlink { parent: Ino::ROOT, name: "plain".into() };
    let too_new = make(Ino::ROOT, "too new", NewNode::File);
    let store = replayed(10, &[request(0, HOLDER, 1, too_new), request(0, HOLDER, 2, plain), request(0, HOLDER, 2, unlink)]);
    assert_eq!([has(&store, Ino::ROOT, "too new"), has(&store, Ino::ROOT, "plain")], [false, true]);
}

#[test]
fn the_time_of_a_recall_leaves_the_row_of_its_directory() {
    let (old, new) = (Memory::new(), Memory::new());
    // A leased directory below the root, changed at the base of all times, and recalled a second later.
    let row = [&[0x51, has::LEASE | has::RECALLED, 0x01, 0x01, 0x01, 0x05, 0, 0][..], &[9; 16], &[0x02, 0]].concat();
    let mut kv = old.write().unwrap();
    kv.put(Space::Shared, &packed::inode_key(LEASED.0), &row).unwrap();
    let topology = Topology::parse(TOPOLOGY, "test").unwrap();
    let mut translated = new.write().unwrap();
    assert!(matches!(rows::translate(&*kv, &mut *translated, &topology), Err(Error::Unreadable(_))), "the digest lacks the row");
    rows::seal(&mut *kv).unwrap();
    let digest = [&[0x50], &kv.get(Space::Shared, b"d").unwrap().unwrap()[1..]].concat();
    kv.put(Space::Shared, b"d", &digest).unwrap();
    let extras = rows::translate(&*kv, &mut *translated, &topology).unwrap();
    assert_eq!(extras.recalled[&LEASED], LogTime(1_767_225_601_000_000));
    let attr = farshore_meta::query(&*translated, &Query::GetAttr { ino: LEASED }).unwrap();
    assert!(matches!(attr, Ok(QueryReply::Attr(attr)) if attr.mode == 0o755 && attr.version.0 == 5));
    farshore_mutate::each(&row, |bytes| packed::Inode::read(bytes).is_some());
}

/// Without origins and recalls, the rows of files are alike in both formats, so two replays can stand for an original and its translation.
#[test]
fn the_comparison_finds_another_attribute_name_target_or_extent() {
    let state = |name: &str, target: &str, position: u32, checksums: [u32; 2], size: u64| {
        let slice = |id, position| farshore_types::NewSlice {
            chunk: 0,
            position,
            id: farshore_types::SliceId(id),
            size: 10,
            checksums: vec![checksums[id as usize - 1]],
        };
        let ops = [
            make(Ino::ROOT, name, NewNode::File),
            make(Ino::ROOT, "link", NewNode::Symlink(target.into())),
            Op::AllocSlices { count: 2 },
            Op::CommitSlices { ino: Ino(2), slices: vec![slice(1, 0), slice(2, position)], clear_set_id: false },
            Op::Truncate { ino: Ino(2), size },
        ];
        replayed(11, &(1..).zip(ops).map(|(sequence, op)| request(0, HOLDER, sequence, op)).collect::<Vec<_>>())
    };
    let original = state("file", "a", 5, [1, 2], 100);
    let compare = |other: Memory| verify::compare(&*original.read().unwrap(), &*other.read().unwrap());
    compare(original.clone()).unwrap();
    for other in [
        state("File", "a", 5, [1, 2], 100),
        state("file", "b", 5, [1, 2], 100),
        state("file", "a", 6, [1, 2], 100),
        state("file", "a", 5, [3, 2], 100),
        state("file", "a", 5, [1, 3], 100),
        state("file", "a", 5, [1, 2], 101),
    ] {
        assert!(matches!(compare(other), Err(Error::Mismatch(_))));
    }
}

#[test]
fn law_26_mutated_entries_and_extents_do_not_panic() {
    for golden in [format(), request(0, HOLDER, 1, make(Ino::ROOT, "name", NewNode::Directory))] {
        farshore_mutate::each(
            &golden,
            |bytes| matches!(Proposal::decode(bytes), Some(Proposal::Shared(entry)) if decode::<entry::SharedEntry>(entry).is_some()),
        );
    }
    farshore_mutate::each(&farshore_mutate::unhex("52050a01070200000000000001"), |bytes| packed::Extent::read(bytes).is_some());
}
