//! Compares the list of imported files with the inodes. `lag` says by that list whether some bytes are not replicated.

use super::Counter;
use crate::inode::Inode;
use crate::key;
use crate::kv::StorageError;
use crate::row::key_id;
use crate::txn::SharedRead;
use farshore_types::{Correction, FaultKind, Ino};

impl Counter<'_> {
    pub(super) fn check_import(&mut self, ino: Ino, inode: &Inode) -> Result<(), StorageError> {
        if inode.is_listed_import() && !self.has(&key::imported(ino))? {
            self.import_fault(ino, "it is imported, and the list of imported files lacks it");
        }
        Ok(())
    }

    pub(super) fn check_listed_imports(&mut self) -> Result<(), StorageError> {
        self.each(key::IMPORTED_TAG, |counter, key, _| {
            let ino = Ino(key_id(key, 1)?);
            if !counter.kv.row::<Inode>(&key::inode(ino))?.is_some_and(|inode| inode.is_listed_import()) {
                counter.import_fault(ino, "it is listed as an imported file of the tree, and is none");
            }
            Ok(())
        })
    }

    fn import_fault(&mut self, ino: Ino, what: &str) {
        self.fault(FaultKind::Imports, Some(ino), what.to_owned(), Some(Correction::Import { ino }));
    }
}
