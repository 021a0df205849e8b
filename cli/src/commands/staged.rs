//! `farshore staged list|upload|export|dismiss`: data that clients could not commit for a while.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE, EXIT_FAILED};
use crate::output::{bytes, print, print_json};
use crate::render;
use farshore_client::{Export, Exported, Recovered, export_staged, list_staged};
use farshore_control::Deployment;
use farshore_control::connect::{self, ClientOptions};
use farshore_control::observe::why_not_serving;
use farshore_control::silence;
use farshore_types::counted;
use farshore_types::{Op, Uuid};
use farshore_wire::view::StagedView;
use serde_json::json;
use std::path::{Path, PathBuf};

/// Where mounts without `--cache-dir` keep staged data if this machine has no world.
const SYSTEM_DIR: &str = "/var/lib/farshore";

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    pub action: Action,
}

#[derive(Debug, clap::Subcommand)]
pub enum Action {
    /// List what clients hold, also those that have ended
    List {
        /// The volume [default: the topology's only one]
        volume: Option<String>,
        /// List the files in this cache directory of this machine instead
        #[arg(long, value_name = "DIR")]
        cache_dir: Option<PathBuf>,
        #[command(flatten)]
        world: DeploymentArgs,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Upload what ended mounts have left in a cache directory of this machine
    Upload {
        /// The volume
        volume: String,
        /// The cache directory of the mounts [default: the one that mounts use without --cache-dir]
        #[arg(long, value_name = "DIR")]
        cache_dir: Option<PathBuf>,
        #[command(flatten)]
        world: DeploymentArgs,
    },
    /// Write what is kept in a cache directory of this machine to ordinary files, for example after a failover
    Export {
        /// The directory for the files. Each has the kept bytes at their offsets, and holes elsewhere
        to: PathBuf,
        /// The cache directory of the mounts [default: the one that mounts use without --cache-dir]
        #[arg(long, value_name = "DIR")]
        cache_dir: Option<PathBuf>,
        #[command(flatten)]
        world: DeploymentArgs,
    },
    /// Do not list a client's data any more, for example because its disk is lost. Nothing is removed on the client's machine
    Dismiss {
        /// The volume
        volume: String,
        /// The first digits of the id that `list` shows
        id: String,
        #[command(flatten)]
        world: DeploymentArgs,
    },
}

pub async fn run(args: Args) -> Done {
    match args.action {
        Action::List { cache_dir: Some(directory), json, .. } => list_here(&directory, json),
        Action::List { volume, world, json, .. } => list(&world.location().running()?, volume.as_deref(), json).await,
        Action::Upload { volume, cache_dir, world } => {
            let (world, name) = world.location().of_client(&volume, farshore_client::DEFAULT_CALL_TIMEOUT).await?;
            upload(&world, &name, cache_dir).await
        }
        Action::Export { to, cache_dir: Some(directory), .. } => export(&directory, &to),
        Action::Export { to, world, .. } => export(&default_dir(&world.location().running()?), &to),
        Action::Dismiss { volume, id, world } => dismiss(&world.location().running()?, &volume, &id).await,
    }
}

/// Where a mount without `--cache-dir` keeps staged data.
pub fn default_dir(world: &Deployment) -> PathBuf {
    if world.dir.exists() { world.dir.root().join("mounts") } else { PathBuf::from(SYSTEM_DIR) }
}

async fn reports(world: &Deployment, volume: Option<&str>) -> Result<Vec<StagedView>, CliError> {
    let observer = world.observer(volume)?;
    let status = observer.status(|_| None).await;
    if status.volumes.is_empty() {
        let cause = silence::cause(&observer).await;
        return Err(CliError { what: format!("it is not known what clients hold: {}", cause.what), ..cause.into() });
    }
    Ok(status.staged)
}

async fn list(world: &Deployment, volume: Option<&str>, json: bool) -> Done {
    let reports = reports(world, volume).await?;
    if json {
        print_json(&reports);
    } else {
        print(&render::staged(&reports));
    }
    // Writers report to the primary, so the list may be incomplete without it.
    let outage = why_not_serving(&world.observer(volume)?.poll_lag().await);
    outage.map_or(Ok(EXIT_DONE), |why| Err(CliError::failed(format!("the volume does not serve: {why}"), "")))
}

fn list_here(directory: &Path, json: bool) -> Done {
    let listed = list_staged(directory);
    let listed = listed.map_err(|error| crate::error::io_error("read", directory, &error))?;
    if json {
        let files = listed
            .iter()
            .map(|file| json!({ "id": file.staging.to_string(), "ino": file.ino, "path": file.path, "bytes": file.bytes }));
        print_json(&files.collect::<Vec<_>>());
        return Ok(EXIT_DONE);
    }
    for file in listed {
        let path = file.path.unwrap_or_else(|| format!("inode {}", file.ino));
        print(&format!("{}  {}  {}\n", &file.staging.to_string()[..8], bytes(file.bytes), path.escape_debug()));
    }
    Ok(EXIT_DONE)
}

fn export(directory: &Path, to: &Path) -> Done {
    let Export { files, skipped } = export_staged(directory, to).map_err(|error| {
        let what = format!("cannot export from {} to {}: {error}", directory.display(), to.display());
        CliError::failed(what, "name a new directory, as the user of the mounts")
    })?;
    for Exported { file, ranges } in &files {
        print(&format!("{}  bytes {ranges:?}\n", file.display().to_string().escape_debug()));
    }
    print(&format!("{} exported from {}\n", counted(files.len(), "file"), directory.display()));
    for what in &skipped {
        print(&format!("skipped {}\n", what.escape_debug()));
    }
    if !skipped.is_empty() {
        let mend = "files that end in .partial lack data; repeat the command with a new directory, as the user of the mounts";
        return Err(CliError::failed("not everything was exported", mend));
    }
    Ok(EXIT_DONE)
}

async fn upload(world: &Deployment, name: &str, directory: Option<PathBuf>) -> Done {
    let volume = world.volume(Some(name))?;
    let directory = directory.unwrap_or_else(|| default_dir(world));
    let mut config = connect::config(world, volume, &ClientOptions::default()).await?;
    config.background_jobs = false;
    let client = connect::connect(&world.context, config).await?;
    let uploaded = client.upload_staged(&directory).await;
    let ended = client.shutdown().await;
    let mend = "what could not be uploaded is still there; repeat the command";
    let Recovered { files, bytes: count, conflicts } =
        uploaded.and_then(|uploaded| ended.map(|()| uploaded)).map_err(|error| CliError::failed(error.to_string(), mend))?;
    print(&format!("{}, {} uploaded from {}\n", counted(files, "file"), bytes(count), directory.display()));
    for path in &conflicts {
        print(&format!("conflict copy {}: the file was changed or removed meanwhile\n", path.escape_debug()));
    }
    Ok(EXIT_DONE)
}

async fn dismiss(world: &Deployment, name: &str, id: &str) -> Done {
    let reports = reports(world, Some(name)).await?;
    let mut matching = reports.iter().filter(|report| !id.is_empty() && report.id.starts_with(id));
    let (Some(report), None) = (matching.next(), matching.next()) else {
        return Err(CliError::usage(format!("{id:?} is not the id of exactly one report"), "see `farshore staged list`"));
    };
    let staging = Uuid::parse(&report.id).ok_or_else(|| CliError::failed(format!("{:?} is no id", report.id), ""))?;
    let mut config = connect::config(world, world.volume(Some(name))?, &ClientOptions::default()).await?;
    config.background_jobs = false;
    let client = connect::connect(&world.context, config).await?;
    let dismissed = client.session().call(Op::ReportStaged { staging, data: None }).await;
    let ended = client.shutdown().await;
    if let Err(error) = dismissed {
        return Err(CliError::failed(format!("the report was not dismissed: {error}"), "repeat the command"));
    }
    Ok(if ended.is_ok() { EXIT_DONE } else { EXIT_FAILED })
}
