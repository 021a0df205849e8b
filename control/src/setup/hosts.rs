//! A deployment whose nodes run on several hosts, under systemd (decision 0093).
//!
//! No command starts or stops a process there, though an invited node restarts on request, and no host's directory is the deployment's. The volume keeps the topology that was applied last,
//! and each command that changes the deployment first derives this host's `world.json` from it.

use super::bootstrap;
use crate::deployment::Deployment;
use crate::deployment::Directory;
use crate::deployment::record::{Change, Record};
use crate::deployment::running::has_hosts;
use crate::enrollment::declaration;
use crate::error::Error;
use farshore_client::internal::connecting::any_volume;
use farshore_macros::boxed;
use farshore_types::Uuid;
use farshore_types::VolumeRecord;
use farshore_types::topology::{NodeInRegion, NodeSpec, Topology};
use farshore_types::zone::ZoneId;
use farshore_wire::admin::AdminCall;
use farshore_wire::admin_client::AdminError;
use std::time::Duration;

/// How long one node may take to answer.
const CALL_DEADLINE: Duration = Duration::from_secs(5);
/// How long a command waits for a node that an operator starts.
const START_MAX: Duration = Duration::from_secs(60);
/// Pause between two polls by a node whose cluster has no number yet.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// Updates this host's record from the running deployment. Returns `false` if the deployment is not founded yet.
#[boxed]
pub async fn adopt(deployment: &mut Deployment) -> Result<bool, Error> {
    adopt_without(deployment, None).await
}

/// The volume `skipped` is not asked if this host knows its ids.
pub(crate) async fn adopt_without(deployment: &mut Deployment, skipped: Option<&str>) -> Result<bool, Error> {
    declaration::catch_up(deployment).await?;
    refresh(deployment, skipped).await
}

/// The same without a look at the other hosts' topologies.
pub(crate) async fn refresh(deployment: &mut Deployment, skipped: Option<&str>) -> Result<bool, Error> {
    let known = Record::load(&deployment.dir)?;
    if !has_hosts(deployment)? || known.as_ref().is_some_and(Record::is_changing) {
        return Ok(true);
    }
    // A declared volume may be new, so one that is known to run is asked.
    let is_known = |name: &str| Some(name) != skipped && known.as_ref().is_some_and(|record| record.ids(name).is_some());
    let runs = deployment.topology.volumes().iter().find(|volume| is_known(&volume.name)).map(|volume| volume.name.clone());
    let first = deployment.for_volume(runs.as_deref())?;
    let client = first.admin(CALL_DEADLINE)?;
    let was_founded = known.as_ref().is_some_and(Record::was_founded);
    if !was_founded
        && client
            .health_of_all(&crate::caller::all_addresses(&deployment.topology))
            .await
            .iter()
            .flatten()
            .all(|node| node.volume.is_none())
    {
        return Ok(false);
    }
    let volume: VolumeRecord = first.call_primary(&AdminCall::Volume).await?.try_into()?;
    let is_ours = known.as_ref().and_then(|record| record.ids(&volume.name)).is_some_and(|(uuid, _)| uuid == volume.uuid);
    if was_founded && !is_ours {
        let what =
            format!("{} belongs to another volume than {} ({})", deployment.dir.root().display(), volume.name, volume.uuid);
        return Err(Error::invalid(what, "name another directory with --dir"));
    }
    let text = match Option::<String>::try_from(first.call_primary(&AdminCall::Topology).await?)? {
        Some(text) => text,
        None if is_ours => return Ok(false),
        None => {
            let fix = "run the command on the machine where `farshore up` or the first `farshore apply` was run";
            return Err(Error::failed(format!("no topology was applied to {} yet", volume.name), fix));
        }
    };
    let applied = Topology::parse(&text, "the applied topology")?;
    let mut record = Record::of_volume(&applied, &volume, known.clone());
    if let Some((known, name)) = known.as_ref().zip(skipped) {
        record.keep_volume(known, name);
    }
    let is_wanted = |name: &String| record.ids(name).is_none();
    for name in applied.volumes().iter().map(|other| other.name.clone()).filter(is_wanted).collect::<Vec<_>>() {
        let part = Deployment { topology: applied.only(&name).expect("the volume is declared"), ..first.clone() };
        record.take_volume(&part.call_primary(&AdminCall::Volume).await?.try_into()?);
    }
    // The node of this host refreshes the record too, and must not undo what a command has recorded meanwhile.
    if Record::load(&deployment.dir)? == known && known.as_ref() != Some(&record) {
        save(&record, &deployment.dir)?;
    }
    record.number(&mut deployment.topology);
    Ok(true)
}

