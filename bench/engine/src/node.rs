//! Starts a real node on a filled state, in a process of its own. The node boots, elects itself and listens like `farshore node`.

use crate::cluster::{NODE, US, VOLUME};
use crate::error::{Doing, EngineError};
use crate::process::{Resident, resident};
use farshore_node::{MirrorConfig, RunConfig};
use farshore_primary::boot::Identity;
use farshore_primary::{MACHINE_VERSION, NodeConfig};
use farshore_types::NodeId;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::AdminClient;
use farshore_wire::authority::{Authority, LIFETIME_MAX};
use farshore_wire::tls::{Holder, Identity as TlsIdentity};
use farshore_wire::token::TokenFile;
use serde::Serialize;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

pub const NAME: &str = "engine-a";
/// The longest wait until a node serves.
const PATIENCE: Duration = Duration::from_secs(600);
const LOOK: Duration = Duration::from_millis(5);

#[derive(Debug, clap::Args)]
pub struct StartArgs {
    /// A node's directory, created by `size --keep`
    #[arg(long)]
    pub dir: PathBuf,
}

#[derive(Debug, clap::Args)]
pub struct Args {
    /// A token file with a node's certificate
    #[arg(long)]
    token: PathBuf,
    #[arg(long)]
    dir: PathBuf,
    #[arg(long)]
    listen: SocketAddr,
}

/// The default settings of `topology.toml`, for a cluster of one node.
pub fn config() -> NodeConfig {
    NodeConfig {
        name: NAME.to_owned(),
        volume: VOLUME.to_owned(),
        region: "us-east".to_owned(),
        cluster: US,
        id: NodeId(NODE),
        peers: vec![],
        machine: MACHINE_VERSION,
        full_sync_every_us: 7 * 86_400 * 1_000_000,
        heartbeat: Duration::from_millis(100),
        election: (Duration::from_millis(400), Duration::from_millis(800)),
        // The node takes a checkpoint only on request.
        checkpoint_entries: u64::MAX / 4,
        log_retention: 8 << 30,
        session_lease: Duration::from_secs(600),
    }
}

pub fn identity() -> Identity {
    Identity { volume: VOLUME.to_owned(), cluster: US, node: NodeId(NODE), name: NAME.to_owned() }
}

/// Runs the node until a signal ends it.
pub async fn run(args: Args) -> Result<(), EngineError> {
    let node = config();
    let tls = TlsIdentity::of_token_file(&args.token).doing("read the certificate")?;
    let config = RunConfig {
        node,
        tls,
        settings: String::new(),
        listen: args.listen,
        directory: args.dir,
        mirror: MirrorConfig::default(),
        examiner: None,
        audit: None,
        companion: None,
    };
    farshore_node::run(config, Box::pin(std::future::pending())).await.doing("run the node")
}

/// The cost of a node's start.
#[derive(Debug, Serialize)]
pub struct Start {
    /// The time from the start of the process until the node answers as a leader that can serve.
    pub seconds: f64,
    pub resident: Resident,
}

struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Starts a node in its own process, waits until it serves, and ends it.
pub async fn start(directory: &Path) -> Result<Start, EngineError> {
    let listen = free_port()?;
    let program = std::env::current_exe().doing("find this program")?;
    let issued = Authority::create(VOLUME).and_then(|authority| authority.issue(Holder::Node, NAME, LIFETIME_MAX));
    let token = tempfile::NamedTempFile::new().doing("make a file for the certificate")?;
    std::fs::write(&token, TokenFile::of(issued.doing("make a certificate")?).text()).doing("write the certificate")?;
    let identity = TlsIdentity::of_token_file(token.path()).doing("read the certificate")?;
    let begun = Instant::now();
    let mut command = Command::new(program);
    command.arg("node").arg("--dir").arg(directory).arg("--listen").arg(listen.to_string()).arg("--token").arg(token.path());
    let mut child = Running(command.spawn().doing("start a node")?);
    let client = AdminClient::new(identity, VOLUME, Duration::from_secs(5));
    loop {
        let health = client.call(&listen.to_string(), &AdminCall::Health).await;
        if matches!(&health, Ok(AdminAnswer::Health(health)) if health.is_leader && health.ready) {
            break;
        }
        if let Some(status) = child.0.try_wait().doing("wait for the node")? {
            return Err(EngineError::new("start a node", format!("it ended with {status}")));
        }
        if begun.elapsed() > PATIENCE {
            return Err(EngineError::new("start a node", format!("it does not serve: {health:?}")));
        }
        tokio::time::sleep(LOOK).await;
    }
    let seconds = begun.elapsed().as_secs_f64();
    Ok(Start { seconds, resident: resident(child.0.id()) })
}

fn free_port() -> Result<SocketAddr, EngineError> {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").doing("find a port")?;
    listener.local_addr().doing("find a port")
}
