//! Written-off blocks: an operator has declared them lost for this region. The rows say who and why, and stay for ever (law 15).
//!
//! A written-off block is no longer owed and does not hold data_synced back. If an operator undoes the write-off, or a copy
//! is found after all, only the row's state changes.

use super::Ledger;
use crate::rows::{self, Key, KeyReader, end_of, prefix};
use farshore_meta::kv::{KvRead, Space, StorageError};
use farshore_types::{BlockKey, ControlTime, LogIndex, LogTime};
use serde::{Deserialize, Serialize};

/// The state of a write-off. The order of the variants is part of the persisted format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum WriteOffState {
    Standing,
    /// An operator undid the write-off. The block is owed or damaged again.
    Undone,
    /// A copy of the block was proven to be here after all.
    Found,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrittenOff {
    pub state: WriteOffState,
    pub added: LogIndex,
    pub time: LogTime,
    pub reason: String,
    pub by: String,
    /// Local control time of the last change. `applied` is the applied index at that time.
    pub at: ControlTime,
    pub applied: LogIndex,
}

/// The longest reason and operator's name that are stored, in bytes. Longer ones are cut.
pub const AUDIT_TEXT_MAX: usize = 1024;

/// The first [`AUDIT_TEXT_MAX`] bytes of a text, cut at a character boundary.
pub(crate) fn audit_text(text: &str) -> String {
    text[..text.floor_char_boundary(AUDIT_TEXT_MAX)].to_owned()
}

fn key_of(block: BlockKey) -> Vec<u8> {
    Key::new(prefix::WRITTEN_OFF).block(block).done()
}

/// The write-off of a block, whatever its state.
pub fn written_off(kv: &dyn KvRead, block: BlockKey) -> Result<Option<WrittenOff>, StorageError> {
    rows::get(kv, &key_of(block))
}

/// Whether a block is written off now.
pub fn is_written_off(kv: &dyn KvRead, block: BlockKey) -> Result<bool, StorageError> {
    Ok(written_off(kv, block)?.is_some_and(|row| row.state == WriteOffState::Standing))
}

/// At most `limit` write-offs after `after` (exclusive), whatever their state, in order of blocks.
pub fn written_off_after(
    kv: &dyn KvRead,
    after: Option<BlockKey>,
    limit: usize,
) -> Result<Vec<(BlockKey, WrittenOff)>, StorageError> {
    let from = after.map_or_else(|| prefix::WRITTEN_OFF.to_vec(), |block| [key_of(block), vec![0]].concat());
    let rows = kv.scan(Space::Local, &from, Some(&end_of(prefix::WRITTEN_OFF)))?.take(limit);
    rows.map(|row| {
        row.and_then(|(key, bytes)| Ok((KeyReader::new(key, prefix::WRITTEN_OFF)?.block()?, rows::decode(key, bytes)?)))
    })
    .collect()
}

/// How many of the `standing` write-offs are of blocks that a file still has. Checks only the first 1,024 rows, and counts the
/// others as live.
pub(crate) fn still_live(kv: &dyn KvRead, standing: u64) -> Result<u64, StorageError> {
    const CHECKED: usize = 1024;
    let mut live = standing;
    for (block, row) in written_off_after(kv, None, if standing > 0 { CHECKED } else { 0 })? {
        live -= u64::from(row.state == WriteOffState::Standing && farshore_meta::slice_record(kv, block.slice)?.is_none());
    }
    Ok(live)
}

impl Ledger<'_, '_> {
    pub fn write_off(&mut self, block: BlockKey, row: &WrittenOff) -> Result<(), StorageError> {
        let stood = is_written_off(self.txn.read(), block)?;
        rows::put(self.txn, &key_of(block), row)?;
        match (stood, row.state == WriteOffState::Standing) {
            (false, true) => self.counters.written_off.add(block.size),
            (true, false) => self.counters.written_off.sub(block.size),
            _ => {}
        }
        Ok(())
    }

    /// Ends the write-off of a block, if it stands. The row stays.
    pub fn end_write_off(
        &mut self,
        block: BlockKey,
        state: WriteOffState,
        at: ControlTime,
        applied: LogIndex,
    ) -> Result<Option<WrittenOff>, StorageError> {
        assert!(state != WriteOffState::Standing, "a write-off ends in another state");
        match written_off(self.txn.read(), block)? {
            Some(row) if row.state == WriteOffState::Standing => {
                let ended = WrittenOff { state, at, applied, ..row.clone() };
                self.write_off(block, &ended)?;
                Ok(Some(row))
            }
            _ => Ok(None),
        }
    }
}
