//! The new tree that takes the former entries of the directories that stay in place.
//!
//! Until it has them all, it lies beside the destination under a name that a later restore finds, is closed to all but root, and has a
//! mark. So a restore that has failed or was killed by then is taken back from what the volume holds, and needs nothing from memory.

use super::renames::{Mover, Protections, entries, set_flags};
use farshore_client::internal::copies::OWNER_BITS;
use farshore_client::{FsError, Volume};
use farshore_types::trash::name_in_trash;
use farshore_types::{Ino, InodeFlags, NewNode, NodeKind, XattrMode};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Only root can set it, so no user can pass another directory off as this tree. Its value is JSON: the destination, and the inodes that
/// are without their flags at the moment. The restored copy has a [`Seal`] under this name.
pub(super) const MARK: &[u8] = b"trusted.farshore.restoring";

pub(super) struct Aside {
    pub parent: Ino,
    /// The top of the tree that is restored in place.
    pub destination: Ino,
    pub top: Ino,
}

/// What the finished tree gets when it has its name. It must be renamed for that, so it cannot have its flags earlier. The restored copy
/// keeps this record, because a later restore finds the copy under the name that the tree has left.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Seal {
    pub destination: Ino,
    pub top: Ino,
    pub flags: InodeFlags,
}

impl Seal {
    pub async fn record(self, client: &Volume, copy: Ino) -> Result<(), FsError> {
        let value = serde_json::to_vec(&self).expect("numbers can be written as JSON");
        client.set_xattr(copy, MARK, &value, XattrMode::Set).await.map(drop)
    }

    pub async fn recorded(client: &Volume, copy: Ino) -> Result<Option<Seal>, FsError> {
        let value = client.xattr(&client.getattr(copy).await?, MARK).await?;
        Ok(value.and_then(|value| serde_json::from_slice(&value).ok()))
    }

    /// It can be repeated.
    pub async fn apply(self, client: &Volume) -> Result<(), FsError> {
        unmark(client, self.top).await?;
        set_flags(client, Vec::from_iter((!self.flags.is_empty()).then_some((self.top, self.flags)))).await
    }
}

pub(super) async fn unmark(client: &Volume, ino: Ino) -> Result<(), FsError> {
    if client.xattr(&client.getattr(ino).await?, MARK).await?.is_some() {
        client.remove_xattr(ino, MARK).await?;
    }
    Ok(())
}

/// The name of the unfinished tree. Afterwards the restored copy has it, until its entries have left.
pub(super) fn work_name(destination: Ino) -> Vec<u8> {
    format!(".restoring-{destination}").into_bytes()
}

/// Makes a closed directory in the zone of `like`, so that the entries of that one stay in their zone.
pub(super) async fn make_closed(client: &Volume, parent: Ino, name: &[u8], like: Ino) -> Result<Ino, FsError> {
    let made = match client.zone_count() {
        1 => client.make(parent, name, NewNode::Directory, OWNER_BITS, 0, 0).await,
        _ => client.make_directory_in(client.zone_of(like), parent, name, OWNER_BITS, 0, 0).await,
    };
    Ok(made?.ino)
}

/// Removes an empty directory of the restore's own, and keeps it out of the trash.
pub(super) async fn discard(client: &Volume, parent: Ino, name: &[u8], ino: Ino) -> Result<(), FsError> {
    client.rmdir(parent, name).await?;
    // The volume may have no trash, and what stays there expires.
    if let Ok(bin) = client.parent(ino).await {
        let _ = client.rmdir(bin, &name_in_trash(parent, ino, name)).await;
    }
    Ok(())
}

impl Aside {
    pub async fn mark(&self, client: &Volume, unprotected: Protections) -> Result<(), FsError> {
        let value = serde_json::to_vec(&(self.destination, unprotected)).expect("numbers can be written as JSON");
        client.set_xattr(self.top, MARK, &value, XattrMode::Set).await.map(drop)
    }

    /// What the mark records; `None` if the directory is not the unfinished tree of this destination.
    pub async fn recorded(&self, client: &Volume) -> Result<Option<Protections>, FsError> {
        let value = client.xattr(&client.getattr(self.top).await?, MARK).await?;
        let mark = value.and_then(|value| serde_json::from_slice::<(Ino, Protections)>(&value).ok());
        Ok(mark.filter(|(of, _)| *of == self.destination).map(|(_, unprotected)| unprotected))
    }

    /// Gives the destination its entries and their flags back, and removes the tree. `staying` has the directories that stay in place.
    pub async fn take_back(&self, client: &Volume, staying: &BTreeSet<Ino>) -> Result<(), FsError> {
        let recorded = BTreeMap::from_iter(self.recorded(client).await?.unwrap_or_default());
        // Each directory of this tree with its parent and its name, and the one that it stands for. Parents come first.
        let mut pairs = vec![(self.parent, work_name(self.destination), self.top, self.destination)];
        let (mut next, mut unprotected) = (0, Protections::new());
        while let Some(&(_, _, own, present)) = pairs.get(next) {
            let (owns, others) = (entries(client, own).await?, entries(client, present).await?);
            // A client with a token can write a mark, so it counts only for the inodes in these directories.
            let inos = owns.iter().chain(&others).map(|entry| entry.attr.ino).chain([present]);
            unprotected.extend(inos.filter_map(|ino| Some((ino, *recorded.get(&ino)?))));
            let in_place = others.into_iter().filter(|entry| staying.contains(&entry.attr.ino));
            let in_place = BTreeMap::from_iter(in_place.map(|entry| (entry.name, entry.attr.ino)));
            for entry in owns.into_iter().filter(|entry| entry.attr.kind == NodeKind::Directory) {
                pairs.extend(in_place.get(&entry.name).map(|below| (own, entry.name.clone(), entry.attr.ino, *below)));
            }
            next += 1;
        }
        set_flags(client, unprotected).await?;
        set_flags(client, pairs.iter().map(|(_, _, own, _)| (*own, InodeFlags::NONE)).collect()).await?;
        for (parent, name, own, present) in pairs.into_iter().rev() {
            Mover { client, staying: &BTreeSet::new(), record: Some(self) }.move_entries(own, present).await?;
            discard(client, parent, &name, own).await?;
        }
        Ok(())
    }
}
