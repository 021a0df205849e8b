//! Tests what a leader reports of its clients' open orphans. The node's own entries stand in for mirrored ones.

use super::report::{orphans_among, ranges_of};
use super::*;
use crate::consensus::raft::types::{LeaderId, Vote};
use crate::fake;
use crate::machine::role::Tenure;
use crate::node::Node;
use crate::plant::{self, PurgeFault};
use farshore_types::{
    ClusterId, Control, Ino, Lineage, LocalTime, NewNode, Op, Rank, RegionId, Reply, Role, SessionId, SessionInfo, SharedBody,
};
use farshore_wire::admin::MemberView;
use farshore_wire::v1::{self, hello::Kind, refused::Kind as Why};
use farshore_wire::view::RegionFigures;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use tokio::sync::mpsc;

const READER: SessionId = SessionId([9; 16]);
/// Far longer than a session lease.
const DAY_US: u64 = 86_400_000_000;

fn info() -> SessionInfo {
    SessionInfo { host: String::new(), mount: String::new(), options: String::new(), bucket: None }
}

/// Connects a reader whose hello lists these inodes. Returns the connection's number.
fn connect(node: &Node, session: SessionId, inos: &[Ino]) -> u64 {
    let opens: Vec<u64> = inos.iter().map(|ino| ino.0).collect();
    node.registry.connect(session, Kind::Reader, info(), "eu".to_owned(), (&opens[..], 2), mpsc::channel(8).0).0
}

/// The inodes that the node's report covers.
fn reported(node: &Node, now: LocalTime) -> Option<Vec<Ino>> {
    let report = node.state.read(|kv| node.open_orphans(kv, now)).unwrap()?;
    Some(report.ranges.iter().flat_map(|range| range.first..=range.last).map(Ino).collect())
}

/// Formats the volume. Returns a file with a name, and so many orphans with higher numbers.
async fn with_orphans(node: &Node, count: usize) -> (Ino, Vec<Ino>) {
    let (named, mut orphans) = (fake::write(node, fake::volume(), RegionId(0), 1).await, vec![]);
    for at in 0..count as u64 {
        let (parent, name) = (Ino::ROOT, b"removed".to_vec());
        let make = Op::Make { parent, name: name.clone(), node: NewNode::File, mode: 0o644, uid: 0, gid: 0 };
        let Reply::Attr(attr) = fake::ask(node, 4 + 2 * at, make).await else { panic!("a file has attributes") };
        fake::ask(node, 5 + 2 * at, Op::Unlink { parent, name }).await;
        orphans.push(attr.ino);
    }
    (named, orphans)
}

/// Begins the node's grace, and returns a time after it.
fn past_grace(node: &Node) -> LocalTime {
    let began = node.host.boot_us();
    assert_eq!([began, began + PURGE_GRACE_US].map(|now| reported(node, now)), [None, None], "clients have yet to connect");
    began + PURGE_GRACE_US + 1
}

#[tokio::test]
async fn an_orphan_is_reported_while_a_reader_holds_it_or_may_come_back_with_it() {
    let (node, _) = fake::node(0);
    let (named, orphans) = with_orphans(&node, 3).await;
    let (now, held) = (past_grace(&node), vec![orphans[0], orphans[2]]);
    assert_eq!(reported(&node, now), Some(vec![]));
    let connection = connect(&node, READER, &[named, held[0], held[1]]);
    assert_eq!(reported(&node, now), Some(held.clone()));
    node.registry.disconnect(READER, connection);
    assert_eq!(reported(&node, now), Some(held.clone()), "it may connect again");
    assert_eq!(reported(&node, now + DAY_US), Some(vec![]), "it was silent for too long");
    connect(&node, READER, &held);
    node.registry.close(READER, held[0]);
    node.registry.refuse(READER, crate::serve::ingress::refused(Why::NotReady, "try again"));
    assert_eq!(reported(&node, now), Some(vec![held[1]]));
    connect(&node, READER, &held);
    node.registry.refuse(READER, crate::serve::ingress::refused(Why::SessionLost, "goodbye"));
    assert_eq!(reported(&node, now), Some(vec![]));
}

#[tokio::test]
async fn only_a_leader_that_hears_a_majority_reports() {
    let (node, consensus) = fake::node(0);
    with_orphans(&node, 1).await;
    let now = past_grace(&node);
    for (leads, is_answered) in [(true, true), (true, false), (false, true)] {
        consensus.leads.store(leads, Ordering::Relaxed);
        *consensus.members.lock().unwrap() = vec![fake::voter(1), MemberView { answers: Some(is_answered), ..fake::voter(2) }];
        assert_eq!(reported(&node, now).is_some(), leads && is_answered);
    }
}