/// Creates the clusters and the volume on nodes that run already. It can be repeated on the same machine.
#[boxed]
pub async fn bootstrap(deployment: &Deployment) -> Result<(), Error> {
    let regions = deployment.regions(None)?;
    // Ids that are in a bucket already must stay.
    let begun = Record::load(&deployment.dir)?.filter(|record| regions.iter().any(|region| record.is_marked(region)));
    let mut record = begun.unwrap_or_else(|| draw(&deployment.topology));
    record.change(&deployment.dir, &deployment.topology)?;
    save(&record, &deployment.dir)?;
    bootstrap::bootstrap(deployment, &mut record, &regions).await?;
    deployment.add_standby_nodes(&regions).await?;
    publish(deployment).await?;
    record.found(&regions);
    record.declare(&deployment.topology);
    record.save(&deployment.dir)
}

/// Stores the topology in the volume as the last applied one.
#[boxed]
pub async fn publish(deployment: &Deployment) -> Result<(), Error> {
    declaration::declare(deployment).await?;
    let call = AdminCall::TopologyApplied { text: deployment.topology.text.clone() };
    for part in deployment.created_volumes(None)? {
        part.call_primary(&call).await?;
    }
    Ok(())
}

/// Publishes the topology after a command has changed a cluster's nodes, if the topology has no other change.
pub async fn publish_nodes(deployment: &Deployment) -> Result<(), Error> {
    let record = Record::load(&deployment.dir)?.filter(|record| record.has_hosts() && !record.is_changing());
    match record.map(|record| record.change(&deployment.dir, &deployment.topology)) {
        Some(Ok(Change::Nodes)) => publish(deployment).await,
        _ => Ok(()),
    }
}

/// Gives the clusters their numbers before a node starts (law 23): those of this host's record, else of the volume, and in a deployment that is
/// not founded yet those of the file. A new mirror's node waits until `farshore apply` has added its cluster.
#[boxed]
pub async fn number_clusters(deployment: &mut Deployment, region: &str) -> Result<(), Error> {
    let known = Record::load(&deployment.dir)?;
    let has_own = known.as_ref().is_some_and(|record| record.cluster_of(region).is_some());
    let has_all =
        known.as_ref().is_some_and(|record| deployment.topology.clusters().all(|it| record.cluster_of(&it.name).is_some()));
    if has_all {
        return Ok(());
    }
    let (client, nodes) = (deployment.admin(CALL_DEADLINE)?, crate::caller::all_addresses(&deployment.topology));
    let mut is_waiting = false;
    let volume = loop {
        match any_volume(&client, &nodes).await {
            Ok((_, volume)) if has_own || volume.region(region).is_some_and(|own| own.cluster.is_some()) => break Some(volume),
            Err(_) if has_own => return Ok(()),
            Err(_)
                if known.is_none()
                    && !is_waiting
                    && client.health_of_all(&nodes).await.iter().flatten().all(|node| node.volume.is_none()) =>
            {
                break None;
            }
            _ if std::mem::replace(&mut is_waiting, true) => {}
            Ok(_) => {
                tracing::info!("waiting until a cluster says which number {region} has; `farshore apply` gives a new mirror one")
            }
            Err(error) => tracing::info!("waiting until a cluster says which number {region} has: {error}"),
        }
        tokio::time::sleep(ASK_EVERY).await;
    };
    // A command on this host may have changed the record during the wait.
    let mut record = Record::load(&deployment.dir)?.unwrap_or_else(|| draw(&deployment.topology));
    if let Some(volume) = volume {
        record.take_clusters(&volume);
    }
    record.number(&mut deployment.topology);
    save(&record, &deployment.dir)
}

/// A call that a running node answers. One of a further set has no zone 0, and perhaps no group yet.
pub fn probe_of(topology: &Topology, node: &str) -> AdminCall {
    if topology.set_of_node(node).is_some() { AdminCall::Groups } else { AdminCall::Health }
}

/// Waits until a node answers. An operator has to start the node on its host.
pub async fn await_node(deployment: &Deployment, member: NodeInRegion<'_>) -> Result<(), Error> {
    let (client, name, address) =
        (deployment.admin(CALL_DEADLINE)?.for_zone(ZoneId::FIRST), &member.node.name, member.node.address());
    let call = probe_of(&deployment.topology, name);
    let answered =
        deployment.context.wait_for_answer(format!("{name} to start"), START_MAX).retry(|| client.call(&address, &call)).await;
    let (start, otherwise) = if deployment.dir.is_enrolled() {
        ("farshore up".to_owned(), format!("; if that host is lost, run `farshore node remove {name}`"))
    } else {
        (format!("systemctl enable --now farshore-node@{name}"), String::new())
    };
    let fix = format!("start it on its host with `{start}`, then repeat the command{otherwise}");
    answered.map(drop).map_err(|error| Error::unavailable(format!("{name} does not answer: {error}"), fix))
}

