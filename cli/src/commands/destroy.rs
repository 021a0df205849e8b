//! `farshore destroy VOLUME`: deletes a volume with all its data, after the operator has typed its name.

use super::down;
use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE, io_error};
use crate::output::{note, print_outcome};
use crate::world::{host, registry};
use farshore_control::Deployment;
use farshore_control::internal::deployment::running::has_hosts;
use farshore_control::internal::enrollment::{Host, key_copies};
use farshore_control::volumes::DestroyOptions;
use farshore_types::topology::NodeInRegion;
use std::path::{Path, PathBuf};

pub const HELP: &str = "\
The volume's metadata, blocks and backups are deleted in all regions, and it is removed from the topology. That cannot be undone. A volume \
with delete_protection is refused, also with --force. With its last volume the deployment ends: its processes on this machine are stopped, and its directory \
is removed. The command can be interrupted and repeated.";

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The volume
    pub volume: String,
    /// The volume's name once more, so that nobody is asked for it
    #[arg(long, value_name = "VOLUME")]
    pub confirm: Option<String>,
    /// Go on although clients have sessions, or a cluster cannot list them
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub world: DeploymentArgs,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

pub async fn run(Args { volume, confirm, force, world, json }: Args) -> Done {
    let location = world.location_for(json);
    let deployment = location.declared()?;
    deployment.check_destroyable(&volume)?;
    let confirm = confirm.map_or_else(|| ask(&volume, deployment.topology.volumes().len() == 1), Ok)?;
    let destroyed = Box::pin(deployment.destroy_volume(&DestroyOptions { volume, confirm, force })).await?;
    print_outcome(&destroyed, json);
    for directory in [Path::new("."), deployment.topology.base_dir()] {
        if let Err(error) = farshore_migrate::discard_load(directory, &destroyed.volume) {
            note(&format!("note: the work of a load stays: {}", error.what));
        }
    }
    if destroyed.was_last {
        dissolve(&deployment, location.file(), destroyed.leaves_objects)?;
    }
    Ok(EXIT_DONE)
}

/// Ends a deployment that has lost its last volume, as far as it runs on this machine.
fn dissolve(deployment: &Deployment, file: Option<PathBuf>, leaves_objects: bool) -> Result<(), CliError> {
    let (dir, own) = (&deployment.dir, Host::load(&deployment.dir)?);
    let is_elsewhere = |member: &NodeInRegion<'_>| own.as_ref().is_none_or(|own| own.node != member.node.name);
    let others =
        Vec::from_iter(deployment.topology.members().filter(is_elsewhere).map(|member| member.node.name.as_str())).join(", ");
    match (has_hosts(deployment)?, &own) {
        (true, None) => {
            note(&format!("that was the last volume: disable the units of {others}, and remove their directories"));
            return Ok(());
        }
        (true, Some(_)) if !others.is_empty() => note(&format!("run `farshore down --purge --dir DIR` on the hosts of {others}")),
        _ => {}
    }
    let shown = dir.root().canonicalize().unwrap_or_else(|_| dir.root().to_owned());
    // The marks of the keys go with the directory, and until then a repetition needs the keys.
    let file = file.filter(|_| !leaves_objects);
    let keys = file.as_ref().map(|file| key_copies::removable(dir, file)).unwrap_or_default();
    down::stop(dir, None, true, !leaves_objects)?;
    for left in keys.iter().filter(|file| file.exists() && !registry::uses_keys(file)) {
        std::fs::remove_file(left).map_err(|error| io_error("remove", left, &error))?;
        note(&format!("{} is removed", left.display()));
    }
    note(&match leaves_objects {
        true => format!(
            "that was the last volume, so the deployment is stopped; {} stays, for the other objects in its buckets",
            shown.display()
        ),
        false => format!("that was the last volume, so the deployment is stopped, and {} is removed", shown.display()),
    });
    file.map_or(Ok(()), |file| host::retire(&file))
}

fn ask(volume: &str, is_last: bool) -> Result<String, CliError> {
    let also = if is_last { ", and the deployment ends with it" } else { "" };
    let question = format!("All files and backups of {volume} are deleted for good{also}. Type the volume's name to go on.");
    crate::prompt::ask(&question, "nothing was changed", &format!("--confirm {volume}"))
}
