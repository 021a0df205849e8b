//! Clones a file or a tree out of a snapshot, and puts the copy in its place.
//!
//! The copy comes to lie in the zone of what it replaces, or else in that of its directory. Only the copy of a top stays in the snapshot's
//! zone. If the destination is a top, the copy is made inside it, and the two exchange their entries.

use super::{SnapshotRestore, SnapshotRestored, catalog, in_place, names_of, now};
use crate::clones::{Cloned, clone_tree};
use crate::zones::paths::is_unnamed;
use crate::{Deployment, Error, volume_error};
use farshore_client::paths::{Walk, remove};
use farshore_client::{FsError, Volume};
use farshore_types::snapshot::{SnapshotState, TreeSnapshot, timed_name};
use farshore_types::zone::{ZoneId, split_top};
use farshore_types::{Cloner, ErrorKind, Ino, MAX_NAME, NodeKind, RenameMode};
use std::collections::BTreeSet;

/// A restore that has passed its checks.
struct Plan<'a> {
    source: Ino,
    /// The source, for messages.
    shown: String,
    to: &'a str,
    /// The destination's directory, with its path, which is empty for the root.
    parent: Ino,
    above: String,
    name: &'a str,
    /// What is at the destination now.
    present: Option<Ino>,
    /// The zone of the copy, and whether that is another than the parent's.
    zone: u16,
    is_top: bool,
}

/// `deployment` is that of the snapshot's zone, and `covered` the snapshot's directory as a path of the volume.
pub(super) async fn copy_back(
    deployment: &Deployment,
    client: &Volume,
    (snapshot, covered): (&TreeSnapshot, &str),
    restore: &SnapshotRestore,
    is_preview: bool,
) -> Result<SnapshotRestored, Error> {
    let Plan { source, shown, to, parent, above, name, present, zone, is_top } =
        plan(client, (snapshot, covered), restore).await?;
    // The copy is made under the name that the present tree gets, and an exchange puts both into their places.
    let (path, suffix, draft) = (format!("{above}/{name}"), timed_name(".replaced", now()), timed_name(".restoring", now()));
    let with = |suffix: &str| name[..name.floor_char_boundary(MAX_NAME - suffix.len())].to_owned() + suffix;
    let (home_path, made) = match (is_top, present) {
        (false, None) => (above, name.to_owned()),
        (false, Some(_)) => (above, with(&suffix)),
        (true, None) => (format!("{above}/{}", with(&draft)), suffix),
        (true, Some(_)) => (path.clone(), suffix),
    };
    let made_path = format!("{home_path}/{made}");
    let done = SnapshotRestored { path: to.to_owned(), replaced: present.map(|_| made_path.clone()), inodes: 0, bytes: 0 };
    if let Some(top) = present.filter(|_| is_top) {
        check_top(deployment, client, (top, &path), source).await?;
    }
    if is_preview {
        return Ok(done);
    }
    let home = match (is_top, present) {
        (false, _) => parent,
        (true, Some(top)) => top,
        (true, None) => {
            let top = client.make_directory_in(deployment.zone().0, parent, with(&draft).as_bytes(), 0o700, 0, 0).await;
            top.map_err(|error| volume_error(&format!("{to}, which must lie in zone {}", deployment.zone()), &error))?.ino
        }
    };
    let cloned = clone_into(deployment, client, (source, shown), zone, (home, &made, &made_path)).await?;
    let known = catalog(deployment).await?.snapshots;
    if !known.iter().any(|known| known.index == snapshot.index && known.state == SnapshotState::Ready) {
        let what = format!("the snapshot {} was deleted meanwhile, so {made_path} may lack files", snapshot.name);
        return Err(Error::failed(what, "remove that copy, and restore another snapshot"));
    }
    let anchors = deployment.anchors().await?;
    let exchanged = async {
        if present.is_some() {
            let strangers = in_place::strangers(client, &anchors, source, &path).await?;
            in_place::exchange(client, (&anchors, &strangers), (parent, name), (home, &made)).await?;
        } else if is_top {
            in_place::exchange(client, (&[], &BTreeSet::new()), (parent, &with(&draft)), (home, &made)).await?;
            in_place::remove_unnoticed(client, home, &made).await?;
            client.rename(parent, with(&draft).as_bytes(), parent, name.as_bytes(), RenameMode::NoReplace).await?;
        }
        Ok::<(), FsError>(())
    };
    exchanged.await.map_err(|error| volume_error(&format!("the exchange of {to} and its restored copy {made_path}"), &error))?;
    let aside =
        if present.is_some() { Some((made_path.as_str(), walk(client, home, &[&made], &made_path).await?)) } else { None };
    in_place::note_detached(deployment, client, &anchors, (&path, walk(client, parent, &[name], to).await?), aside).await?;
    if client.may_have_lost_blocks() {
        deployment.for_zone(ZoneId::FIRST)?.note_absent(client.record(), &path).await;
    }
    Ok(SnapshotRestored { inodes: cloned.inodes, bytes: cloned.bytes, ..done })
}