/// A digest of what a node reads only when it starts.
pub fn settings(topology: &Topology, node: &NodeSpec) -> String {
    let of_volumes: Vec<_> = topology.volumes().iter().map(|volume| (volume.full_sync_every, volume.audit)).collect();
    let mut text = format!("{:?}", (topology.raft, topology.log, topology.witness(), of_volumes, topology.backup()));
    // With the defaults, the digest is that of a node that knows no scrub.
    let scrubs = topology.volumes().iter().filter(|volume| volume.scrub != Default::default());
    text.extend(scrubs.map(|volume| format!("{:?}", (&volume.name, volume.scrub))));
    text.extend(node.metrics.map(|address| address.to_string()));
    blake3::hash(text.as_bytes()).to_hex()[..16].to_owned()
}

/// Those of these nodes that do not run with the declared settings, each with the error if it does not answer. Each group of a node reports
/// the settings of its own volume.
pub(crate) async fn outdated<'a>(
    deployment: &Deployment,
    members: &[NodeInRegion<'a>],
) -> Result<Vec<(NodeInRegion<'a>, Option<AdminError>)>, Error> {
    let mut outdated: Vec<(NodeInRegion<'a>, _)> = vec![];
    for part in deployment.created_volumes(None)? {
        for zone in 0..part.applied_zones()? {
            let group = part.for_zone(ZoneId(zone))?;
            let all = crate::caller::all_addresses(&group.topology);
            let is_open = |member: &&NodeInRegion<'a>| outdated.iter().all(|(known, _)| known.node != member.node);
            let own = Vec::from_iter(members.iter().filter(is_open).filter(|it| all.contains(&it.node.address())).copied());
            let nodes = Vec::from_iter(own.iter().map(|member| member.node.address()));
            for (member, health) in own.into_iter().zip(group.admin(CALL_DEADLINE)?.health_of_all(&nodes).await) {
                if !health.as_ref().is_ok_and(|health| health.settings == settings(&group.topology, member.node)) {
                    outdated.push((member, health.err()));
                }
            }
        }
    }
    Ok(outdated)
}

/// Fails unless these nodes run with the declared settings.
pub(crate) async fn check_restarted(deployment: &Deployment, members: &[NodeInRegion<'_>]) -> Result<(), Error> {
    let described = |(member, error): (NodeInRegion<'_>, Option<AdminError>)| {
        format!("{}{}", member.node.name, error.map(|error| format!(" ({error})")).unwrap_or_default())
    };
    let behind = Vec::from_iter(outdated(deployment, members).await?.into_iter().map(described));
    if behind.is_empty() {
        return Ok(());
    }
    let fix = if deployment.dir.is_enrolled() {
        "on their hosts, start them with `farshore up`, or merge a `.newer` file beside the topology; then repeat the command"
    } else {
        "copy the topology to their hosts, run `systemctl restart farshore-node@NAME` on one after another, and repeat the command"
    };
    Err(Error::failed(format!("these nodes do not run with the declared settings: {}", behind.join(", ")), fix))
}

pub(crate) fn draw(topology: &Topology) -> Record {
    Record::draw(topology, || Uuid(rand::random())).on_hosts()
}

pub(crate) fn save(record: &Record, dir: &Directory) -> Result<(), Error> {
    dir.check_not_foreign()?;
    dir.create_root()?;
    record.save(dir)?;
    dir.create()
}

impl Deployment {
    /// The same deployment, ready for a change. With several hosts, this host's record is first brought up to date from the clusters.
    pub(crate) async fn adopted(&self) -> Result<Deployment, Error> {
        self.adopted_without(None).await
    }

    /// The same without asking the volume `skipped`, which may have lost its primary for good.
    pub(crate) async fn adopted_without(&self, skipped: Option<&str>) -> Result<Deployment, Error> {
        let mut deployment = self.clone();
        if adopt_without(&mut deployment, skipped).await? {
            return Ok(deployment);
        }
        Err(Error::refused(
            "no node has a volume yet",
            "start the nodes on their hosts; `farshore apply` then bootstraps the deployment",
        ))
    }
}
