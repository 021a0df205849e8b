//! Finds out whether an open file is imported ([`super::imported`]). Every read of content must do so first, because the cluster's empty
//! list of slices would read as zeros.

use super::imported::ImportedFile;
use crate::error::FsError;
use crate::volume::Volume;
use crate::volume::table::OpenInode;
use farshore_types::{Attr, ExtentView, InodeFlags};
use std::sync::Arc;

impl OpenInode {
    /// Whether the file is imported, and [`Volume::learn_import`] has not yet read its reference.
    pub(super) fn lacks_reference(&self, attr: &Attr) -> bool {
        attr.flags.has_any(InodeFlags::IMPORTED) && self.imported.get().is_none()
    }
}

impl Volume {
    /// Reads the reference of an imported file, once: it never changes.
    pub(super) async fn learn_import(&self, inode: &OpenInode, attr: &Attr) -> Result<(), FsError> {
        if !inode.lacks_reference(attr) {
            return Ok(());
        }
        // In an encrypted volume nothing is taken for plain, whatever metadata says.
        let file = ImportedFile::of(inode.ino, &self.xattrs(attr).await?, self.record.block_size)
            .filter(|file| file.reference.size == attr.size && !self.blocks.codec.is_encrypted());
        let invalid =
            || FsError::io(format!("inode {} has no valid reference to an object; remove it, and import it again", inode.ino));
        let file = Arc::new(file.ok_or_else(invalid)?);
        inode.imported.get_or_init(|| file);
        Ok(())
    }

    /// The extents of a chunk, if the file is imported.
    pub(super) fn imported_views(&self, inode: &OpenInode, chunk: u32) -> Option<Arc<[ExtentView]>> {
        Some(self.blocks.imports().views(inode.imported.get()?, chunk))
    }
}
