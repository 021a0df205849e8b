//! `farshore worker VOLUME`: a client that only copies blocks. `list` and `drain` are about all workers, also those in mounts.

mod declared;

use super::session;
use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE, EXIT_FAILED};
use crate::exporter::MetricsArgs;
use crate::output::{note, print, print_json};
use crate::render;
use crate::shutdown;
use farshore_client::internal::{DEFAULT_SLOTS, Worker, WorkerOptions};
use farshore_control::internal::connect;
use farshore_control::internal::observe::RegionReplication;
use farshore_control::replication::parse_rate;
use farshore_wire::admin::AdminCall;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;

const SLOTS_MAX: u32 = 1024;

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct Args {
    #[command(subcommand)]
    verb: Option<Verb>,
    /// The volume's name in the topology
    #[arg(required_unless_present = "declared")]
    pub volume: Option<String>,
    /// Be the worker that the topology declares for this region, or for this node's region: copy for all its volumes, and follow its changes
    #[arg(long, value_name = "NAME", conflicts_with_all = ["volume", "region"])]
    pub declared: Option<String>,
    /// The region in which this worker runs [default: the primary region]
    #[arg(long)]
    pub region: Option<String>,
    /// Most blocks copied to a bucket at the same time; fewer are copied if the link carries no more
    #[arg(long, default_value_t = DEFAULT_SLOTS)]
    pub slots: u32,
    /// Copy at most this much a second, such as 50MiB/s or 400Mbit/s
    #[arg(long, value_name = "RATE")]
    pub bandwidth: Option<String>,
    #[command(flatten)]
    pub metrics: MetricsArgs,
    #[command(flatten)]
    pub world: DeploymentArgs,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// List the workers of each region's bucket, also those in mounts
    List(session::ListArgs),
    /// Let a worker finish its copies and take no more, until it is started again
    Drain(session::OneArgs),
}

impl Args {
    pub fn is_service(&self) -> bool {
        self.verb.is_none()
    }
}

async fn list(args: session::ListArgs) -> Done {
    let status =
        args.world.location().with_volume(args.volume.as_deref()).await?.observer(args.volume.as_deref())?.replication(1).await;
    let known = || status.regions.iter().filter_map(RegionReplication::known);
    if args.json {
        print_json(&known().map(|view| (&view.region, &view.workers)).collect::<BTreeMap<_, _>>());
    } else {
        print(&render::workers(known()));
    }
    for region in &status.regions {
        if let RegionReplication::Unknown { region, error, .. } = region {
            note(&format!("the workers for {region} are missing: {error}"));
        }
    }
    Ok(if known().count() == status.regions.len() { EXIT_DONE } else { EXIT_FAILED })
}

/// A worker has a session with each cluster for which it copies.
async fn drain(args: session::OneArgs) -> Done {
    let observer = args.world.location().with_volume(args.volume.as_deref()).await?.observer(args.volume.as_deref())?;
    let (mut all, is_complete) = session::all(&observer).await;
    all.retain(|(_, it)| it.kind == "worker");
    let name = session::name(&session::named(&all, &args.name, "farshore worker list")?[0].1);
    for (cluster, worker) in all.iter().filter(|(_, it)| session::name(it) == name) {
        let session = session::id(worker)?;
        observer.ask(cluster, &AdminCall::WorkerDrain { session }).await?;
        print(&format!("{name}  takes no more copies from {}\n", cluster.name));
    }
    Ok(if is_complete { EXIT_DONE } else { EXIT_FAILED })
}

pub async fn run(args: Args) -> Done {
    match args.verb {
        Some(Verb::List(args)) => return list(args).await,
        Some(Verb::Drain(args)) => return drain(args).await,
        None => {}
    }
    if args.slots == 0 || args.slots > SLOTS_MAX {
        return Err(CliError::usage(format!("--slots: {} is out of bounds", args.slots), format!("write 1 to {SLOTS_MAX}")));
    }
    let bandwidth =
        args.bandwidth.as_deref().map(|text| parse_rate(&crate::terminal::context(false), "--bandwidth", text)).transpose()?;
    let options = WorkerOptions { slots: args.slots, bandwidth, ..WorkerOptions::default() };
    if let Some(name) = &args.declared {
        return declared::run(name, &args, options).await;
    }
    let (world, name) =
        args.world.location().of_client(args.volume.as_deref().expect("clap requires it without a verb"), Duration::MAX).await?;
    if world.token_file()?.is_some_and(|file| file.background_jobs == Some(false)) {
        return Err(CliError::usage(
            "the token allows no background jobs",
            "make one with --read-write, and without --no-background-jobs",
        ));
    }
    let world = world.for_volume(Some(&name))?;
    let volume = world.volume(None)?;
    // A worker reads no metadata of its own. Its region only decides which bucket is near.
    let region = match &args.region {
        Some(region) => world.region(region)?.name.clone(),
        None => tokio::select! {
            // Waits without a limit, as the worker does for a leader, because a service may be started before its world.
            primary = connect::primary(&world, volume, Duration::MAX) => primary?,
            () = shutdown::requested() => return Ok(EXIT_DONE),
        },
    };
    let mut config = connect::beside(&world, volume, &region)?;
    config.options = args.metrics.append_to("worker");
    // The signal handler comes first, because a program that sees the metrics may stop the worker at once.
    let requested = shutdown::requested();
    args.metrics.serve().await?;
    let (stop, stopped) = watch::channel(false);
    let signal = async {
        requested.await;
        let _ = stop.send(true);
        std::future::pending::<()>().await
    };
    tokio::select! {
        done = Worker::serve(config, options, stopped) => {
            done.map_err(|error| CliError::failed(error.to_string(), "see `farshore status`"))?;
        }
        () = signal => {}
    }
    Ok(EXIT_DONE)
}
