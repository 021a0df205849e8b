//! Changes a file's length, and removes the extents that a truncation, a punch or a purge cuts off.
//!
//! An entry removes as many as its budget allows. If some are left, the inode records the [`Cut`], which hides them, and the job
//! [`JobId::Reclaim`] removes them. The extents of a purged file need no cut, since it has no inode through which to read them.

use super::{Apply, Fail};
use crate::change::Touched;
use crate::cut::Cut;
use crate::inode::take_content;
use crate::inode::{Body, InlineExtent, Inode};
use crate::key;
use crate::kv::StorageError;
use crate::row::{Extent, decode, encode, extent_key};
use crate::slice_index::ExtentKey;
use crate::txn::SharedRead;
use farshore_types::{CHUNK_SIZE, ErrorKind, ExtentOrder, Ino, InodeFlags, JobId, MAX_FILE_SIZE, Reply};

/// Most cuts of one file that wait for its job. A cut replaces those that it includes, so only punches of different ranges and
/// truncations to growing lengths add up. At this bound a cut removes all its extents at once.
pub const MAX_CUTS: usize = 64;

impl Apply<'_> {
    /// Grows a file to at least `size`. A client's cached length may be stale, so only apply can decide whether the file must grow.
    pub(super) fn extend(&mut self, ino: Ino, size: u64) -> Result<Reply, Fail> {
        let inode = self.inode(ino)?;
        match inode.body {
            Body::File { size: present, .. } if present >= size => Ok(Reply::Attr(inode.attr(ino))),
            _ => self.truncate(ino, size),
        }
    }

    pub(super) fn truncate(&mut self, ino: Ino, size: u64) -> Result<Reply, Fail> {
        let mut inode = self.inode(ino)?;
        let (old_size, _) = take_content(&mut inode.clone())?;
        inode.check_change(true)?;
        inode.check_own_content()?;
        if size > MAX_FILE_SIZE {
            return Err(ErrorKind::FileTooLarge.into());
        }
        if size < old_size {
            let from = self.before_cut(ino, &mut inode, size)?;
            let (_, mut inline) = take_content(&mut inode)?;
            self.cut(ino, (from, None), &mut inline, &mut inode.cuts)?;
            inode.body = Body::File { size, inline };
        } else {
            self.grow(ino, &mut inode, size)?;
        }
        if size == 0 {
            inode.flags.set(InodeFlags::PARTIAL_SLICES, false);
        }
        self.clear_capability(ino, &mut inode)?;
        inode.modified(self.stamp());
        self.put_inode(ino, &inode)?;
        self.touch(Touched::Inode(ino));
        Ok(Reply::Attr(inode.attr(ino)))
    }

    /// Cuts off the extents that lie wholly beyond `size`, and puts a hole over the rest of those that reach beyond it. The hole
    /// makes the cut bytes read as zeros if the file grows again. With `end`, it cuts off only the chunks below that one.
    pub(super) fn cut(
        &mut self,
        ino: Ino,
        (size, end): (u64, Option<u32>),
        inline: &mut Option<InlineExtent>,
        cuts: &mut Vec<Cut>,
    ) -> Result<(), StorageError> {
        let chunk = u32::try_from(size / CHUNK_SIZE).expect("bounded by MAX_FILE_SIZE");
        let position = u32::try_from(size % CHUNK_SIZE).expect("bounded by CHUNK_SIZE");
        cuts.retain(|earlier| !Cut { size, before: earlier.before, end }.includes(earlier));
        let is_full = cuts.len() == MAX_CUTS;
        if is_full {
            self.budget = usize::MAX;
        }
        if size == 0 {
            self.cut_inline(ino, inline)?;
        }
        let mut reach = inline.as_ref().filter(|_| chunk == 0).map_or(0, |inline| inline.length);
        let cut = Cut { size, before: self.next_order(), end };
        let rest = self.remove_extents(ino, (ExtentKey { chunk, order: ExtentOrder::INLINE }, end), |key, extent| {
            let goes = cut.removes(key, extent.position);
            if !goes && !extent.is_hole() {
                reach = reach.max(extent.position + extent.length);
            }
            goes
        })?;
        if is_full {
            self.budget = 0;
        }
        if let Some(rest) = rest {
            cuts.push(cut);
            let job = key::job(JobId::Reclaim(ino));
            let from = self.txn.row::<ExtentKey>(&job)?.map_or(rest, |earlier| earlier.min(rest));
            self.txn.put(&job, encode(&from))?;
            // Nobody has looked how far the remaining extents of the last chunk reach.
            if rest.chunk == chunk && position > 0 {
                reach = CHUNK_SIZE as u32;
            }
        }
        if reach > position {
            self.extents_changed(ino, chunk, true);
            self.put_extent(ino, chunk, &Extent::new(position, reach - position, None))?;
        }
        Ok(())
    }

    /// Drops the inline extent. Once the budget is spent, it moves to a row instead, which the job removes.
    fn cut_inline(&mut self, ino: Ino, inline: &mut Option<InlineExtent>) -> Result<(), StorageError> {
        match inline.take_if(|_| self.budget == 0) {
            None => self.drop_inline(inline, |_| true),
            Some(InlineExtent { length, added, slice }) => {
                let id = slice.id;
                let row = self.put_extent(ino, 0, &Extent::moved(slice, length, added))?;
                self.change_location(id, |location| location.row = Some(row)).map(drop)
            }
        }
    }

    /// Goes on with the job that removes a file's cut extents, and the extended attributes of a purged inode.
    pub(super) fn reclaim(&mut self, ino: Ino) -> Result<(), StorageError> {
        let job = key::job(JobId::Reclaim(ino));
        let Some(from) = self.txn.row::<ExtentKey>(&job)? else { return Ok(()) };
        let inode: Option<Inode> = self.txn.row(&key::inode(ino))?;
        if inode.is_none() && !self.remove_xattrs(ino)? {
            return Ok(());
        }
        let goes = |key, extent: &Extent| inode.as_ref().is_none_or(|inode| inode.has_cut_off(key, extent));
        // A later truncation may have done the job's work.
        let is_done = inode.as_ref().is_some_and(|inode| inode.cuts.is_empty());
        if !is_done && let Some(rest) = self.remove_extents(ino, (from, None), goes)? {
            return self.txn.put(&job, encode(&rest));
        }
        self.txn.delete(&job)?;
        inode.map_or(Ok(()), |inode| self.put_inode(ino, &Inode { cuts: Vec::new(), ..inode }))
    }

    /// Removes those of a file's extents from the key `from` on for which `goes` is true, until the budget is spent. Returns the key at
    /// which to go on, or `None` at the chunk `end` or the file's end.
    fn remove_extents(
        &mut self,
        ino: Ino,
        (from, end): (ExtentKey, Option<u32>),
        mut goes: impl FnMut(ExtentKey, &Extent) -> bool,
    ) -> Result<Option<ExtentKey>, StorageError> {
        let (mut page, mut rest, mut left) = (Vec::new(), None, self.budget);
        let to = end.map_or(key::extents(ino).end(), |end| key::chunk(ino, end));
        for row in self.txn.rows(&key::extent(ino, from.chunk, from.order), &to)? {
            let (key, value) = row?;
            let (chunk, order) = extent_key(key)?;
            let at = ExtentKey { chunk, order };
            if left == 0 {
                rest = Some(at);
                break;
            }
            let extent = Some(decode::<Extent>(key, value)?).filter(|extent| goes(at, extent));
            left = left.saturating_sub(1 + extent.as_ref().and_then(|it| it.slice.as_ref()).map_or(0, |it| it.checksums.len()));
            page.push((at, extent));
        }
        for (at, extent) in page {
            // The page can cost more than was counted above, because the last reference to a slice drops its blocks.
            if self.budget == 0 {
                return Ok(Some(at));
            }
            self.spend(1);
            if let Some(extent) = extent {
                self.extents_changed(ino, at.chunk, true);
                self.drop_extent(ino, &key::extent(ino, at.chunk, at.order), extent)?;
            }
        }
        Ok(rest)
    }
}
