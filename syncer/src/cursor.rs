//! A position among the owed blocks, in the order of their add indexes. It reads them a page at a time.

use crate::ledger::owed::owed_from;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{BlockKey, LogIndex};
use std::collections::VecDeque;

/// Rows of owed, damaged or deletable blocks that are read at once.
pub(crate) const PAGE: usize = 256;

#[derive(Default)]
pub(crate) struct Cursor {
    /// Rows up to this key (inclusive) were returned.
    at: (LogIndex, Option<BlockKey>),
    page: VecDeque<(LogIndex, BlockKey)>,
}

impl Cursor {
    /// The add index of the last row that was returned, or of the last seek.
    pub fn index(&self) -> LogIndex {
        self.at.0
    }

    /// Continues with the first block that was added at `index` or later.
    pub fn seek(&mut self, index: LogIndex) {
        self.at = (index, None);
        self.page.clear();
    }

    /// The next block. It was owed when its page was read.
    pub fn next(&mut self, kv: &dyn KvRead) -> Result<Option<BlockKey>, StorageError> {
        if self.page.is_empty() {
            let rows = owed_from(kv, self.at, PAGE)?.into_iter().map(|(added, block, _)| (added, block));
            self.page = rows.filter(|(added, block)| (*added, Some(*block)) != self.at).collect();
        }
        let Some((added, block)) = self.page.pop_front() else { return Ok(None) };
        self.at = (added, Some(block));
        Ok(Some(block))
    }
}
