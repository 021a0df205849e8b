//! Values of shared rows. The first byte has the row's version (4 bits), and 4 bits that each kind of row uses for itself. A row above
//! version 1 goes on with its optional fields ([`crate::field`]). Then comes the body. Inodes, entries, extents and index rows are
//! numerous and have compact bodies of their own; the others are postcard. No row repeats what its key or another field says, since the
//! size of the state is counted in bytes a file (decision 0032).

use crate::field::Field;
use crate::key;
use crate::kv::{Space, StorageError};
use crate::packed::{self, BASE, Unpack, put_number, put_time};
use farshore_types::{
    BucketId, ChunkRange, ExtentOrder, FIRST_VERSION, Incarnation, Ino, LogIndex, LogTime, MACHINE_VERSION, NodeKind, RegionId,
    Sequence, SessionField, SessionInfo, SliceId, StagedData, Timestamp,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The bits below the version.
const LOW_BITS: u32 = 4;
const _: () = assert!(MACHINE_VERSION < 1 << (u8::BITS - LOW_BITS), "a row's version fits beside its low bits");

/// The encoding of a row's value.
pub(crate) trait Value: Sized {
    /// The optional fields that do not have their default value.
    fn fields(&self) -> Vec<Field> {
        Vec::new()
    }

    /// Sets an optional field; `None` if this row cannot have it.
    fn set(&mut self, _: Field) -> Option<()> {
        None
    }

    /// Four bits for the leading byte.
    fn low_bits(&self) -> u8 {
        0
    }

    fn write(&self, to: &mut Vec<u8>);

    /// Reads the value from the front of `from`; `None` if the bytes are invalid.
    fn read(low_bits: u8, from: &mut Unpack) -> Option<Self>;
}

impl<T: Serialize + DeserializeOwned> Value for T {
    fn write(&self, to: &mut Vec<u8>) {
        *to =
            postcard::to_extend(self, std::mem::take(to)).expect("postcard fails only for lengths that are not known beforehand");
    }

    fn read(low_bits: u8, from: &mut Unpack) -> Option<Self> {
        let (value, rest) = postcard::take_from_bytes(from.0).ok()?;
        from.0 = rest;
        (low_bits == 0).then_some(value)
    }
}

/// The oldest version that has all these fields.
fn version_with(fields: &[Field]) -> u32 {
    fields.iter().map(Field::since).fold(FIRST_VERSION, u32::max)
}

/// The oldest version of a volume that may have this row.
pub(crate) fn version_of(key: &[u8], value: &[u8]) -> u32 {
    // `farshore-syncer` encodes the rows of a ledger.
    let first = value.first().filter(|_| key.first() != Some(&key::LEDGER_TAG));
    first.map_or(0, |first| u32::from(first >> LOW_BITS)).max(key::since(key))
}

/// The bytes of a row's value, in the oldest version that can express it.
pub(crate) fn encode<T: Value>(value: &T) -> Vec<u8> {
    let (mut bytes, fields) = (Vec::with_capacity(64), value.fields());
    bytes.push((version_with(&fields) as u8) << LOW_BITS | value.low_bits());
    if !fields.is_empty() {
        fields.write(&mut bytes);
    }
    value.write(&mut bytes);
    bytes
}

/// Decodes a row's value, of this build's version or an earlier one. Invalid or trailing bytes and later versions are damage.
pub(crate) fn decode<T: Value>(key: &[u8], bytes: &[u8]) -> Result<T, StorageError> {
    let damaged = |what| StorageError::damaged(Space::Shared, key, what);
    let (first, rest) = bytes.split_first().ok_or_else(|| damaged("the value is empty"))?;
    let (version, mut rest) = (u32::from(first >> LOW_BITS), Unpack(rest));
    if !(FIRST_VERSION..=MACHINE_VERSION).contains(&version) {
        return Err(damaged("the value has a version that this build does not know"));
    }
    match read_with_fields(version, first & ((1 << LOW_BITS) - 1), &mut rest) {
        Some(value) if rest.0.is_empty() => Ok(value),
        Some(_) => Err(damaged("bytes follow the value")),
        None => Err(damaged("the value cannot be read")),
    }
}

fn read_with_fields<T: Value>(version: u32, low_bits: u8, from: &mut Unpack) -> Option<T> {
    if version == FIRST_VERSION {
        return T::read(low_bits, from);
    }
    let fields = Vec::<Field>::read(0, from).filter(|fields| version_with(fields) == version)?;
    let mut value = T::read(low_bits, from)?;
    fields.into_iter().try_for_each(|field| value.set(field))?;
    Some(value)
}

/// The fixed-width number at offset `at` of a key.
pub(crate) fn key_number(key: &[u8], at: usize) -> Result<u64, StorageError> {
    crate::key::number(key, at).ok_or_else(|| StorageError::damaged(Space::Shared, key, "the key is too short"))
}

/// The packed id at offset `at` of a key.
pub(crate) fn key_id(key: &[u8], at: usize) -> Result<u64, StorageError> {
    let id = key.get(at..).and_then(|rest| Unpack(rest).id());
    id.ok_or_else(|| StorageError::damaged(Space::Shared, key, "the key has no id where it should"))
}

/// Parses an extent's key into its chunk and its order in that chunk.
pub(crate) fn extent_key(key: &[u8]) -> Result<(u32, ExtentOrder), StorageError> {
    let mut ids = Unpack(key.get(1..).unwrap_or_default());
    let [_ino, chunk, index, sub] = [ids.id(), ids.id(), ids.id(), ids.id()];
    let chunk = chunk.and_then(|chunk| u32::try_from(chunk).ok());
    let sub = sub.and_then(|sub| u16::try_from(sub).ok());
    let order = index.zip(sub).map(|(index, sub)| ExtentOrder { index: LogIndex(index), sub });
    chunk.zip(order).ok_or_else(|| StorageError::damaged(Space::Shared, key, "the key of an extent has no chunk or no order"))
}

/// A committed slice. It is stored with the extent that committed it, as long as that exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredSlice {
    pub id: SliceId,
    pub time: LogTime,
    pub origin: Option<BucketId>,
    pub checksums: Vec<u32>,
    /// The length of each block's object; empty if the objects are as long as the blocks.
    pub stored_lengths: Vec<u32>,
}

