//! A client of a volume: session, caches, data path, and the worker that executes leased copies.
//!
//! - [`Volume`] has the file system's operations on inodes, for the FUSE adapter and for path commands ([`paths`]).
//! - `session` talks to the cluster's leader over one stream, in batched frames. Each operation takes effect exactly
//!   once (law 10), and a new session never resends operations of an old one.
//! - `write` uploads blocks before it commits their metadata. `staged` keeps on disk what does not get through for a while.
//!   `read` verifies the checksum of every block, or of the part that it needs (law 16).
//! - [`CacheWork`] fills the cache on disk before anybody reads, says what is in it, and empties it.
//! - [`Worker`] copies, deletes and lists blocks for the ledger of each cluster of the volume.
//! - [`FsError`] maps errors to errno values.

mod backoff;
mod concurrency;
mod config;
mod counters;
mod error;
#[cfg(test)]
mod fake_bucket;
pub mod fuse;
mod health;
mod invalidation;
mod layout;
pub mod paths;
mod read;
mod session;
mod site;
mod staged;
mod stats;
mod stores;
mod volume;
mod warmup;
mod worker;
mod write;

pub use config::{
    ClientConfig, ClusterEndpoints, DEFAULT_CALL_TIMEOUT, Durable, FreeSpace, HARD, KeySource, MetadataChoice, RegionBucket,
};
pub use counters::{Counters, describe_metrics};
pub use error::{ConnectError, FsError, FsErrorKind};
pub use invalidation::{Invalidation, InvalidationStream};
pub use layout::{BlockRef, Fragment, chunk_fragments};
pub use session::{OpError, Session};
pub use staged::{Export, Exported, StagedListing, export_staged, list_staged};
pub use stats::{MountStats, Timed};
pub use volume::{FileHandle, OpenFlags, READ_MAX, ReadBuffer, ReadData, Recovered, SetAttr, StatFs, Volume};
pub use warmup::{CacheAction, CacheFigures, CacheReport, CacheRequest, CacheStart, CacheTarget, CacheWork};
pub use worker::{DEFAULT_SLOTS, Worker, WorkerError, WorkerOptions};
