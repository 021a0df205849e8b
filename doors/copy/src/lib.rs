//! `farshore sync`: makes one tree of files or objects like another. docs/guides/SYNC.md is its manual.
//!
//! Each side is a [`Store`]: a [`Directory`] of this machine, a [`VolumeDirectory`] or a [`Bucket`]. A store lists its entries in the
//! byte order of their keys, so [`sync`] merges two listings and holds neither. It copies while it lists. It deletes only after both
//! listings have ended without an error, and keeps the keys for that in a temporary file.
//!
//! This crate has nothing to do with `syncer`, which tracks the blocks that a region's bucket lacks.

mod bucket;
mod check;
mod content;
mod directory;
mod entry;
mod error;
pub mod import;
mod job;
mod merge;
mod monitor;
mod options;
mod pattern;
mod run;
mod selection;
mod stack;
mod store;
mod volume;
mod walk;

pub use bucket::Bucket;
pub use content::{Content, PART_BYTES, Part};
pub use directory::Directory;
pub use entry::{Entry, Kind, Permissions};
pub use error::{Error, ErrorKind};
pub use monitor::{Counts, Event, Monitor};
pub use options::{Options, Replace};
pub use pattern::Pattern;
pub use run::sync;
pub use selection::{Rule, Selection};
pub use store::{Attributes, Listing, Missing, Reader, Scan, Store};
pub use volume::VolumeDirectory;
