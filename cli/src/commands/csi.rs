//! `farshore csi VOLUME SOCKET`: the driver by which Kubernetes gives pods directories of a volume.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE, io_error};
use crate::exporter::MetricsArgs;
use crate::output::try_print;
use crate::shutdown;
use farshore_client::FileSystem;
use farshore_client::fs::Caller;
use farshore_control::internal::connect::{self, ClientOptions};
use farshore_control::token::{CertificateFiles, TokenOptions};
use farshore_csi::{Controller, ControllerOptions, Driver, Issuer, MountOptions, Mounter, Node, Sharing};
use farshore_types::Access;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// How long the mounter before this one may take to begin the work on a call that it has accepted. If it takes longer, it keeps that one
/// mount, and does not end before the claim is unstaged.
const CALLS_BEGIN_WITHIN: Duration = Duration::from_secs(2);

pub const HELP: &str = "\
A claim is a directory with a quota, and each node mounts it with a token of its own. The controller needs an operator's rights, and a node \
needs none. See docs/access/KUBERNETES.md.";

#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("role").required(true).multiple(true).args(["controller", "node"])))]
pub struct Args {
    /// The volume that has the claims
    pub volume: String,
    /// The Unix socket to listen at; the tokens and logs of mounts lie beside it
    pub socket: PathBuf,
    /// The name by which storage classes know this driver
    #[arg(long, default_value = "csi.farshore")]
    pub name: String,
    /// Make claims, snapshots and tokens; needs --node-credentials or --node-secret
    #[arg(long)]
    pub controller: bool,
    /// The client's certificate in the claims' tokens, if this machine lacks the CA's key
    #[arg(long, value_name = "FILE", requires_all = ["key", "controller"])]
    pub certificate: Option<PathBuf>,
    /// Its private key
    #[arg(long, value_name = "FILE", requires = "certificate")]
    pub key: Option<PathBuf>,
    /// Credentials for a region's bucket in the claims' tokens, as in `farshore token create`; may be repeated
    #[arg(long, value_name = "REGION=FILE", requires = "controller")]
    pub keys: Vec<String>,
    /// Credentials that can only read a region's bucket, for claims that are only read; may be repeated [default: those of writers]
    #[arg(long, value_name = "REGION=FILE", requires = "controller")]
    pub read_only_keys: Vec<String>,
    /// The file through which nodes get and renew credentials: the controller writes it, and a node reads it. It must outlast a reboot
    #[arg(long, value_name = "FILE")]
    pub node_credentials: Option<PathBuf>,
    /// Write that file into this secret of Kubernetes instead, as `credentials.json`
    #[arg(long, value_name = "NAME", requires = "controller")]
    pub node_secret: Option<String>,
    /// Mount claims for the pods of this node
    #[arg(long, value_name = "NAME", requires = "region")]
    pub node: Option<String>,
    /// The region of this machine
    #[arg(long)]
    pub region: Option<String>,
    /// Let the driver at this socket start the mounts, so that they outlive this one's container
    #[arg(long, value_name = "SOCKET", requires = "node", conflicts_with = "options")]
    pub mounter: Option<PathBuf>,
    /// First take the mounts over from the driver that has the socket now, and create this file when that one may end. SIGTERM then ends this one only when it has no mounts
    #[arg(long, value_name = "FILE", requires = "node", conflicts_with = "mounter")]
    pub takeover: Option<PathBuf>,
    /// Options of `farshore mount` for all claims, as in /etc/fstab; may be repeated
    #[arg(short = 'o', value_name = "OPTIONS", requires = "node")]
    pub options: Vec<String>,
    #[command(flatten)]
    pub metrics: MetricsArgs,
    #[command(flatten)]
    pub world: DeploymentArgs,
}

