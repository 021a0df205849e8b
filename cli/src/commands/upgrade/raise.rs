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
        deployment.upgrade(report, args.force).await?;
    }
    Ok(())
}

fn plan(report: &Upgrade) -> String {
    if report.from == report.to {
        return report.consequences();
    }
    let old_clients = render::old_clients(
        "These clients are old. The raise ends their connections, so replace them first:",
        &report.old_clients,
    );
    format!("{}{old_clients}", report.consequences())
}
