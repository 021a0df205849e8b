//! Bounds what the primary has sent to a mirror's zone and that zone has not applied.
//!
//! The zone holds these entries in memory while it waits for another zone. It must go on reading meanwhile, or it would miss the
//! heartbeats, and take its primary for silent.

use super::held::HELD_BYTES_MAX;
use farshore_types::LogIndex;
use std::collections::VecDeque;

/// Larger than a cut that is held whole, so that the mirror can always apply something once the other zones are ready.
const WINDOW_BYTES: usize = 2 * HELD_BYTES_MAX;

#[derive(Default)]
pub(crate) struct Window {
    /// The last index and the bytes of each batch.
    batches: VecDeque<(LogIndex, usize)>,
    bytes: usize,
}

impl Window {
    pub fn sent(&mut self, last: LogIndex, bytes: usize) {
        self.batches.push_back((last, bytes));
        self.bytes += bytes;
    }

    pub fn acknowledged(&mut self, applied: LogIndex) {
        while let Some((_, bytes)) = self.batches.pop_front_if(|(last, _)| *last <= applied) {
            self.bytes -= bytes;
        }
    }

    pub fn is_full(&self) -> bool {
        self.bytes >= WINDOW_BYTES
    }
}
