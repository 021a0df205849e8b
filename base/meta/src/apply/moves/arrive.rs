//! The target of a transfer stages its cargo, and turns that into rows once zone 0 has committed it. A junction and its top that come to
//! lie in one zone become a plain directory again.

use crate::anchors::{Anchors, way_above};
use crate::apply::{Apply, Fail};
use crate::inode::Moved;
use crate::inode::{Body, InlineExtent, Inode};
use crate::key;
use crate::kv::StorageError;
use crate::moves::Row;
use crate::moves::cargo::{self, Cargo, CarriedChunk, CarriedInode};
use crate::packs::PackRow;
use crate::parts::{PINS, SPREADING, TOPS, junctions_at, part_key, top_row};
use crate::plant::{self, MetaFault};
use crate::row::{Dentry, Extent, StoredSlice, decode, encode};
use crate::slice_index::{self, Sharing, SliceLocation};

use farshore_types::zone::{Notice, Obstacle, ZoneId};
use farshore_types::{ChunkRange, ErrorKind, ExtentOrder, ExtentView, Ino, InodeFlags, LogIndex, Sequence, SliceId};
use std::collections::{BTreeMap, BTreeSet};

/// The source, and the slices that have come from it so far. It has lent each of them once.
struct Loans {
    from: ZoneId,
    slices: BTreeSet<SliceId>,
}

