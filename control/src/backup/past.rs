//! Brings a backup's snapshots and trash into the new volume, before its tree is copied.
//!
//! Both are made the way they were made the first time, by an ordinary client: a snapshot's tree is copied into the root, taken and
//! removed again, and a file of the trash is copied to the place that it had and removed there. So the cluster needs no entry that could
//! forge them. A run that was broken off keeps the snapshots that it has taken, and begins the trash anew.

use super::copy::{AT_ONCE, ENTRIES_AT_ONCE, TreeCopy};
use super::state::State;
use crate::snapshots::catalog;
use crate::trash::TrashFilter;
use crate::{Deployment, Error, volume_error};
use farshore_client::internal::paths::Walk;
use farshore_client::{FsError, Volume};
use farshore_meta::TRASH_PAGE;
use farshore_types::name::{names_of, quoted};
use farshore_types::snapshot::{SnapshotState, TreeSnapshot, is_valid_name};
use farshore_types::trash::TrashCursor;
use farshore_types::zone::ZoneId;
use farshore_types::{Attr, DirEntry, ErrorKind, Ino, InodeFlags, NewNode, NodeKind, Query, QueryReply};
use futures::future::try_join_all;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::Ordering::Relaxed;

/// The mode of a directory until it gets its own.
const CLOSED: u16 = 0o700;

/// The names and inodes that were removed from one directory, the oldest first.
type Removed = VecDeque<(Vec<u8>, Ino)>;

/// What a backup has beside its tree.
#[derive(Default)]
pub struct Past {
    /// The complete ones, the oldest first.
    snapshots: Vec<TreeSnapshot>,
    /// By the directory that the entries were removed from.
    trash: BTreeMap<Ino, Removed>,
}

/// A directory whose removed entries are being made and removed again.
struct Visit {
    copy: Ino,
    path: Vec<u8>,
    left: Removed,
    /// Its own directory and name, if it is removed afterwards.
    removed_as: Option<(Ino, Vec<u8>)>,
}

impl Past {
    /// Leaves the trash out if the new volume keeps none.
    pub fn of(store: &State, keeps_trash: bool) -> Result<Past, Error> {
        let mut snapshots = store.read(ZoneId::FIRST, farshore_meta::snapshot_catalog)?.snapshots;
        snapshots.retain(|snapshot| snapshot.state == SnapshotState::Ready);
        let (mut trash, mut removed) = (BTreeMap::<Ino, Removed>::new(), Vec::new());
        for zone in store.zones() {
            let mut next = keeps_trash.then(TrashCursor::default);
            while let Some(from) = next {
                let page = store.read(zone, |kv| farshore_meta::trash_page(kv, from, TRASH_PAGE))?;
                removed.extend(page.entries.into_iter().map(|entry| (entry.removed, entry.parent, entry.name, entry.ino)));
                next = page.next;
            }
        }
        // A directory that has moved has entries in the trash of several zones.
        removed.sort_by_key(|(time, ..)| *time);
        for (_, parent, name, ino) in removed {
            trash.entry(parent).or_default().push_back((name, ino));
        }
        Ok(Past { snapshots, trash })
    }

    pub fn is_empty(&self) -> bool {
        self.snapshots.is_empty() && self.trash.is_empty()
    }

    /// Refuses a volume with a past of its own, which [`Past::restore`] would remove or take for restored.
    pub async fn check_room(target: &Deployment, root: &str) -> Result<(), Error> {
        let removed = target.trash(&TrashFilter::default(), 0).await?.count;
        if removed == 0 && catalog(target).await?.snapshots.is_empty() {
            return Ok(());
        }
        let fix = "run `farshore trash empty` and `farshore snapshot delete`, or restore with --files-only";
        Err(Error::refused(format!("{root} has snapshots or files in its trash"), fix))
    }

