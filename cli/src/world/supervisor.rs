//! Lets the operations of `farshore-control` start and stop the processes on this machine.

use super::{ports, process};
use crate::commands::{console, up};
use crate::error::{CliError, EXIT_USAGE};
use farshore_control::supervisor::{Process, Supervisor};
use farshore_control::{Deployment, Directory, Error, ErrorKind};
use farshore_types::topology::{CONSOLE_PROCESS, Topology};
use futures::future::BoxFuture;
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
        let (dir, name) = (dir.clone(), process.name());
        Box::pin(async move {
            let stopped = spawn_blocking(move || process::stop_one(&dir, &name)).await;
            let interrupted = |error| Error::failed(format!("cannot stop {}: {error}", process.name()), "repeat the command");
            stopped.map_err(interrupted)?.map(drop).map_err(for_control)
        })
    }

    fn await_end<'a>(&'a self, dir: &'a Directory, process: &'a Process, within: Duration) -> BoxFuture<'a, bool> {
        let (dir, name) = (dir.clone(), process.name());
        Box::pin(async move { spawn_blocking(move || process::has_ended(&dir, &name, within)).await.unwrap_or(false) })
    }
}

/// The same error for the library. It gives the same exit code when it comes back.
fn for_control(CliError { exit, what, mend }: CliError) -> Error {
    Error::new(if exit == EXIT_USAGE { ErrorKind::Invalid } else { ErrorKind::Failed }, what, mend)
}
