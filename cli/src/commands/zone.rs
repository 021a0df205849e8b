//! `farshore zone`: lists and adds the zones of a volume, places directories in them, and moves trees between them.

use super::paths::{Where, connect_in_deployment, with_client};
use crate::deployment_args::{DeploymentArgs, VolumeArgs};
use crate::error::{CliError, Done, EXIT_DONE, EXIT_FAILED};
use crate::files::{self, Drafts, Remote};
use crate::mounting::path::{LastLink, resolve_as};
use crate::output::{print, print_json, print_outcome};
use farshore_client::fs::Caller;
use farshore_client::internal::paths::{self, PathError};
use farshore_client::{FsError, Volume};
use farshore_control::zones::MoveState;
use farshore_types::name::text;
use farshore_types::{Attr, ErrorKind, InodeFlags, NodeKind, counted};
use serde_json::json;
use std::ffi::OsString;
use std::sync::Arc;

pub const HELP: &str = "\
Each zone is a Raft group with some of the volume's directories. A new directory lies in its parent's zone, unless `zone pin` says otherwise. \
`zone move` takes an existing tree to another zone, and so does the balancer, unless the tree is pinned.";

const MOVE_HELP: &str = "\
Programs can go on using the tree, and no block is copied. The cluster does the work, so the move goes on if this command is interrupted. \
The exit code is 1 if a directory has to stay, or if somebody cancels the move.";
const BALANCE_HELP: &str = "\
The balancer acts by itself when a zone has had more than 1.5 times the mean load or size for a minute. This command does not wait for that minute. \
A plan relieves one zone, and `zone list` shows its moves. See docs/guides/ZONES.md.";
const ADD_HELP: &str = "It writes `zones` to the topology, and applies that. Mounts go on. A zone cannot be removed.";
const LIST_HELP: &str = "The exit code is 1 if a zone has no leader in some region.";

#[derive(Debug, clap::Subcommand)]
pub enum Action {
    /// Show each zone's nodes, leaders, inodes, load and placed directories
    #[command(after_help = LIST_HELP)]
    List(VolumeArgs),
    /// Give a running volume more zones
    #[command(after_help = ADD_HELP)]
    Add(AddArgs),
    /// Keep a directory in a zone, or spread its new subdirectories over all zones
    Pin(PinArgs),
    /// Move a directory and all below it to a zone, and pin it there
    #[command(after_help = MOVE_HELP)]
    Move(MoveArgs),
    /// Move trees out of a heavy zone now, or switch the balancer on or off
    #[command(after_help = BALANCE_HELP)]
    Balance(BalanceArgs),
}

#[derive(Debug, clap::Args)]
pub struct BalanceArgs {
    /// Show the plan, and move nothing
    #[arg(long, group = "mode")]
    dry_run: bool,
    /// Let the balancer act by itself, as it does by default
    #[arg(long, group = "mode")]
    on: bool,
    /// Stop that, and end its moves where they are
    #[arg(long, group = "mode")]
    off: bool,
    #[command(flatten)]
    of: VolumeArgs,
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("aim").required(true))]
pub struct MoveArgs {
    /// VOLUME:/PATH, or a path in a mount
    path: OsString,
    /// The zone in which the tree is to lie
    #[arg(long, value_name = "ZONE", group = "aim")]
    to: Option<u16>,
    /// End the directory's move; what has moved stays in its new zone, and the pin stays too
    #[arg(long, group = "aim")]
    cancel: bool,
    /// Return at once; `zone list` shows the progress
    #[arg(long, conflicts_with = "cancel")]
    no_wait: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    world: DeploymentArgs,
}

