//! Makes a cluster from one node whose peers are lost, and starts an epoch there (decision 0099).
//!
//! The operation looks at all nodes and buckets, claims a generation in the buckets, and gives it to the node, which does the rest by itself.

mod claims;
mod plan;
mod undone;

pub use plan::Ahead;
pub use undone::Undone;

use crate::caller::member_addresses;
use crate::deployment::running::has_hosts;
use crate::progress::Unit;
use crate::supervisor::Process;
use crate::{Context, Deployment, Error};
use claims::Claims;
use farshore_macros::boxed;
use farshore_types::topology::{NodeInRegion, RegionSpec};
use farshore_types::{LogIndex, rfc3339};
use farshore_wire::admin::AdminCall;
use farshore_wire::admin_client::AdminClient;
use farshore_wire::handover::{HandoverCall, Standing};
use farshore_wire::recovery::{Survivor, first_epoch};
use futures::future::{join_all, try_join_all};
use plan::Situation;
use serde::Serialize;
use std::time::Duration;

/// How long a node or a bucket may take to answer before it counts as silent.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long the node may usually take to read its log, and to start its epoch.
const RECOVER_WITHIN: Duration = Duration::from_secs(600);
/// How long the node may take to open the directory of a zone.
const OPENS_WITHIN: Duration = Duration::from_secs(60);
/// The file in a node's directory that has the node's identity.
const NODE_IDENTITY: &str = "node.json";

/// The options of [`Deployment::recover`].
#[derive(Clone, Debug, Default)]
pub struct RecoverOptions {
    /// The node that has survived.
    pub node: String,
    /// Only find out what would be kept, and what may be lost.
    pub dry_run: bool,
    /// The silent nodes, regions and buckets (`bucket-REGION`) of which the operator knows that they serve nobody. Each must be named.
    pub confirm_dead: Vec<String>,
    /// Go on although another region is the primary, or another node or region has more entries.
    pub force: bool,
}

/// The outcome of a recovery, or of its dry run.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Recovery {
    pub volume: String,
    pub region: String,
    pub node: String,
    pub dry_run: bool,
    /// Whether this operation has recovered the cluster, or finished its recovery.
    pub changed: bool,
    /// The epoch of the recovery.
    pub epoch: u64,
    /// The last entry that the node had when the operation began, and its time.
    pub last_index: LogIndex,
    pub last_time: String,
    /// The members that the recovery takes out.
    pub removed: Vec<String>,
    /// The names that [`RecoverOptions::confirm_dead`] must have.
    pub silent: Vec<String>,
    pub ahead: Vec<Ahead>,
    /// What each zone loses of the entries that it has, if the volume has several.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub undone: Vec<Undone>,
    /// Whether an earlier recovery was complete, so that there was nothing to do.
    #[serde(skip)]
    pub was_recovered: bool,
}

impl Deployment {
    /// Makes a node the only member of its cluster, and its region the primary. This cannot be undone, so begin with a dry run. Even a dry
    /// run starts the node, if it belongs to this machine and there is a supervisor.
    #[boxed]
    pub async fn recover(&self, options: &RecoverOptions) -> Result<Recovery, Error> {
        if self.topology.volumes().len() > 1 {
            return Err(Error::invalid(
                "the deployment has several volumes",
                "recover each of the node's volumes, with --volume",
            ));
        }
        recover(self, options).await
    }
}

