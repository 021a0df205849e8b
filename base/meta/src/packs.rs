//! The rows of packs (decision 0142). `apply/packs.rs` changes them.
//!
//! A pack is a detached slice with one more row, which counts the references to each of its parts. These counts decide only when the pack
//! is repacked, and how often a part can be shared. The slice index alone decides when the pack is dropped.

use crate::key::{self, Key};
use crate::kv::{KvRead, Space, StorageError};
use crate::row::{Extent, decode, key_id};
use crate::slice_index::{self, ExtentKey};
use crate::txn::SharedRead;
use farshore_types::pack::{PackPage, SparsePack};
use farshore_types::{ChunkRange, Ino, JobId, LogIndex, SessionId, Slice, SliceId, join_checksums};
use serde::{Deserialize, Serialize};

/// Most different parts of one pack, inclusive. A file that shares some bytes of a part makes another one.
pub(crate) const MAX_PARTS: usize = 4096;
/// Most packs of one page, and the number of their parts after which it ends.
const PAGE: usize = 1024;
const PAGE_PARTS: usize = 65_536;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PackRow {
    /// The session that has uploaded the pack for its own writes. No other may write a part of it to a file.
    pub writer: Option<SessionId>,
    pub size: u32,
    /// Each with the number of its references, in order. They may overlap.
    #[serde(with = "fixed_width")]
    pub parts: Vec<(ChunkRange, u32)>,
}

/// Each packed file that comes or goes rewrites all parts of its pack. So they are stored in a form that needs no parsing: the position, the
/// length and the references of each, as 32 bits in little-endian order.
mod fixed_width {
    use farshore_types::ChunkRange;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(parts: &[(ChunkRange, u32)], to: S) -> Result<S::Ok, S::Error> {
        let encode = |(part, references): &(ChunkRange, u32)| [part.position, part.length, *references].map(u32::to_le_bytes);
        to.serialize_bytes(parts.iter().map(encode).collect::<Vec<_>>().as_flattened().as_flattened())
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<(ChunkRange, u32)>, D::Error> {
        let (numbers, odd_bytes) = <&[u8]>::deserialize(from)?.as_chunks();
        let ((parts, []), []) = (numbers.as_chunks(), odd_bytes) else { return Err(Error::custom("a part is cut off")) };
        let decoded = parts.iter().map(|part: &[[u8; 4]; 3]| part.map(u32::from_le_bytes));
        Ok(decoded.map(|[position, length, references]| (ChunkRange { position, length }, references)).collect())
    }
}

impl PackRow {
    fn find(&self, part: ChunkRange) -> Result<usize, usize> {
        self.parts.binary_search_by_key(&(part.position, part.length), |(known, _)| (known.position, known.length))
    }

    /// Changes the number of a part's references, and returns the new one.
    pub fn count(&mut self, part: ChunkRange, by: i32) -> u32 {
        let at = self.find(part).unwrap_or_else(|at| {
            self.parts.insert(at, (part, 0));
            at
        });
        let references = self.parts[at].1.saturating_add_signed(by);
        if references == 0 {
            self.parts.remove(at);
        } else {
            self.parts[at].1 = references;
        }
        references
    }

    /// The bytes to which extents refer, in order and apart from each other.
    pub fn live(&self) -> Vec<ChunkRange> {
        let mut live: Vec<ChunkRange> = Vec::new();
        for (part, _) in &self.parts {
            match live.last_mut().filter(|last| last.end() >= part.position) {
                Some(last) => last.length = last.length.max(part.end() - last.position),
                None => live.push(*part),
            }
        }
        live
    }

