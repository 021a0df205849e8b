//! The commands that move a volume's primary to another region (laws 19 to 22; decisions 0088 to 0090).
//!
//! The clusters make and store all decisions. A command only asks and waits, so it may end at any step and be repeated.

mod absent;
mod changes;
mod clusters;
mod copier;
mod export;
mod export_dir;
mod failback;
mod failover;
mod fence;
mod inspection;
mod lines;
mod losses;
mod manifest;
mod manifest_file;
mod preview;
mod survey;
mod switchover;

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{Table, note};
use crate::progress::{Progress, Unit};
use crate::shutdown;
use farshore_types::name::printable;
use futures::FutureExt;

/// Most rows of a table. JSON has all.
const ROWS_MAX: usize = 40;

#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Make a mirror the primary, as planned: nothing is lost
    #[command(after_help = switchover::HELP)]
    Switchover(switchover::Args),
    /// Make a mirror the primary, after the primary's region is lost
    #[command(after_help = failover::HELP)]
    Failover(failover::Args),
    /// Bring a region back after a failover, and make it the primary again
    #[command(after_help = failback::HELP)]
    Failback(failback::Args),
    /// Tell an old primary of the newest epoch, so that it stops serving
    Fence(fence::Args),
    /// Show, export or dismiss what failovers have lost
    #[command(subcommand, after_help = manifest::HELP)]
    Manifest(manifest::Action),
}

#[derive(Debug, clap::Args)]
struct Common {
    /// The volume [default: the topology's only one]
    volume: Option<String>,
    #[command(flatten)]
    world: DeploymentArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub async fn run(verb: Verb) -> Done {
    let work = match verb {
        Verb::Switchover(args) => switchover::run(args).boxed_local(),
        Verb::Failover(args) => failover::run(args).boxed_local(),
        Verb::Failback(args) => failback::run(args).boxed_local(),
        Verb::Fence(args) => fence::run(args).boxed_local(),
        Verb::Manifest(action) => manifest::run(action).boxed_local(),
    };
    let mend = "the clusters finish what they have begun; see `farshore status`, or repeat the command".to_owned();
    tokio::select! {
        done = work => done.map(|()| EXIT_DONE),
        interrupted = shutdown::interrupted() => Err(CliError { mend, ..interrupted }),
    }
}

/// Writes a line to stderr. Escapes control characters, because the line may have untrusted text.
fn remark(line: &str) {
    note(&printable(line));
}

/// Shows a spinner with the text `what`, until the result is dropped.
fn spinner(what: &str) -> Progress {
    let progress = Progress::new(Unit::Nothing, false);
    progress.begin(what, None);
    progress
}

/// Renders a table of the first items. `all` names the command or option that lists all of them.
fn bounded<T>(head: &[&str], items: &[T], all: &str, row: impl Fn(&T) -> Vec<String>) -> String {
    let mut table = Table::new(head);
    items.iter().take(ROWS_MAX).for_each(|item| table.row(row(item)));
    match items.len() {
        0 => String::new(),
        1..=ROWS_MAX => table.render(),
        count => format!("{}... and {} more; {all} lists all\n", table.render(), count - ROWS_MAX),
    }
}
