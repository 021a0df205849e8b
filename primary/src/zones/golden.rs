//! The bytes of the messages between zones, whose leaders run different releases during an upgrade (law 26).

use super::messages::{Answer, Call, Directive, Marks, Opening, Position, Report, Request};
use super::steering::{SharedLimit, Steering};
use crate::handover::history::Evidence;
use farshore_meta::{CargoPage, HeldBranch, Place, Prepared, SnapshotProgress, Subdirectories};
use farshore_types::quota::{Amount, QuotaTarget};
use farshore_types::zone::{
    Cut, Holding, Measure, Meeting, MeetingKind, MoveChange, NumberedOrder, Obstacle, Order, Premise, Statement, Weight,
    ZoneChange, ZoneId,
};
use farshore_types::{ClusterId, Freeze, Ino, Lineage, LogIndex, Rank, RegionId, Role, SessionId, Slot, TokenId};
use serde::{Serialize, de::DeserializeOwned};

fn rank(failovers: u32) -> Rank {
    Rank { failovers, ..Rank::default() }
}

fn cut(index: u64) -> Cut {
    Cut { rank: rank(1), index: LogIndex(index) }
}

fn check<T: Serialize + DeserializeOwned>(messages: &[T], golden: &[&str]) {
    let encoded: Vec<_> = messages.iter().map(farshore_wire::encode).collect();
    assert_eq!(encoded.iter().map(|bytes| farshore_mutate::hex(bytes)).collect::<Vec<_>>(), golden);
    for bytes in &encoded {
        farshore_mutate::some(farshore_mutate::count() / golden.len(), bytes, |bytes| farshore_wire::decode::<T>(bytes).is_ok());
    }
}

#[test]
fn law_26_calls_have_golden_bytes() {
    let (zone, session) = (ZoneId(2), SessionId([3; 16]));
    let report = Report {
        zone,
        stamp: (4, 5),
        under: rank(6),
        position: Position {
            received: cut(7),
            closed: cut(8),
            forgotten: cut(9),
            complete: vec![(cut(10), Some(cut(11)))],
            gaps: vec![],
        },
        epoch: rank(12),
        entered: cut(13),
        newest: rank(14),
        has_changes: true,
        orders: 15,
        halted: Some(Evidence::Zone),
        generation: 16,
        standstill: Some(17),
        has_damage: false,
        may_lack_blocks: true,
        throttled: vec![RegionId(18)],
        needs_volume: true,
        nodes: vec!["a:1".to_owned()],
        weight: Weight { load: 24, size: 25 },
    };
    let in_epoch = |request| Call::InEpoch(rank(22), request);
    let calls = [
        Call::Question { zone, orders: 1 },
        Call::Report { report: Box::new(report), tag: 19, patience_us: 20 },
        Call::Join { session, zone },
        Call::Expire { session },
        in_epoch(Request::Commit(ZoneChange::Cut)),
        in_epoch(Request::HasJunction(Ino(21))),
        in_epoch(Request::Holds { session, top: Ino(21), premise: Premise::Sealed { parent: Ino(23) } }),
        in_epoch(Request::Holds { session, top: Ino(21), premise: Premise::Junction { above: zone, exists: true } }),
        in_epoch(Request::Index),
        in_epoch(Request::AreAnnounced(vec![Ino(21)])),
        in_epoch(Request::Statements(zone)),
        Call::Revoke { id: TokenId(Default::default()) },
    ];
    let golden = [
        "000201",
        "01020405060000010000070100000801000009010100000a010100000b0c00000100000d0e0000010f010510011100010112010103613a3118191314",
        "020303030303030303030303030303030302",
        "0303030303030303030303030303030303",
        "041600000001",
        "041600000115",
        "041600000203030303030303030303030303030303150117",
        "04160000020303030303030303030303030303030315020201",
        "0416000003",
        "04160000040115",
        "041600000502",
        "050000000000000000",
    ];
    check(&calls, &golden);
}

