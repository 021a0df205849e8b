//! Retraces transfers (law 44). They change the hidden names with which a zone's paths begin. They also part a file from its operations, so
//! the target records every inode that it has got, and the manifest keeps those for which any zone has lost an operation.

use super::ReverseReplay;
use crate::inode::Inode;
use crate::key;
use crate::kv::{KvRead, StorageError};
use crate::moves::Row;
use crate::moves::cargo::{self, Cargo, CarriedChunk, CarriedInode};
use crate::parts::{JUNCTIONS, TOPS, prefix};
use crate::paths::Names;
use crate::row::{decode, key_id};
use crate::txn::SharedRead;
use crate::undo::BeforeImage;
use farshore_types::loss::{LossRecord, LostChunk, LostOperation, LostXattrs, Verb};
use farshore_types::zone::{Carry, top_name};
use farshore_types::{Ino, Sequence, SessionId, SharedEntry};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Once so many changes of paths are recorded, those of earlier transfers are left out. A manifest may then show later names.
const CHANGES_MAX: usize = 1 << 18;

/// The inodes whose rows of one kind an entry has changed, and whether each row existed before.
fn changed(images: &[BeforeImage<'_>], kind: &[u8]) -> Result<BTreeMap<Ino, bool>, StorageError> {
    let rows = images.iter().filter(|image| image.key.starts_with(kind));
    rows.map(|image| Ok((Ino(key_id(image.key, kind.len())?), image.value.is_some()))).collect()
}

impl ReverseReplay {
    /// Absorbs an entry that may have carried out a transfer, and returns its [`Self::arrivals`].
    pub(super) fn pass_transfer(
        &mut self,
        kv: &dyn KvRead,
        entry: &SharedEntry,
        images: &[BeforeImage<'_>],
    ) -> Result<Vec<LossRecord>, StorageError> {
        if self.transfers.len() < CHANGES_MAX { self.follow_paths(kv, entry, images) } else { self.absorb(images) }?;
        self.arrivals(kv, images)
    }

    /// The records of the inodes that the entry with these images has brought, and that have stayed.
    pub(super) fn arrivals(&mut self, kv: &dyn KvRead, images: &[BeforeImage<'_>]) -> Result<Vec<LossRecord>, StorageError> {
        let mut records = vec![];
        for ino in changed(images, &[key::INODE_TAG])?.into_keys() {
            if crate::arrived_at(kv, ino)? == Some(self.next) {
                records.extend(self.chunks(kv, ino)?.into_iter().map(LossRecord::Chunk));
                records.extend(self.xattrs(kv, ino)?.map(LossRecord::Xattrs));
            }
        }
        Ok(records)
    }

    /// Absorbs the images, and compares the paths before and after them. See [`LostOperation::is_of_transfer`].
    fn follow_paths(&mut self, kv: &dyn KvRead, entry: &SharedEntry, images: &[BeforeImage<'_>]) -> Result<(), StorageError> {
        let (forwards, mut tops, mut junctions) = (changed(images, &Row::Forward.key())?, vec![], vec![]);
        for top in changed(images, &prefix(TOPS))?.into_keys().filter(|top| !forwards.contains_key(top)) {
            tops.push((top, self.path(kv, top, b"")?));
        }
        for (ino, _) in changed(images, &prefix(JUNCTIONS))?.into_iter().filter(|(_, existed)| !existed) {
            junctions.push((Verb::Mkdir, Some(ino), self.path(kv, ino, b"")?, None));
        }
        self.absorb(images)?;
        let mut renames = vec![];
        for (top, to) in tops {
            let from = self.path(kv, top, b"")?;
            renames.extend((from != to).then_some((Verb::Rename, None, from, to)));
        }
        // One new top may have lain below another.
        renames.sort_by_key(|(_, _, from, _)| Reverse(from.as_ref().map(Vec::len)));
        for ((verb, ino, path, to), number) in renames.into_iter().chain(junctions).zip(u128::from(self.next.0) << 64..) {
            self.transfers.push(LostOperation {
                epoch: entry.epoch,
                index: self.next,
                time: entry.time,
                session: SessionId(number.to_be_bytes()),
                sequence: Sequence(0),
                host: String::new(),
                acknowledged: false,
                verb,
                ino,
                path,
                to,
                ranges: vec![],
            });
        }
        Ok(())
    }

    /// The records of the inodes that are staged here. Their source may have given them up just before the history ended.
    pub fn staged(&mut self, kv: &dyn KvRead) -> Result<Vec<LossRecord>, StorageError> {
        let (own, mut names, mut inodes, mut records) = (crate::header(kv)?.zone(), Names::new(), vec![], vec![]);
        for cargo in cargo::staged(&kv)? {
            match cargo {
                Cargo::Inode(carried) => inodes.push(*carried),
                Cargo::Head { ino, above, .. } => names.extend((above != own).then(|| (ino, (Ino::ROOT, top_name(above, ino))))),
                Cargo::Name { parent, name, ino, .. } => drop(names.insert(ino, (parent, name))),
                Cargo::Pin(_) => {}
            }
        }
        if let (Some(Carry { rename, .. }), [file]) = (kv.row(&Row::Carry.key())?, &inodes[..]) {
            names.extend(rename.names().pop().map(|(parent, name)| (file.ino, (parent, name.to_vec()))));
        }
        for CarriedInode { ino, row, xattrs, chunks, .. } in inodes {
            let (end, attr) = (self.end, decode::<Inode>(&key::inode(ino), &row)?.attr(ino));
            if attr.is_orphan() {
                continue;
            }
            let path = crate::paths::path_with(kv, &names, ino)?;
            for CarriedChunk { chunk, views, .. } in chunks {
                self.files.insert(ino);
                records.push(LossRecord::Chunk(LostChunk { end, attr: attr.clone(), path: path.clone(), chunk, extents: views }));
            }
            records.extend((!xattrs.is_empty()).then_some(LossRecord::Xattrs(LostXattrs { end, ino, path, xattrs })));
        }
        Ok(records)
    }
}
