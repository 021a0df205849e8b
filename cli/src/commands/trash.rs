//! `farshore trash list | restore | empty`: what was removed from a volume, and is still kept.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE, EXIT_FAILED};
use crate::mounting::path::LastLink;
use crate::output::{Table, bytes, note, print, print_json};
use crate::place::{Place, has_path};
use crate::prompt::confirm;
use farshore_control::Deployment;
use farshore_control::trash::{TrashFilter, TrashList};
use farshore_types::counted;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

pub const HELP: &str = "\
Removed and replaced files lie in /.trash/HOUR/UID/ for `trash_days`, which `farshore config --trash-days` changes. Their owners can also take them \
out with mv. See docs/guides/TRASH.md.";

#[derive(Debug, clap::Subcommand)]
pub enum Action {
    /// List what was removed
    List {
        /// A volume, VOLUME:/PATH, or a path in a mount [default: the topology's only volume]
        #[arg(value_name = "VOLUME[:/PATH]")]
        place: Option<OsString>,
        /// Only what was removed since then: a time, or a duration such as 2h
        #[arg(long, value_name = "TIME", value_parser = crate::moment::parse)]
        since: Option<u64>,
        /// List so many of the newest entries
        #[arg(long, value_name = "COUNT", default_value_t = 1000)]
        limit: usize,
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        world: DeploymentArgs,
    },
    /// Bring a removed file or tree back to its place; nothing is replaced
    Restore {
        /// The path that it had, as VOLUME:/PATH or as a path in a mount
        #[arg(value_name = "VOLUME:/PATH")]
        place: OsString,
        /// Only what was removed since then: a time, or a duration such as 2h
        #[arg(long, value_name = "TIME", value_parser = crate::moment::parse)]
        since: Option<u64>,
        /// Also bring back what had been removed from a directory before the directory's own removal
        #[arg(long)]
        all: bool,
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        world: DeploymentArgs,
    },
    /// Remove everything in the trash for good; with a token for a directory, what was removed from it
    Empty {
        /// The volume
        volume: String,
        /// Do not ask
        #[arg(long)]
        yes: bool,
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        world: DeploymentArgs,
    },
}

pub async fn run(action: Action) -> Done {
    match action {
        Action::List { place, since, limit, json, world } => {
            let (filter, world) = select(place.as_deref(), since, world).await?;
            let list = world.location_for(json).with_volume(filter.volume.as_deref()).await?.trash(&filter, limit).await?;
            if json {
                print_json(&list);
            } else {
                print(&text(&list));
            }
            Ok(EXIT_DONE)
        }
        Action::Restore { place, since, all, json, world } => {
            let (filter, world) = select(Some(&place), since, world).await?;
            if filter.path.is_empty() {
                return Err(CliError::usage("the argument names no path", "write VOLUME:/PATH, or VOLUME:/ for everything"));
            }
            let deployment = world.location_for(json).with_volume(filter.volume.as_deref()).await?;
            restore(&deployment, &filter, all, json).await
        }
        Action::Empty { volume, yes, json, world } => {
            let deployment = world.location_for(json).with_volume(Some(&volume)).await?;
            empty(&deployment, &volume, yes, json).await
        }
    }
}

async fn select(
    word: Option<&OsStr>,
    since: Option<u64>,
    world: DeploymentArgs,
) -> Result<(TrashFilter, DeploymentArgs), CliError> {
    let has_volume = |word: &OsStr| word.as_bytes().split(|byte| *byte == b'/').next().is_some_and(|first| first.contains(&b':'));
    let Some(mounted) = word.filter(|word| has_path(word) && !has_volume(word)) else { return Ok((filter(word, since), world)) };
    let Place { volume, path, world, .. } = Place::whole(mounted, LastLink::Kept, world).await?;
    Ok((TrashFilter { volume, path: path.unwrap_or_default().into_encoded_bytes(), since_us: since.unwrap_or(0) }, world))
}

fn filter(place: Option<&OsStr>, since: Option<u64>) -> TrashFilter {
    let mut parts = place.into_iter().flat_map(|place| place.as_bytes().splitn(2, |byte| *byte == b':'));
    let volume = parts.next().map(|volume| String::from_utf8_lossy(volume).into_owned());
    TrashFilter { volume, path: parts.next().unwrap_or_default().to_vec(), since_us: since.unwrap_or(0) }
}

/// `3 entries of 1.2 MiB`.
fn totals(count: u64, size: u64) -> String {
    format!("{} of {}", counted(count, "entry"), bytes(size))
}

fn text(list: &TrashList) -> String {
    let mut table = Table::new(&["REMOVED", "UID", "SIZE", "PATH"]);
    for entry in &list.entries {
        let size = if entry.is_directory { "directory".to_owned() } else { bytes(entry.bytes) };
        let path = entry.path.clone().unwrap_or_else(|| format!("(its directory is gone) {}", entry.in_trash));
        table.row(vec![entry.removed.clone(), entry.uid.to_string(), size, path]);
    }
    let rows = if list.entries.is_empty() { String::new() } else { table.render() };
    let more = if list.count > list.entries.len() as u64 { "; --limit lists more of them" } else { "" };
    format!("{rows}{}, with trash_days = {}{more}\n", totals(list.count, list.bytes), list.trash_days)
}

async fn restore(deployment: &Deployment, filter: &TrashFilter, all: bool, json: bool) -> Done {
    let done = if all { deployment.restore_all_trash(filter).await? } else { deployment.restore_trash(filter).await? };
    if json {
        print_json(&done);
    } else {
        done.failures.iter().for_each(|failure| note(&farshore_types::name::printable(failure)));
        print(&format!("restored: {}; older versions that stay: {}; failed: {}\n", done.restored, done.older, done.failed));
        if done.earlier > 0 {
            note(&format!("{} had been removed earlier; with --all, that comes back too", counted(done.earlier, "entry")));
        }
    }
    Ok(if done.failed == 0 { EXIT_DONE } else { EXIT_FAILED })
}

async fn empty(deployment: &Deployment, volume: &str, yes: bool, json: bool) -> Done {
    let ask =
        |what: &str| if yes { Ok(()) } else { confirm(&format!("Remove {what} from {volume} for good?"), "nothing was removed") };
    let (count, size) = if deployment.is_operator(Some(volume)).await? {
        deployment.wait_for_journals(Some(volume), "the trash").await?;
        let list = deployment.trash(&TrashFilter { volume: Some(volume.to_owned()), ..TrashFilter::default() }, 0).await?;
        if list.count > 0 {
            ask(&totals(list.count, list.bytes))?;
            deployment.context.next_step();
            deployment.empty_trash_at_once(Some(volume)).await?;
        }
        (list.count, list.bytes)
    } else {
        ask("the trash of this token's directory")?;
        deployment.context.next_step();
        deployment.empty_own_trash(Some(volume)).await?
    };
    if json {
        print_json(&serde_json::json!({ "count": count, "bytes": size }));
    } else {
        print(&format!("removed {} for good\n", totals(count, size)));
    }
    Ok(EXIT_DONE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_split_at_its_first_colon() {
        let split = |place: &str| {
            let filter = filter(Some(OsStr::new(place)), None);
            (filter.volume.unwrap(), String::from_utf8(filter.path).unwrap())
        };
        assert_eq!(split("demo:/a:b"), ("demo".to_owned(), "/a:b".to_owned()));
        assert_eq!(split("demo"), ("demo".to_owned(), String::new()));
        assert_eq!(filter(None, None).volume, None);
    }
}
