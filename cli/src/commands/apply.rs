//! `farshore apply`: changes the running deployment so that it is as declared.

use crate::deployment_args::{DeploymentArgs, PreflightArgs};
use crate::error::{Done, EXIT_DONE};
use crate::output::print_outcome;
use farshore_control::apply::ApplyOptions;
use std::time::Duration;

/// Options of every command that changes a running deployment.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    #[command(flatten)]
    pub world: DeploymentArgs,
    /// Return only when each region that was added, or got another bucket, has a copy of all data
    #[arg(long)]
    pub wait: bool,
    /// Longest wait for a step, such as the removal of a region, and for the copies of --wait; repeat the command to wait longer
    #[arg(id = "timeout", long = "timeout", value_name = "DURATION", default_value = "1h", value_parser = crate::moment::duration)]
    _timeout: Duration,
    #[command(flatten)]
    pub preflight: PreflightArgs,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The bucket of this region has lost its content, and is to begin anew at the same URL
    #[arg(long, value_name = "REGION")]
    pub lost: Vec<String>,
    /// The nodes of this mirror will never run again, so it is removed without being asked
    #[arg(long, value_name = "REGION")]
    pub destroyed: Vec<String>,
    #[command(flatten)]
    pub options: Options,
}

pub const HELP: &str = "\
`farshore plan` shows the steps first. Mounts go on, and use a new region's bucket as soon as their machine has its credentials. The command can be \
interrupted and repeated. On nodes that run on their own hosts and have no volume yet, it bootstraps the deployment.";

pub async fn run(Args { lost, destroyed, options }: Args) -> Done {
    let deployment = options.world.location_for(options.json).declared()?;
    let applied =
        deployment.apply(&ApplyOptions { lost, destroyed, wait: options.wait, preflight: options.preflight.get() }).await?;
    print_outcome(&applied, options.json);
    deployment.note_missing_workers().await;
    Ok(EXIT_DONE)
}
