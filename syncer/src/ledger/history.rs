//! The history: blocks that were live before this bucket or this ledger existed.
//!
//! Entries owe the history inside apply, one page at a time, with the cursor in state. A scan outside of apply could owe
//! blocks that are dropped in the meantime. data_synced is null until the cursor is done and every block that was live at
//! `until` is copied: this region never had the earlier states (laws 12, 13).

use super::Ledger;
use super::counters::Class;
use super::owed::OwedRow;
use crate::rows::{self, prefix};
use crate::slices::{self, LiveSlice};
use crate::txn::LocalTxn;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{Incarnation, LogIndex, SliceId};
use serde::{Deserialize, Serialize};

/// The most slices that one entry owes, whatever limit it requests.
pub const HISTORY_PAGE_MAX: u32 = 4096;
/// An entry ends its page with the slice that brings it to this many blocks.
const PAGE_BLOCKS: usize = 8192;
/// [`PAGE_BLOCKS`] for a ledger in shared state. It is lower, because clients' requests wait behind these entries.
const SHARED_PAGE_BLOCKS: usize = 1024;
/// The key of [`known_from`], while a snapshot that a rewind can cross has left it below [`History::until`]; from version 4 on.
const KNOWN_FROM: &[u8] = b"Lhk";

/// The progress of the history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The ledger has seen every entry after this index.
    pub until: LogIndex,
    /// Slices up to this id are owed. The next page starts after it.
    pub cursor: Option<SliceId>,
    /// Whether more pages follow.
    pub pending: bool,
    /// Whether the blocks are owed as unverified: they are probably here already, and need a HEAD first.
    pub unverified: bool,
}

impl History {
    /// Whether a live slice has no rows only because the cursor has not reached it. Its blocks may be absent from the bucket.
    pub(crate) fn hides(&self, id: SliceId, added: LogIndex) -> bool {
        self.pending && added <= self.until && self.cursor.is_none_or(|cursor| id > cursor)
    }
}

/// The progress of the history. A ledger that exists since index 0 has none pending.
pub fn history(kv: &dyn KvRead) -> Result<History, StorageError> {
    Ok(rows::get(kv, prefix::HISTORY)?.unwrap_or_default())
}

pub(crate) fn save(txn: &mut LocalTxn<'_>, history: &History) -> Result<(), StorageError> {
    if txn.get(KNOWN_FROM)?.is_some() {
        txn.delete(KNOWN_FROM)?;
    }
    rows::put(txn, prefix::HISTORY, history)
}

/// data_synced is null below this index.
pub(crate) fn known_from(kv: &dyn KvRead) -> Result<LogIndex, StorageError> {
    rows::get(kv, KNOWN_FROM)?.map_or_else(|| Ok(history(kv)?.until), Ok)
}

/// Lets the history end at another index, while the ledger still knows which earlier states are complete.
pub(crate) fn move_end(txn: &mut LocalTxn<'_>, until: LogIndex) -> Result<(), StorageError> {
    let (before, known) = (history(txn.read())?, known_from(txn.read())?);
    save(txn, &History { until, ..before })?;
    if known < until { rows::put(txn, KNOWN_FROM, &known) } else { Ok(()) }
}

impl Ledger<'_, '_> {
    /// Clears the ledger, and owes every block that is live at `applied`, page by page.
    pub fn restart_history(&mut self, applied: LogIndex, unverified: bool) -> Result<(), StorageError> {
        self.clear_owed()?;
        self.clear_uncopied()?;
        self.clear_damage()?;
        self.unqueue_all()?;
        save(self.txn, &History { until: applied, cursor: None, pending: true, unverified })
    }

    /// Owes the blocks of a live slice, unless this bucket is its origin (law 12) and nothing is to be verified.
    /// Blocks that already have a row keep it.
    pub fn owe_slice(&mut self, slice: &LiveSlice, class: Class, unverified: bool) -> Result<u64, StorageError> {
        if slice.origin == Some(self.home.bucket()) && !unverified {
            return Ok(0);
        }
        let mut owed = 0;
        for block in slice.blocks(self.home.block_size) {
            let kv = self.txn.read();
            if super::writeoff::is_written_off(kv, block)? || super::damage::damage(kv, block)?.is_some() {
                continue;
            }
            let row = OwedRow { time: slice.time, unverified, class, tries: 0, reason: None };
            owed += u64::from(self.owe(block, slice.added, row)?);
        }
        Ok(owed)
    }

    /// Owes one page of the history. `cursor` is the cursor that the proposer saw, so that a repeated entry is a no-op.
    pub fn owe_history(&mut self, cursor: Option<SliceId>, limit: u32) -> Result<u64, StorageError> {
        let mut history = history(self.txn.read())?;
        if !history.pending || history.cursor != cursor {
            return Ok(0);
        }
        let limit = limit.clamp(1, HISTORY_PAGE_MAX) as usize;
        let mut page = slices::live_slices_after(self.txn.read(), cursor, limit)?;
        let blocks_max = if self.home.cluster.is_some() { PAGE_BLOCKS } else { SHARED_PAGE_BLOCKS };
        let mut blocks = 0;
        let full = page.iter().position(|slice| {
            blocks += slice.checksums.len();
            blocks >= blocks_max
        });
        let taken = full.map_or(page.len(), |last| last + 1);
        history.pending = page.len() == limit || taken < page.len();
        page.truncate(taken);
        let mut owed = 0;
        for slice in page.iter().filter(|slice| slice.added <= history.until) {
            owed += self.owe_slice(slice, Class::History, history.unverified)?;
        }
        history.cursor = page.last().map(|slice| slice.id).or(cursor);
        save(self.txn, &history)?;
        Ok(owed)
    }
}

/// Restarts a ledger, so that it owes every block that is live at `applied`. `unverified`: the bucket probably has these blocks.
pub fn owe_everything(txn: &mut LocalTxn<'_>, applied: LogIndex, unverified: bool) -> Result<(), StorageError> {
    let mut ledger = Ledger::open(txn)?;
    ledger.restart_history(applied, unverified)?;
    ledger.close()?;
    Ok(())
}

/// Owes the history again after the region's bucket was replaced (laws 12, 13). The blocks are unverified, because a bucket
/// that was filled beforehand needs no second copy. An incarnation that is not above the present one changes nothing.
pub fn replace_bucket(txn: &mut LocalTxn<'_>, incarnation: Incarnation, applied: LogIndex) -> Result<bool, StorageError> {
    let mut ledger = Ledger::open(txn)?;
    if incarnation <= ledger.home.incarnation {
        return Ok(false);
    }
    ledger.home.incarnation = incarnation;
    let home = ledger.home;
    crate::home::set_home(ledger.txn, &home)?;
    crate::home::confirm_identity(ledger.txn, incarnation)?;
    ledger.restart_history(applied, true)?;
    ledger.close()?;
    Ok(true)
}
