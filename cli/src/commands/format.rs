//! `farshore format VOLUME`: creates a declared volume in a running world, as `up` does.

use crate::deployment_args::DeploymentArgs;
use crate::deployment_args::PreflightArgs;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{print, print_json};
use farshore_control::deployment::bootstrap;
use farshore_control::deployment::record::Record;
use farshore_control::deployment::running::Running;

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
    let world = args.world.location().running()?;
    let volume = world.volume(Some(&args.volume))?.name.clone();
    let mut record = Record::load(&world.dir)?.ok_or_else(|| {
        let what = format!("no world lives in {}", world.dir.root().display());
        CliError::usage(what, "`farshore up` makes it; name its directory with --dir or $FARSHORE_DIR")
    })?;
    record.change(&world.dir, &world.topology)?;
    if record.is_changing() {
        return Err(CliError::failed("an `apply` was interrupted", "repeat `farshore apply` to finish it"));
    }
    let regions = world.regions(None)?;
    args.preflight.get().run(&world, &regions, &[]).await?;
    bootstrap::bootstrap(&world, &mut record, &regions).await?;
    let made = Running::load(&world).await?.volume;
    if args.json {
        print_json(&made);
    } else {
        print(&format!("volume {volume} is there: {}\n", made.uuid));
    }
    Ok(EXIT_DONE)
}
