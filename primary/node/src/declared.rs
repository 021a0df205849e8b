//! Configures a whole node from the topology that declares it.

use crate::bucket_witness::BucketWitness;
use crate::place::Place;
use crate::witness::WitnessConfig;
use crate::zones::Placement;
use crate::{BackgroundTask, MirrorConfig, RunConfig, layout};
use farshore_control::internal::deployment::record::Record;
use farshore_control::internal::deployment::running::has_hosts;
use farshore_control::internal::deployment::{hosts, tls};
use farshore_control::internal::enrollment::HostService;
use farshore_control::internal::observe::member_addresses;
use farshore_control::{Deployment, Error, Location};
use farshore_primary::admin::Examiner;
use farshore_primary::boot::IDENTITY;
use farshore_primary::{MACHINE_VERSION, NodeConfig};
use farshore_types::NodeId;
use farshore_types::topology::NodeInRegion;
use farshore_types::zone::ZoneId;
use farshore_wire::admin::Health;
use farshore_wire::handover::At;
use futures::future::{BoxFuture, FutureExt, join3};
use std::path::{Path, PathBuf};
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
    let first = configure_volumes(deployment, name).await?.first;
    let volume = first.node.volume_name();
    if deployment.topology.zones(volume) > 1 {
        return Err(Error::invalid(
            format!("{volume} has several zones, and `run` runs one group"),
            "use `configure_volumes` and `run_volumes`",
        ));
    }
    Ok(first)
}

/// As [`configure`], for [`run_volumes`](crate::run_volumes) and all volumes of the node's region.
pub async fn configure_volumes(deployment: &Deployment, name: &str) -> Result<Volumes, Error> {
    let region = &deployment.node(name)?.region.name;
    let mut deployment = deployment.clone().with_identity(tls::of_node(&deployment.dir, &deployment.topology)?);
    // A host's first record must number the clusters of all volumes, not only those of the one that starts first.
    let has_several = deployment.topology.volumes().len() > 1 && deployment.volume(None)?.uses(region);
    if has_several && Record::load(&deployment.dir)?.is_none() && has_hosts(&deployment)? {
        hosts::number_clusters(&mut deployment, region).await?;
    }
    let host = HostService::of(&deployment)?.map(Arc::new);
    let declared = Declared { placement: Placement::of(&deployment), deployment, node: name.to_owned(), examiner: None, host };
    let (volumes, root) = (declared.groups(), declared.root());
    // If the directory belongs to an undeclared volume, the first declared one is refused there with both names.
    let first = layout::owner(&root).filter(|owner| volumes.contains(owner)).or_else(|| volumes.first().cloned());
    let first = first.ok_or_else(|| {
        Error::invalid(format!("no volume has a zone that the set of {name} lists"), "raise `zones` of a volume first")
    })?;
    let first =
        configure_group(&declared.deployment, &first, name, layout::directory(&root, &first, true), FORMER_WITHIN).await?;
    Ok(Volumes { first, declared })
}

/// The configuration of a node with all its volumes.
pub struct Volumes {
    pub(crate) first: RunConfig,
    pub(crate) declared: Declared,
}

impl Volumes {
    /// Returns when `farshore node restart` or `apply` asks this node to restart, which they do on hosts that have joined by invitations. The
    /// program must then end [`run_volumes`](crate::run_volumes), and configure and run the node anew.
    pub fn restart_requested(&self) -> BoxFuture<'static, ()> {
        match self.declared.host.clone() {
            Some(host) => Box::pin(async move { host.restart_requested().await }),
            None => Box::pin(std::future::pending()),
        }
    }

    /// Replaces what makes the checks of `farshore doctor`.
    pub fn with_examiner(mut self, examiner: Examiner) -> Volumes {
        (self.first.examiner, self.declared.examiner) = (Some(examiner.clone()), Some(examiner));
        self
    }
}

/// Where a running node finds its volumes. It reads only its own topology file, so no caller can make it send credentials elsewhere.
pub(crate) struct Declared {
    /// As it was at the node's start.
    deployment: Deployment,
    node: String,
    examiner: Option<Examiner>,
    /// On a host that shares its topology with the others. Only nodes and the deployment's operator can change the file through it.
    pub host: Option<Arc<HostService>>,
    pub placement: Arc<Placement>,
}

impl Declared {
    pub fn root(&self) -> PathBuf {
        self.deployment.dir.node(&self.node)
    }

    /// The node's groups at its start.
    pub fn groups(&self) -> Vec<String> {
        self.deployment.topology.groups_of(&self.node)
    }

    /// A volume that has left this node's region is not protected here.
    pub fn is_protected(&self, volume: &str) -> Result<bool, Error> {
        let topology = read_again(&self.deployment)?.topology;
        let own = topology.node(&self.node);
        Ok(topology.volume(volume).is_some_and(|it| it.delete_protection && own.is_none_or(|own| it.uses(&own.region.name))))
    }

