//! `farshore down`: stops what `up` started, and keeps the data.

use super::up::{processes, spec_of};
use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{print, print_json};
use crate::world::process::{self, ProcessSpec};
use crate::world::{host, mounts};
use farshore_client::internal::fuse;
use farshore_control::Directory;
use farshore_control::internal::connect::hostname;
use farshore_control::internal::deployment::record::Record;
use farshore_control::internal::enrollment::{Host, key_copies};
use farshore_control::supervisor::Process;
use farshore_types::counted;
use farshore_types::name::quoted;
use farshore_types::topology::NodeSpec;
use serde::Serialize;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long the clusters may take to name their sessions, also when one of their nodes hangs.
const ASK_MAX: Duration = Duration::from_secs(10);
/// How long a mount may take to show that its process is gone.
const PROBE_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    pub world: DeploymentArgs,
    /// Stop only the processes of this region
    #[arg(long, conflicts_with = "purge")]
    pub region: Option<String>,
    /// First unmount what is mounted on this machine; files that are open there then answer with an error
    #[arg(long)]
    pub force: bool,
    /// Also delete the deployment's directory, with all data
    #[arg(long)]
    pub purge: bool,
    /// Print what was stopped as JSON
    #[arg(long)]
    pub json: bool,
}

/// The result of `down`: the processes that it stopped, and the outcome for each mount.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Report {
    #[serde(flatten)]
    pub processes: process::Stopped,
    pub unmounted: Vec<String>,
    /// The mounts that had not written everything in time, and were killed.
    pub killed_mounts: Vec<String>,
    /// Mounts that wait until the deployment runs again, as `HOST:DIR`.
    pub still_mounted: Vec<String>,
}

pub async fn run(args: Args) -> Done {
    let dir = args.world.location().directory()?;
    if !dir.exists() {
        let mend = "name the deployment's directory with --dir or $FARSHORE_DIR";
        return Err(CliError::usage(format!("no deployment lives in {}", dir.root().display()), mend));
    }
    let own = Host::load(&dir).ok().flatten();
    match &own {
        Some(_) if args.region.is_some() => {
            return Err(CliError::usage("on one of several hosts, `down` stops that host's processes", "leave --region out"));
        }
        // Its cluster may need this node's vote, and the command may have been meant for a demonstration.
        Some(host) if args.purge && args.world.dir.is_none() => {
            let real = dir.root().canonicalize().unwrap_or_else(|_| dir.root().to_owned());
            let what = format!("this would delete the node {} with its data, and this host's copy of the CA's key", host.node);
            return Err(CliError::usage(
                what,
                format!("if that is meant, and no cluster needs its vote, add --dir {}", shown(&real)),
            ));
        }
        _ => {}
    }
    let only = args.region.as_ref().map(|region| {
        let world = args.world.location().running()?;
        let mut specs = processes(&world.topology, &[world.region(region)?]);
        // The server of a former embedded bucket may run too.
        specs.extend(world.region(region)?.bucket.embedded.is_none().then(|| spec_of(&Process::Bucket(region.clone()))));
        Ok::<_, CliError>(specs)
    });
    let only = only.transpose()?;
    let Unrecorded { here, elsewhere } = if own.is_some_and(|own| has_other_voters(&own, &args.world)) {
        Unrecorded::default()
    } else {
        unrecorded(&args.world, &dir).await
    };
    let here = if only.is_some() && !args.force { vec![] } else { here };
    let points: Vec<String> = here.iter().map(|point| shown(point)).collect();
    if !here.is_empty() && !args.force {
        return Err(still_mounted(&points));
    }
    for point in here {
        fuse::unmount_dir(&point, true).map_err(|error| CliError::failed(error.to_string(), ""))?;
    }
    let mut report = stop(&dir, only.as_deref(), args.force, args.purge)?;
    report.unmounted.extend(points);
    report.still_mounted = elsewhere;
    if args.json {
        print_json(&report);
    } else {
        print(&summary(&dir, &report, args.purge));
    }
    Ok(EXIT_DONE)
}

/// Whether the deployment can serve its mounts without this host.
fn has_other_voters(own: &Host, args: &DeploymentArgs) -> bool {
    let is_only = |voters: &[NodeSpec]| matches!(voters, [only] if only.name == own.node);
    args.location().declared().is_ok_and(|world| !world.topology.regions().iter().any(|region| is_only(&region.nodes)))
}

fn summary(dir: &Directory, report: &Report, purge: bool) -> String {
    let Report { processes, unmounted, killed_mounts, still_mounted } = report;
    let killed = match processes.killed.len() {
        0 => String::new(),
        count => format!(", {count} of them killed: {}", processes.killed.join(", ")),
    };
    let count = processes.stopped.len() + processes.killed.len();
    let fate = if purge { "removed" } else { "kept" };
    let mut text: String = unmounted.iter().map(|point| format!("{point} is unmounted\n")).collect();
    for point in killed_mounts {
        text += &format!(
            "{point} had not written everything in time, and its process was killed: what it kept on disk is uploaded by "
        );
        text += "the next mount with the same cache directory, or by `farshore staged upload`\n";
    }
    text += &format!("{} stopped{killed}; {} is {fate}\n", counted(count, "process"), dir.root().display());
    if !still_mounted.is_empty() {
        text += &format!("still mounted, and waiting until the deployment runs again: {}\n", still_mounted.join(", "));
    }
    text
}

