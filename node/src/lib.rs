//! Runs one node of a metadata cluster as a process: its directory, consensus, mirror tail and listener. Every node has all of
//! them, because the cluster's role comes from its state (law 23).
//!
//! To run a whole node of a topology, find the [`Deployment`] by a [`Location`], and give the result of [`configure`] to [`run`].

mod backup;
mod bucket_witness;
mod declared;

pub use declared::{configure, find_node};
pub use farshore_control::{Deployment, Directory, Error, ErrorKind, Location};
pub use farshore_mirror::{MirrorConfig, witness};

use farshore_mirror::GrpcUpstream;
use farshore_primary::admin::Examiner;
use farshore_primary::audit::AuditLog;
use farshore_primary::boot::{self, BootError, Identity};
use farshore_primary::grpc::{self, GrpcTransport, ServeError};
use farshore_primary::host::{Host, OsHost};
use farshore_primary::{Node, NodeConfig, NodeParts, SharedStore, StartError};
use farshore_types::NodeId;
use farshore_types::topology::AuditSpec;
use farshore_wire::tls::Identity as TlsIdentity;
use futures::future::BoxFuture;
use openraft::TokioRuntime;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Interval at which the process checks whether its node has failed.
const WATCH: Duration = Duration::from_millis(100);
/// Interval at which the process updates its metrics.
const MEASURE: Duration = Duration::from_secs(1);

/// How long open streams may take to end after a shutdown request; then the process exits anyway.
const CLOSE: Duration = Duration::from_secs(3);

/// The configuration of the node to run.
#[derive(Clone)]
pub struct RunConfig {
    pub node: NodeConfig,
    pub listen: SocketAddr,
    /// Must hold a node certificate.
    pub tls: TlsIdentity,
    /// A digest of the settings, by which operators see whether the node has read the present ones.
    pub settings: String,
    pub directory: PathBuf,
    pub mirror: MirrorConfig,
    /// `None`: the node runs no checks for `farshore doctor`.
    pub examiner: Option<Examiner>,
    pub audit: Option<AuditSpec>,
    pub companion: Option<BackgroundTask>,
}

/// A task that runs as long as the node, for work on buckets, which consensus cannot reach. [`configure`] makes the one that
/// writes the backups.
pub type BackgroundTask = Arc<dyn Fn(Arc<Node>) -> BoxFuture<'static, ()> + Send + Sync>;

