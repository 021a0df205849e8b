//! `farshore manifest show|export|dismiss`.

use super::Common;
use super::absent::Gaps;
use super::changes::Change;
use super::clusters::{Clusters, NEEDED, USUAL, step};
use super::export::{Exported, Outputs};
use super::lines::{Line, Summary};
use super::losses::{Losses, Reading};
use crate::error::CliError;
use crate::output::{print, print_json, print_json_line};
use farshore_control::buckets::Buckets;
use farshore_wire::handover::HandoverCall;
use serde::Serialize;

pub const HELP: &str = "\
An operation is `acknowledged` if its client is known to have had the answer, and `in doubt` otherwise. The manifest is complete once every \
cluster has been read. Until it is dismissed, the blocks of the lost files are kept.";

#[derive(Debug, clap::Subcommand)]
pub enum Action {
    /// List the lost operations, and the files with absent blocks
    Show(ShowArgs),
    /// Write the whole manifest as JSON lines, to stdout unless --manifest is given
    Export(ExportArgs),
    /// Forget the losses, and let their blocks be deleted
    Dismiss(DismissArgs),
}

#[derive(Debug, clap::Args)]
pub struct ShowArgs {
    /// Only the operations that were made in this epoch
    #[arg(long, value_name = "NUMBER")]
    epoch: Option<u64>,
    /// Only the counts
    #[arg(long)]
    summary: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
pub struct ExportArgs {
    /// Only the operations that were made in this epoch, and their files
    #[arg(long, value_name = "NUMBER")]
    epoch: Option<u64>,
    #[command(flatten)]
    outputs: Outputs,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
pub struct DismissArgs {
    /// Dismiss it although it is not complete
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Serialize)]
struct Whole<'a> {
    #[serde(flatten)]
    summary: Summary,
    lines: Vec<Line<'a>>,
    absent: Option<&'a [Gaps]>,
    changes: Vec<Change>,
}

pub async fn run(action: Action) -> Result<(), CliError> {
    let (common, epoch) = match &action {
        Action::Show(args) => (&args.common, args.epoch),
        Action::Export(args) => (&args.common, args.epoch),
        Action::Dismiss(args) => (&args.common, None),
    };
    let clusters = Clusters::of(common)?;
    let survey = clusters.survey(None, USUAL).await?;
    let buckets = Buckets::new(&clusters.world, &survey.record);
    // `dismiss` must not fence: a fence reveals further losses, which this run would dismiss before anybody has seen them.
    let reading = Reading { announces_lineage: !matches!(action, Action::Dismiss(_)), ..Reading::USUAL };
    let mut losses = Losses::read(&clusters, &survey, &buckets, reading).await?;
    if let Some(epoch) = epoch {
        losses.only(epoch);
    }
    match &action {
        Action::Show(args) => show(args, &losses),
        Action::Export(args) => export(args, &losses, &buckets).await?,
        Action::Dismiss(args) => dismiss(args, &losses, &clusters).await?,
    }
    Ok(())
}

fn print_whole(losses: &Losses<'_>) {
    print_json(&Whole {
        summary: losses.summary(),
        lines: losses.operations().collect(),
        absent: losses.absent.as_deref(),
        changes: losses.changes(),
    });
}

fn show(args: &ShowArgs, losses: &Losses<'_>) {
    match (args.common.json, args.summary) {
        (true, true) => print_json(&losses.summary()),
        (true, false) => print_whole(losses),
        (false, true) => print(&[losses.render(), advice(losses, Exported::No)].concat()),
        (false, false) => {
            print(
                &[
                    losses.operations_table(),
                    losses.changes_table(),
                    losses.render(),
                    losses.absent_table(),
                    advice(losses, Exported::No),
                ]
                .concat(),
            );
        }
    }
}

async fn export(args: &ExportArgs, losses: &Losses<'_>, buckets: &Buckets<'_>) -> Result<(), CliError> {
    args.outputs.check()?;
    let exported = args.outputs.write(losses, buckets).await?;
    match (args.common.json, args.outputs.manifest.is_some()) {
        (true, true) => print_json(&losses.summary()),
        (true, false) => print_whole(losses),
        (false, true) => print(&[losses.render(), advice(losses, exported)].concat()),
        (false, false) => losses.lines().for_each(|line| print_json_line(&line)),
    }
    if exported == Exported::Doubtful {
        let mend = "keep the manifest, and repeat the command when all buckets answer and this machine has their keys";
        return Err(CliError::failed("some exported files are partial, and a bucket was not searched in full", mend));
    }
    Ok(())
}

async fn dismiss(args: &DismissArgs, losses: &Losses<'_>, clusters: &Clusters) -> Result<(), CliError> {
    let (volume, survey) = (&clusters.volume, losses.survey);
    if !losses.manifest.is_complete() && !args.force {
        let first = format!("bring the missing regions back and read `farshore manifest show {volume}` first");
        let mend = format!("{}{first}, or do without their losses: --force", losses.render());
        return Err(CliError::failed("the loss manifest is not complete, so it is not dismissed", mend));
    }
    if losses.is_open {
        let call = step(HandoverCall::Dismiss { epoch: survey.newest.head_id() });
        clusters.ask_with_retry(clusters.region(&survey.primary())?, &call, NEEDED).await?;
    }
    if args.common.json {
        print_json(&serde_json::json!({ "volume": volume, "changed": losses.is_open, "manifest": losses.summary() }));
    } else if losses.is_open {
        print(&format!("{}this is dismissed; full syncs may delete the blocks that only lost files needed\n", losses.render()));
    } else {
        print(&losses.render());
    }
    Ok(())
}

/// Returns the commands that the operator should run next for the manifest.
pub fn advice(losses: &Losses<'_>, exported: Exported) -> String {
    let volume = &losses.survey.record.name;
    if exported == Exported::Doubtful {
        return format!("when all buckets answer: farshore manifest export {volume} --manifest FILE --export DIR\n");
    }
    let mut text = String::new();
    if exported == Exported::No && !losses.manifest.operations.is_empty() {
        text += &format!("to save what was lost: farshore manifest export {volume} --manifest FILE --export DIR\n");
    }
    if !losses.manifest.unread_clusters.is_empty() {
        text += &format!("when all regions answer: farshore manifest show {volume}\n");
    } else if losses.is_open {
        let force = if losses.manifest.is_complete() { "" } else { " --force" };
        text += &format!("when nothing of it is needed any more: farshore manifest dismiss {volume}{force}\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_dismissal_is_advised_after_a_doubtful_export() {
        let survey = crate::commands::handover::survey::Survey::sample([Some(9); 3]);
        let losses = Losses { survey: &survey, manifest: Default::default(), answered: vec![], is_open: true, absent: None };
        assert!(advice(&losses, Exported::Yes).contains("dismiss"));
        assert!(!advice(&losses, Exported::Doubtful).contains("dismiss"));
    }
}
