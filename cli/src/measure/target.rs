//! Runs a load on a directory of this machine, or on VOLUME:/PATH through client sessions. Creates the load's own directory, and
//! removes it in any case.

use super::file_system::FileSystem;
use super::local::Local;
use super::remote::Session;
use super::thread_pool::{Stop, THREADS_MAX, ThreadPool};
use crate::commands::paths::Where;
use crate::error::CliError;
use crate::files::{self, Remote};
use crate::shutdown;
use farshore_client::Volume;
use farshore_control::internal::connect;
use farshore_types::{NodeKind, name};
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

#[derive(Debug, clap::Args)]
pub struct TargetArgs {
    /// A directory on any file system, or VOLUME:/PATH to measure without a mount
    pub path: OsString,
    /// Number of threads that work at the same time
    #[arg(long, short = 'p', default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=THREADS_MAX))]
    pub threads: u64,
    /// Number of client sessions that the threads share, for VOLUME:/PATH only [default: 1]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=THREADS_MAX))]
    pub sessions: Option<u64>,
    /// Print JSON instead of a table
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub key: crate::deployment_args::KeyArgs,
    #[command(flatten)]
    pub at: Where,
}

impl TargetArgs {
    /// The measured path, as text for reports.
    pub fn location(&self) -> String {
        name::text(self.path.as_bytes())
    }

    /// These arguments as a JSON object.
    pub fn describe(&self) -> serde_json::Value {
        serde_json::json!({ "path": self.location(), "threads": self.threads, "sessions": self.sessions })
    }
}

/// A load to measure.
pub trait Workload: Send + Sync + 'static {
    type Report: Send + 'static;

    /// The name of the directory in which it works.
    const DIRECTORY: &'static str;

    /// Works in `work`, which is empty.
    fn run<G: FileSystem>(&self, pool: &ThreadPool<G>, work: &G::Dir) -> Result<Self::Report, CliError>;
}

/// Runs a load on the target.
pub async fn run<W: Workload>(target: &TargetArgs, workload: W) -> Result<W::Report, CliError> {
    let threads = target.threads as usize;
    if !files::is_remote(&target.path) {
        if target.sessions.is_some() {
            return Err(CliError::usage("--sessions is for VOLUME:/PATH", "a mount has one session of its own"));
        }
        let local = Local::open(Path::new(&target.path))?;
        return work(target, vec![local; threads], workload).await;
    }
    let path = Arc::new(files::parse(&target.path)?);
    let sessions = target.sessions.unwrap_or(1).min(target.threads);
    let mut volumes = Vec::new();
    for _ in 0..sessions {
        volumes.push(open(target, &path).await?);
    }
    let result = on_volume(target, &path, &volumes, threads, workload).await;
    let mut ended = Ok(());
    for volume in &volumes {
        let end = volume.shutdown().await;
        ended = ended.and(end.map_err(|error| CliError::failed(format!("not everything was written: {error}"), "")));
    }
    result.and_then(|report| ended.map(|()| report))
}

async fn on_volume<W: Workload>(
    target: &TargetArgs,
    path: &Arc<Remote>,
    volumes: &[Arc<Volume>],
    threads: usize,
    workload: W,
) -> Result<W::Report, CliError> {
    let attr = files::resolve_followed(&volumes[0], path).await?;
    if attr.kind != NodeKind::Directory {
        return Err(CliError::usage(format!("{} is not a directory", path.shown()), "name a directory of the volume"));
    }
    let session = |thread: usize| Session::new(volumes[thread % volumes.len()].clone(), attr.ino, path.clone());
    work(target, (0..threads).map(session).collect(), workload).await
}

/// Connects a client that copies no blocks in the background.
async fn open(target: &TargetArgs, path: &Remote) -> Result<Arc<Volume>, CliError> {
    let (world, _) = target.at.world.location().of_client(&path.volume, farshore_client::internal::DEFAULT_CALL_TIMEOUT).await?;
    let world = world.with_encryption_key(target.key.file());
    let mut config = connect::config(&world, world.volume(Some(&path.volume))?, &target.at.client(false)).await?;
    config.background_jobs = false;
    let volume = connect::connect(&world.context, config).await?;
    // The figures are those of the cluster, and not of this process's memory.
    volume.set_metadata_cache(0);
    Ok(volume)
}

/// Creates the load's directory, runs the load there on threads of its own, and removes the directory.
async fn work<G: FileSystem, W: Workload>(target: &TargetArgs, file_systems: Vec<G>, workload: W) -> Result<W::Report, CliError> {
    let stop = Stop::default();
    let interrupted = shutdown::interrupted();
    let shown = format!("{}/{}", target.location().trim_end_matches('/'), W::DIRECTORY);
    let pool = ThreadPool::new(file_systems, stop.clone(), target.json);
    let working = tokio::task::spawn_blocking(move || {
        let fs = pool.fs().clone();
        let top = fs.top();
        if fs.exists(&top, W::DIRECTORY)? {
            let mend = "another load is at work there, or one was killed: then remove it and start again";
            return Err(CliError::usage(format!("{shown} exists"), mend));
        }
        let work = fs.make_dir(&top, W::DIRECTORY)?;
        let done = workload.run(&pool, &work);
        let removed = fs.remove_tree(&top, W::DIRECTORY);
        match (done, removed) {
            (Err(error), Err(left)) => Err(CliError::failed(format!("{}; and {}", error.what, left.what), left.mend)),
            (done, removed) => done.and_then(|report| removed.map(|()| report)),
        }
    });
    tokio::pin!(working);
    let died = |error| CliError::failed(format!("the load died: {error}"), "");
    tokio::select! {
        joined = &mut working => joined.map_err(died)?,
        interrupted = interrupted => {
            stop.ask();
            eprintln!("interrupted: what the load has made is removed; Ctrl-C again leaves it there");
            match working.await.map_err(died)? {
                // The load's own error says if something could not be removed.
                Err(error) if error.what != interrupted.what => Err(error),
                _ => Err(interrupted),
            }
        }
    }
}
