//! The dispatcher's memory, and a copy from its lease to the ledger, without consensus.

use super::*;
use crate::fake;
use crate::machine::role::roster;
use farshore_types::{ClusterId, Control, Op, RegionChange, SharedBody, Uuid};
use farshore_wire::v1::completion::Result as Done;

const US: RegionId = RegionId(0);
const EU: RegionId = RegionId(1);

/// The offer of a worker in the node's region, with `slots` for each bucket.
fn offer(slots: u32) -> WorkerOffer {
    WorkerOffer { region: US, scrubs: Default::default(), capacity: v1::Capacity { slots, regions: vec![] } }
}

#[tokio::test]
async fn a_block_that_was_copied_by_lease_is_no_longer_owed() {
    let (node, _) = fake::node(0);
    fake::write(&node, fake::volume(), EU, 1).await;
    let worker = SessionId([5; 16]);
    node.dispatch.offer(worker, offer(1));
    let owed = || node.state.read(|kv| Ok(farshore_syncer::counters(kv)?.owed_total().blocks)).unwrap();
    assert_eq!(owed(), 1);
    let leases = node.state.read(|kv| node.dispatch.next_leases(kv)).unwrap();
    let [(to, lease)] = leases.as_slice() else { panic!("one block, one slot: {leases:?}") };
    assert_eq!(*to, worker);
    let sent = node.state.read(|kv| message(kv, &fake::volume(), lease)).unwrap();
    assert_eq!((sent.target_region, sent.target_incarnation), (0, Some(0)), "law 12: a worker can tell a replaced bucket");
    let copied = v1::Copied { length: 100, crc32c: 7, from_region: 1 };
    let completion = v1::Completion { task: lease.task.0.to_vec().into(), result: Some(Done::Copied(copied)) };
    node.dispatch.complete(worker, vec![completion]).await;
    while owed() > 0 {
        tokio::task::yield_now().await;
    }
    assert_eq!(node.figures().unwrap().copied_blocks_total, 1);
}

#[tokio::test]
async fn a_client_that_came_before_its_leader_noticed_that_it_leads_still_works() {
    let (node, _) = fake::node(0);
    fake::write(&node, fake::volume(), EU, 2).await;
    let (here, gone) = (SessionId([1; 16]), SessionId([2; 16]));
    node.dispatch.offer(here, offer(4));
    node.dispatch.offer(gone, offer(4));
    node.dispatch.forget(gone);
    node.dispatch.reset();
    let leases = node.state.read(|kv| node.dispatch.next_leases(kv)).unwrap();
    assert_eq!(leases.iter().map(|(worker, _)| *worker).collect::<Vec<_>>(), [here; 2]);
}

