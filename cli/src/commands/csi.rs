//! `farshore csi VOLUME SOCKET`: the driver by which Kubernetes gives pods directories of a volume.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE, io_error};
use crate::exporter::MetricsArgs;
use crate::output::try_print;
use crate::shutdown;
use farshore_client::FileSystem;
use farshore_client::fs::Caller;
use farshore_control::connect::{self, ClientOptions};
use farshore_control::token::{CertificateFiles, TokenOptions};
use farshore_csi::{Controller, ControllerOptions, Driver, MountOptions, Mounter, Node};
use farshore_types::Access;
use std::path::{Path, PathBuf};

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
    /// Make claims, snapshots and tokens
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
    /// Mount claims for the pods of this node
    #[arg(long, value_name = "NAME", requires = "region")]
    pub node: Option<String>,
    /// The region of this machine
    #[arg(long)]
    pub region: Option<String>,
    /// Let the driver at this socket start the mounts, so that they outlive this one's container
    #[arg(long, value_name = "SOCKET", requires = "node", conflicts_with = "options")]
    pub mounter: Option<PathBuf>,
    /// Options of `farshore mount` for all claims, as in /etc/fstab; may be repeated
    #[arg(short = 'o', value_name = "OPTIONS", requires = "node")]
    pub options: Vec<String>,
    #[command(flatten)]
    pub metrics: MetricsArgs,
    #[command(flatten)]
    pub world: DeploymentArgs,
}

async fn controller(args: &Args) -> Result<ControllerOptions, CliError> {
    let deployment = args.world.location_for(true).running()?;
    let mut tokens = TokenOptions::new(&args.volume, Access::ReadWrite, "");
    tokens.certificate =
        args.certificate.clone().zip(args.key.clone()).map(|(certificate, key)| CertificateFiles { certificate, key });
    tokens.credentials = super::token::credentials(&args.keys)?;
    let mut config = connect::config(&deployment, deployment.volume(Some(&args.volume))?, &ClientOptions::default()).await?;
    (config.background_jobs, config.options) = (false, args.metrics.append_to("csi"));
    let files =
        FileSystem::new(connect::connect(&deployment.context, connect::without_key(config)).await?).as_caller(Caller::root());
    Ok(ControllerOptions { deployment, files, tokens })
}

fn mounter(args: &Args, region: &str, socket: &Path) -> Result<Mounter, CliError> {
    if let Some(other) = &args.mounter {
        return Ok(Mounter::Elsewhere(absolute(other)?));
    }
    let program = std::env::current_exe().map_err(|error| io_error("find", "this program".as_ref(), &error))?;
    let (volume, region, directory) = (args.volume.clone(), region.to_owned(), socket.parent().unwrap_or(socket).to_owned());
    Ok(Mounter::Here(MountOptions { program, volume, region, directory, options: args.options.clone() }))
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
        Some((name, region)) => Some(Node::new(region, name, mounter(&args, region, &socket)?)),
        None => None,
    };
    let files = options.as_ref().map(|options| options.files.clone());
    let listener = farshore_csi::listen(&socket).map_err(|error| io_error("listen at", &socket, &error))?;
    try_print(&format!("{} is served at unix://{}\n", args.volume, socket.display()));
    let served = Driver { name: args.name, controller: options.map(Controller::new), node }.serve(listener, ended).await;
    if let Some(files) = files {
        // It has written no content, so an error loses nothing.
        let _ = files.shutdown().await;
    }
    served.map(|()| EXIT_DONE).map_err(|error| io_error("serve", &socket, &error))
}
