//! `farshore format VOLUME`: creates a volume in a running deployment, or a deployment of one node for it.

use crate::deployment_args::DeploymentArgs;
use crate::deployment_args::PreflightArgs;
use crate::error::{CliError, Done, EXIT_DONE, io_error};
use crate::output::{print, print_json};
use crate::progress::{Progress, Unit};
use crate::world::ports;
use farshore_control::Location;
use farshore_control::volumes::{BlockOptions, NewVolume, Storage};
use farshore_types::{Compression, VolumeRecord};
use std::path::PathBuf;

/// The region of a deployment of one node, unless `--primary` names it.
const REGION: &str = "local";

pub const HELP: &str = "\
A volume that the topology lacks is written to its file, and the other volumes go on meanwhile. With --bucket, where there is no deployment \
yet, the command writes topology.toml for one node and starts it; `farshore mount VOLUME DIR` can follow. The command can be repeated.";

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
    /// The kind of --bucket: s3, minio, gs or file [default: by its address]
    #[arg(long, value_name = "KIND", requires = "bucket")]
    pub storage: Option<String>,
    /// The bucket of a new deployment of one node: an address as in JuiceFS, a bucket's URL, or a directory
    #[arg(long, value_name = "ADDRESS")]
    pub bucket: Option<String>,
    /// Access key for --bucket; other users see arguments, so better set $FARSHORE_ACCESS_KEY
    #[arg(long, value_name = "KEY", requires = "bucket")]
    pub access_key: Option<String>,
    /// Its secret key; better set $FARSHORE_SECRET_KEY
    #[arg(long, value_name = "KEY", requires = "bucket")]
    pub secret_key: Option<String>,
    /// Spread the blocks over so many buckets; --bucket has %d for their numbers, from 0
    #[arg(long, value_name = "COUNT", requires = "bucket")]
    pub shards: Option<u32>,
    /// Spread the names in --bucket over hashed prefixes, for services that limit the requests to a prefix
    #[arg(long, requires = "bucket")]
    pub hash_prefix: bool,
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

impl Args {
    fn blocks(&self) -> BlockOptions {
        BlockOptions { compression: self.compress, encryption_key: self.encrypt_rsa_key.clone() }
    }

    /// The same storage, with the layout in its URL.
    fn laid_out(&self, storage: Storage) -> Result<Storage, CliError> {
        let shards = self.shards.map(|count| format!("shards={count}"));
        let options: Vec<String> = shards.into_iter().chain(self.hash_prefix.then(|| "hash_prefix=true".to_owned())).collect();
        if options.is_empty() {
            return Ok(storage);
        }
        let url = storage.url()?.to_string();
        let bucket = format!("{url}{}{}", if url.contains('?') { '&' } else { '?' }, options.join("&"));
        Ok(Storage { kind: None, bucket, ..storage })
    }
}

pub async fn run(args: Args) -> Done {
    let location = args.world.location_for(args.json);
    let made = match &args.bucket {
        Some(bucket) => Box::pin(in_bucket(&args, bucket, location)).await?,
        None => Box::pin(in_deployment(&args, &location)).await?,
    };
    if args.json {
        print_json(&made);
    } else {
        print(&format!("volume {} is there: {}\n", made.name, made.uuid));
    }
    Ok(EXIT_DONE)
}

async fn in_deployment(args: &Args, location: &Location) -> Result<VolumeRecord, CliError> {
    let (name, primary, mirrors) = (args.volume.clone(), args.primary.clone(), args.mirror.clone());
    let deployment = match location.running()? {
        running if running.topology.volumes().len() == 1 && running.topology.volume(&name).is_some() => running,
        _ => location.declared()?,
    };
    Ok(deployment.add_volume_with(&NewVolume { name, primary, mirrors, preflight: args.preflight.get() }, &args.blocks()).await?)
}

/// Declares a deployment of one node unless there is one with this bucket, and starts it.
async fn in_bucket(args: &Args, bucket: &str, mut location: Location) -> Result<VolumeRecord, CliError> {
    let key = |given: &Option<String>, variable: &str| given.clone().or_else(|| std::env::var(variable).ok());
    let keys = match (key(&args.access_key, "FARSHORE_ACCESS_KEY"), key(&args.secret_key, "FARSHORE_SECRET_KEY")) {
        (Some(access), Some(secret)) => Some((access, secret)),
        (None, None) => None,
        _ => return Err(CliError::usage("only one of the bucket's two keys is given", "give --access-key and --secret-key")),
    };
    let storage = args.laid_out(Storage { kind: args.storage.clone(), bucket: bucket.to_owned(), keys })?;
    let file = location.file().unwrap_or_else(|| "topology.toml".into());
    let file = std::path::absolute(&file).map_err(|error| io_error("find", &file, &error))?;
    if !file.exists() && !(Location { topology: None, ..location.clone() }).directory()?.exists() {
        let topology = storage.topology(&args.volume, args.primary.as_deref().unwrap_or(REGION), &file)?;
        storage.write(&ports::on_free_ports(&args.blocks().declared(&topology, &args.volume)?)?)?;
        location.topology = Some(file);
    }
    let (deployment, url) = (location.declared()?, storage.url()?);
    if !matches!(deployment.topology.regions(), [only] if only.bucket.declared.has_location_of(&url)) {
        let mend = "leave --bucket out, so that the volume uses the buckets of its regions; or run this in an empty directory";
        return Err(CliError::usage("--bucket: there is a deployment with other buckets here", mend));
    }
    if deployment.topology.volume(&args.volume).is_some() {
        let regions = deployment.regions(None)?;
        args.preflight.get().run(&deployment, &regions, &[]).await?;
        super::up::bring_up(&deployment, &regions, &Progress::new(Unit::Steps, args.json)).await?;
    }
    in_deployment(args, &location).await
}
