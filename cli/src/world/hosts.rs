//! A world whose nodes run on several hosts, under systemd (decision 0093).
//!
//! No command starts or stops a process there, and no host's directory is the world's. The volume keeps the topology that was applied last,
//! and each command that changes the world first derives this host's `world.json` from it.

use super::record::{Change, WorldRecord};
use super::running::{self, call_primary};
use super::{WorldDir, begin};
use crate::error::CliError;
use crate::topology_file::World;
use crate::wait::{self, Wait};
use farshore_types::topology::{NodeInRegion, Topology};
use farshore_types::{Uuid, VolumeRecord};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::{AdminClient, AdminError, unexpected};
use futures::future::select_ok;
use std::time::Duration;

/// How long one node may take to answer.
const CALL_DEADLINE: Duration = Duration::from_secs(5);
/// How long a command waits for a node that an operator starts.
const START_MAX: Duration = Duration::from_secs(60);
/// Pause between two polls by a node whose cluster has no number yet.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// Whether the world has several hosts. A world that `up` has made never counts as such, wherever its nodes listen.
pub fn has_hosts(world: &World) -> Result<bool, CliError> {
    Ok(WorldRecord::load(&world.dir)?.map_or_else(|| world.topology.is_off_loopback(), |record| record.has_hosts()))
}

/// Updates this host's record from the running world. Returns `false` if the world is not founded yet.
pub async fn adopt(world: &mut World) -> Result<bool, CliError> {
    let known = WorldRecord::load(&world.dir)?;
    if !has_hosts(world)? || known.as_ref().is_some_and(WorldRecord::is_changing) {
        return Ok(true);
    }
    let client = world.admin(CALL_DEADLINE)?;
    let was_founded = known.as_ref().is_some_and(WorldRecord::was_founded);
    if !was_founded && client.health_of_all(&addresses(&world.topology)).await.iter().flatten().all(|node| node.volume.is_none())
    {
        return Ok(false);
    }
    let (_, volume) = running::patiently(|| running::volume(&client, &world.topology)).await?;
    let is_ours = known.as_ref().and_then(|record| record.ids(&volume.name)).is_some_and(|(uuid, _)| uuid == volume.uuid);
    if was_founded && !is_ours {
        let what = format!("{} belongs to another volume than {} ({})", world.dir.root().display(), volume.name, volume.uuid);
        return Err(CliError::usage(what, "name another directory with --dir"));
    }
    let text = match call_primary(&client, &world.topology, &AdminCall::Topology).await? {
        AdminAnswer::Topology { text: Some(text) } => text,
        AdminAnswer::Topology { text: None } if is_ours => return Ok(false),
        AdminAnswer::Topology { text: None } => {
            let mend = "run the command on the machine where `farshore up` or the first `farshore apply` was run";
            return Err(CliError::failed(format!("no topology was applied to {} yet", volume.name), mend));
        }
        other => return Err(unexpected("the primary", &other).into()),
    };
    let record = WorldRecord::of_volume(&Topology::parse(&text, "the applied topology")?, &volume, known);
    save(&record, &world.dir)?;
    record.number(&mut world.topology);
    Ok(true)
}

/// Creates the clusters and the volume on nodes that run already. It can be repeated on the same machine.
pub async fn found(world: &World) -> Result<(), CliError> {
    let regions = world.regions(None)?;
    // Ids that are in a bucket already must stay.
    let begun = WorldRecord::load(&world.dir)?.filter(|record| regions.iter().any(|region| record.is_marked(region)));
    let mut record = begun.unwrap_or_else(|| draw(&world.topology));
    record.change(&world.dir, &world.topology)?;
    save(&record, &world.dir)?;
    begin::begin(world, &mut record, &regions).await?;
    publish(world).await?;
    record.found(&regions);
    record.declare(&world.topology);
    record.save(&world.dir)
}

/// Stores the topology in the volume as the last applied one.
pub async fn publish(world: &World) -> Result<(), CliError> {
    let call = AdminCall::TopologyApplied { text: world.topology.text.clone() };
    call_primary(&world.admin(CALL_DEADLINE)?, &world.topology, &call).await.map(drop)
}

/// Publishes the topology after a command has changed a cluster's nodes, if the topology has no other change.
pub async fn publish_nodes(world: &World) -> Result<(), CliError> {
    let record = WorldRecord::load(&world.dir)?.filter(|record| record.has_hosts() && !record.is_changing());
    match record.map(|record| record.change(&world.dir, &world.topology)) {
        Some(Ok(Change::Nodes)) => publish(world).await,
        _ => Ok(()),
    }
}

