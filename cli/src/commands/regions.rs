//! `farshore mirror add|remove|list` and `farshore replication enable|disable`.

use super::apply::Options;
use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{Table, known, print, print_json, print_outcome};
use farshore_control::regions::{BucketOptions, Mirrors, RegionEdit, RegionRequest};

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
    /// The bucket of a new region
    #[arg(long, value_name = "URL")]
    bucket: Option<String>,
    /// Where its credentials are, as in the topology: file=PATH, env=PREFIX or chain=CLOUD
    #[arg(long, value_name = "KIND=WHERE", value_parser = pair, requires = "bucket")]
    credentials: Option<(String, String)>,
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
            subject.change(RegionEdit::AddMirror { nodes, bucket: bucket.options(), rpo_metadata }).await
        }
        Mirror::Remove(Remove { subject, keep_bucket, destroyed }) => {
            subject.change(RegionEdit::RemoveMirror { keep_bucket, destroyed }).await
        }
        Mirror::List(args) => list(args).await,
    }
}

pub async fn enable(Enable { subject, bucket, workers_from }: Enable) -> Done {
    subject.change(RegionEdit::AddTarget { bucket: bucket.options(), workers_from }).await
}

pub async fn disable(Disable { subject, hand_to }: Disable) -> Done {
    subject.change(RegionEdit::RemoveTarget { hand_to }).await
}

impl NewBucket {
    fn options(self) -> BucketOptions {
        BucketOptions { url: self.bucket, credentials: self.credentials, listen: self.listen, rpo_data: self.rpo_data }
    }
}

impl Subject {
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
