//! The slice index: finds a live slice by its id.
//!
//! A slice is stored with the extent that committed it, in a file's inode or in an extent's row. A separate row for each slice would add a
//! third to the size of a file of one block. An index row has the locations of [`IDS_PER_ROW`] consecutive ids. These mostly
//! belong to one session, and to files with consecutive inode numbers, so the row is short.

use crate::field::Field;
use crate::inode::{Body, Inode};
use crate::key;
use crate::kv::{KvRead, Space, StorageError};
use crate::packed::{self, Unpack, put_number, put_signed};
use crate::row::{Extent, StoredSlice, Value, decode, encode, key_id};
use crate::txn::SharedRead;
use farshore_types::{BucketId, COUNTER_BITS, ExtentOrder, Ino, LogIndex, LogTime, SliceId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The lowest bits of an id: the slice's position in its index row.
const AT_BITS: u32 = 5;
/// Ids of one index row.
const IDS_PER_ROW: u64 = 1 << AT_BITS;
/// Flag beside the position: the slice's extent has a row of its own.
const HAS_ROW: u8 = 1 << AT_BITS;

/// A committed slice, as the ledger and full syncs need it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SliceRecord {
    /// The entry that committed it.
    pub added: LogIndex,
    pub time: LogTime,
    /// Length in bytes.
    pub size: u32,
    /// The bucket that its blocks were uploaded to (law 12).
    pub origin: Option<BucketId>,
    /// CRC-32C of each block, in order.
    pub checksums: Vec<u32>,
    /// The length of each block's object; empty if the objects are as long as the blocks.
    pub stored_lengths: Vec<u32>,
    /// A file that has the slice, and its chunk. [`slice_owners`] lists all of them. If the slice is only lent, a file that has had it.
    pub ino: Ino,
    pub chunk: u32,
}

impl SliceRecord {
    /// The checksums in the form of an operation.
    pub(crate) fn joined_checksums(&self) -> Vec<u32> {
        farshore_types::join_checksums(&self.checksums, &self.stored_lengths)
    }
}

/// Where a live slice is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SliceLocation {
    pub ino: Ino,
    /// `None`: in the inode, with the inline extent.
    pub row: Option<ExtentKey>,
    pub sharing: Sharing,
}

impl SliceLocation {
    /// The location of a slice that is not shared.
    pub fn new(ino: Ino, row: Option<ExtentKey>) -> SliceLocation {
        SliceLocation { ino, row, sharing: Sharing::default() }
    }
}

/// How a slice is shared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sharing {
    /// The number of extents that refer to the slice without storing it.
    pub references: u32,
    /// Whether the extent that stored the slice is gone. The slice then has a row of its own, and the rest of its location means nothing.
    pub is_detached: bool,
}

/// An extent's key, without the inode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ExtentKey {
    pub chunk: u32,
    pub order: ExtentOrder,
}

/// The live slices of one index row, in order of their positions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SliceIndexRow(Vec<(u8, SliceLocation)>);

/// The number of a slice's index row, and the slice's position in it. Numbers of rows are in the order of ids.
pub(crate) fn index_row_of(id: SliceId) -> (u64, u8) {
    let counter = id.0 & ((1 << COUNTER_BITS) - 1);
    let number = id.0 >> COUNTER_BITS << COUNTER_BITS | counter >> AT_BITS;
    (number, (counter % IDS_PER_ROW) as u8)
}

fn id_on(number: u64, at: u8) -> SliceId {
    let counter = number & ((1 << COUNTER_BITS) - 1);
    SliceId(number >> COUNTER_BITS << COUNTER_BITS | counter << AT_BITS | u64::from(at))
}

impl SliceIndexRow {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The slices of the row, which has this number.
    pub fn slices(self, number: u64) -> Vec<(SliceId, SliceLocation)> {
        self.0.into_iter().map(|(at, location)| (id_on(number, at), location)).collect()
    }

    fn find(&self, at: u8) -> Result<usize, usize> {
        self.0.binary_search_by_key(&at, |(at, _)| *at)
    }

    pub fn get(&self, at: u8) -> Option<SliceLocation> {
        self.find(at).ok().map(|found| self.0[found].1)
    }

    pub fn put(&mut self, at: u8, location: SliceLocation) {
        match self.find(at) {
            Ok(found) => self.0[found].1 = location,
            Err(before) => self.0.insert(before, (at, location)),
        }
    }

    pub fn remove(&mut self, at: u8) -> Option<SliceLocation> {
        self.find(at).ok().map(|found| self.0.remove(found).1)
    }
}

