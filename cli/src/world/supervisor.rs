//! Lets the operations of `farshore-control` start and stop the processes on this machine.

use super::{ports, process};
use crate::commands::{console, up};
use crate::error::{CliError, EXIT_USAGE};
use farshore_control::supervisor::{Process, Supervisor};
use farshore_control::{Deployment, Directory, Error, ErrorKind};
use farshore_types::topology::{CONSOLE_PROCESS, RegionSpec, Topology};
use futures::future::{BoxFuture, try_join_all};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::task::spawn_blocking;

#[derive(Debug)]
struct Local;

pub fn local() -> Arc<dyn Supervisor> {
    LazyLock::force(&process::PROGRAM);
    Arc::new(Local)
}

impl Supervisor for Local {
    fn runs(&self, dir: &Directory, process: &Process) -> bool {
        process::alive(dir, &process.name()).is_some()
    }

    fn is_called_by_console(&self, dir: &Directory) -> bool {
        process::alive(dir, CONSOLE_PROCESS).is_some_and(|console| console.pid == std::process::id())
    }

    fn check_addresses(&self, dir: &Directory, topology: &Topology, names: &[String]) -> Result<(), Error> {
        let is_skipped = |name: &str| names.iter().all(|it| it != name) || process::alive(dir, name).is_some();
        ports::check_free(topology, is_skipped).map_err(for_control)
    }

    fn start<'a>(&'a self, deployment: &'a Deployment, processes: &'a [Process]) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let names: Vec<String> = processes.iter().map(Process::name).collect();
            self.check_addresses(&deployment.dir, &deployment.topology, &names)?;
            if processes.contains(&Process::Console) {
                console::record_origin(deployment).map_err(for_control)?;
            }
            let specs: Vec<_> = processes.iter().map(up::spec_of).collect();
            up::start(deployment, &specs).await.map_err(for_control)
        })
    }

    fn stop<'a>(&'a self, dir: &'a Directory, process: &'a Process) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(stop(dir, process.name()))
    }

    fn await_end<'a>(&'a self, dir: &'a Directory, process: &'a Process, within: Duration) -> BoxFuture<'a, bool> {
        let (dir, name) = (dir.clone(), process.name());
        Box::pin(async move { spawn_blocking(move || process::has_ended(&dir, &name, within)).await.unwrap_or(false) })
    }

    fn run_workers<'a>(&'a self, deployment: &'a Deployment) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Deployment { dir, topology, .. } = deployment;
            let is_undeclared =
                |verb: &[String]| verb.last().is_some_and(|it| verb == up::worker_of(it).verb && !topology.has_worker(it));
            for (name, _) in process::all(dir).into_iter().filter(|(_, it)| it.as_ref().is_some_and(|it| is_undeclared(&it.verb)))
            {
                stop(dir, name).await?;
            }
            console::record_origin(deployment).map_err(for_control)?;
            up::start(deployment, &Vec::from_iter(with_due_workers(deployment).map(up::worker_of))).await.map_err(for_control)
        })
    }

    fn missing_workers(&self, deployment: &Deployment) -> Vec<String> {
        let is_missing = |region: &&str| process::alive(&deployment.dir, &up::worker_of(region).name).is_none();
        with_due_workers(deployment).filter(is_missing).map(str::to_owned).collect()
    }

    fn stop_workers<'a>(&'a self, Deployment { dir, topology, .. }: &'a Deployment) -> BoxFuture<'a, Result<(), Error>> {
        let declared = topology.regions().iter().filter(|region| topology.has_worker(&region.name));
        let stops = try_join_all(declared.map(|region| stop(dir, up::worker_of(&region.name).name)));
        Box::pin(async { stops.await.map(drop) })
    }
}

/// The regions that declare a worker, and that run on this machine.
fn with_due_workers(Deployment { dir, topology, .. }: &Deployment) -> impl Iterator<Item = &str> {
    let runs =
        |region: &&RegionSpec| region.nodes.is_empty() || region.members().any(|node| process::alive(dir, &node.name).is_some());
    topology.regions().iter().filter(runs).map(|region| region.name.as_str()).filter(|region| topology.has_worker(region))
}

async fn stop(dir: &Directory, name: String) -> Result<(), Error> {
    let (dir, what) = (dir.clone(), format!("cannot stop {name}"));
    let stopped = spawn_blocking(move || process::stop_one(&dir, &name)).await;
    stopped.map_err(|error| Error::failed(format!("{what}: {error}"), "repeat the command"))?.map(drop).map_err(for_control)
}

/// The same error for the library. It gives the same exit code when it comes back.
fn for_control(CliError { exit, what, mend }: CliError) -> Error {
    Error::new(if exit == EXIT_USAGE { ErrorKind::Invalid } else { ErrorKind::Failed }, what, mend)
}
