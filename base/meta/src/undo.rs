//! Before-images (law 20). The undo space has one row for each LogIndex, with the previous value of every shared key that the
//! entry changed. `primary` removes those below the lowest floor of the roster with [`trim_undo`].

use crate::kv::{KvRead, KvWrite, Space, StorageError};
use crate::skips::{RECORDS, skips};
use farshore_types::LogIndex;
use serde::{Deserialize, Serialize};

/// Version of an undo row's encoding.
const UNDO_VERSION: u8 = 1;
/// Most rows that one call of [`trim_undo`] removes.
pub const MAX_TRIM: usize = 4096;

/// A shared key with its value before an entry; `None` if it was absent.
#[derive(Serialize, Deserialize)]
pub(crate) struct BeforeImage<'a> {
    #[serde(borrow, with = "serde_bytes")]
    pub key: &'a [u8],
    #[serde(borrow, with = "serde_bytes")]
    pub value: Option<&'a [u8]>,
}

pub(crate) fn undo_key(index: LogIndex) -> [u8; 8] {
    index.0.to_be_bytes()
}

/// Encodes an undo row. `images` must be in the order in which the entry first wrote the keys, so that equal histories have
/// equal undo rows.
pub(crate) fn encode_undo(images: &[BeforeImage<'_>]) -> Vec<u8> {
    let size: usize = images.iter().map(|image| 4 + image.key.len() + image.value.map_or(0, <[u8]>::len)).sum();
    let mut bytes = Vec::with_capacity(size);
    bytes.push(UNDO_VERSION);
    postcard::to_extend(images, bytes).expect("postcard fails only for lengths that are not known beforehand")
}

/// The images in an undo row.
pub(crate) fn decode_undo<'a>(key: &[u8], bytes: &'a [u8]) -> Result<Vec<BeforeImage<'a>>, StorageError> {
    let damaged = |what| StorageError::damaged(Space::Undo, key, what);
    match bytes.split_first() {
        Some((&UNDO_VERSION, rest)) => match postcard::take_from_bytes(rest) {
            Ok((images, [])) => Ok(images),
            _ => Err(damaged("the before-images cannot be read")),
        },
        _ => Err(damaged("the before-images have a version that this build does not know")),
    }
}

/// The images of the entry at `index`; `None` if they are trimmed, or if it is not applied.
pub(crate) fn images_of(kv: &dyn KvRead, index: LogIndex) -> Result<Option<Vec<BeforeImage<'_>>>, StorageError> {
    let key = undo_key(index);
    kv.get(Space::Undo, &key)?.map(|row| decode_undo(&key, row)).transpose()
}

/// The lowest index from which on [`crate::rewind`] can go to every one; the applied one when there is no undo row.
pub fn lowest_reachable(kv: &dyn KvRead) -> Result<LogIndex, StorageError> {
    skips(kv)?.last().map_or_else(|| before_first_row(kv), |skip| Ok(skip.to))
}

/// The highest index up to this one to which [`crate::rewind`] can go. It is a lower one if a snapshot has skipped this one.
pub fn reachable_until(kv: &dyn KvRead, index: LogIndex) -> Result<Option<LogIndex>, StorageError> {
    let skips = skips(kv)?;
    if let Some(skip) = skips.iter().find(|skip| (skip.from..skip.to).contains(&index)) {
        return Ok(Some(skip.from));
    }
    let is_above_skip = skips.first().is_some_and(|skip| skip.from <= index);
    Ok((is_above_skip || before_first_row(kv)? <= index).then_some(index))
}

/// The index before the first entry that has an undo row; the applied one when none has.
fn before_first_row(kv: &dyn KvRead) -> Result<LogIndex, StorageError> {
    match kv.scan(Space::Undo, &[], Some(RECORDS))?.next() {
        Some(row) => {
            let (key, _) = row?;
            let first = crate::key::number(key, 0).filter(|first| *first > 0);
            first.map(|first| LogIndex(first - 1)).ok_or_else(|| StorageError::damaged(Space::Undo, key, "the key is no index"))
        }
        None => Ok(crate::header(kv)?.index),
    }
}

/// For each row that the entry at `index` has changed, whether it existed before. The header and the digest do not count, so a control entry
/// that failed has none.
pub fn changed_rows(kv: &dyn KvRead, index: LogIndex) -> Result<Vec<bool>, StorageError> {
    let images = images_of(kv, index)?.unwrap_or_default();
    let of_entry = images.iter().filter(|image| image.key != crate::key::HEADER && image.key != crate::key::DIGEST);
    Ok(of_entry.map(|image| image.value.is_some()).collect())
}

/// Removes the before-images that only a rewind to an index below `below` needs. Removes at most [`MAX_TRIM`] rows and returns
/// their number; fewer mean that none are left. A snapshot's skip goes at once, with all that lies below it, and does not count.
pub fn trim_undo(kv: &mut dyn KvWrite, below: LogIndex) -> Result<usize, StorageError> {
    for skip in skips(kv)?.into_iter().filter(|skip| skip.to <= below) {
        while trim_rows(kv, skip.from)? == MAX_TRIM {}
        skip.forget(kv)?;
    }
    trim_rows(kv, below)
}

fn trim_rows(kv: &mut dyn KvWrite, below: LogIndex) -> Result<usize, StorageError> {
    let mut keys = Vec::new();
    for row in kv.scan(Space::Undo, &[], Some(&undo_key(below.next())))?.take(MAX_TRIM) {
        keys.push(row?.0.to_vec());
    }
    for key in &keys {
        kv.delete(Space::Undo, key)?;
    }
    Ok(keys.len())
}