/// Encodes for each slice: its position, with [`HAS_ROW`]; its inode, which after the first slice is stored as the difference
/// from the previous one; and the rest of its extent's key, if the extent has a row.
impl Value for SliceIndexRow {
    fn fields(&self) -> Vec<Field> {
        let shared = self.0.iter().filter(|(_, location)| location.sharing != Sharing::default());
        shared.map(|(at, location)| Field::Sharing(*at, location.sharing)).collect()
    }

    fn set(&mut self, field: Field) -> Option<()> {
        let Field::Sharing(at, sharing) = field else { return None };
        self.find(at).ok().map(|found| self.0[found].1.sharing = sharing)
    }

    fn write(&self, to: &mut Vec<u8>) {
        let mut before: Option<Ino> = None;
        for (at, SliceLocation { ino, row, .. }) in &self.0 {
            to.push(at | if row.is_some() { HAS_ROW } else { 0 });
            match before {
                None => to.extend_from_slice(&packed::id(ino.0)),
                Some(before) => put_signed(to, ino.0.wrapping_sub(before.0) as i64),
            }
            before = Some(*ino);
            if let Some(ExtentKey { chunk, order }) = row {
                put_number(to, *chunk);
                put_number(to, order.index.0);
                put_number(to, order.sub);
            }
        }
    }

    fn read(low_bits: u8, from: &mut Unpack) -> Option<SliceIndexRow> {
        let mut slices: Vec<(u8, SliceLocation)> = Vec::new();
        while !from.0.is_empty() {
            let first = from.byte().filter(|first| *first < HAS_ROW << 1)?;
            let at = first & !HAS_ROW;
            let ino = match slices.last() {
                None => Ino(from.id()?),
                Some((before, _)) if *before >= at => return None,
                Some((_, before)) => Ino(before.ino.0.wrapping_add(from.signed()? as u64)),
            };
            let row = match first & HAS_ROW {
                0 => None,
                _ => {
                    let (chunk, index, sub) = (from.number()?, LogIndex(from.number()?), from.number()?);
                    Some(ExtentKey { chunk, order: ExtentOrder { index, sub } })
                }
            };
            slices.push((at, SliceLocation::new(ino, row)));
        }
        (low_bits == 0 && !slices.is_empty()).then_some(SliceIndexRow(slices))
    }
}

/// The index row that an entry has decoded or encoded last. Neighbouring files share a row, and a copy of one file needs it three times.
/// It is recognised by its bytes, so it cannot be stale.
#[derive(Default)]
pub(crate) struct LastIndexRow {
    bytes: Vec<u8>,
    row: SliceIndexRow,
}

impl LastIndexRow {
    /// The row with these bytes.
    pub fn decode(&mut self, key: &[u8], bytes: &[u8]) -> Result<&SliceIndexRow, StorageError> {
        if self.bytes.is_empty() || self.bytes != bytes {
            *self = LastIndexRow { row: decode(key, bytes)?, bytes: bytes.to_vec() };
        }
        Ok(&self.row)
    }

    /// As [`LastIndexRow::decode`] for a caller that changes the row, which is moved out and not copied.
    pub fn take(&mut self, key: &[u8], bytes: &[u8]) -> Result<SliceIndexRow, StorageError> {
        let last = std::mem::take(self);
        if last.bytes.is_empty() || last.bytes != bytes { decode(key, bytes) } else { Ok(last.row) }
    }

    /// The bytes of this row.
    pub fn encode(&mut self, row: SliceIndexRow) -> Vec<u8> {
        *self = LastIndexRow { bytes: encode(&row), row };
        self.bytes.clone()
    }
}

/// Where a slice is stored; `None` when no file names it.
pub(crate) fn location(shared: &impl SharedRead, id: SliceId) -> Result<Option<SliceLocation>, StorageError> {
    let (number, at) = index_row_of(id);
    let key = key::slice_index(number);
    let Some(bytes) = shared.bytes(&key)? else { return Ok(None) };
    match shared.last_index_row() {
        Some(last) => Ok(last.borrow_mut().decode(&key, bytes)?.get(at)),
        None => Ok(decode::<SliceIndexRow>(&key, bytes)?.get(at)),
    }
}

/// The error for a slice that an extent names and the index does not.
pub(crate) fn not_indexed(id: SliceId) -> StorageError {
    StorageError::damaged(Space::Shared, &key::slice_index(index_row_of(id).0), "a slice is not in the index")
}

fn lost(key: &[u8]) -> StorageError {
    StorageError::damaged(Space::Shared, key, "the slice index points to this row, which lacks the slice")
}

