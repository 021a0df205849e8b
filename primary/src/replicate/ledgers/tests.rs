//! A region that has only a bucket, as the leaders of the primary and of a mirror see it.

use super::*;
use crate::fake::{self, AP};
use crate::machine::reset::Announced;
use crate::node::Node;
use crate::replicate::scheduler::WorkerOffer;
use farshore_meta::kv::Space;
use farshore_syncer::{Class, Lease, TaskKind};
use farshore_types::SessionId;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::v1;
use farshore_wire::view::{FullSyncView, RegionLag, ReplicationView};

const US: RegionId = RegionId(0);
const EU: RegionId = RegionId(1);
const WORKER: SessionId = SessionId([5; 16]);

fn name() -> Option<String> {
    Some("ap".to_owned())
}

/// A worker offers a slot for each bucket.
fn offer(node: &Node) {
    node.dispatch.offer(
        WORKER,
        WorkerOffer { region: US, scrubs: Default::default(), capacity: v1::Capacity { slots: 1, regions: vec![] } },
    );
}

fn leases(node: &Node) -> Vec<Lease> {
    let leases = node.state.read(|kv| node.dispatch.next_leases(kv)).unwrap();
    leases.into_iter().map(|(_, lease)| lease).collect()
}

/// The regions whose buckets get the next tasks.
fn leased(node: &Node) -> Vec<RegionId> {
    leases(node).into_iter().map(|lease| lease.bucket.region).collect()
}

/// The leader of the mirror `eu`, which has taken a snapshot of the primary.
async fn mirror_of(primary: &Node) -> Node {
    let (mirror, consensus) = fake::node(1);
    let (header, digest) = primary.state.read(|kv| Ok((farshore_meta::header(kv)?, farshore_meta::digest(kv)?))).unwrap();
    let rows = primary.state.read(|kv| {
        let rows = kv.scan(Space::Shared, &[], None)?.map(|row| row.map(|(key, value)| (key.to_vec(), value.to_vec())));
        rows.collect::<Result<Vec<_>, _>>()
    });
    let (snapshot, farshore_meta::Header { index, chain, lineage, .. }) = ([1; 16], header);
    let begin = Announced { snapshot, index, chain, digest, lineage }.proposal();
    let rows = Proposal::ResetRows { snapshot, rows: rows.unwrap() };
    for proposal in [begin, rows, Proposal::ResetCommit { snapshot }] {
        consensus.propose(&proposal).await.unwrap();
    }
    mirror
}

async fn line(node: &Node) -> RegionLag {
    node.lag().await.unwrap().regions.into_iter().find(|line| line.region == "ap").unwrap()
}

async fn replication(node: &Node) -> Result<ReplicationView, String> {
    match node.admin(AdminCall::ReplicationStatus { limit: 9, region: name() }).await {
        AdminAnswer::Replication(view) => Ok(view),
        AdminAnswer::Failed { message } => Err(message),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn law_15_the_primary_copies_into_a_bucket_without_a_cluster_and_every_cluster_knows_what_it_lacks() {
    let (primary, _) = fake::node(0);
    fake::write(&primary, fake::volume_with_bucket(), EU, 1).await;
    let mirror = mirror_of(&primary).await;
    for node in [&primary, &mirror] {
        offer(node);
        let line = line(node).await;
        assert_eq!(
            (line.role, line.blocks_behind, line.metadata_seconds_behind),
            (farshore_wire::roles::RegionRole::Data, Some(1), None)
        );
    }
    assert_eq!(leased(&primary), [US, AP]);
    assert_eq!(leased(&mirror), []);
    let view = replication(&primary).await.unwrap();
    assert_eq!((view.region.as_str(), view.state.as_str(), view.owed.len(), view.workers.len()), ("ap", "running", 1, 1));
    assert!(replication(&mirror).await.unwrap_err().contains("ask the cluster that takes writes"));
}

#[tokio::test]
async fn copies_are_paused_for_the_named_region_alone() {
    let (node, _) = fake::node(0);
    fake::write(&node, fake::volume_with_bucket(), EU, 1).await;
    offer(&node);
    let pause = AdminCall::ReplicationPause { seconds: Some(60), reason: "r".into(), by: "b".into(), region: name() };
    assert_eq!(node.admin(pause).await, AdminAnswer::Done);
    assert_eq!(leased(&node), [US]);
    assert_eq!(replication(&node).await.unwrap().state, "paused");
    assert_eq!(node.admin(AdminCall::ReplicationResume { region: name() }).await, AdminAnswer::Done);
    assert_eq!(leased(&node), [AP]);
}

#[tokio::test]
async fn law_18_the_primary_compares_the_bucket_of_a_region_without_a_cluster() {
    let (node, _) = fake::node(0);
    fake::write(&node, fake::volume_with_bucket(), AP, 1).await;
    offer(&node);
    assert_eq!(leased(&node), [US], "the block was written to `ap`");
    let ask = async |call| match node.admin(call).await {
        AdminAnswer::FullSync(view) => view,
        other => panic!("{other:?}"),
    };
    assert!(ask(AdminCall::FullSyncStart { dry_run: false, region: name() }).await.running);
    node.full_sync.drive(AP).await.unwrap();
    let list = leases(&node).pop().unwrap();
    assert_eq!((list.bucket.region, matches!(list.kind, TaskKind::List { .. })), (AP, true));
    let empty = v1::Listing { task: list.task.0.to_vec().into(), last: true, ..Default::default() };
    node.full_sync.take_page(WORKER, empty).await.unwrap();
    while ask(AdminCall::FullSyncStatus { region: name() }).await.running {
        node.full_sync.drive(AP).await.unwrap();
    }
    let FullSyncView { region, runs, missing, .. } = ask(AdminCall::FullSyncStatus { region: name() }).await;
    assert_eq!((region.as_str(), runs, missing), ("ap", 1, 1));
    let repair = leases(&node).pop().unwrap();
    assert_eq!((repair.bucket.region, matches!(repair.kind, TaskKind::Copy { class: Class::Repair, .. })), (AP, true));
}