    /// Afterwards the volume's tree has only the directories that files of the trash were removed from.
    pub async fn restore(mut self, tree: &TreeCopy<'_>, target: &Deployment) -> Result<(), Error> {
        clear(tree.to, target).await?;
        for snapshot in &self.snapshots {
            take_again(tree, target, snapshot).await?;
        }
        let (mut present, mut gone) = (BTreeSet::<Ino>::new(), Vec::<Ino>::new());
        for &ino in self.trash.keys() {
            match tree.store.query(&Query::GetAttr { ino })? {
                // Its entries come with it.
                Ok(QueryReply::Attr(attr)) if attr.flags.has_any(InodeFlags::TRASHED) => {}
                Ok(QueryReply::Attr(attr)) if attr.nlink > 0 => present.extend([ino]),
                _ => gone.push(ino),
            }
        }
        let paths = tree.store.paths(&present)?;
        gone.extend(present.into_iter().filter(|ino| !paths.contains_key(ino)));
        for ino in gone {
            let name = format!("removed-directory-{ino}").into_bytes();
            let path = [&b"/"[..], &name[..]].concat();
            let copy = make_way(tree.to, &path).await.map_err(|error| volume_error(&quoted(&path), &error))?;
            let left = self.trash.remove(&ino).unwrap_or_default();
            self.remove_again(tree, Visit { copy, path, left, removed_as: Some((Ino::ROOT, name)) }).await?;
        }
        // A directory comes before those below it, so it is still empty, and the names of its removed entries are free.
        let mut paths: Vec<(Ino, Vec<u8>)> = paths.into_iter().collect();
        paths.sort_by_key(|(_, path)| path.len());
        for (ino, mut path) in paths {
            let copy = make_way(tree.to, &path).await.map_err(|error| volume_error(&quoted(&path), &error))?;
            if ino == Ino::ROOT {
                path.clear();
            }
            let left = self.trash.remove(&ino).unwrap_or_default();
            self.remove_again(tree, Visit { copy, path, left, removed_as: None }).await?;
        }
        Ok(())
    }

    /// Makes and removes the entries of a directory, and those of the directories among them.
    async fn remove_again(&mut self, tree: &TreeCopy<'_>, top: Visit) -> Result<(), Error> {
        let mut visits = vec![(top, None::<Attr>)];
        while let Some((mut visit, attr)) = visits.pop() {
            let batch = next_batch(tree.store, &mut visit)?;
            tree.counts.names.fetch_add(batch.len() as u64, Relaxed);
            let Some(first) = batch.first() else {
                if let Some(attr) = &attr {
                    tree.finish(visit.copy, attr, &visit.path).await?;
                }
                if let Some((parent, name)) = &visit.removed_as {
                    tree.to.rmdir(*parent, name).await.map_err(|error| volume_error(&quoted(&visit.path), &error))?;
                }
                continue;
            };
            if first.attr.kind == NodeKind::Directory {
                let path = [&visit.path[..], b"/", &first.name].concat();
                let copy = tree.node(visit.copy, first, &path).await?;
                let left = self.trash.remove(&first.attr.ino).unwrap_or_default();
                let below = Visit { copy, path, left, removed_as: Some((visit.copy, first.name.clone())) };
                visits.extend([(visit, attr), (below, Some(first.attr.clone()))]);
            } else {
                let files: Vec<_> = batch.iter().map(|entry| remove_file_again(tree, &visit, entry)).collect();
                try_join_all(files).await?;
                visits.push((visit, attr));
            }
        }
        Ok(())
    }
}

/// The next entries that do not depend on each other: one directory, or others with different names.
fn next_batch(store: &State, visit: &mut Visit) -> Result<Vec<DirEntry>, Error> {
    let mut batch = Vec::<DirEntry>::new();
    while let Some((name, ino)) = visit.left.pop_front() {
        let attr = store.attr(ino, &name)?;
        let is_directory = attr.kind == NodeKind::Directory;
        if (is_directory && !batch.is_empty()) || batch.iter().any(|other| other.name == name) {
            visit.left.push_front((name, ino));
            break;
        }
        batch.push(DirEntry { name, attr });
        if is_directory || batch.len() == AT_ONCE {
            break;
        }
    }
    Ok(batch)
}

async fn remove_file_again(tree: &TreeCopy<'_>, visit: &Visit, entry: &DirEntry) -> Result<(), Error> {
    let path = [&visit.path[..], b"/", &entry.name].concat();
    tree.node(visit.copy, entry, &path).await?;
    tree.to.unlink(visit.copy, &entry.name).await.map_err(|error| volume_error(&quoted(&path), &error))
}