/// A live slice, with the position of the extent that stores it, if one does; `None` when no file names the slice.
pub(crate) fn find(shared: &impl SharedRead, id: SliceId) -> Result<Option<(SliceRecord, Option<u32>)>, StorageError> {
    location(shared, id)?.map(|location| at_location(shared, id, location)).transpose()
}

/// A detached slice, with its length and the entry that added it.
pub(crate) fn detached(shared: &impl SharedRead, id: SliceId) -> Result<(StoredSlice, u32, LogIndex), StorageError> {
    let key = key::detached(id);
    match shared.row::<Extent>(&key)? {
        Some(Extent { slice: Some(slice), length, merged: Some(merged), .. }) if slice.id == id => {
            Ok((slice, length, merged.added))
        }
        _ => Err(lost(&key)),
    }
}

pub(crate) fn at_location(
    shared: &impl SharedRead,
    id: SliceId,
    location: SliceLocation,
) -> Result<(SliceRecord, Option<u32>), StorageError> {
    let record = |slice: StoredSlice, size, added, (ino, chunk)| {
        let StoredSlice { time, origin, checksums, stored_lengths, .. } = slice;
        SliceRecord { added, time, size, origin, checksums, stored_lengths, ino, chunk }
    };
    match location.row {
        _ if location.sharing.is_detached => {
            let ((slice, size, added), all) = (detached(shared, id)?, key::references(id));
            let owner = match shared.rows(&all, &all.end())?.next().transpose()? {
                Some((first, _)) => key::referrer_of(first)?,
                None if is_lent(shared, id)? => (location.ino, 0),
                None => return Err(lost(&all)),
            };
            Ok((record(slice, size, added, owner), None))
        }
        None => {
            let key = key::inode(location.ino);
            match shared.row::<Inode>(&key)?.map(|inode| inode.body) {
                Some(Body::File { inline: Some(inline), .. }) if inline.slice.id == id => {
                    Ok((record(inline.slice, inline.length, inline.added, (location.ino, 0)), Some(0)))
                }
                _ => Err(lost(&key)),
            }
        }
        Some(ExtentKey { chunk, order }) => {
            let key = key::extent(location.ino, chunk, order);
            let extent = shared.row::<Extent>(&key)?.ok_or_else(|| lost(&key))?;
            let (position, size, added) = (extent.position, extent.size(), extent.added(order));
            match extent.slice {
                Some(slice) if slice.id == id => Ok((record(slice, size, added, (location.ino, chunk)), Some(position))),
                _ => Err(lost(&key)),
            }
        }
    }
}

/// The files that have a slice, each with the chunks that do, in order. A pack in many snapshots has more of them than one answer can take.
pub fn slice_owners(kv: &dyn KvRead, id: SliceId) -> Result<Vec<(Ino, u32)>, StorageError> {
    slice_owners_after(kv, id, None, usize::MAX)
}

/// A page of [`slice_owners`].
pub fn slice_owners_after(
    kv: &dyn KvRead,
    id: SliceId,
    after: Option<(Ino, u32)>,
    limit: usize,
) -> Result<Vec<(Ino, u32)>, StorageError> {
    let Some(SliceLocation { ino, row, sharing }) = location(&kv, id)? else { return Ok(Vec::new()) };
    let (mut owners, is_later) = (BTreeSet::new(), |owner: &(Ino, u32)| Some(*owner) > after);
    if sharing.references > 0 {
        let all = key::references(id);
        for row in SharedRead::rows(&kv, &after.map_or(all, |(ino, _)| key::references_in(id, ino)), &all.end())? {
            owners.extend(Some(key::referrer_of(row?.0)?).filter(is_later));
            if owners.len() >= limit {
                break;
            }
        }
    }
    owners.extend((!sharing.is_detached).then_some((ino, row.map_or(0, |row| row.chunk))).filter(is_later));
    Ok(owners.into_iter().take(limit).collect())
}

/// A live slice; `None` when no file names it.
pub fn slice_record(kv: &dyn KvRead, id: SliceId) -> Result<Option<SliceRecord>, StorageError> {
    Ok(find(&kv, id)?.map(|(record, _)| record))
}

