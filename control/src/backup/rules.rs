//! Gives a restored volume the `trash_days`, the packing, the quotas and the snapshot schedules of its backup.
//!
//! Quotas come after the files, because a limit may be below the usage. Schedules come last, because each takes a snapshot at once.

use super::copy::TreeCopy;
use crate::{Deployment, Error, volume_error};
use farshore_client::internal::paths::Walk;
use farshore_macros::boxed;
use farshore_types::name::quoted;
use farshore_types::quota::{Limits, QuotaChange, QuotaTarget};
use farshore_types::snapshot::SnapshotRule;
use farshore_types::zone::ZoneId;
use farshore_types::{Ino, InodeFlags};
use farshore_wire::admin::AdminCall;
use std::collections::BTreeSet;

/// Sets the backup's `trash_days`, unless the topology declares its own. Returns whether the volume has a trash.
#[boxed]
pub async fn set_trash_days(tree: &TreeCopy<'_>, target: &Deployment) -> Result<bool, Error> {
    let (old, present) = (tree.buckets.record.trash_days, tree.to.record().trash_days);
    if target.volume(None)?.declares_trash_days {
        if old > 0 && present == 0 {
            tree.context.note("the trash is left out, because the topology declares trash_days = 0 for the new volume");
        }
        return Ok(present > 0);
    }
    if old != present {
        target.set_trash_days(None, old).await?;
    }
    Ok(old > 0)
}

/// Sets packing as the backup has it, unless the topology declares its own. A refusal does not stop the restore.
#[boxed]
pub async fn set_packing(tree: &TreeCopy<'_>, target: &Deployment) -> Result<(), Error> {
    let packing = tree.store.read(ZoneId::FIRST, farshore_meta::settings)?.packing;
    if target.topology.packing(&target.volume(None)?.name).is_some() {
        return Ok(());
    }
    let switch = async {
        let Some(change) = target.plan_packing(None, packing).await? else { return Ok(()) };
        target.set_packing(&change).await
    };
    if let Err(error) = switch.await {
        let state = if packing { "on" } else { "off" };
        tree.context
            .note(&format!("the backup has packing {state}, which `farshore config --packing {state}` must set: {}", error.what));
    }
    Ok(())
}

/// Deletes the quotas that an earlier run has set, since they could refuse the files that it has left unfinished.
pub async fn lift_quotas(tree: &TreeCopy<'_>, target: &Deployment) -> Result<(), Error> {
    for (quota, _) in quotas(tree).await?.found {
        target.call_primary(&AdminCall::Quota { change: QuotaChange::Delete { target: quota } }).await?;
    }
    Ok(())
}

/// Returns when the quotas are exact.
pub async fn set_quotas(tree: &TreeCopy<'_>, target: &Deployment) -> Result<(), Error> {
    let Quotas { found, left_out } = quotas(tree).await?;
    for path in left_out {
        tree.context.note(&format!("the quota of the removed directory {} is left out", quoted(&path)));
    }
    let Some(&(last, _)) = found.last() else { return Ok(()) };
    for (quota, Limits { bytes, inodes }) in found {
        target.call_primary(&AdminCall::Quota { change: QuotaChange::Set { target: quota, bytes, inodes } }).await?;
    }
    // A restore fills only zone 0, so the other quotas need nothing more than the last one.
    crate::quotas::await_exact(&target.zones().await?, target, last).await
}

pub async fn set_schedules(tree: &TreeCopy<'_>, target: &Deployment) -> Result<(), Error> {
    for schedule in tree.store.read(ZoneId::FIRST, farshore_meta::snapshot_catalog)?.schedules {
        let SnapshotRule { name, path, .. } = &schedule.rule;
        if find(tree, path.as_bytes()).await?.is_some() {
            target.schedule_snapshots(None, schedule.rule).await?;
        } else {
            tree.context.note(&format!("the schedule {name} is left out, because {path} is no directory"));
        }
    }
    Ok(())
}

/// The quotas of a backup.
struct Quotas {
    /// With their targets in the new volume.
    found: Vec<(QuotaTarget, Limits)>,
    /// The paths of the directories that the new volume lacks.
    left_out: Vec<Vec<u8>>,
}

async fn quotas(tree: &TreeCopy<'_>) -> Result<Quotas, Error> {
    let mut records = Vec::new();
    for zone in tree.store.zones() {
        records.extend(tree.store.read(zone, farshore_meta::quotas)?.quotas);
    }
    let mut directories = BTreeSet::new();
    for record in &records {
        if let QuotaTarget::Directory(ino) = record.target {
            directories.insert(ino);
        }
    }
    let mut paths = tree.store.paths(&directories)?;
    let (mut found, mut left_out) = (Vec::new(), Vec::new());
    for record in records {
        let QuotaTarget::Directory(ino) = record.target else {
            found.push((record.target, record.limits));
            continue;
        };
        let Some(path) = paths.remove(&ino) else { continue };
        match find(tree, &path).await? {
            Some(copy) => found.push((QuotaTarget::Directory(copy), record.limits)),
            None => left_out.push(path),
        }
    }
    Ok(Quotas { found, left_out })
}

/// The directory at a path of the new volume, outside its trash.
async fn find(tree: &TreeCopy<'_>, path: &[u8]) -> Result<Option<Ino>, Error> {
    let trail = tree.to.walk(Ino::ROOT, path, Walk::default()).await;
    match trail.directory() {
        Err(error) if !error.is_missing() => Err(volume_error(&quoted(path), &error)),
        found => Ok(found.ok().filter(|_| !trail.reached.iter().any(|attr| attr.flags.has_any(InodeFlags::TRASH)))),
    }
}
