//! Clones a file or a tree out of a snapshot, and puts the copy in its place.

use super::{SnapshotRestore, SnapshotRestored, catalog, in_place, names_of, now, zones};
use crate::clones::{Cloned, clone_tree};
use crate::{Deployment, Error, volume_error};
use farshore_client::paths::{Walk, remove};
use farshore_client::{FsError, Volume};
use farshore_types::snapshot::{SnapshotState, TreeSnapshot, timed_name};
use farshore_types::{Cloner, ErrorKind, Ino, MAX_NAME, NodeKind, RenameMode};
use std::time::Duration;

/// A finished restore waits so long for zones that it needs only for its notes.
const NOTED_WITHIN: Duration = Duration::from_secs(15);

pub(super) async fn copy_back(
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
    let path: String = way.iter().chain([&name]).flat_map(|name| ["/", *name]).collect();
    let all = if is_taken && client.zone_count() > 1 { deployment.zones().await? } else { Vec::new() };
    let rules = zones::rules_below(&all, &path).await?;
    let cloned = clone_into(deployment, client, (source, shown), (parent, &made, &made_path)).await?;
    let known = catalog(deployment).await?.snapshots;
    if !known.iter().any(|known| known.index == snapshot.index && known.state == SnapshotState::Ready) {
        let what = format!("the snapshot {} was deleted meanwhile, so {made_path} may lack files", snapshot.name);
        return Err(Error::failed(what, "remove that copy, and restore another snapshot"));
    }
    let anchors = if is_taken { deployment.anchors().await? } else { Vec::new() };
    if is_taken {
        let exchanged = async {
            zones::gather_anchors(&all, client, &anchors, (&path, &made_path)).await?;
            let failed = |error| volume_error(&format!("the exchange of {to} and its restored copy {made_path}"), &error);
            let strangers = in_place::strangers(client, &anchors, source, &path).await.map_err(failed)?;
            in_place::exchange(client, (&anchors, &strangers), parent, name, &made).await.map_err(failed)
        };
        let exchanged = exchanged.await;
        zones::apply_rules(deployment, client, rules).await;
        exchanged?;
    }
    let aside = if is_taken { Some((made_path.as_str(), walk(client, parent, &[&made], &made_path).await?)) } else { None };
    let noted = async {
        let anchors = if is_taken { anchors } else { deployment.anchors().await? };
        in_place::note_detached(deployment, client, &anchors, (&path, walk(client, parent, &[name], to).await?), aside).await
    };
    let patience = if client.zone_count() > 1 { NOTED_WITHIN } else { Duration::MAX };
    if !matches!(tokio::time::timeout(patience, noted).await, Ok(Ok(()))) {
        deployment
            .context
            .note("it is not known whether former tokens and quotas reach the restored tree; see `farshore status`");
    }
    if client.may_have_lost_blocks() {
        deployment.note_absent(client.record(), &path).await;
    }
    let replaced = is_taken.then_some(made_path);
    Ok(SnapshotRestored { path: to.to_owned(), replaced, inodes: cloned.inodes, bytes: cloned.bytes })
}

/// Makes the copy as `name` in `parent`. A file is cloned in the zone of its source, which `parent` may be unable to visit. So for another zone
/// it gets a directory of its own, which can do the visiting.
async fn clone_into(
    deployment: &Deployment,
    client: &Volume,
    source: (Ino, String),
    (parent, name, path): (Ino, &str, &str),
) -> Result<Cloned, Error> {
    let cloner = Cloner { uid: 0, gid: 0, groups: Vec::new(), umask: 0, preserve: true };
    let (zone, failed) = (client.zone_of(source.0), |error: FsError| volume_error(path, &error));
    if zone == client.zone_of(parent) || client.getattr(source.0).await.map_err(failed)?.kind == NodeKind::Directory {
        return clone_tree(client, source, (parent, name.as_bytes(), path.to_owned()), cloner, |_| {}).await;
    }
    let carrier = format!("/{}-{:08x}", timed_name(".restoring", now()), rand::random::<u32>());
    let made = client.make_directory_in(zone, Ino::ROOT, &carrier.as_bytes()[1..], 0o700, 0, 0).await.map_err(failed)?;
    let carried = async {
        let cloned = clone_tree(client, source, (made.ino, name.as_bytes(), path.to_owned()), cloner, |_| {}).await?;
        client.rename(made.ino, name.as_bytes(), parent, name.as_bytes(), RenameMode::NoReplace).await.map_err(failed)?;
        Ok(cloned)
    };
    let carried = carried.await;
    if let Err(error) = remove(client, carrier.as_bytes(), true, |_| {}).await {
        deployment.context.note(&format!("the directory {carrier} is left over, and can be removed: {error}"));
    }
    carried
}

/// Follows no symbolic link, because a client may have made it.
async fn walk(client: &Volume, top: Ino, names: &[&str], shown: &str) -> Result<Ino, Error> {
    let trail = client.walk(top, names.join("/").as_bytes(), Walk::default()).await;
    Ok(trail.end().map_err(|error| volume_error(shown, &error))?.map_or(top, |attr| attr.ino))
}