async fn controller(args: &Args) -> Result<ControllerOptions, CliError> {
    let file = args.node_credentials.as_deref().map(absolute).transpose()?;
    let sharing = args.node_secret.clone().map(Sharing::Secret).or(file.map(Sharing::File)).ok_or_else(|| {
        CliError::usage(
            "the controller has no place for the nodes' credentials, which attachments must not hold",
            "give --node-credentials FILE to the controller and to the nodes, or --node-secret NAME in a pod",
        )
    })?;
    let deployment = args.world.location_for(true).running()?;
    let mut tokens = TokenOptions::new(&args.volume, Access::ReadWrite, "");
    tokens.certificate =
        args.certificate.clone().zip(args.key.clone()).map(|(certificate, key)| CertificateFiles { certificate, key });
    tokens.credentials = super::token::credentials(&args.keys)?;
    let issuer = Issuer::new(deployment.clone(), tokens, super::token::credentials(&args.read_only_keys)?, sharing);
    let mut config = connect::config(&deployment, deployment.volume(Some(&args.volume))?, &ClientOptions::default()).await?;
    (config.background_jobs, config.options) = (false, args.metrics.append_to("csi"));
    let files =
        FileSystem::new(connect::connect(&deployment.context, connect::without_key(config)).await?).as_caller(Caller::root());
    Ok(ControllerOptions { deployment, files, issuer })
}

fn mounter(args: &Args, region: &str, socket: &Path) -> Result<Mounter, CliError> {
    if let Some(other) = &args.mounter {
        return Ok(Mounter::Elsewhere(absolute(other)?));
    }
    let program = std::env::current_exe().map_err(|error| io_error("find", "this program".as_ref(), &error))?;
    let (volume, region, directory) = (args.volume.clone(), region.to_owned(), socket.parent().unwrap_or(socket).to_owned());
    Ok(Mounter::Here(Arc::new(MountOptions { program, volume, region, directory, options: args.options.clone() })))
}

fn absolute(path: &Path) -> Result<PathBuf, CliError> {
    std::path::absolute(path).map_err(|error| io_error("find", path, &error))
}

pub async fn run(args: Args) -> Done {
    let (socket, mut ended) = (absolute(&args.socket)?, Box::pin(shutdown::requested()));
    args.metrics.serve().await?;
    let options = tokio::select! {
        options = async { if args.controller { controller(&args).await.map(Some) } else { Ok(None) } } => options?,
        () = &mut ended => return Ok(EXIT_DONE),
    };
    let node = match args.node.as_ref().zip(args.region.as_ref()) {
        Some((name, region)) => Some(Node::new(region, name, mounter(&args, region, &socket)?, args.node_credentials.clone())),
        None => None,
    };
    let successor = node.clone().zip(args.takeover.clone());
    let mounter = successor.as_ref().map(|(node, _)| node.clone());
    let last_wait = async {
        if let Some(node) = mounter {
            node.outlast_mounts().await;
        }
    };
    if let Some((node, _)) = &successor {
        // Until then the earlier driver answers, which alone can end the mounts that it cannot pass on.
        tokio::select! {
            () = node.take_over() => {}
            () = &mut ended => {
                last_wait.await;
                return Ok(EXIT_DONE);
            }
        }
    }
    let ended = async {
        ended.await;
        last_wait.await;
    };
    let files = options.as_ref().map(|options| options.files.clone());
    let listener = farshore_csi::listen(&socket).map_err(|error| io_error("listen at", &socket, &error))?;
    try_print(&format!("{} is served at unix://{}\n", args.volume, socket.display()));
    let serving = Driver { name: args.name, controller: options.map(Controller::new), node }.serve(listener, ended);
    let served = tokio::select! {
        served = serving => served.map_err(|error| io_error("serve", &socket, &error)),
        Err(error) = finish_takeover(successor) => Err(error),
    };
    if let Some(files) = files {
        // It has written no content, so an error loses nothing.
        let _ = files.shutdown().await;
    }
    served.map(|()| EXIT_DONE)
}

/// Takes the mounts that the earlier driver has started since the first pass, and then says that it may end.
async fn finish_takeover(successor: Option<(Node, PathBuf)>) -> Result<(), CliError> {
    let Some((node, ready)) = successor else { return Ok(()) };
    tokio::time::sleep(CALLS_BEGIN_WITHIN).await;
    node.take_over().await;
    std::fs::write(&ready, "").map_err(|error| io_error("write", &ready, &error))
}
