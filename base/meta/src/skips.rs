//! Before-images for the entries that a snapshot has skipped (laws 20, 42). They are the difference between the two states, so a rewind
//! can go back across all of these entries, but to none of them.
//!
//! The rows lie at the end of the undo space: one record for each skip, and then the pages of images, both by the index of the older state.

use crate::header::header;
use crate::key;
use crate::kv::{KvRead, KvWrite, Space, StorageError};
use crate::undo::{BeforeImage, encode_undo};
use farshore_types::zone::Cut;
use farshore_types::{Chain, LogIndex};
use serde::{Deserialize, Serialize};

/// The version from which on a zone keeps these rows.
pub const SKIPS_SINCE: u32 = 4;
/// The rows of single entries lie below this key.
pub(crate) const RECORDS: &[u8] = &[0xff, 0];
const PAGES: &[u8] = &[0xff, 1];
const RECORD_VERSION: u8 = 1;
/// A page ends with the image that brings it to so many bytes.
const PAGE_BYTES: usize = 64 << 10;

/// A snapshot that has taken the state from one index to a later one of the same history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skip {
    pub from: LogIndex,
    /// The chain at `from`.
    pub chain: Chain,
    pub to: LogIndex,
    /// The zone has no state at the cuts above the first, up to the second (inclusive).
    pub cuts: (Cut, Cut),
}

impl Skip {
    fn key(&self, prefix: &[u8]) -> Vec<u8> {
        [prefix, &self.from.0.to_be_bytes()].concat()
    }

    /// The keys of its pages.
    pub(crate) fn pages(&self, kv: &dyn KvRead) -> Result<Vec<Vec<u8>>, StorageError> {
        let end = Skip { from: self.from.next(), ..*self }.key(PAGES);
        kv.scan(Space::Undo, &self.key(PAGES), Some(&end))?.map(|row| row.map(|(key, _)| key.to_vec())).collect()
    }

    pub(crate) fn forget(&self, kv: &mut dyn KvWrite) -> Result<(), StorageError> {
        self.pages(kv)?.iter().try_for_each(|page| kv.delete(Space::Undo, page))?;
        kv.delete(Space::Undo, &self.key(RECORDS))
    }
}

/// The skips that a rewind can cross, oldest first.
pub fn skips(kv: &dyn KvRead) -> Result<Vec<Skip>, StorageError> {
    let decode = |(key, bytes): (&[u8], &[u8])| {
        let skip = bytes.strip_prefix(&[RECORD_VERSION]).and_then(|rest| postcard::from_bytes(rest).ok());
        skip.ok_or_else(|| StorageError::damaged(Space::Undo, key, "the record of a snapshot cannot be read"))
    };
    kv.scan(Space::Undo, RECORDS, Some(PAGES))?.map(|row| decode(row?)).collect()
}

/// Stores the way back to `old`, an earlier state of the same history that a snapshot has just replaced in `kv`.
pub fn keep_skipped(kv: &mut dyn KvWrite, old: &dyn KvRead) -> Result<(), StorageError> {
    let (was, is) = (header(old)?, header(kv)?);
    assert!(was.index < is.index, "law 20: before-images lead to an earlier state");
    let last = match was.zones {
        Some(own) => own.entered.cut,
        // Before the volume had a second zone, every entry was a cut.
        None if is.zone().is_first() => Cut { rank: was.lineage.rank(), index: was.index },
        None => Cut::default(),
    };
    let entered = is.zones.unwrap_or_default().entered;
    let cuts = (last, if is.is_at_boundary() { entered.after } else { entered.cut });
    let skip = Skip { from: was.index, chain: was.chain, to: is.index, cuts };
    let record = postcard::to_extend(&skip, vec![RECORD_VERSION]).expect("a skip always serialises into memory");
    kv.put(Space::Undo, &skip.key(RECORDS), &record)?;
    let (mut number, mut next) = (0u32, Some(vec![]));
    while let Some(from) = next {
        let page;
        (page, next) = page_from(old, kv, &from)?;
        kv.put(Space::Undo, &[&skip.key(PAGES)[..], &number.to_be_bytes()].concat(), &page)?;
        number += 1;
    }
    Ok(())
}

/// The encoded images of the rows that differ from a key on (inclusive), and the key with which the next page begins.
fn page_from(old: &dyn KvRead, new: &dyn KvRead, from: &[u8]) -> Result<(Vec<u8>, Option<Vec<u8>>), StorageError> {
    let (mut old_rows, mut new_rows) = (old.scan(Space::Shared, from, None)?, new.scan(Space::Shared, from, None)?);
    let (mut was, mut is) = (old_rows.next().transpose()?, new_rows.next().transpose()?);
    let (mut images, mut bytes) = (vec![], 0);
    while let Some(key) = was.into_iter().chain(is).map(|(key, _)| key).min() {
        if bytes >= PAGE_BYTES {
            return Ok((encode_undo(&images), Some(key.to_vec())));
        }
        let [before, after] = [was, is].map(|row| row.filter(|(at, _)| *at == key).map(|(_, value)| value));
        if before != after && key != key::DIGEST {
            bytes += key.len() + before.map_or(0, <[u8]>::len);
            images.push(BeforeImage { key, value: before });
        }
        if before.is_some() {
            was = old_rows.next().transpose()?;
        }
        if after.is_some() {
            is = new_rows.next().transpose()?;
        }
    }
    Ok((encode_undo(&images), None))
}