/// Makes the copy as `name` in `home`, which lies in `zone`. A clone begins in the zone of its source, so for another one it is made in a
/// directory of its own, which then moves. That is in the root, which no schedule covers and which `home` need not visit.
async fn clone_into(
    deployment: &Deployment,
    client: &Volume,
    source: (Ino, String),
    zone: u16,
    (home, name, path): (Ino, &str, &str),
) -> Result<Cloned, Error> {
    let cloner = Cloner { uid: 0, gid: 0, groups: Vec::new(), umask: 0, preserve: true };
    if zone == deployment.zone().0 {
        return clone_tree(client, source, (home, name.as_bytes(), path.to_owned()), cloner, |_| {}).await;
    }
    let carrier = format!("/{}-{:08x}", timed_name(".restoring", now()), rand::random::<u32>());
    let failed = |error: FsError| volume_error(path, &error);
    let made =
        client.make_directory_in(deployment.zone().0, Ino::ROOT, &carrier.as_bytes()[1..], 0o700, 0, 0).await.map_err(failed)?;
    let carried = async {
        let cloned = clone_tree(client, source, (made.ino, name.as_bytes(), path.to_owned()), cloner, |_| {}).await?;
        deployment.move_tree(None, carrier.as_bytes(), zone, true).await?;
        client.rename(made.ino, name.as_bytes(), home, name.as_bytes(), RenameMode::NoReplace).await.map_err(failed)?;
        Ok(cloned)
    };
    let carried = carried.await;
    if let Err(error) = remove(client, carrier.as_bytes(), true, |_| {}).await {
        deployment.context.note(&format!("the directory {carrier} is left over, and can be removed: {error}"));
    }
    carried
}

async fn plan<'a>(
    client: &Volume,
    (snapshot, covered): (&TreeSnapshot, &'a str),
    restore: &'a SnapshotRestore,
) -> Result<Plan<'a>, Error> {
    let (from, zone) = (restore.path.as_deref().unwrap_or(covered), client.zone_of(snapshot.top));
    let to = restore.to.as_deref().unwrap_or(from);
    let (inside, mut way) = (names_of("--path", from)?, names_of("--to", to)?);
    let Some(below) = inside.strip_prefix(names_of("--path", covered)?.as_slice()) else {
        return Err(Error::invalid(format!("--path: the snapshot covers only {covered}"), "name a path at or below it"));
    };
    if client.zone_count() > 1 && is_unnamed(to.as_bytes()) {
        let what =
            format!("the directory at which the snapshot's tree entered zone {zone} is gone for good, so its path is not known");
        return Err(Error::refused(what, "name a place with --to"));
    }
    let Some(name) = way.pop() else {
        return Err(Error::invalid("the volume's root cannot be replaced", "name a part with --path, or a new place with --to"));
    };
    let shown = format!("{from} in the snapshot {}", snapshot.name);
    let source = walk(client, snapshot.top, &[&names_of("--path", &snapshot.path)?[..], below].concat(), &shown).await?;
    let parent = walk(client, Ino::ROOT, &way, &format!("the directory of {to}")).await?;
    let present = match client.lookup(parent, name.as_bytes()).await {
        Ok(attr) => Some(attr.ino),
        Err(error) if error.is(ErrorKind::NotFound) => None,
        Err(error) => return Err(volume_error(to, &error)),
    };
    if present.is_some() && !restore.replace {
        return Err(Error::refused(format!("{to} exists"), "name another place with --to, or move it aside with --replace"));
    }
    let was_top = below.is_empty() && split_top(ZoneId(zone), snapshot.path.as_bytes()).is_some_and(|(.., rest)| rest.is_empty());
    let zone = match present {
        Some(present) if is_directory(client, source, &shown).await? && is_directory(client, present, to).await? => {
            client.zone_of(present)
        }
        None if was_top && client.zone_count() > 1 => zone,
        _ => client.zone_of(parent),
    };
    let is_top = client.zone_of(parent) != zone;
    Ok(Plan { source, shown, to, parent, above: way.iter().flat_map(|name| ["/", *name]).collect(), name, present, zone, is_top })
}

async fn is_directory(client: &Volume, ino: Ino, shown: &str) -> Result<bool, Error> {
    Ok(client.getattr(ino).await.map_err(|error| volume_error(shown, &error))?.kind == NodeKind::Directory)
}

/// A top stays in its place, so its tokens would reach the copy (law 36).
async fn check_top(deployment: &Deployment, client: &Volume, (top, path): (Ino, &str), source: Ino) -> Result<(), Error> {
    let strangers = in_place::strangers(client, &deployment.anchors().await?, source, path).await;
    if strangers.map_err(|error| volume_error(path, &error))?.contains(&top) {
        let what = format!("{path} has a token, and is not the directory that the snapshot has there");
        return Err(Error::refused(what, "rename it, and repeat the command"));
    }
    Ok(())
}

/// Follows no symbolic link, because a client may have made it.
async fn walk(client: &Volume, top: Ino, names: &[&str], shown: &str) -> Result<Ino, Error> {
    let trail = client.walk(top, names.join("/").as_bytes(), Walk::default()).await;
    Ok(trail.end().map_err(|error| volume_error(shown, &error))?.map_or(top, |attr| attr.ino))
}
