//! Views of a writer's uncommitted changes: for readers, for `stat`, and for the staging directory.

use super::Writer;
use crate::volume::write::buffer::pending::PendingSlice;
use crate::volume::write::buffer::upload::SliceUpload;
use bytes::Bytes;
use farshore_types::{LogTime, SliceId};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A slice that is not committed yet, for the staging directory.
#[derive(Clone, Debug)]
pub(crate) struct Uncommitted {
    pub serial: u64,
    pub chunk: u32,
    pub position: u32,
    /// The id under which it may be committed at any moment.
    pub id: Option<SliceId>,
    pub clear_set_id: bool,
    pub blocks: Vec<Bytes>,
}

impl Writer {
    /// End of the last uncommitted byte, as an offset in the file; 0 without any.
    pub fn dirty_end(&self) -> u64 {
        self.lock().pending.end()
    }

    /// The time of the last change of content through this client, and whether it is uncommitted data.
    pub fn modified(&self) -> (LogTime, bool) {
        let buffer = self.lock();
        (buffer.modified, !buffer.pending.is_empty())
    }

    /// Age of the uncommitted data. Counts from its first write, or from the last commit if that was later.
    pub fn dirty_for(&self) -> Option<Duration> {
        let buffer = self.lock();
        buffer.since.filter(|_| !buffer.pending.is_empty()).map(|since| since.elapsed())
    }

    pub fn has_sealed(&self) -> bool {
        self.lock().pending.slices().next().is_some_and(|slice| slice.is_sealed())
    }

    /// Copies uncommitted bytes to `out`. Returns the ranges that it copied, and [`Writer::dirty_end`].
    pub fn overlay(&self, offset: u64, out: &mut [u8]) -> (Vec<(u64, u64)>, u64) {
        let buffer = self.lock();
        (buffer.pending.overlay(offset, out), buffer.pending.end())
    }

    /// Whether there are uncommitted bytes between these offsets, and [`Writer::dirty_end`].
    pub fn touches(&self, from: u64, to: u64) -> (bool, u64) {
        let buffer = self.lock();
        (buffer.pending.touches(from, to), buffer.pending.end())
    }

    /// The ranges of the file that have uncommitted bytes, in the order of their starts. They may overlap.
    pub fn dirty_ranges(&self) -> Vec<Range<u64>> {
        let range = |slice: &PendingSlice<Arc<SliceUpload>>| {
            let start = slice.file_start();
            start..start + u64::from(slice.length())
        };
        let mut ranges: Vec<Range<u64>> = self.lock().pending.slices().map(range).collect();
        ranges.sort_unstable_by_key(|range| range.start);
        ranges
    }

    /// Whether everything is committed.
    pub fn is_clean(&self) -> bool {
        self.lock().pending.is_empty()
    }

    /// Whether a change was discarded, and no caller has received the error yet.
    #[cfg(feature = "fuse")]
    pub fn has_lost(&self) -> bool {
        self.lock().lost.is_some()
    }

    /// Bytes that are not committed.
    pub fn uncommitted_bytes(&self) -> u64 {
        self.lock().pending.slices().map(|slice| u64::from(slice.length())).sum()
    }

    /// Seals all slices that are not committed, and returns them.
    pub fn uncommitted(&self) -> Vec<Uncommitted> {
        let mut buffer = self.lock();
        let count = buffer.pending.slices().count();
        let full = buffer.pending.seal_first(count);
        self.start(&mut buffer, full);
        let slice = |slice: &PendingSlice<Arc<SliceUpload>>| Uncommitted {
            serial: slice.serial,
            chunk: slice.chunk,
            position: slice.position,
            id: slice.upload.packed.get().map_or(slice.upload.id(), |part| Some(part.pack.id)),
            clear_set_id: buffer.clear_set_id,
            blocks: slice.frozen(),
        };
        buffer.pending.slices().map(slice).collect()
    }
}