impl StoredSlice {
    /// A slice whose blocks are stored as they are.
    pub fn new(id: SliceId, time: LogTime, origin: Option<BucketId>, checksums: Vec<u32>) -> StoredSlice {
        StoredSlice { id, time, origin, checksums, stored_lengths: Vec::new() }
    }

    /// The optional field of the row that stores the slice.
    pub fn field(&self) -> Option<Field> {
        (!self.stored_lengths.is_empty()).then(|| Field::StoredLengths(self.stored_lengths.clone()))
    }

    /// `None` unless there is one length for each block.
    pub fn set_stored_lengths(&mut self, lengths: Vec<u32>) -> Option<()> {
        (lengths.len() == self.checksums.len()).then(|| self.stored_lengths = lengths)
    }
}

/// The bytes that an extent shows of a slice which is stored elsewhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reference {
    pub slice: SliceId,
    /// The byte of the slice at which the extent begins.
    pub offset: u32,
}

/// The kinds of inodes, each at the position that is its number in rows.
pub(crate) const KINDS: [NodeKind; 7] = [
    NodeKind::File,
    NodeKind::Directory,
    NodeKind::Symlink,
    NodeKind::Fifo,
    NodeKind::Socket,
    NodeKind::CharDevice,
    NodeKind::BlockDevice,
];

pub(crate) fn kind_number(kind: NodeKind) -> u8 {
    KINDS.iter().position(|of_number| *of_number == kind).expect("all kinds have a number") as u8
}

pub(crate) fn put_origin(to: &mut Vec<u8>, origin: Option<BucketId>) {
    if let Some(BucketId { region, incarnation }) = origin {
        to.push(region.0);
        put_number(to, incarnation.0);
    }
}