async fn recover(deployment: &Deployment, options: &RecoverOptions) -> Result<Recovery, Error> {
    let node = deployment.node(&options.node)?;
    start_here(deployment, node).await?;
    let groups = groups_to_recover(deployment, node).await?;
    let survivor = &groups[0].1;
    let mut report = Recovery {
        volume: survivor.volume.name.clone(),
        region: node.region.name.clone(),
        node: options.node.clone(),
        dry_run: options.dry_run,
        changed: false,
        epoch: first_epoch(survivor.generation),
        last_index: survivor.standing.applied,
        last_time: rfc3339(survivor.time.0),
        removed: survivor.others.iter().map(|other| other.name.clone()).collect(),
        silent: vec![],
        ahead: vec![],
        undone: vec![],
        was_recovered: was_recovered(survivor),
    };
    if report.was_recovered {
        return Ok(report);
    }
    // An interrupted command has had its confirmation, and may have reached only some zones.
    let begun = groups.iter().filter(|(_, it)| it.is_unfinished).map(|(_, it)| it.generation).max();
    let generation = match begun {
        Some(generation) => generation,
        None => {
            let generation = decide(&groups, node, options, &mut report).await?;
            report.undone = Box::pin(undone::list(deployment, &node.region.name, &groups)).await?;
            generation
        }
    };
    report.epoch = first_epoch(generation);
    if !options.dry_run {
        // No zone starts its epoch before all have a leader.
        try_join_all(Vec::from_iter(groups.iter().map(|(nodes, _)| nodes.order(&deployment.context, node, generation)))).await?;
        report.changed = true;
    }
    Ok(report)
}

fn was_recovered(survivor: &Survivor) -> bool {
    survivor.generation > 0 && survivor.others.is_empty() && !survivor.is_unfinished
}

/// The node's zones that need a recovery. If none does, its first zone stands for all.
async fn groups_to_recover(deployment: &Deployment, node: NodeInRegion<'_>) -> Result<Vec<(Nodes, Survivor)>, Error> {
    let (mut groups, address) = (vec![], node.node.address());
    for zone in deployment.topology.zones_on(&node.node.name, &deployment.volume(None)?.name) {
        let nodes = Nodes::of(deployment.for_zone(zone)?)?;
        if !nodes.group.is_formed_in(&node.region.name).await? {
            continue;
        }
        if !zone.is_first() {
            // A node that has just started opens its further zones in the background.
            deployment
                .context
                .wait_for_answer("a cluster to answer", OPENS_WITHIN)
                .retry(|| nodes.quick.health(&address))
                .await?;
        }
        match nodes.survivor(&address).await {
            Ok(survivor) => groups.push((nodes, survivor)),
            Err(error) if !zone.is_first() && error.what.ends_with("it has no volume") => {
                deployment
                    .context
                    .note(&format!("zone {zone} has never heard of the volume on this node, so it is not recovered"));
            }
            Err(error) => return Err(error),
        }
    }
    let (needy, mut others): (Vec<_>, Vec<_>) =
        groups.into_iter().partition(|(_, it)| it.is_unfinished || !(it.has_majority || was_recovered(it)));
    others.truncate(1);
    let groups = Some(if needy.is_empty() { others } else { needy }).filter(|groups| !groups.is_empty());
    groups.ok_or_else(|| Error::invalid(format!("{} has no zone of this volume", node.node.name), "see `farshore zone list`"))
}

/// Checks each zone, and returns the generation of the recovery. Claims it, unless this is a dry run.
async fn decide(
    groups: &[(Nodes, Survivor)],
    node: NodeInRegion<'_>,
    options: &RecoverOptions,
    report: &mut Recovery,
) -> Result<u32, Error> {
    let looks = Vec::from_iter(groups.iter().map(|(nodes, survivor)| nodes.look(node, survivor.clone())));
    let (mut situations, claims) = tokio::join!(join_all(looks), Claims::read(&groups[0].0.group, &report.volume));
    let mut generation = 0;
    for situation in &mut situations {
        situation.silent_buckets.clone_from(&claims.silent);
        situation.check(options.force)?;
        generation = generation.max(situation.generation(claims.highest)?);
        for name in situation.silent() {
            if !report.silent.contains(&name) {
                report.silent.push(name);
            }
        }
        for ahead in situation.ahead() {
            match report.ahead.iter_mut().find(|known| known.name == ahead.name) {
                Some(known) => known.entries += ahead.entries,
                None => report.ahead.push(ahead),
            }
        }
    }
    if !options.dry_run {
        situations[0].check_confirmed(&report.silent, &options.confirm_dead)?;
        claims.claim(generation, &options.node).await?;
    }
    Ok(generation)
}

