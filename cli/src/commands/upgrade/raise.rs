//! Raises the version of a running volume, after the operator has seen what that does.

use super::{Args, confirm};
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{print, print_json};
use crate::render;
use farshore_control::Deployment;
use farshore_control::upgrade::Upgrade;

pub(super) async fn run(args: &Args, deployment: &Deployment) -> Done {
    let mut report = deployment.plan_upgrade(args.volume.as_deref()).await?;
    let plan = plan(&report);
    if !args.json {
        print(&plan);
    }
    let outcome = raise(args, deployment, &mut report, &plan).await;
    if args.json {
        print_json(&report);
    } else if report.raised {
        print(&format!("{} is at version {} now\n", report.volume, report.to));
    }
    outcome.map(|()| EXIT_DONE)
}

async fn raise(args: &Args, deployment: &Deployment, report: &mut Upgrade, plan: &str) -> Result<(), CliError> {
    report.check()?;
    if report.from < report.to && !args.dry_run {
        confirm(args, plan, "Raise the version?")?;
        deployment.upgrade(report).await?;
    }
    Ok(())
}

fn plan(report: &Upgrade) -> String {
    let Upgrade { volume, from, to, .. } = report;
    if from == to {
        return format!("{volume} is at version {from}; this program knows no later one\n");
    }
    let changes: String = report.changes.iter().map(|change| format!("  {change}\n")).collect();
    let old_clients = render::old_clients("These clients are old. They keep working, without what is new:", &report.old_clients);
    format!(
        "{volume} is at version {from}, and would be raised to version {to}:\n{changes}This cannot be undone. Afterwards no node can run a \
         program that knows only version {from}, and such a program cannot restore the backups that are made from then on.\n{old_clients}"
    )
}
