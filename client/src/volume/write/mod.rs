//! Writing the content of files, and all that defers a change.
//!
//! A write goes into the `buffer` of its inode, which uploads blocks to the `home` bucket and then commits them. A close or an fsync waits for
//! that, and the `flusher` commits what is left. `vouching` looks for lost blocks before an fsync or a copy succeeds.
//!
//! A change can be deferred in three ways, which old clients and their files on disk keep apart. `creations` sends a new file together with
//! its content. `staging` keeps data on disk while its commit is stalled. `writeback` saves changes in a journal, and commits them later.
//!
//! `appends`, `holes` and `sharing` are further kinds of writes. `merging` rewrites chunks that have many extents.

pub(super) mod appends;
pub(super) mod buffer;
pub(super) mod creations;
pub(super) mod flusher;
pub(super) mod holes;
pub(super) mod home;
pub(super) mod merging;
pub(super) mod sharing;
pub(crate) mod staging;
pub(super) mod vouching;
pub(crate) mod writeback;