/// Gives the clusters their numbers before a node starts (law 23): those of this host's record, else of the volume, and in a world that is
/// not founded yet those of the file. A new mirror's node waits until `farshore apply` has added its cluster.
pub async fn number_clusters(world: &mut World, region: &str) -> Result<(), CliError> {
    let known = WorldRecord::load(&world.dir)?;
    let has_own = known.as_ref().is_some_and(|record| record.cluster_of(region).is_some());
    let has_all = known.as_ref().is_some_and(|record| world.topology.clusters().all(|it| record.cluster_of(&it.name).is_some()));
    if has_all {
        return Ok(());
    }
    let (client, nodes) = (world.admin(CALL_DEADLINE)?, addresses(&world.topology));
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
    let mut record = known.unwrap_or_else(|| draw(&world.topology));
    if let Some(volume) = volume {
        record.take_clusters(&volume);
    }
    record.number(&mut world.topology);
    save(&record, &world.dir)
}

/// Returns the address of the first leader that is found through these nodes, and that leader's record of the volume.
pub async fn any_volume(client: &AdminClient, nodes: &[String]) -> Result<(String, VolumeRecord), AdminError> {
    let ask = async |node: &String| match client.call_leader(std::slice::from_ref(node), &AdminCall::Volume).await? {
        (address, AdminAnswer::Volume { volume }) => Ok((address, volume)),
        (address, other) => Err(unexpected(&address, &other)),
    };
    // Prefers a refusal as the error, because it explains more than an unreachable node.
    let refusal = std::sync::Mutex::new(None);
    let keep_refusal = |error: &AdminError| {
        if let (false, Ok(mut refusal)) = (error.is_transient(), refusal.lock()) {
            *refusal = Some(error.clone());
        }
    };
    let found = select_ok(nodes.iter().map(|node| Box::pin(async { ask(node).await.inspect_err(keep_refusal) })))
        .await
        .map(|(found, _)| found);
    found.map_err(|last| refusal.into_inner().ok().flatten().unwrap_or(last))
}

/// Waits until a node answers. An operator has to start the node on its host.
pub async fn await_node(world: &World, member: NodeInRegion<'_>) -> Result<(), CliError> {
    let (client, name, address) = (world.admin(CALL_DEADLINE)?, &member.node.name, member.node.address());
    let answered = Wait::new(format!("{name} to start"), wait::patience(START_MAX)).retry(|| client.health(&address)).await;
    let mend = format!("start it on its host with `systemctl enable --now farshore-node@{name}`, then repeat the command");
    answered.map(drop).map_err(|error| CliError::failed(format!("{name} does not answer: {error}"), mend))
}

/// A digest of what nodes read only when they start.
pub fn settings(topology: &Topology) -> String {
    let of_volumes: Vec<_> = topology.volumes().iter().map(|volume| (volume.full_sync_every, volume.audit)).collect();
    let text = format!("{:?}", (topology.raft, topology.log, topology.witness(), of_volumes, topology.backup()));
    blake3::hash(text.as_bytes()).to_hex()[..16].to_owned()
}

/// Fails unless these nodes run with the declared settings.
pub async fn check_restarted(world: &World, members: &[NodeInRegion<'_>]) -> Result<(), CliError> {
    let nodes: Vec<String> = members.iter().map(|member| member.node.address()).collect();
    let (health, wanted) = (world.admin(CALL_DEADLINE)?.health_of_all(&nodes).await, settings(&world.topology));
    let behind = members.iter().zip(health).filter(|(_, health)| !health.as_ref().is_ok_and(|health| health.settings == wanted));
    let cause = |health: Result<_, AdminError>| health.err().map(|error| format!(" ({error})")).unwrap_or_default();
    let behind: Vec<String> = behind.map(|(member, health)| format!("{}{}", member.node.name, cause(health))).collect();
    if behind.is_empty() {
        return Ok(());
    }
    let mend = "copy the topology to their hosts, run `systemctl restart farshore-node@NAME` on one after another, and repeat the command";
    Err(CliError::failed(format!("these nodes do not run with the declared settings: {}", behind.join(", ")), mend))
}

fn addresses(topology: &Topology) -> Vec<String> {
    topology.nodes().map(|member| member.node.address()).collect()
}

fn draw(topology: &Topology) -> WorldRecord {
    WorldRecord::draw(topology, || Uuid(rand::random())).on_hosts()
}

fn save(record: &WorldRecord, dir: &WorldDir) -> Result<(), CliError> {
    dir.check_not_foreign()?;
    dir.create_root()?;
    record.save(dir)?;
    dir.create()
}
