//! A truncation or a punch whose extents are not all removed yet. The file's inode lists it until a job has removed them, and no reader sees them
//! meanwhile.

use crate::slice_index::ExtentKey;
use farshore_types::{ExtentOrder, file_offset};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cut {
    /// The length to which the file was cut, or the start of the first chunk that a punch has emptied.
    pub size: u64,
    /// Extents of this order and above were added after the cut.
    pub before: ExtentOrder,
    /// The first chunk behind those that a punch has emptied; `None` for a truncation.
    pub end: Option<u32>,
}

impl Cut {
    /// Whether the extent with this key, which begins at `position` of its chunk, is cut off.
    pub fn removes(&self, key: ExtentKey, position: u32) -> bool {
        let is_before_end = self.end.is_none_or(|end| key.chunk < end);
        key.order < self.before && file_offset(key.chunk, position) >= self.size && is_before_end
    }

    /// Whether this cut removes all that an earlier one does.
    pub fn includes(&self, earlier: &Cut) -> bool {
        self.size <= earlier.size && self.end.is_none_or(|end| earlier.end.is_some_and(|its| its <= end))
    }
}
