//! Configures a whole node from the topology that declares it.

use crate::bucket_witness::BucketWitness;
use crate::witness::WitnessConfig;
use crate::{BackgroundTask, MirrorConfig, RunConfig};
use farshore_control::deployment::record::Record;
use farshore_control::deployment::{hosts, tls};
use farshore_control::observe::addresses;
use farshore_control::{Deployment, Error};
use farshore_primary::admin::Examiner;
use farshore_primary::boot::IDENTITY;
use farshore_primary::{MACHINE_VERSION, NodeConfig};
use farshore_types::NodeId;
use farshore_types::topology::NodeInRegion;
use farshore_wire::admin::Health;
use farshore_wire::handover::At;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A node without a directory asks the others for its former id. These are the time for an answer, the pause between two rounds,
/// and the time after which the node starts as a new one.
const FORMER_ASK: Duration = Duration::from_secs(1);
const FORMER_EVERY: Duration = Duration::from_millis(100);
const FORMER_WITHIN: Duration = Duration::from_secs(5);

/// Returns the configuration with which [`run`](crate::run) runs the topology's node of this name, with its backups, its witness and
/// the checks of `farshore doctor`. The node of a new mirror waits here until its cluster has been added.
///
/// The node needs tokio's runtime with several threads. It records its metrics by the crate `metrics`; serving them is up to the program.
pub async fn configure(deployment: &Deployment, name: &str) -> Result<RunConfig, Error> {
    let region = &deployment.node(name)?.region.name;
    let mut deployment = deployment.clone().with_identity(tls::of_node(&deployment.dir, &deployment.topology)?);
    if hosts::has_hosts(&deployment)? {
        hosts::number_clusters(&mut deployment, region).await?;
    }
    let this_node = deployment.node(name)?;
    config_of(&deployment, this_node, former(&deployment, this_node).await?)
}

/// The same as [`Deployment::node`].
pub fn find_node<'a>(deployment: &'a Deployment, name: &str) -> Result<NodeInRegion<'a>, Error> {
    deployment.node(name)
}

/// Makes the checks of this machine in the node's own process, one run at a time. It uses the topology with which the node has started,
/// so no caller can make it send credentials to another address.
fn examiner(deployment: &Deployment, node: &str) -> Examiner {
    let shared = Arc::new(tokio::sync::Mutex::new((deployment.clone(), node.to_owned())));
    Arc::new(move || {
        let shared = shared.clone();
        Box::pin(async move {
            let (deployment, node) = &*shared.lock().await;
            deployment.examine_machine(node).await.map_err(|error| error.to_string())
        })
    })
}

/// Asks the other nodes for the id that a node without a directory had in its cluster. With this id, the node recovers what it
/// lost (law 24). Returns 0 if the node has a directory, or if no other node knows the id; the node then draws a new one.
async fn former(deployment: &Deployment, this_node: NodeInRegion<'_>) -> Result<NodeId, Error> {
    let name = &this_node.node.name;
    let others: Vec<String> =
        this_node.region.nodes.iter().filter(|other| other.name != *name).map(|other| other.address()).collect();
    // A cluster that `up` has not created yet has no members.
    let is_new =
        Record::load(&deployment.dir)?.is_some_and(|record| !record.has_hosts() && !record.is_founded(&this_node.region.name));
    if others.is_empty() || is_new || deployment.dir.node(name).join(IDENTITY).exists() {
        return Ok(NodeId(0));
    }
    let client = deployment.admin(FORMER_ASK)?;
    let end = Instant::now() + FORMER_WITHIN;
    loop {
        let health: Vec<Health> = client.health_of_all(&others).await.into_iter().flatten().collect();
        let members: Vec<_> = health.iter().flat_map(|health| &health.members).collect();
        if let Some(own) = members.iter().find(|member| member.name == *name) {
            return Ok(NodeId(own.id));
        }
        if !members.is_empty() || Instant::now() >= end {
            return Ok(NodeId(0));
        }
        tokio::time::sleep(FORMER_EVERY).await;
    }
}

/// The configuration of one node, from the topology.
fn config_of(deployment: &Deployment, this_node: NodeInRegion<'_>, id: NodeId) -> Result<RunConfig, Error> {
    let volume = deployment.volume(None)?;
    let (region, node) = (this_node.region, this_node.node);
    // The file on a host may have a mirror that was not added yet.
    let record = Record::load(&deployment.dir)?.filter(Record::has_hosts);
    let is_numbered = |name: &str| record.as_ref().is_none_or(|record| record.cluster_of(name).is_some());
    let others = deployment.topology.clusters().filter(|other| other.name != region.name && is_numbered(&other.name));
    let witness = volume.witness.as_ref().map(|spec| WitnessConfig {
        object: Arc::new(BucketWitness::new(deployment.clone(), spec.bucket.clone(), node.listen.to_string())),
        automatic: spec.automatic_failover,
        at: if spec.fails_over_at_data { At::Data } else { At::Metadata },
    });
    let mirror = MirrorConfig { others: others.filter_map(|other| Some((other.cluster?, addresses(other)))).collect(), witness };
    let config = NodeConfig {
        name: node.name.clone(),
        volume: volume.name.clone(),
        region: region.name.clone(),
        cluster: region.cluster.expect("a region with a node has a cluster"),
        id,
        peers: region.nodes.iter().filter(|other| other.name != node.name).map(|other| other.address()).collect(),
        machine: MACHINE_VERSION,
        full_sync_every_us: volume.full_sync_every.as_micros() as u64,
        heartbeat: deployment.topology.raft.heartbeat,
        election: (deployment.topology.raft.election_min, deployment.topology.raft.election_max),
        checkpoint_entries: deployment.topology.log.checkpoint_entries,
        log_retention: deployment.topology.log.retention.0,
        session_lease: deployment.topology.session_lease,
    };
    let examiner = Some(examiner(deployment, &node.name));
    let (tls, settings) = (deployment.identity()?, hosts::settings(&deployment.topology));
    let (directory, audit, deployment) = (deployment.dir.node(&node.name), volume.audit, deployment.clone());
    let backups: BackgroundTask = Arc::new(move |node| Box::pin(crate::backup::upload::run(deployment.clone(), node)));
    Ok(RunConfig {
        node: config,
        listen: node.listen,
        tls,
        settings,
        directory,
        mirror,
        examiner,
        audit,
        companion: Some(backups),
    })
}