/// The node did not start, or stopped by itself.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error(transparent)]
    Serve(#[from] ServeError),
    #[error(transparent)]
    Boot(#[from] BootError),
    #[error(transparent)]
    Start(#[from] StartError),
    #[error("cannot open the audit log in {}: {error}", directory.display())]
    Audit { error: std::io::Error, directory: PathBuf },
    #[error("the node stopped: {why}; its directory is {}", directory.display())]
    Stopped { why: String, directory: PathBuf },
}

/// Draws a random node id. It has 53 bits, so that every JSON reader keeps it exact, and is never 0, which means "no id".
fn draw() -> NodeId {
    let [a, b, c, d, e, f, g, h, ..] = OsHost.random();
    NodeId((u64::from_le_bytes([a, b, c, d, e, f, g, h]) >> 11).max(1))
}

/// Hands the leadership to another node before a planned stop, so that no call waits for an election.
async fn hand_over_leadership(node: &Node) {
    node.peers.begin_stop();
    if let Err(why) = node.transfer_leadership().await {
        tracing::info!(%why, "the leadership was not handed over");
    }
}

/// Starts a node on tokio.
// Boxed and never inlined, so that consensus, which takes a minute, is compiled once, here, and not in each binary and its tests.
#[inline(never)]
pub fn start(parts: NodeParts) -> BoxFuture<'static, Result<Arc<Node>, StartError>> {
    Box::pin(Node::start::<TokioRuntime>(parts))
}

/// Runs a node until `shutdown`, or until it cannot go on.
// Boxed and never inlined for the same reason.
#[inline(never)]
pub fn run(config: RunConfig, shutdown: BoxFuture<'static, ()>) -> BoxFuture<'static, Result<(), RunError>> {
    Box::pin(serve(config, shutdown))
}

async fn serve(config: RunConfig, shutdown: BoxFuture<'static, ()>) -> Result<(), RunError> {
    // Binds the port first, so that a port in use is reported before any file is opened.
    let bound = grpc::bind(config.listen).await?;
    let RunConfig { mut node, directory, mirror, examiner, tls, settings, audit, companion, .. } = config;
    let drawn = node.id == NodeId(0);
    let identity = Identity {
        volume: node.volume.clone(),
        cluster: node.cluster,
        node: if drawn { draw() } else { node.id },
        name: node.name.clone(),
    };
    let disk = boot::open(&directory, &identity, drawn, node.peers.is_empty())?;
    disk.check_version(node.machine)?;
    node.id = disk.node;
    let audit = audit.map(|spec| AuditLog::open(&directory.join("audit"), spec)).transpose();
    let audit = audit.map_err(|error| RunError::Audit { error, directory: directory.clone() })?;
    let transport = Arc::new(GrpcTransport::new(tls.clone(), node.volume.clone(), node.cluster));
    let parts = NodeParts {
        config: node,
        store: SharedStore::new(disk.store),
        log: disk.log,
        checkpoints: disk.checkpoints,
        transport,
        host: Arc::new(OsHost),
    };
    let node = start(parts).await?;
    node.peers.ask_on_return(&node.host);
    if let Some(examiner) = examiner {
        node.set_examiner(examiner);
    }
    if let Some(audit) = audit {
        node.set_audit_log(audit);
    }
    let companion = companion.map(|companion| tokio::spawn(companion(node.clone())));
    farshore_mirror::spawn(&node, Arc::new(GrpcUpstream::new(tls.clone(), &node)), mirror);
    tracing::info!(name = %node.config.name, listen = %config.listen, "the node runs");
    let asked = AtomicBool::new(false);
    let stopped = async {
        let (mut expires, mut measured) = (0, None);
        loop {
            if measured.is_none_or(|at: Instant| at.elapsed() >= MEASURE) {
                node.update_metrics(&directory);
                measured = Some(Instant::now());
            }
            if std::mem::replace(&mut expires, tls.expires()) != expires {
                farshore_primary::telemetry::certificate_expires(&node.config.name, expires);
            }
            node.audit_log().inspect(|log| log.prune(node.host.wall_us()));
            tokio::time::sleep(WATCH).await;
            if asked.load(Ordering::Relaxed) {
                std::future::pending::<()>().await;
            }
            if let Some(why) = node.registry.stop_reason() {
                return why;
            }
            if let Err(fatal) = node.consensus.is_initialized().await {
                return fatal;
            }
        }
    };
    let (close, closing) = tokio::sync::oneshot::channel::<()>();
    let serving = bound.serve(node.clone(), tls.clone(), &settings, async {
        shutdown.await;
        asked.store(true, Ordering::Relaxed);
        hand_over_leadership(&node).await;
        // The listener waits for open streams, so they end first.
        node.registry.stop();
        let _ = close.send(());
    });
    let overdue = async {
        match closing.await {
            Ok(()) => tokio::time::sleep(CLOSE).await,
            Err(_) => std::future::pending().await,
        }
    };
    let result = tokio::select! {
        biased;
        served = serving => served.map_err(RunError::from),
        () = overdue => Ok(()),
        why = stopped => if node.peers.is_removed() { Ok(()) } else { Err(RunError::Stopped { why, directory: directory.clone() }) },
    };
    companion.inspect(|task| task.abort());
    node.shutdown().await;
    if matches!(result, Err(RunError::Stopped { .. })) {
        boot::distrust(&directory);
    }
    result
}
