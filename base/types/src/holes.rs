//! The search for data and holes in a file ([`crate::Query::Seek`]).
//!
//! The order of the variants is part of the wire format: append, never reorder.

use serde::{Deserialize, Serialize};

/// What a search looks for, as `SEEK_DATA` and `SEEK_HOLE` of lseek(2) do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SeekTarget {
    Data,
    /// Every byte from the end of the file on counts as a hole.
    Hole,
}

/// How far a search has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SeekResult {
    Found(u64),
    /// The search has reached its bound, and found nothing below this offset. The client goes on from there.
    NotBefore(u64),
    /// No data follows.
    Nothing,
}
