//! Clones a file or a tree out of a snapshot, and puts the copy in its place.

use super::aside::discard;
use super::in_place::Trees;
use super::interruption::Interruption;
use super::notes::read_for_note;
use super::placement::{Placement, Record};
use super::room::full_quota;
use super::zones::{Gathering, anchored_trees};
use super::{SnapshotRestore, SnapshotRestored, catalog, in_place, names_of, now};
use crate::anchors::Anchor;
use crate::clones::{Cloned, explained, try_clone};
use crate::drafts::draft_name;
use crate::quotas::{Summary, summary};
use crate::{Deployment, Error, volume_error};
use farshore_client::internal::paths::Walk;
use farshore_client::{FsError, Volume};
use farshore_types::name::printable;
use farshore_types::snapshot::{SnapshotState, TreeSnapshot, timed_name};
use farshore_types::{Cloner, ErrorKind, Ino, MAX_NAME, NodeKind, RenameMode, counted};
use std::collections::BTreeSet;

pub(super) async fn copy_back(
    deployment: &Deployment,
    client: &Volume,
    snapshot: &TreeSnapshot,
    restore: &SnapshotRestore,
    is_preview: bool,
    interruption: &Interruption,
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
    let is_taken = exists(client, parent, name).await.map_err(|error| volume_error(to, &error))?;
    if is_taken && !restore.replace {
        return Err(Error::refused(format!("{to} exists"), "name another place with --to, or move it aside with --replace"));
    }
    let directory: String = way.iter().flat_map(|name| ["/", *name]).collect();
    let place = Place { parent, name, path: &format!("{directory}/{name}") };
    let aside = match is_taken {
        true => Some(name_aside(client, parent, name).await.map_err(|error| volume_error(to, &error))?),
        false => None,
    };
    let replaced = aside.as_ref().map(|name| format!("{directory}/{name}"));
    let restored = SnapshotRestored { path: to.to_owned(), replaced, inodes: 0, bytes: 0 };
    let restorer = Restorer { deployment, client, snapshot, source, shown, interruption };
    if is_preview {
        return restorer.preview(place, is_taken).await.map(|Summary { inodes, bytes, .. }| SnapshotRestored {
            inodes,
            bytes,
            ..restored
        });
    }
    let Cloned { inodes, bytes, .. } = match aside.as_ref().zip(restored.replaced.as_ref()) {
        Some((name, path)) => restorer.replace(place, Place { parent, name, path }).await?,
        None => restorer.add(place).await?,
    };
    if client.may_have_lost_blocks() {
        deployment.note_absent(client.record(), place.path).await;
    }
    Ok(SnapshotRestored { inodes, bytes, ..restored })
}

async fn exists(client: &Volume, parent: Ino, name: &str) -> Result<bool, FsError> {
    match client.lookup(parent, name.as_bytes()).await {
        Err(error) if error.is(ErrorKind::NotFound) => Ok(false),
        found => found.map(|_| true),
    }
}

/// A free name for what a restore replaces. The time in it counts whole seconds, so a quick second restore adds a number.
async fn name_aside(client: &Volume, parent: Ino, name: &str) -> Result<String, FsError> {
    let (timed, mut number) = (timed_name(".replaced", now()), 1);
    loop {
        let suffix = if number == 1 { timed.clone() } else { format!("{timed}-{number}") };
        let aside = name[..name.floor_char_boundary(MAX_NAME - suffix.len())].to_owned() + &suffix;
        if !exists(client, parent, &aside).await? {
            return Ok(aside);
        }
        number += 1;
    }
}

#[derive(Clone, Copy)]
struct Place<'a> {
    parent: Ino,
    name: &'a str,
    path: &'a str,
}

impl Place<'_> {
    async fn ino(self, client: &Volume) -> Result<Ino, Error> {
        walk(client, self.parent, &[self.name], self.path).await
    }
}

struct Restorer<'a> {
    deployment: &'a Deployment,
    client: &'a Volume,
    snapshot: &'a TreeSnapshot,
    source: Ino,
    /// What messages call the source.
    shown: String,
    interruption: &'a Interruption,
}