pub(crate) fn read_origin(has: bool, from: &mut Unpack) -> Option<Option<BucketId>> {
    if !has {
        return Some(None);
    }
    Some(Some(BucketId { region: RegionId(from.byte()?), incarnation: Incarnation(from.number()?) }))
}

/// Bytes of a block's checksum.
const CHECKSUM: usize = 4;

pub(crate) fn put_checksums(to: &mut Vec<u8>, checksums: &[u32]) {
    checksums.iter().for_each(|checksum| to.extend_from_slice(&checksum.to_be_bytes()));
}

/// Reads checksums up to the end of the row.
pub(crate) fn read_checksums(from: &mut Unpack) -> Option<Vec<u32>> {
    let (checksums, []) = from.rest().as_chunks::<CHECKSUM>() else { return None };
    Some(checksums.iter().map(|checksum| u32::from_be_bytes(*checksum)).collect())
}

/// A directory entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Dentry {
    pub ino: Ino,
    pub kind: NodeKind,
}

/// The kind is in the first byte, beside the version.
impl Value for Dentry {
    fn low_bits(&self) -> u8 {
        kind_number(self.kind)
    }

    fn write(&self, to: &mut Vec<u8>) {
        to.extend_from_slice(&packed::id(self.ino.0));
    }

    fn read(low_bits: u8, from: &mut Unpack) -> Option<Dentry> {
        Some(Dentry { kind: *KINDS.get(usize::from(low_bits))?, ino: Ino(from.id()?) })
    }
}

/// An extent of a chunk. Where extents overlap, the one with the later key is visible.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    pub position: u32,
    /// Bytes from `position` to the extent's end, including any gaps of a merged extent.
    pub length: u32,
    /// The slice that the extent stores, and shows whole; `None` for a hole or a reference.
    pub slice: Option<StoredSlice>,
    pub reference: Option<Reference>,
    pub merged: Option<Merged>,
}

/// The extra fields of an extent that replaced others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Merged {
    /// The entry that added the merged extent. The row's key has the index of the newest replaced extent instead. A reference has 0.
    pub added: LogIndex,
    /// The byte ranges that the extent covers, sorted and not adjacent.
    pub ranges: Vec<ChunkRange>,
}

impl Extent {
    /// The extent of one write, or a hole.
    pub fn new(position: u32, length: u32, slice: Option<StoredSlice>) -> Extent {
        Extent { position, length, slice, reference: None, merged: None }
    }

    /// The row of a slice that has left its place, and whose key therefore does not say which entry added it.
    pub fn moved(slice: StoredSlice, length: u32, added: LogIndex) -> Extent {
        let merged = Merged { added, ranges: vec![ChunkRange { position: 0, length }] };
        Extent { merged: Some(merged), ..Extent::new(0, length, Some(slice)) }
    }

    pub fn is_hole(&self) -> bool {
        self.slice.is_none() && self.reference.is_none()
    }

    /// The byte ranges that the extent covers.
    pub fn ranges(&self) -> Vec<ChunkRange> {
        let whole = || vec![ChunkRange { position: self.position, length: self.length }];
        self.merged.as_ref().map_or_else(whole, |merged| merged.ranges.clone())
    }

    /// Length of the slice in bytes.
    pub fn size(&self) -> u32 {
        self.merged.as_ref().map_or(self.length, |merged| merged.ranges.iter().map(|range| range.length).sum())
    }

    /// The slice to which the extent refers, and the bytes that it has of it.
    pub fn referred(&self) -> Option<(SliceId, ChunkRange)> {
        self.reference.map(|Reference { slice, offset }| (slice, ChunkRange { position: offset, length: self.size() }))
    }

    /// The entry that added the extent with this key.
    pub fn added(&self, key: ExtentOrder) -> LogIndex {
        self.merged.as_ref().map_or(key.index, |merged| merged.added)
    }
}

/// The low bits of an extent: one for each field that it has. A hole has none.
mod part {
    pub const SLICE: u8 = 1 << 0;
    /// The slice has an origin bucket.
    pub const ORIGIN: u8 = 1 << 1;
    pub const MERGED: u8 = 1 << 2;
}

