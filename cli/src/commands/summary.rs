//! `farshore summary`: the totals of a tree.

use super::paths::{Where, with_volume};
use crate::error::{CliError, Done, EXIT_DONE};
use crate::files;
use crate::mounting::path::resolve;
use crate::output::{bytes, print, print_json};
use farshore_client::Volume;
use farshore_control::quotas::{Summary, summary};
use farshore_types::counted;
use std::ffi::OsString;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// VOLUME:/PATH, or a path in a mount
    pub path: OsString,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub at: Where,
}

pub async fn run(args: Args) -> Done {
    let (place, world) = resolve(&args.path, args.at.world.clone()).await?;
    let at = Where { world, ..args.at.clone() };
    let work = async |volume: &Volume| -> Result<Summary, CliError> {
        let top = files::resolve(volume, &place).await?;
        summary(volume, &top).await.map_err(|error| files::failed(&place.shown(), &error))
    };
    let totals = with_volume(&at, &place.volume, false, work).await?;
    if args.json {
        print_json(&totals);
    } else {
        let kinds = totals.files.zip(totals.directories).map_or_else(String::new, |(files, directories)| {
            format!(" ({}, {})", counted(files, "file"), counted(directories, "directory"))
        });
        print(&format!("{}: {} in {}{kinds}\n", place.shown(), bytes(totals.bytes), counted(totals.inodes, "inode")));
    }
    Ok(EXIT_DONE)
}
