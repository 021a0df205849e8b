//! `farshore mirror add|remove|list` and `farshore replication enable|disable`. Each edits the topology file and applies it, so that the
//! file remains the source of truth.

use super::apply::{self, Change, Options};
use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE, io_error};
use crate::output::{Table, known, note, print, print_json};
use farshore_control::Deployment;
use farshore_control::deployment::edit::Edit;
use farshore_control::deployment::running::Running;
use farshore_control::deployment::steps::Step;
use farshore_control::observe::{addresses, why_not_serving};
use farshore_types::BucketUrl;
use std::os::unix::fs::PermissionsExt;
use toml_edit::InlineTable;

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
    /// The volume [default: the topology's only one]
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
    /// Where its keys are, as in the topology: file=PATH, env=PREFIX or chain=CLOUD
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
    /// A node of the mirror; give it 1, 3 or 5 times
    #[arg(long = "node", value_name = "NAME=IP:PORT", value_parser = pair, required = true)]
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
    /// The volume [default: the topology's only one]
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
            let add = |world: &Deployment, edit: &mut Edit<'_>| {
                edit.make_mirror(&nodes, rpo_metadata.as_deref(), bucket.rpo_data.as_deref());
                bucket.declare(world, &subject.region, edit)
            };
            subject.change(None, false, add).await
        }
        Mirror::Remove(Remove { subject, keep_bucket, destroyed }) => {
            let remove = |world: &Deployment, edit: &mut Edit<'_>| {
                if keep_bucket {
                    world.region(&subject.region)?;
                    edit.make_target(&[], None);
                } else {
                    subject.check_kind(world, true)?;
                    edit.remove(None);
                }
                Ok(())
            };
            subject.change(None, destroyed, remove).await
        }
        Mirror::List(args) => list(args).await,
    }
}

pub async fn enable(Enable { subject, bucket, workers_from }: Enable) -> Done {
    let enable = |world: &Deployment, edit: &mut Edit<'_>| {
        subject.check_kind(world, false)?;
        bucket.declare(world, &subject.region, edit)?;
        edit.make_target(&workers_from, bucket.rpo_data.as_deref());
        Ok(())
    };
    subject.change(None, false, enable).await
}

pub async fn disable(Disable { subject, hand_to }: Disable) -> Done {
    let disable = |world: &Deployment, edit: &mut Edit<'_>| {
        subject.check_kind(world, false)?;
        if let Some(heir) = &hand_to {
            world.region(heir)?;
            if world.topology.region(&subject.region).is_some_and(|region| region.bucket.embedded.is_some()) {
                return Err(CliError::usage("--hand-to: an embedded bucket stays with its region", "leave the option out"));
            }
        }
        edit.remove(hand_to.as_deref());
        Ok(())
    };
    subject.change(hand_to.as_deref(), false, disable).await
}

impl NewBucket {
    /// Gives a new region its bucket. An existing region keeps its bucket.
    fn declare(&self, world: &Deployment, region: &str, edit: &mut Edit<'_>) -> Result<(), CliError> {
        let url = match (&self.bucket, world.topology.region(region)) {
            (Some(url), None) => url,
            (None, None) => {
                return Err(CliError::usage(format!("{region} is a new region"), "name its bucket with --bucket URL"));
            }
            (Some(url), Some(known)) if BucketUrl::parse(url).ok().as_ref() != Some(&known.bucket.declared) => {
                let what = format!("{region} has the bucket {} already", known.bucket.declared);
                return Err(CliError::usage(what, "to change that, edit the topology and run `farshore apply`"));
            }
            (_, Some(_)) => return Ok(()),
        };
        let mut bucket = InlineTable::from_iter([("url", url)]);
        bucket.extend(self.listen.as_ref().map(|listen| ("listen", listen)));
        if let Some((kind, location)) = &self.credentials {
            let file =
                std::path::absolute(farshore_objects::key_file("".as_ref(), location.as_ref())).ok().filter(|_| kind == "file");
            let location = file.map_or_else(|| location.clone(), |file| file.display().to_string());
            bucket.insert("credentials", InlineTable::from_iter([(kind, location)]).into());
        }
        edit.set_bucket(bucket);
        Ok(())
    }
}

impl Subject {
    /// Refuses a declared region of the other kind.
    fn check_kind(&self, world: &Deployment, has_nodes: bool) -> Result<(), CliError> {
        let (is, command) = if has_nodes { ("has only a bucket", "replication") } else { ("has nodes", "mirror") };
        match world.topology.region(&self.region) {
            Some(region) if region.nodes.is_empty() == has_nodes => {
                Err(CliError::usage(format!("{} {is}", self.region), format!("see `farshore {command} --help`")))
            }
            _ => Ok(()),
        }
    }

