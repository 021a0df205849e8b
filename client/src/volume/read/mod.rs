//! Reading the content of files.
//!
//! `content` finds the blocks of a range, and lays this client's uncommitted writes over them. `blocks` gets each block from a cache, from
//! the cache `group` or from a bucket. `at_once` has the reads that need no wait. `sources` reads what no bucket has from older slices, and
//! `imports` and `imported` read the objects of other programs.

pub(super) mod at_once;
pub(crate) mod blocks;
pub(super) mod content;
pub(super) mod file_blocks;
pub(super) mod group;
pub mod imported;
pub(super) mod imports;
pub(super) mod sources;
