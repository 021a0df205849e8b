//! Takes, lists, schedules, restores and deletes a volume's snapshots (decision 0126).
//!
//! A restore is a clone by an ordinary client. So it respects leases and quotas, appears whole, and is listed in a loss manifest.

mod in_place;

use crate::clones::clone_tree;
use crate::deployment::running::{call_primary, call_primary_extended};
use crate::{Deployment, Error, connect, journals, volume_error};
use farshore_client::Volume;
use farshore_client::paths::Walk;
use farshore_macros::boxed;
use farshore_types::snapshot::{
    MAX_SNAPSHOT_NAME, MAX_SNAPSHOTS, MIN_PERIOD_SECONDS, SnapshotCatalog, SnapshotChange, SnapshotRule, SnapshotSchedule,
    SnapshotState, TreeSnapshot, is_valid_name, timed_name,
};
use farshore_types::{Cloner, ErrorKind, Ino, LogIndex, LogTime, MAX_NAME, rfc3339};
use farshore_wire::admin::{AdminAnswer, AdminCall, ExtendedAnswer, ExtendedCall};
use farshore_wire::admin_client::unexpected;
use serde::Serialize;
use std::collections::BTreeMap;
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
            wait.pause(format!("{} inodes are copied", own.inodes), POLL_EVERY).await?;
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
        while catalog(&deployment).await?.snapshots.iter().any(|known| known.index == index) {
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
        change(&self.for_volume(volume)?, SnapshotChange::Schedule(rule)).await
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
        self.restore_or_preview(volume, restore, false).await
    }

    /// Makes the checks of [`Deployment::restore_snapshot`], and changes nothing. The outcome has no counts.
    #[boxed]
    pub async fn preview_snapshot_restore(
        &self,
        volume: Option<&str>,
        restore: &SnapshotRestore,
    ) -> Result<SnapshotRestored, Error> {
        self.restore_or_preview(volume, restore, true).await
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
        deployment.check_directory(path).await
    }

    async fn restore_or_preview(
        &self,
        volume: Option<&str>,
        restore: &SnapshotRestore,
        is_preview: bool,
    ) -> Result<SnapshotRestored, Error> {
        let deployment = self.for_volume(volume)?;
        let known = catalog(&deployment).await?.snapshots;
        let snapshot = known.into_iter().find(|known| known.name == restore.name && known.state == SnapshotState::Ready);
        let snapshot = snapshot.ok_or_else(|| unknown("complete snapshot", &restore.name))?;
        let lacks = lacks(&deployment).await?.remove(&snapshot.index).unwrap_or_default();
        journals::lacking("the snapshot", &lacks).inspect(|note| self.context.note(note));
        let spec = deployment.volume(volume)?;
        let client = connect::for_metadata(&deployment, spec).await?;
        let restored = copy_back(&deployment, &client, &snapshot, restore, is_preview).await;
        let closed = client.shutdown().await.map_err(|error| volume_error(&spec.name, &error));
        restored.and_then(|restored| closed.map(|()| restored))
    }
}

