//! Golden bytes of the entries, rows and replies of the trash, quotas, snapshots and further volumes.

use super::text;
use crate::support::*;
use farshore_meta::kv::{Memory, Space};
use farshore_meta::{decode_entry, encode_entry};
use farshore_mutate::hex;
use farshore_types::quota::{Amount, Gauge, QuotaChange, QuotaTarget, UsageView};
use farshore_types::snapshot::{SnapshotChange, SnapshotRule};
use farshore_types::*;

/// The bytes of an entry before its control: the epoch, the time and the kind of the body.
const HEAD: &str = "01000501";

fn assert_entries<const N: usize>(golden: [(Control, &str); N]) {
    for (control, bytes) in golden {
        assert_eq!(control.since(), 2, "{control:?}");
        let epoch = EpochId { number: 1, cluster: US };
        let entry = SharedEntry { epoch, time: LogTime(5), body: SharedBody::Control(control) };
        let encoded = encode_entry(&entry);
        assert_eq!(hex(&encoded), format!("{HEAD}{bytes}"), "{entry:?}");
        assert_eq!(encode_entry(&decode_entry(&encoded).unwrap()), encoded);
    }
}

fn rows_with(h: &History<Memory>, prefixes: &[&str]) -> String {
    let mut rows = h.rows(Space::Shared);
    rows.retain(|(key, _)| prefixes.iter().any(|prefix| key.starts_with(prefix.as_bytes())));
    text(&rows)
}

fn create() -> Control {
    Control::Snapshot(SnapshotChange::Create { name: "one".to_owned(), path: "/".to_owned(), nonce: 9 })
}

fn schedule() -> Control {
    let rule = SnapshotRule { name: "h".to_owned(), path: "/".to_owned(), every_seconds: 60, keep: 2 };
    Control::Snapshot(SnapshotChange::Schedule(rule))
}

#[test]
fn law_26_the_entries_of_the_trash_have_golden_bytes() {
    assert_entries([
        (Control::TrashDays(300), "19ac02"),
        (Control::ExpireTrash { through: LogTime(4) }, "1a04"),
        (Control::EmptyTrash, "1b"),
        (Control::RunJobs { from: JobId::EmptyTrash }, "1702"),
    ]);
}

#[test]
fn law_26_the_entries_of_quotas_have_golden_bytes() {
    let set = |target, bytes, inodes| Control::Quota(QuotaChange::Set { target, bytes, inodes });
    assert_entries([
        (set(QuotaTarget::Volume, Some(4096), None), "1d000001802000"),
        (set(QuotaTarget::Directory(Ino(7)), None, Some(3)), "1d000107000103"),
        (set(QuotaTarget::User(10), Some(0), Some(3)), "1d00020a01000103"),
        (Control::Quota(QuotaChange::Delete { target: QuotaTarget::Group(20) }), "1d010314"),
        (Control::Quota(QuotaChange::Recount), "1d02"),
        (Control::RunJobs { from: JobId::CountUsage }, "1704"),
    ]);
}

#[test]
fn law_26_the_entries_of_snapshots_and_clones_have_golden_bytes() {
    assert_entries([
        (create(), "1e00036f6e65012f09"),
        (Control::Snapshot(SnapshotChange::Delete { index: LogIndex(7) }), "1e0107"),
        (schedule(), "1e020168012f3c02"),
        (Control::Snapshot(SnapshotChange::Unschedule { name: "h".to_owned() }), "1e030168"),
        (Control::Snapshot(SnapshotChange::Run { name: "h".to_owned() }), "1e040168"),
        (Control::RunJobs { from: JobId::CloneTree(Ino(6)) }, "170306"),
        (Control::RunJobs { from: JobId::TakeSnapshot }, "1705"),
        (Control::RunJobs { from: JobId::DeleteSnapshot(LogIndex(7)) }, "170607"),
    ]);
}

#[test]
fn law_26_a_numbered_cluster_has_golden_bytes() {
    let change = RegionChange::AddNumberedCluster { region: RegionId(2), nodes: vec!["h:1".to_owned()], cluster: ClusterId(3) };
    assert_entries([(Control::Region(change), "0e0a020103683a3103")]);
}

