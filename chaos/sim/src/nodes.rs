//! Starts, kills and restarts the nodes of a world, and sends calls to their leaders.

use crate::common::{Common, VOLUME};
use crate::dice::Dice;
use crate::disk::{SimDisk, copy_checkpoints, copy_state, rebuilt_state};
use crate::flips::Flippable;
use crate::host::SimHost;
use crate::net::{Group, Life, Net, SimTransport};
use crate::oracle::{NodeStorage, Place};
use crate::plant::{self, Fault};
use crate::resting;
use crate::upstream::SimUpstream;
use farshore_meta::kv::{Memory, Store};
use farshore_mirror::MirrorConfig;
use farshore_primary::host::SharedHost;
use farshore_primary::raft::PeerTransport;
use farshore_primary::raft::log::RaftLog;
use farshore_primary::raft::snapshot::Checkpoints;
use farshore_primary::raft::stored;
use farshore_primary::rest::GroupHost;
use farshore_primary::voting::VotingState;
use farshore_primary::zones::ZoneLinks;
use farshore_primary::{NodeConfig, NodeParts, SharedStore, local};
use farshore_types::zone::ZoneId;
use farshore_types::{ClusterId, NodeId, RaftIndex};
use farshore_wire::admin::{AdminAnswer, AdminCall, NewMember};
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The clusters of every world: the primary, and its mirror.
pub const US: ClusterId = ClusterId(0);
pub const EU: ClusterId = ClusterId(1);
/// A second mirror, which only [scripted](crate::scripted) worlds have.
pub const AP: ClusterId = ClusterId(2);
/// The number of voters in a cluster.
pub const NODES: u64 = 3;
/// A session may end after this time without a message.
pub const SESSION_LEASE: Duration = Duration::from_secs(5);
/// The interval between heartbeats, and the shortest and longest time after which a follower starts an election.
pub const HEARTBEAT: Duration = Duration::from_millis(100);
const ELECTION: (Duration, Duration) = (Duration::from_millis(500), Duration::from_millis(900));
/// The most attempts to find a leader that executes a call, and the pause between them.
const ATTEMPTS: usize = 400;
const PAUSE: Duration = Duration::from_millis(100);

/// The name of a cluster's region.
pub fn region_of(cluster: ClusterId) -> &'static str {
    ["us", "eu", "ap"][usize::from(cluster.0)]
}

/// Name and cluster of so many nodes in each of these clusters. Those beyond [`NODES`] are standby nodes.
pub fn names_of(clusters: &[ClusterId], count: u64) -> Vec<(String, ClusterId)> {
    let nodes = |&cluster: &ClusterId| (1..=count).map(move |id| (format!("{}-{id}", region_of(cluster)), cluster));
    clusters.iter().flat_map(nodes).collect()
}

/// An empty disk for each node.
pub fn storages(net: &Net) -> Vec<NodeStorage> {
    let storage = |at| NodeStorage {
        name: net.name(at),
        cluster: net.cluster(at),
        running: false,
        place: Place::Member,
        store: Memory::new(),
        disk: SimDisk::new(net.dice.clone()),
        checkpoints: Arc::new(Checkpoints::in_memory()),
        looked: Default::default(),
    };
    (0..net.count()).map(storage).collect()
}

/// The founding members of a group.
pub fn founders(net: &Net, group: impl Into<Group>) -> Vec<NewMember> {
    net.places(group).into_iter().take(NODES as usize).map(|at| member(net, at)).collect()
}

/// The node at a position, as it describes itself.
pub fn member(net: &Net, at: usize) -> NewMember {
    let id = net.places(net.group(at)).into_iter().filter(|other| *other <= at).count() as u64;
    NewMember { id, address: net.name(at), name: net.name(at) }
}

