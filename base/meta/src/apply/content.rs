//! A file's attributes and content: set attributes, commit slices, and drop them.
//!
//! Each chunk has a list of extents; where they overlap, the later one is visible. An extent is never split. It is removed as a whole
//! when a single later extent covers it, the file ends before it ([`super::truncate`]), or a merge replaces it ([`super::merge`]). Its
//! slice is then dropped, unless other extents share it ([`super::share`]). An extent at a file's first byte is stored inline, in the
//! inode, if chunk 0 has no other extent; all others have rows.

use super::tree::MODE_BITS;
use super::{Apply, Fail};
use crate::change::{SliceAdded, SliceDropped, Touched};
use crate::inode::take_content;
use crate::inode::{Body, InlineExtent, Inode};
use crate::key;
use crate::kv::{Space, StorageError};
use crate::row::{Extent, SessionRow, StoredSlice, Window, decode, encode, extent_key};
use crate::slice_index::is_lent;
use crate::slice_index::{self, ExtentKey, Sharing, SliceIndexRow, SliceLocation, SliceRecord};
use crate::txn::SharedRead;
use farshore_types::{
    Access, BucketId, CHUNK_SIZE, ChunkRange, ErrorKind, ExtentOrder, Ino, LogIndex, MAX_FILE_SIZE, NewSlice, Reply, SessionId,
    SliceId, TimeChange, Timestamp, without_set_id,
};
use std::collections::btree_map::{BTreeMap, Entry};

/// Most slices of one commit, inclusive.
pub const MAX_COMMIT_SLICES: usize = 255;
const _: () = assert!(MAX_FILE_SIZE / CHUNK_SIZE <= u32::MAX as u64, "chunk numbers are u32");
const _: () =
    assert!(MAX_COMMIT_SLICES * crate::MAX_ENTRY_REQUESTS <= u16::MAX as usize, "a u16 numbers the extents of an entry");

const NANOS: u32 = 1_000_000_000;

/// An extent with its key.
type Keyed = (Vec<u8>, Extent);
/// The extents of the chunks that an operation has read already. A list may be long, so it is read once.
type Lists = BTreeMap<u32, Vec<Keyed>>;

/// The precondition of a commit.
#[derive(Clone, Copy)]
pub(super) enum Precondition<'a> {
    Always,
    /// The inode still has this version.
    Version(LogIndex),
    /// These slices are the newest of their chunk, and the committed slice begins with their bytes.
    Newest(&'a [SliceId]),
}

