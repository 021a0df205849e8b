//! Operations on names and attributes. `entries` looks names up, lists, makes, renames and removes them.

#[cfg(feature = "fuse")]
pub(super) mod atime;
pub(super) mod attributes;
pub(super) mod clones;
pub(super) mod entries;
pub(super) mod queries;
pub(super) mod removals;
pub(super) mod sending;
mod tree;
pub(super) mod unnamed;
pub(super) mod walk;
pub(super) mod xattrs;