fn config(net: &Net, at: usize, full_sync_every_us: u64, machine: u32) -> NodeConfig {
    let (name, cluster) = (net.name(at), net.cluster(at));
    let id = NodeId(member(net, at).id);
    NodeConfig {
        region: region_of(cluster).to_owned(),
        name,
        volume: net.group(at).zone.group_name(VOLUME),
        cluster,
        id,
        peers: net.places(net.group(at)).into_iter().filter(|other| *other != at).map(|other| net.name(other)).collect(),
        machine,
        full_sync_every_us,
        checkpoint_entries: 100_000,
        log_retention: 8 << 30,
        session_lease: SESSION_LEASE,
        heartbeat: HEARTBEAT,
        election: ELECTION,
    }
}

/// Reaches the other zones of a node's cluster. Here an address names the group too, so one transport serves them all.
struct Links(Arc<SimTransport>);

impl ZoneLinks for Links {
    fn addresses(&self, zone: ZoneId) -> Vec<String> {
        self.0.net.addresses(Group { zone, ..self.0.net.group(self.0.from) })
    }

    fn transport(&self, _: ZoneId) -> Arc<dyn PeerTransport> {
        self.0.clone()
    }
}

/// Starts the node at a position from the contents of its disk.
pub async fn start(common: &Arc<Common>, at: usize, full_sync_every_us: u64) -> Result<(), String> {
    let (store, disk, checkpoints) = {
        let mut storages = common.oracle.storages();
        let storage = &mut storages[at];
        storage.running = true;
        (Flippable::new(storage.store.clone()), storage.disk.clone(), storage.checkpoints.clone())
    };
    let net = common.net.clone();
    let dead = Arc::new(AtomicBool::new(false));
    let machine: SharedHost = Arc::new(SimHost::new(common.dice.clone()));
    let group = common.rests.load(Ordering::Relaxed).then(|| Arc::new(GroupHost::on(machine.clone())));
    let transport = Arc::new(SimTransport { net: net.clone(), from: at, dead: dead.clone() });
    let parts = NodeParts {
        config: config(&net, at, full_sync_every_us, common.machine(at)),
        store: SharedStore::new(store.clone()),
        log: Arc::new(disk),
        checkpoints,
        transport: transport.clone(),
        host: group.clone().map_or(machine, |group| group),
    };
    let node = farshore_sim_node::start(parts).await;
    let node = node.map_err(|error| format!("{} does not start: {error}", net.name(at)))?;
    let life = Life::new(node.clone(), store, dead.clone());
    if let Some(group) = group {
        drop(SimRuntime::spawn(resting::run_timer(group, life.clone())));
    }
    let own = Arc::new(OnceLock::from(life.clone()));
    let zone = net.group(at).zone;
    node.set_zone_links(Arc::new(Links(transport)));
    let others = net.clusters().into_iter().filter(|cluster| *cluster != net.cluster(at));
    let others = others.map(|cluster| (cluster, net.addresses(Group { cluster, zone }))).collect();
    let witness = common.witness.get().filter(|_| zone.is_first()).map(|witness| witness.config(net.clone(), at, dead.clone()));
    let upstream = Arc::new(SimUpstream { net: net.clone(), from: at, dead, own });
    farshore_mirror::spawn(&node, upstream, MirrorConfig { others, witness });
    net.set_life(at, Some(life));
    common.trace.say(format!("{} starts", net.name(at)));
    Ok(())
}

/// The data that a killed node loses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The unflushed part of its log.
    Unflushed,
    /// Also its state, except for checkpoints: a power cut.
    State,
    /// Also the flushed entries of its log from some index on: a damaged log.
    Log,
    /// Everything: a replaced disk.
    Disk,
}

/// Kills the node at a position.
pub fn kill(common: &Arc<Common>, at: usize, loss: Loss) -> Result<(), String> {
    let Some(life) = common.net.life(at) else { return Ok(()) };
    // The oracle must read the applied entries before this disk loses them.
    common.oracle.look(vec![]);
    life.kill();
    common.net.set_life(at, None);
    let mut storages = common.oracle.storages();
    let storage = &mut storages[at];
    storage.running = false;
    lose(storage, &common.dice, loss)?;
    drop(storages);
    // The dead process runs on without any connection until its tasks have ended.
    drop(SimRuntime::spawn(async move { life.node.shutdown().await }));
    common.trace.say(format!("{} is killed and loses {loss:?}", common.net.name(at)));
    Ok(())
}