impl Restorer<'_> {
    /// Gives the refusals and the notes of a restore, and the size of its copy.
    async fn preview(&self, place: Place<'_>, is_taken: bool) -> Result<Summary, Error> {
        let Restorer { deployment, client, source, .. } = *self;
        let (failed, Place { parent, name, path }) = (|error| volume_error(place.path, &error), place);
        let top = client.getattr(source).await.map_err(failed)?;
        let size = summary(client, &top).await.map_err(failed)?;
        let trail = client.walk(Ino::ROOT, &path.as_bytes()[..path.len() - name.len()], Walk::default()).await;
        let (way, quotas) = (trail.directories().map_err(failed)?, deployment.quotas(None).await?.quotas);
        if let Some(full) = full_quota(client, quotas, (&top, size), &way).await.map_err(failed)? {
            let (bytes, inodes) = (crate::text::bytes(size.bytes), counted(size.inodes, "inode"));
            let what = format!(
                "the copy of {} needs {bytes} and {inodes}, and this quota lacks room for it: {}",
                self.shown,
                full.subject()
            );
            return Err(Error::refused(what, "see `farshore quota list`; raise that quota, or remove files"));
        }
        let (anchors, mut staying, mut replaced) = (deployment.anchors().await?, BTreeSet::new(), None);
        if is_taken {
            match (Trees { client, parent, name, path, copy: name, source }).preview(&anchors).await {
                Ok(found) => (staying, replaced) = (found, Some((path, place.ino(client).await?))),
                Err(refusal) => return Err(refusal.foresee(client, path).await),
            }
        }
        in_place::note_detached(deployment, client, &anchors, (path, None, &staying), replaced).await.map(|()| size)
    }

    async fn add(&self, place: Place<'_>) -> Result<Cloned, Error> {
        let cloned = self.copy(place).await?;
        self.note_detached(place, self.deployment.anchors(), None).await;
        Ok(cloned)
    }

    /// The copy is made under the name that the present tree gets, and an exchange puts both into their places.
    async fn replace(&self, place: Place<'_>, aside: Place<'_>) -> Result<Cloned, Error> {
        let Restorer { deployment, client, source, interruption, .. } = *self;
        in_place::clear_away(deployment, client, place.parent, place.name, place.path).await?;
        // Only directories are placed, and the placement is read for the whole volume.
        let is_placed = client.zone_count() > 1
            && client.getattr(source).await.map_err(|error| volume_error(&self.shown, &error))?.kind == NodeKind::Directory;
        let all = if is_placed { deployment.zones().await? } else { Vec::new() };
        let (mut placement, paths) = (Placement::read(&all).await?, (place.path, aside.path));
        let (record, failed) = (Record { client, parent: place.parent, name: place.name, tree: place.path }, |error| {
            volume_error(place.path, &error)
        });
        let was_recorded = is_placed && record.recall(&mut placement).await.map_err(failed)?;
        let cloned = self.copy(aside).await?;
        let lacks = if placement.concerns(place.path) { "files and pins" } else { "files" };
        let leftovers = format!("{} may lack {lacks} until you repeat the command", place.path);
        interruption.defer(leftovers.clone());
        let anchors = deployment.anchors().await?;
        let trees = if all.is_empty() { Vec::new() } else { anchored_trees(client, &anchors, paths).await? };
        let gathered = Vec::from_iter(trees.iter().map(|(anchor, _)| anchor.as_bytes().to_vec()));
        let is_recorded =
            (placement.concerns(place.path) || !trees.is_empty()) && record.write(&placement).await.map_err(failed)?;
        let repairs =
            String::from_iter(placement.repairs(client, place.path).iter().map(|command| format!("; then run {command}")));
        if !is_recorded && !repairs.is_empty() {
            deployment.context.note(&printable(&format!("if the restore is killed from now on, {leftovers}{repairs}")));
        }
        let exchanged = async {
            for (anchor, trees) in trees {
                Gathering { zones: &all, paths, interruption }.gather(client, &anchor, trees).await?;
            }
            interruption.check(paths)?;
            let trees = Trees { client, parent: place.parent, name: place.name, path: place.path, copy: aside.name, source };
            match trees.exchange(deployment, &anchors).await {
                Ok(()) => Ok(()),
                Err(unfinished) => Err(unfinished.explain(client, paths).await),
            }
        };
        let exchanged = exchanged.await;
        placement.apply(&all, client, paths, &gathered).await;
        if (is_recorded || was_recorded)
            && let Err(error) = record.remove().await
        {
            deployment
                .context
                .note(&printable(&format!("the next restore of {} will give it the present pins: {error}", place.path)));
        }
        exchanged?;
        self.note_detached(place, async { Ok(anchors) }, Some((aside.path, aside.ino(client).await?))).await;
        Ok(cloned)
    }

    async fn copy(&self, place: Place<'_>) -> Result<Cloned, Error> {
        let cloned = self.clone_source(place).await?;
        self.interruption.defer(format!("the copy {} stays unchecked", place.path));
        let known = catalog(self.deployment).await?.snapshots;
        if !known.iter().any(|known| known.index == self.snapshot.index && known.state == SnapshotState::Ready) {
            let what = format!("the snapshot {} was deleted meanwhile, so {} may lack files", self.snapshot.name, place.path);
            return Err(Error::failed(what, "remove that copy, and restore another snapshot"));
        }
        Ok(cloned)
    }

    async fn clone_source(&self, place: Place<'_>) -> Result<Cloned, Error> {
        match self.clone_as(place.parent, place.name.as_bytes(), place.path).await {
            Err(error) if error.crosses_zones() => self.carry(place).await,
            cloned => cloned.map_err(|error| explained(self.client, &self.shown, place.path, &error)),
        }
    }

    async fn clone_as(&self, parent: Ino, name: &[u8], path: &str) -> Result<Cloned, FsError> {
        let cloner = Cloner { uid: 0, gid: 0, groups: Vec::new(), umask: 0, preserve: true };
        try_clone(self.client, (self.source, &self.shown), (parent, name, path), cloner, |_| {}).await
    }

    /// A file is cloned in the zone of its source. If its parent cannot visit that, it gets a directory of its own, which does the visiting.
    async fn carry(&self, Place { parent, name, path }: Place<'_>) -> Result<Cloned, Error> {
        let Restorer { deployment, client, interruption, .. } = *self;
        let carrier = format!("{}-{:08x}", timed_name(".restoring", now()), rand::random::<u32>());
        interruption.defer(format!("remove the directory /{carrier}"));
        let made = client.make_directory_in(client.zone_of(self.source), Ino::ROOT, carrier.as_bytes(), 0o700, 0, 0).await;
        let made = made
            .map_err(|error| volume_error(&format!("{path} must pass through /{carrier}, a new directory in the root"), &error))?
            .ino;
        // A draft that is removed does not go to the trash.
        let draft = draft_name().into_bytes();
        let carried = async {
            let cloned = self.clone_as(made, &draft, path).await?;
            client.rename(made, &draft, parent, name.as_bytes(), RenameMode::NoReplace).await.map(|()| cloned)
        };
        let carried = carried.await.map_err(|error| explained(client, &self.shown, path, &error));
        if carried.is_err() {
            let _ = client.unlink(made, &draft).await;
        }
        if let Err(error) = discard(client, Ino::ROOT, carrier.as_bytes(), made).await {
            deployment.context.note(&format!("the directory /{carrier} is left over, and can be removed: {error}"));
        }
        carried
    }

    /// The tree is restored by now, so a failure is only noted.
    async fn note_detached(
        &self,
        place: Place<'_>,
        anchors: impl Future<Output = Result<Vec<Anchor>, Error>>,
        replaced: Option<(&str, Ino)>,
    ) {
        let Restorer { deployment, client, .. } = *self;
        let noted = async {
            let (anchors, top) = (anchors.await?, place.ino(client).await?);
            in_place::note_detached(deployment, client, &anchors, (place.path, Some(top), &BTreeSet::new()), replaced).await
        };
        read_for_note(deployment, client, "former tokens and quotas reach the restored tree", noted).await;
    }
}

/// Follows no symbolic link, because a client may have made it.
async fn walk(client: &Volume, top: Ino, names: &[&str], shown: &str) -> Result<Ino, Error> {
    let trail = client.walk(top, names.join("/").as_bytes(), Walk::default()).await;
    Ok(trail.end().map_err(|error| volume_error(shown, &error))?.map_or(top, |attr| attr.ino))
}
