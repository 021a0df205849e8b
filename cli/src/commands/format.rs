//! `farshore format VOLUME`: creates a declared volume in a running world, as `up` does.

use crate::doctor::Preflight;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{print, print_json};
use crate::topology_file::WorldArgs;
use crate::world::begin;
use crate::world::record::WorldRecord;
use crate::world::running::Running;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// A volume of the topology
    pub volume: String,
    #[command(flatten)]
    pub world: WorldArgs,
    #[command(flatten)]
    pub preflight: Preflight,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

pub async fn run(args: Args) -> Done {
    let world = args.world.running()?;
    let volume = world.volume(Some(&args.volume))?.name.clone();
    let mut record = WorldRecord::load(&world.dir)?.ok_or_else(|| {
        let what = format!("no world lives in {}", world.dir.root().display());
        CliError::usage(what, "`farshore up` makes it; name its directory with --dir or $FARSHORE_DIR")
    })?;
    record.change(&world.dir, &world.topology)?;
    if record.is_changing() {
        return Err(CliError::failed("an `apply` was interrupted", "repeat `farshore apply` to finish it"));
    }
    let regions = world.regions(None)?;
    args.preflight.run(&world, &regions, &[]).await?;
    begin::begin(&world, &mut record, &regions).await?;
    let made = Running::load(&world).await?.volume;
    if args.json {
        print_json(&made);
    } else {
        print(&format!("volume {volume} is there: {}\n", made.uuid));
    }
    Ok(EXIT_DONE)
}