/// Copies the disk of the node at a position, as a kill would leave it now.
pub fn copy_disk(common: &Common, at: usize) -> Result<NodeStorage, String> {
    let mut copy = {
        let NodeStorage { name, cluster, place, store, disk, checkpoints, .. } = &common.oracle.storages()[at];
        let (name, store, disk, checkpoints) = (name.clone(), store.clone(), disk.clone(), checkpoints.clone());
        NodeStorage {
            name,
            cluster: *cluster,
            running: false,
            place: *place,
            store,
            disk,
            checkpoints,
            looked: Default::default(),
        }
    };
    lose(&mut copy, &common.dice, Loss::Unflushed)?;
    Ok(copy)
}

fn lose(storage: &mut NodeStorage, dice: &Arc<Dice>, loss: Loss) -> Result<(), String> {
    let text = |error: &dyn std::fmt::Display| error.to_string();
    let forgets = plant::is(Fault::VoteAfterLoss);
    if loss == Loss::Disk {
        storage.disk = SimDisk::new(dice.clone());
        storage.store = Memory::new();
        storage.checkpoints = Arc::new(Checkpoints::in_memory());
        storage.looked = Default::default();
        return if forgets { VotingState::Member.store(&storage.disk).map_err(|error| text(&error)) } else { Ok(()) };
    }
    storage.disk = storage.disk.survivor().map_err(|error| text(&error))?;
    let checkpoints = copy_checkpoints(&storage.checkpoints).map_err(|error| text(&error))?;
    if loss == Loss::Unflushed {
        storage.store = copy_state(&storage.store).map_err(|error| text(&error))?;
    } else {
        storage.store = rebuilt_state(&checkpoints).map_err(|error| text(&error))?;
        storage.looked = Default::default();
    }
    if loss == Loss::Log {
        let voting_state = if forgets { VotingState::Member } else { VotingState::healing("the log was damaged") };
        let from = RaftIndex(dice.between(1, storage.disk.durable().0.max(1) + 1));
        storage.disk.lose_from(from, &voting_state).map_err(|error| text(&error))?;
        // Purges the log up to the state's last entry, as consensus does at its start: a checkpoint already contains these
        // entries.
        let applied = local::applied(&*storage.store.read().map_err(|error| text(&error))?).map_err(|error| text(&error))?;
        if let Some(applied) = applied.log_id.map(|id| stored(id.index)).filter(|applied| *applied > storage.disk.durable()) {
            storage.disk.purge(applied).map_err(|error| text(&error))?;
        }
    }
    storage.checkpoints = Arc::new(checkpoints);
    Ok(())
}

/// Whether every other node of the cluster has lost nothing that it acknowledged, so that this node may lose something.
pub fn others_are_whole(common: &Common, at: usize) -> bool {
    let storages = common.oracle.storages();
    let cluster = storages[at].cluster;
    let is_whole = |storage: &NodeStorage| storage.place != Place::Lost && storage.disk.is_whole();
    storages.iter().enumerate().all(|(other, storage)| other == at || storage.cluster != cluster || is_whole(storage))
}

/// The position of a node that believes to lead the group, if there is one.
pub fn leader(net: &Net, group: impl Into<Group>) -> Option<usize> {
    net.places(group).into_iter().find(|at| net.life(*at).is_some_and(|life| life.node.consensus.is_leader()))
}

/// Sends a call to the group's leader, and repeats it until a leader has executed it.
pub async fn ask(common: &Arc<Common>, group: impl Into<Group>, call: AdminCall) -> Result<AdminAnswer, String> {
    let (group, mut last) = (group.into(), String::new());
    for _ in 0..ATTEMPTS {
        for at in common.net.places(group) {
            let Some(life) = common.net.life(at) else { continue };
            match life.node.admin(call.clone()).await {
                AdminAnswer::NotLeader { .. } => {}
                AdminAnswer::Failed { message } => last = message,
                answer => return Ok(answer),
            }
        }
        SimRuntime::sleep(PAUSE).await;
    }
    Err(format!("liveness: {group:?} did not carry out {call:?}: {last}"))
}
