//! `farshore snapshot`: read-only trees that show a volume as it was.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::moment::positive_duration;
use crate::output::{Table, bytes, print, print_json};
use crate::place::Place;
use crate::shutdown;
use farshore_control::Deployment;
use farshore_control::snapshots::{SnapshotList, SnapshotRestore, SnapshotRestored};
use farshore_types::snapshot::SnapshotRule;
use std::time::Duration;

pub const HELP: &str = "A snapshot appears in /.snapshots/NAME/, also in mirrors, and shares all blocks with the volume. See docs/guides/SNAPSHOTS.md.";

#[derive(Debug, clap::Subcommand)]
pub enum Action {
    /// Take a snapshot, and wait until it is complete
    Create {
        /// The volume, or the directory as VOLUME:/PATH or as a path in a mount
        volume: String,
        /// Its name [default: manual-TIME]
        name: Option<String>,
        /// The directory that it covers [default: /]
        #[arg(long, value_name = "/PATH")]
        path: Option<String>,
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        world: DeploymentArgs,
    },
    /// List snapshots and schedules
    List {
        /// The volume [default: the topology's first one]
        volume: Option<String>,
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        world: DeploymentArgs,
    },
    /// Bring a file or a tree back from a snapshot; nothing is removed
    Restore {
        /// The volume, or the path to restore as VOLUME:/PATH or as a path in a mount
        volume: String,
        name: String,
        /// The path that it had [default: the snapshot's directory]
        #[arg(long, value_name = "/PATH")]
        path: Option<String>,
        /// Where it goes [default: the same path]
        #[arg(long, value_name = "/PATH")]
        to: Option<String>,
        /// Move aside what is there now
        #[arg(long)]
        replace: bool,
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        world: DeploymentArgs,
    },
    /// Delete a snapshot, also an unfinished one
    Delete {
        volume: String,
        name: String,
        #[command(flatten)]
        world: DeploymentArgs,
    },
    /// Take snapshots regularly, and delete the oldest
    Schedule {
        /// The volume, or the directory as VOLUME:/PATH or as a path in a mount
        volume: String,
        name: String,
        /// The period, such as 1h or 1d
        #[arg(long, value_name = "DURATION", value_parser = positive_duration)]
        every: Duration,
        /// How many of its snapshots stay
        #[arg(long, value_name = "COUNT")]
        keep: u32,
        /// The directory that they cover [default: /]
        #[arg(long, value_name = "/PATH")]
        path: Option<String>,
        #[command(flatten)]
        world: DeploymentArgs,
    },
    /// End a schedule; its snapshots stay
    Unschedule {
        volume: String,
        name: String,
        #[command(flatten)]
        world: DeploymentArgs,
    },
}

pub async fn run(action: Action) -> Done {
    match action {
        Action::Create { volume, name, path, json, world } => {
            let place = Place::of(Some(volume), ("--path", path), world).await?;
            let (volume, path) = (place.name(), place.text_or_root()?);
            let taken = place
                .world
                .location()
                .with_volume(Some(&volume))
                .await?
                .create_snapshot(Some(&volume), name.as_deref(), &path)
                .await?;
            show(&taken, json, &format!("{volume}:{} shows {} as of {}\n", taken.location, taken.path, taken.taken));
        }
        Action::List { volume, json, world } => {
            let list = world.location().with_volume(volume.as_deref()).await?.snapshots(volume.as_deref()).await?;
            show(&list, json, &render(&list));
        }
        Action::Restore { volume, name, path, to, replace, json, world } => {
            let place = Place::named(Some(volume), ("--path", path), world).await?;
            let (volume, to) = (place.name(), place.beside("--to", to.as_deref().map(AsRef::as_ref)).await?.text()?);
            let restore = SnapshotRestore { name, path: place.text()?, to, replace };
            let done = restore_until_signal(&place.world.location().with_volume(Some(&volume)).await?, &volume, &restore).await?;
            let aside = done.replaced.as_ref().map(|path| format!("what was there is now {volume}:{path}\n")).unwrap_or_default();
            show(&done, json, &format!("restored {volume}:{} from {}\n{aside}", done.path, restore.name));
        }
        Action::Delete { volume, name, world } => {
            world.location().with_volume(Some(&volume)).await?.delete_snapshot(Some(&volume), &name).await?;
            print(&format!("the snapshot {name} is deleted\n"));
        }
        Action::Schedule { volume, name, every, keep, path, world } => {
            let place = Place::of(Some(volume), ("--path", path), world).await?;
            let rule = SnapshotRule { name: name.clone(), path: place.text_or_root()?, every_seconds: every.as_secs(), keep };
            place
                .world
                .location()
                .with_volume(place.volume.as_deref())
                .await?
                .schedule_snapshots(place.volume.as_deref(), rule)
                .await?;
            print(&format!("the schedule {name} is set, and keeps {keep} of its snapshots\n"));
        }
        Action::Unschedule { volume, name, world } => {
            world.location().with_volume(Some(&volume)).await?.unschedule_snapshots(Some(&volume), &name).await?;
            print(&format!("the schedule {name} has ended; its snapshots stay\n"));
        }
    }
    Ok(EXIT_DONE)
}

async fn restore_until_signal(
    deployment: &Deployment,
    volume: &str,
    restore: &SnapshotRestore,
) -> Result<SnapshotRestored, CliError> {
    let (signal, mut interrupted) = (shutdown::interrupted(), None);
    let restored = deployment.restore_snapshot_until(Some(volume), restore, async { interrupted = Some(signal.await) }).await;
    restored.map_err(|error| match (CliError::from(error), interrupted) {
        (CliError { what, mend, .. }, Some(interrupted)) => CliError { what, mend, ..interrupted },
        (error, None) => error,
    })
}

fn show(outcome: &impl serde::Serialize, json: bool, text: &str) {
    if json { print_json(outcome) } else { print(text) }
}

fn render(list: &SnapshotList) -> String {
    let mut table = Table::new(&["NAME", "PATH", "TAKEN", "STATE", "INODES", "SIZE"]);
    for it in &list.snapshots {
        let (state, inodes) = (it.state.to_owned(), it.inodes.to_string());
        table.row(vec![it.name.clone(), it.path.clone(), it.taken.clone(), state, inodes, bytes(it.bytes)]);
    }
    let mut text = table.render();
    for it in list.snapshots.iter().filter(|it| !it.lacks.is_empty()) {
        text += &format!("{} may lack what was kept back: {}\n", it.name, it.lacks.join(", "));
    }
    if list.schedules.is_empty() {
        return text;
    }
    let mut schedules = Table::new(&["SCHEDULE", "PATH", "EVERY", "KEEP", "FAILURE"]);
    for it in &list.schedules {
        let (every, failure) = (format!("{}s", it.every_seconds), it.failure.clone().unwrap_or_else(|| "none".to_owned()));
        schedules.row(vec![it.name.clone(), it.path.clone(), every, it.keep.to_string(), failure]);
    }
    format!("{text}\n{}", schedules.render())
}
