//! `farshore format VOLUME`: creates a declared volume in a running deployment, as `up` does.

use crate::deployment_args::DeploymentArgs;
use crate::deployment_args::PreflightArgs;
use crate::error::{Done, EXIT_DONE};
use crate::output::{print, print_json};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// A volume of the topology
    pub volume: String,
    #[command(flatten)]
    pub world: DeploymentArgs,
    #[command(flatten)]
    pub preflight: PreflightArgs,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

pub async fn run(args: Args) -> Done {
    let made = args.world.location().running()?.create_volume(&args.volume, args.preflight.get()).await?;
    if args.json {
        print_json(&made);
    } else {
        print(&format!("volume {} is there: {}\n", made.name, made.uuid));
    }
    Ok(EXIT_DONE)
}
