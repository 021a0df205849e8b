//! Takes, lists, schedules, restores and deletes a volume's snapshots (decision 0126).
//!
//! A restore is a clone by an ordinary client. So it respects leases and quotas, appears whole, and is listed in a loss manifest.

mod aside;
mod attributes;
mod in_place;
mod interruption;
mod notes;
mod placement;
mod renames;
mod restore;
mod room;
mod unfinished;
mod zones;

use crate::{Deployment, Error, connect, journals};
use farshore_macros::boxed;
use farshore_types::snapshot::{
    MAX_SNAPSHOT_NAME, MAX_SNAPSHOTS, MIN_PERIOD_SECONDS, SnapshotCatalog, SnapshotChange, SnapshotRule, SnapshotSchedule,
    SnapshotState, TreeSnapshot, is_valid_name, timed_name,
};
use farshore_types::{ErrorKind, LogIndex, LogTime, Withheld, rfc3339};
use farshore_wire::admin::AdminCall;
use interruption::{Interruption, Stop};
use serde::Serialize;
use std::collections::BTreeMap;
use std::future::pending;
use std::pin::pin;
use std::time::Duration;

/// How long taking or deleting a snapshot may usually last.
const JOB_WITHIN: Duration = Duration::from_secs(24 * 3600);
const POLL_EVERY: Duration = Duration::from_millis(200);

/// A snapshot.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct SnapshotInfo {
    pub name: String,
    /// The directory that it covers.
    pub path: String,
    /// Where its tree appears in the volume.
    pub location: String,
    /// It shows the state after this entry.
    pub index: u64,
    pub taken: String,
    /// `taking`, `ready` or `deleting`.
    pub state: &'static str,
    pub schedule: Option<String>,
    pub inodes: u64,
    /// The sum of its files' lengths.
    pub bytes: u64,
    /// What clients with write-back kept back when it was taken, such as `12 changes of gpu-1:/data`.
    pub lacks: Vec<String>,
}

/// A schedule.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct ScheduleInfo {
    pub name: String,
    pub path: String,
    pub every_seconds: u64,
    pub keep: u32,
    /// Why its last run took no snapshot.
    pub failure: Option<String>,
}

/// The outcome of [`Deployment::snapshots`].
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct SnapshotList {
    /// The oldest first.
    pub snapshots: Vec<SnapshotInfo>,
    pub schedules: Vec<ScheduleInfo>,
}

/// What [`Deployment::restore_snapshot`] brings back, and where.
#[derive(Clone, Debug, Default)]
pub struct SnapshotRestore {
    pub name: String,
    /// A file or directory, by the path that it had. `None` means the snapshot's directory.
    pub path: Option<String>,
    /// `None` means the same path.
    pub to: Option<String>,
    /// Whether what is at the destination moves aside.
    pub replace: bool,
}

/// The outcome of [`Deployment::restore_snapshot`].
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct SnapshotRestored {
    pub path: String,
    /// Where that lies now which was at the path before.
    pub replaced: Option<String>,
    pub inodes: u64,
    pub bytes: u64,
}

impl Deployment {
    /// The snapshots and schedules of a volume. `None` means the only volume.
    #[boxed]
    pub async fn snapshots(&self, volume: Option<&str>) -> Result<SnapshotList, Error> {
        let deployment = self.for_volume(volume)?;
        let SnapshotCatalog { directory, snapshots, schedules } = catalog(&deployment).await?;
        let mut lacks = lacks(&deployment).await?;
        let snapshots = snapshots.into_iter().map(|snapshot| describe(&directory, snapshot, &mut lacks)).collect();
        Ok(SnapshotList { snapshots, schedules: schedules.into_iter().map(describe_schedule).collect() })
    }

    /// Takes a snapshot of a directory after [`Deployment::wait_for_journals`], and waits until it is complete. The cluster goes on if
    /// the caller does not wait.
    #[boxed]
    pub async fn create_snapshot(&self, volume: Option<&str>, name: Option<&str>, path: &str) -> Result<SnapshotInfo, Error> {
        let name = name.map_or_else(|| timed_name("manual", now()), str::to_owned);
        check_name(&name)?;
        names_of("--path", path)?;
        let (deployment, nonce) = (self.for_volume(volume)?, rand::random::<u32>());
        let zones = zones_with(&deployment, path).await?;
        deployment.wait_for_journals(None, "the snapshot").await?;
        let wait = self.context.wait("the snapshot to be complete", self.context.limit(JOB_WITHIN));
        while catalog(&deployment).await?.snapshots.iter().any(|other| other.state == SnapshotState::Taking) {
            wait.pause("another snapshot is being taken", POLL_EVERY).await?;
        }
        change(&deployment, SnapshotChange::Create { name: name.clone(), path: path.to_owned(), nonce }).await?;
        loop {
            let SnapshotCatalog { directory, snapshots, .. } = catalog(&deployment).await?;
            let is_own = |it: &TreeSnapshot| it.name == name && it.nonce == nonce && it.state != SnapshotState::Deleting;
            let Some(own) = snapshots.into_iter().find(is_own) else {
                return Err(Error::failed(format!("the snapshot {name} was deleted, or undone by a failover"), "take it again"));
            };
            if own.state == SnapshotState::Ready {
                return Ok(describe(&directory, own, &mut lacks(&deployment).await?));
            }
            let inodes = own.inodes + records(&zones[1..], own.index).await?.iter().map(|part| part.inodes).sum::<u64>();
            wait.pause(format!("{inodes} inodes are copied"), POLL_EVERY).await?;
        }
    }

