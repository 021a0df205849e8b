//! Commits short appends together with the short slices before them ([`Tails`](crate::volume::write::buffer::Tails)).

use super::{Committed, Sending, Writer};
use crate::error::FsError;
use crate::session::OpError;
use crate::volume::write::buffer::pending::PendingSlice;
use crate::volume::write::buffer::tails::LastSlice;
use crate::volume::write::staging::Sent;
use bytes::{Bytes, BytesMut};
use farshore_types::{ErrorKind, NewSlice, Op, Reply, SliceId, file_offset};

/// An append that was sealed, so that it does not grow any more. Its upload has not begun.
struct Append {
    serial: u64,
    chunk: u32,
    position: u32,
    data: Bytes,
    clear_set_id: bool,
    is_appended: bool,
}

impl Writer {
    /// If all that is to be committed is one short append, commits it together with short slices before it. Returns `false`
    /// otherwise, or if the cluster refuses the append: the caller must then commit the data normally.
    pub(super) async fn append(&self, target: u64, inode: &dyn Committed) -> Result<bool, FsError> {
        self.check()?;
        let Some((serial, end, length)) = self.short_append(target, inode) else { return Ok(false) };
        let Some(coalesced) = self.tails.coalesce(self.ino, end, length).await else { return Ok(false) };
        let Some(append) = self.seal_append(serial) else { return Ok(false) };
        let before: usize = coalesced.bytes.iter().map(Bytes::len).sum();
        let mut joined = BytesMut::with_capacity(before + append.data.len());
        coalesced.bytes.iter().chain([&append.data]).for_each(|bytes| joined.extend_from_slice(bytes));
        let (joined, block_size) = (joined.freeze(), self.uploads.block_size as usize);
        let blocks = (0..joined.len()).step_by(block_size).map(|at| joined.slice(at..joined.len().min(at + block_size)));
        self.commit_append(append, (coalesced.slices, before as u32), blocks.collect(), inode).await
    }

    /// The only pending slice, if it continues the file and its upload has not begun: its serial, the end of the file, and its length.
    fn short_append(&self, target: u64, inode: &dyn Committed) -> Option<(u64, u64, u32)> {
        let (buffer, end) = (self.lock(), inode.size());
        let mut slices = buffer.pending.slices();
        let slice = slices.next().filter(|slice| slice.serial <= target && !slice.is_sealed())?;
        let continues = slice.position > 0 && file_offset(slice.chunk, slice.position) == end;
        let is_short = slice.length() < self.uploads.block_size;
        (continues && is_short && slices.next().is_none()).then_some((slice.serial, end, slice.length()))
    }

    /// Seals the append. `None` if its upload has begun since.
    fn seal_append(&self, serial: u64) -> Option<Append> {
        let mut buffer = self.lock();
        let is_short = |slice: &&PendingSlice<_>| !slice.is_sealed() && slice.length() < self.uploads.block_size;
        let slice = buffer.pending.slices().next().filter(|slice| slice.serial == serial).filter(is_short)?;
        let (chunk, position, is_appended) = (slice.chunk, slice.position, slice.is_appended);
        // The only block of the slice. It is uploaded later if the cluster refuses the append.
        let data = buffer.pending.seal_first(1).pop()?.data;
        Some(Append { serial, chunk, position, data, clear_set_id: buffer.clear_set_id, is_appended })
    }

    async fn commit_append(
        &self,
        append: Append,
        (replaced, before): (Vec<SliceId>, u32),
        blocks: Vec<Bytes>,
        inode: &dyn Committed,
    ) -> Result<bool, FsError> {
        let Append { serial, chunk, position, clear_set_id, is_appended, .. } = append;
        let (session, size) = (&self.uploads.session, blocks.iter().map(|block| block.len() as u32).sum());
        let (issued, checksums, created) = self.uploads.store(self.zone(), &blocks).await?;
        if !self.uploads.is_current(&issued) {
            return Ok(false);
        }
        inode.begin().await?;
        if self.uploads.staging.is_used() {
            self.uploads.staging.sending(self.ino, vec![(serial, Sent { chunk, id: issued.id })]).await;
        }
        let (id, count) = (issued.id, replaced.len());
        let slice = NewSlice { chunk, position: position - before, id, size, checksums };
        let modified = self.lock().modified;
        let op = Op::CommitAppend { ino: self.ino, slice, replaced, clear_set_id };
        match session.call_at(op.clone(), Some(modified)).await {
            Ok((Reply::Attr(attr), index)) => {
                let (begins, ends) = (Some(file_offset(chunk, position)), file_offset(chunk, position - before + size));
                let last = LastSlice { id, blocks: &blocks, begins, ends, replaced: count };
                self.tails.committed(self.ino, last, attr.size);
                self.finish_commit(&[serial], (attr, index), inode).await;
                Ok(true)
            }
            Err(OpError::Refused(kind)) => {
                // Usually another client has changed the end of the file, or the slices were merged.
                tracing::debug!(ino = %self.ino, "an append cannot coalesce earlier slices: {kind}");
                self.tails.forget(self.ino);
                // Whatever the reason is, the ordinary commit follows.
                self.uploads.commit_failed(OpError::Refused(kind));
                // After a conflict a file has a slice with this id, and perhaps these objects.
                if kind != ErrorKind::SliceConflict {
                    self.uploads.withdraw(&created).await;
                }
                Ok(false)
            }
            Err(error) if is_appended => self.doubt((op, vec![serial]), error, inode).await,
            // If the append took effect, the normal commit overwrites it with the same bytes.
            Ok(_) | Err(OpError::SessionLost) => Ok(false),
            Err(error) => Err(FsError::of_op(error, format!("commit an append to inode {}", self.ino))),
        }
    }

    /// Records how the file ends after a commit. `size` is its length.
    pub(super) fn record_tail(&self, batch: &[Sending], size: u64) {
        let Some((last, id)) = batch.last().and_then(|last| Some((last, last.upload.id()?))) else { return };
        let start = file_offset(last.chunk, last.position);
        let (begins, ends) = ((batch.len() == 1).then_some(start), start + u64::from(last.size));
        self.tails.committed(self.ino, LastSlice { id, blocks: &last.blocks, begins, ends, replaced: 0 }, size);
    }
}
