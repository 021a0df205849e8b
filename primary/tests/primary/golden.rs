//! Checks byte for byte what a node persists outside the metadata and the ledger (law 26): its own rows, the entries of its log,
//! the vote, and a checkpoint's position.

use farshore_meta::kv::{KvWrite, Memory, Space, StorageError, Store};
use farshore_mutate::hex;
use farshore_primary::boot::Identity;
use farshore_primary::handover::history::Evidence;
use farshore_primary::local::{self, Counters, Decisions, Position, RaftApplied};
use farshore_primary::raft::Member;
use farshore_primary::raft::snapshot::Meta;
use farshore_primary::raft::types::{Entry, EntryPayload, LeaderId, LogId, Membership, Payload, StoredMembership};
use farshore_primary::{Announced, ApplyContext, Proposal, apply};
use farshore_types::loss::{ByteRange, LossRecord, LostBranch, LostChange, LostChunk, LostOperation, LostTail, Verb};
use farshore_types::zone::{ZONES_SINCE, ZoneChange, ZoneId};
use farshore_types::*;
use farshore_wire::handover::Ballot;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};

fn at(index: u64) -> LogId {
    LogId { leader_id: LeaderId { term: 3, node_id: 2 }, index }
}

fn membership() -> Membership {
    let nodes = BTreeMap::from([(1, Member::new("a", "h:1")), (2, Member::new("b", "h:2"))]);
    Membership::new(vec![BTreeSet::from([1])], nodes).unwrap()
}

fn applied() -> RaftApplied {
    RaftApplied { log_id: Some(at(7)), membership: StoredMembership::new(Some(at(5)), membership()) }
}

/// The row that `set` writes, and its key. Its value is a byte for the format, and then a `T`.
#[track_caller]
fn row<T: DeserializeOwned>(set: impl FnOnce(&mut dyn KvWrite) -> Result<(), StorageError>, key: &str, value: &str) {
    let store = Memory::new();
    let mut kv = store.write().unwrap();
    set(&mut *kv).unwrap();
    kv.commit().unwrap();
    let kv = store.read().unwrap();
    let rows: Vec<_> = kv.scan(Space::Local, &[], None).unwrap().map(|row| row.unwrap()).collect();
    assert_eq!(rows.iter().map(|(key, value)| (hex(key), hex(value))).collect::<Vec<_>>(), [(key.to_owned(), value.to_owned())]);
    farshore_mutate::each(&rows[0].1[1..], |bytes| postcard::from_bytes::<T>(bytes).is_ok());
}

#[test]
fn law_26_the_node_s_own_rows_have_golden_bytes() {
    row::<RaftApplied>(|kv| local::set_applied(kv, &applied()), "5061", "0101030207010302050101010201056140683a3102056240683a32");
    row::<Lineage>(|kv| local::set_followed(kv, &Lineage::default()), "5066", "0100");
    row::<Counters>(|kv| local::set_counters(kv, &Counters { starts: 300, heard: 5 }), "5063", "01ac0205");
    let position = Position { raft: RaftIndex(300), time: LogTime(4), chain: Chain([9; 32]) };
    row::<Position>(
        |kv| local::set_position(kv, LogIndex(2), position),
        "50690000000000000002",
        "01ac02040909090909090909090909090909090909090909090909090909090909090909",
    );
    row::<LogIndex>(|kv| local::set_diverged(kv, LogIndex(300)), "5044", "01ac02");
    row::<String>(|kv| local::set_removed(kv, NodeId(258), "use-a"), "50670000000000000102", "01057573652d61");
    row::<Vec<String>>(|kv| local::set_nodes_of(kv, ClusterId(1), &["h:1".to_owned()]), "506e01", "010103683a31");
}

#[track_caller]
fn golden<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(value: T, bytes: &str) {
    let written = postcard::to_stdvec(&value).unwrap();
    assert_eq!(hex(&written), bytes);
    assert_eq!(postcard::from_bytes::<T>(&written).unwrap(), value);
    farshore_mutate::each(&written, |bytes| postcard::from_bytes::<T>(bytes).is_ok());
}

