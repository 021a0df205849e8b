//! `farshore worker VOLUME`: a client that only copies blocks.

use crate::connect;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::exporter::MetricsArgs;
use crate::shutdown;
use crate::topology_file::WorldArgs;
use farshore_client::{DEFAULT_SLOTS, Worker, WorkerOptions};
use farshore_types::topology::units;
use std::time::Duration;
use tokio::sync::watch;

const SLOTS_MAX: u32 = 1024;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The volume's name in the topology
    pub volume: String,
    /// The region in which this worker runs [default: the primary region]
    #[arg(long)]
    pub region: Option<String>,
    /// Most blocks copied to a bucket at the same time; a line gets as many as it is worth
    #[arg(long, default_value_t = DEFAULT_SLOTS)]
    pub slots: u32,
    /// Copy at most this much a second, such as 50MiB
    #[arg(long, value_name = "SIZE")]
    pub bandwidth: Option<String>,
    #[command(flatten)]
    pub metrics: MetricsArgs,
    #[command(flatten)]
    pub world: WorldArgs,
    #[arg(hide = true)]
    rest: Vec<String>,
}

pub async fn run(args: Args) -> Done {
    if matches!(args.volume.as_str(), "list" | "drain") {
        return Err(CliError::not_yet(&format!("worker {}", args.volume)));
    }
    if let Some(extra) = args.rest.first() {
        return Err(CliError::usage(format!("`worker` takes one volume, not also {extra:?}"), "see `farshore worker --help`"));
    }
    if args.slots == 0 || args.slots > SLOTS_MAX {
        return Err(CliError::usage(format!("--slots: {} is out of bounds", args.slots), format!("write 1 to {SLOTS_MAX}")));
    }
    let bandwidth = match &args.bandwidth {
        None => None,
        Some(text) => match units::parse_size(text.trim_end_matches("/s")) {
            Some(size) if size.0 > 0 => Some(size.0),
            _ => return Err(CliError::usage(format!("--bandwidth: {text:?} is not a size"), "write for example 50MiB")),
        },
    };
    let (world, name) = args.world.of_client(&args.volume, Duration::MAX).await?;
    if world.token_file()?.is_some_and(|file| file.background_jobs == Some(false)) {
        return Err(CliError::usage(
            "the token allows no background jobs",
            "make one with --read-write, and without --no-background-jobs",
        ));
    }
    let volume = world.volume(Some(&name))?;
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
    config.options = args.metrics.note("worker");
    // Whoever sees the metrics may stop the worker.
    let requested = shutdown::requested();
    args.metrics.serve().await?;
    let (stop, stopped) = watch::channel(false);
    let signal = async {
        requested.await;
        let _ = stop.send(true);
        std::future::pending::<()>().await
    };
    tokio::select! {
        done = Worker::run(config, WorkerOptions { slots: args.slots, bandwidth, ..WorkerOptions::default() }, stopped) => {
            done.map_err(|error| CliError::failed(error.to_string(), "see `farshore status`"))?;
        }
        () = signal => {}
    }
    Ok(EXIT_DONE)
}