/// The low bits flag the parts that are present. Then follow: position; length; the slice's id, time and origin; for a merged
/// extent, the entry that added it and its ranges; the slice's checksums. A reference has the body of a hole.
impl Value for Extent {
    fn fields(&self) -> Vec<Field> {
        let ranges = self.reference.and(self.merged.as_ref()).map(|merged| Field::Ranges(merged.ranges.clone()));
        let of_slice = self.slice.as_ref().and_then(StoredSlice::field);
        of_slice.into_iter().chain(self.reference.map(Field::Reference)).chain(ranges).collect()
    }

    fn set(&mut self, field: Field) -> Option<()> {
        match field {
            Field::StoredLengths(lengths) => self.slice.as_mut()?.set_stored_lengths(lengths),
            Field::Reference(reference) => self.is_hole().then(|| self.reference = Some(reference)),
            Field::Ranges(ranges) => {
                let is_apart = ranges.windows(2).all(|pair| pair[0].end() < pair[1].position);
                let fits =
                    ranges.first()?.position == self.position && ranges.last()?.end().checked_sub(self.position)? == self.length;
                (is_apart && fits && self.reference.is_some()).then(|| self.merged = Some(Merged { added: LogIndex(0), ranges }))
            }
            _ => None,
        }
    }

    fn low_bits(&self) -> u8 {
        let Some(slice) = &self.slice else { return 0 };
        part::SLICE | if slice.origin.is_some() { part::ORIGIN } else { 0 } | if self.merged.is_some() { part::MERGED } else { 0 }
    }

    fn write(&self, to: &mut Vec<u8>) {
        put_number(to, self.position);
        put_number(to, self.length);
        if let Some(StoredSlice { id, time, origin, checksums, .. }) = &self.slice {
            to.extend_from_slice(&packed::id(id.0));
            put_time(to, BASE, Timestamp::from_log_time(*time));
            put_origin(to, *origin);
            if let Some(merged) = &self.merged {
                merged.write(self.position, to);
            }
            put_checksums(to, checksums);
        }
    }

    fn read(low_bits: u8, from: &mut Unpack) -> Option<Extent> {
        let (position, length) = (from.number()?, from.number()?);
        if low_bits == 0 {
            return Some(Extent::new(position, length, None));
        }
        if low_bits & part::SLICE == 0 || low_bits >= part::MERGED << 1 {
            return None;
        }
        let (id, time) = (SliceId(from.id()?), from.time(BASE)?.to_log_time()?);
        let origin = read_origin(low_bits & part::ORIGIN != 0, from)?;
        let merged = if low_bits & part::MERGED != 0 { Some(Merged::read(position, length, from)?) } else { None };
        let slice = StoredSlice::new(id, time, origin, read_checksums(from)?);
        Some(Extent { merged, ..Extent::new(position, length, Some(slice)) })
    }
}

impl Merged {
    /// Appends the entry, the number of ranges, and for each range its distance from the one before and its length.
    fn write(&self, position: u32, to: &mut Vec<u8>) {
        put_number(to, self.added.0);
        put_number(to, self.ranges.len() as u64);
        let mut end = position;
        for range in &self.ranges {
            put_number(to, range.position - end);
            put_number(to, range.length);
            end = range.end();
        }
    }

    /// `None` unless the ranges end where the extent does.
    fn read(position: u32, length: u32, from: &mut Unpack) -> Option<Merged> {
        let added = LogIndex(from.number()?);
        let count: u32 = from.number()?;
        let (mut end, mut ranges) = (position, Vec::new());
        for _ in 0..count {
            let (gap, length): (u32, u32) = (from.number()?, from.number()?);
            let range = ChunkRange { position: end.checked_add(gap)?, length };
            end = range.position.checked_add(length)?;
            ranges.push(range);
        }
        (Some(end) == position.checked_add(length)).then_some(Merged { added, ranges })
    }
}