#[test]
fn law_26_the_log_s_entries_and_its_small_values_have_golden_bytes() {
    golden(Entry { log_id: at(300), payload: EntryPayload::Blank }, "0302ac0200");
    let trim = Payload(Proposal::Trim { below: LogIndex(2) }.encode());
    golden(Entry { log_id: at(1), payload: EntryPayload::Normal(trim) }, "0302010103010a02");
    golden(
        Entry { log_id: at(0), payload: EntryPayload::Membership(membership()) },
        "030200020101010201056140683a3102056240683a32",
    );
    golden(openraft::impls::Vote { leader_id: LeaderId { term: 3, node_id: 2 }, committed: true }, "030201");
    golden(at(300), "0302ac02");
}

#[test]
fn law_26_a_checkpoint_s_position_and_an_announced_snapshot_have_golden_bytes() {
    let RaftApplied { log_id, membership } = applied();
    golden(Meta { last_log_id: log_id, last_membership: membership }, "01030207010302050101010201056140683a3102056240683a3200");
    let announced = Announced {
        snapshot: [1; 16],
        index: LogIndex(2),
        chain: Chain([3; 32]),
        digest: Digest(4),
        lineage: Lineage::default(),
    };
    golden(announced, "010101010101010101010101010101010203030303030303030303030303030303030303030303030303030303030303030400");
}

#[test]
fn law_26_a_directory_s_identity_has_a_golden_text() {
    let identity = Identity { volume: "v".into(), cluster: ClusterId(1), node: NodeId(9), name: "a".into() };
    let text = r#"{"volume":"v","cluster":1,"node":9,"name":"a"}"#;
    assert_eq!(serde_json::to_string(&identity).unwrap(), text);
    assert_eq!(serde_json::from_str::<Identity>(text).unwrap(), identity);
    farshore_mutate::each(text.as_bytes(), |bytes| serde_json::from_slice::<Identity>(bytes).is_ok());
}

const EPOCH: EpochId = EpochId { number: 2, cluster: ClusterId(1) };
const END: (Rank, LogIndex) = (Rank { failovers: 3, epoch: EPOCH }, LogIndex(300));
const BID: Ballot = Ballot { failovers: 4, cluster: ClusterId(5) };

/// The row that an entry writes, and its key.
#[track_caller]
fn row_of<T: DeserializeOwned>(proposal: &Proposal, key: &str, value: &str) {
    let set = |kv: &mut dyn KvWrite| {
        let own = ApplyContext { cluster: ClusterId(0), machine: MACHINE_VERSION };
        apply(kv, own, RaftIndex(1), &proposal.encode(), None).unwrap();
        Ok(())
    };
    row::<T>(set, key, value);
}

#[test]
fn law_26_the_entries_and_decisions_of_handovers_have_golden_bytes() {
    golden(Proposal::Void { attempt: EPOCH }, "0d0201");
    golden(Proposal::Losses { end: END, records: vec![] }, "0e030201ac0200");
    golden(Proposal::Rejoin { chain: Chain([9; 32]) }, &format!("0f{}", "09".repeat(32)));
    golden(Proposal::ForgetLosses, "10");
    golden(Proposal::Promise(BID), "110405");
    golden(Decisions { voided: Some(EPOCH), yielded: Some(EpochId { number: 7, ..EPOCH }), promised: BID }, "0102010107010405");
    row_of::<Decisions>(&Proposal::Promise(BID), "5068", "0100000405");
}