/// Stops the processes in `only`, or all. With `purge`, also removes the directory, which must have a world's record. Refuses to stop all
/// while the world is mounted on this machine, because programs would hang, unless `force` unmounts first. Stopping one region is allowed,
/// since a mount can work without it.
pub fn stop(dir: &Directory, only: Option<&[ProcessSpec]>, force: bool, purge: bool) -> Result<Report, CliError> {
    let lock = dir.lock()?;
    if purge {
        // Loads the record, which verifies its checksum, so that only the directory of a world is ever removed.
        Record::load_any(dir)?.ok_or_else(|| CliError::usage("the directory carries no world.json", "remove it by hand"))?;
        dir.check_removable()?;
    }
    let mounts = if only.is_some() && !force { vec![] } else { mounts::live(dir) };
    let points: Vec<String> = mounts.iter().map(|mount| shown(&mount.point)).collect();
    if !mounts.is_empty() && !force {
        return Err(still_mounted(&points));
    }
    let killed_mounts = mounts::unmount(dir, &mounts)?;
    let own = Host::load(dir).ok().flatten();
    own.iter().try_for_each(|own| host::stop_units(own, purge))?;
    let processes = match only {
        Some(specs) => process::stop_some(dir, specs)?,
        None => process::stop_all(dir)?,
    };
    if purge {
        own.iter().try_for_each(Host::remove_tokens)?;
        own.iter().try_for_each(|own| key_copies::remove(dir, own))?;
        dir.remove()?;
        own.iter().try_for_each(|own| host::retire(&own.topology))?;
    }
    drop(lock);
    Ok(Report { processes, unmounted: points, killed_mounts, still_mounted: vec![] })
}

fn shown(point: &Path) -> String {
    quoted(point.as_os_str().as_bytes())
}

fn still_mounted(points: &[String]) -> CliError {
    let what = format!("this deployment is still mounted on {}", points.join(", "));
    let mend = "programs there would hang: unmount it with `farshore umount DIR`, or repeat the command with --force, which does that first";
    CliError::failed(what, mend)
}

/// Mounts that have no record in the deployment's directory, for example because their user may not write there.
#[derive(Debug, Default)]
pub struct Unrecorded {
    /// On this machine.
    pub here: Vec<PathBuf>,
    /// On other machines, as `HOST:DIR`.
    pub elsewhere: Vec<String>,
}

/// Whether the process of a mount is gone. A mount that does not answer in time may only be hanging, and counts as alive.
async fn is_dead(point: &Path) -> bool {
    let (answer, answered) = tokio::sync::oneshot::channel();
    let point = point.to_owned();
    // A thread that hangs does not keep this command from ending.
    std::thread::spawn(move || {
        let _ = answer.send(fuse::is_dead(&point));
    });
    matches!(tokio::time::timeout(PROBE_MAX, answered).await, Ok(Ok(true)))
}

/// Asks the clusters where the volumes are mounted. Leaves out a volume whose clusters do not answer.
pub async fn unrecorded(args: &DeploymentArgs, dir: &Directory) -> Unrecorded {
    let mut found = Unrecorded::default();
    let Ok(parts) = args.location().running().and_then(|world| world.created_volumes(None)) else { return found };
    let observers: Vec<_> = parts.iter().filter_map(|part| part.observer(None).ok()).collect();
    let mut asked = vec![];
    for observer in &observers {
        asked.push(tokio::time::timeout(ASK_MAX, observer.status(|_| None)));
    }
    let sessions: Vec<_> = futures::future::join_all(asked).await.into_iter().flatten().flat_map(|view| view.sessions).collect();
    let (host, recorded) = (hostname(), mounts::live(dir));
    for session in sessions.iter().filter(|session| !session.mount.is_empty()) {
        let point = PathBuf::from(&session.mount);
        if session.host != host {
            found.elsewhere.push(format!("{}:{}", session.host, session.mount));
        } else if fuse::is_mounted(&point) && recorded.iter().all(|mount| mount.point != point) && !is_dead(&point).await {
            found.here.push(point);
        }
    }
    // A mount has a session with each cluster.
    found.here.sort();
    found.here.dedup();
    found.elsewhere.sort();
    found.elsewhere.dedup();
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_that_was_killed_is_named_with_what_becomes_of_its_data() {
        let (unmounted, killed_mounts) = (vec!["/a".to_owned(), "/b".to_owned()], vec!["/b".to_owned()]);
        let report = Report { unmounted, killed_mounts, ..Report::default() };
        let text = summary(&Directory::new("/w"), &report, false);
        let killed: Vec<&str> = text.lines().filter(|line| line.contains("killed")).collect();
        assert!(matches!(killed[..], [line] if line.starts_with("/b ") && line.contains("farshore staged upload")), "{text}");
    }
}
