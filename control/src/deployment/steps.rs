//! Decides what must be done so that a running deployment is as declared. Pure.
//!
//! The volume's record says which regions there are. The rest is compared with the topology that the processes run on. No step moves a
//! primary (law 23).

use super::node_steps::steps_of_sets;
use crate::error::Error;
use farshore_types::topology::{NodeInRegion, RegionSpec, Topology, VolumeSpec};
use farshore_types::{BucketUrl, RegionRecord, RegionState, VolumeRecord};
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt;

/// A step that removes one difference between the running deployment and the declared one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "step", rename_all = "snake_case")]
pub enum Step {
    /// A region that has only a bucket joins, and gets a copy of all data.
    AddRegion {
        region: String,
    },
    /// A region with nodes joins as a mirror.
    AddMirror {
        region: String,
    },
    /// A region that is there gets its cluster, and becomes a mirror.
    AddCluster {
        region: String,
    },
    /// A mirror's cluster leaves. The region keeps its bucket.
    RemoveCluster {
        region: String,
    },
    /// Clients open the same bucket with other options, such as limits.
    SetBucketOptions {
        region: String,
        to: String,
    },
    /// A region gets another bucket in place of its present one.
    ReplaceBucket {
        region: String,
        from: String,
        to: String,
    },
    /// Workers of these regions copy into a region's bucket.
    SetWorkers {
        region: String,
        from: Vec<String>,
    },
    /// Removed files are kept so long, also those that are in the trash already.
    SetTrashDays {
        days: u32,
    },
    /// New blocks are compressed so. Those that exist stay as they are.
    SetCompression {
        compression: String,
    },
    AddNode {
        region: String,
        node: String,
    },
    /// A node joins as a hot standby node, without a vote.
    AddStandby {
        region: String,
        node: String,
    },
    RemoveNode {
        region: String,
        node: String,
    },
    /// A member that its host has restarted at another address is called there.
    MoveNode {
        region: String,
        node: String,
        to: String,
    },
    /// The backup in a region's earlier bucket is copied into its present one, with the blocks that only it needs.
    MoveBackup {
        region: String,
    },
    /// The nodes restart one after another, since they read these settings when they start.
    RestartNodes {
        settings: Vec<String>,
    },
    /// The nodes of a new volume's regions start a Raft group for it.
    AddVolume {
        volume: String,
    },
    /// The console reads the topology when it starts.
    RestartConsole,
    /// A region that has only a bucket leaves. Its objects stay.
    RemoveRegion {
        region: String,
    },
}

impl Step {
    /// The region that the step is about.
    pub fn region(&self) -> Option<&str> {
        match self {
            Step::AddRegion { region }
            | Step::AddMirror { region }
            | Step::AddCluster { region }
            | Step::RemoveCluster { region }
            | Step::SetBucketOptions { region, .. }
            | Step::ReplaceBucket { region, .. }
            | Step::SetWorkers { region, .. }
            | Step::MoveBackup { region }
            | Step::AddNode { region, .. }
            | Step::AddStandby { region, .. }
            | Step::RemoveNode { region, .. }
            | Step::MoveNode { region, .. }
            | Step::RemoveRegion { region } => Some(region),
            Step::SetCompression { .. }
            | Step::SetTrashDays { .. }
            | Step::RestartNodes { .. }
            | Step::AddVolume { .. }
            | Step::RestartConsole => None,
        }
    }

