//! `farshore node run NAME`: one metadata node, as systemd runs it.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::shutdown;
use crate::world::process;

/// Runs the node until it is asked to stop, or until its cluster has taken it out.
pub async fn run(name: &str, world: &DeploymentArgs) -> Done {
    let world = world.location().running()?;
    let metrics = world.node(name)?.node.metrics;
    if farshore_legacy::is_old_node(&world.dir.node(name)) {
        let what = format!("{} has the format of release {}", world.dir.node(name).display(), farshore_legacy::RELEASE);
        let mend = "`farshore upgrade` converts it, if it lies below `nodes` in the directory in which `farshore up` was run";
        return Err(CliError::failed(what, mend));
    }
    let volumes = farshore_node::configure_volumes(&world, name).await?;
    let volumes = volumes.with_examiner(crate::commands::doctor::examiner(&world, name));
    if let Some(listen) = metrics {
        crate::exporter::serve(listen, "change the node's `metrics` key to a free address of this machine").await?;
    }
    let ran = farshore_node::run_volumes(volumes, Box::pin(shutdown::requested())).await;
    ran.map_err(|error| {
        process::record_end(&world.dir, name, &error.to_string());
        CliError::failed(error.to_string(), "")
    })?;
    Ok(EXIT_DONE)
}