async fn copy_back(
    deployment: &Deployment,
    client: &Volume,
    snapshot: &TreeSnapshot,
    restore: &SnapshotRestore,
    is_preview: bool,
) -> Result<SnapshotRestored, Error> {
    let from = restore.path.as_deref().unwrap_or(&snapshot.path);
    let to = restore.to.as_deref().unwrap_or(from);
    let (inside, mut way) = (names_of("--path", from)?, names_of("--to", to)?);
    if !inside.starts_with(&names_of("--path", &snapshot.path)?) {
        return Err(Error::invalid(format!("--path: the snapshot covers only {}", snapshot.path), "name a path at or below it"));
    }
    let Some(name) = way.pop() else {
        return Err(Error::invalid("the volume's root cannot be replaced", "name a part with --path, or a new place with --to"));
    };
    let shown = format!("{from} in the snapshot {}", snapshot.name);
    let source = walk(client, snapshot.top, &inside, &shown).await?;
    let parent = walk(client, Ino::ROOT, &way, &format!("the directory of {to}")).await?;
    let is_taken = match client.lookup(parent, name.as_bytes()).await {
        Ok(_) => true,
        Err(error) if error.is(ErrorKind::NotFound) => false,
        Err(error) => return Err(volume_error(to, &error)),
    };
    if is_taken && !restore.replace {
        return Err(Error::refused(format!("{to} exists"), "name another place with --to, or move it aside with --replace"));
    }
    // The copy is made under the name that the present tree gets, and an exchange puts both into their places.
    let suffix = timed_name(".replaced", now());
    let made =
        if is_taken { name[..name.floor_char_boundary(MAX_NAME - suffix.len())].to_owned() + &suffix } else { name.to_owned() };
    let made_path: String =
        way.iter().copied().chain([made.as_str()]).map(|name| format!("/{name}")).collect::<Vec<_>>().concat();
    if is_preview {
        return Ok(SnapshotRestored { path: to.to_owned(), replaced: is_taken.then_some(made_path), inodes: 0, bytes: 0 });
    }
    let cloner = Cloner { uid: 0, gid: 0, groups: Vec::new(), umask: 0, preserve: true };
    let cloned = clone_tree(client, (source, shown), (parent, made.as_bytes(), made_path.clone()), cloner, |_| {}).await?;
    let known = catalog(deployment).await?.snapshots;
    if !known.iter().any(|known| known.index == snapshot.index && known.state == SnapshotState::Ready) {
        let what = format!("the snapshot {} was deleted meanwhile, so {made_path} may lack files", snapshot.name);
        return Err(Error::failed(what, "remove that copy, and restore another snapshot"));
    }
    let anchors = deployment.anchors().await?;
    let path: String = way.iter().chain([&name]).flat_map(|name| ["/", *name]).collect();
    if is_taken {
        let exchanged = async {
            let strangers = in_place::strangers(client, &anchors, source, &path).await?;
            in_place::exchange(client, (&anchors, &strangers), parent, name, &made).await
        };
        let exchanged = exchanged.await;
        exchanged.map_err(|error| volume_error(&format!("the exchange of {to} and its restored copy {made_path}"), &error))?;
    }
    let aside = if is_taken { Some((made_path.as_str(), walk(client, parent, &[&made], &made_path).await?)) } else { None };
    in_place::note_detached(deployment, client, &anchors, (&path, walk(client, parent, &[name], to).await?), aside).await?;
    if client.may_have_lost_blocks() {
        deployment.note_absent(client.record(), &path).await;
    }
    let replaced = is_taken.then_some(made_path);
    Ok(SnapshotRestored { path: to.to_owned(), replaced, inodes: cloned.inodes, bytes: cloned.bytes })
}

/// Follows no symbolic link, because a client may have made it.
async fn walk(client: &Volume, top: Ino, names: &[&str], shown: &str) -> Result<Ino, Error> {
    let trail = client.walk(top, names.join("/").as_bytes(), Walk::default()).await;
    Ok(trail.end().map_err(|error| volume_error(shown, &error))?.map_or(top, |attr| attr.ino))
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

async fn catalog(deployment: &Deployment) -> Result<SnapshotCatalog, Error> {
    match call_primary(deployment, &AdminCall::Snapshots).await? {
        AdminAnswer::Snapshots { catalog } => Ok(catalog),
        other => Err(unexpected("the primary", &other).into()),
    }
}

/// For each snapshot that lacks changes, which ones.
async fn lacks(deployment: &Deployment) -> Result<BTreeMap<LogIndex, Vec<String>>, Error> {
    let Some(ExtendedAnswer::Withheld { snapshots }) = call_primary_extended(deployment, &ExtendedCall::Withheld).await? else {
        return Ok(BTreeMap::new());
    };
    Ok(snapshots.into_iter().map(|(index, clients)| (index, clients.iter().map(journals::withheld).collect())).collect())
}

async fn change(deployment: &Deployment, change: SnapshotChange) -> Result<(), Error> {
    call_primary(deployment, &AdminCall::Snapshot { change }).await.map(drop)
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
