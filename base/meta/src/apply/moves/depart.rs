//! The source of a committed transfer replaces the frozen inodes by forwards. The subdirectories that stay become tops.

use crate::anchors::{Anchors, way_above};
use crate::apply::Apply;
use crate::inode::{Body, Inode};
use crate::kv::StorageError;
use crate::moves::{Prepared, Row};
use crate::parts::{COUNTS, PINS, SPREADING, TOPS, junctions_at, part_key, top_row};
use crate::row::{Dentry, Extent, decode, encode};
use crate::txn::SharedRead;
use crate::{Event, Scope, Touched, key};
use farshore_types::zone::ZoneId;
use farshore_types::{Ino, InodeFlags, LockTable, NodeKind};
use std::collections::{BTreeMap, BTreeSet};

/// The rows that leave. All are read before the first is deleted, because a scan is slow after many writes.
#[derive(Default)]
struct Leaving {
    inodes: BTreeMap<Ino, Inode>,
    extents: Vec<(Ino, Vec<u8>, Extent)>,
    other_keys: Vec<Vec<u8>>,
}

impl Apply<'_> {
    pub(super) fn depart(&mut self, to: ZoneId) -> Result<(), StorageError> {
        let Prepared { waybill, left, .. } = self.txn.row(&Row::Prepared.key())?.unwrap_or_default();
        let (leaving, known) = (self.leaving(&waybill.members)?, Anchors::read(&self.txn)?);
        let (mut new_tops, mut junctions, mut homes) = (Vec::new(), Vec::new(), Vec::new());
        for (ino, _) in left.iter().filter(|(_, zone)| *zone == self.header.zone()) {
            new_tops.push((*ino, known.along(&self.txn, &way_above(&self.txn, *ino)?)?));
        }
        for (ino, inode) in leaving.inodes.iter().filter(|(_, inode)| inode.is_directory()) {
            let mut anchors = known.along(&self.txn, &[vec![*ino], way_above(&self.txn, *ino)?].concat())?;
            anchors.retain(|anchor| anchor != ino);
            homes.extend((!anchors.is_empty() || known.contain(&self.txn, *ino)?).then_some((*ino, anchors)));
            let keeps_name = top_row(&self.txn, *ino)?.is_none() && !leaving.inodes.contains_key(&inode.parent);
            junctions.extend(keeps_name.then_some((*ino, inode.parent)));
        }
        waybill.members.iter().try_for_each(|member| self.clear_anchors(*member))?;
        for (ino, zone) in left {
            self.count_junctions((way_above(&self.txn, ino)?, -junctions_at(&self.txn, ino)?.cast_signed()))?;
            if zone == self.header.zone() { self.split_off(ino, to) } else { self.drop_junction(ino).map(drop) }?;
        }
        self.give_up(leaving, to)?;
        junctions.into_iter().try_for_each(|(ino, parent)| self.put_junction(ino, parent, to).map(drop))?;
        new_tops.iter().try_for_each(|(top, anchors)| self.replace_anchors(*top, anchors).map(drop))?;
        // The meter must not take the following rows for those of the tops that have left.
        self.settle_usage()?;
        // What was removed from these directories stays here, and within the reach of the same tokens.
        homes.iter().try_for_each(|(ino, anchors)| self.put_anchors(*ino, anchors))
    }

    fn leaving(&self, members: &[Ino]) -> Result<Leaving, StorageError> {
        let (mut leaving, mut inos) = (Leaving::default(), BTreeSet::from_iter(members.iter().copied()));
        for all in members.iter().map(|member| key::entries(*member)) {
            for row in self.txn.rows(&all, &all.end())? {
                let (key, value) = row?;
                let Dentry { ino, kind } = decode(key, value)?;
                inos.extend((kind != NodeKind::Directory).then_some(ino));
                leaving.other_keys.push(key.to_vec());
            }
        }
        for ino in inos {
            let (inode, extents) = (self.named_inode(ino)?, self.extents(&key::extents(ino), &key::extents(ino).end())?);
            let kinds = [
                (inode.flags.has_any(InodeFlags::XATTRS), key::xattrs(ino)),
                (inode.nlink > 1, key::links(ino)),
                (!extents.is_empty(), key::crowded_in(ino)),
            ];
            for (_, all) in kinds.into_iter().filter(|(may_have, _)| *may_have) {
                leaving.other_keys.extend(self.txn.keys(&all, &all.end())?);
            }
            leaving.extents.extend(extents.into_iter().map(|(key, extent)| (ino, key, extent)));
            leaving.inodes.insert(ino, inode);
        }
        Ok(leaving)
    }

    fn split_off(&mut self, ino: Ino, above: ZoneId) -> Result<(), StorageError> {
        let mut inode = Inode { parent: Ino::ROOT, ..self.named_inode(ino)? };
        self.put_top((ino, &mut inode), above, None)?;
        self.put_corrected(ino, inode)
    }

    fn give_up(&mut self, Leaving { mut inodes, extents, other_keys }: Leaving, to: ZoneId) -> Result<(), StorageError> {
        let take_inline = |inode: &mut Inode| if let Body::File { inline, .. } = &mut inode.body { inline.take() } else { None };
        let inlines = Vec::from_iter(inodes.values_mut().filter_map(take_inline));
        let shown =
            extents.iter().filter_map(|(_, _, it)| it.slice.as_ref().map(|slice| slice.id).or(it.reference.map(|to| to.slice)));
        for slice in BTreeSet::from_iter(shown.chain(inlines.iter().map(|inline| inline.slice.id))) {
            self.lend(slice, to)?;
        }
        inlines.into_iter().try_for_each(|inline| self.drop_slice(inline.slice, inline.length, inline.added))?;
        extents.into_iter().try_for_each(|(ino, key, extent)| self.drop_extent(ino, &key, extent))?;
        self.changed_chunks.retain(|(ino, _), _| !inodes.contains_key(ino));
        other_keys.iter().try_for_each(|key| self.txn.delete(key))?;
        for (ino, inode) in inodes {
            if inode.is_directory() {
                self.changes.unawaited.extend([inode.scope(ino), Scope::Left { ino, directory: inode.parent }]);
                [TOPS, SPREADING, PINS, COUNTS].into_iter().try_for_each(|kind| self.delete_present(&part_key(kind, ino)))?;
            }
            [key::inode(ino), key::orphan(ino), key::imported(ino)].iter().try_for_each(|key| self.delete_present(key))?;
            self.replace_locks(ino, &LockTable::default())?;
            self.txn.put(&Row::Forward.of(ino.0), encode(&to))?;
            self.charge(0, -1)?;
            self.touch(Touched::Inode(ino));
            self.event(Event::Departed(ino));
        }
        Ok(())
    }
}
