//! Raises the version of a running volume. The primary's leader decides whether that is safe; this module tells the operator beforehand.

use super::{Args, Deployment, confirm};
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{print, print_json};
use crate::render;
use farshore_types::{MACHINE_VERSION, changes_of};
use farshore_wire::admin::AdminCall;
use farshore_wire::view::{NodeView, SessionView};
use serde::Serialize;

/// `upgrade --json`.
#[derive(Serialize)]
struct Report<'a> {
    volume: &'a str,
    from: u32,
    to: u32,
    raised: bool,
    /// What the new versions bring.
    changes: Vec<&'static str>,
    /// The nodes that do not know the new version, or do not answer.
    old_nodes: Vec<&'a str>,
    old_clients: &'a [SessionView],
}

pub(super) async fn run(args: &Args, deployment: &Deployment) -> Done {
    let (volume, status) = (&deployment.volume, &deployment.status);
    let (from, to) = (volume.machine, volume.machine.max(MACHINE_VERSION));
    let takes_part = |node: &&NodeView| node.region == volume.primary || volume.mirrors.contains(&node.region);
    let old: Vec<&NodeView> =
        status.nodes.iter().filter(takes_part).filter(|node| from < to && node.machine.is_none_or(|known| known < to)).collect();
    let mut report = Report {
        volume: &volume.name,
        from,
        to,
        raised: false,
        changes: (from + 1..=to).filter_map(changes_of).collect(),
        old_nodes: old.iter().map(|node| node.name.as_str()).collect(),
        old_clients: &status.old_clients,
    };
    let plan = plan(&report);
    if !args.json {
        print(&plan);
    }
    let outcome = async {
        check_nodes(&old, to)?;
        if from == to || args.dry_run {
            return Ok(false);
        }
        confirm(args, &plan, "Raise the version?")?;
        deployment.ask_primary(&AdminCall::Upgrade { to }).await.map(|()| true)
    }
    .await;
    report.raised = matches!(outcome, Ok(true));
    if args.json {
        print_json(&report);
    } else if report.raised {
        print(&format!("{} is at version {to} now\n", volume.name));
    }
    outcome.map(|_| EXIT_DONE)
}

fn plan(report: &Report) -> String {
    let Report { volume, from, to, .. } = report;
    if from == to {
        return format!("{volume} is at version {from}; this program knows no later one\n");
    }
    let changes: String = report.changes.iter().map(|change| format!("  {change}\n")).collect();
    let old_clients = render::old_clients("These clients are old. They keep working, without what is new:", report.old_clients);
    format!(
        "{volume} is at version {from}, and would be raised to version {to}:\n{changes}This cannot be undone. Afterwards no node can run a \
         program that knows only version {from}, and such a program cannot restore the backups that are made from then on.\n{old_clients}"
    )
}

fn check_nodes(old: &[&NodeView], to: u32) -> Result<(), CliError> {
    let describe = |node: &&NodeView| match node.machine {
        Some(known) => format!("{} knows only version {known}", node.name),
        None => format!("{} does not answer", node.name),
    };
    if old.is_empty() {
        return Ok(());
    }
    let what =
        format!("the volume cannot be raised to version {to}: {}", old.iter().map(describe).collect::<Vec<_>>().join(", "));
    Err(CliError::failed(what, "restart these nodes with this program, or remove those that are lost, and repeat the command"))
}
