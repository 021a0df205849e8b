//! `farshore upgrade`: brings what an earlier release has stored to the newest format.

pub mod convert;

use crate::error::{CliError, Done};
use crate::topology_file::WorldArgs;

pub const HELP: &str = "\
A stopped directory of release 7dc3be6 is converted. Its blocks stay where they are, and its other files are kept beside the new ones. If the \
command is interrupted, repeat it.";

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Check everything and say what would happen, but change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask before a step that cannot be undone
    #[arg(long)]
    pub yes: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub world: WorldArgs,
}

pub async fn run(args: Args) -> Done {
    let dir = args.world.directory()?;
    if convert::is_due(&dir)? {
        return convert::run(&args, &dir);
    }
    Err(CliError::failed(format!("{} is no directory of release 7dc3be6", dir.root().display()), "there is nothing to convert"))
}