#[test]
fn law_26_answers_have_golden_bytes() {
    let orders = vec![NumberedOrder { number: 2, cut: cut(3), order: Order::Count(4) }];
    let freeze = Some(Freeze { to: ClusterId(5), allow_behind: true });
    let limit = Some(SharedLimit { bytes_per_second: 6, zones: 7, throttled: vec![ZoneId(8)] });
    let directive = Directive {
        role: Role::Frozen,
        lineage: Lineage::default(),
        slots: (Slot(9), Slot(10)),
        opening: None,
        marks: Marks { received: cut(11), closed: cut(12), recoverable: Some(cut(13)), probe: None, floor: Some(cut(14)) },
        standstill: Some(15),
        volume: None,
        steering: vec![Steering { region: RegionId(16), pause: None, limit }],
        nodes: vec!["a:1".to_owned()],
    };
    let [share, used, reserved, elsewhere] = [1, 3, 5, 7].map(|bytes| Amount { bytes, inodes: bytes + 1 });
    let holding = Holding { share, used, reserved };
    let statement =
        Statement { holding, demand: Some(LogIndex(9)), order: 10, is_awaited: true, elsewhere, debtor: Some(ZoneId(11)) };
    let answers = [
        Answer::NotLeader(Some("b:2".to_owned())),
        Answer::Refused("no".to_owned()),
        Answer::Whether(true),
        Answer::Open(Opening { cut: cut(17), freeze, orders, has_more: false, known: cut(18) }),
        Answer::Directive { directive: Box::new(directive), tag: 19, lease_us: 20 },
        Answer::Index(LogIndex(21)),
        Answer::Statements([(QuotaTarget::User(22), statement)].into()),
    ];
    let golden = [
        "000103623a32",
        "01026e6f",
        "0201",
        "030100001101050101020100000301040001000012",
        "040200090a000100000b0100000c010100000d00010100000e010f0001100001060701080103613a311314",
        "0515",
        "0601021601020304050601090a010708010b",
    ];
    check(&answers, &golden);
}

#[test]
fn law_26_the_messages_of_transfers_have_golden_bytes() {
    let (ino, zone) = (Ino(1), ZoneId(2));
    let requests = [
        Request::Place { ino, root: Ino(3) },
        Request::TopAbove(ino),
        Request::Subdirectories { directory: ino, from: vec![4], outside: zone },
        Request::Step { number: 5, change: MoveChange::Abort { number: 6 } },
        Request::Cargo { number: 5, from: (ino, vec![4]) },
    ];
    check(&requests, &["060103", "0701", "0801010402", "09050506", "0a05010104"]);
    let prepared = Prepared { left: vec![(ino, zone)], obstacles: vec![(ino, Obstacle::Linked)], ..Prepared::default() };
    let answers = [
        Answer::Place(Place::Here { member: ino, names: 3 }),
        Answer::Place(Place::Elsewhere(zone)),
        Answer::Top(Some((ino, zone))),
        Answer::Subdirectories(Subdirectories { found: vec![(ino, zone)], next: Some(vec![4]) }),
        Answer::Prepared(Box::new(prepared)),
        Answer::Cargo(Some(CargoPage { bytes: vec![7], next: None })),
    ];
    check(&answers, &["07000103", "070102", "08010102", "09010102010104", "0a0000000000010102010107", "0b01010700"]);
    check(
        &[Meeting::Arrange { id: 7, inos: [ino, Ino(3)], kind: MeetingKind::WithPermit }, Meeting::Leave { id: 7 }],
        &["0007010302", "0107"],
    );
    check(&[MeetingKind::WithTrees(ino, Some(Ino(3)))], &["03010103"]);
}

#[test]
fn law_26_the_messages_of_copies_and_of_the_balancer_have_golden_bytes() {
    let (snapshot, above, top) = (LogIndex(1), ZoneId(2), Ino(3));
    let requests = [
        Request::SnapshotProgress(snapshot),
        Request::CopyTops { snapshot, above, tops: vec![(top, 4)] },
        Request::Fates(vec![HeldBranch { top, of: Ino(5), above }]),
        Request::Sample { measure: Measure::Size, from: top },
        Request::IsPinned(top),
        Request::RemovedFrom(top),
    ];
    check(&requests, &["0b01", "0c0102010304", "0d01030502", "0e0103", "0f03", "1003"]);
    let progress = SnapshotProgress {
        is_taking: true,
        crossings: vec![(above, top, 4)],
        inodes: 5,
        bytes: 6,
        ..SnapshotProgress::default()
    };
    let answers = [
        Answer::SnapshotProgress(progress),
        Answer::Copies(vec![(top, Ino(4))]),
        Answer::Fates(vec![None, Some(true)]),
        Answer::Sample(vec![vec![top]], Some(Ino(4))),
    ];
    check(&answers, &["0e0001000102030400050600", "0f010304", "1002000101", "110101030104"]);
}

#[test]
fn law_26_a_report_with_gaps_has_golden_bytes() {
    let call = Call::ReportWithGaps { report: Box::default(), tag: 1, patience_us: 2, gaps: vec![(cut(3), cut(4))] };
    let report = farshore_mutate::hex(&farshore_wire::encode(&Report::default()));
    check(&[call], &[&format!("09{report}0102010100000301000004")]);
}

#[test]
fn law_26_the_messages_about_a_goal_have_golden_bytes() {
    check(&[Call::Goal { given_up: Some(cut(5)) }], &["080101000005"]);
    check(&[Answer::Goal(cut(5))], &["1201000005"]);
}
