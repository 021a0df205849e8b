//! `farshore audit`: who has done what, from the logs of all nodes in the order of time.

use crate::deployment_args::DeploymentArgs;
use crate::error::{Done, EXIT_DONE, EXIT_FAILED};
use crate::moment;
use crate::output::{print, print_json_line};
use crate::place::Place;
use farshore_control::audit::AuditOptions;
use farshore_types::name::printable;
use farshore_types::rfc3339;
use farshore_wire::audit::AuditRecord;
use std::time::Duration;

/// The pause between two rounds of `--follow`.
pub const FOLLOW_EVERY: Duration = Duration::from_millis(500);

pub const HELP: &str = "\
It needs `audit = { keep = \"30d\" }` in the topology's volume. It shows changes of files, connections and operators' calls, also those \
that were refused. With `reads = true` it also shows opens and listings. Each node has what it has answered itself: the exit code is 1 if one cannot be asked.";

/// The options of the commands that read a log: this one and `events`.
#[derive(Debug, clap::Args)]
pub struct LogArgs {
    /// The volume [default: the topology's first one]
    pub volume: Option<String>,
    /// From when on: a time such as 2026-12-24T14:00:00Z, or how long ago
    #[arg(long, default_value = "1h", value_name = "TIME", value_parser = moment::parse)]
    pub since: u64,
    /// Go on with new records until Ctrl-C
    #[arg(long)]
    pub follow: bool,
    /// Print a line of JSON for each record
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub world: DeploymentArgs,
}

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Only what concerns this path, and those below it. It can also stand in place of VOLUME, as VOLUME:/PATH or as a path in a mount
    #[arg(long, value_name = "/PATH")]
    path: Option<String>,
    #[command(flatten)]
    log: LogArgs,
}

pub async fn run(Args { path, log }: Args) -> Done {
    let place = Place::named(log.volume, ("--path", path), log.world).await?;
    let options = AuditOptions { path: place.text()?, volume: place.volume, since_us: log.since };
    let mut reader = place.world.location().running()?.audit(options)?;
    loop {
        match reader.next().await {
            Some(entry) if log.json => print_json_line(&entry),
            Some(entry) => print(&(printable(&line(&entry.record)) + "\n")),
            None if log.follow => tokio::time::sleep(FOLLOW_EVERY).await,
            None => return Ok(if reader.is_complete() { EXIT_DONE } else { EXIT_FAILED }),
        }
    }
}

fn line(AuditRecord { time_us, actor, event }: &AuditRecord) -> String {
    let who = actor.token.as_ref().map_or_else(|| actor.holder.clone(), |token| format!("token {token}"));
    let parts = [
        Some(format!("{}  {who}  {}", rfc3339(*time_us), actor.address)),
        Some(&actor.host).filter(|host| !host.is_empty()).map(|host| format!(" ({host})")),
        Some(format!("  {}", event.action)),
        event.path.as_ref().map(|path| format!(" {path}")),
        event.to.as_ref().map(|to| format!(" -> {to}")),
        Some(&event.detail).filter(|detail| !detail.is_empty()).map(|detail| format!(" [{detail}]")),
        event.error.as_ref().map(|error| format!("  FAILED: {error}")),
    ];
    parts.into_iter().flatten().collect()
}
