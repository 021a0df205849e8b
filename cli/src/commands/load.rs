//! `farshore load` makes a volume from a dump, `farshore dump` writes one, and `farshore adopt` ends the way back to JuiceFS.

use super::founding::{Founding, FoundingArgs};
use crate::deployment_args::{DeploymentArgs, PreflightArgs};
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{note, print_outcome};
use crate::world::registry;
use farshore_control::volumes::NewVolume;
use farshore_migrate::{DumpFormat, DumpOptions, LoadOptions, Origin};
use std::path::PathBuf;

pub const LOAD_HELP: &str = "\
Where there is no deployment yet, the command makes one as `farshore format` does, with the bucket that the dump names. \
The blocks of JuiceFS stay where they are, so the region of --primary must have JuiceFS's bucket. None of them is deleted or replaced before \
`farshore adopt`. The blocks of a volume of Farshore are copied. The volume gets nothing until the whole dump is read and every block is found. \
After a break, the same command goes on; until its end the volume serves no client. Mounts and workers copy the blocks to the mirrors.";

pub const DUMP_HELP: &str = "\
The dump has the tree, the trash and the quotas of one instant, and no snapshots. Clients go on meanwhile. It has no data, and does not keep \
the volume from deleting blocks later. FILE is compressed if its name ends with .gz or .zstd. After a break, the same command goes on.";

pub const ADOPT_HELP: &str = "\
From now on the volume deletes the blocks of JuiceFS that no file has, replaces damaged ones, and takes them along when it is destroyed. \
JuiceFS must never use its volume again: neither mount it, nor run `juicefs gc` or `juicefs destroy` on it. That cannot be undone.";

#[derive(Debug, clap::Args)]
pub struct LoadArgs {
    /// The name of the new volume, which must differ from that in JuiceFS
    volume: String,
    /// The file of `juicefs dump` (JSON or binary) or of `farshore dump`, also compressed
    dump: PathBuf,
    /// The region that is its primary at first [default: the only one with nodes]
    #[arg(long, value_name = "REGION")]
    primary: Option<String>,
    /// A region with nodes that mirrors it; may be repeated
    #[arg(long, value_name = "REGION", conflicts_with_all = ["bucket", "listen"])]
    mirror: Vec<String>,
    /// All clients of JuiceFS were stopped before the dump, and stay stopped
    #[arg(long)]
    confirm_stopped: bool,
    /// Leave out the flags, tiers and extended attributes that Farshore cannot keep, instead of refusing the dump
    #[arg(long)]
    drop_unsupported: bool,
    /// The RSA key of the dumped volume, if that is encrypted; its passphrase is in $FARSHORE_RSA_PASSPHRASE
    #[arg(long, value_name = "FILE")]
    encrypt_rsa_key: Option<PathBuf>,
    /// The directory in which VOLUME.load keeps the work until the end
    #[arg(long, value_name = "DIR", default_value = ".")]
    work_dir: PathBuf,
    #[command(flatten)]
    founding: FoundingArgs,
    #[command(flatten)]
    world: DeploymentArgs,
    #[command(flatten)]
    preflight: PreflightArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
pub struct DumpArgs {
    /// The volume
    volume: String,
    /// The file to write
    file: PathBuf,
    /// The program that is to load it: farshore or juicefs
    #[arg(long, value_name = "FORMAT", default_value = "farshore", value_parser = format)]
    format: DumpFormat,
    /// The region whose bucket JuiceFS is to read [default: the one that was primary at first]
    #[arg(long, value_name = "REGION")]
    region: Option<String>,
    #[command(flatten)]
    world: DeploymentArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
pub struct AdoptArgs {
    /// A volume that was loaded from JuiceFS
    volume: String,
    /// The volume's name once more, so that nobody is asked for it
    #[arg(long, value_name = "VOLUME")]
    confirm: Option<String>,
    #[command(flatten)]
    world: DeploymentArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

fn format(name: &str) -> Result<DumpFormat, &'static str> {
    match name {
        "farshore" => Ok(DumpFormat::Farshore),
        "juicefs" => Ok(DumpFormat::JuiceFs),
        _ => Err("write farshore or juicefs"),
    }
}

pub async fn load(args: LoadArgs) -> Done {
    let options = LoadOptions {
        volume: NewVolume {
            name: args.volume,
            primary: args.primary,
            mirrors: args.mirror,
            preflight: args.preflight.get(),
            ..NewVolume::default()
        },
        dump: args.dump,
        is_stopped: args.confirm_stopped,
        drops_unsupported: args.drop_unsupported,
        encryption_key: args.encrypt_rsa_key,
        directory: args.work_dir,
    };
    let (mut location, name) = (args.world.location_for(args.json), &options.volume.name);
    let founding = Founding::of(&options.volume, &args.founding, &args.world, args.json);
    let is_nowhere = location.file().is_none() && !location.directory()?.exists();
    let FoundingArgs { bucket, listen, credentials, .. } = &args.founding;
    let founds =
        bucket.is_some() || listen.is_some() || credentials.is_given() || (is_nowhere && options.volume.mirrors.is_empty());
    if founds {
        let origin = Origin::of(&options, &location.context)?;
        if origin.storage.is_none() && bucket.is_none() {
            let what = "a dump of Farshore does not say where its blocks are";
            return Err(CliError::usage(what, "name the dumped volume's bucket with --bucket, or run this in its deployment"));
        }
        if let (Some((storage, _)), None) = (&origin.storage, &args.founding.bucket) {
            let unknown =
                |_| CliError::usage("the dump names a kind of bucket that has another address here", "name it with --bucket");
            note(&format!("the dump's bucket is {}", storage.url().map_err(unknown)?));
        }
        location = founding.run(origin.storage.clone(), &|topology| origin.declared(topology, &options)).await?;
    }
    let deployment = location.declared()?;
    let loaded = Box::pin(farshore_migrate::load(&deployment, &options)).await.inspect_err(|_| {
        if founds || registry::chosen().is_some() {
            let file = deployment.topology.origin.display();
            note(&format!("note: the deployment of {file} keeps running; to give up, run `farshore destroy {name}`"));
        }
    });
    print_outcome(&loaded?, args.json);
    location.declared()?.for_volume(Some(name))?.note_missing_workers().await;
    founding.finish(&location).await?;
    Ok(EXIT_DONE)
}

pub async fn dump(DumpArgs { volume, file, format, region, world, json }: DumpArgs) -> Done {
    let (deployment, options) = (world.location_for(json).running()?, DumpOptions { volume, file, format, region });
    print_outcome(&Box::pin(farshore_migrate::dump(&deployment, &options)).await?, json);
    Ok(EXIT_DONE)
}

pub async fn adopt(AdoptArgs { volume, confirm, world, json }: AdoptArgs) -> Done {
    let deployment = world.location_for(json).running()?;
    deployment.volume(Some(&volume))?;
    let question =
        format!("{volume} will delete blocks that JuiceFS needs, so there is no way back. Type the volume's name to go on.");
    let ask = || crate::prompt::ask(&question, "nothing was changed", &format!("--confirm {volume}"));
    if confirm.map_or_else(ask, Ok)? != volume {
        return Err(CliError::usage("nothing was changed, because that is not the volume's name", format!("type {volume}")));
    }
    print_outcome(&Box::pin(farshore_migrate::adopt(&deployment, &volume)).await?, json);
    Ok(EXIT_DONE)
}
