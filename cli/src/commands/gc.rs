//! `farshore gc`: shows what could be freed and what holds it, and frees what nothing holds.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE, EXIT_FAILED};
use crate::output::{Table, bytes, print, print_json};
use crate::shutdown;
use farshore_control::check::Collected;
use farshore_types::pack::PackTotals;
use farshore_types::{HeldBytes, counted};
use farshore_wire::garbage::{Hold, Holder};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The volume [default: the topology's first one]
    pub volume: Option<String>,
    /// Free what nothing holds, and wait until it is deleted
    #[arg(long)]
    pub delete: bool,
    #[command(flatten)]
    pub world: DeploymentArgs,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

pub const HELP: &str = "\
`--delete` never frees what the trash, a snapshot, a backup or a late region holds. The exit code is 1 when a bucket or cluster does not \
answer, or when objects that nothing holds could not be deleted.";

#[derive(serde::Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    collected: &'a Collected,
    packs: PackTotals,
}

pub async fn run(args: Args) -> Done {
    let deployment = args.world.location_for(args.json).with_volume(args.volume.as_deref()).await?;
    let (collected, packs) = tokio::select! {
        collected = deployment.gc_with_packs(args.volume.as_deref(), args.delete) => collected?,
        interrupted = shutdown::interrupted() => return Err(interrupted),
    };
    if args.json {
        print_json(&Report { collected: &collected, packs });
    } else {
        print(&summary(&collected, packs));
    }
    let is_done = collected.errors.is_empty();
    collected.errors.into_iter().for_each(|error| CliError::from(error).print());
    Ok(if is_done { EXIT_DONE } else { EXIT_FAILED })
}

/// The name of a holder, and what makes it let go.
fn holder(hold: &Hold) -> (String, &'static str) {
    match hold.holder {
        Holder::Region => (
            format!("region {}", hold.region.as_deref().unwrap_or("without a name")),
            "its catching up (see `farshore lag`), or `farshore mirror remove` if it is lost",
        ),
        Holder::Backups => ("backups".to_owned(), "their expiry; see `farshore backup`"),
        Holder::Losses => ("a loss manifest".to_owned(), "`farshore manifest export`, then `manifest dismiss`"),
        Holder::Sources => ("a region that lacks merged slices".to_owned(), "its catching up; see `farshore lag`"),
    }
}

fn summary(collected: &Collected, packs: PackTotals) -> String {
    let HeldBytes { files, snapshots, trash, unlinked, removing, leaked } = collected.held;
    let mut rows: Vec<(&str, u64, String, &str)> = vec![
        ("all regions", snapshots, "snapshots".to_owned(), "`farshore snapshot delete`"),
        ("all regions", trash, "the trash".to_owned(), "its expiry, or `farshore trash empty`"),
        ("all regions", unlinked, "unlinked files".to_owned(), "their last close"),
        ("all regions", removing, "running removals".to_owned(), "their end"),
        ("all regions", packs.dead_bytes, "packs (dead bytes)".to_owned(), "`farshore gc --delete`"),
        ("all regions", leaked, "nothing (leaked)".to_owned(), "`farshore gc --delete`"),
    ];
    let mut notes = String::new();
    for of in &collected.regions {
        rows.push((of.region.as_str(), of.garbage.free.bytes, "nothing".to_owned(), "any worker, or `farshore gc --delete`"));
        for hold in &of.garbage.holds {
            let (name, freed_by) = holder(hold);
            rows.push((of.region.as_str(), hold.amount.bytes, name, freed_by));
        }
        if collected.delete {
            notes += &format!("{}: deleted {}, {}\n", of.region, counted(of.deleted.blocks, "object"), bytes(of.deleted.bytes));
        }
        if let Some(unknown) = of.unknown_objects.filter(|unknown| *unknown > 0) {
            let fate = if collected.delete { "they stay" } else { "`--delete` frees those that can never be committed" };
            notes += &format!("{}: {} that the metadata does not know; {fate}\n", of.region, counted(unknown, "object"));
        }
    }
    if collected.faults > 0 {
        notes += &format!("the metadata has {}; see `farshore fsck`\n", counted(collected.faults, "fault"));
    }
    rows.retain(|row| row.1 > 0);
    let head = format!("{}: the files need {}\n", collected.volume, bytes(files));
    if rows.is_empty() {
        return format!("{head}nothing waits to be freed\n{notes}");
    }
    let mut table = Table::new(&["WHERE", "SIZE", "HELD BY", "FREED BY"]);
    for (place, size, name, freed_by) in rows {
        table.row(vec![place.to_owned(), bytes(size), name, freed_by.to_owned()]);
    }
    format!("{head}{}{notes}", table.render())
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_control::check::RegionGarbage;
    use farshore_wire::garbage::Garbage;
    use farshore_wire::view::Amount;

    #[test]
    fn it_names_only_the_holders_that_hold_something() {
        let amount = Amount { blocks: 2, bytes: 2048 };
        let holds = vec![Hold { holder: Holder::Region, region: Some("eu".to_owned()), amount }];
        let garbage = Garbage { dropped: amount, free: Amount::default(), holds };
        let regions = vec![RegionGarbage { region: "us".to_owned(), garbage, deleted: amount, unknown_objects: Some(1) }];
        let held = HeldBytes { trash: 5, ..HeldBytes::default() };
        let collected = Collected { volume: "v".to_owned(), delete: true, held, faults: 0, regions, errors: vec![] };
        let text = summary(&collected, PackTotals::default());
        for part in ["the trash", "region eu", "us: deleted 2 objects", "1 object that"] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert!(!text.contains("snapshots") && !text.contains("fsck"), "{text}");
    }
}
