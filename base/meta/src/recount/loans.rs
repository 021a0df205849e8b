//! Lists the slices that a zone has borrowed. A recount reads one zone, so its caller asks the lenders about them.

use crate::key::{self, Key};
use crate::kv::{KvRead, StorageError};
use crate::moves::Row;
use crate::row::{decode, key_id};
use crate::slice_index::{SliceIndexRow, at_location};
use crate::txn::SharedRead;
use farshore_types::zone::ZoneId;
use farshore_types::{Ino, LogIndex, SliceId};

/// A page ends when it has read so many rows of the slice index, or has so many slices.
const PAGE: usize = 1024;

#[derive(Debug, Default)]
pub struct BorrowedPage {
    /// Each with its lender, the entry that has brought it, and one of its files.
    pub slices: Vec<(SliceId, ZoneId, LogIndex, Ino)>,
    pub next: Option<u64>,
}

fn unless_damaged<T>(read: Result<T, StorageError>) -> Result<Option<T>, StorageError> {
    if let Err(StorageError::Damaged { .. }) = read { Ok(None) } else { read.map(Some) }
}

/// The first page begins at 0. It lists all loans that damaged rows still show, because their lenders must keep them. A recount reports the damage.
pub fn borrowed_slices(kv: &dyn KvRead, from: u64) -> Result<BorrowedPage, StorageError> {
    let (header, mut slices) = (crate::header(kv)?, Vec::new());
    for (count, row) in SharedRead::rows(&kv, &key::slice_index(from), &Key::tag(key::SLICE_INDEX_TAG).end())?.enumerate() {
        let (key, value) = row?;
        let Some(number) = unless_damaged(key_id(key, 1))? else { continue };
        if count.max(slices.len()) >= PAGE {
            return Ok(BorrowedPage { slices, next: Some(number) });
        }
        let Some(row) = unless_damaged(decode::<SliceIndexRow>(key, value))? else { continue };
        for (id, location) in row.slices(number) {
            if !header.owns_slice(id)
                && let Some(lender) = unless_damaged(kv.row(&Row::Lender.of(id.0)))?
            {
                let record = unless_damaged(at_location(&kv, id, location))?;
                let (added, ino) = record.map_or((LogIndex(0), location.ino), |(record, _)| (record.added, record.ino));
                slices.push((id, lender.unwrap_or(ZoneId::of_id(id.0)), added, ino));
            }
        }
    }
    Ok(BorrowedPage { slices, next: None })
}
