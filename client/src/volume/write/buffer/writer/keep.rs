//! Moves buffered data into the journal of a client with write-back, instead of committing it.

use super::{Committed, FlushScope, Sending, Writer};
use crate::error::FsError;
use farshore_types::{NewSlice, Op, SliceId};

impl Writer {
    /// Returns whether the journal has taken all data of this scope. Otherwise the caller must commit the rest.
    pub(super) async fn keep(&self, scope: FlushScope, inode: &dyn Committed) -> Result<bool, FsError> {
        if !self.uploads.keeps_back() {
            return Ok(false);
        }
        let target = self.lock().pending.slices().last().map_or(0, |slice| slice.serial);
        loop {
            self.check()?;
            let (batch, clear_set_id) = self.batch(scope, target);
            let Some(first) = batch.first() else { return Ok(true) };
            let (ino, slices) = (self.ino, batch.iter().map(without_id).collect());
            let op = if first.is_appended {
                Op::AppendSlices { ino, slices, clear_set_id }
            } else {
                Op::CommitSlices { ino, slices, clear_set_id }
            };
            let blocks = batch.iter().flat_map(|slice| slice.blocks.clone()).collect();
            let modified = self.lock().modified;
            if !inode.keep(op, modified, blocks).await? {
                return Ok(false);
            }
            self.tails.forget(ino);
            self.forget_first(batch.len());
            let serials: Vec<u64> = batch.iter().map(|slice| slice.serial).collect();
            self.unstage(&serials, None).await;
        }
    }
}

fn without_id(slice: &Sending) -> NewSlice {
    let checksums = slice.blocks.iter().map(|block| crc32c::crc32c(block)).collect();
    NewSlice { chunk: slice.chunk, position: slice.position, id: SliceId::HOLE, size: slice.size, checksums }
}