#[derive(Debug, clap::Args)]
pub struct AddArgs {
    /// The number of zones afterwards [default: one more]
    #[arg(long, value_name = "COUNT")]
    to: Option<u16>,
    /// The command asks nothing
    #[arg(long, hide = true)]
    yes: bool,
    #[command(flatten)]
    of: VolumeArgs,
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("rule").required(true))]
pub struct PinArgs {
    /// VOLUME:/PATH, or a path in a mount
    path: OsString,
    /// Make the directory in this zone unless it is there, and keep the balancer away from its tree
    #[arg(long, value_name = "ZONE", group = "rule")]
    to: Option<u16>,
    /// Let the name of each new subdirectory choose its zone
    #[arg(long, group = "rule")]
    spread: bool,
    /// Keep new subdirectories in the directory's own zone again
    #[arg(long, group = "rule")]
    no_spread: bool,
    /// Leave the tree to the balancer again
    #[arg(long, group = "rule")]
    release: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    at: Where,
}

pub async fn run(action: Action) -> Done {
    match action {
        Action::List(args) => list(args).await,
        Action::Add(args) => add(args).await,
        Action::Pin(args) => pin(args).await,
        Action::Move(args) => move_tree(args).await,
        Action::Balance(args) => balance(args).await,
    }
}

async fn list(VolumeArgs { volume, json, world }: VolumeArgs) -> Done {
    let list = world.location_for(json).with_volume(volume.as_deref()).await?.list_zones(volume.as_deref()).await?;
    print_outcome(&list, json);
    let has_leaders = list.zones.iter().flat_map(|zone| &zone.clusters).all(|cluster| cluster.leader.is_some());
    Ok(if has_leaders { EXIT_DONE } else { EXIT_FAILED })
}

async fn add(AddArgs { to, of, .. }: AddArgs) -> Done {
    let deployment = of.world.location_for(of.json).declared()?;
    let volume = &deployment.volume(of.volume.as_deref())?.name;
    let plan = deployment.plan_zones(Some(volume), to).await?;
    if let Some(plan) = &plan {
        deployment.add_zones(plan).await?;
    }
    let (zones, added) = plan.map_or((to.unwrap_or(1), 0), |plan| (plan.to, plan.to - plan.from));
    if of.json {
        print_json(&json!({ "volume": volume, "zones": zones, "added": added }));
    } else {
        print(&format!("{volume} has {}; `farshore zone pin` places new directories\n", counted(u64::from(zones), "zone")));
    }
    Ok(EXIT_DONE)
}

async fn move_tree(args: MoveArgs) -> Done {
    let (path, world) = resolve_as(&args.path, LastLink::Followed, args.world).await?;
    let (deployment, volume) = (world.location_for(args.json).with_volume(Some(&path.volume)).await?, Some(path.volume.as_str()));
    let moved = match args.to {
        Some(zone) => deployment.move_tree(volume, &path.inside(), zone, !args.no_wait).await?,
        None => deployment.cancel_move(volume, &path.inside()).await?,
    };
    print_outcome(&moved, args.json);
    let has_failed = !args.cancel && (moved.state == MoveState::Cancelled || !moved.stayed.is_empty());
    Ok(if has_failed { EXIT_FAILED } else { EXIT_DONE })
}

async fn balance(BalanceArgs { dry_run, on, off, of }: BalanceArgs) -> Done {
    let (deployment, volume) = (of.world.location_for(of.json).with_volume(of.volume.as_deref()).await?, of.volume.as_deref());
    if !on && !off {
        print_outcome(&deployment.balance_zones(volume, dry_run).await?, of.json);
        return Ok(EXIT_DONE);
    }
    deployment.set_balancing(volume, on).await?;
    if of.json {
        print_json(&json!({ "balancing": on }));
    } else {
        print(if on { "the balancer is on\n" } else { "the balancer is off\n" });
    }
    Ok(EXIT_DONE)
}