/// Starts the node and its region's embedded bucket, if they belong to this machine. `farshore up` would start the lost nodes too.
async fn start_here(deployment: &Deployment, node: NodeInRegion<'_>) -> Result<(), Error> {
    let name = &node.node.name;
    let root = deployment.dir.node(name);
    let further = root.join("volumes").join(&deployment.volume(None)?.name);
    let has_directory = [root, further].iter().any(|directory| directory.join(NODE_IDENTITY).exists());
    let is_down = deployment.supervisor.as_ref().is_some_and(|it| !it.runs(&deployment.dir, &Process::Node(name.clone())));
    if has_hosts(deployment)? || !has_directory || !is_down {
        return Ok(());
    }
    deployment.context.note(&format!("{name} does not run, so this command starts it"));
    deployment.start_bucket(node.region).await?;
    deployment.start_node(name).await
}

/// Calls nodes, whether their clusters have a leader or not.
struct Nodes {
    /// The zone that is called.
    group: Deployment,
    quick: AdminClient,
    /// For the calls in which a node reads its log.
    patient: AdminClient,
}

impl Nodes {
    fn of(group: Deployment) -> Result<Nodes, Error> {
        Ok(Nodes { quick: group.admin(PATIENCE)?, patient: group.admin(group.context.for_each_call(RECOVER_WITHIN))?, group })
    }

    async fn survivor(&self, address: &str) -> Result<Survivor, Error> {
        let fix = "name a node that has its directory, and start it on its host; `farshore status` shows the nodes";
        self.quick.health(address).await.map_err(|error| Error::failed(error.to_string(), fix))?;
        match self.patient.call(address, &AdminCall::Survivor).await {
            Ok(answer) => Ok(answer.try_into()?),
            Err(error) => Err(Error::failed(error.to_string(), "the node must have its directory, and run this version")),
        }
    }

    /// The standing of a region's leader, or else that of its most up-to-date node.
    async fn standing(&self, region: &RegionSpec) -> Option<Standing> {
        let (call, addresses) = (AdminCall::Handover { step: HandoverCall::Standing { heard: None } }, member_addresses(region));
        let answers = join_all(addresses.iter().map(|address| self.quick.call(address, &call))).await;
        let standings = answers.into_iter().flatten().flat_map(Standing::try_from);
        standings.max_by_key(|node| (node.leader.is_some(), node.newest.rank(), node.applied))
    }

    /// Asks the survivor's peers and the other clusters at once. Changes nothing.
    async fn look(&self, node: NodeInRegion<'_>, survivor: Survivor) -> Situation {
        let answering = survivor.others.iter().filter(|other| other.answers == Some(true));
        let peers = answering.map(|peer| async { Some((peer.name.clone(), self.survivor(&peer.address).await.ok()?.standing)) });
        let others = self.group.topology.clusters().filter(|region| region.name != node.region.name);
        let regions = others.map(|region| async { (region.name.clone(), self.standing(region).await) });
        let (peers, regions) = tokio::join!(join_all(peers), join_all(regions));
        Situation {
            node: node.node.name.clone(),
            region: node.region.name.clone(),
            peers: peers.into_iter().flatten().collect(),
            regions,
            silent_buckets: vec![],
            survivor,
        }
    }

    /// Repeats the order until the node has started its epoch.
    async fn order(&self, context: &Context, node: NodeInRegion<'_>, generation: u32) -> Result<(), Error> {
        let (name, address, call) = (&node.node.name, node.node.address(), AdminCall::Recover { generation });
        let task = context.task(format!("recovering {name}"), Unit::Nothing, None);
        let wait = context.wait(format!("{name} to start its epoch"), context.limit(RECOVER_WITHIN));
        let ask = || async { self.patient.call(&address, &call).await.inspect_err(|error| task.set_message(&error.to_string())) };
        match wait.retry(ask).await {
            Ok(_) => Ok(()),
            Err(error) if error.is_transient() => {
                let what = format!("the recovery is not finished: {error}");
                Err(Error::timed_out(what, "the node goes on by itself; repeat the command to wait for it"))
            }
            Err(error) => Err(error.into()),
        }
    }
}
