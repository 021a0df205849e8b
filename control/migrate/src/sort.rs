//! The sorters of a load or a dump. Their keys are two numbers, and their runs lie in the directory of the work.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::Path;

/// The memory after which a sorter writes a run.
const RUN_BYTES: usize = if cfg!(test) { 4096 } else { 64 << 20 };

pub(crate) type Sorter<T> = farshore_disk::sort::Sorter<(u64, u64), T>;
pub(crate) type Sorted<T> = farshore_disk::sort::Sorted<(u64, u64), T>;

pub(crate) fn sorter_in<T: Serialize + DeserializeOwned>(work: &Path) -> Sorter<T> {
    Sorter::new(tempfile::spooled_tempfile_in(0, work), RUN_BYTES)
}
