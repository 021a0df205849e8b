//! The engine that copies trees, for `farshore sync`, `cp` and `import`.
//!
//! Each side is a [`Store`]: a [`Directory`] of this machine, a [`VolumeDirectory`] or a [`Bucket`]. A store lists its entries in the
//! byte order of their keys. `run` takes the source's entries in that order, and `job` copies each of them. The commands differ in how they
//! find what the destination has: [`sync`] and [`import`] merge two listings and hold neither, and [`cp`] looks each key up.
//!
//! A sync deletes only after both listings have ended without an error, and keeps the keys for that in a temporary file.
//!
//! This crate has nothing to do with `syncer`, which tracks the blocks that a region's bucket lacks.

mod access;
mod bucket;
mod check;
mod content;
pub mod cp;
mod directory;
mod entry;
mod error;
pub mod import;
mod job;
mod limit;
mod links;
mod merge;
mod monitor;
mod options;
mod outdated;
mod pattern;
mod run;
mod selection;
mod stack;
mod store;
mod sync;
mod volume;
mod walk;

pub use bucket::Bucket;
pub use content::{Content, PART_BYTES, Part};
pub use directory::Directory;
pub use entry::{Entry, Kind, Permissions};
pub use error::{Error, ErrorKind};
pub use farshore_client::internal::copies::Attributes;
pub use limit::{Limit, umask};
pub use monitor::{Counts, Event, Monitor};
pub use options::{Options, Replace};
pub use pattern::Pattern;
pub use selection::{Rule, Selection};
pub use store::{Inherit, Listing, Markers, Missing, OwnNames, Reader, Scan, Segments, Store};
pub use sync::sync;
pub use volume::VolumeDirectory;
