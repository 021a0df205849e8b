//! `farshore node run NAME`: one metadata node, as systemd runs it.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE, io_failed};
use crate::shutdown;
use crate::world::process;
use farshore_control::internal::enrollment::HostService;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Runs the node until it is asked to stop, or until its cluster has taken it out. To restart, it replaces this process by the program's
/// present file, so that neither systemd nor a pid file needs to know.
pub async fn run(name: &str, world: &DeploymentArgs) -> Done {
    let program = process::PROGRAM.as_ref().map_err(|error| io_failed("find this program", error))?;
    if let Err(error) = HostService::catch_up(&world.location().running()?).await {
        tracing::warn!("this host may not have the newest topology: {}", error.what);
    }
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
    let (restart, (restarts, mut restarting)) = (volumes.restart_requested(), tokio::sync::oneshot::channel());
    let requested = shutdown::requested();
    let end = async move {
        tokio::select! {
            () = requested => {}
            () = restart => drop(restarts.send(())),
        }
    };
    let ran = farshore_node::run_volumes(volumes, Box::pin(end)).await;
    ran.map_err(|error| {
        process::record_end(&world.dir, name, &error.to_string());
        CliError::failed(error.to_string(), "")
    })?;
    if restarting.try_recv().is_ok() {
        tracing::info!("the node restarts");
        let error = Command::new(program).args(std::env::args_os().skip(1)).exec();
        return Err(io_failed("start this program again", &error));
    }
    Ok(EXIT_DONE)
}