/// The live slices from `from` (inclusive) to `to` (exclusive; `None`: to the last), in order of ids. It leaves out the borrowed ones.
pub fn live_slices<'a>(
    kv: &'a dyn KvRead,
    from: SliceId,
    to: Option<SliceId>,
) -> Result<impl Iterator<Item = Result<(SliceId, SliceRecord), StorageError>> + 'a, StorageError> {
    let end = match to {
        Some(to) => key::slice_index(index_row_of(to).0).end(),
        None => key::Key::tag(key::SLICE_INDEX_TAG).end(),
    };
    let rows = kv.scan(Space::Shared, &key::slice_index(index_row_of(from).0), Some(&end))?;
    let slices = rows.flat_map(|row| match row.and_then(|(key, value)| Ok((key_id(key, 1)?, decode(key, value)?))) {
        Ok((number, SliceIndexRow(slices))) => {
            slices.into_iter().map(|(at, location)| Ok((id_on(number, at), location))).collect()
        }
        Err(error) => vec![Err(error)],
    });
    let header = crate::header(kv)?;
    let wanted = slices.filter(move |slice| match slice {
        Ok((id, _)) => *id >= from && to.is_none_or(|to| *id < to) && header.owns_slice(*id),
        Err(_) => true,
    });
    Ok(wanted.map(move |slice| {
        let (id, location) = slice?;
        Ok((id, at_location(&kv, id, location)?.0))
    }))
}

pub(crate) fn is_lent(shared: &impl SharedRead, slice: SliceId) -> Result<bool, StorageError> {
    Ok(shared.bytes(&crate::move_rows::Row::Borrowers.of(slice.0))?.is_some())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn extent(chunk: u32, index: u64, sub: u16) -> ExtentKey {
        ExtentKey { chunk, order: ExtentOrder { index: LogIndex(index), sub } }
    }

    #[test]
    fn an_index_row_comes_back_and_is_a_few_bytes_a_slice() {
        let mut row = SliceIndexRow::default();
        let slot = 1 << COUNTER_BITS;
        for at in (0..32u8).rev() {
            row.put(at, SliceLocation::new(Ino(slot + 1_000_000 + 4 * u64::from(at)), None));
        }
        let bytes = encode(&row);
        assert!(bytes.len() < 32 * 2 + 8, "{} bytes", bytes.len());
        assert_eq!(decode::<SliceIndexRow>(b"s", &bytes).unwrap(), row);
        let far = SliceLocation::new(Ino(u64::MAX), Some(extent(7, 1 << 40, 3)));
        let near = SliceLocation::new(Ino(1), None);
        for (at, location) in [(3, far), (4, near), (31, far)] {
            row.put(at, location);
        }
        assert_eq!(row.remove(5), Some(SliceLocation::new(Ino(slot + 1_000_020), None)));
        assert_eq!((row.remove(5), row.get(5), row.get(4)), (None, None, Some(near)));
        assert_eq!(decode::<SliceIndexRow>(b"s", &encode(&row)).unwrap(), row);
    }

    #[test]
    fn the_last_row_answers_only_for_its_own_bytes() {
        let [one, two] = [1, 2].map(|ino| SliceIndexRow(vec![(0, SliceLocation::new(Ino(ino), None))]));
        let mut last = LastIndexRow::default();
        assert!(last.decode(b"s", b"").is_err());
        let bytes = last.encode(one.clone());
        assert_eq!(last.decode(b"s", &encode(&two)).unwrap(), &two);
        assert!(last.decode(b"s", &bytes[..2]).is_err());
        assert_eq!(last.decode(b"s", &bytes).unwrap(), &one);
    }

    #[test]
    fn what_is_no_index_row_is_damage() {
        let mut row = SliceIndexRow::default();
        row.put(7, SliceLocation::new(Ino(300), None));
        row.put(9, SliceLocation::new(Ino(301), Some(extent(0, 5, 1))));
        let bytes = encode(&row);
        for cut in 0..bytes.len() {
            let whole = decode::<SliceIndexRow>(b"s", &bytes[..cut]).is_ok();
            // The first slice alone is a valid index row.
            assert_eq!(whole, cut == 5, "cut after {cut} of {} bytes", bytes.len());
        }
        for (at, byte) in [(1, 0x47), (1, 9), (5, 0x29 - 2)] {
            let mut wrong = bytes.clone();
            wrong[at] = byte;
            assert!(decode::<SliceIndexRow>(b"s", &wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn index_rows_are_in_the_order_of_ids() {
        let slot = 3 << COUNTER_BITS;
        for id in [0, 31, 32, slot - 1, slot, slot + 33, u64::MAX] {
            let (number, at) = index_row_of(SliceId(id));
            assert_eq!(id_on(number, at), SliceId(id));
        }
        assert!(index_row_of(SliceId(slot - 1)).0 < index_row_of(SliceId(slot)).0);
        assert_eq!(index_row_of(SliceId(slot + 33)), (slot + 1, 1));
    }
}