#[test]
fn law_26_records_of_losses_have_golden_bytes() {
    use Verb::*;
    golden([Create, Mkdir, Symlink, Link, Unlink, Rmdir, Rename, SetAttr, Truncate, Write], "00010203040506070809");
    golden([SetXattr, RemoveXattr, SetFlags, Whiteout, Verb::Clone], "0a0b0c0d0e");
    let stored = |record, kind: &str, id: &str, value: &str| {
        let key = format!("506c{kind}00000003000000000000000201000000000000012c{id}");
        row_of::<LossRecord>(&Proposal::Losses { end: END, records: vec![record] }, &key, value);
    };
    let operation = LostOperation {
        epoch: EPOCH,
        index: LogIndex(3),
        time: LogTime(4),
        session: SessionId([5; 16]),
        sequence: Sequence(6),
        host: "h".to_owned(),
        acknowledged: true,
        verb: Write,
        ino: Some(Ino(7)),
        path: Some(b"/a".to_vec()),
        to: None,
        ranges: vec![ByteRange { offset: 8, length: 9 }],
    };
    let session = "05".repeat(16);
    let value = format!("010002010304{session}0601680109010701022f6100010809");
    stored(LossRecord::Operation(operation), "6f", &format!("{session}0000000000000006"), &value);
    let extent = ExtentView {
        order: ExtentOrder { index: LogIndex(3), sub: 4 },
        ranges: vec![ChunkRange { position: 5, length: 6 }],
        slice: Slice { id: SliceId(7), size: 8, checksums: vec![9] },
        origin: Some(BucketId { region: RegionId(2), incarnation: Incarnation(3) }),
        offset: 0,
        stored_lengths: vec![],
    };
    let attr = Attr::zero(Ino(7), NodeKind::File);
    let chunk = LostChunk { end: END, attr, path: Some(b"/a".to_vec()), chunk: 2, extents: vec![extent] };
    let value = concat!("0101030201ac02", "070000000001000000000000000000", "01022f6102", "01030401050607080109010203");
    stored(LossRecord::Chunk(chunk), "63", "000000000000000700000002", value);
    let [after, read_after, through, heard] = [3, 4, 5, 6].map(LogIndex);
    let tail = LostTail { lineage: Lineage::default(), after, through, read_after, heard, files: 7, roster: vec![ClusterId(8)] };
    stored(LossRecord::Tail(tail), "74", "0000000000000003", "01020003050406070108");
    let change =
        LostChange { epoch: EPOCH, index: LogIndex(3), time: LogTime(4), action: "a".to_owned(), detail: "d".to_owned() };
    stored(LossRecord::Change(change), "64", "0000000000000003", "01030201030401610164");
    let xattrs = vec![farshore_types::Xattr { name: b"n".to_vec(), value: vec![9] }];
    let lost = farshore_types::loss::LostXattrs { end: END, ino: Ino(7), path: None, xattrs };
    stored(LossRecord::Xattrs(lost), "66", "0000000000000007", "0105030201ac02070001016e0109");
    stored(LossRecord::Branch(LostBranch { end: END, common: LogIndex(5) }), "65", "", "0104030201ac0205");
}

#[test]
fn law_26_only_several_zones_store_boundaries_and_these_have_golden_bytes() {
    golden(Proposal::Halt { rank: END.0, evidence: Evidence::Zone }, "1203020105");
    let (store, own) = (Memory::new(), ApplyContext { cluster: ClusterId(0), machine: MACHINE_VERSION });
    let header = || farshore_meta::header(&*store.read().unwrap()).unwrap();
    let commit = |epoch, control| {
        let entry = farshore_meta::encode_entry(&SharedEntry { epoch, time: LogTime(1), body: SharedBody::Control(control) });
        let (at, mut kv) = (RaftIndex(header().index.0 + 1), store.write().unwrap());
        apply(&mut *kv, own, at, &Proposal::Shared(entry).encode(), None).unwrap();
        kv.commit().unwrap();
    };
    let volume = VolumeRecord {
        name: "v".to_owned(),
        uuid: Uuid([7; 16]),
        group: GroupId(7),
        block_size: MIN_BLOCK_SIZE,
        compression: Compression::None,
        encrypted: false,
        trash_days: 0,
        revision: 0,
        regions: vec![RegionRecord::first(RegionId(0), "r", Some(own.cluster), Uuid([1; 16]))],
    };
    commit(EpochId::default(), Control::Format(volume));
    let id = EpochId { number: 1, cluster: own.cluster };
    let epoch = Epoch { id, start: header().index, chain: header().chain, ..Epoch::default() };
    commit(id, Control::Start { epoch, slot: Slot::of(own.cluster, 0).unwrap() });
    commit(id, Control::Version(ZONES_SINCE));
    commit(id, Control::Zone(ZoneChange::Add(ZoneId(1))));
    let kv = store.read().unwrap();
    let rows = kv.scan(Space::Local, b"Pq", Some(b"Pr")).unwrap().map(|row| row.unwrap());
    let rows = Vec::from_iter(rows.map(|(key, value)| format!("{} {}", hex(key), hex(value))));
    assert_eq!(rows, ["50710000000000000004 01040000000000010004"]);
}
