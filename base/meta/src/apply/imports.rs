//! Imported files, whose bytes are an object of another program (decision 0138). Such a file has a length, no extents, and a reference in
//! [`IMPORT_XATTR`] that only clients interpret. So no ledger, deletion or repair knows of the object.

use super::{Apply, Fail};
use crate::inode::{Body, Inode};
use crate::key;
use crate::kv::{KvRead, Space, StorageError};
use crate::row::encode;
use farshore_types::xattr::IMPORT_XATTR;
use farshore_types::{ErrorKind, Ino, InodeFlags};

/// Whether the volume has an imported file outside its trash and its snapshots.
pub fn has_imports(kv: &dyn KvRead) -> Result<bool, StorageError> {
    let all = key::Key::tag(key::IMPORTED_TAG);
    Ok(kv.scan(Space::Shared, &all, Some(&all.end()))?.next().transpose()?.is_some())
}

impl Inode {
    /// Whether it is an imported file that [`has_imports`] counts.
    pub(crate) fn is_listed_import(&self) -> bool {
        let is_in_tree = self.nlink > 0 && !self.is_trashed() && !self.flags.has_any(InodeFlags::SNAPSHOT);
        is_in_tree && self.flags.has_any(InodeFlags::IMPORTED)
    }

    /// Refuses an imported file, whose content and length never change.
    pub(super) fn check_own_content(&self) -> Result<(), ErrorKind> {
        if self.flags.has_any(InodeFlags::IMPORTED) { Err(ErrorKind::Protected) } else { Ok(()) }
    }
}

impl Apply<'_> {
    /// Checks a session's change of [`IMPORT_XATTR`]. Readers follow a reference with their own credentials, so only an operator sets one.
    pub(super) fn check_importer(&self, value: Option<&[u8]>) -> Result<(), Fail> {
        if !self.grant.is_some_and(|grant| grant.is_operator && !grant.is_confined()) {
            return Err(ErrorKind::Denied.into());
        }
        value.map(drop).ok_or(ErrorKind::Protected.into())
    }

    /// Prepares a file for its reference. An encrypted volume shows no bytes that its key has not sealed. The caller stores the inode.
    pub(super) fn begin_import(&self, ino: Ino, inode: &mut Inode) -> Result<(), Fail> {
        inode.check_own_content()?;
        if self.volume.as_ref().is_some_and(|volume| volume.encrypted) {
            return Err(ErrorKind::NotPermitted.into());
        }
        if !matches!(inode.body, Body::File { inline: None, .. }) || !self.has_none(&key::extents(ino))? {
            return Err(ErrorKind::InvalidArgument.into());
        }
        inode.holes = 0;
        inode.flags.set(InodeFlags::of_xattr(IMPORT_XATTR), true);
        Ok(())
    }

    /// Keeps the rows of [`has_imports`] in step with an inode that is being stored.
    pub(super) fn index_import(&mut self, ino: Ino, inode: &Inode) -> Result<(), StorageError> {
        if !inode.flags.has_any(InodeFlags::IMPORTED) || inode.flags.has_any(InodeFlags::SNAPSHOT) {
            return Ok(());
        }
        self.list_import(ino, inode.is_listed_import())
    }

    pub(super) fn list_import(&mut self, ino: Ino, is_listed: bool) -> Result<(), StorageError> {
        if is_listed { self.txn.put(&key::imported(ino), encode(&())) } else { self.txn.delete(&key::imported(ino)) }
    }
}
