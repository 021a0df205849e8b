//! Which of LMDB's databases holds which keys.

use super::Space;
use crate::key::{ENTRY_TAG, INODE_TAG, SLICE_INDEX_TAG};

/// Number of databases of a state.
pub(super) const TABLES: usize = 7;
/// Ranges of shared keys, in order: the first key of each range, and the database that holds the range.
const SHARED: [([u8; 1], usize); 7] = [
    ([0], Space::Shared as usize),
    ([ENTRY_TAG], 4),
    ([ENTRY_TAG + 1], Space::Shared as usize),
    ([INODE_TAG], 5),
    ([INODE_TAG + 1], Space::Shared as usize),
    ([SLICE_INDEX_TAG], 6),
    ([SLICE_INDEX_TAG + 1], Space::Shared as usize),
];

/// The database that holds a key. The key's first byte decides.
pub(super) fn table_of(space: Space, key: &[u8]) -> usize {
    match (space, key.first()) {
        (Space::Shared, Some(tag)) => SHARED.iter().find(|([of], _)| of == tag).map_or(space as usize, |(_, table)| *table),
        _ => space as usize,
    }
}

/// A database, and the range of keys to read from it: from (inclusive) and to (exclusive).
pub(super) type Part<'r> = (usize, &'r [u8], Option<&'r [u8]>);

/// Splits a range of keys by database, in order of keys. Parts may be empty.
pub(super) fn parts<'r>(space: Space, from: &'r [u8], to: Option<&'r [u8]>) -> impl DoubleEndedIterator<Item = Part<'r>> {
    let (whole, split) =
        if space == Space::Shared { (None, SHARED.as_slice()) } else { (Some((space as usize, from, to)), &[][..]) };
    let clipped = split.iter().enumerate().map(move |(at, (start, table))| {
        let to = match (to, SHARED.get(at + 1)) {
            (Some(to), Some((end, _))) => Some(to.min(end.as_slice())),
            (None, Some((end, _))) => Some(end.as_slice()),
            (to, None) => to,
        };
        (*table, from.max(start.as_slice()), to)
    });
    whole.into_iter().chain(clipped)
}

/// The space that a database belongs to.
pub(super) fn space_of(table: usize) -> Space {
    Space::ALL.into_iter().chain([Space::Names]).find(|space| *space as usize == table).unwrap_or(Space::Shared)
}