#[test]
fn the_grace_begins_again_with_each_election_and_each_epoch() {
    let vote = |term| Vote { leader_id: LeaderId { term, node_id: 1 }, committed: true };
    let tenure = |failovers| Tenure { role: Role::Mirror, rank: Rank { failovers, ..Rank::default() } };
    let mut grace = Grace::default();
    for (day, lead) in [(1, (vote(1), tenure(0))), (2, (vote(2), tenure(0))), (3, (vote(2), tenure(1)))] {
        let is_over = [0, PURGE_GRACE_US, PURGE_GRACE_US + 1].map(|passed| grace.is_over(lead, day * DAY_US + passed));
        assert_eq!(is_over, [false, false, true], "day {day}");
    }
    plant::set_purge_fault(Some(PurgeFault::NoGrace));
    let is_over_at_once = grace.is_over((vote(3), tenure(1)), 4 * DAY_US);
    plant::set_purge_fault(None);
    assert!(is_over_at_once);
}

#[tokio::test]
async fn law_27_a_silent_client_with_a_session_keeps_a_bounded_number_of_orphans() {
    let (node, _) = fake::node(0);
    let (_, orphans) = with_orphans(&node, PINNED_MAX + 1).await;
    node.propose_shared(SharedBody::Control(Control::OpenSession { session: READER, info: info() })).await.unwrap();
    let now = past_grace(&node);
    connect(&node, READER, &orphans[..PINNED_MAX]);
    assert_eq!(reported(&node, now + DAY_US), Some(orphans[..PINNED_MAX].to_vec()));
    connect(&node, READER, &orphans);
    assert_eq!(reported(&node, now), Some(orphans), "the bound is for silent clients");
    assert_eq!(reported(&node, now + DAY_US), Some(vec![]));
}

#[tokio::test]
async fn law_27_open_inodes_that_the_seeks_do_not_reach_count_as_orphans() {
    let (node, _) = fake::node(0);
    let (named, orphans) = with_orphans(&node, 4).await;
    let beyond = Ino(orphans[3].0 + 1);
    let open = BTreeSet::from([Ino(0), named, orphans[1], orphans[3], beyond]);
    let found = |seeks| node.state.read(|kv| orphans_among(kv, &open, seeks)).unwrap().into_iter().collect::<Vec<_>>();
    assert_eq!(found(9), [orphans[1], orphans[3]]);
    assert_eq!(found(1), [orphans[1], orphans[3], beyond]);
}

#[test]
fn law_27_a_report_covers_any_number_of_orphans_and_leaves_out_the_widest_gaps() {
    // Pairs of inodes, with one inode between them and many between the pairs.
    let held: BTreeSet<Ino> = (1..=RANGES_MAX as u64).flat_map(|pair| [100 * pair, 100 * pair + 2]).map(Ino).collect();
    let pairs: Vec<_> = (1..=RANGES_MAX as u64).map(|pair| v1::InoRange { first: 100 * pair, last: 100 * pair + 2 }).collect();
    assert_eq!(ranges_of(&held), pairs);
    assert_eq!(ranges_of(&(5..100_000).map(Ino).collect()), [v1::InoRange { first: 5, last: 99_999 }]);
    assert!(ranges_of(&BTreeSet::new()).is_empty());
}

#[tokio::test]
async fn law_27_the_primary_refuses_a_report_beyond_the_bound() {
    let (node, _) = fake::node(0);
    with_orphans(&node, 0).await;
    for count in [RANGES_MAX + 1, RANGES_MAX] {
        let acknowledge = v1::Acknowledge {
            lineage: farshore_wire::encode(&Lineage::default()),
            figures: serde_json::to_vec(&RegionFigures::default()).unwrap().into(),
            open_orphans: Some(v1::OpenOrphans { ranges: vec![v1::InoRange::default(); count] }),
            ..Default::default()
        };
        let is_taken = node.feed.record_ack(ClusterId(1), &acknowledge).is_ok();
        let is_recorded = node.observations.mirror_opens().contains_key(&ClusterId(1));
        assert_eq!([is_taken, is_recorded], [count == RANGES_MAX; 2]);
    }
}
