//! `farshore upgrade`: brings what an earlier release has stored to the newest format, and requires features of clients.

pub mod convert;
mod features;
mod raise;

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done};
use crate::output::note;
use farshore_types::Features;

pub const HELP: &str = "\
A running volume is raised to the newest version, once all its nodes run this program. Until then each node can go back to its old program; \
afterwards none can. Old clients keep working unless --require shuts them out.

A stopped directory of release 7dc3be6 is converted. Its blocks stay where they are, and its other files are kept beside the new ones. If the \
command is interrupted, repeat it.";

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The volume [default: the topology's first one]
    pub volume: Option<String>,
    /// Check everything and say what would happen, but change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask before a step that cannot be undone
    #[arg(long)]
    pub yes: bool,
    /// Serve only clients that have this feature, such as shared-slices. Lists the others first
    #[arg(long, value_name = "FEATURE")]
    pub require: Option<Features>,
    /// Serve clients that lack this feature again
    #[arg(long, value_name = "FEATURE", conflicts_with = "require")]
    pub unrequire: Option<Features>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub world: DeploymentArgs,
}

pub async fn run(args: Args) -> Done {
    let (dir, feature) = (args.world.location().directory()?, args.require.or(args.unrequire));
    if feature.is_none() && convert::is_due(&dir)? {
        return convert::run(&args, &dir);
    }
    let deployment = args.world.location().running()?;
    match feature {
        Some(feature) => features::run(&args, &deployment, feature, args.require.is_some()).await,
        None => raise::run(&args, &deployment).await,
    }
}

/// Asks at the terminal, unless `--yes` was given. `plan` says what would happen, and is printed already unless the output is JSON.
fn confirm(args: &Args, plan: &str, question: &str) -> Result<(), CliError> {
    if args.yes {
        return Ok(());
    }
    if args.json {
        note(plan.trim_end());
    }
    crate::prompt::confirm(question, "nothing was changed")
}
