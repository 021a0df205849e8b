//! `farshore clone`: copies a file or a tree as metadata.

use super::paths::{Where, connect_in_deployment, with_client};
use crate::error::{CliError, Done, EXIT_DONE};
use crate::files::{self, Drafts};
use crate::mounting::path::{LastLink, resolve, resolve_as};
use crate::output::print_outcome;
use crate::progress::{Progress, Unit};
use farshore_client::Volume;
use farshore_client::fs::Caller;
use farshore_control::internal::clones::{Cloned, clone_tree};
use farshore_types::CloneProgress;
use std::ffi::OsString;
use std::sync::Arc;

pub const HELP: &str = "The copy shares all blocks with its source, and appears when it is complete. Later writes to either leave the other as it is.";

#[derive(Debug, clap::Args)]
pub struct Args {
    /// VOLUME:/PATH, or a path in a mount
    pub source: OsString,
    /// A path in the same volume that does not exist yet
    pub destination: OsString,
    /// Keep modes, times and ACLs, and as root also owners
    #[arg(short, long)]
    pub preserve: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub at: Where,
}

pub async fn run(args: Args) -> Done {
    let (from, world) = resolve(&args.source, args.at.world.clone()).await?;
    let (to, world_of_to) = resolve_as(&args.destination, LastLink::Kept, args.at.world.clone()).await?;
    let is_mounted = !files::is_remote(&args.source) && !files::is_remote(&args.destination);
    if from.volume != to.volume || (is_mounted && (&world.topology, &world.dir) != (&world_of_to.topology, &world_of_to.dir)) {
        return Err(CliError::usage(
            "the paths are in different volumes",
            "a clone stays in its volume; copy with `farshore cp`",
        ));
    }
    let at = Where { world: if files::is_remote(&args.source) { world_of_to } else { world }, ..args.at.clone() };
    let cloner = Caller::process().with_umask(farshore_treesync::umask()).cloner(args.preserve);
    let progress = Progress::new(Unit::Steps, args.json);
    progress.begin("cloning", None);
    let mut deployment = None;
    let connecting = async {
        let (found, volume) = connect_in_deployment(&at, None, &from.volume, true).await?;
        deployment = Some(found);
        Ok(volume)
    };
    let work = async |volume: &Arc<Volume>| -> Result<Cloned, CliError> {
        let source = files::resolve(volume, &from).await?;
        let (_, parent, name) = files::parent_of(volume, &to).await?;
        let report = |done: CloneProgress| progress.set_position(done.inodes);
        Ok(clone_tree(volume, (source.ino, from.shown()), (parent, name.as_slice(), to.shown()), cloner, report).await?)
    };
    let cloned = with_client(connecting, &Drafts::default(), work).await;
    progress.finish();
    print_outcome(&cloned?, args.json);
    if let Some(deployment) = deployment {
        deployment.note_lost_journals(Some(&from.volume), "the clone").await;
    }
    Ok(EXIT_DONE)
}
