//! `farshore mirror add|remove|list` and `farshore replication enable|disable`.

use super::apply::Options;
use crate::bucket_args::{CredentialArgs, region_url, write_keys};
use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{Table, known, print, print_json, print_outcome};
use crate::world::shared_keys::Origin;
use crate::world::unit_environment;
use farshore_control::internal::enrollment::{Host, KEYS_SUFFIX, key_copies};
use farshore_control::regions::{BucketOptions, Mirrors, RegionEdit, RegionRequest};
use farshore_objects::BucketUrl;

pub const HELP: &str = "\
A change is written to the topology file, and carried out as by `farshore apply`. Nobody remounts. It can be interrupted and repeated.";

#[derive(Debug, clap::Subcommand)]
pub enum Mirror {
    /// Add a region with nodes, or give nodes to a region that has only a bucket
    Add(Add),
    /// Remove a mirror; its objects stay
    Remove(Remove),
    /// Show the mirrors, and how far behind they are
    List(List),
}

/// The region that a command changes.
#[derive(Debug, clap::Args)]
pub struct Subject {
    /// The volume [default: the topology's first one]
    volume: Option<String>,
    /// The region's name
    #[arg(long, visible_alias = "target")]
    region: String,
    /// Check the change and show its steps, as `farshore plan` does, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    options: Options,
}

