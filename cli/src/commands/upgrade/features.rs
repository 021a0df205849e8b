//! Requires a feature of all clients, after listing those that it shuts out, or stops requiring it.

use super::{Args, Deployment, confirm};
use crate::commands::session;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{print, print_json};
use crate::render;
use farshore_types::{Control, Features, Setting};
use farshore_wire::admin::AdminCall;
use farshore_wire::view::SessionView;
use serde::Serialize;

/// `upgrade --require --json` and `upgrade --unrequire --json`.
#[derive(Serialize)]
struct Report<'a> {
    volume: &'a str,
    feature: &'a str,
    /// Whether the volume requires the feature after the command.
    required: bool,
    /// The sessions that are not known to have the feature.
    shut_out: Vec<SessionView>,
}

pub(super) async fn run(args: &Args, deployment: &Deployment, feature: Features, required: bool) -> Done {
    let (volume, name) = (&deployment.volume, feature.to_string());
    let since = Control::Set(Setting::RequiredFeatures(feature)).since();
    if required && volume.machine < since {
        let what =
            format!("features can be required from version {since} on, and {} is at version {}", volume.name, volume.machine);
        return Err(CliError::failed(what, "run `farshore upgrade` first"));
    }
    let shut_out = if required { lacking(deployment, &name).await? } else { vec![] };
    let mut report =
        Report { volume: &volume.name, feature: &name, required: volume.required_features.contains(&name), shut_out };
    let plan =
        render::old_clients(&format!("These clients lack {name}. Their calls fail while it is required:"), &report.shut_out);
    if !args.json {
        print(&plan);
    }
    if report.required != required && !args.dry_run {
        if !report.shut_out.is_empty() {
            confirm(args, &plan, "Shut them out? They lose what they have not committed.")?;
        }
        deployment.ask_primary(&AdminCall::RequireFeature { feature: name.clone(), required }).await?;
        report.required = required;
    }
    if args.json {
        print_json(&report);
    } else {
        print(&format!(
            "{} {} {name} of its clients\n",
            volume.name,
            if report.required { "requires" } else { "does not require" }
        ));
    }
    Ok(EXIT_DONE)
}

/// The sessions of all clusters whose clients are not known to have the feature, also those that are away.
async fn lacking(deployment: &Deployment, feature: &String) -> Result<Vec<SessionView>, CliError> {
    let (all, is_complete) = session::all(&deployment.observer).await;
    if !is_complete {
        let mend = "repeat the command when all clusters answer; see `farshore status`";
        return Err(CliError::failed("the clients that would be shut out cannot all be listed", mend));
    }
    Ok(all.into_iter().map(|(_, session)| session).filter(|session| !session.features.contains(feature)).collect())
}
