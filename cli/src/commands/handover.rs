//! The commands that move a volume's primary to another region, and that handle the loss manifest.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{note, print, print_json, print_json_line, print_outcome};
use crate::{prompt, shutdown, terminal};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use farshore_control::handover::{
    At, Change, DismissOptions, Export, Exported, FailbackOptions, FailoverOptions, FenceOptions, Gaps, Line, Losses,
    ManifestOptions, NOT_EXPORTED, Outputs, Summary, SwitchoverOptions,
};
use futures::FutureExt;
use serde::Serialize;
use std::path::PathBuf;
use std::time::Duration;

const SWITCHOVER_HELP: &str = "\
Mounts with --writeback first commit what they keep back. The primary freezes only when the target can have the rest in about a second. \
If that is not so within --timeout, the command fails and nothing is frozen. Mounts follow by themselves. \
The command can be interrupted and repeated.";

const FAILOVER_HELP: &str = "\
Begin with --dry-run: it shows what each choice of --at loses. A failover cannot be undone, but after --at metadata the same command with \
--at data --force still goes back, as long as blocks are absent. What it loses is listed by `farshore manifest`, \
and `farshore failback` brings the old region back. The command needs only the target's region, and can be repeated.";

const FAILBACK_HELP: &str = "\
The region records what only it has, goes back to the last common entry, copies the difference and whatever a listing shows its \
bucket to have lost, and takes over by a switchover. What it gives up stays in `farshore manifest` until that is dismissed. The command \
can be interrupted and repeated.";

const MANIFEST_HELP: &str = "\
An operation is `acknowledged` if its client is known to have had the answer, and `in doubt` otherwise. The manifest is complete once every \
cluster has been read. Until it is dismissed, the blocks of the lost files are kept.";

#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Make a mirror the primary, as planned: nothing is lost
    #[command(after_help = SWITCHOVER_HELP)]
    Switchover(SwitchoverArgs),
    /// Make a mirror the primary, after the primary's region is lost
    #[command(after_help = FAILOVER_HELP)]
    Failover(FailoverArgs),
    /// Bring a region back after a failover, and make it the primary again
    #[command(after_help = FAILBACK_HELP)]
    Failback(FailbackArgs),
    /// Tell an old primary of the newest epoch, so that it stops serving
    Fence(FenceArgs),
    /// Show, export or dismiss what failovers have lost
    #[command(subcommand, after_help = MANIFEST_HELP)]
    Manifest(ManifestAction),
}

