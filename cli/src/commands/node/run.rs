//! `farshore node run NAME`: one metadata node, as systemd runs it.

use super::witness::BucketWitness;
use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::shutdown;
use crate::world::process;
use farshore_control::Deployment;
use farshore_control::deployment::hosts;
use farshore_control::deployment::record::Record;
use farshore_control::deployment::tls;
use farshore_control::observe::addresses;
use farshore_node::witness::WitnessConfig;
use farshore_node::{BackgroundTask, MirrorConfig, RunConfig};
use farshore_primary::boot::IDENTITY;
use farshore_primary::{MACHINE_VERSION, NodeConfig};
use farshore_types::NodeId;
use farshore_types::topology::{NodeInRegion, nearest};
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

/// Runs the node until it is asked to stop, or until its cluster has taken it out.
pub async fn run(name: &str, world: &DeploymentArgs) -> Done {
    let world = world.location().running()?;
    let Some(this_node) = world.topology.node(name) else {
        let mend = match nearest(name, world.topology.nodes().map(|member| member.node.name.as_str())) {
            Some(near) => format!("did you mean {near:?}?"),
            None => "see `nodes` in the topology".to_owned(),
        };
        return Err(CliError::usage(format!("the topology has no node {name:?}"), mend));
    };
    if farshore_legacy::is_old_node(&world.dir.node(name)) {
        let what = format!("{} has the format of release {}", world.dir.node(name).display(), farshore_legacy::RELEASE);
        let mend = "`farshore upgrade` converts it, if it lies below `nodes` in the directory in which `farshore up` was run";
        return Err(CliError::failed(what, mend));
    }
    let region = this_node.region.name.clone();
    let identity = tls::of_node(&world.dir, &world.topology)?;
    let mut world = world.with_identity(identity);
    if hosts::has_hosts(&world)? {
        hosts::number_clusters(&mut world, &region).await?;
    }
    let this_node = world.topology.node(name).expect("it was found above");
    let config = config_of(&world, this_node, former(&world, this_node).await?)?;
    if let Some(listen) = this_node.node.metrics {
        crate::exporter::serve(listen, "change the node's `metrics` key to a free address of this machine").await?;
    }
    let ran = farshore_node::run(config, Box::pin(shutdown::requested())).await;
    ran.map_err(|error| {
        process::record_end(&world.dir, name, &error.to_string());
        CliError::failed(error.to_string(), "")
    })?;
    Ok(EXIT_DONE)
}

/// Asks the other nodes for the id that a node without a directory had in its cluster. With this id, the node recovers what it
/// lost (law 24). Returns 0 if the node has a directory, or if no other node knows the id; the node then draws a new one.
async fn former(world: &Deployment, this_node: NodeInRegion<'_>) -> Result<NodeId, CliError> {
    let name = &this_node.node.name;
    let others: Vec<String> =
        this_node.region.nodes.iter().filter(|other| other.name != *name).map(|other| other.address()).collect();
    // A cluster that `up` has not created yet has no members.
    let unfounded =
        Record::load(&world.dir)?.is_some_and(|record| !record.has_hosts() && !record.is_founded(&this_node.region.name));
    if others.is_empty() || unfounded || world.dir.node(name).join(IDENTITY).exists() {
        return Ok(NodeId(0));
    }
    let client = world.admin(FORMER_ASK)?;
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
fn config_of(world: &Deployment, this_node: NodeInRegion<'_>, id: NodeId) -> Result<RunConfig, CliError> {
    let volume = world.volume(None)?;
    let (region, node) = (this_node.region, this_node.node);
    // The file on a host may have a mirror that was not added yet.
    let record = Record::load(&world.dir)?.filter(Record::has_hosts);
    let is_numbered = |name: &str| record.as_ref().is_none_or(|record| record.cluster_of(name).is_some());
    let others = world.topology.clusters().filter(|other| other.name != region.name && is_numbered(&other.name));
    let witness = volume.witness.as_ref().map(|spec| WitnessConfig {
        object: Arc::new(BucketWitness::new(world.clone(), spec.bucket.clone(), node.listen.to_string())),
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
        heartbeat: world.topology.raft.heartbeat,
        election: (world.topology.raft.election_min, world.topology.raft.election_max),
        checkpoint_entries: world.topology.log.checkpoint_entries,
        log_retention: world.topology.log.retention.0,
        session_lease: world.topology.session_lease,
    };
    let examiner = Some(crate::commands::doctor::examiner(world, &node.name));
    let (tls, settings) = (world.identity()?, hosts::settings(&world.topology));
    let (directory, audit, world) = (world.dir.node(&node.name), volume.audit, world.clone());
    let backups: BackgroundTask = Arc::new(move |node| Box::pin(crate::backup::upload::run(world.clone(), node)));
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
