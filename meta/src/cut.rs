//! A truncation whose extents are not all removed yet. The file's inode lists it until a job has removed them, and no reader sees them
//! meanwhile.

use crate::slice_index::ExtentKey;
use farshore_types::{CHUNK_SIZE, ExtentOrder};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cut {
    /// The length to which the file was cut.
    pub size: u64,
    /// Extents of this order and above were added after the truncation.
    pub before: ExtentOrder,
}

impl Cut {
    /// Whether the extent with this key, which begins at `position` of its chunk, is cut off.
    pub fn removes(&self, key: ExtentKey, position: u32) -> bool {
        key.order < self.before && u64::from(key.chunk) * CHUNK_SIZE + u64::from(position) >= self.size
    }
}
