//! Writes files whose bytes lie in packs, and replaces a pack by one without its dead bytes (decision 0142).
//!
//! A repack copies older bytes, as a merge does, so it records their sources (law 32). Snapshots and clones can give a pack more
//! references than one entry may move. The job [`JobId::Repack`] moves the rest, and both packs are live meanwhile.

use super::{Apply, Fail};
use crate::change::Touched;
use crate::inode::take_content;
use crate::key;
use crate::kv::StorageError;
use crate::packs::{self, MAX_PARTS, PackRow, Referrer, contains, referrers};
use crate::plant::{self, MetaFault};
use crate::row::{Extent, Reference, Window, encode};
use crate::slice_index;
use crate::txn::SharedRead;
use farshore_types::pack::{MAX_PACKED_BYTES, PACKS_SINCE, PackedWrite, Repack, looks_packed};
use farshore_types::{
    Access, ChunkRange, ErrorKind, ExtentView, Ino, InodeFlags, JobId, NewSlice, Reply, SessionId, SharedRange, Slice, SliceId,
};
use serde::{Deserialize, Serialize};
use std::slice::from_ref;

/// The work of moving one reference, which writes rows of both packs and of the file.
const MOVE_WORK: usize = 4;

/// The row of a job [`JobId::Repack`].
#[derive(Serialize, Deserialize)]
struct Replacement {
    to: SliceId,
    /// The bytes of the old pack that the new one has.
    ranges: Vec<ChunkRange>,
}

impl Replacement {
    /// Each range, with its offset in the new pack.
    fn placed(&self) -> impl Iterator<Item = (u32, ChunkRange)> {
        self.ranges.iter().scan(0, |end, range| Some((std::mem::replace(end, *end + range.length), *range)))
    }

    /// The offset in the new pack of a part of the old one.
    fn offset_of(&self, part: ChunkRange) -> Option<u32> {
        self.placed().find(|(_, range)| contains(*range, part)).map(|(at, range)| at + (part.position - range.position))
    }
}

/// Writes.
impl Apply<'_> {
    pub(super) fn write_packed(&mut self, session: SessionId, window: &mut Window, write: &PackedWrite) -> Result<Reply, Fail> {
        let PackedWrite { ino, ref pack, part, clear_set_id } = *write;
        let mut inode = self.inode(ino)?;
        let (size, _) = take_content(&mut inode.clone())?;
        inode.check_own_content()?;
        inode.check_change(size == 0)?;
        if !(1..=MAX_PACKED_BYTES).contains(&part.length) || part.end() > pack.size {
            return Err(ErrorKind::InvalidArgument.into());
        }
        match self.txn.row::<PackRow>(&key::pack(pack.id))? {
            Some(row) => self.check_further_part(session, pack, &row)?,
            None => self.add_pack(session, window, pack, Some(session))?,
        }
        inode.flags.set(InodeFlags::PARTIAL_SLICES, true);
        let range = ChunkRange { position: 0, length: part.length };
        self.put_references(ino, inode, &[SharedRange { chunk: 0, range, slice: pack.id, offset: part.position }], clear_set_id)
    }

    /// The same outside a journal. Like a commit of slices it is idempotent, because a client repeats it when its outcome is unknown.
    pub(super) fn commit_packed(&mut self, session: SessionId, window: &mut Window, write: &PackedWrite) -> Result<Reply, Fail> {
        let inode = self.inode(write.ino)?;
        if !self.has_none(&key::references_in(write.pack.id, write.ino))? {
            return Ok(Reply::Attr(inode.attr(write.ino)));
        }
        if self.grant.is_some_and(|grant| grant.access == Access::Append) && inode.size() > 0 {
            return Err(ErrorKind::Denied.into());
        }
        self.write_packed(session, window, write)
    }

    /// Each write to a pack is refused where a new slice would be, because the pack's block may be lost by now (laws 10 and 12).
    fn check_further_part(&self, session: SessionId, pack: &Slice, row: &PackRow) -> Result<(), Fail> {
        let origin = slice_index::detached(&self.txn, pack.id)?.0.origin;
        if (row.writer, row.size, origin) != (Some(session), pack.size, self.origin(session)?) || row.parts.len() >= MAX_PARTS {
            return Err(ErrorKind::SliceConflict.into());
        }
        if !self.header.slot_is_open(pack.id.slot()) || !self.uploads_to_present_bucket(session)? {
            return Err(ErrorKind::SliceOfOlderEpoch.into());
        }
        Ok(())
    }

    /// Adds a pack that a session has uploaded. The caller must give it a reference.
    fn add_pack(&mut self, session: SessionId, window: &mut Window, pack: &Slice, writer: Option<SessionId>) -> Result<(), Fail> {
        if self.volume.as_ref().is_none_or(|volume| pack.size > volume.block_size) {
            return Err(ErrorKind::InvalidArgument.into());
        }
        let Slice { id, size, checksums } = pack.clone();
        let slice = NewSlice { chunk: 0, position: 0, id, size, checksums };
        // No slice belongs to the root, so this refuses every id that is in use.
        self.check_slices(session, window, Ino::ROOT, from_ref(&slice))?;
        let origin = self.origin(session)?;
        if !plant::has(MetaFault::PackRevived) {
            self.consume_slice(session, window, id)?;
        }
        self.add_detached(Ino::ROOT, &slice, self.stored_slice(&slice, self.header.time, origin))?;
        Ok(self.txn.put_new(&key::pack(id), encode(&PackRow { writer, size, parts: Vec::new() }))?)
    }

    /// A loaded slice becomes a pack if its first extent looks like that of a packed file.
    pub(super) fn recognise_pack(&mut self, view: &ExtentView) -> Result<(), StorageError> {
        let Slice { id, size, .. } = view.slice;
        if self.header.version >= PACKS_SINCE && looks_packed(view) {
            self.txn.put(&key::pack(id), encode(&PackRow { writer: None, size, parts: Vec::new() }))?;
        }
        Ok(())
    }

    /// Changes the number of references to a part of a detached slice, if that is a pack.
    pub(super) fn count_part(&mut self, id: SliceId, part: ChunkRange, by: i32) -> Result<(), StorageError> {
        let Some(mut row) = self.txn.row::<PackRow>(&key::pack(id))? else { return Ok(()) };
        row.count(part, by);
        self.txn.put(&key::pack(id), encode(&row))?;
        let mark = key::sparse_pack(id);
        // A pack without parts is about to be dropped, or is only lent.
        if row.dead_bytes() > row.size / 2 && !row.parts.is_empty() {
            self.txn.put(&mark, encode(&self.index))
        } else {
            self.delete_present(&mark)
        }
    }

    /// Deletes the rows that a dropped slice has if it is a pack.
    pub(super) fn forget_pack(&mut self, id: SliceId) -> Result<(), StorageError> {
        [key::pack(id), key::sparse_pack(id)].iter().try_for_each(|key| self.delete_present(key))
    }

    pub(super) fn delete_present(&mut self, key: &[u8]) -> Result<(), StorageError> {
        if self.txn.bytes(key)?.is_some() { self.txn.delete(key) } else { Ok(()) }
    }
}

