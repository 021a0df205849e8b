//! Reads the frozen inodes of a source into the pages that its target stages.

use super::Row;
use super::places::onward;
use crate::anchors::{Anchors, way_above};
use crate::inode::{Body, named};
use crate::key;
use crate::kv::{KvRead, StorageError};
use crate::parts::{PINS, part_key, top_row};
use crate::query::{chunk_views, next_chunk};
use crate::quotas::delta::names;
use crate::row::{Dentry, Value, decode, encode};
use crate::txn::{SharedRead, Walk};
use farshore_types::zone::ZoneId;
use farshore_types::{ExtentView, Ino, LockTable, LogIndex, NodeKind, SliceId, Sources, Xattr};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A page ends with the inode that brings it to so many bytes.
const PAGE_BYTES: usize = 256 << 10;
/// Longest page that fits into an entry, inclusive.
pub const MAX_CARGO_BYTES: usize = 3 << 20;

#[derive(Serialize, Deserialize)]
pub(crate) enum Cargo {
    Inode(Box<CarriedInode>),
    /// A member whose parent does not move, with the zone of its name and the anchors above it.
    Head {
        ino: Ino,
        above: ZoneId,
        anchors: Vec<Ino>,
    },
    /// `stays_in` is the zone of a subdirectory that does not move.
    Name {
        parent: Ino,
        #[serde(with = "serde_bytes")]
        name: Vec<u8>,
        ino: Ino,
        kind: NodeKind,
        stays_in: Option<ZoneId>,
    },
    Pin(Ino),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CarriedInode {
    pub ino: Ino,
    /// Without a lease or an inline extent.
    #[serde(with = "serde_bytes")]
    pub row: Vec<u8>,
    pub links: BTreeMap<Ino, u32>,
    pub xattrs: Vec<Xattr>,
    pub locks: LockTable,
    pub chunks: Vec<CarriedChunk>,
    pub packs: Vec<SliceId>,
    /// Those of its slices that some bucket may lack, and theirs in turn (law 32).
    pub sources: BTreeMap<SliceId, Sources>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CarriedChunk {
    pub chunk: u32,
    pub needs_merge: bool,
    pub views: Vec<ExtentView>,
}

/// A member, and the name in it with which a page begins. The empty name stands for the member itself.
pub type CargoCursor = (Ino, Vec<u8>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CargoPage {
    #[serde(with = "serde_bytes")]
    pub bytes: Vec<u8>,
    pub next: Option<CargoCursor>,
}

/// `None` if the bytes are no page.
pub(crate) fn unpack(page: &[u8]) -> Option<Vec<Cargo>> {
    let mut rest = crate::packed::Unpack(page);
    std::iter::from_fn(|| (!rest.0.is_empty()).then(|| Cargo::read(0, &mut rest))).collect()
}

/// A page of the transfer with this number; `None` unless that is open. Every bucket has the slices that were added up to `complete`.
pub fn cargo_page(
    kv: &dyn KvRead,
    number: u64,
    from: &CargoCursor,
    complete: LogIndex,
) -> Result<Option<CargoPage>, StorageError> {
    let Some(members) = super::prepared(kv, number)?.map(|prepared| prepared.waybill.members) else { return Ok(None) };
    let (own, walk, anchors, mut bytes) = (crate::header(kv)?.zone(), Walk::new(kv), Anchors::read(&kv)?, Vec::new());
    let (is_member, mut linked) = (|ino: Ino| members.binary_search(&ino).is_ok(), std::collections::BTreeSet::new());
    for &parent in members.iter().filter(|member| **member >= from.0) {
        let (first, all) = (if parent == from.0 { &from.1[..] } else { b"" }, key::entries(parent));
        if bytes.len() >= PAGE_BYTES {
            return Ok(Some(CargoPage { bytes, next: Some((parent, Vec::new())) }));
        }
        if first.is_empty() {
            carried(&walk, parent, complete)?.write(&mut bytes);
            if kv.bytes(&part_key(PINS, parent))?.is_some() {
                Cargo::Pin(parent).write(&mut bytes);
            }
            if Some(named(&kv, parent)?).is_some_and(|inode| inode.is_directory() && !is_member(inode.parent)) {
                let (above, anchors) = match top_row(&kv, parent)? {
                    Some(top) => (top.above, crate::anchors::of_top(&kv, parent)?),
                    None => (own, anchors.along(&kv, &way_above(&kv, parent)?)?),
                };
                Cargo::Head { ino: parent, above, anchors }.write(&mut bytes);
            }
        }
        for row in SharedRead::rows(&kv, &key::entry(parent, first), &all.end())? {
            let (key, value) = row?;
            let (name, Dentry { ino, kind }) = (key[all.len()..].to_vec(), decode(key, value)?);
            if bytes.len() >= PAGE_BYTES {
                return Ok(Some(CargoPage { bytes, next: Some((parent, name)) }));
            }
            // A file with several names may come in several pages.
            if kind != NodeKind::Directory && linked.insert(ino) {
                carried(&walk, ino, complete)?.write(&mut bytes);
            }
            let stays_in = if kind == NodeKind::Directory && !is_member(ino) { onward(&kv, ino)?.or(Some(own)) } else { None };
            Cargo::Name { parent, name, ino, kind, stays_in }.write(&mut bytes);
        }
    }
    Ok(Some(CargoPage { bytes, next: None }))
}

fn carried(walk: &Walk, ino: Ino, complete: LogIndex) -> Result<Cargo, StorageError> {
    let (mut inode, mut chunks, mut packs) = (named(walk, ino)?, Vec::new(), Vec::new());
    let mut next = (inode.kind() == NodeKind::File).then_some(0);
    while let Some(chunk) = next {
        let needs_merge = walk.bytes(&key::crowded(ino, chunk))?.is_some();
        chunks.push(CarriedChunk { chunk, needs_merge, views: chunk_views(walk, ino, &inode, chunk)? });
        next = next_chunk(walk.kv, ino, chunk)?;
    }
    let (mut open, mut sources) = (Vec::new(), BTreeMap::new());
    for id in chunks.iter().flat_map(|chunk| &chunk.views).map(|view| view.slice.id) {
        packs.extend(walk.bytes(&key::pack(id))?.map(|_| id));
        open.extend(crate::slice_index::find(walk, id)?.map(|(record, _)| (id, record.added)));
    }
    while let Some((id, added)) = open.pop() {
        if added > complete
            && !sources.contains_key(&id)
            && let Some(found) = crate::sources(walk.kv, id, added)?
        {
            open.extend(found.slices.iter().map(|source| (source.slice.id, source.added)));
            sources.insert(id, found);
        }
    }
    match &mut inode.body {
        Body::File { inline, .. } => *inline = None,
        Body::Directory { lease } => *lease = None,
        _ => {}
    }
    let links = if inode.is_directory() || inode.nlink < 2 { BTreeMap::new() } else { names(walk, ino, &inode)? };
    let (xattrs, locks) = (crate::xattrs::all(walk, ino, &inode)?, crate::locks_of(walk.kv, ino)?);
    Ok(Cargo::Inode(Box::new(CarriedInode { ino, row: encode(&inode), links, xattrs, locks, chunks, packs, sources })))
}

/// All that a target has staged.
pub(crate) fn staged(shared: &impl SharedRead) -> Result<Vec<Cargo>, StorageError> {
    let pages = Row::Cargo.all::<serde_bytes::ByteBuf>(shared)?.iter().map(|page| unpack(page)).collect::<Option<Vec<_>>>();
    let damaged = || StorageError::damaged(crate::kv::Space::Shared, &Row::Cargo.key(), "a staged page cannot be read");
    Ok(pages.ok_or_else(damaged)?.into_iter().flatten().collect())
}