/// The description of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SessionRow {
    pub info: SessionInfo,
    pub fields: Vec<SessionField>,
}

impl Value for SessionRow {
    fn fields(&self) -> Vec<Field> {
        self.fields.iter().cloned().map(Field::Session).collect()
    }

    fn set(&mut self, field: Field) -> Option<()> {
        let Field::Session(field) = field else { return None };
        self.fields.push(field);
        Some(())
    }

    fn write(&self, to: &mut Vec<u8>) {
        self.info.write(to);
    }

    fn read(low_bits: u8, from: &mut Unpack) -> Option<SessionRow> {
        Some(SessionRow { info: SessionInfo::read(low_bits, from)?, fields: Vec::new() })
    }
}

/// How far a session's requests have been applied and acknowledged (law 10).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Window {
    /// Replies up to this one (inclusive) are dropped.
    pub acknowledged: Sequence,
    /// The last request that was applied.
    pub high: Sequence,
    /// How many `I` rows the session has.
    pub ranges: u32,
}

/// Inode numbers that a session may still use: `next..end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InoRange {
    pub next: u64,
    pub end: u64,
}

/// A client's report about data that it could not commit for a while.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StagedRow {
    pub host: String,
    pub mount: String,
    /// Time of the first report.
    pub since: LogTime,
    pub data: StagedData,
}

/// The volume's totals of bytes and inodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Usage {
    /// Bytes of all committed slices.
    pub bytes: u64,
    /// Inodes, including those that wait for a purge.
    pub inodes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{Outcome, Rank, SessionId};

    fn mutate<T: Value>(hex: &str) {
        let accepted = farshore_mutate::each(&farshore_mutate::unhex(hex), |bytes| decode::<T>(b"key", bytes).is_ok());
        assert!(accepted < farshore_mutate::count(), "no mutation of {hex} was refused");
    }

    /// The golden tests of this crate reach the other kinds through queries.
    #[test]
    fn no_mutation_of_a_row_that_only_entries_read_panics_its_decoder() {
        mutate::<Vec<Outcome>>("100100010a01a4030a140280200080ee89ab0d989bfd0a80ee89ab0d989bfd0a80ee89ab0d989bfd0a18");
        mutate::<InoRange>("100bb702");
        // Counts of issued slice ids, and of links.
        mutate::<u32>("1009");
        mutate::<Sequence>("1001");
        mutate::<(SessionId, Sequence)>(&format!("10{}01", "61".repeat(16)));
        mutate::<(Rank, LogIndex)>("1001020107");
        mutate::<LogIndex>("1007");
        // The progress of a job.
        mutate::<crate::slice_index::ExtentKey>("10020d01");
        mutate::<(farshore_types::Ino, u32)>("100200");
    }

    /// No operation of this version commits such a slice, so the golden history has none.
    #[test]
    fn law_26_the_stored_lengths_of_a_slice_have_golden_bytes() {
        let plain = StoredSlice::new(SliceId(3), LogTime(BASE as u64 * 1_000_000), None, vec![7, 8]);
        let extent = |stored_lengths| Extent::new(1, 2, Some(StoredSlice { stored_lengths, ..plain.clone() }));
        let (body, fields) = (farshore_mutate::hex(&encode(&extent(vec![]))[1..]), "0102020506");
        assert_eq!(farshore_mutate::hex(&encode(&extent(vec![5, 6]))), format!("21{fields}{body}"));
        assert_eq!(decode::<Extent>(b"c", &encode(&extent(vec![5, 6]))).ok(), Some(extent(vec![5, 6])));
        mutate::<Extent>(&format!("21{fields}{body}"));
        for (what, wrong) in [
            ("a later version", format!("31{fields}{body}")),
            ("no field in version 2", format!("2100{body}")),
            ("one length for two blocks", format!("2101020105{body}")),
            ("the field of an inode", format!("21010001{body}")),
        ] {
            assert!(decode::<Extent>(b"c", &farshore_mutate::unhex(&wrong)).is_err(), "{what}");
        }
    }
}
