//! Recounts what the state counts, from the rows of one snapshot (decision 0127). It only reads. `apply/repair.rs` applies the
//! corrections that it finds.
//!
//! Other readers stop the node at a row that they cannot trust. A recount reports the row and goes on. Only a failure of the store
//! itself ends it.

mod imports;
pub(crate) mod loans;
mod names;
mod parts;
mod places;
#[cfg(feature = "test-support")]
mod plant;
mod slices;
mod usage;

#[cfg(feature = "test-support")]
pub use plant::{PlantedFault, plant_fault};

use crate::header::{digest, header};
use crate::key::Key;
use crate::kv::{KvRead, Space, StorageError};
use crate::paths::path_of;
use farshore_types::{Correction, FaultKind, Ino, MAX_REPAIR_ROWS, MetadataFault, Recount};
use places::Places;

/// Most faults that a recount lists. Further ones are only counted.
pub const MAX_FAULTS: usize = 1000;
/// A longer path is not shown, so that the result fits into a message.
const PATH_BYTES_MAX: usize = 512;
/// Progress is reported after so many rows.
const PROGRESS_EVERY: u64 = 4096;

/// Recounts a state. `progress` hears how many rows were read so far. The work grows with the state, so `kv` should be a snapshot that no
/// writer waits for.
pub fn recount(kv: &dyn KvRead, progress: &dyn Fn(u64)) -> Result<Recount, StorageError> {
    recount_within(kv, progress, names::OTHER_NAMES_MAX)
}

/// Like [`recount`], but it remembers at most `other_names_max` names of hard links at once.
pub fn recount_within(kv: &dyn KvRead, progress: &dyn Fn(u64), other_names_max: usize) -> Result<Recount, StorageError> {
    let header = header(kv)?;
    let found = Recount { epoch: header.lineage.head_id(), index: header.index, ..Recount::default() };
    let places = Places::default();
    let mut counter = Counter {
        kv,
        header,
        progress,
        rows: 0,
        found,
        places,
        is_store_damaged: false,
        is_tree_broken: false,
        is_freeing_unsafe: false,
    };
    counter.guarded(Counter::check_digest)?;
    counter.count_names(other_names_max)?;
    counter.check_listed_imports()?;
    counter.check_parts()?;
    counter.count_slices()?;
    counter.guarded(Counter::check_usage)?;
    counter.guarded(Counter::check_quotas)?;
    counter.finish()
}

/// A recount in progress.
struct Counter<'a> {
    kv: &'a dyn KvRead,
    header: crate::Header,
    progress: &'a dyn Fn(u64),
    /// The rows that were read so far.
    rows: u64,
    found: Recount,
    places: Places,
    is_store_damaged: bool,
    is_tree_broken: bool,
    /// Whether apply could meet a wrong count while it frees a leak, and stop. Leaks then wait for a later repair.
    is_freeing_unsafe: bool,
}

/// What must be added to a stored count so that it becomes the counted one.
fn difference(counted: u64, stored: u64) -> i64 {
    counted.wrapping_sub(stored) as i64
}

impl Counter<'_> {
    fn fault(&mut self, kind: FaultKind, inode: Option<Ino>, what: String, correction: Option<Correction>) {
        self.is_store_damaged |= kind == FaultKind::Store;
        self.is_tree_broken |= kind == FaultKind::Tree;
        self.found.index_is_broken |= matches!(kind, FaultKind::Store | FaultKind::Slices);
        self.is_freeing_unsafe |= matches!(kind, FaultKind::Slices | FaultKind::References | FaultKind::Usage);
        if self.found.faults.len() == MAX_FAULTS {
            self.found.more_faults += 1;
            return;
        }
        let correction = correction.filter(|correction| correction.rows() <= MAX_REPAIR_ROWS);
        self.found.faults.push(MetadataFault { kind, inode, path: None, what, repairable: correction.is_some(), correction });
    }

    /// Runs a check, and reports a row that it cannot read as a fault.
    fn guarded(&mut self, check: impl FnOnce(&mut Self) -> Result<(), StorageError>) -> Result<(), StorageError> {
        match check(self) {
            Err(error @ StorageError::Damaged { .. }) => {
                self.fault(FaultKind::Store, None, error.to_string(), None);
                Ok(())
            }
            other => other,
        }
    }

    /// Runs a check for each row from `from` (inclusive) to `to` (exclusive).
    fn each_from(
        &mut self,
        (from, to): (&[u8], &[u8]),
        mut check: impl FnMut(&mut Self, &[u8], &[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let kv = self.kv;
        for row in kv.scan(Space::Shared, from, Some(to))? {
            let (key, value) = row?;
            self.guarded(|counter| check(counter, key, value))?;
            self.rows += 1;
            if self.rows.is_multiple_of(PROGRESS_EVERY) {
                (self.progress)(self.rows);
            }
        }
        Ok(())
    }

    /// Runs a check for each row with this tag.
    fn each(
        &mut self,
        tag: u8,
        check: impl FnMut(&mut Self, &[u8], &[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let (from, to) = (Key::tag(tag), Key::tag(tag).end());
        self.each_from((&from[..], &to[..]), check)
    }

    fn has(&self, key: &[u8]) -> Result<bool, StorageError> {
        Ok(self.kv.get(Space::Shared, key)?.is_some())
    }

    fn check_digest(&mut self) -> Result<(), StorageError> {
        if crate::digest_of(self.kv)? != digest(self.kv)? {
            let what = "the rows of this node do not have the digest that the entries gave them".to_owned();
            self.fault(FaultKind::Store, None, what, None);
        }
        Ok(())
    }

    fn finish(mut self) -> Result<Recount, StorageError> {
        for fault in &mut self.found.faults {
            // If this store is damaged, the other nodes have other rows, and a correction of these would make their counts wrong.
            if self.is_store_damaged || (self.is_freeing_unsafe && fault.kind == FaultKind::Leak) {
                (fault.correction, fault.repairable) = (None, false);
            }
            let Some(ino) = fault.inode else { continue };
            match path_of(self.kv, ino) {
                Ok(path) => {
                    fault.path = path.map(|path| farshore_types::name::text(&path)).filter(|path| path.len() <= PATH_BYTES_MAX)
                }
                Err(StorageError::Damaged { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(self.found)
    }
}