    /// Edits the topology, and applies it. The file is written only when the change was found possible. `heir` is another region that
    /// the edit changes.
    async fn change(
        &self,
        heir: Option<&str>,
        is_destroyed: bool,
        change: impl FnOnce(&Deployment, &mut Edit<'_>) -> Result<(), CliError>,
    ) -> Done {
        let before = self.options.world.location().to_change().await?;
        let mut edit = Edit::of(&before.topology, &before.volume(self.volume.as_deref())?.name, &self.region);
        change(&before, &mut edit)?;
        let Running { primary, volume, record, topology: running, .. } = Running::load(&before).await?;
        if primary == self.region {
            return Err(CliError::usage(
                format!("{primary} is the primary"),
                "name another region, or move it first with `farshore switchover`",
            ));
        }
        edit.yield_to(&primary);
        let mut topology = edit.finish()?;
        record.number(&mut topology);
        if topology.region(&self.region).is_none() && volume.regions.iter().all(|region| region.name != self.region) {
            before.region(&self.region)?;
        }
        // With the same settings, the nodes restart only because a bucket of the backup changes.
        let has_same_backup = running.backup().map(|(spec, _)| spec) == topology.backup().map(|(spec, _)| spec);
        let (text, destroyed) = (topology.text.clone(), Vec::from_iter(is_destroyed.then(|| self.region.clone())));
        let args = apply::Args { lost: vec![], destroyed, options: self.options.clone() };
        let declared = Deployment::new(topology, before.dir.clone(), before.token.clone());
        let mut change = Change::plan(declared.clone(), &args).await?;
        change.steps.retain(|step| *step != Step::RestartConsole || !super::console::is_parent(&declared));
        let is_asked_for = |step: &Step| match step {
            Step::RestartConsole | Step::SetWorkers { .. } => true,
            Step::RestartNodes { settings } => has_same_backup && settings == &["backup"],
            step => step.region().is_some_and(|region| region == self.region || Some(region) == heir),
        };
        if let Some(other) = change.steps.iter().find(|step| !is_asked_for(step)) {
            let what = format!("the topology has another change that is not applied: {other}");
            return Err(CliError::usage(what, "run `farshore plan` and `farshore apply` first, or take that change back"));
        }
        if self.dry_run {
            return super::plan::preview(&declared, &change.steps, self.options.json).await;
        }
        if let Some(file) = self.options.world.location().file().filter(|_| text != before.topology.text) {
            let write =
                || farshore_disk::write_durably(&file.canonicalize()?, text.as_bytes(), file.metadata()?.permissions().mode());
            write().map_err(|error| io_error("write", &file, &error))?;
            note(&format!("{} is changed", file.display()));
        }
        change.make().await
    }
}

/// Needs no primary, so that it works from any region that is left.
async fn list(args: List) -> Done {
    let world = args.world.location().running()?;
    let observer = world.observer(args.volume.as_deref())?;
    farshore_control::silence::note_refused_token(&world, &observer).await;
    let lag = observer.poll_lag().await;
    let (mut table, mut all) = (Table::new(&["REGION", "ROLE", "NODES", "BUCKET", "ENTRIES BEHIND", "BLOCKS BEHIND"]), vec![]);
    for line in lag.regions.iter().filter(|line| line.role != farshore_types::Role::Primary) {
        let Some(region) = world.topology.clusters().find(|region| region.name == line.region) else { continue };
        let (nodes, bucket) = (addresses(region), region.bucket.declared.to_string());
        all.push(serde_json::json!({
            "region": line.region, "role": line.role, "cluster": region.cluster, "nodes": nodes, "bucket": bucket,
            "entries_behind": line.entries_behind, "blocks_behind": line.blocks_behind,
        }));
        let [entries, blocks] = [line.entries_behind, line.blocks_behind].map(|count| known(count, |count| count.to_string()));
        table.row(vec![line.region.clone(), line.role.to_string(), nodes.join(","), bucket, entries, blocks]);
    }
    if args.json {
        print_json(&all);
    } else {
        print(&table.render());
    }
    why_not_serving(&lag).map_or(Ok(EXIT_DONE), |why| Err(CliError::failed(format!("the volume does not serve: {why}"), "")))
}