impl Apply<'_> {
    pub(super) fn set_attr(
        &mut self,
        ino: Ino,
        mode: Option<u16>,
        (uid, gid): (Option<u32>, Option<u32>),
        (atime, mtime): (Option<TimeChange>, Option<TimeChange>),
    ) -> Result<Reply, Fail> {
        let mut inode = self.inode(ino)?;
        let sets_a_time = [atime, mtime].iter().any(|time| matches!(time, Some(TimeChange::At(_))));
        inode.check_change(mode.is_none() && uid.is_none() && gid.is_none() && !sets_a_time)?;
        let now = inode.time_of_change(self.stamp());
        let atime = changed_time(atime, inode.atime(), now)?;
        let mtime = changed_time(mtime, inode.mtime(), now)?;
        if (uid.is_some() || gid.is_some()) && !inode.is_directory() {
            self.clear_capability(ino, &mut inode)?;
        }
        inode.mode = mode.map_or(inode.mode, |mode| mode & MODE_BITS);
        inode.uid = uid.unwrap_or(inode.uid);
        inode.gid = gid.unwrap_or(inode.gid);
        inode.set_times(atime, mtime, now);
        inode.version = self.index;
        self.put_inode(ino, &inode)?;
        self.touch(Touched::Inode(ino));
        Ok(Reply::Attr(inode.attr(ino)))
    }

    /// Adds uploaded slices to a file, if the condition holds. Slices that the file already has change nothing, whichever session
    /// sends them again (law 10).
    pub(super) fn commit_slices(
        &mut self,
        session: SessionId,
        window: &mut Window,
        (ino, condition): (Ino, Precondition),
        slices: &[NewSlice],
        clear_set_id: bool,
    ) -> Result<Reply, Fail> {
        let mut inode = self.inode(ino)?;
        let (mut size, mut inline) = take_content(&mut inode)?;
        let new = self.check_slices(session, window, ino, slices)?;
        if new.is_empty() {
            return Ok(Reply::Attr(inode.attr(ino)));
        }
        if self.grant.is_some_and(|grant| grant.access == Access::Append) && new.iter().any(|slice| slice.file_start() < size) {
            return Err(ErrorKind::Denied.into());
        }
        let holds = match condition {
            Precondition::Always => true,
            Precondition::Version(version) => version == inode.shown_version(),
            // The newest extents may be cut off, and the append would bring their bytes back.
            Precondition::Newest(_) if !inode.cuts.is_empty() => false,
            Precondition::Newest(replaced) => self.are_newest(ino, new[0], replaced, inline.as_ref())?,
        };
        if !holds {
            return Err(ErrorKind::Changed.into());
        }
        self.check_commit(&inode, size, &new, condition)?;
        let origin = self.origin(session)?;
        if let Precondition::Newest(replaced) = condition
            && self.keeps_sources()
        {
            self.record_append(ino, new[0].id, replaced)?;
        }
        // A slice's time that equals the file's mtime takes no space in the inode's row.
        let time = self.now.to_log_time().unwrap_or(self.header.time);
        let tally = self.tally_commit(ino, size, inode.holes, &new)?;
        let mut lists = Lists::new();
        for slice in new {
            self.consume_slice(session, window, slice.id)?;
            let start = slice.file_start();
            if start < size {
                let range = ChunkRange { position: slice.position, length: slice.size };
                self.drop_covered(ino, (slice.chunk, range), &mut inline, &mut lists)?;
            }
            let stored = self.stored_slice(slice, time, origin);
            let row = if start == 0 && inline.is_none() && (size == 0 || self.has_none(&key::chunk(ino, 0))?) {
                inline = Some(InlineExtent { length: slice.size, added: self.index, slice: stored });
                None
            } else {
                Some(self.put_listed_extent(
                    ino,
                    slice.chunk,
                    Extent::new(slice.position, slice.size, Some(stored)),
                    &mut lists,
                )?)
            };
            self.add_slice(slice, origin, SliceLocation::new(ino, row))?;
            size = size.max(start + u64::from(slice.size));
        }
        inode.body = Body::File { size, inline };
        self.recount(ino, &mut inode, tally)?;
        self.put_written(ino, inode, clear_set_id)
    }

    /// Stores a file that a program has written to.
    pub(super) fn put_written(&mut self, ino: Ino, mut inode: Inode, clear_set_id: bool) -> Result<Reply, Fail> {
        if clear_set_id {
            inode.mode = without_set_id(inode.mode);
        }
        self.clear_capability(ino, &mut inode)?;
        inode.modified(self.stamp());
        self.put_inode(ino, &inode)?;
        self.touch(Touched::Inode(ino));
        Ok(Reply::Attr(inode.attr(ino)))
    }

    /// Checks all slices, and returns those that are new.
    pub(super) fn check_slices<'s>(
        &self,
        session: SessionId,
        window: &Window,
        ino: Ino,
        slices: &'s [NewSlice],
    ) -> Result<Vec<&'s NewSlice>, Fail> {
        let volume = self.volume.as_ref().ok_or(ErrorKind::NotFound)?;
        if !(1..=MAX_COMMIT_SLICES).contains(&slices.len()) {
            return Err(ErrorKind::InvalidArgument.into());
        }
        let mut new = Vec::with_capacity(slices.len());
        let mut ids = Vec::with_capacity(slices.len());
        for slice in slices {
            self.check_blocks(slice, volume)?;
            check_shape(slice)?;
            ids.push(slice.id);
            match slice_index::find(&self.txn, slice.id)? {
                Some(known) if is_same(ino, slice, &known) => {}
                // A move has made the extent a reference.
                Some(_) if self.inode(ino)?.moved.is_some() && !self.has_none(&key::references_in(slice.id, ino))? => {}
                Some(_) => return Err(ErrorKind::SliceConflict.into()),
                None if !self.header.slot_is_open(slice.id.slot()) => return Err(ErrorKind::SliceOfOlderEpoch.into()),
                None if super::issue::issued_range(&self.txn, session, slice.id)?.is_some() => new.push(slice),
                // The session has lost the id, for example because it uploads to another bucket now, or the file has left the zone of the id.
                None if self.header.has_issued(slice.id) || !self.header.owns_slice(slice.id) => {
                    return Err(ErrorKind::SliceConflict.into());
                }
                None => return Err(ErrorKind::InvalidArgument.into()),
            }
        }
        if !new.is_empty() && !self.uploads_to_present_bucket(session)? {
            return Err(ErrorKind::SliceOfOlderEpoch.into());
        }
        ids.sort_unstable();
        let repeats = ids.windows(2).any(|pair| pair[0] == pair[1]);
        let ranges = window.ranges as usize + new.len();
        if repeats || ranges > super::MAX_ISSUED_RANGES as usize + MAX_COMMIT_SLICES {
            return Err(ErrorKind::InvalidArgument.into());
        }
        Ok(new)
    }

    /// The bucket that the session registered when it opened; a request cannot name another (law 12).
    pub(super) fn origin(&self, session: SessionId) -> Result<Option<BucketId>, StorageError> {
        Ok(self.session_row(session)?.info.bucket)
    }

    pub(super) fn session_row(&self, session: SessionId) -> Result<SessionRow, StorageError> {
        let key = key::session(session);
        self.txn
            .row(&key)?
            .ok_or_else(|| StorageError::damaged(Space::Shared, &key, "the session has a window and no description"))
    }

    /// Whether the bucket that the session registered is still its region's present bucket. Blocks in a replaced bucket may be lost.
    pub(super) fn uploads_to_present_bucket(&self, session: SessionId) -> Result<bool, StorageError> {
        let Some(origin) = self.origin(session)? else { return Ok(true) };
        let region = self.volume.as_ref().and_then(|volume| volume.region_by_id(origin.region));
        Ok(region.is_some_and(|region| region.incarnation == origin.incarnation))
    }

    pub(super) fn add_slice(
        &mut self,
        slice: &NewSlice,
        origin: Option<BucketId>,
        location: SliceLocation,
    ) -> Result<(), StorageError> {
        let NewSlice { id, size, .. } = *slice;
        self.change_slice_index(id, |row, at| row.put(at, location))?;
        self.charge(i64::from(size), 0)?;
        self.changes.added.push(SliceAdded { id, size, added: self.index, time: self.header.time, origin });
        Ok(())
    }

    pub(super) fn change_slice_index<T>(
        &mut self,
        id: SliceId,
        change: impl FnOnce(&mut SliceIndexRow, u8) -> T,
    ) -> Result<T, StorageError> {
        let (number, at) = slice_index::index_row_of(id);
        let key = key::slice_index(number);
        let mut row = match self.txn.bytes(&key)? {
            Some(bytes) => self.txn.index_row.borrow_mut().take(&key, bytes)?,
            None => SliceIndexRow::default(),
        };
        let changed = change(&mut row, at);
        if row.is_empty() {
            self.txn.delete(&key)?;
        } else {
            let bytes = self.txn.index_row.get_mut().encode(row);
            self.txn.put(&key, bytes)?;
        }
        Ok(changed)
    }

    /// Changes where a live slice is stored or how it is shared, and returns the result.
    pub(super) fn change_location(
        &mut self,
        id: SliceId,
        change: impl FnOnce(&mut SliceLocation),
    ) -> Result<SliceLocation, StorageError> {
        let changed = self.change_slice_index(id, |row, at| {
            let mut location = row.get(at)?;
            change(&mut location);
            row.put(at, location);
            Some(location)
        })?;
        changed.ok_or_else(|| slice_index::not_indexed(id))
    }

    /// The order of the next extent that this entry adds.
    pub(super) fn next_order(&self) -> ExtentOrder {
        ExtentOrder { index: self.index, sub: self.sub }
    }

    pub(super) fn put_extent(&mut self, ino: Ino, chunk: u32, extent: &Extent) -> Result<ExtentKey, StorageError> {
        let order = self.next_order();
        self.txn.put_new(&key::extent(ino, chunk, order), encode(extent))?;
        self.sub = self.sub.checked_add(1).expect("bounded by the requests of an entry and the slices of a commit");
        self.extents_changed(ino, chunk, false);
        Ok(ExtentKey { chunk, order })
    }

    /// Puts an extent, and adds it to its chunk's list if that was read.
    pub(super) fn put_listed_extent(
        &mut self,
        ino: Ino,
        chunk: u32,
        extent: Extent,
        lists: &mut Lists,
    ) -> Result<ExtentKey, StorageError> {
        let row = self.put_extent(ino, chunk, &extent)?;
        if let Some(list) = lists.get_mut(&chunk) {
            list.push((key::extent(ino, chunk, row.order).to_vec(), extent));
        }
        Ok(row)
    }

    pub(super) fn extents(&self, from: &[u8], to: &[u8]) -> Result<Vec<Keyed>, StorageError> {
        self.txn.rows(from, to)?.map(|row| row.and_then(|(key, value)| Ok((key.to_vec(), decode(key, value)?)))).collect()
    }

    /// Removes the extents that a new one over this range of a chunk hides completely.
    pub(super) fn drop_covered(
        &mut self,
        ino: Ino,
        (chunk, range): (u32, ChunkRange),
        inline: &mut Option<InlineExtent>,
        lists: &mut Lists,
    ) -> Result<(), StorageError> {
        let end = range.end();
        self.overwritten_chunks.insert((ino, chunk));
        if chunk == 0 && range.position == 0 {
            self.drop_inline(inline, |inline| inline.length <= end)?;
        }
        let all = key::chunk(ino, chunk);
        let list = match lists.entry(chunk) {
            Entry::Occupied(list) => list.into_mut(),
            Entry::Vacant(list) => list.insert(self.extents(&all, &all.end())?),
        };
        let is_covered = |(_, extent): &mut Keyed| extent.position >= range.position && extent.position + extent.length <= end;
        for (key, extent) in list.extract_if(.., is_covered) {
            self.drop_extent(ino, &key, extent)?;
        }
        Ok(())
    }

    pub(super) fn drop_inline(
        &mut self,
        inline: &mut Option<InlineExtent>,
        goes: impl FnOnce(&InlineExtent) -> bool,
    ) -> Result<(), StorageError> {
        match inline.take_if(|inline| goes(inline)) {
            Some(InlineExtent { length, added, slice }) => self.drop_slice(slice, length, added),
            None => Ok(()),
        }
    }

    pub(super) fn drop_extent(&mut self, ino: Ino, key: &[u8], extent: Extent) -> Result<(), StorageError> {
        let (chunk, order) = extent_key(key)?;
        self.extents_changed(ino, chunk, false);
        self.txn.delete(key)?;
        if let Some(referred) = extent.referred() {
            return self.drop_reference(referred, ino, ExtentKey { chunk, order });
        }
        let (size, added) = (extent.size(), extent.added(order));
        extent.slice.map_or(Ok(()), |slice| self.drop_slice(slice, size, added))
    }

    /// Drops a slice whose row or inline extent is gone, or detaches it if other extents refer to it or it is lent.
    pub(super) fn drop_slice(&mut self, slice: StoredSlice, size: u32, added: LogIndex) -> Result<(), StorageError> {
        let StoredSlice { id, origin, .. } = slice;
        self.hold_for_snapshot(id, size, added)?;
        let location = self.change_slice_index(id, SliceIndexRow::remove)?.ok_or_else(|| slice_index::not_indexed(id))?;
        if location.sharing.references > 0 || (self.header.zones.is_some() && is_lent(&self.txn, id)?) {
            let sharing = Sharing { is_detached: true, ..location.sharing };
            self.change_slice_index(id, |row, at| row.put(at, SliceLocation { row: None, sharing, ..location }))?;
            return self.txn.put_new(&key::detached(id), encode(&Extent::moved(slice, size, added)));
        }
        if location.sharing.is_detached {
            self.forget_pack(id)?;
        }
        self.spend(slice.checksums.len());
        if !self.header.owns_slice(id) {
            return self.repay(id);
        }
        self.charge(-i64::from(size), 0)?;
        let StoredSlice { checksums, stored_lengths, .. } = slice;
        self.changes.dropped.push(SliceDropped { id, size, added, dropped: self.index, origin, checksums, stored_lengths });
        Ok(())
    }
}

