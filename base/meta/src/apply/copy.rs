//! Copies the rows of one inode to another as metadata. Clones and snapshots build their trees from these steps.
//!
//! Each extent of the source becomes one extent of the copy, which refers to the same slice and has the same order. So a slice that the
//! source shows whole is whole in the copy too, and every client that can read the source can read the copy. The caller reads the source,
//! from whichever state it copies, and these functions only write.

use super::share::{NewReferences, referred_by};
use super::{Apply, Fail};
use crate::inode::{Body, Inode};
use crate::key;
use crate::kv::StorageError;
use crate::row::{Extent, Merged, Reference, encode, extent_key};
use crate::slice_index::ExtentKey;
use crate::txn::SharedRead;
use crate::xattrs::XattrRow;
use farshore_types::{ExtentOrder, ExtentView, Ino, InodeFlags, LogIndex, SliceId, Xattr};

/// The order of the copy of an inline extent. No entry has the index 0, so it is below all other rows.
const FIRST_ROW: ExtentOrder = ExtentOrder { index: LogIndex(0), sub: 1 };
/// So many bytes of a copied attribute count as one unit of an entry's work.
const BYTES_PER_WORK: usize = 256;
/// So many ranges of a copied extent count as one unit.
const RANGES_PER_WORK: usize = 32;

/// The first chunk of a file after `chunk` that has rows of extents.
pub(super) fn chunk_after(shared: &impl SharedRead, ino: Ino, chunk: u32) -> Result<Option<u32>, StorageError> {
    let mut rows = shared.rows(&key::chunk(ino, chunk).end(), &key::extents(ino).end())?;
    rows.next().map(|row| Ok(extent_key(row?.0)?.0)).transpose()
}

impl Apply<'_> {
    /// The inode of a copy with one name in `parent`. It has the source's kind, length, owner, mode and times, but no extents, extended
    /// attributes, lease or protections yet.
    pub(super) fn copied_inode(&self, source: &Inode, parent: Ino) -> Inode {
        let mut copy = source.clone();
        match &mut copy.body {
            Body::File { inline, .. } => *inline = None,
            Body::Directory { lease } => *lease = None,
            _ => {}
        }
        copy.nlink = if source.is_directory() { 2 } else { 1 };
        (copy.parent, copy.version) = (parent, self.index);
        (copy.cuts, copy.unnamed, copy.moved) = (Vec::new(), None, None);
        copy.flags = InodeFlags(source.flags.0 & InodeFlags::PARTIAL_SLICES.0);
        copy
    }

    /// Fails with `TooManyLinks` if a copy of these extents would give a slice too many references.
    pub(super) fn check_references(&self, views: &[ExtentView]) -> Result<(), Fail> {
        let mut added = NewReferences::at(self.header.version);
        views.iter().filter(|view| view.slice.id != SliceId::HOLE).try_for_each(|view| added.check(&self.txn, referred_by(view)))
    }

    /// Gives a chunk of `copy`, which has no extents yet, those of a source. Their slices must be live. The chunk is not marked as
    /// crowded, because a merge would upload its bytes again.
    pub(super) fn copy_extents(&mut self, copy: Ino, chunk: u32, views: &[ExtentView]) -> Result<(), StorageError> {
        for view in views {
            let (Some(first), Some(last)) = (view.ranges.first(), view.ranges.last()) else { continue };
            let order = view.order.max(FIRST_ROW);
            let mut extent = Extent::new(first.position, last.end() - first.position, None);
            if view.slice.id != SliceId::HOLE {
                extent.reference = Some(Reference { slice: view.slice.id, offset: view.offset });
                extent.merged = (view.ranges.len() > 1).then(|| Merged { added: LogIndex(0), ranges: view.ranges.clone() });
                self.add_reference(referred_by(view), copy, ExtentKey { chunk, order })?;
            }
            self.txn.put_new(&key::extent(copy, chunk, order), encode(&extent))?;
            self.spend(1 + view.ranges.len() / RANGES_PER_WORK);
        }
        Ok(())
    }

    /// Gives a new inode these extended attributes. The caller stores the inode.
    pub(super) fn copy_xattrs(&mut self, ino: Ino, inode: &mut Inode, xattrs: Vec<Xattr>) -> Result<(), StorageError> {
        for Xattr { name, value } in xattrs {
            self.spend(1 + value.len() / BYTES_PER_WORK);
            inode.flags.set(InodeFlags::of_xattr(&name), true);
            self.txn.put_new(&key::xattr(ino, &name), encode(&XattrRow(value)))?;
        }
        Ok(())
    }
}
