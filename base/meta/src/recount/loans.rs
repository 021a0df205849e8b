//! Lists the slices that a zone has borrowed. A recount reads one zone, so its caller asks the lenders about them.

use crate::key::{self, Key};
use crate::kv::{KvRead, StorageError};
use crate::moves::Row;
use crate::row::{decode, key_id};
use crate::slice_index::{SliceIndexRow, SliceRecord, at_location};
use crate::txn::SharedRead;
use farshore_types::SliceId;
use farshore_types::zone::ZoneId;

/// A page ends when it has read so many rows of the slice index, or has so many slices.
const PAGE: usize = 1024;

#[derive(Debug, Default)]
pub struct BorrowedPage {
    /// Each with its lender.
    pub slices: Vec<(SliceId, ZoneId, SliceRecord)>,
    pub next: Option<u64>,
}

/// The first page begins at 0.
pub fn borrowed_slices(kv: &dyn KvRead, from: u64) -> Result<BorrowedPage, StorageError> {
    let (header, mut slices) = (crate::header(kv)?, Vec::new());
    for (count, row) in SharedRead::rows(&kv, &key::slice_index(from), &Key::tag(key::SLICE_INDEX_TAG).end())?.enumerate() {
        let (key, value) = row?;
        let number = key_id(key, 1)?;
        if count.max(slices.len()) >= PAGE {
            return Ok(BorrowedPage { slices, next: Some(number) });
        }
        for (id, location) in decode::<SliceIndexRow>(key, value)?.slices(number) {
            if !header.owns_slice(id) {
                let lender = kv.row(&Row::Lender.of(id.0))?.unwrap_or(ZoneId::of_id(id.0));
                slices.push((id, lender, at_location(&kv, id, location)?.0));
            }
        }
    }
    Ok(BorrowedPage { slices, next: None })
}