    /// Deletes a snapshot, also an unfinished one, and waits until its tree is gone.
    #[boxed]
    pub async fn delete_snapshot(&self, volume: Option<&str>, name: &str) -> Result<(), Error> {
        let deployment = self.for_volume(volume)?;
        let known = catalog(&deployment).await?.snapshots;
        let index: LogIndex = known.iter().rfind(|known| known.name == name).ok_or_else(|| unknown("snapshot", name))?.index;
        change(&deployment, SnapshotChange::Delete { index }).await?;
        let wait = self.context.wait("the snapshot to be deleted", self.context.limit(JOB_WITHIN));
        let zones = deployment.zones().await?;
        while !records(&zones, index).await?.is_empty() {
            wait.pause("the cluster is still removing its tree", POLL_EVERY).await?;
        }
        Ok(())
    }

    /// Adds a schedule, or replaces that of the same name.
    #[boxed]
    pub async fn schedule_snapshots(&self, volume: Option<&str>, rule: SnapshotRule) -> Result<(), Error> {
        check_name(&rule.name)?;
        names_of("--path", &rule.path)?;
        if rule.every_seconds < MIN_PERIOD_SECONDS {
            return Err(Error::invalid("--every: the period is too short", format!("write at least {MIN_PERIOD_SECONDS}s")));
        }
        if !(1..MAX_SNAPSHOTS).contains(&(rule.keep as usize)) {
            let fix = format!("write 1 to {}", MAX_SNAPSHOTS - 1);
            return Err(Error::invalid(format!("--keep: {} is out of range", rule.keep), fix));
        }
        let zones = zones_with(&self.for_volume(volume)?, &rule.path).await?;
        change(&zones[0], SnapshotChange::Schedule(rule)).await
    }

    /// Removes a schedule. Its snapshots stay.
    #[boxed]
    pub async fn unschedule_snapshots(&self, volume: Option<&str>, name: &str) -> Result<(), Error> {
        let deployment = self.for_volume(volume)?;
        if !catalog(&deployment).await?.schedules.iter().any(|known| known.rule.name == name) {
            return Err(unknown("schedule", name));
        }
        change(&deployment, SnapshotChange::Unschedule { name: name.to_owned() }).await
    }

    /// Makes a writable copy of a snapshot's file or directory, with its owners, modes and times. It removes nothing.
    #[boxed]
    pub async fn restore_snapshot(&self, volume: Option<&str>, restore: &SnapshotRestore) -> Result<SnapshotRestored, Error> {
        self.restore_snapshot_until(volume, restore, pending()).await
    }

    /// As [`Deployment::restore_snapshot`], but ends in an orderly way once `stop` resolves. An exchange of the trees that has begun is
    /// finished, so the restore may still succeed.
    pub async fn restore_snapshot_until(
        &self,
        volume: Option<&str>,
        restore: &SnapshotRestore,
        stop: impl Future<Output = ()> + Send,
    ) -> Result<SnapshotRestored, Error> {
        self.restore_or_preview(volume, restore, false, pin!(stop)).await
    }

    /// Makes the checks of [`Deployment::restore_snapshot`], gives its notes, and changes nothing.
    #[boxed]
    pub async fn preview_snapshot_restore(
        &self,
        volume: Option<&str>,
        restore: &SnapshotRestore,
    ) -> Result<SnapshotRestored, Error> {
        self.restore_or_preview(volume, restore, true, pin!(pending())).await
    }

    /// Fails if [`Deployment::create_snapshot`] would refuse the name or the directory. Changes nothing.
    #[boxed]
    pub async fn check_new_snapshot(&self, volume: Option<&str>, name: Option<&str>, path: &str) -> Result<(), Error> {
        name.map_or(Ok(()), check_name)?;
        names_of("--path", path)?;
        let deployment = self.for_volume(volume)?;
        if let Some(taken) = catalog(&deployment).await?.snapshots.iter().find(|known| Some(known.name.as_str()) == name) {
            return Err(Error::refused(format!("there is a snapshot named {} already", taken.name), "choose another name"));
        }
        deployment.directory_at(path.as_bytes()).await.map(drop)
    }

