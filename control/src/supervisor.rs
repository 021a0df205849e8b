//! How operations start and stop the processes of a deployment that runs on one machine.
//!
//! This library starts no process itself. The command line implements [`Supervisor`], and attaches it to a [`crate::Location`]. On several
//! hosts no supervisor is needed, because the operator starts the nodes there and the operation waits for them.

use crate::{Deployment, Directory, Error};
use farshore_types::topology::{CONSOLE_PROCESS, Topology, bucket_process};
use futures::future::BoxFuture;
use std::fmt;
use std::time::Duration;

/// A process of a deployment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Process {
    /// The metadata node of this name.
    Node(String),
    /// The server of the embedded bucket of this region.
    Bucket(String),
    Console,
}

impl Process {
    /// The name that the process has in `farshore status`, and in the names of its log and its pid file.
    pub fn name(&self) -> String {
        match self {
            Process::Node(name) => name.clone(),
            Process::Bucket(region) => bucket_process(region),
            Process::Console => CONSOLE_PROCESS.to_owned(),
        }
    }
}

/// Runs the processes of a deployment on this machine. No method may block its thread for long.
pub trait Supervisor: fmt::Debug + Send + Sync {
    /// Whether the process runs.
    fn runs(&self, dir: &Directory, process: &Process) -> bool;

    /// Whether the console is the caller of the operation. It is then not restarted, and must read the changed topology by itself.
    fn is_called_by_console(&self, dir: &Directory) -> bool;

    /// Fails if one of the processes with these names does not run, and could not listen at its address.
    fn check_addresses(&self, dir: &Directory, topology: &Topology, names: &[String]) -> Result<(), Error>;

    /// Starts those of the processes that do not run, and waits until all of them answer.
    fn start<'a>(&'a self, deployment: &'a Deployment, processes: &'a [Process]) -> BoxFuture<'a, Result<(), Error>>;

    /// Stops the process if it runs, and waits until it has ended.
    fn stop<'a>(&'a self, dir: &'a Directory, process: &'a Process) -> BoxFuture<'a, Result<(), Error>>;

    /// Waits until the process has ended by itself, at most for `within`. Returns whether it has.
    fn await_end<'a>(&'a self, dir: &'a Directory, process: &'a Process, within: Duration) -> BoxFuture<'a, bool>;

    /// Starts the declared worker of each region that runs, and stops those that are not declared any more.
    fn run_workers<'a>(&'a self, _deployment: &'a Deployment) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }

    /// The regions whose declared workers should run on this machine, and do not.
    fn missing_workers(&self, _deployment: &Deployment) -> Vec<String> {
        Vec::new()
    }

    /// Stops the declared workers.
    fn stop_workers<'a>(&'a self, _deployment: &'a Deployment) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }
}
