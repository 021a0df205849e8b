//! One volume's Raft group in a node's process: opens its directory, starts its tasks, watches it, and stops it.

use crate::zones::Placement;
use crate::{RunConfig, RunError, layout, start};
use farshore_mirror::GrpcUpstream;
use farshore_primary::audit::AuditLog;
use farshore_primary::boot::{self, BootError, Footprint, Identity, OnDisk};
use farshore_primary::clock::ClockHistory;
use farshore_primary::grpc::{Group, GrpcTransport, SharedCalls};
use farshore_primary::host::{Host, OsHost};
use farshore_primary::rest::GroupHost;
use farshore_primary::{NodeConfig, NodeParts, SharedStore};
use farshore_types::NodeId;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// Interval at which the process checks whether a group has failed.
const WATCH: Duration = Duration::from_millis(100);
/// Shortest interval at which a group's metrics are updated.
const MEASURE: Duration = Duration::from_millis(900);
/// The same for a group that rests.
const MEASURE_RESTING: Duration = Duration::from_secs(5);
/// Interval at which the clock's history is saved. A crash delays what expires by at most so long.
const SAVE_CLOCK: Duration = Duration::from_secs(600);

/// A group that runs.
pub struct Running {
    pub group: Group,
    directory: PathBuf,
    companion: Option<JoinHandle<()>>,
}

/// Draws a random node id. It has 53 bits, so that every JSON reader keeps it exact, and is never 0, which means "no id".
fn draw() -> NodeId {
    let [a, b, c, d, e, f, g, h, ..] = OsHost.random();
    NodeId((u64::from_le_bytes([a, b, c, d, e, f, g, h]) >> 11).max(1))
}

/// Blocks, for long if the state must be rebuilt.
fn open(node: &NodeConfig, directory: &Path, footprint: Footprint) -> Result<OnDisk, BootError> {
    layout::finish_removal(directory).map_err(|error| BootError::Io { path: directory.to_owned(), error })?;
    let drawn = node.id == NodeId(0);
    let identity = Identity {
        volume: node.volume.clone(),
        cluster: node.cluster,
        node: if drawn { draw() } else { node.id },
        name: node.name.clone(),
    };
    if directory.join(layout::UNVERIFIED).exists() {
        tracing::warn!("the last process died before it had verified the state, which is rebuilt");
        boot::distrust(directory);
    }
    set_unverified(directory, true);
    let disk = boot::open_with(directory, &identity, drawn, node.peers.is_empty(), footprint);
    disk.and_then(|disk| disk.check_version(node.machine).and(Ok(disk))).inspect_err(|_| set_unverified(directory, false))
}

fn set_unverified(directory: &Path, is_unverified: bool) {
    let path = directory.join(layout::UNVERIFIED);
    let changed = if is_unverified { std::fs::write(&path, "") } else { std::fs::remove_file(&path) };
    // A state that is new or rebuilt has no such file.
    if let Some(error) = changed.err().filter(|error| error.kind() != std::io::ErrorKind::NotFound) {
        tracing::warn!(%error, path = %path.display(), "could not record whether the state is verified");
    }
}

