//! Appends of several clients to one file (decision 0110). Apply chooses the place of each slice, so no append overwrites another.
//!
//! A client cuts its slices at the borders of chunks, where it expects them to go. A slice that is moved may come to lie across a border.
//! It is then stored apart, and two references show its parts ([`super::share`]). So a client never uploads its data again because
//! another one was faster.

use super::content::Precondition;
use super::{Apply, Fail};
use crate::change::Touched;
use crate::inode::Body;
use crate::inode::take_content;
use crate::row::{Extent, Reference, Window};
use crate::slice_index;
use farshore_types::{
    CHUNK_SIZE, ChunkRange, ErrorKind, Ino, InodeFlags, MAX_APPENDED_SLICES, MAX_FILE_SIZE, NewSlice, Reply, SessionId,
};

const _: () = assert!(2 * MAX_APPENDED_SLICES <= super::MAX_COMMIT_SLICES, "an append adds no more extents than a commit");

impl Apply<'_> {
    pub(super) fn append_slices(
        &mut self,
        session: SessionId,
        window: &mut Window,
        ino: Ino,
        slices: &[NewSlice],
        clear_set_id: bool,
    ) -> Result<Reply, Fail> {
        let mut inode = self.inode(ino)?;
        let mut reply = Reply::Attr(inode.attr(ino));
        let (mut end, _) = take_content(&mut inode)?;
        let new = self.check_appended(session, window, ino, slices)?;
        if !new.is_empty() {
            inode.check_change(true)?;
            inode.check_own_content()?;
        }
        if end + new.iter().map(|slice| u64::from(slice.size)).sum::<u64>() > MAX_FILE_SIZE {
            return Err(ErrorKind::FileTooLarge.into());
        }
        let mut is_moved = false;
        for slice in new {
            let (chunk, position) = ((end / CHUNK_SIZE) as u32, (end % CHUNK_SIZE) as u32);
            is_moved |= (chunk, position) != (slice.chunk, slice.position);
            let slice = NewSlice { chunk, position, ..slice };
            end += u64::from(slice.size);
            reply = if u64::from(position) + u64::from(slice.size) <= CHUNK_SIZE {
                self.commit_slices(session, window, (ino, Precondition::Always), &[slice], clear_set_id)?
            } else {
                self.commit_across(session, window, ino, &slice, clear_set_id)?
            };
        }
        if is_moved {
            // The session's own caches have the bytes at another place, so it gets this invalidation too.
            self.changes.touched.push((None, Touched::Inode(ino)));
        }
        Ok(reply)
    }

    /// Checks all slices, and returns those that the file does not have yet, at whatever place (law 10).
    fn check_appended(&self, session: SessionId, window: &Window, ino: Ino, slices: &[NewSlice]) -> Result<Vec<NewSlice>, Fail> {
        if !(1..=MAX_APPENDED_SLICES).contains(&slices.len()) {
            return Err(ErrorKind::InvalidArgument.into());
        }
        let mut new = Vec::with_capacity(slices.len());
        for slice in slices {
            match slice_index::find(&self.txn, slice.id)? {
                Some((known, _)) if (known.ino, known.size, &known.joined_checksums()) == (ino, slice.size, &slice.checksums) => {
                }
                Some(_) => return Err(ErrorKind::SliceConflict.into()),
                None => new.push(slice.clone()),
            }
        }
        if !new.is_empty() {
            self.check_slices(session, window, ino, &new)?;
        }
        Ok(new)
    }

    /// Adds a slice that begins at the file's end and reaches into the next chunk.
    fn commit_across(
        &mut self,
        session: SessionId,
        window: &mut Window,
        ino: Ino,
        slice: &NewSlice,
        clear_set_id: bool,
    ) -> Result<Reply, Fail> {
        let mut inode = self.inode(ino)?;
        let (size, inline) = take_content(&mut inode)?;
        inode.check_change(true)?;
        let (id, origin) = (slice.id, self.origin(session)?);
        let stored = self.stored_slice(slice, self.header.time, origin);
        let tally = self.tally(ino, [slice.chunk, slice.chunk + 1])?;
        self.consume_slice(session, window, id)?;
        self.add_detached(ino, slice, stored)?;
        let head = CHUNK_SIZE as u32 - slice.position;
        let parts = [(slice.chunk, slice.position, 0, head), (slice.chunk + 1, 0, head, slice.size - head)];
        for (chunk, position, offset, length) in parts {
            let extent = Extent { reference: Some(Reference { slice: id, offset }), ..Extent::new(position, length, None) };
            let at = self.put_extent(ino, chunk, &extent)?;
            self.add_reference((id, ChunkRange { position: offset, length }), ino, at)?;
        }
        inode.flags.set(InodeFlags::PARTIAL_SLICES, true);
        inode.body = Body::File { size: size + u64::from(slice.size), inline };
        self.recount(ino, &mut inode, tally)?;
        self.put_written(ino, inode, clear_set_id)
    }
}
