//! `farshore heal`: a full sync of every region's bucket, with its repairs.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE, EXIT_FAILED};
use crate::output::{print, print_json};
use crate::world::process::SOON;
use crate::{render, shutdown};
use farshore_control::heal::unrepaired;
use farshore_types::{counted, counted_with};
use farshore_wire::view::FullSyncView;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The volume [default: the topology's first one]
    pub volume: Option<String>,
    /// Only report what is missing or unknown
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub world: DeploymentArgs,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

pub const HELP: &str = "\
The exit code is 0 when everything that was missing is repaired, and 1 when something is not, or when a bucket or cluster does not answer. A \
full sync that was broken off goes on by itself.";

pub async fn run(args: Args) -> Done {
    let mut heal =
        args.world.location_for(args.json).with_volume(args.volume.as_deref()).await?.begin_heal(args.volume.as_deref()).await?;
    let healed = tokio::select! {
        healed = heal.run(args.dry_run) => healed,
        interrupted = shutdown::interrupted() => {
            heal.stop_workers(SOON).await;
            let mend = "the full syncs go on by themselves; `farshore replication status` shows them".to_owned();
            return Err(CliError { mend, ..interrupted });
        }
    };
    if args.json {
        print_json(&serde_json::json!({ "volume": healed.volume, "dry_run": args.dry_run, "regions": healed.regions }));
    } else {
        healed.regions.iter().for_each(|report| print(&summary(report, args.dry_run)));
    }
    let is_done = healed.is_whole() || (args.dry_run && healed.errors.is_empty());
    healed.errors.into_iter().for_each(|error| CliError::from(error).print());
    Ok(if is_done { EXIT_DONE } else { EXIT_FAILED })
}

/// Describes the findings of a full sync, and the outcome of the repairs.
fn summary(report: &FullSyncView, dry_run: bool) -> String {
    let mut text = render::full_sync(&report.region, report);
    let follow = unrepaired(report).saturating_sub(report.unrepairable);
    if !dry_run && report.unrepairable > 0 {
        let (blocks, them) = (counted(report.unrepairable, "block"), if report.unrepairable == 1 { "it" } else { "them" });
        let place = if report.archived > 0 { " outside an archive" } else { "" };
        text += &format!("{}: {blocks} cannot be repaired, because no region has {them}{place}\n", report.region);
    }
    if !dry_run && follow > 0 {
        let watch = "repairs go on as soon as a client copies; `farshore replication status` counts what is left as DAMAGED";
        text += &format!("{}: {} not repaired yet; {watch}\n", report.region, counted_with(follow, "block", ["is", "are"]));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_says_what_became_of_what_was_missing() {
        let report = |repaired, unrepairable| FullSyncView {
            region: "eu".into(),
            missing: 27,
            repaired,
            unrepairable,
            ..FullSyncView::default()
        };
        assert_eq!(summary(&report(27, 0), false).lines().count(), 1);
        let partly = summary(&report(20, 3), false);
        assert!(partly.contains("3 blocks cannot be repaired") && partly.contains("4 blocks are not repaired yet"), "{partly}");
        assert_eq!(summary(&report(0, 0), true).lines().count(), 1, "a dry run repairs nothing");
        assert_eq!((unrepaired(&report(20, 3)), unrepaired(&report(27, 0))), (7, 0));
    }
}