/// The bucket of a new region.
#[derive(Debug, clap::Args)]
pub struct NewBucket {
    /// The bucket of a new region: its URL, an address as in JuiceFS, or the path of a directory
    #[arg(long, value_name = "URL")]
    bucket: Option<String>,
    #[command(flatten)]
    credentials: CredentialArgs,
    /// The address of the server of an embedded bucket
    #[arg(long, value_name = "IP:PORT", requires = "bucket")]
    listen: Option<String>,
    /// How far the region's data may be behind [default: 15m]
    #[arg(long, value_name = "DURATION")]
    rpo_data: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct Add {
    #[command(flatten)]
    subject: Subject,
    /// A node of the mirror; give it 1, 3 or 5 times, or not at all if the region has nodes
    #[arg(long = "node", value_name = "NAME=IP:PORT", value_parser = pair)]
    nodes: Vec<(String, String)>,
    #[command(flatten)]
    bucket: NewBucket,
    /// How far the mirror's metadata may be behind [default: 1m]
    #[arg(long, value_name = "DURATION")]
    rpo_metadata: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct Remove {
    #[command(flatten)]
    subject: Subject,
    /// Remove only the nodes: the bucket goes on getting a copy of the data
    #[arg(long)]
    keep_bucket: bool,
    /// The nodes will never run again, so the mirror is removed without being asked
    #[arg(long)]
    destroyed: bool,
}

#[derive(Debug, clap::Args)]
pub struct List {
    /// The volume [default: the topology's first one]
    volume: Option<String>,
    #[command(flatten)]
    world: DeploymentArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
pub struct Enable {
    #[command(flatten)]
    subject: Subject,
    #[command(flatten)]
    bucket: NewBucket,
    /// The regions whose clients copy into the bucket [default: all that have nodes]
    #[arg(long, value_name = "REGION,...", value_delimiter = ',')]
    workers_from: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct Disable {
    #[command(flatten)]
    subject: Subject,
    /// This region takes the bucket in place of its own, which is let go
    #[arg(long, value_name = "REGION")]
    hand_to: Option<String>,
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("it has no `=`")
}

pub async fn mirror(action: Mirror) -> Done {
    match action {
        Mirror::Add(Add { subject, nodes, bucket, rpo_metadata }) => {
            subject.add(bucket, |bucket| RegionEdit::AddMirror { nodes, bucket, rpo_metadata }).await
        }
        Mirror::Remove(Remove { subject, keep_bucket, destroyed }) => {
            subject.change(RegionEdit::RemoveMirror { keep_bucket, destroyed }).await
        }
        Mirror::List(args) => list(args).await,
    }
}

pub async fn enable(Enable { subject, bucket, workers_from }: Enable) -> Done {
    subject.add(bucket, |bucket| RegionEdit::AddTarget { bucket, workers_from }).await
}

pub async fn disable(Disable { subject, hand_to }: Disable) -> Done {
    subject.change(RegionEdit::RemoveTarget { hand_to }).await
}

impl Subject {
    /// Keys go to a file beside the topology, which stays only if the topology names it in the end.
    async fn add(self, new: NewBucket, edit: impl FnOnce(BucketOptions) -> RegionEdit) -> Done {
        let url = new.bucket.as_deref().map(region_url).transpose()?;
        let mut options = BucketOptions { url, credentials: None, listen: new.listen, rpo_data: new.rpo_data };
        let (location, region) = (self.options.world.location(), self.region.clone());
        let deployment = location.declared()?;
        let parsed = options.url.as_deref().and_then(|url| BucketUrl::parse(url).ok());
        options.url.as_ref().map_or_else(|| new.credentials.check_unused(), |_| Ok(()))?;
        // A region that exists keeps its credentials, and a name that is no plain one is refused later.
        let parsed = parsed.filter(|_| deployment.topology.region(&region).is_none() && !region.contains('/'));
        let Some((url, source)) =
            parsed.map(|url| new.credentials.get(&url).map(|source| Some((url, source?)))).transpose()?.flatten()
        else {
            return self.change(edit(options)).await;
        };
        let beside =
            location.file().unwrap_or_else(|| deployment.dir.topology()).with_file_name(format!("{region}{KEYS_SUFFIX}"));
        let own = Host::load(&deployment.dir)?;
        unit_environment::check_further(own.as_ref(), Some(&source), url.kind())?;
        let (entry, keys) = source.declared(&url, &beside, own.is_some())?;
        let origin = Origin::of(Some(&source), keys.as_ref(), own.is_some_and(|own| own.has_units))?;
        options.credentials = Some(entry);
        let is_written = keys.map(|keys| write_keys(&beside, &keys)).transpose()?.unwrap_or(false);
        if is_written && deployment.dir.exists() {
            key_copies::remember(&deployment.dir, &beside)?;
        }
        origin.iter().filter(|_| !self.dry_run).try_for_each(|origin| origin.follow(&deployment.dir, &beside))?;
        let done = self.change(edit(options)).await;
        if is_written && location.declared().is_ok_and(|now| now.topology.region(&region).is_none()) {
            let _ = std::fs::remove_file(&beside);
        }
        done
    }

    async fn change(self, edit: RegionEdit) -> Done {
        let Subject { volume, region, dry_run, options } = self;
        let deployment = options.world.location_for(options.json).declared()?;
        let request = RegionRequest { volume, region, edit, wait: options.wait, preflight: options.preflight.get() };
        if dry_run {
            print_outcome(&deployment.preview_region_change(&request).await?, options.json);
        } else {
            print_outcome(&deployment.change_region(&request).await?, options.json);
        }
        Ok(EXIT_DONE)
    }
}

async fn list(args: List) -> Done {
    let Mirrors { mirrors, outage, .. } = args.world.location().running()?.mirrors(args.volume.as_deref()).await?;
    if args.json {
        print_json(&mirrors);
    } else {
        let mut table = Table::new(&["REGION", "ROLE", "NODES", "BUCKET", "ENTRIES BEHIND", "BLOCKS BEHIND"]);
        for it in mirrors {
            let [entries, blocks] = [it.entries_behind, it.blocks_behind].map(|count| known(count, |count| count.to_string()));
            table.row(vec![it.region, it.role.to_string(), it.nodes.join(","), it.bucket, entries, blocks]);
        }
        print(&table.render());
    }
    outage.map_or(Ok(EXIT_DONE), |why| Err(CliError::failed(format!("the volume does not serve: {why}"), "")))
}
