//! The directories that the root shows under a reserved name (decision 0123).
//!
//! Such a directory has an inode whose parent is the root, but no entry. So listings and walks of the root leave it out, the root's link
//! count ignores it, nothing can rename or remove it, and a create checks nothing. A lookup finds it when no entry has the name. If an entry
//! has its usual name, that entry wins, and the directory answers to its second name.

use crate::key;
use crate::kv::StorageError;
use crate::txn::SharedRead;
use farshore_types::Ino;

/// A directory with a reserved name.
pub(crate) struct Reserved {
    /// The usual name, and the second one.
    pub names: [&'static str; 2],
    /// The key of the row that has the directory's inode number, once it exists.
    pub key: &'static [u8],
}

pub(crate) const TRASH: Reserved = Reserved { names: farshore_types::trash::TRASH_NAMES, key: key::TRASH };

pub(crate) const SNAPSHOTS: Reserved = Reserved { names: farshore_types::trash::SNAPSHOTS_NAMES, key: &[key::SNAPSHOT_TAG] };

const ALL: &[Reserved] = &[TRASH, SNAPSHOTS];

impl Reserved {
    /// The directory, if it exists.
    pub fn directory(&self, shared: &impl SharedRead) -> Result<Option<Ino>, StorageError> {
        shared.row(self.key)
    }

    /// The name to which the directory answers. It answers to one at a time, because the kernel allows a directory only one.
    pub fn name(&self, shared: &impl SharedRead) -> Result<&'static str, StorageError> {
        let [usual, second] = self.names;
        Ok(if shared.bytes(&key::entry(Ino::ROOT, usual.as_bytes()))?.is_some() { second } else { usual })
    }
}

/// The directory that answers to a name which no entry of `parent` has.
pub(crate) fn lookup(shared: &impl SharedRead, parent: Ino, name: &[u8]) -> Result<Option<Ino>, StorageError> {
    match ALL.iter().find(|reserved| parent == Ino::ROOT && reserved.names.iter().any(|known| known.as_bytes() == name)) {
        Some(reserved) if reserved.name(shared)?.as_bytes() == name => reserved.directory(shared),
        _ => Ok(None),
    }
}

/// The reserved name of an inode whose parent is `parent`, if it has one. So has the top of a part, but only in paths.
pub(crate) fn name_of(shared: &impl SharedRead, parent: Ino, ino: Ino) -> Result<Option<Vec<u8>>, StorageError> {
    for reserved in ALL.iter().filter(|_| parent == Ino::ROOT) {
        if reserved.directory(shared)? == Some(ino) {
            return Ok(Some(reserved.name(shared)?.as_bytes().to_vec()));
        }
    }
    if parent == Ino::ROOT { crate::parts::name_of_top(shared, ino) } else { Ok(None) }
}
