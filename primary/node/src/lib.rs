//! Runs one node of a metadata cluster as a process: its directory, consensus, mirror tail and listener. Every node has all of
//! them, because the cluster's role comes from its state (law 23).
//!
//! To run a whole node of a topology, find the [`Deployment`] by a [`Location`], and give the result of [`configure_volumes`] to
//! [`run_volumes`]. The node runs a Raft group for each volume of its region. [`configure`] and [`run`] do the same for one volume alone.

mod backup;
mod bucket_witness;
mod declared;
mod group;
mod groups;
mod keeper;
mod layout;
mod owner;
mod place;
mod zones;

pub use declared::{Volumes, configure, configure_volumes, find_node};
pub use farshore_control::{Deployment, Directory, Error, ErrorKind, Location};
pub use farshore_mirror::{MirrorConfig, witness};
pub use farshore_primary_tokio::start;

use declared::Declared;
use farshore_primary::admin::Examiner;
use farshore_primary::boot::BootError;
use farshore_primary::grpc::{self, ServeError};
use farshore_primary::{Node, NodeConfig, StartError};
use farshore_types::topology::AuditSpec;
use farshore_wire::tls::Identity as TlsIdentity;
use futures::future::BoxFuture;
use groups::Groups;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Interval at which the process looks whether its certificate has changed.
const CERTIFICATE_EVERY: Duration = Duration::from_millis(500);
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
/// writes the backups, looks for copies of the cluster, and lets the node sign requests for clients.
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
    /// The topology does not let the node run a volume.
    #[error("{0}")]
    Undeclared(String),
}

/// Runs a node until `shutdown`, or until it cannot go on.
// Boxed and never inlined, so that the code is compiled here and not in each crate that calls it.
#[inline(never)]
pub fn run(config: RunConfig, shutdown: BoxFuture<'static, ()>) -> BoxFuture<'static, Result<(), RunError>> {
    Box::pin(serve(config, None, shutdown))
}

/// Runs a node with all its volumes until `shutdown`, or until the last of them cannot go on.
#[inline(never)]
pub fn run_volumes(volumes: Volumes, shutdown: BoxFuture<'static, ()>) -> BoxFuture<'static, Result<(), RunError>> {
    Box::pin(serve(volumes.first, Some(volumes.declared), shutdown))
}

async fn report_certificate(node: String, tls: TlsIdentity) {
    loop {
        farshore_primary::telemetry::certificate_expires(&node, tls.expires());
        tokio::time::sleep(CERTIFICATE_EVERY).await;
    }
}

async fn serve(first: RunConfig, declared: Option<Declared>, shutdown: BoxFuture<'static, ()>) -> Result<(), RunError> {
    // Binds the port first, so that a port in use is reported before any file is opened.
    let bound = grpc::bind(first.listen).await?;
    let (name, listen, tls, heartbeat) = (first.node.name.clone(), first.listen, first.tls.clone(), first.node.heartbeat);
    let (end, mut ended) = tokio::sync::mpsc::channel(1);
    let groups = Groups::new(&first, declared, end);
    groups.start_all(first).await?;
    tracing::info!(%name, %listen, "the node runs");
    let host = groups.host();
    let tasks = [
        tokio::spawn(farshore_primary::rest::run(groups.routes.clone(), heartbeat)),
        tokio::spawn(report_certificate(name, tls.clone())),
        tokio::spawn(async move {
            if let Some(host) = host {
                host.follow().await;
            }
        }),
    ];
    let (close, closing) = tokio::sync::oneshot::channel::<()>();
    let serving = bound.serve_groups(groups.routes.clone(), groups.clone(), tls, async {
        shutdown.await;
        groups.begin_stop().await;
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
        Some(result) = ended.recv() => result,
    };
    tasks.iter().for_each(|task| task.abort());
    groups.stop().await;
    result
}
