//! `farshore audit`: who has done what, from the logs of all nodes in the order of time.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE, EXIT_FAILED};
use crate::moment;
use crate::output::{note, print, print_json_line};
use farshore_types::name::printable;
use farshore_types::rfc3339;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::{AdminClient, unexpected};
use farshore_wire::audit::{AuditCursor, AuditRecord};
use futures::future::join_all;
use serde::Serialize;
use std::collections::VecDeque;
use std::time::Duration;

/// How long a node may take for a page, and the pause between two rounds of `--follow`.
const DEADLINE: Duration = Duration::from_secs(30);
pub const FOLLOW_EVERY: Duration = Duration::from_millis(500);

pub const HELP: &str = "\
It needs `audit = { keep = \"30d\" }` in the topology's volume. It shows changes of files, connections and operators' calls, also those \
that were refused; reads are not recorded. Each node has what it has answered itself: the exit code is 1 if one cannot be asked.";

/// The options of the commands that read a log: this one and `events`.
#[derive(Debug, clap::Args)]
pub struct LogArgs {
    /// The volume [default: the topology's only one]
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
    /// Only what concerns this path, and those below it
    #[arg(long, value_name = "/PATH")]
    path: Option<String>,
    #[command(flatten)]
    log: LogArgs,
}

/// The log of one node, as far as it was read.
#[derive(Default)]
struct Source {
    node: String,
    address: String,
    at: AuditCursor,
    unprinted: VecDeque<AuditRecord>,
    is_at_end: bool,
    has_failed: bool,
}

impl Source {
    /// Reads until there is a record to print, or the log ends for now.
    async fn fill(&mut self, client: &AdminClient, args: &Args) {
        while self.unprinted.is_empty() && !self.is_at_end {
            let call = AdminCall::Audit { at: self.at, since_us: args.log.since, below: args.path.clone() };
            let page = client.call(&self.address, &call).await.and_then(|answer| match answer {
                AdminAnswer::Audit(page) => Ok(page),
                other => Err(unexpected(&self.address, &other)),
            });
            if let (false, Err(error)) = (std::mem::replace(&mut self.has_failed, page.is_err()), &page) {
                note(&format!("the records of {} are missing: {error}", self.node));
            }
            self.is_at_end = !page.as_ref().is_ok_and(|page| page.more);
            if let Ok(page) = page {
                (self.at, self.unprinted) = (page.next, page.records.into());
            }
        }
    }
}

pub async fn run(args: Args) -> Done {
    let world = args.log.world.location().running()?;
    if world.volume(args.log.volume.as_deref())?.audit.is_none() {
        return Err(CliError::usage(
            "the volume has no audit log",
            "write `audit = { keep = \"30d\" }` under it, and run `farshore apply`",
        ));
    }
    if args.path.as_ref().is_some_and(|path| !path.starts_with('/')) {
        return Err(CliError::usage("--path is not absolute", "write for example /projects/ada"));
    }
    let client = world.admin(DEADLINE)?;
    let sources = world.topology.nodes().map(|member| Source {
        node: member.node.name.clone(),
        address: member.node.address(),
        ..Source::default()
    });
    let mut sources: Vec<Source> = sources.collect();
    loop {
        join_all(sources.iter_mut().map(|source| source.fill(&client, &args))).await;
        let oldest = sources
            .iter_mut()
            .filter_map(|source| Some((source.unprinted.front()?.time_us, source)))
            .min_by_key(|(time, _)| *time);
        match oldest.and_then(|(_, source)| Some((source.unprinted.pop_front()?, &source.node))) {
            Some((record, node)) if args.log.json => {
                print_json_line(&Line { time: rfc3339(record.time_us), node, record: &record })
            }
            Some((record, _)) => print(&(printable(&line(&record)) + "\n")),
            None if args.log.follow => {
                tokio::time::sleep(FOLLOW_EVERY).await;
                sources.iter_mut().for_each(|source| source.is_at_end = false);
            }
            None => return Ok(if sources.iter().any(|source| source.has_failed) { EXIT_FAILED } else { EXIT_DONE }),
        }
    }
}

#[derive(Serialize)]
struct Line<'a> {
    time: String,
    node: &'a str,
    #[serde(flatten)]
    record: &'a AuditRecord,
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
