//! Requires a feature of all clients, after listing those that it shuts out, or stops requiring it.

use super::{Args, confirm};
use crate::error::{Done, EXIT_DONE};
use crate::output::{print, print_json};
use crate::render;
use farshore_control::Deployment;
use farshore_types::Features;

pub(super) async fn run(args: &Args, deployment: &Deployment, feature: Features, required: bool) -> Done {
    let mut report = deployment.plan_requirement(args.volume.as_deref(), feature, required).await?;
    let name = report.feature.clone();
    let plan =
        render::old_clients(&format!("These clients lack {name}. Their calls fail while it is required:"), &report.shut_out);
    if !args.json {
        print(&plan);
    }
    if report.required != required && !args.dry_run {
        if !report.shut_out.is_empty() {
            confirm(args, &plan, "Shut them out? They lose what they have not committed.")?;
        }
        deployment.set_requirement(&mut report).await?;
    }
    if args.json {
        print_json(&report);
    } else {
        print(&format!(
            "{} {} {name} of its clients\n",
            report.volume,
            if report.required { "requires" } else { "does not require" }
        ));
    }
    Ok(EXIT_DONE)
}