async fn pin(args: PinArgs) -> Done {
    let last = if args.to.is_some() { LastLink::Kept } else { LastLink::Followed };
    let (path, world) = resolve_as(&args.path, last, args.at.world.clone()).await?;
    let at = Where { world, ..args.at.clone() };
    let connecting = async { Ok(connect_in_deployment(&at, None, &path.volume, true).await?.1) };
    let work = async |volume: &Arc<Volume>| -> Result<(u16, bool), CliError> {
        let directory = match args.to {
            Some(zone) => make_in(volume, &path, zone).await?,
            None if args.release => find_directory(volume, &path).await?,
            None => set_spread(volume, &path, args.spread).await?,
        };
        if (args.to.is_some() || args.release) && volume.zone_count() > 1 {
            volume.set_pinned(directory.ino, !args.release).await.map_err(|error| explained(&path, &error))?;
        }
        Ok((volume.zone_of(directory.ino), directory.flags.has_any(InodeFlags::SPREADS)))
    };
    let (zone, spreads) = with_client(connecting, &Drafts::default(), work).await?;
    if args.json {
        print_json(&json!({ "volume": path.volume, "path": text(&path.inside()), "zone": zone, "spreads": spreads }));
    } else if args.release {
        print(&format!("{} is in zone {zone}, and has no pin of its own\n", path.shown()));
    } else {
        let rule = if spreads { "are spread over all zones" } else { "stay there" };
        let place = if args.to.is_some() { "pinned to" } else { "in" };
        print(&format!("{} is {place} zone {zone}, and its new subdirectories {rule}\n", path.shown()));
    }
    Ok(EXIT_DONE)
}

/// A directory that is in this zone already is no error, so that the command can be repeated.
async fn make_in(volume: &Volume, path: &Remote, zone: u16) -> Result<Attr, CliError> {
    if zone >= volume.zone_count() {
        let what = format!("--to {zone}: the last zone of {} is {}", path.volume, volume.zone_count() - 1);
        return Err(CliError::usage(what, "`farshore zone add` adds zones"));
    }
    if let Some((_, above)) = path.parts.split_last() {
        find_directory(volume, &Remote { parts: above.to_vec(), ..path.clone() }).await?;
    }
    // A new directory could take the name of the trash or of the snapshots.
    if files::resolve(volume, path).await.is_err() {
        let ((_, parent, name), caller) = (files::parent_of(volume, path).await?, Caller::process());
        match volume.make_directory_in(zone, parent, &name, 0o777 & !farshore_treesync::umask(), caller.uid(), caller.gid()).await
        {
            Err(error) if error.is(ErrorKind::Exists) => {}
            made => return made.map_err(|error| explained(path, &error)),
        }
    }
    let found = find_directory(volume, path).await?;
    if volume.zone_of(found.ino) == zone {
        return Ok(found);
    }
    let what = format!("{} exists in zone {}, and only a new directory can be placed", path.shown(), volume.zone_of(found.ino));
    Err(CliError::failed(what, "`farshore zone move` moves an existing directory"))
}

async fn set_spread(volume: &Volume, path: &Remote, on: bool) -> Result<Attr, CliError> {
    if volume.zone_count() == 1 {
        return Err(CliError::failed(format!("{} has only one zone", path.volume), "`farshore zone add` adds zones"));
    }
    let directory = find_directory(volume, path).await?;
    volume.set_spread(directory.ino, on).await.map_err(|error| explained(path, &error))
}

async fn find_directory(volume: &Volume, path: &Remote) -> Result<Attr, CliError> {
    let shown = path.shown();
    match paths::resolve(volume, &path.inside(), true).await {
        Ok(found) if found.flags.has_any(InodeFlags::SNAPSHOT.with(InodeFlags::TRASH)) => Err(CliError::failed(
            format!("{shown} belongs to the trash or to the snapshots, which never move"),
            "name another directory",
        )),
        Ok(found) if found.kind == NodeKind::Directory => Ok(found),
        Ok(_) => Err(CliError::failed(format!("{shown} is not a directory"), "`farshore ls` shows what is there")),
        Err(PathError::Volume { source, .. }) if source.is(ErrorKind::NotFound) => Err(CliError::failed(
            format!("{shown} does not exist"),
            format!("make it first, in a mount or with `farshore zone pin {shown} --to ZONE`"),
        )),
        Err(PathError::Volume { source, .. }) => Err(explained(path, &source)),
        Err(error) => Err(files::Failure::from(error).into()),
    }
}

fn explained(path: &Remote, error: &FsError) -> CliError {
    // The context of a refusal has only the numbers of inodes.
    let context = if error.is_general() { error.context.clone() } else { "cannot pin it".to_owned() };
    files::failed(&path.shown(), &FsError { context, ..error.clone() })
}
