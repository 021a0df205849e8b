//! `farshore upgrade`: brings what an earlier release has stored to the newest format.

pub mod convert;
mod raise;

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done};
use crate::output::note;

pub const HELP: &str = "\
A running volume is raised to the newest version, once all its nodes and clients run this program. Until then each node can go back to its old program; \
afterwards none can. The command lists the older clients, and waits ten minutes for you to replace them.

A stopped directory of release 0.0 is converted. Its blocks stay where they are, and its other files are kept beside the new ones. If the \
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
    /// Do not wait for older clients. They are shut out, and lose what they have not committed
    #[arg(long)]
    pub force: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub world: DeploymentArgs,
}

pub async fn run(args: Args) -> Done {
    let dir = args.world.location().directory()?;
    if convert::is_due(&dir)? {
        return convert::run(&args, &dir);
    }
    raise::run(&args, &args.world.location().running()?).await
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
