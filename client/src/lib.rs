//! The library with which a program uses a Farshore volume without a mount. Mounts and workers are built on it too.
//!
//! # Connecting
//!
//! A program needs the volume's URL, `farshore://HOST:PORT,HOST:PORT/VOLUME`, and a token file, which an operator makes with
//! `farshore token create VOLUME --read-write --out FILE`. That file names some nodes, so the volume's bare name also does in place of
//! the URL. [`connect`] returns a [`FileSystem`], whose methods are those of `tokio::fs`. The module [`fs`] says when data is durable,
//! and what happens to a file that is dropped.
//!
//! Each example on this page is a file in `client/examples`, and the tests run it against a real deployment.
//!
#![doc = concat!("```no_run\n", include_str!("../examples/files.rs"), "```")]
//!
//! The client follows a new leader, a switchover and a failover by itself, and calls wait meanwhile. It also takes a renewed token from
//! its file. Each change takes effect at most once. After an error with `EIO` it is unknown whether the change has happened.
//!
//! # Large files
//!
//! A [`fs::File`] is read and written at offsets, by many tasks at once. A [`fs::FileStream`] has a position, and implements tokio's
//! `AsyncRead`, `AsyncWrite` and `AsyncSeek`.
//!
#![doc = concat!("```no_run\n", include_str!("../examples/streams.rs"), "```")]
//!
//! # Acting for other users
//!
//! Calls are checked against the permissions of the process's user, who also owns new files. A gateway names a [`fs::Caller`] instead.
//!
#![doc = concat!("```no_run\n", include_str!("../examples/callers.rs"), "```")]
//!
//! # Regions, caches and timeouts
//!
//! [`ConnectOptions`] chooses the region, the cache on disk and the timeouts. A client in a mirror's region reads there, and sends its changes
//! to the primary; [`Consistency`] says what it sees of other regions.
//!
#![doc = concat!("```no_run\n", include_str!("../examples/mirror.rs"), "```")]
//!
//! # Kinds of buckets, and cargo features
//!
//! | buckets | what the program needs |
//! |---|---|
//! | `file://` | nothing |
//! | `s3://` and servers that are compatible with it | the feature `s3`, which is on by default |
//! | `az://` | the crate `farshore-azure`, and a call of `farshore_azure::register()` before it connects |
//! | `gs://` | the crate `farshore-google`, and a call of `farshore_google::register()` |
//! | `opendal://` | the crate `farshore-opendal`, and a call of `farshore_opendal::register()` |
//!
//! The feature `fuse`, which is on by default, adds the module `fuse`, which mounts a [`Volume`]. Nothing else depends on it.
//!
//! # Logs and metrics
//!
//! The library logs through `tracing`. At the level `debug`, each call on a path or a file has a span `call` with its operation and its
//! path, and each request of the kernel has a span `fuse`. Metrics go to the recorder of the crate `metrics`, if the program has installed
//! one; [`describe_metrics`] gives it their help texts. `farshore_library_failures_total` and `farshore_fuse_failures_total` count the
//! failures by operation and errno.
//!
//! # The layers below
//!
//! - [`Volume`] has the operations on inodes, for programs that keep inode numbers as a kernel does. It checks no permissions, its
//!   handles must be released explicitly, and its changes must not be cancelled halfway. [`paths`] resolves paths on it.
//! - [`Session`] talks to the cluster's leader over one stream, in batched frames. Each operation takes effect exactly
//!   once (law 10), and a new session never resends operations of an old one.
//! - `write` uploads blocks before it commits their metadata. `staged` keeps on disk what does not get through for a while.
//!   `read` verifies the checksum of every block, or of the part that it needs (law 16).
//! - [`Volume::enable_writeback`] keeps changes back in a journal on the client's disk. [`writeback`] has the rules for that.
//! - [`CacheWork`] fills the cache on disk before anybody reads, says what is in it, and empties it.
//! - [`Worker`] copies, deletes and lists blocks for the ledger of each cluster of the volume.
//! - [`FsError`] maps errors to errno values.

mod backoff;
mod buckets;
mod config;
pub mod connecting;
#[doc(hidden)]
pub mod copies;
mod counters;
mod error;
pub mod fs;
#[cfg(feature = "fuse")]
pub mod fuse;
mod invalidation;
mod layout;
pub mod paths;
mod session;
mod stats;
mod timer;
mod user;
mod volume;
mod warmup;
mod worker;

pub use config::{
    CacheGroupOptions, ClientConfig, ClusterEndpoints, Consistency, DEFAULT_CALL_TIMEOUT, Durable, FreeSpace, HARD, KeySource,
    MetadataChoice, RegionBucket, TransferLimits,
};
pub use connecting::{AccessError, ConnectOptions, connect};
pub use counters::{Counters, describe_metrics};
pub use error::{ConnectError, FsError, FsErrorKind, OpError};
pub use farshore_codec::{KeyError, KeyFile};
pub use fs::FileSystem;
pub use invalidation::{Invalidation, InvalidationStream};
pub use layout::{BlockRef, Fragment, chunk_fragments};
pub use session::{Session, streams};
#[doc(hidden)]
pub use session::{histories, promises};
pub use stats::MountStats;
pub use timer::Timed;
#[doc(hidden)]
pub use user::process_owner;
pub use volume::read::imported;
pub use volume::write::staging::{Export, Exported, JournalListing, StagedListing, export_staged, list_journals, list_staged};
pub use volume::write::writeback::rules as writeback;
pub use volume::{
    ATTRIBUTE_TTL, FileHandle, OpenFlags, READ_MAX, ReadBuffer, ReadData, Reading, Recovered, SetAttr, StatFs, Volume,
};
pub use warmup::{CacheAction, CacheFigures, CacheReport, CacheRequest, CacheStart, CacheTarget, CacheWork};
pub use worker::{DEFAULT_SLOTS, Worker, WorkerError, WorkerOptions};
pub use writeback::WriteBackOptions;
