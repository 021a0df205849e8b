//! Slices that several files share.
//!
//! The extent that committed a slice stores it. Any other extent is a [`Reference`] to the slice, which the slice index counts and a
//! row of its own points back to. If the storing extent is removed first, the slice is detached: it moves to a row of its own. The
//! slice is dropped with the last extent that shows it, so the ledger sees one lifetime for each block (law 13).

use super::{Apply, Fail, MAX_COMMIT_SLICES};
use crate::inode::take_content;
use crate::inode::{Body, Inode};
use crate::key;
use crate::kv::{Space, StorageError};
use crate::packs::{MAX_PARTS, PackRow, contains, referrers};
use crate::row::{Extent, Reference, StoredSlice, encode};
use crate::slice_index::{self, ExtentKey, Sharing, SliceLocation, not_indexed};
use crate::txn::SharedRead;
use farshore_types::{
    Access, CHUNK_SIZE, ChunkRange, ErrorKind, ExtentOrder, ExtentView, Ino, InodeFlags, MAX_FILE_SIZE, NewSlice, Reply,
    SharedRange, SliceId, file_offset,
};
use std::collections::BTreeMap;

/// From this version on, a slice has any number of references.
const FREE_SHARING_SINCE: u32 = 4;
/// Most references to one slice or one part of a pack before that version, inclusive, besides those of snapshots and their restores.
const FORMER_REFERENCES_MAX: u32 = 4096;
/// The bound since then, which only keeps the counts from overflowing.
const REFERENCES_MAX: u32 = 1 << 31;
/// Most extents of a source that are searched for the bytes which it is to share.
const SEARCHED_MAX: usize = 64;

/// A slice, and the bytes that a reference has of it.
pub(super) type Referred = (SliceId, ChunkRange);

fn referred(shared: &SharedRange) -> Referred {
    (shared.slice, ChunkRange { position: shared.offset, length: shared.range.length })
}

fn start_of(shared: &SharedRange) -> u64 {
    file_offset(shared.chunk, shared.range.position)
}

/// Counts the references that an operation is about to add.
pub(super) struct NewReferences {
    limit: u32,
    slices: BTreeMap<SliceId, u32>,
    packs: BTreeMap<SliceId, PackRow>,
}

impl NewReferences {
    pub fn at(version: u32) -> NewReferences {
        let limit = if version >= FREE_SHARING_SINCE { REFERENCES_MAX } else { FORMER_REFERENCES_MAX };
        NewReferences { limit, slices: BTreeMap::new(), packs: BTreeMap::new() }
    }

    /// Counts one more reference to a live slice. Fails with `TooManyLinks` beyond the version's bound.
    pub fn check(&mut self, shared: &impl SharedRead, (id, part): Referred) -> Result<(), Fail> {
        let sharing = slice_index::location(shared, id)?.ok_or_else(|| not_indexed(id))?.sharing;
        if sharing.is_detached && !self.packs.contains_key(&id) {
            self.packs.extend(shared.row(&key::pack(id))?.map(|row| (id, row)));
        }
        let fits = match self.packs.get_mut(&id) {
            Some(pack) => pack.count(part, 1) <= self.limit && pack.parts.len() <= MAX_PARTS,
            None => {
                let references = self.slices.entry(id).or_insert(sharing.references);
                *references = references.saturating_add(1);
                *references <= self.limit
            }
        };
        if fits { Ok(()) } else { Err(ErrorKind::TooManyLinks.into()) }
    }
}

/// What a copy of this extent refers to.
pub(super) fn referred_by(view: &ExtentView) -> Referred {
    (view.slice.id, ChunkRange { position: view.offset, length: view.length() as u32 })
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
        let (size, _) = take_content(&mut inode.clone())?;
        if self.grant.is_some_and(|grant| grant.access == Access::Append) && ranges.iter().any(|it| start_of(it) < size) {
            return Err(ErrorKind::Denied.into());
        }
        inode.check_change(ranges.iter().all(|it| start_of(it) >= size))?;
        if self.check_ranges(source, ranges)? {
            inode.flags.set(InodeFlags::PARTIAL_SLICES, true);
        }
        self.put_references(ino, inode, ranges, clear_set_id)
    }

    /// Makes ranges of a file show live slices. The caller has made all checks.
    pub(super) fn put_references(
        &mut self,
        ino: Ino,
        mut inode: Inode,
        ranges: &[SharedRange],
        clear_set_id: bool,
    ) -> Result<Reply, Fail> {
        let (mut size, mut inline) = take_content(&mut inode)?;
        let tally = self.tally(ino, ranges.iter().map(|shared| shared.chunk))?;
        // All references count before any extent is removed, because one range may cover the extent whose slice another one shares.
        let first = self.next_order();
        for (shared, sub) in ranges.iter().zip(first.sub..).filter(|(shared, _)| shared.slice != SliceId::HOLE) {
            let at = ExtentKey { chunk: shared.chunk, order: ExtentOrder { sub, ..first } };
            self.add_reference(referred(shared), ino, at)?;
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
        let (mut is_partial, mut added) = (false, NewReferences::at(self.header.version));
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
            added.check(&self.txn, referred(shared))?;
            // The other bytes of a pack belong to other files.
            if added.packs.contains_key(&slice) {
                let own = referrers(&self.txn, &key::references_in(slice, source), SEARCHED_MAX)?;
                own.iter().find(|own| contains(own.part, referred(shared).1)).ok_or(ErrorKind::Changed)?;
            }
            is_partial |= range.length < size;
        }
        Ok(is_partial)
    }

    /// Adds a slice that no extent stores. The caller must give it a reference.
    pub(super) fn add_detached(&mut self, ino: Ino, slice: &NewSlice, stored: StoredSlice) -> Result<(), StorageError> {
        let (origin, sharing) = (stored.origin, Sharing { references: 0, is_detached: true });
        self.txn.put(&key::detached(slice.id), encode(&Extent::moved(stored, slice.size, self.index)))?;
        self.add_slice(slice, origin, SliceLocation { ino, row: None, sharing })
    }

    /// Counts the extent `at` of a file as a reference.
    pub(super) fn add_reference(&mut self, (id, part): Referred, ino: Ino, at: ExtentKey) -> Result<(), StorageError> {
        self.txn.put_new(&key::reference(id, ino, at), encode(&()))?;
        let sharing = self.change_location(id, |location| location.sharing.references += 1)?.sharing;
        if sharing.is_detached { self.count_part(id, part, 1) } else { Ok(()) }
    }

    /// Removes the reference that the extent `at` of a file was. The last one drops a detached slice.
    pub(super) fn drop_reference(&mut self, (id, part): Referred, ino: Ino, at: ExtentKey) -> Result<(), StorageError> {
        let key = key::reference(id, ino, at);
        self.txn.bytes(&key)?.ok_or_else(|| StorageError::damaged(Space::Shared, &key, "a reference was not counted"))?;
        self.txn.delete(&key)?;
        let sharing = self.change_location(id, |location| location.sharing.references -= 1)?.sharing;
        if sharing.is_detached {
            self.count_part(id, part, -1)?;
        }
        if sharing.references == 0 && sharing.is_detached {
            self.drop_detached(id)?;
        }
        Ok(())
    }

    /// As [`Apply::drop_slice`], for one that has a row of its own.
    pub(super) fn drop_detached(&mut self, id: SliceId) -> Result<(), StorageError> {
        let (slice, size, added) = slice_index::detached(&self.txn, id)?;
        self.txn.delete(&key::detached(id))?;
        self.drop_slice(slice, size, added)
    }
}