#[derive(Debug, clap::Args)]
struct Common {
    /// The volume [default: the topology's only one]
    volume: Option<String>,
    #[command(flatten)]
    deployment: DeploymentArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
struct OutputArgs {
    /// Write the loss manifest to this file, as JSON lines; an earlier manifest that differs is kept as FILE.N
    #[arg(long, value_name = "FILE")]
    manifest: Option<PathBuf>,
    /// Write the contents of the lost files to DIR/epoch-N/PATH; one that lacks blocks ends in .partial
    #[arg(long, value_name = "DIR")]
    export: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
pub struct SwitchoverArgs {
    /// The mirror that becomes the primary
    #[arg(long, value_name = "REGION")]
    to: String,
    /// Only say what would happen
    #[arg(long)]
    dry_run: bool,
    /// Do not wait for blocks, which the target reads from other buckets until they are copied, nor for changes that clients keep back
    #[arg(long)]
    allow_behind: bool,
    /// Longest wait until the target is near enough
    #[arg(long, default_value = "5m", value_name = "DURATION", value_parser = crate::moment::duration)]
    timeout: Duration,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
pub struct FailoverArgs {
    /// The region that becomes the primary
    #[arg(long, value_name = "REGION")]
    to: String,
    /// Move every volume whose primary is in the region of --confirm-dead, and print one summary
    #[arg(long, conflicts_with = "accept_divergence")]
    all: bool,
    /// `data` goes back to the last state of which the target has every block; `metadata` keeps all entries, and files may lack blocks
    /// [default: data; a target that is the primary already keeps all its entries]
    #[arg(long, value_parser = at_parser())]
    at: Option<At>,
    /// The old primary, or the target of its switchover, of which you know that it serves nobody; may be repeated
    #[arg(long, value_name = "REGION", conflicts_with = "accept_divergence")]
    confirm_dead: Vec<String>,
    /// Go on although the old primary may still take writes; they are lost, and listed in the manifest
    #[arg(long)]
    accept_divergence: bool,
    /// Promote a region that is behind another one, is fenced, or is the primary already
    #[arg(long)]
    force: bool,
    /// Only show both choices of --at; write no file
    #[arg(long)]
    dry_run: bool,
    /// How long another cluster may take to answer before it counts as silent; raise it on a congested link
    #[arg(long, default_value = "5s", value_name = "DURATION", value_parser = crate::moment::duration)]
    patience: Duration,
    #[command(flatten)]
    outputs: OutputArgs,
    #[command(flatten)]
    common: Common,
}

fn at_parser() -> impl TypedValueParser<Value = At> {
    PossibleValuesParser::new(At::WORDS).map(|word: String| At::of_word(&word).expect("the parser takes no other words"))
}

#[derive(Debug, clap::Args)]
pub struct FailbackArgs {
    /// The region that has come back
    #[arg(long, value_name = "REGION")]
    to: String,
    /// Bring back every volume whose primary a failover has taken from that region
    #[arg(long)]
    all: bool,
    /// Only say what would happen; write no file
    #[arg(long)]
    dry_run: bool,
    /// Let it catch up as a mirror, and leave the primary where it is
    #[arg(long)]
    stay_mirror: bool,
    #[command(flatten)]
    outputs: OutputArgs,
    /// Longest wait for each step; repeat the command to wait longer
    #[arg(long, default_value = "1h", value_name = "DURATION", value_parser = crate::moment::duration)]
    timeout: Duration,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
pub struct FenceArgs {
    /// The old primary
    #[arg(long)]
    region: String,
    /// Only say what would happen
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Subcommand)]
pub enum ManifestAction {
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
    outputs: OutputArgs,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
pub struct DismissArgs {
    /// Dismiss it although it is not complete
    #[arg(long)]
    force: bool,
    /// Do not ask before giving up lost files that were not exported on this machine
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    common: Common,
}

/// The whole manifest as one JSON object.
#[derive(Serialize)]
struct Whole<'a> {
    #[serde(flatten)]
    summary: Summary,
    lines: Vec<Line<'a>>,
    absent: Option<&'a [Gaps]>,
    changes: Vec<Change>,
}

impl From<OutputArgs> for Outputs {
    fn from(OutputArgs { manifest, export }: OutputArgs) -> Outputs {
        Outputs { manifest, export }
    }
}

pub async fn run(verb: Verb) -> Done {
    let work = match verb {
        Verb::Switchover(args) => switchover(args).boxed_local(),
        Verb::Failover(args) => failover(args).boxed_local(),
        Verb::Failback(args) => failback(args).boxed_local(),
        Verb::Fence(args) => fence(args).boxed_local(),
        Verb::Manifest(ManifestAction::Show(args)) => show(args).boxed_local(),
        Verb::Manifest(ManifestAction::Export(args)) => export(args).boxed_local(),
        Verb::Manifest(ManifestAction::Dismiss(args)) => dismiss(args).boxed_local(),
    };
    let mend = "the clusters finish what they have begun; see `farshore status`, or repeat the command".to_owned();
    tokio::select! {
        done = work => done.map(|()| EXIT_DONE),
        interrupted = shutdown::interrupted() => Err(CliError { mend, ..interrupted }),
    }
}

async fn switchover(SwitchoverArgs { to, dry_run, allow_behind, timeout, common }: SwitchoverArgs) -> Result<(), CliError> {
    let options = SwitchoverOptions { volume: common.volume, to, dry_run, allow_behind, timeout };
    print_outcome(&common.deployment.location().running()?.switchover(&options).await?, common.json);
    Ok(())
}

async fn failover(args: FailoverArgs) -> Result<(), CliError> {
    let FailoverArgs { to, all, at, confirm_dead, accept_divergence, force, dry_run, patience, outputs, common } = args;
    let (volume, outputs) = (common.volume, outputs.into());
    let options = FailoverOptions { volume, to, at, confirm_dead, accept_divergence, force, patience, outputs };
    let mut deployment = common.deployment.location().running()?;
    if common.json {
        // The operator must learn of the promotion at once, because reading the losses may take long.
        deployment.context = terminal::context_with_steps_as_notes();
    }
    if all {
        let outcome = deployment.failover_all(&options, dry_run).await?;
        print_outcome(&outcome, common.json);
        if !outcome.failed.is_empty() {
            return Err(CliError::failed(
                "not every volume has moved",
                "the lines above give the reason for each; the command can be repeated",
            ));
        }
    } else if dry_run {
        print_outcome(&deployment.preview_failover(&options).await?, common.json);
    } else {
        print_outcome(&deployment.failover(&options).await?, common.json);
    }
    Ok(())
}

async fn failback(
    FailbackArgs { to, all, dry_run, stay_mirror, outputs, timeout, common }: FailbackArgs,
) -> Result<(), CliError> {
    let options = FailbackOptions { volume: common.volume, to, dry_run, stay_mirror, outputs: outputs.into(), timeout };
    let deployment = common.deployment.location_for(common.json).running()?;
    if !all {
        print_outcome(&deployment.failback(&options).await?, common.json);
        return Ok(());
    }
    let outcome = deployment.failback_all(&options).await?;
    print_outcome(&outcome, common.json);
    if outcome.failed.is_empty() { Ok(()) } else { Err(CliError::failed("not every volume has come back", "repeat the command")) }
}

async fn fence(FenceArgs { region, dry_run, common }: FenceArgs) -> Result<(), CliError> {
    let options = FenceOptions { volume: common.volume, region, dry_run };
    print_outcome(&common.deployment.location().running()?.fence(&options).await?, common.json);
    Ok(())
}

fn print_whole(losses: &Losses) {
    print_json(&Whole {
        summary: losses.summary(),
        lines: losses.operations().collect(),
        absent: losses.absent.as_deref(),
        changes: losses.changes(),
    });
}

async fn show(ShowArgs { epoch, summary, common }: ShowArgs) -> Result<(), CliError> {
    let losses = common.deployment.location().running()?.losses(&ManifestOptions { volume: common.volume, epoch }).await?;
    match (common.json, summary) {
        (true, true) => print_json(&losses.summary()),
        (true, false) => print_whole(&losses),
        (false, true) => print(&format!("{losses}{}", losses.advice(Exported::No))),
        (false, false) => print(&losses.listing()),
    }
    Ok(())
}

async fn export(ExportArgs { epoch, outputs, common }: ExportArgs) -> Result<(), CliError> {
    let (options, outputs) = (ManifestOptions { volume: common.volume, epoch }, Outputs::from(outputs));
    let Export { losses, exported, .. } = common.deployment.location().running()?.export_losses(&options, &outputs).await?;
    match (common.json, outputs.manifest.is_some()) {
        (true, true) => print_json(&losses.summary()),
        (true, false) => print_whole(&losses),
        (false, true) => print(&format!("{losses}{}", losses.advice(exported))),
        (false, false) => losses.lines().for_each(|line| print_json_line(&line)),
    }
    if exported == Exported::Doubtful {
        let fix = "keep the manifest, and repeat the command when all buckets answer and this machine has their credentials";
        return Err(CliError::failed("some exported files are partial, and a bucket was not searched in full", fix));
    }
    Ok(())
}

async fn dismiss(DismissArgs { force, yes, common }: DismissArgs) -> Result<(), CliError> {
    let options = DismissOptions { volume: common.volume, force, without_export: yes };
    let deployment = common.deployment.location().running()?;
    let dismissal = match deployment.dismiss_losses(&options).await {
        Err(error) if error.what == NOT_EXPORTED => {
            note(&format!("{}\n{}", error.what, error.fix));
            prompt::confirm("Give them up for good?", "nothing was dismissed")?;
            deployment.context.next_step();
            deployment.dismiss_losses(&DismissOptions { without_export: true, ..options }).await?
        }
        other => other?,
    };
    print_outcome(&dismissal, common.json);
    Ok(())
}