    /// Whether the step calls for a copy of all data.
    pub fn copies_everything(&self) -> bool {
        matches!(self, Step::AddRegion { .. } | Step::AddMirror { .. } | Step::ReplaceBucket { .. })
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::AddRegion { region } => write!(f, "add region {region}: its bucket gets a copy of all data"),
            Step::AddMirror { region } => {
                write!(f, "add mirror {region}: its nodes get all metadata, its bucket a copy of all data")
            }
            Step::AddCluster { region } => {
                write!(f, "make {region} a mirror: its nodes get all metadata, its blocks are verified")
            }
            Step::RemoveCluster { region } => {
                write!(f, "remove the cluster of {region}: it commits that it is out, and its mounts go on with the primary")
            }
            Step::SetBucketOptions { region, to } => write!(f, "change the options of the bucket of {region}: {to}"),
            Step::ReplaceBucket { region, from, to } if from == to => {
                write!(
                    f,
                    "begin the lost bucket of {region} anew: {to} gets a copy of all data, unless it still has its identity"
                )
            }
            Step::ReplaceBucket { region, from, to } => {
                let then = "it gets all data that it lacks, and the old one is read until then";
                write!(f, "replace the bucket of {region}: {to} instead of {from}; {then}")
            }
            Step::SetWorkers { region, from } => write!(f, "clients of {} copy to {region}", from.join(", ")),
            Step::MoveBackup { region } => {
                write!(f, "move the backup of {region}: this machine copies it, and the blocks that it needs")
            }
            Step::SetCompression { compression } => write!(f, "set compression to {compression}, for new blocks"),
            Step::SetTrashDays { days } => write!(f, "set trash_days to {days}, also for what is in the trash"),
            Step::AddNode { region, node } => write!(f, "add node {node} to {region}"),
            Step::AddStandby { region, node } => write!(f, "add the hot standby node {node} to {region}"),
            Step::RemoveNode { region, node } => write!(f, "remove node {node} from {region}"),
            Step::MoveNode { region, node, to } => write!(f, "move node {node} of {region} to {to}, where it must run already"),
            Step::RestartNodes { settings } => write!(f, "restart the nodes one after another, for: {}", settings.join(", ")),
            Step::AddVolume { volume } => write!(f, "create the volume {volume}: the other volumes go on"),
            Step::RestartConsole => f.write_str("restart the console, which reads the topology when it starts"),
            Step::RemoveRegion { region } => {
                write!(f, "remove region {region}, once nobody writes there and all its blocks are elsewhere; its objects stay")
            }
        }
    }
}

/// The present state of the running deployment.
#[derive(Clone, Copy)]
pub struct Present<'a> {
    pub topology: &'a Topology,
    pub volume: &'a VolumeRecord,
    pub primary: &'a str,
    /// Regions whose cluster was not created yet, although the record may have its number.
    pub unfounded: &'a [String],
    /// Regions whose cluster has committed that it is out, although the record still has it.
    pub retired: &'a [String],
    /// Regions whose bucket has lost its content, as the operator says.
    pub lost: &'a [String],
}

/// The steps from what runs to what is declared, in order. Empty if there is nothing to do. Fails if the difference cannot be removed
/// while the deployment runs.
pub fn steps(present: Present<'_>, declared: &Topology) -> Result<Vec<Step>, Error> {
    let Present { topology: running, volume, .. } = present;
    check_settings(running, declared)?;
    let gone = || volume.present().filter(|record| declared.region(&record.name).is_none());
    let (mut steps, mut after_removals) = (vec![], vec![]);
    for region in declared.regions() {
        // A bucket serves one region at a time.
        let inherits = gone().any(|record| is_at(record, &region.bucket.url));
        if inherits { &mut after_removals } else { &mut steps }.extend(region_steps(present, declared, region)?);
    }
    let settings = changed_settings(running, declared);
    // The nodes write the backup into a new bucket only when it has the earlier moments.
    let moves = backup_moves(present, declared);
    let restart_among = if moves.is_empty() { &mut steps } else { &mut after_removals };
    restart_among.extend(moves);
    if !settings.is_empty() {
        restart_among.push(Step::RestartNodes { settings });
    }
    // All clusters leave first: a bucket is let go only when each cluster that stays has its blocks.
    for record in gone().filter(|record| record.cluster.is_some()) {
        steps.push(cluster_removal(record, present.primary)?);
    }
    steps.extend(gone().map(|record| Step::RemoveRegion { region: record.name.clone() }));
    steps.extend(after_removals);
    let trash_days = declared.volume(&volume.name).and_then(|spec| spec.declared_trash_days());
    steps.extend(trash_days.filter(|days| *days != volume.trash_days).map(|days| Step::SetTrashDays { days }));
    let compression = declared.volume(&volume.name).map(|spec| spec.compression).filter(|wanted| *wanted != volume.compression);
    steps.extend(compression.map(|wanted| Step::SetCompression { compression: wanted.name().to_owned() }));
    steps.extend(declared.regions().iter().filter_map(|region| workers_step(volume, region)));
    if declared.console.is_some() && (!steps.is_empty() || !are_alike(running, declared)) {
        steps.push(Step::RestartConsole);
    }
    check_voters(running, declared, &steps)?;
    Ok(steps)
}

