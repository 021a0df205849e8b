//! Applies the corrections of a recount (decision 0127).
//!
//! The recount has seen an earlier state. Operations since then have changed a wrong count and the true one alike, so a difference is still
//! right, but only once. The row `f` has the index of the last repair, and a recount of a state before that index is refused. A correction
//! that is no difference checks its condition here, and is skipped if that fails.

use super::{Apply, Fail};
use crate::change::Touched;
use crate::inode::Inode;
use crate::key;
use crate::kv::StorageError;
use crate::parts::CORRECTED_JUNCTION;
use crate::row::{Extent, encode};
use crate::slice_index::{self, ExtentKey};
use crate::txn::SharedRead;
use farshore_types::quota::QuotaChange;
use farshore_types::{Correction, ErrorKind, ExtentOrder, Ino, JobId, LogIndex, MAX_REPAIR_ROWS, Repair, SliceId};

/// A count with a difference added; `None` if the result is no count.
fn corrected(count: u32, by: i64) -> Option<u32> {
    u32::try_from(i64::from(count).checked_add(by)?).ok()
}

impl Apply<'_> {
    pub(super) fn repair(&mut self, repair: &Repair) -> Result<(), Fail> {
        if repair.index >= self.index || repair.corrections.iter().map(Correction::rows).sum::<usize>() > MAX_REPAIR_ROWS {
            return Err(ErrorKind::InvalidArgument.into());
        }
        let last: LogIndex = self.txn.row(key::REPAIRED)?.unwrap_or_default();
        // After a failover the same index may name another state.
        if repair.epoch != self.header.lineage.head_id() || repair.index < last || self.transfer()?.is_some() {
            return Err(ErrorKind::Changed.into());
        }
        self.txn.put(key::REPAIRED, encode(&self.index))?;
        // The usage comes first, because a slice that another correction drops is taken off it.
        let (usages, others): (Vec<&Correction>, Vec<&Correction>) =
            repair.corrections.iter().partition(|correction| matches!(correction, Correction::Usage { .. }));
        for correction in usages.into_iter().chain(others) {
            match correction {
                Correction::Usage { bytes, inodes } => self.correct_usage(*bytes, *inodes)?,
                Correction::Subdirectories { ino, by } if self.header.zones.is_some() && by % CORRECTED_JUNCTION == 0 => {
                    self.correct_junctions(*ino, by / CORRECTED_JUNCTION)?;
                }
                Correction::Subdirectories { ino, by } => self.correct_subdirectories(*ino, *by)?,
                Correction::Names { ino, parents } => self.correct_names(*ino, parents, repair.index)?,
                Correction::Orphan { ino } => self.correct_orphan(*ino)?,
                Correction::Reclaim { ino } => {
                    let first = ExtentKey { chunk: 0, order: ExtentOrder::INLINE };
                    self.txn.put(&key::job(JobId::Reclaim(*ino)), encode(&first))?;
                }
                Correction::Reference { slice, ino, chunk, order } => {
                    self.correct_reference(*slice, *ino, ExtentKey { chunk: *chunk, order: *order })?;
                }
                Correction::References { slice, by } => self.correct_references(*slice, *by)?,
                Correction::Quotas => self.change_quota(&QuotaChange::Recount)?,
                Correction::Import { ino } => self.correct_import(*ino)?,
            }
        }
        Ok(())
    }

    fn correct_usage(&mut self, bytes: i64, inodes: i64) -> Result<(), StorageError> {
        let fits = self.usage.bytes.checked_add_signed(bytes).is_some() && self.usage.inodes.checked_add_signed(inodes).is_some();
        if fits { self.charge(bytes, inodes) } else { Ok(()) }
    }

    /// Stores an inode with a new version, so that clients drop what they have cached. Its times stay.
    pub(super) fn put_corrected(&mut self, ino: Ino, mut inode: Inode) -> Result<(), StorageError> {
        inode.version = self.index;
        self.touch(Touched::Inode(ino));
        self.put_inode(ino, &inode)
    }

    fn correct_subdirectories(&mut self, ino: Ino, by: i64) -> Result<(), StorageError> {
        let inode = self.txn.row::<Inode>(&key::inode(ino))?.filter(|inode| inode.is_directory() && inode.nlink > 0);
        let Some(inode) = inode else { return Ok(()) };
        let Some(nlink) = corrected(inode.nlink, by).filter(|nlink| *nlink >= 2) else { return Ok(()) };
        self.put_corrected(ino, Inode { nlink, ..inode })
    }

    /// A rename carries a wrong count to other directories, which the next recount finds. A removed directory gains nothing.
    fn correct_junctions(&mut self, ino: Ino, by: i64) -> Result<(), StorageError> {
        let exists = self.txn.row::<Inode>(&key::inode(ino))?.is_some_and(|inode| inode.is_directory() && !inode.is_removed());
        if exists || by < 0 { self.count_junctions((vec![ino], by)) } else { Ok(()) }
    }

    /// Every change of an inode's names raises its version. So an inode whose version is not above `counted` has these names still.
    fn correct_names(&mut self, ino: Ino, parents: &[(Ino, u32)], counted: LogIndex) -> Result<(), StorageError> {
        let Some(mut inode) = self.txn.row::<Inode>(&key::inode(ino))?.filter(|inode| inode.version <= counted) else {
            return Ok(());
        };
        let names = parents.iter().try_fold(0u32, |sum, (_, names)| sum.checked_add(*names)).filter(|names| *names > 0);
        let (Some(names), Some(&(first, _))) = (names, parents.first()) else { return Ok(()) };
        inode.parent = first;
        if !inode.is_directory() {
            let all = key::links(ino);
            for key in self.txn.keys(&all, &all.end())? {
                self.txn.delete(&key)?;
            }
            for (parent, count) in parents.iter().filter(|_| names > 1) {
                self.txn.put(&key::link(ino, *parent), encode(count))?;
            }
            self.txn.delete(&key::orphan(ino))?;
            (inode.nlink, inode.unnamed) = (names, None);
        }
        self.put_corrected(ino, inode)
    }

    fn correct_orphan(&mut self, ino: Ino) -> Result<(), StorageError> {
        match self.txn.row::<Inode>(&key::inode(ino))? {
            Some(inode) if inode.nlink == 0 => self.orphan(ino),
            _ => self.txn.delete(&key::orphan(ino)),
        }
    }

    fn correct_import(&mut self, ino: Ino) -> Result<(), StorageError> {
        let is_listed = self.txn.row::<Inode>(&key::inode(ino))?.is_some_and(|inode| inode.is_listed_import());
        self.list_import(ino, is_listed)
    }

    fn correct_reference(&mut self, slice: SliceId, ino: Ino, at: ExtentKey) -> Result<(), StorageError> {
        let extent = self.txn.row::<Extent>(&key::extent(ino, at.chunk, at.order))?;
        let refers = extent.and_then(|extent| extent.reference).is_some_and(|reference| reference.slice == slice);
        let key = key::reference(slice, ino, at);
        if refers { self.txn.put(&key, encode(&())) } else { self.txn.delete(&key) }
    }

    /// Drops a detached slice whose count falls to 0, but only if no reference to it is listed either.
    fn correct_references(&mut self, id: SliceId, by: i64) -> Result<(), StorageError> {
        let Some(location) = slice_index::location(&self.txn, id)? else { return Ok(()) };
        let Some(references) = corrected(location.sharing.references, by) else { return Ok(()) };
        if references == 0 && !self.has_none(&key::references(id))? {
            return Ok(());
        }
        self.change_location(id, |location| location.sharing.references = references)?;
        if references == 0 && location.sharing.is_detached {
            self.drop_detached(id)?;
        }
        Ok(())
    }
}
