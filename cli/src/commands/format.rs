//! `farshore format VOLUME`: creates a volume in a running deployment, or a deployment of one node for it.

use super::founding::{Founding, FoundingArgs};
use crate::deployment_args::{DeploymentArgs, PreflightArgs};
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{print, print_json};
use farshore_control::Location;
use farshore_control::volumes::{BlockOptions, NewVolume};
use farshore_types::{Compression, VolumeRecord};
use std::path::PathBuf;

pub const HELP: &str = "\
A volume that the topology lacks is written to its file, and the other volumes go on meanwhile. With --bucket, where there is no deployment \
yet, the command writes topology.toml for one node and starts it; `farshore mount VOLUME DIR` can follow. With --listen, other machines reach \
that node, and the command prints the line with which they mount the volume. The command can be repeated.";

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The volume's name
    pub volume: String,
    /// The region that is its primary at first [default: the only one with nodes]
    #[arg(long, value_name = "REGION")]
    pub primary: Option<String>,
    /// A region with nodes that mirrors it; may be repeated
    #[arg(long, value_name = "REGION", conflicts_with = "bucket")]
    pub mirror: Vec<String>,
    #[command(flatten)]
    pub founding: FoundingArgs,
    /// Compress its blocks: none, lz4 or zstd
    #[arg(long, value_name = "METHOD", default_value = "none", value_parser = compression)]
    pub compress: Compression,
    /// Encrypt it with this RSA key; its passphrase is in $FARSHORE_RSA_PASSPHRASE
    #[arg(long, value_name = "FILE")]
    pub encrypt_rsa_key: Option<PathBuf>,
    #[command(flatten)]
    pub world: DeploymentArgs,
    #[command(flatten)]
    pub preflight: PreflightArgs,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

fn compression(name: &str) -> Result<Compression, &'static str> {
    Compression::named(name).ok_or("write none, lz4 or zstd")
}

pub async fn run(args: Args) -> Done {
    let Args { founding, world, volume, json, .. } = &args;
    let new = NewVolume {
        name: volume.clone(),
        primary: args.primary.clone(),
        mirrors: args.mirror.clone(),
        blocks: BlockOptions { compression: args.compress, encryption_key: args.encrypt_rsa_key.clone() },
        preflight: args.preflight.get(),
    };
    let founding = Founding::of(&new, founding, world, *json);
    let location = if args.founding.bucket.is_some() || args.founding.listen.is_some() {
        founding.run(None, &|topology| Ok((new.blocks.declared(topology, volume)?, None))).await?
    } else {
        args.founding.credentials.check_unused()?;
        world.location_for(*json)
    };
    let made = Box::pin(in_deployment(&new, &location)).await?;
    if args.json {
        print_json(&made);
    } else {
        print(&format!("volume {} is there: {}\n", made.name, made.uuid));
    }
    founding.finish(&location).await?;
    Ok(EXIT_DONE)
}

async fn in_deployment(new: &NewVolume, location: &Location) -> Result<VolumeRecord, CliError> {
    let deployment = match location.running()? {
        running if running.topology.volumes().len() == 1 && running.topology.volume(&new.name).is_some() => running,
        _ => location.declared()?,
    };
    Ok(deployment.add_volume(new).await?)
}