/// A backup moves with its region's bucket, unless the old one is lost. An embedded bucket keeps its objects at a new address.
fn backup_moves(present: Present<'_>, declared: &Topology) -> Vec<Step> {
    let (Some((before, _)), Some((after, _))) = (present.topology.backup(), declared.backup()) else { return vec![] };
    let has_moved = |name: &str| {
        present.topology.region(name).zip(declared.region(name)).is_some_and(|(old, new)| {
            !old.bucket.url.has_location_of(&new.bucket.url) && (old.bucket.embedded.is_none() || new.bucket.embedded.is_none())
        })
    };
    let moved = after.to.iter().filter(|name| before.to.contains(name) && !present.lost.contains(name) && has_moved(name));
    moved.map(|name| Step::MoveBackup { region: name.clone() }).collect()
}

/// Refuses to change who votes under a witness: majorities of two different sets need not intersect (decision 0090).
fn check_voters(running: &Topology, declared: &Topology, steps: &[Step]) -> Result<(), Error> {
    let of_cluster = |step: &Step| matches!(step, Step::AddMirror { .. } | Step::AddCluster { .. } | Step::RemoveCluster { .. });
    let what = match (running.witness(), declared.witness()) {
        (None, None) => return Ok(()),
        (Some(old), Some(new)) if !old.bucket.url.has_location_of(&new.bucket.url) => "the witness cannot move",
        _ if steps.iter().any(of_cluster) => "no cluster can be added or removed",
        _ => return Ok(()),
    };
    let fix = "run `farshore apply` for each in turn: fencing = \"operator\" (with --destroyed REGION if one is lost), \
                this change, fencing = \"witness\"";
    Err(Error::invalid(format!("{what} under fencing = \"witness\", because the voters are fixed"), fix))
}

/// The regions whose present buckets must hold everything when these steps remove another: the primary, unless it gets a new bucket before,
/// and each region that takes over a bucket afterwards.
pub fn relied_on<'a>(steps: &'a [Step], primary: &'a str) -> BTreeSet<&'a str> {
    let Some(removal) = steps.iter().position(|step| matches!(step, Step::RemoveRegion { .. })) else { return BTreeSet::new() };
    let replaced =
        |steps: &'a [Step]| steps.iter().filter(|step| matches!(step, Step::ReplaceBucket { .. })).filter_map(Step::region);
    let stays = replaced(&steps[..removal]).all(|region| region != primary);
    replaced(&steps[removal..]).chain(stays.then_some(primary)).collect()
}

/// Refuses to change what is fixed for as long as the deployment runs.
fn check_settings(running: &Topology, declared: &Topology) -> Result<(), Error> {
    if running.session_lease != declared.session_lease {
        return Err(not_yet("`clients.session_lease` of a running deployment"));
    }
    for spec in declared.volumes() {
        let Some(now) = running.volume(&spec.name) else { return Err(not_yet(&format!("another volume ({})", spec.name))) };
        let fixed = |spec: &VolumeSpec| (spec.block_size, spec.encryption.is_some());
        if fixed(now) != fixed(spec) {
            let what = format!("`volume.{}`: block_size and encryption are fixed when the volume is made", spec.name);
            return Err(Error::invalid(what, "bring them back; a new volume can have others"));
        }
    }
    match running.volumes().iter().find(|volume| declared.volume(&volume.name).is_none()) {
        Some(volume) => Err(not_yet(&format!("removing the volume {}", volume.name))),
        None => Ok(()),
    }
}

fn not_yet(what: &str) -> Error {
    let fix = "undo that edit of the topology";
    Error::invalid(format!("changing {what}: not available yet"), fix)
}

