//! Operators' calls, without consensus.

use super::steering::PAUSE_MAX_SECONDS;
use super::*;
use crate::consensus::raft::Consensus;
use crate::fake::{self, volume};
use crate::machine::proposal::Proposal;
use crate::node::Node;
use farshore_types::{Epoch, EpochId, Freeze, Uuid};
use farshore_types::{LogIndex, VolumeRecord};
use metrics_exporter_prometheus::PrometheusBuilder;

fn is_refused(answer: &AdminAnswer, why: &str) -> bool {
    matches!(answer, AdminAnswer::Failed { message } if message.contains(why))
}

#[tokio::test]
async fn calls_can_be_repeated_and_are_refused_with_a_reason() {
    let (node, consensus) = fake::node(0);
    for _ in 0..2 {
        assert_eq!(node.admin(AdminCall::Format { volume: volume() }).await, AdminAnswer::Done);
    }
    let other = VolumeRecord { uuid: Uuid([1; 16]), ..volume() };
    assert!(is_refused(&node.admin(AdminCall::Format { volume: other }).await, "exists already"));
    assert!(is_refused(&node.admin(AdminCall::Rewind { to: 0 }).await, "only a mirror"));
    let pause_in = |seconds, region| {
        let (reason, by) = ("test".into(), "me".into());
        AdminCall::ReplicationPause { seconds: Some(seconds), reason, by, region }
    };
    let pause = |seconds| pause_in(seconds, None);
    assert!(is_refused(&node.admin(pause_in(60, Some("eu".into()))).await, "ask the cluster there"));
    assert_eq!(node.state.read(farshore_syncer::pause).unwrap(), None);
    assert_eq!(node.admin(pause_in(60, Some("us".into()))).await, AdminAnswer::Done);
    assert!(is_refused(&node.admin(pause(PAUSE_MAX_SECONDS + 1)).await, "a pause lasts"));
    assert_eq!(node.admin(pause(60)).await, AdminAnswer::Done);
    assert!(node.state.read(farshore_syncer::pause).unwrap().is_some());
    consensus.leads.store(false, std::sync::atomic::Ordering::Relaxed);
    assert_eq!(node.admin(pause(60)).await, AdminAnswer::NotLeader { leader: None });
}

/// The state of a node's cluster, as the node's outputs report it.
#[derive(Debug, PartialEq, Eq)]
struct Said {
    /// The volume's newest epoch and primary, in the node's health, in the lag and in the volume's view.
    primary: [(u64, String); 3],
    /// The role in the region's own line of the lag.
    role: String,
    /// The gauge `farshore_volume_fenced`.
    fenced: bool,
}

async fn said(node: &Node) -> Said {
    let AdminAnswer::Health(health) = node.admin(AdminCall::Health).await else { panic!("a node tells its health") };
    let AdminAnswer::Status(status) = node.admin(AdminCall::Status).await else { panic!("a leader tells its status") };
    let (lag, volume) = (node.lag().await.unwrap(), status.volume.unwrap());
    let own = lag.regions.iter().find(|line| line.region == node.config.region).unwrap();
    let recorder = PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, || node.update_metrics(&std::env::temp_dir()));
    let shown = recorder.handle().render();
    let gauge = shown.lines().find(|line| line.starts_with("farshore_volume_fenced{")).unwrap();
    Said {
        primary: [(health.epoch, health.primary.unwrap()), (lag.epoch, lag.primary.clone()), (volume.epoch, volume.primary)],
        role: own.role.to_string(),
        fenced: gauge.ends_with(" 1"),
    }
}

#[tokio::test]
async fn laws_19_and_21_all_outputs_name_the_computed_role_and_the_newest_primary() {
    let (node, consensus) = fake::node(0);
    let says = |epoch, primary: &str, role: &str, fenced| {
        let named = || (epoch, primary.to_owned());
        Said { primary: [named(), named(), named()], role: role.to_owned(), fenced }
    };
    assert_eq!(node.admin(AdminCall::Format { volume: volume() }).await, AdminAnswer::Done);
    assert_eq!(said(&node).await, says(1, "us", "primary", false));
    let farshore_meta::Header { mut lineage, index: start, chain, .. } = node.state.header().unwrap();
    let freeze = Freeze { to: ClusterId(1), allow_behind: false };
    node.propose_shared(SharedBody::Control(Control::Freeze(freeze))).await.unwrap();
    assert_eq!(said(&node).await, says(1, "us", "frozen", true));
    let id = EpochId { number: 2, cluster: ClusterId(1) };
    lineage.0.push(Epoch { id, parent: lineage.head_id(), start, chain, planned: false, failovers: 1 });
    consensus.propose(&Proposal::Follow { lineage }).await.unwrap();
    assert_eq!(said(&node).await, says(2, "eu", "fenced", true), "clients must not be sent to the old primary");
}

#[tokio::test]
async fn law_14_a_retired_mirror_keeps_no_ledger_and_starts_no_epoch() {
    let (primary, _) = fake::node(0);
    primary.admin(AdminCall::Format { volume: fake::volume() }).await;
    assert!(is_refused(&primary.admin(AdminCall::Retire { cluster: 0 }).await, "in the role primary"));
    let (mirror, _) = fake::node(1);
    mirror.admin(AdminCall::Follow { volume: fake::volume() }).await;
    assert!(is_refused(&mirror.admin(AdminCall::Retire { cluster: 2 }).await, "not the mirror"));
    for _ in 0..2 {
        assert_eq!(mirror.admin(AdminCall::Retire { cluster: 1 }).await, AdminAnswer::Done);
    }
    assert!(mirror.state.read(|kv| mirror.ledgers.regions(kv)).unwrap().is_empty());
    let _ = mirror.shared_log.start_epoch().await;
    assert_eq!(mirror.state.role(), Ok(farshore_types::Role::Retired));
}

#[tokio::test]
async fn law_15_a_region_stays_while_it_may_have_the_only_good_copy_of_a_block() {
    let (node, _) = fake::node(0);
    let own = farshore_types::RegionId(0);
    fake::write(&node, fake::volume_with_bucket(), own, 1).await;
    let owed = |ledger: &dyn KvRead| farshore_syncer::owed_from(ledger, (LogIndex(0), None), 1);
    let block = node.state.read(|kv| crate::replicate::ledgers::read(kv, fake::AP, owed)).unwrap().unwrap()[0].1;
    let blocks = vec![(block, farshore_syncer::DamageKind::Rotten)];
    node.ledgers.propose(own, farshore_syncer::LocalOp::Damage { blocks }).await.unwrap();
    let remove = || node.admin(AdminCall::RegionRemove { region: fake::volume_with_bucket().regions[2].name.clone() });
    remove().await;
    assert!(matches!(remove().await, AdminAnswer::NotYet { message } if message.contains("1 damaged")));
}