impl Apply<'_> {
    pub(super) fn stage(&mut self, page: u32, bytes: &[u8]) -> Result<(), Fail> {
        let is_settled = self.is_settled()?;
        for cargo in cargo::unpack(bytes).ok_or(ErrorKind::InvalidArgument)? {
            let obstacle = match cargo {
                Cargo::Inode(carried) if !is_settled => (carried.ino, Obstacle::Busy),
                Cargo::Name { parent, ino, stays_in, .. } if stays_in == Some(self.header.zone()) => {
                    match top_row(&self.txn, ino)? {
                        Some(top) if top.hold.is_none() => continue,
                        _ => (parent, Obstacle::Busy),
                    }
                }
                _ => continue,
            };
            return Ok(self.refuse_transfer(vec![obstacle])?);
        }
        Ok(self.txn.put(&Row::Cargo.of(page), encode(&serde_bytes::ByteBuf::from(bytes)))?)
    }

    pub(super) fn arrive(&mut self, from: ZoneId) -> Result<(), StorageError> {
        let (own, known) = (self.header.zone(), Anchors::read(&self.txn)?);
        let (mut inodes, mut heads, mut left) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
        for cargo in cargo::staged(&self.txn)? {
            match cargo {
                Cargo::Inode(carried) => drop(inodes.insert(carried.ino, carried)),
                Cargo::Pin(ino) => self.txn.put(&part_key(PINS, ino), encode(&()))?,
                Cargo::Head { ino, above, anchors } => drop(heads.insert(ino, (above, anchors))),
                Cargo::Name { parent, name, ino, kind, stays_in } => {
                    self.txn.put(&key::entry(parent, &name), encode(&Dentry { ino, kind }))?;
                    left.extend(stays_in.map(|zone| (ino, parent, zone)));
                }
            }
        }
        let joining = left.iter().filter(|(.., zone)| *zone == own).map(|(ino, ..)| ino);
        joining.chain(inodes.keys()).try_for_each(|ino| self.clear_anchors(*ino))?;
        let mut loans = Loans { from, slices: BTreeSet::new() };
        for (ino, carried) in inodes {
            let mut inode = self.arrived_inode(&carried, from)?;
            if let Some((above, _)) = heads.get(&ino) {
                self.place_head((ino, &mut inode), *above)?;
            }
            self.unpack(*carried, inode, &mut loans)?;
        }
        for (ino, parent, zone) in left {
            if zone == own { self.join_top(ino, parent) } else { self.put_junction(ino, parent, zone).map(drop) }?;
        }
        for (ino, (_, anchors)) in heads.iter().filter(|(_, (above, _))| *above != own) {
            self.replace_anchors(*ino, anchors)?;
            self.note_foreign_anchors(&known, anchors)?;
        }
        Ok(())
    }

    fn arrived_inode(&self, carried: &CarriedInode, from: ZoneId) -> Result<Inode, StorageError> {
        let mut inode: Inode = decode(&key::inode(carried.ino), &carried.row)?;
        let (version, mut trail) = (inode.shown_version(), inode.moved.take().map(|moved| moved.trail).unwrap_or_default());
        trail.retain(|zone| *zone != self.header.zone());
        trail.push(from);
        // Its creator has the reply by now, and its sequences here are others.
        inode.unnamed.iter_mut().for_each(|unnamed| unnamed.sequence = Sequence(0));
        inode.flags.set(InodeFlags::TOP, false);
        Ok(Inode { version: self.index, moved: Some(Box::new(Moved { arrived: self.index, version, trail })), ..inode })
    }

    /// Lets a directory take the place of its junction, or else makes it a top.
    fn place_head(&mut self, (ino, inode): (Ino, &mut Inode), above: ZoneId) -> Result<(), StorageError> {
        if above != self.header.zone() {
            inode.parent = Ino::ROOT;
            return self.put_top((ino, inode), above, None);
        }
        inode.parent = self.named_inode(ino)?.parent;
        self.count_junctions((way_above(&self.txn, ino)?, -1))?;
        self.drop_junction(ino).map(drop)
    }

    fn join_top(&mut self, ino: Ino, parent: Ino) -> Result<(), StorageError> {
        let mut inode = Inode { parent, ..self.named_inode(ino)? };
        inode.flags.set(InodeFlags::TOP, false);
        self.txn.delete(&part_key(TOPS, ino))?;
        self.put_corrected(ino, inode)?;
        self.count_junctions((way_above(&self.txn, ino)?, junctions_at(&self.txn, ino)?.cast_signed()))
    }

    fn unpack(&mut self, carried: CarriedInode, mut inode: Inode, loans: &mut Loans) -> Result<(), StorageError> {
        let CarriedInode { ino, links, xattrs, mut locks, chunks, packs, sources, row: _ } = carried;
        links.iter().try_for_each(|(parent, count)| self.txn.put(&key::link(ino, *parent), encode(count)))?;
        self.copy_xattrs(ino, &mut inode, xattrs)?;
        chunks.into_iter().try_for_each(|chunk| self.unpack_chunk((ino, &mut inode), chunk, &packs, loans))?;
        for (slice, mut sources) in sources {
            sources.slices.iter_mut().for_each(|source| source.added = self.index);
            self.txn.put(&key::sources(self.index, slice), encode(&sources))?;
        }
        // A session may have ended since the cargo was read.
        for session in Vec::from_iter(locks.held.iter().chain(&locks.waiting).map(|lock| lock.session)) {
            if !self.is_open(session)? || plant::has(MetaFault::LocksLeftBehind) {
                locks.remove_session(session);
            }
        }
        self.replace_locks(ino, &locks)?;
        if inode.flags.has_any(InodeFlags::SPREADS) {
            self.txn.put(&part_key(SPREADING, ino), encode(&()))?;
        }
        if inode.nlink == 0 {
            self.orphan(ino)?;
        }
        self.delete_present(&Row::Forward.of(ino.0))?;
        self.index_import(ino, &inode)?;
        self.txn.put(&key::inode(ino), encode(&inode))?;
        self.charge(0, 1)
    }

    /// Each extent becomes a reference, except one that can be inline. All get orders below those of any later write.
    fn unpack_chunk(
        &mut self,
        (ino, inode): (Ino, &mut Inode),
        carried: CarriedChunk,
        packs: &[SliceId],
        loans: &mut Loans,
    ) -> Result<(), StorageError> {
        let CarriedChunk { chunk, needs_merge, views } = carried;
        for (view, sub) in views.into_iter().zip(1..) {
            let (id, length) = (view.slice.id, view.slice.size);
            if let Some(slice) = self.borrow(&view, loans)? {
                let is_inline =
                    (chunk, sub) == (0, 1) && view.ranges == [ChunkRange { position: 0, length }] && !packs.contains(&id);
                let sharing = Sharing { references: 0, is_detached: !is_inline };
                self.change_slice_index(id, |row, at| row.put(at, SliceLocation { ino, row: None, sharing }))?;
                if let (Body::File { inline, .. }, true) = (&mut inode.body, is_inline) {
                    *inline = Some(InlineExtent { length, added: self.index, slice });
                    continue;
                }
                self.txn.put(&key::detached(id), encode(&Extent::moved(slice, length, self.index)))?;
                if packs.contains(&id) {
                    self.txn.put(&key::pack(id), encode(&PackRow { writer: None, size: length, parts: Vec::new() }))?;
                }
            }
            self.copy_extents(ino, chunk, &[ExtentView { order: ExtentOrder { index: LogIndex(0), sub }, ..view }])?;
        }
        if needs_merge {
            self.extents_changed(ino, chunk, true);
        }
        Ok(())
    }

    /// Returns the slice of an extent if the caller must store it. The loan of one that this zone has already is repaid at once.
    fn borrow(&mut self, view: &ExtentView, loans: &mut Loans) -> Result<Option<StoredSlice>, StorageError> {
        let id = view.slice.id;
        if id == SliceId::HOLE || !loans.slices.insert(id) {
            return Ok(None);
        }
        if slice_index::location(&self.txn, id)?.is_some() {
            return self.notify(loans.from, Notice::Repaid(id)).map(|()| None);
        }
        if loans.from != ZoneId::of_id(id.0) {
            self.txn.put(&Row::Lender.of(id.0), encode(&loans.from))?;
        }
        let (checksums, stored_lengths) = (view.slice.checksums.clone(), view.stored_lengths.clone());
        Ok(Some(StoredSlice { id, time: self.header.time, origin: view.origin, checksums, stored_lengths }))
    }
}