/// Names the changed settings among those that the nodes read when they start.
fn changed_settings(running: &Topology, declared: &Topology) -> Vec<String> {
    let full_sync = |topology: &Topology| topology.volumes().iter().map(|volume| volume.full_sync_every).collect::<Vec<_>>();
    let scrub = |topology: &Topology| topology.volumes().iter().map(|volume| volume.scrub).collect::<Vec<_>>();
    let audit = |topology: &Topology| topology.volumes().first().and_then(|volume| volume.audit);
    let has_other_metrics =
        |old: NodeInRegion<'_>| declared.node(&old.node.name).is_some_and(|new| new.node.metrics != old.node.metrics);
    let changed = [
        ("metrics", running.members().any(has_other_metrics)),
        ("raft", running.raft != declared.raft),
        ("log", running.log != declared.log),
        ("fencing", running.witness() != declared.witness()),
        ("full_sync", full_sync(running) != full_sync(declared)),
        ("scrub", scrub(running) != scrub(declared)),
        ("backup", running.backup() != declared.backup()),
        ("audit", audit(running) != audit(declared)),
    ];
    changed.into_iter().filter(|(_, changed)| *changed).map(|(name, _)| name.to_owned()).collect()
}

/// Whether two topologies mean the same to a reader of their regions and objectives.
fn are_alike(running: &Topology, declared: &Topology) -> bool {
    let by_name = |topology: &Topology| {
        let mut regions = topology.regions().to_vec();
        regions.sort_by(|one, other| one.name.cmp(&other.name));
        regions
    };
    (running.console, running.anonymous_api, &running.webhook) == (declared.console, declared.anonymous_api, &declared.webhook)
        && running.volumes() == declared.volumes()
        && running.volumes().iter().all(|volume| running.zones(&volume.name) == declared.zones(&volume.name))
        && by_name(running) == by_name(declared)
}

/// Whether the region's present bucket is at this URL, whatever its options.
pub fn is_at(record: &RegionRecord, url: &BucketUrl) -> bool {
    BucketUrl::parse(&record.address).is_ok_and(|present| present.has_location_of(url))
}

fn region_steps(present: Present<'_>, declared: &Topology, region: &RegionSpec) -> Result<Vec<Step>, Error> {
    let (name, has_nodes) = (&region.name, !region.nodes.is_empty());
    let Some(record) = present.volume.region(name) else {
        let region = name.clone();
        return Ok(vec![if has_nodes { Step::AddMirror { region } } else { Step::AddRegion { region } }]);
    };
    if let RegionState::Leaving { .. } = record.state {
        let what = format!("{name} is being removed, and cannot come back under the same name before that is done");
        return Err(Error::invalid(what, "remove it from the file, `farshore apply`, and add it again"));
    }
    let mut steps = vec![];
    let (from, to) = (record.address.clone(), region.bucket.url.to_string());
    if !is_at(record, &region.bucket.url) || present.lost.contains(name) {
        steps.push(Step::ReplaceBucket { region: name.clone(), from, to });
    } else if from != to {
        steps.push(Step::SetBucketOptions { region: name.clone(), to });
    }
    match (record.cluster, has_nodes) {
        (None, false) => {}
        (Some(_), false) => steps.push(cluster_removal(record, present.primary)?),
        // The cluster's removal was interrupted and taken back. A retired cluster never follows again, so a new cluster replaces it.
        (Some(_), true) if present.retired.contains(name) => {
            steps.extend([Step::RemoveCluster { region: name.clone() }, Step::AddCluster { region: name.clone() }]);
        }
        (Some(_), true) if !present.unfounded.contains(name) => steps.extend(steps_of_sets(present.topology, declared, region)?),
        (_, true) => steps.push(Step::AddCluster { region: name.clone() }),
    }
    Ok(steps)
}

/// A new region begins with the workers of those regions that are there before it.
fn workers_step(volume: &VolumeRecord, region: &RegionSpec) -> Option<Step> {
    let wanted: Option<Vec<_>> = region.workers_from.iter().map(|name| Some(volume.region(name)?.id)).collect();
    let is_so = wanted.is_some_and(|wanted| volume.region(&region.name).is_none_or(|record| record.workers_from == wanted));
    (!is_so && region.nodes.is_empty())
        .then(|| Step::SetWorkers { region: region.name.clone(), from: region.workers_from.clone() })
}

fn cluster_removal(record: &RegionRecord, primary: &str) -> Result<Step, Error> {
    if record.name == primary {
        let what = format!("{primary} is the primary, and cannot be removed");
        return Err(Error::invalid(what, "bring it back into the file, and first move the primary with `farshore switchover`"));
    }
    Ok(Step::RemoveCluster { region: record.name.clone() })
}

#[cfg(test)]
mod tests;
