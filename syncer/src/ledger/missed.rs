//! Missed blocks: those that were dropped before they were copied. Their objects stay at the source until this region's floor has passed
//! the drop (law 14), so they can still be copied. The rows keep the evidence for that, which the metadata no longer has (law 16).
//!
//! A row by (dropped, added, block) lasts as long as the block's uncopied interval, which ends with the last of its rows. A row by block
//! lasts as long as the block waits for deletion.

use super::Ledger;
use crate::plant::{self, Plant};
use crate::rows::{self, Key, KeyReader, end_of, prefix};
use farshore_meta::SliceDropped;
use farshore_meta::kv::{KvRead, Space, StorageError};
use farshore_types::{BlockKey, LogIndex};
use serde::{Deserialize, Serialize};

/// The version from which on a ledger has these rows.
pub const MISSED_SINCE: u32 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissedRow {
    pub added: LogIndex,
    pub dropped: LogIndex,
    /// The length and the checksum of its object.
    pub length: u32,
    pub crc32c: u32,
}

/// The indexes of a block's drop and of its add, and the block.
pub(crate) type MissedKey = (LogIndex, LogIndex, BlockKey);

fn interval_key(dropped: LogIndex, added: LogIndex) -> Key {
    Key::new(prefix::MISSED).number(dropped.0).number(added.0)
}

/// The first key of the blocks that were dropped after this index.
pub(super) fn key_after(index: LogIndex) -> Vec<u8> {
    Key::new(prefix::MISSED).number(index.0.saturating_add(1)).done()
}

fn index_key(block: BlockKey) -> Vec<u8> {
    Key::new(prefix::MISSED_BY_BLOCK).block(block).done()
}

/// The row of a missed block that can still be copied.
pub fn missed(kv: &dyn KvRead, block: BlockKey) -> Result<Option<MissedRow>, StorageError> {
    rows::get(kv, &index_key(block))
}

/// At most `limit` blocks that were dropped after `index`, in that order. The page begins after the `last` key of an earlier one.
pub(crate) fn missed_after(
    kv: &dyn KvRead,
    index: LogIndex,
    last: Option<MissedKey>,
    limit: usize,
) -> Result<Vec<MissedKey>, StorageError> {
    let from =
        last.map_or_else(|| key_after(index), |(dropped, added, block)| interval_key(dropped, added).block(block).byte(0).done());
    let rows = kv.scan(Space::Local, &from, Some(&end_of(prefix::MISSED)))?.take(limit);
    rows.map(|row| {
        let mut reader = KeyReader::new(row?.0, prefix::MISSED)?;
        Ok((reader.index()?, reader.index()?, reader.block()?))
    })
    .collect()
}

impl Ledger<'_, '_> {
    /// Keeps the evidence of a block that has just been queued for deletion, and has left an uncopied interval.
    pub fn list_missed(&mut self, slice: &SliceDropped, block: BlockKey) -> Result<(), StorageError> {
        let (added, dropped, at) = (slice.added, slice.dropped, block.index as usize);
        if added == dropped {
            return Ok(());
        }
        rows::put(self.txn, &interval_key(dropped, added).block(block).done(), &())?;
        let length = slice.stored_lengths.get(at).copied().unwrap_or(block.size);
        let row = slice.checksums.get(at).map(|&crc32c| MissedRow { added, dropped, length, crc32c });
        row.map_or(Ok(()), |row| rows::put(self.txn, &index_key(block), &row))
    }

    /// Accepts no copy of a missed block any more. Its interval stays.
    pub fn give_up_missed(&mut self, block: BlockKey) -> Result<(), StorageError> {
        missed(self.txn.read(), block)?.map_or(Ok(()), |_| self.txn.delete(&index_key(block)))
    }

    /// Records the proven copy of a missed block.
    pub fn copied_missed(&mut self, block: BlockKey, row: MissedRow) -> Result<(), StorageError> {
        self.txn.delete(&index_key(block))?;
        self.unmark_uncopied(block)?;
        let key = interval_key(row.dropped, row.added).block(block).done();
        if self.txn.get(&key)?.is_none() {
            return Ok(());
        }
        self.txn.delete(&key)?;
        let [from, to] = [row.added, row.added.next()].map(|added| interval_key(row.dropped, added).done());
        if self.txn.keys(&from, &to, 1)?.is_empty() || plant::is(Plant::IntervalEndsWithOneBlock) {
            self.remove_uncopied(row.added, row.dropped)?;
        }
        Ok(())
    }
}