    pub fn dead_bytes(&self) -> u32 {
        self.live().iter().fold(self.size, |left, range| left.saturating_sub(range.length))
    }
}

/// An extent that refers to a slice.
pub(crate) struct Referrer {
    pub ino: Ino,
    pub at: ExtentKey,
    pub extent: Extent,
    /// The bytes of the slice that it has.
    pub part: ChunkRange,
}

impl Referrer {
    /// The extent that the key of a reference names. A reference without its extent is for `fsck` to find, and must not stop a node.
    pub fn read(shared: &impl SharedRead, reference: &[u8]) -> Result<Option<Referrer>, StorageError> {
        let (slice, ino, at) = key::reference_of(reference)?;
        let Some(extent) = shared.row::<Extent>(&key::extent(ino, at.chunk, at.order))? else { return Ok(None) };
        Ok(extent.referred().filter(|(id, _)| *id == slice).map(|(_, part)| Referrer { ino, at, extent, part }))
    }
}

/// The first extents whose keys of references begin with `prefix`.
pub(crate) fn referrers(shared: &impl SharedRead, prefix: &Key, limit: usize) -> Result<Vec<Referrer>, StorageError> {
    shared
        .rows(prefix, &prefix.end())?
        .take(limit)
        .filter_map(|row| row.and_then(|(key, _)| Referrer::read(shared, key)).transpose())
        .collect()
}

pub(crate) fn contains(whole: ChunkRange, part: ChunkRange) -> bool {
    whole.position <= part.position && part.end() <= whole.end()
}

/// What a client needs in order to repack this slice. `None` unless it is a pack with dead bytes that is not being repacked.
pub(crate) fn sparse(shared: &impl SharedRead, id: SliceId) -> Result<Option<SparsePack>, StorageError> {
    let row = shared.row::<PackRow>(&key::pack(id))?.filter(|row| row.dead_bytes() > 0);
    row.map_or(Ok(None), |row| to_repack(shared, id, row.live()))
}

/// The same for a repack that keeps every byte, as a salvage does.
pub(crate) fn whole(shared: &impl SharedRead, id: SliceId) -> Result<Option<SparsePack>, StorageError> {
    let row = shared.row::<PackRow>(&key::pack(id))?;
    row.map_or(Ok(None), |row| to_repack(shared, id, vec![ChunkRange { position: 0, length: row.size }]))
}

fn to_repack(shared: &impl SharedRead, id: SliceId, live: Vec<ChunkRange>) -> Result<Option<SparsePack>, StorageError> {
    if live.is_empty() || shared.bytes(&key::job(JobId::Repack(id)))?.is_some() {
        return Ok(None);
    }
    with_live(shared, id, live).map(Some)
}

fn with_live(shared: &impl SharedRead, id: SliceId, live: Vec<ChunkRange>) -> Result<SparsePack, StorageError> {
    let (stored, size, _) = slice_index::detached(shared, id)?;
    let checksums = join_checksums(&stored.checksums, &stored.stored_lengths);
    Ok(SparsePack { pack: Slice { id, size, checksums }, live })
}

/// See [`SparsePack`]. `None` also while the pack is being repacked.
pub fn sparse_pack(kv: &dyn KvRead, id: SliceId) -> Result<Option<SparsePack>, StorageError> {
    sparse(&kv, id)
}

/// Packs after this one of which less than half is live, each with the entry that has last changed its references.
pub fn packs_to_repack(kv: &dyn KvRead, after: Option<SliceId>, limit: usize) -> Result<Vec<(SliceId, LogIndex)>, StorageError> {
    let all = Key::tag(key::SPARSE_PACK_TAG);
    let rows = kv.scan(Space::Shared, &after.map_or(all, |id| key::sparse_pack(id).end()), Some(&all.end()))?;
    rows.take(limit).map(|row| row.and_then(|(key, value)| Ok((SliceId(key_id(key, 1)?), decode(key, value)?)))).collect()
}

/// The page of all packs that begins after this one.
pub fn pack_page(kv: &dyn KvRead, after: Option<SliceId>) -> Result<PackPage, StorageError> {
    let (all, mut page, mut parts) = (Key::tag(key::PACK_TAG), PackPage::default(), 0);
    let header = crate::header(kv)?;
    for row in kv.scan(Space::Shared, &after.map_or(all, |id| key::pack(id).end()), Some(&all.end()))? {
        let (key, value) = row?;
        let (id, row) = (SliceId(key_id(key, 1)?), decode::<PackRow>(key, value)?);
        if header.owns_slice(id) && !crate::slice_index::is_lent(&kv, id)? {
            page.totals.packs += 1;
            page.totals.bytes += u64::from(row.size);
            page.totals.dead_bytes += u64::from(row.dead_bytes());
        } else {
            page.shared.push(with_live(&kv, id, row.live())?);
        }
        page.is_moving |= kv.bytes(&key::job(JobId::Repack(id)))?.is_some();
        page.sparse.extend(sparse(&kv, id)?);
        parts += row.parts.len();
        if page.totals.packs as usize + page.shared.len() == PAGE || parts >= PAGE_PARTS {
            page.next = Some(id);
            break;
        }
    }
    Ok(page)
}