#[test]
fn law_26_what_a_client_learns_of_quotas_has_golden_bytes() {
    let (amount, space) = (Amount { bytes: 1, inodes: 2 }, Some(Gauge { limit: 4, used: 3 }));
    let max_length = Some((5, ErrorKind::NotFound));
    let view = UsageView { has_quotas: true, tree: Some(amount), space, inodes: None, max_length };
    assert_eq!(hex(&postcard::to_stdvec(&Query::Usage { ino: Ino(7) }).unwrap()), "0f07");
    assert_eq!(hex(&postcard::to_stdvec(&QueryReply::Usage(view)).unwrap()), "0d0101010201040300010500");
    assert_eq!(hex(&postcard::to_stdvec(&Reply::Reserved { applied: 6, room: amount }).unwrap()), "08060102");
}

#[test]
fn law_26_a_change_by_an_owner_has_golden_bytes() {
    let op = farshore_types::Op::SetAttr { ino: Ino(7), mode: Some(5), uid: None, gid: None, atime: None, mtime: None };
    let (inner, as_owner) = (hex(&postcard::to_stdvec(&op).unwrap()), farshore_types::ExtendedOp::AsOwner { uid: 9, op });
    assert_eq!(hex(&postcard::to_stdvec(&as_owner).unwrap()), format!("0509{inner}"));
}

#[test]
fn law_26_the_test_of_a_lock_has_golden_bytes() {
    let lock = farshore_types::FileLock { end: 3, ..farshore_types::FileLock::whole(farshore_types::LockFamily::Record, 2) };
    assert_eq!(hex(&postcard::to_stdvec(&Query::TestLock { ino: Ino(7), lock }).unwrap()), "1007010200010003");
    let reply = QueryReply::TestLock { against: Some(lock), version: farshore_types::LogIndex(9) };
    assert_eq!(hex(&postcard::to_stdvec(&reply).unwrap()), "0e0101020001000309");
}

#[test]
fn law_26_the_count_of_usage_has_golden_bytes() {
    let mut h = History::newest();
    h.control(Control::Quota(QuotaChange::Set { target: QuotaTarget::Volume, bytes: None, inodes: Some(9) })).unwrap();
    h.control(Control::Quota(QuotaChange::Recount)).unwrap();
    assert_eq!(rows_with(&h, &["V", "j\x04", "q"]), "V  1000000000\nj 04 10\nq 0000 10000109\n");
    h.run_jobs().unwrap();
    assert_eq!(rows_with(&h, &["V", "j\x04"]), "V  100101000000\nj 04 10\n");
}

#[test]
fn law_26_the_rows_of_a_snapshot_have_golden_bytes_in_each_of_its_states() {
    let rows = |h: &History<Memory>| rows_with(h, &["P\x00", "j\x08", "j\x09", "n"]);
    let record = |state: &str, inodes: &str| format!("P 000107 1007f6ee97d1edff9603036f6e65012f0009{state}04{inodes}00\n");
    let mut h = History::newest();
    let file = h.make(Ino::ROOT, "f", NewNode::File);
    h.op(link(file, Ino::ROOT, "g")).unwrap();
    h.control(create()).unwrap();
    assert_eq!(rows(&h), record("00", "01") + "j 08 10070105\nn 000104 1001040003650101\n");

    h.op(rename(Ino::ROOT, "g", Ino::ROOT, "h", RenameMode::Replace)).unwrap();
    assert_eq!(rows_with(&h, &["be"]), "b 65010167 1003100102\nb 65010168 1000\n");

    h.run_jobs().unwrap();
    assert_eq!(rows(&h), record("01", "02") + "j 08 100700\nn 010102 1006\n");

    h.run_jobs().unwrap();
    h.control(Control::Snapshot(SnapshotChange::Delete { index: LogIndex(7) })).unwrap();
    assert_eq!(rows(&h), record("02", "02") + "j 090107 1004\n");

    h.run_jobs().unwrap();
    h.control(schedule()).unwrap();
    assert_eq!(rows_with(&h, &["P", "b", "n"]), "P  1003\nP 0168 100168012f3c020000\n");
}

#[test]
fn law_26_the_query_for_doubtful_slices_has_golden_bytes() {
    assert_eq!(hex(&postcard::to_stdvec(&Query::DoubtfulSlices { ino: Ino(7), chunk: 2 }).unwrap()), "110702");
}
