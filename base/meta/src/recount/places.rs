//! Finds the tree in which an inode lies, by its ancestors. That says what keeps its bytes, and whether any path leads to it.

use super::Counter;
use crate::inode::Inode;
use crate::key;
use crate::kv::{KvRead, StorageError};
use crate::reserved;
use crate::row::key_id;
use crate::txn::SharedRead;
use farshore_types::{HeldBytes, Ino, InodeFlags};
use std::collections::BTreeMap;

/// Most directories whose places are remembered. At the bound all are forgotten.
const DIRECTORIES_MAX: usize = 1 << 20;

/// What keeps an extent. Of the places of a shared slice, the least counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Place {
    Files,
    Snapshots,
    Trash,
    Unlinked,
    Removing,
    Leaked,
}

impl Place {
    pub fn charge(self, held: &mut HeldBytes, bytes: u32) {
        let sum = match self {
            Place::Files => &mut held.files,
            Place::Snapshots => &mut held.snapshots,
            Place::Trash => &mut held.trash,
            Place::Unlinked => &mut held.unlinked,
            Place::Removing => &mut held.removing,
            Place::Leaked => &mut held.leaked,
        };
        *sum += u64::from(bytes);
    }
}

/// The places of directories. `None`: the directory's ancestors lead to no top.
pub(super) type Places = BTreeMap<Ino, Option<Place>>;

/// The place of a directory that rightly has no entry: the root, a reserved directory, the top of a part, or the holder of a clone.
pub(super) fn top(kv: &dyn KvRead, ino: Ino, inode: &Inode) -> Result<Option<Place>, StorageError> {
    if !inode.is_directory() || inode.parent != Ino::ROOT {
        return Ok(None);
    }
    if ino == Ino::ROOT || crate::is_clone_holder(kv, ino)? || crate::parts::top_row(&kv, ino)?.is_some() {
        return Ok(Some(if inode.flags.has_any(InodeFlags::SNAPSHOT) { Place::Snapshots } else { Place::Files }));
    }
    if reserved::TRASH.directory(&kv)? == Some(ino) {
        return Ok(Some(Place::Trash));
    }
    Ok(reserved::name_of(&kv, Ino::ROOT, ino)?.map(|_| Place::Snapshots))
}

impl Counter<'_> {
    /// The place of a directory; `None` if it is its own ancestor, or if an ancestor is gone.
    pub(super) fn place_of_directory(&mut self, mut at: Ino) -> Result<Option<Place>, StorageError> {
        let mut path: Vec<Ino> = Vec::new();
        let place = loop {
            if let Some(known) = self.places.get(&at) {
                break *known;
            }
            // Floyd's test: in a cycle, the walk comes to the directory at which it was after half as many steps.
            if path.get(path.len() / 2) == Some(&at) {
                break None;
            }
            path.push(at);
            let Some(inode) = self.kv.row::<Inode>(&key::inode(at))?.filter(Inode::is_directory) else { break None };
            match top(self.kv, at, &inode)? {
                None if inode.nlink > 0 => at = inode.parent,
                place => break place,
            }
        };
        if self.places.len() + path.len() > DIRECTORIES_MAX {
            self.places.clear();
        }
        self.places.extend(path.into_iter().take(DIRECTORIES_MAX).map(|ino| (ino, place)));
        Ok(place)
    }

    /// The place of a file. One that no path leads to counts among the files, because nothing here would free it.
    pub(super) fn place_of_file(&mut self, ino: Ino, inode: &Inode) -> Result<Place, StorageError> {
        if inode.nlink == 0 {
            return Ok(if self.has(&key::orphan(ino))? { Place::Unlinked } else { Place::Leaked });
        }
        if inode.nlink == 1 {
            return Ok(self.place_of_directory(inode.parent)?.unwrap_or(Place::Files));
        }
        let (kv, all, mut places) = (self.kv, key::links(ino), Vec::new());
        for row in SharedRead::rows(&kv, &all, &all.end())? {
            places.push(self.place_of_directory(Ino(key_id(row?.0, all.len())?))?.unwrap_or(Place::Files));
        }
        Ok(places.into_iter().min().unwrap_or(Place::Files))
    }
}
