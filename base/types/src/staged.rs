//! Data that a client could not commit for a while, as it reports it to the cluster.

use serde::{Deserialize, Serialize};

/// Longest directory or path in [`StagedData`] in bytes, inclusive.
pub const MAX_STAGED_TEXT: usize = 4096;

/// A summary of the uncommitted data that a client holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedData {
    /// The staging directory on the client's host; empty if the data is only in the client's memory.
    pub directory: String,
    /// Files with data that is not committed.
    pub files: u64,
    /// Bytes that are not committed.
    pub bytes: u64,
    /// Paths of conflict copies: staged data of files that were changed or removed before it could be uploaded.
    pub conflicts: Vec<String>,
}