    /// Configures a volume's group `at_start` of the process, or later for an operator, who should not wait for other nodes.
    pub async fn configure(&self, volume: &str, at_start: bool) -> Result<RunConfig, Error> {
        let deployment = if at_start { self.deployment.clone() } else { read_again(&self.deployment)? };
        let region = deployment.node(&self.node)?.region.name.clone();
        if !deployment.topology.groups_of(&self.node).iter().any(|group| group == volume) {
            let what = match ZoneId::of_group(volume) {
                (_, ZoneId::FIRST) => format!("the topology of {} declares no volume {volume:?} in {region}", self.node),
                (volume, zone) => format!("the topology of {} gives it no zone {zone} of {volume:?}", self.node),
            };
            let fix = format!("copy the topology to {} on that node's host", deployment.topology.origin.display());
            return Err(Error::invalid(what, fix));
        }
        let root = self.root();
        let directory = layout::directory(&root, volume, layout::owner(&root).as_deref() == Some(volume));
        let patience = if at_start { FORMER_WITHIN } else { Duration::ZERO };
        let config = configure_group(&deployment, volume, &self.node, directory, patience).await?;
        Ok(RunConfig { examiner: self.examiner.clone().or_else(|| config.examiner.clone()), ..config })
    }
}

/// The deployment as the topology's file declares it now.
pub(crate) fn read_again(deployment: &Deployment) -> Result<Deployment, Error> {
    let origin = &deployment.topology.origin;
    if !origin.is_file() {
        return Ok(deployment.clone());
    }
    let dir = Some(deployment.dir.root().to_owned());
    let location = Location { topology: Some(origin.clone()), dir, ..Location::default() };
    Ok(location.declared()?.with_identity(deployment.identity()?))
}

/// Configures one group of the node `name`. `patience` is for [`former`].
async fn configure_group(
    whole: &Deployment,
    group: &str,
    name: &str,
    directory: PathBuf,
    patience: Duration,
) -> Result<RunConfig, Error> {
    let (volume, zone) = ZoneId::of_group(group);
    let mut deployment = whole.for_volume(Some(volume))?;
    if has_hosts(&deployment)? {
        let region = deployment.node(name)?.region.name.clone();
        hosts::number_clusters(&mut deployment, &region).await?;
    }
    let deployment = deployment.for_zone(zone)?;
    let this_node = deployment.node(name)?;
    let id = former(&deployment, this_node, &directory, patience).await?;
    config_of(&deployment, this_node, id, directory)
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
async fn former(
    deployment: &Deployment,
    this_node: NodeInRegion<'_>,
    directory: &Path,
    patience: Duration,
) -> Result<NodeId, Error> {
    let name = &this_node.node.name;
    let others: Vec<String> =
        this_node.region.nodes.iter().filter(|other| other.name != *name).map(|other| other.address()).collect();
    // A cluster that `up` has not created yet has no members.
    let (region, volume) = (&this_node.region.name, &deployment.volume(None)?.name);
    let record = Record::load(&deployment.dir)?.filter(|record| !record.has_hosts());
    let is_new = record.is_some_and(|record| !record.is_founded(region) || record.is_new_in(volume, region));
    if others.is_empty() || is_new || directory.join(IDENTITY).exists() {
        return Ok(NodeId(0));
    }
    let client = deployment.admin(FORMER_ASK)?;
    let end = Instant::now() + patience;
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
fn config_of(deployment: &Deployment, this_node: NodeInRegion<'_>, id: NodeId, directory: PathBuf) -> Result<RunConfig, Error> {
    let volume = deployment.volume(None)?;
    let (region, node) = (this_node.region, this_node.node);
    // The file on a host may have a mirror that was not added yet.
    let record = Record::load(&deployment.dir)?.filter(Record::has_hosts);
    let is_numbered = |name: &str| record.as_ref().is_none_or(|record| record.cluster_of(name).is_some());
    let others = deployment.topology.clusters().filter(|other| other.name != region.name && is_numbered(&other.name));
    let witness = volume.witness.as_ref().filter(|_| deployment.zone().is_first()).map(|spec| WitnessConfig {
        object: Arc::new(BucketWitness::new(deployment.clone(), spec.bucket.clone(), node.listen.to_string())),
        automatic: spec.automatic_failover,
        at: if spec.fails_over_at_data { At::Data } else { At::Metadata },
    });
    let mirror =
        MirrorConfig { others: others.filter_map(|other| Some((other.cluster?, member_addresses(other)))).collect(), witness };
    let config = NodeConfig {
        name: node.name.clone(),
        volume: deployment.group_name()?,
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
    let (tls, settings) = (deployment.identity()?, hosts::settings(&deployment.topology, node));
    let (audit, scrub, deployment, files) = (volume.audit, volume.scrub, deployment.clone(), directory.clone());
    let companion: BackgroundTask = Arc::new(move |node: Arc<farshore_primary::Node>| {
        node.set_scrub(scrub);
        node.set_keeper(crate::keeper::of(&deployment, &node.config.name));
        let owner = crate::owner::run(deployment.clone(), node.clone(), Place::enter(node.clone(), &files));
        let exposure = crate::keeper::exposure::watch(deployment.clone(), node.clone());
        Box::pin(join3(owner, exposure, crate::backup::upload::run(deployment.clone(), node)).map(drop))
    });
    Ok(RunConfig {
        node: config,
        listen: node.listen,
        tls,
        settings,
        directory,
        mirror,
        examiner,
        audit,
        companion: Some(companion),
    })
}
