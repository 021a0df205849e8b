//! The slices of files that were open here, or were found under a promise. Each list belongs to one version of its file, so a later open can use it if the
//! cluster answers with the same version: equal versions mean equal content. After a warm-up, the first read of a file asks the
//! cluster nothing more than the open did.
//!
//! The lists of crowded and of wasteful chunks are not kept: a merge replaces them, and the version stays. A repack or a salvage can
//! replace any list. A reader that has missed its invalidation finds the old blocks gone, and asks again.

use crate::session::promises::DEFAULT_METADATA_CACHE;
use farshore_types::promise::FoundSlices;
use farshore_types::{CROWDED, ExtentView, Ino, LogIndex, is_wasteful};
use std::sync::Arc;

/// Most extents in the lists of later chunks. First chunks have at least as many. At the limit, lists that were not used lately are forgotten (law 27).
const EXTENTS_MAX: u64 = 1 << 18;
/// Estimated number of lists, which sizes the tables.
const LISTS: usize = 1 << 16;

/// The slices of one chunk, and the version of the file that has them.
type Listed = (LogIndex, Arc<[ExtentView]>);

#[derive(Clone, Debug)]
struct ByExtents;

impl quick_cache::Weighter<(Ino, u32), Listed> for ByExtents {
    fn weight(&self, _: &(Ino, u32), (_, slices): &Listed) -> u64 {
        slices.len() as u64 + 1
    }
}

type Lists = quick_cache::sync::Cache<(Ino, u32), Listed, ByExtents>;

/// The lists of first chunks lie apart from the others, so that forgetting a file searches those of no small files.
#[derive(Debug)]
pub(super) struct SliceLists([Lists; 2]);

impl Default for SliceLists {
    fn default() -> SliceLists {
        SliceLists([weight_of(DEFAULT_METADATA_CACHE), EXTENTS_MAX].map(|weight| Lists::with_weighter(LISTS, weight, ByExtents)))
    }
}

/// The room for the first chunks of so many files with one extent.
fn weight_of(files: usize) -> u64 {
    (files as u64).saturating_mul(2).max(EXTENTS_MAX)
}

impl super::MetadataCache {
    pub fn found_slices(&self, found: FoundSlices) {
        found.into_iter().for_each(|(ino, version, slices)| self.lists.insert(ino, 0, version, slices.into()));
    }

    pub fn keep_slices_of(&self, files: usize) {
        self.lists.of(0).set_capacity(weight_of(files));
    }
}

impl SliceLists {
    fn of(&self, chunk: u32) -> &Lists {
        &self.0[usize::from(chunk > 0)]
    }

    pub fn get(&self, ino: Ino, chunk: u32, version: LogIndex) -> Option<Arc<[ExtentView]>> {
        let (of, slices) = self.of(chunk).get(&(ino, chunk))?;
        (of == version).then_some(slices)
    }

    pub fn insert(&self, ino: Ino, chunk: u32, version: LogIndex, slices: Arc<[ExtentView]>) {
        if slices.len() < CROWDED && !is_wasteful(&slices, 0) {
            self.of(chunk).insert((ino, chunk), (version, slices));
        }
    }

    pub fn forget(&self, mut inos: Vec<Ino>) {
        inos.sort_unstable();
        inos.iter().for_each(|ino| self.forget_first(*ino));
        self.of(1).retain(|(of, _), _| inos.binary_search(of).is_err());
    }

    pub fn forget_first(&self, ino: Ino) {
        self.of(0).remove(&(ino, 0));
    }

    pub fn clear(&self) {
        self.0.iter().for_each(Lists::clear);
    }
}
