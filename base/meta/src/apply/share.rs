//! Slices that several files share.
//!
//! The extent that committed a slice stores it. Any other extent is a [`Reference`] to the slice, which the slice index counts and a
//! row of its own points back to. If the storing extent is removed first, the slice is detached: it moves to a row of its own. The
//! slice is dropped with the last extent that shows it, so the ledger sees one lifetime for each block (law 13).

use super::content::take_content;
use super::{Apply, Fail, MAX_COMMIT_SLICES};
use crate::inode::Body;
use crate::key;
use crate::kv::{Space, StorageError};
use crate::row::{Extent, Reference, encode};
use crate::slice_index::{self, ExtentKey};
use crate::txn::SharedRead;
use farshore_types::{
    Access, CHUNK_SIZE, ErrorKind, ExtentOrder, Ino, InodeFlags, MAX_FILE_SIZE, Reply, SharedRange, SliceId, file_offset,
};
use std::collections::BTreeMap;

/// Most references to one slice, inclusive, besides those that snapshots and their restores add. A list of the files that a lost block damages names them all.
pub const MAX_REFERENCES: u32 = 4096;

fn start_of(shared: &SharedRange) -> u64 {
    file_offset(shared.chunk, shared.range.position)
}

impl Apply<'_> {
    pub(super) fn share_slices(
        &mut self,
        source: Ino,
        ino: Ino,
        ranges: &[SharedRange],
        clear_set_id: bool,
    ) -> Result<Reply, Fail> {
        let mut original = self.inode(source)?;
        take_content(&mut original)?;
        original.check_own_content()?;
        let mut inode = self.inode(ino)?;
        inode.check_own_content()?;
        let (mut size, mut inline) = take_content(&mut inode)?;
        if self.grant.is_some_and(|grant| grant.access == Access::Append) && ranges.iter().any(|it| start_of(it) < size) {
            return Err(ErrorKind::Denied.into());
        }
        inode.check_change(ranges.iter().all(|it| start_of(it) >= size))?;
        if self.check_ranges(source, ranges)? {
            inode.flags.set(InodeFlags::PARTIAL_SLICES, true);
        }
        let tally = self.tally(ino, ranges.iter().map(|shared| shared.chunk))?;
        // All references count before any extent is removed, because one range may cover the extent whose slice another one shares.
        let first = self.next_order();
        for (shared, sub) in ranges.iter().zip(first.sub..).filter(|(shared, _)| shared.slice != SliceId::HOLE) {
            let at = ExtentKey { chunk: shared.chunk, order: ExtentOrder { sub, ..first } };
            self.txn.put_new(&key::reference(shared.slice, ino, at), encode(&()))?;
            self.change_location(shared.slice, |location| location.sharing.references += 1)?;
        }
        let mut lists = BTreeMap::new();
        for shared @ &SharedRange { chunk, range, slice, offset } in ranges {
            if start_of(shared) < size {
                self.drop_covered(ino, (chunk, range), &mut inline, &mut lists)?;
            }
            let reference = (slice != SliceId::HOLE).then_some(Reference { slice, offset });
            self.put_listed_extent(
                ino,
                chunk,
                Extent { reference, ..Extent::new(range.position, range.length, None) },
                &mut lists,
            )?;
            size = size.max(start_of(shared) + u64::from(range.length));
        }
        inode.body = Body::File { size, inline };
        self.recount(ino, &mut inode, tally)?;
        self.put_written(ino, inode, clear_set_id)
    }

    /// Checks all ranges, and returns whether one of them shows only a part of its slice.
    fn check_ranges(&self, source: Ino, ranges: &[SharedRange]) -> Result<bool, Fail> {
        if !(1..=MAX_COMMIT_SLICES).contains(&ranges.len()) {
            return Err(ErrorKind::InvalidArgument.into());
        }
        let (mut is_partial, mut added) = (false, BTreeMap::<SliceId, u32>::new());
        for shared @ &SharedRange { range, slice, offset, .. } in ranges {
            if range.length == 0 || u64::from(range.end()) > CHUNK_SIZE {
                return Err(ErrorKind::InvalidArgument.into());
            }
            if start_of(shared) + u64::from(range.length) > MAX_FILE_SIZE {
                return Err(ErrorKind::FileTooLarge.into());
            }
            if slice == SliceId::HOLE {
                continue;
            }
            // The session's token was checked for `source`. So it reaches no slice of a file outside its directory.
            let location = slice_index::location(&self.txn, slice)?.ok_or(ErrorKind::Changed)?;
            let is_stored_in_source = location.ino == source && !location.sharing.is_detached;
            if !is_stored_in_source && self.has_none(&key::references_in(slice, source))? {
                return Err(ErrorKind::Changed.into());
            }
            let size = slice_index::at_location(&self.txn, slice, location)?.0.size;
            if offset.checked_add(range.length).is_none_or(|end| end > size) {
                return Err(ErrorKind::InvalidArgument.into());
            }
            let added = added.entry(slice).or_default();
            *added += 1;
            if location.sharing.references + *added > MAX_REFERENCES {
                return Err(ErrorKind::TooManyLinks.into());
            }
            is_partial |= range.length < size;
        }
        Ok(is_partial)
    }

    /// Removes the reference that the extent `at` of a file was. The last one drops a detached slice.
    pub(super) fn drop_reference(&mut self, id: SliceId, ino: Ino, at: ExtentKey) -> Result<(), StorageError> {
        let key = key::reference(id, ino, at);
        self.txn.bytes(&key)?.ok_or_else(|| StorageError::damaged(Space::Shared, &key, "a reference was not counted"))?;
        self.txn.delete(&key)?;
        let sharing = self.change_location(id, |location| location.sharing.references -= 1)?.sharing;
        if sharing.references == 0 && sharing.is_detached {
            let (slice, size, added) = slice_index::detached(&self.txn, id)?;
            self.txn.delete(&key::detached(id))?;
            self.drop_slice(slice, size, added)?;
        }
        Ok(())
    }
}
