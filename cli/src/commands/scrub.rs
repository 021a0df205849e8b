//! `farshore scrub`: reads every block in every bucket now, and repairs those that are damaged.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE, EXIT_FAILED};
use crate::output::{bytes, print, print_json};
use crate::world::process::SOON;
use crate::{render, shutdown};
use farshore_control::heal::{ScrubOptions, ScrubReport, Scrubbed};
use farshore_control::internal::silence::checked_volumes;
use farshore_control::replication::parse_rate;
use farshore_types::name::printable;
use farshore_types::{counted, counted_with};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The volume [default: all]
    pub volume: Option<String>,
    /// Read only the bucket of this region
    #[arg(long, value_name = "REGION")]
    pub target: Option<String>,
    /// Finish the pass that is under way, and do not begin again
    #[arg(long)]
    pub resume: bool,
    /// Read each bucket at most this fast, such as 200MiB/s [default: no limit]
    #[arg(long, value_name = "RATE")]
    pub bandwidth: Option<String>,
    #[command(flatten)]
    pub world: DeploymentArgs,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

pub const HELP: &str = "\
Each region's workers read its bucket, the primary reads the backups, and the volume serves meanwhile. The exit code is 0 when every block was read, and is intact or \
was repaired. It is 1 when a block is still damaged or could not be read, or when a bucket or cluster does not answer. A scrub that was \
broken off goes on at the rate of the background.";

pub async fn run(args: Args) -> Done {
    let deployment = args.world.location_for(args.json).with_volume(args.volume.as_deref()).await?;
    let bytes_per_second =
        args.bandwidth.as_deref().map(|text| parse_rate(&deployment.context, "--bandwidth", text)).transpose()?;
    let options = ScrubOptions { region: args.target.clone(), resume: args.resume, bytes_per_second };
    let mut volumes = checked_volumes(&deployment, args.volume.as_deref()).await?;
    if let Some(target) = &args.target {
        volumes.retain(|observer| observer.topology().region(target).is_some());
        if volumes.is_empty() {
            let what = format!("--target: no volume that is scrubbed has a region `{target}`");
            return Err(farshore_control::Error::invalid(what, "`farshore status` lists the regions").into());
        }
    }
    let (mut all, mut code) = (vec![], EXIT_DONE);
    for volume in volumes.iter().map(|observer| observer.volume()) {
        let mut scrubbed = match deployment.begin_heal(Some(volume)).await {
            Ok(mut heal) => tokio::select! {
                scrubbed = heal.scrub(&options) => scrubbed,
                interrupted = shutdown::interrupted() => {
                    heal.stop_workers(SOON).await;
                    return Err(CliError { mend: "`farshore scrub --resume` goes on with it".to_owned(), ..interrupted });
                }
            },
            Err(error) => Scrubbed { volume: volume.to_owned(), errors: vec![error], ..Scrubbed::default() },
        };
        if !scrubbed.is_whole() {
            code = EXIT_FAILED;
        }
        if !args.json {
            scrubbed.regions.iter().for_each(|report| print(&summary(volume, report)));
            scrubbed.backups.iter().for_each(|report| print(&backup_summary(volume, report)));
        }
        for error in scrubbed.errors.drain(..).map(CliError::from) {
            CliError { what: format!("volume {volume}: {}", error.what), ..error }.print();
        }
        all.push(scrubbed);
    }
    if args.json {
        print_json(&serde_json::json!({ "ok": code == EXIT_DONE, "volumes": all }));
    }
    Ok(code)
}

fn headline(what: &str, noun: &str, report: &ScrubReport) -> String {
    let (read, repaired) = (counted(report.blocks, noun), report.damaged.saturating_sub(report.unrepaired));
    let found = format!("{} of them damaged, {repaired} repaired", report.damaged);
    format!("{what} in {}: {read} read ({}), {found}\n", report.region, bytes(report.bytes))
}

fn backup_summary(volume: &str, report: &ScrubReport) -> String {
    let mut text = headline(&format!("the backup of {volume}"), "object", report);
    if let Some(why) = &report.problem {
        let are = counted_with(report.unrepaired + report.unreadable, "object", ["is", "are"]);
        text += &format!("  {are} still damaged or unread ({}); see runbooks/heal.md\n", printable(why));
    }
    text
}

fn summary(volume: &str, report: &ScrubReport) -> String {
    let are = |count| counted_with(count, "block", ["is", "are"]);
    let mut text = headline(volume, "block", report);
    if report.skipped > 0 {
        text += &format!("  {} not copied to this bucket yet, or written off\n", are(report.skipped));
    }
    if report.unreadable > 0 {
        let why = report.problem.as_deref().map(|why| format!(": {}", printable(why))).unwrap_or_default();
        text += &format!("  {} unreadable, and not verified{why}\n", are(report.unreadable));
    }
    if report.unrepaired > 0 {
        text += &format!("  {} still damaged; see runbooks/heal.md\n", are(report.unrepaired));
        text += &render::blocks("DAMAGED", &report.region, &report.unrepaired_blocks, false);
    }
    text
}
