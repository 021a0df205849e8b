//! Stores the data of one commit in the bucket, as slices of its own or as a part of a pack.

use super::{Committed, Sending, Writer};
use crate::error::FsError;
use crate::volume::write::buffer::packer::Part;
use crate::volume::write::buffer::upload::SliceUpload;
use bytes::Bytes;
use farshore_types::pack::PackedWrite;
use farshore_types::zone::ZoneId;
use farshore_types::{AnyOp, ExtendedOp, NewSlice, Op, Slice, SliceId};
use std::sync::Arc;

/// A commit whose data the bucket has.
pub(super) struct Stored {
    pub op: AnyOp,
    /// One for each slice of the batch. Their ids stay open while they are kept.
    pub uploads: Vec<Arc<SliceUpload>>,
}

impl Writer {
    pub(super) fn zone(&self) -> ZoneId {
        self.uploads.session.zone_of(self.ino.0)
    }

    /// `None` if an id has become void. Only a batch's first attempt may join a pack.
    pub(super) async fn store(
        &self,
        batch: &mut [Sending],
        clear_set_id: bool,
        inode: &dyn Committed,
    ) -> Result<Option<Stored>, FsError> {
        // A file that stays alone in its pack keeps the lane for its own upload.
        let mut joined = None;
        if let [only] = batch
            && std::mem::take(&mut only.may_pack)
            && inode.size() == 0
            && let (pack, range) =
                joined.insert(self.uploads.packer.join(self.zone(), &only.blocks[0], self.uploads.block_size).await)
            && pack.block.len() > range.length as usize
        {
            let Some((id, checksums)) = self.upload(&pack.upload, std::slice::from_ref(&pack.block)).await? else {
                return Ok(None);
            };
            let slice = Slice { id, size: pack.block.len() as u32, checksums };
            only.upload.packed.get_or_init(|| Part { upload: pack.upload.clone(), pack: slice, range: *range });
            self.tails.forget(self.ino);
        }
        let stored = match batch[0].upload.packed.get() {
            Some(Part { upload, pack, range }) => {
                let write = PackedWrite { ino: self.ino, pack: pack.clone(), part: *range, clear_set_id };
                Some(Stored { op: ExtendedOp::WritePacked(write).into(), uploads: vec![upload.clone()] })
            }
            None => self.store_slices(batch, clear_set_id).await?,
        };
        Ok(stored.filter(|stored| stored.uploads.iter().all(|upload| self.uploads.is_usable(upload))))
    }

    async fn store_slices(&self, batch: &mut [Sending], clear_set_id: bool) -> Result<Option<Stored>, FsError> {
        self.renew(batch, |upload| !self.uploads.is_usable(upload));
        for slice in batch.iter() {
            for (index, data) in slice.blocks.iter().enumerate() {
                self.uploads.start(self.zone(), &slice.upload, index as u32, data.clone());
            }
        }
        let (ino, mut slices) = (self.ino, Vec::with_capacity(batch.len()));
        for slice in batch.iter() {
            let Some((id, checksums)) = self.upload(&slice.upload, &slice.blocks).await? else { return Ok(None) };
            slices.push(NewSlice { chunk: slice.chunk, position: slice.position, id, size: slice.size, checksums });
        }
        let op = if batch.iter().any(|slice| slice.is_appended) {
            Op::AppendSlices { ino, slices, clear_set_id }
        } else {
            Op::CommitSlices { ino, slices, clear_set_id }
        };
        Ok(Some(Stored { op: op.into(), uploads: batch.iter().map(|slice| slice.upload.clone()).collect() }))
    }

    async fn upload(&self, upload: &Arc<SliceUpload>, blocks: &[Bytes]) -> Result<Option<(SliceId, Vec<u32>)>, FsError> {
        match self.uploads.finish(self.zone(), upload, blocks).await {
            Err(_) if self.uploads.is_void(upload) => Ok(None),
            finished => finished.map(Some),
        }
    }
}