/// Repacks.
impl Apply<'_> {
    pub(super) fn repack(
        &mut self,
        session: SessionId,
        window: &mut Window,
        Repack { from, to }: &Repack,
    ) -> Result<Reply, Fail> {
        // Apply cannot verify the new bytes, and the files may lie anywhere.
        if !self.grant.is_some_and(|grant| grant.access == Access::ReadWrite && grant.background_jobs && !grant.is_confined()) {
            return Err(ErrorKind::Denied.into());
        }
        let (old, replacement) = (from.pack.id, Replacement { to: to.id, ranges: from.live.clone() });
        let present = if from.dead_bytes() == 0 { packs::whole(&self.txn, old)? } else { packs::sparse(&self.txn, old)? };
        if present.as_ref() != Some(from) {
            return Err(ErrorKind::Changed.into());
        }
        if to.size != from.pack.size - from.dead_bytes() {
            return Err(ErrorKind::InvalidArgument.into());
        }
        let (first, offset) = self.next_to_move(old, &replacement)?.ok_or(ErrorKind::Changed)?;
        self.add_pack(session, window, to, None)?;
        let pieces: Vec<_> = replacement.placed().map(|(at, range)| (at, range.length, Some((old, range.position)))).collect();
        self.record_sources(Ino::ROOT, to.id, &pieces)?;
        self.move_reference(old, first, Reference { slice: to.id, offset })?;
        self.txn.put(&key::job(JobId::Repack(old)), encode(&replacement))?;
        self.go_on_repacking(old)?;
        Ok(Reply::Done)
    }

    /// Goes on with the job until the budget is spent. It ends early if the new pack has lost all its files, or lacks the bytes of a
    /// reference that was added meanwhile, or if a file is leaving the zone. What is left of the old pack can then be repacked again.
    pub(super) fn go_on_repacking(&mut self, old: SliceId) -> Result<(), StorageError> {
        let job = key::job(JobId::Repack(old));
        let Some(replacement) = self.txn.row::<Replacement>(&job)? else { return Ok(()) };
        let is_live = slice_index::location(&self.txn, replacement.to)?.is_some();
        while is_live && let Some((referrer, offset)) = self.next_to_move(old, &replacement)? {
            if self.budget == 0 {
                return Ok(());
            }
            self.move_reference(old, referrer, Reference { slice: replacement.to, offset })?;
        }
        self.txn.delete(&job)
    }

    /// The first extent that refers to the old pack, and its offset in the new one.
    fn next_to_move(&self, old: SliceId, replacement: &Replacement) -> Result<Option<(Referrer, u32)>, StorageError> {
        let first = referrers(&self.txn, &key::references(old), 1)?.pop();
        if let Some(first) = &first
            && self.is_frozen(first.ino)?
        {
            return Ok(None);
        }
        Ok(first.and_then(|first| replacement.offset_of(first.part).map(|offset| (first, offset))))
    }

    fn move_reference(&mut self, old: SliceId, referrer: Referrer, to: Reference) -> Result<(), StorageError> {
        let Referrer { ino, at, extent, part } = referrer;
        self.txn.put(&key::extent(ino, at.chunk, at.order), encode(&Extent { reference: Some(to), ..extent }))?;
        self.add_reference((to.slice, ChunkRange { position: to.offset, ..part }), ino, at)?;
        self.drop_reference((old, part), ino, at)?;
        self.spend(MOVE_WORK);
        // The session that repacks may have cached the file's slices too.
        self.changes.touched.push((None, Touched::Slices(ino)));
        Ok(())
    }
}