/// The directory at a path. Makes it, and those above it, unless they exist.
async fn make_way(volume: &Volume, path: &[u8]) -> Result<Ino, FsError> {
    // Where an entry has a reserved name, a lookup would find the trash or the snapshots in its place.
    if let Some(first) = names_of(path).next()
        && let Err(error) = volume.make(Ino::ROOT, first, NewNode::Directory, CLOSED, 0, 0).await
        && !error.is(ErrorKind::Exists)
    {
        return Err(error);
    }
    volume.walk(Ino::ROOT, path, Walk { makes: Some((CLOSED, (0, 0))), ..Walk::default() }).await.directory()
}

/// Takes a snapshot of the backup in the new volume, unless an earlier run has.
async fn take_again(tree: &TreeCopy<'_>, target: &Deployment, snapshot: &TreeSnapshot) -> Result<(), Error> {
    let (name, path) = (snapshot.name.as_str(), format!("/.snapshots/{}", snapshot.name).into_bytes());
    if !is_valid_name(name) {
        tree.context.note(&format!("the snapshot {name} is left out, because its name is too long; restore it with --path"));
        return Ok(());
    }
    if !catalog(target).await?.snapshots.iter().any(|known| known.name == name) {
        tree.run(&path, tree.store.attr(snapshot.top, &path)?).await?;
        target.create_snapshot(None, Some(name), &snapshot.path).await?;
        clear(tree.to, target).await?;
    }
    let taken =
        catalog(target).await?.snapshots.into_iter().find(|known| known.name == name && known.state == SnapshotState::Ready);
    let Some(taken) = taken else { return Ok(()) };
    remember_files(tree, &path, snapshot.top, taken.top).await
}

/// Makes the files of a snapshot in the new volume the sources of later clones.
async fn remember_files(tree: &TreeCopy<'_>, path: &[u8], original: Ino, copy: Ino) -> Result<(), Error> {
    let mut pages = vec![(original, copy, None::<Vec<u8>>)];
    while let Some((original, copy, after)) = pages.pop() {
        let listed = tree.to.readdir(copy, after, ENTRIES_AT_ONCE).await;
        let (entries, more) = listed.map_err(|error| volume_error(&quoted(path), &error))?;
        pages.extend(entries.last().filter(|_| more).map(|last| (original, copy, Some(last.name.clone()))));
        for DirEntry { name, attr } in entries {
            let QueryReply::Attr(source) = tree.store.ask(path, &Query::Lookup { parent: original, name })? else { continue };
            if source.kind == NodeKind::Directory {
                pages.push((source.ino, attr.ino, None));
            } else if source.kind == NodeKind::File
                && !tree.journal.has_holes(source.ino)
                && let Some(layout) = tree.layout(&source, path)?
            {
                tree.copies.add(layout, source.ino, attr.ino);
            }
        }
    }
    Ok(())
}

/// Removes for good all that the new volume has but its snapshots.
async fn clear(volume: &Volume, target: &Deployment) -> Result<(), Error> {
    remove_tree(volume).await.map_err(|error| volume_error("the new volume", &error))?;
    target.empty_trash(None).await
}

async fn remove_tree(volume: &Volume) -> Result<(), FsError> {
    // Each directory with its own directory and name.
    let mut pending = vec![(Ino::ROOT, None::<(Ino, Vec<u8>)>)];
    while let Some((directory, named)) = pending.pop() {
        let (entries, _) = volume.readdir(directory, None, ENTRIES_AT_ONCE).await?;
        if entries.is_empty() {
            if let Some((parent, name)) = named {
                volume.rmdir(parent, &name).await?;
            }
            continue;
        }
        pending.push((directory, named));
        let (directories, others): (Vec<DirEntry>, Vec<DirEntry>) =
            entries.into_iter().partition(|entry| entry.attr.kind == NodeKind::Directory);
        let unlinks: Vec<_> = others.iter().map(|entry| volume.unlink(directory, &entry.name)).collect();
        try_join_all(unlinks).await?;
        pending.extend(directories.into_iter().map(|entry| (entry.attr.ino, Some((directory, entry.name)))));
    }
    // The next tree would inherit a default ACL.
    let root = volume.getattr(Ino::ROOT).await?;
    volume.replace_xattrs(&root, &[], |_| true).await
}
