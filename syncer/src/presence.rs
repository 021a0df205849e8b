//! Says whether a region's bucket has one block, by its ledger.

use crate::home::{is_identity_due, require};
use crate::ledger::{damage, deletions, history, owed, uncopied, writeoff};
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{BlockKey, LogIndex, Presence};

/// The state of a block that was live at or before the last entry that is applied.
pub fn presence(kv: &dyn KvRead, block: BlockKey) -> Result<Presence, StorageError> {
    let Some(slice) = farshore_meta::slice_record(kv, block.slice)? else { return Ok(Presence::Dropped) };
    let history = history::history(kv)?;
    let is_unlisted =
        history.hides(block.slice, slice.added) && (history.unverified || slice.origin != Some(require(kv)?.bucket()));
    Ok(if writeoff::is_written_off(kv, block)? {
        Presence::WrittenOff
    } else if damage::damage(kv, block)?.is_some() {
        Presence::Damaged
    } else if is_unlisted || owed::owed_since(kv, block)?.is_some() || is_identity_due(kv)? {
        Presence::Owed
    } else {
        Presence::Present
    })
}

/// Whether a block, which may be dropped by now, is damaged or written off. No watermark tells of either.
pub fn is_lost(kv: &dyn KvRead, block: BlockKey) -> Result<bool, StorageError> {
    Ok(writeoff::is_written_off(kv, block)? || damage::damage(kv, block)?.is_some() || deletions::was_damaged(kv, block)?)
}

/// Whether the bucket is known to have a block that the entry `added` has added above the floor, and that may be dropped by now.
pub fn was_copied(kv: &dyn KvRead, block: BlockKey, added: LogIndex) -> Result<bool, StorageError> {
    // The ledger has not seen what happened to the blocks of its history.
    if added <= history::history(kv)?.until || is_identity_due(kv)? || is_lost(kv, block)? {
        return Ok(false);
    }
    match deletions::pending_deletion(kv, block)? {
        Some(dropped) => Ok(!uncopied::is_uncopied(kv, added, dropped)?),
        None => Ok(presence(kv, block)? == Presence::Present),
    }
}

/// As [`was_copied`] for a block that was lent to another zone, which does not know the entry that has added it.
pub fn was_lent_block_copied(kv: &dyn KvRead, block: BlockKey) -> Result<bool, StorageError> {
    let Some(dropped) = deletions::pending_deletion(kv, block)? else { return Ok(presence(kv, block)? == Presence::Present) };
    let is_unknown = dropped <= history::history(kv)?.until || is_identity_due(kv)?;
    let has_no_marks = farshore_meta::zone_births(kv)?.first().is_some_and(|birth| dropped < birth.index);
    let was_uncopied = if has_no_marks { uncopied::any_ends_at(kv, dropped)? } else { deletions::was_uncopied(kv, block)? };
    Ok(!is_unknown && !is_lost(kv, block)? && !was_uncopied)
}