impl Running {
    pub async fn start(
        config: RunConfig,
        footprint: Footprint,
        shared: Arc<SharedCalls>,
        placement: Option<Arc<Placement>>,
    ) -> Result<Running, RunError> {
        let RunConfig { mut node, directory, mirror, examiner, tls, settings, audit, companion, .. } = config;
        let (of, at) = (node.clone(), directory.clone());
        let opened = tokio::task::spawn_blocking(move || open(&of, &at, footprint)).await;
        let disk = opened.map_err(|error| RunError::Stopped { why: error.to_string(), directory: directory.clone() })??;
        node.id = disk.node;
        let audit = audit.map(|spec| AuditLog::open(&directory.join(layout::AUDIT), spec)).transpose();
        let audit = audit.map_err(|error| RunError::Audit { error, directory: directory.clone() })?;
        let host = Arc::new(GroupHost::default());
        let transport = GrpcTransport::new(tls.clone(), node.volume.clone(), node.cluster).sharing(shared, host.clone());
        let parts = NodeParts {
            config: node,
            store: SharedStore::new(disk.store),
            log: disk.log,
            checkpoints: disk.checkpoints,
            transport: Arc::new(transport),
            host: host.clone(),
        };
        let node = start(parts).await?;
        if let Some(history) = std::fs::read(directory.join(layout::CLOCK)).ok().as_deref().and_then(ClockHistory::decode) {
            *node.observations.clock() = history;
        }
        node.peers.ask_on_return(&node.host);
        if let Some(examiner) = examiner {
            node.set_examiner(examiner);
        }
        if let Some(audit) = audit {
            node.set_audit_log(audit);
        }
        if let Some(placement) = placement {
            placement.link(&node, tls.clone());
        }
        farshore_mirror::spawn(&node, Arc::new(GrpcUpstream::new(tls, &node)), mirror);
        let companion = companion.map(|companion| tokio::spawn(companion(node.clone())));
        Ok(Running { group: Group { node, host, settings: settings.into() }, directory, companion })
    }

    async fn save_clock(&self) {
        let (path, bytes) = (self.directory.join(layout::CLOCK), self.group.node.observations.clock().encode());
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || farshore_disk::write_durably(&path, &bytes, 0o644)).await {
            tracing::debug!(%error, "the clock's history was not saved, so a restart delays what expires");
        }
    }

    /// Keeps the group's metrics, audit log and clock's history up to date. Returns when the group cannot go on, with the reason.
    pub async fn watch(&self) -> String {
        let (node, mut measured, mut saved) = (&self.group.node, None, Instant::now());
        let mut is_verified = false;
        loop {
            node.state.verify_if_due(&node.host);
            if !is_verified && node.state.is_verified() {
                is_verified = true;
                set_unverified(&self.directory, false);
            }
            let interval = if node.host.is_resting() { MEASURE_RESTING } else { MEASURE };
            if measured.is_none_or(|at: Instant| at.elapsed() >= interval) {
                node.update_metrics(&self.directory);
                measured = Some(Instant::now());
            }
            node.audit_log().inspect(|log| log.prune(&node.observations, node.host.wall_us()));
            if saved.elapsed() >= SAVE_CLOCK {
                self.save_clock().await;
                saved = Instant::now();
            }
            node.host.pause(WATCH).await;
            if let Some(why) = node.registry.stop_reason() {
                return why;
            }
            if let Err(fatal) = node.consensus.is_initialized().await {
                return fatal;
            }
        }
    }

    /// Hands the leadership to another node before a planned stop, so that no call waits for an election.
    pub async fn hand_over_leadership(&self) {
        self.group.host.wake();
        self.group.node.peers.begin_stop();
        if let Err(why) = self.group.node.transfer_leadership().await {
            tracing::info!(%why, "the leadership was not handed over");
        }
    }

    /// Begins to flush the state after a planned stop, which spares the next start a rebuild.
    pub fn flush_state(&self) -> JoinHandle<()> {
        let directory = self.directory.clone();
        tokio::task::spawn_blocking(move || {
            if let Err(error) = boot::record_stop(&directory) {
                tracing::warn!(%error, "the state was not flushed, so the next start may rebuild it");
            }
        })
    }

    /// Stops the group. `failure` is what [`Running::watch`] has returned; it is no error if the cluster has taken the node out.
    pub async fn stop(&self, failure: Option<String>) -> Result<(), RunError> {
        self.companion.iter().for_each(JoinHandle::abort);
        self.group.node.shutdown().await;
        self.group.host.wake();
        if failure.is_none() {
            self.save_clock().await;
        }
        let failure = failure.filter(|_| !self.group.node.peers.is_removed());
        failure.iter().for_each(|why| boot::record_failure(&self.directory, why));
        set_unverified(&self.directory, false);
        failure.map_or(Ok(()), |why| Err(RunError::Stopped { why, directory: self.directory.clone() }))
    }
}
