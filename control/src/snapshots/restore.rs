//! Clones a file or a tree out of a snapshot, and puts the copy in its place.
//!
//! A clone stays in its zone, and no directory leaves its part. So if the destination's parent lies in another zone than the snapshot, the
//! destination is a top: the copy is made inside it, and the two exchange their entries.

use super::{SnapshotRestore, SnapshotRestored, catalog, in_place, names_of, now};
use crate::clones::clone_tree;
use crate::{Deployment, Error, volume_error};
use farshore_client::paths::Walk;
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
    let Plan { source, shown, to, parent, above, name, present, is_top } = plan(client, (snapshot, covered), restore).await?;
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
    let cloner = Cloner { uid: 0, gid: 0, groups: Vec::new(), umask: 0, preserve: true };
    let cloned = clone_tree(client, (source, shown), (home, made.as_bytes(), made_path.clone()), cloner, |_| {}).await?;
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
    if client.zone_count() > 1 && split_top(ZoneId(zone), to.as_bytes()).is_some() {
        let what =
            format!("the directory at which the snapshot's tree entered zone {zone} was removed, so its path is not known");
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
    let is_top = client.zone_of(parent) != zone;
    let is_file =
        is_top && client.getattr(source).await.map_err(|error| volume_error(&shown, &error))?.kind != NodeKind::Directory;
    let needed = present.into_iter().chain(is_file.then_some(parent));
    if let Some(other) = needed.map(|ino| client.zone_of(ino)).find(|other| *other != zone) {
        let what = format!("a restore cannot span zones: the snapshot lies in zone {zone}, and {to} in zone {other}");
        return Err(Error::refused(
            what,
            format!("name a place in zone {zone} with --to, and copy from there with `farshore cp`"),
        ));
    }
    Ok(Plan { source, shown, to, parent, above: way.iter().flat_map(|name| ["/", *name]).collect(), name, present, is_top })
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
