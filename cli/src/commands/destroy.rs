//! `farshore destroy VOLUME`: deletes a volume with all its data, after the operator has typed its name.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::print_outcome;
use farshore_control::volumes::DestroyOptions;

pub const HELP: &str = "\
The volume's metadata, blocks and backups are deleted in all regions, and it is removed from the topology. That cannot be undone. A volume \
with delete_protection is refused, also with --force. The command can be interrupted and repeated.";

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The volume
    pub volume: String,
    /// The volume's name once more, so that nobody is asked for it
    #[arg(long, value_name = "VOLUME")]
    pub confirm: Option<String>,
    /// Go on although clients have sessions, or a cluster cannot list them
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub world: DeploymentArgs,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

pub async fn run(Args { volume, confirm, force, world, json }: Args) -> Done {
    let deployment = world.location_for(json).declared()?;
    deployment.check_destroyable(&volume)?;
    let confirm = confirm.map_or_else(|| ask(&volume), Ok)?;
    print_outcome(&Box::pin(deployment.destroy_volume(&DestroyOptions { volume, confirm, force })).await?, json);
    Ok(EXIT_DONE)
}

fn ask(volume: &str) -> Result<String, CliError> {
    let question = format!("All files and backups of {volume} are deleted for good. Type the volume's name to go on.");
    crate::prompt::ask(&question, "nothing was changed", &format!("--confirm {volume}"))
}