#[tokio::test]
async fn only_workers_of_the_named_regions_copy_into_a_bucket() {
    let (node, _) = fake::node(0);
    let mut volume = fake::volume_with_bucket();
    volume.regions[2].workers_from = vec![EU];
    fake::write(&node, volume, EU, 3).await;
    let workers = [(US, 0), (EU, 1), (fake::AP, 1)].map(|(region, leased)| (SessionId([region.0 + 1; 16]), region, leased));
    for (worker, region, _) in workers {
        node.dispatch.offer(worker, WorkerOffer { region, ..offer(1) });
    }
    node.state.read(|kv| node.dispatch.next_leases(kv)).unwrap();
    let leased = node.dispatch.workers(fake::AP).into_iter().map(|(worker, _, leases)| (worker, leases));
    let expected = workers.into_iter().filter(|(.., leased)| *leased > 0).map(|(worker, _, leased)| (worker, leased));
    assert_eq!(leased.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
}

#[tokio::test]
async fn a_bucket_that_takes_nothing_holds_up_no_other() {
    let (node, _) = fake::node(0);
    let (mut volume, sa) = (fake::volume_with_bucket(), RegionId(3));
    volume.regions.push(RegionRecord::first(sa, "sa", None, Uuid([7; 16])));
    fake::write(&node, volume, EU, 12).await;
    let (worker, before) = (SessionId([5; 16]), node.state.header().unwrap().index);
    node.dispatch.offer(worker, offer(4));
    let owed = |region| {
        let counters = node.state.read(|kv| ledgers::read(kv, region, farshore_syncer::counters)).unwrap();
        counters.unwrap().owed_total().blocks
    };
    for round in 1..=3 {
        let leases = node.state.read(|kv| node.dispatch.next_leases(kv)).unwrap();
        let answer = |lease: &Lease| {
            let copied = Done::Copied(v1::Copied { length: 100, crc32c: 7, from_region: 1 });
            let failed = Done::Failed(v1::Failure { reason: "target_unreachable".into(), text: String::new() });
            let result = Some(if lease.bucket.region == sa { failed } else { copied });
            v1::Completion { task: lease.task.0.to_vec().into(), result }
        };
        node.dispatch.complete(worker, leases.iter().map(|(_, lease)| answer(lease)).collect()).await;
        while owed(US) + owed(fake::AP) > 24 - 8 * round {
            tokio::task::yield_now().await;
        }
    }
    assert_eq!(owed(sa), 12);
    assert_eq!(node.state.header().unwrap().index.0, before.0 + 3, "only the copies into `ap` are shared entries");
    let lag = node.lag().await.unwrap();
    let line = lag.regions.iter().find(|line| line.region == "sa").unwrap();
    assert!(line.failing_blocks > Some(0) && line.failing.contains_key("target_unreachable"), "{line:?}");
}

#[tokio::test]
async fn law_14_the_primary_deletes_from_a_bucket_without_a_cluster_below_the_floors_of_the_roster() {
    let (node, _) = fake::node(0);
    let ino = fake::write(&node, fake::volume_with_bucket(), US, 1).await;
    fake::ask(&node, 4, Op::Truncate { ino, size: 0 }).await;
    let mirror = Control::RosterAdd { cluster: ClusterId(1) };
    node.propose_shared(SharedBody::Control(mirror)).await.unwrap();
    node.dispatch.offer(SessionId([5; 16]), offer(4));
    let deleted_from = || {
        let window = |kv: &dyn KvRead| {
            let lineage = farshore_meta::header(kv)?.lineage;
            let horizon = farshore_syncer::deletion_horizon(kv, &lineage, &roster(kv)?)?;
            Ok(DeletionWindow { horizon, epoch: lineage.head_id() })
        };
        node.state.read(|kv| node.dispatch.next_leases(kv)).unwrap();
        node.dispatch.allow_deletions(node.state.read(window).unwrap());
        let leases = node.state.read(|kv| node.dispatch.next_leases(kv)).unwrap();
        assert!(leases.iter().all(|(_, lease)| matches!(lease.kind, TaskKind::Delete { .. })), "{leases:?}");
        leases.into_iter().map(|(_, lease)| lease.bucket.region).collect::<Vec<_>>()
    };
    let farshore_meta::Header { index, lineage, .. } = node.state.header().unwrap();
    node.ledgers.propose(US, LocalOp::CommitFloor { floor: index }).await.unwrap();
    assert_eq!(deleted_from(), [], "the mirror may go back to a state with the block");
    node.ledgers.propose(US, LocalOp::KnownFloors(vec![(ClusterId(1), index, lineage)])).await.unwrap();
    assert_eq!(deleted_from(), [US, fake::AP]);
}

#[tokio::test]
async fn an_open_scheduler_follows_a_change_of_who_copies() {
    let (node, _) = fake::node(0);
    let mut volume = fake::volume_with_bucket();
    volume.regions[2].workers_from = vec![EU];
    fake::write(&node, volume, US, 1).await;
    node.dispatch.offer(SessionId([5; 16]), offer(1));
    let leases = || node.state.read(|kv| node.dispatch.next_leases(kv)).unwrap().len();
    assert_eq!(leases(), 0);
    let change = RegionChange::Workers { region: fake::AP, from: vec![US] };
    node.shared_log.propose(SharedBody::Control(Control::Region(change))).await.unwrap();
    assert_eq!(leases(), 1);
}

#[tokio::test]
async fn law_15_after_a_start_the_identity_is_read_first_and_a_newer_bucket_owes_its_history() {
    for found in [0, 1] {
        let (node, _) = fake::node(0);
        fake::write(&node, fake::volume_with_bucket(), US, 1).await;
        node.shared_log.start_epoch().await.unwrap();
        let ledger = || {
            let header = node.state.header().unwrap();
            let marks = |ledger: &dyn KvRead| farshore_syncer::watermarks(ledger, header.index, &header.lineage);
            let marks = node.state.read(|kv| ledgers::read(kv, fake::AP, marks)).unwrap().unwrap();
            (marks.data_synced.is_some(), marks.history_pending)
        };
        assert_eq!(ledger(), (false, false), "nobody knows which bucket it is");
        let worker = SessionId([5; 16]);
        node.dispatch.offer(worker, offer(4));
        let leases = node.state.read(|kv| node.dispatch.next_leases(kv)).unwrap();
        let [(_, Lease { kind: TaskKind::Identify, task, .. })] = leases.as_slice() else { panic!("{leases:?}") };
        let identified = v1::Identified { incarnation: found, bucket: vec![8; 16].into(), address: "file:///new".to_owned() };
        let completion = v1::Completion { task: task.0.to_vec().into(), result: Some(Done::Identified(identified)) };
        let before = node.state.header().unwrap().index;
        node.dispatch.complete(worker, vec![completion]).await;
        while node.state.header().unwrap().index == before {
            tokio::task::yield_now().await;
        }
        assert_eq!(ledger(), (found == 0, found == 1));
        assert_eq!(node.state.read(farshore_meta::volume).unwrap().unwrap().regions[2].incarnation.0, found);
    }
}
