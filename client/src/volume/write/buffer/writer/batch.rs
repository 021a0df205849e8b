//! Chooses the slices of one commit.

use super::{FlushScope, Sending, Writer};
use crate::volume::write::buffer::pending::PendingSlice;
use crate::volume::write::buffer::upload::SliceUpload;
use farshore_types::MAX_APPENDED_SLICES;
use farshore_types::pack::MAX_PACKED_BYTES;
use std::sync::Arc;

/// Most slices in one commit.
const COMMIT_MAX: usize = 128;
/// The same for appended slices. It leaves room for those that complete the last write.
const APPENDED_MAX: usize = MAX_APPENDED_SLICES / 2;
/// Most blocks in one commit, unless one slice has more. Each block adds a checksum to the log entry, whose size is limited.
const COMMIT_BLOCKS_MAX: usize = 8192;

impl Writer {
    /// Seals the oldest slices for one commit, and starts their uploads. All of them are appended, or none is.
    pub(super) fn batch(&self, scope: FlushScope, target: u64) -> (Vec<Sending>, bool) {
        let mut buffer = self.lock();
        let is_appended = buffer.pending.slices().next().is_some_and(|slice| slice.is_appended);
        let wanted = |slice: &&PendingSlice<_>| {
            slice.serial <= target && slice.is_appended == is_appended && (scope == FlushScope::All || slice.is_sealed())
        };
        let mut blocks = 0;
        let fits = |slice: &&PendingSlice<_>| {
            let first = blocks == 0;
            blocks += slice.length().div_ceil(self.uploads.block_size) as usize;
            first || blocks <= COMMIT_BLOCKS_MAX
        };
        let most = match buffer.pending.slices().next() {
            Some(first) if first.upload.packed.get().is_some() => 1,
            _ if is_appended => APPENDED_MAX,
            _ => COMMIT_MAX,
        };
        let mut count = buffer.pending.slices().take(most).take_while(wanted).take_while(fits).count();
        if is_appended {
            count = buffer.pending.whole_appends(count).min(MAX_APPENDED_SLICES);
        }
        let full = buffer.pending.seal_first(count);
        let is_small = |slice: &PendingSlice<_>| slice.file_start() == 0 && slice.length() <= MAX_PACKED_BYTES;
        let may_pack = (count == 1 && !is_appended && self.uploads.session.packs())
            && full.first().is_some_and(|block| block.index == 0)
            && buffer.pending.slices().all(is_small);
        if !may_pack && !self.uploads.keeps_back() {
            self.start(&mut buffer, full);
        }
        let sending = |slice: &PendingSlice<Arc<SliceUpload>>| Sending {
            serial: slice.serial,
            chunk: slice.chunk,
            position: slice.position,
            size: slice.length(),
            is_appended,
            may_pack,
            upload: slice.upload.clone(),
            blocks: slice.frozen(),
        };
        let batch = buffer.pending.slices().take(count).map(sending).collect();
        (batch, buffer.clear_set_id)
    }
}