fn changed_time(change: Option<TimeChange>, old: Timestamp, now: Timestamp) -> Result<Timestamp, Fail> {
    match change {
        None => Ok(old),
        Some(TimeChange::Now) => Ok(now),
        Some(TimeChange::At(time)) if time.nanos < NANOS => Ok(time),
        Some(TimeChange::At(_)) => Err(ErrorKind::InvalidArgument.into()),
    }
}

/// Whether a committed slice has the same content and the same offset in the same file as the one in the request.
fn is_same(ino: Ino, slice: &NewSlice, (known, position): &(SliceRecord, Option<u32>)) -> bool {
    let of_known = (known.ino, known.chunk, *position, known.size, &known.joined_checksums());
    of_known == (ino, slice.chunk, Some(slice.position), slice.size, &slice.checksums)
}

fn check_shape(slice: &NewSlice) -> Result<(), Fail> {
    let end = u64::from(slice.position) + u64::from(slice.size);
    let fits = slice.id != SliceId::HOLE && slice.size > 0 && end <= CHUNK_SIZE;
    if !fits {
        return Err(ErrorKind::InvalidArgument.into());
    }
    if u64::from(slice.chunk) * CHUNK_SIZE + end > MAX_FILE_SIZE {
        return Err(ErrorKind::FileTooLarge.into());
    }
    Ok(())
}
