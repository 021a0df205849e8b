//! Imported files, whose bytes are an object of another program (decision 0138, docs/guides/IMPORT.md).
//!
//! Such a file has a [`Reference`] and no slices. The client makes up a slice for each chunk from a hash of the reference (`file`), so that
//! readahead, the caches and cache groups treat its blocks like any others. Only the fetch differs (`fetch`): it reads the one version that
//! the reference names, with credentials that this machine has for that address ([`ImportCredentials`]).

mod credentials;
mod fetch;
mod file;
mod reference;
#[cfg_attr(not(feature = "s3"), path = "no_sources.rs")]
mod sources;

pub use credentials::{CREDENTIALS_VARIABLE, ImportCredentials, ImportCredentialsError, is_same_bucket};
pub(crate) use fetch::Imports;
pub(crate) use file::{ChunkId, ImportedFile};
pub use reference::Reference;