    #[boxed]
    async fn restore_or_preview(
        &self,
        volume: Option<&str>,
        restore: &SnapshotRestore,
        is_preview: bool,
        stop: Stop<'_>,
    ) -> Result<SnapshotRestored, Error> {
        let (deployment, interruption, mut stop) = (self.for_volume(volume)?, Interruption::default(), stop);
        let spec = deployment.volume(volume)?;
        let connected = async {
            let known = catalog(&deployment).await?.snapshots;
            let snapshot = known.into_iter().find(|known| known.name == restore.name && known.state == SnapshotState::Ready);
            let snapshot = snapshot.ok_or_else(|| unknown("complete snapshot", &restore.name))?;
            let lacks = lacks(&deployment).await?.remove(&snapshot.index).unwrap_or_default();
            journals::lacking("the snapshot", &lacks).inspect(|note| self.context.note(note));
            Ok((snapshot, connect::for_metadata(&deployment, spec).await?))
        };
        let (snapshot, client) = interruption.run(&self.context, &mut stop, connected).await?;
        let restored = restore::copy_back(&deployment, &client, &snapshot, restore, is_preview, &interruption);
        let restored = interruption.run(&self.context, &mut stop, restored).await;
        // The end of the session also removes an unfinished copy.
        interruption.clean_up(stop, client.shutdown()).await;
        restored
    }
}

fn names_of<'a>(flag: &str, path: &'a str) -> Result<Vec<&'a str>, Error> {
    let names: Vec<&str> = path.split('/').filter(|name| !name.is_empty()).collect();
    if !path.starts_with('/') || names.iter().any(|name| matches!(*name, "." | "..")) {
        return Err(Error::invalid(
            format!("{flag}: {path:?} is no plain path from the root"),
            "write for example /projects/ada",
        ));
    }
    Ok(names)
}

fn check_name(name: &str) -> Result<(), Error> {
    let fix = format!("use up to {MAX_SNAPSHOT_NAME} letters, digits, `-`, `_` and `.`, and no dot at the beginning");
    if is_valid_name(name) { Ok(()) } else { Err(Error::invalid(format!("{name:?} is no valid name"), fix)) }
}

fn unknown(what: &str, name: &str) -> Error {
    Error::refused(format!("the volume has no {what} named {name:?}"), "`farshore snapshot list` shows what it has")
}

fn now() -> LogTime {
    LogTime(farshore_wire::wall_us())
}

pub(crate) async fn catalog(deployment: &Deployment) -> Result<SnapshotCatalog, Error> {
    Ok(deployment.call_primary(&AdminCall::Snapshots).await?.try_into()?)
}

/// The zones of a volume that has this directory. Zone 0 can check a path only up to its first junction.
async fn zones_with(deployment: &Deployment, path: &str) -> Result<Vec<Deployment>, Error> {
    let zones = deployment.zones().await?;
    if zones.len() > 1 {
        deployment.directory_at(path.as_bytes()).await?;
    }
    Ok(zones)
}

/// The records that some zones have of a snapshot.
async fn records(zones: &[Deployment], index: LogIndex) -> Result<Vec<TreeSnapshot>, Error> {
    let catalogs = futures::future::try_join_all(Vec::from_iter(zones.iter().map(catalog))).await?;
    Ok(catalogs.into_iter().flat_map(|catalog| catalog.snapshots).filter(|known| known.index == index).collect())
}

/// For each snapshot that lacks changes, which ones.
async fn lacks(deployment: &Deployment) -> Result<BTreeMap<LogIndex, Vec<String>>, Error> {
    let snapshots: Vec<(LogIndex, Vec<Withheld>)> = deployment.call_primary(&AdminCall::Withheld).await?.try_into()?;
    Ok(snapshots.into_iter().map(|(index, clients)| (index, clients.iter().map(journals::withheld).collect())).collect())
}

async fn change(deployment: &Deployment, change: SnapshotChange) -> Result<(), Error> {
    deployment.call_primary(&AdminCall::Snapshot { change }).await.map(drop)
}

fn describe(directory: &str, snapshot: TreeSnapshot, lacks: &mut BTreeMap<LogIndex, Vec<String>>) -> SnapshotInfo {
    let TreeSnapshot { index, time, name, path, schedule, state, inodes, bytes, .. } = snapshot;
    let state = match state {
        SnapshotState::Taking => "taking",
        SnapshotState::Ready => "ready",
        SnapshotState::Deleting => "deleting",
    };
    let (location, lacks) = (format!("/{directory}/{name}"), lacks.remove(&index).unwrap_or_default());
    SnapshotInfo { name, path, location, index: index.0, taken: rfc3339(time.0), state, schedule, inodes, bytes, lacks }
}

fn describe_schedule(schedule: SnapshotSchedule) -> ScheduleInfo {
    let SnapshotRule { name, path, every_seconds, keep } = schedule.rule;
    let failure = schedule.failure.map(|kind| match kind {
        ErrorKind::TooManyLinks => format!("the volume has {MAX_SNAPSHOTS} snapshots; delete some"),
        ErrorKind::NotFound | ErrorKind::NotDirectory => format!("{path} is no directory; make it, or change the schedule"),
        other => other.to_string(),
    });
    ScheduleInfo { name, path, every_seconds, keep, failure }
}
