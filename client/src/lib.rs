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
//! The feature `fuse`, which is on by default, adds the module `fuse`, which mounts the [`Volume`] that [`FileSystem::volume`] returns.
//! Nothing else depends on it.
//!
//! # Logs and metrics
//!
//! The library logs through `tracing`. At the level `debug`, each call on a path or a file has a span `call` with its operation and its
//! path, and each request of the kernel has a span `fuse`. Metrics go to the recorder of the crate `metrics`, if the program has installed
//! one; [`describe_metrics`] gives it their help texts. `farshore_library_failures_total` and `farshore_fuse_failures_total` count the
//! failures by operation and errno.

mod backoff;
mod buckets;
mod config;
mod connecting;
mod copies;
mod counters;
mod error;
pub mod fs;
#[cfg(feature = "fuse")]
pub mod fuse;
mod hints;
mod invalidation;
mod layout;
mod paths;
mod session;
mod stats;
mod timer;
mod user;
mod volume;
mod warmup;
mod worker;

pub use config::{CacheGroupOptions, Consistency, HARD};
pub use connecting::{AccessError, ConnectOptions, connect};
pub use counters::describe_metrics;
pub use error::{ConnectError, FsError, FsErrorKind};
pub use farshore_codec::{KeyError, KeyFile};
pub use fs::FileSystem;
pub use volume::{READ_MAX, StatFs, Volume};

/// What only Farshore's own crates use. It may change in any release, and so may the hidden methods of the public types.
#[doc(hidden)]
pub mod internal {
    pub use crate::buckets::keeper::NodeKeeper;
    pub use crate::config::{
        ClientConfig, ClusterEndpoints, DEFAULT_CALL_TIMEOUT, Durable, FreeSpace, KeySource, MetadataChoice, RegionBucket,
        TransferLimits,
    };
    pub use crate::error::OpError;
    pub use crate::fs::uses::Use;
    pub use crate::invalidation::{Invalidation, InvalidationStream};
    pub use crate::layout::{BlockRef, Fragment, chunk_fragments};
    pub use crate::session::{Session, histories, promises, streams};
    pub use crate::stats::MountStats;
    pub use crate::timer::Timed;
    pub use crate::user::process_owner;
    pub use crate::volume::read::imported;
    pub use crate::volume::write::staging::{Export, Exported, JournalListing, export_staged, list_journals, list_staged};
    pub use crate::volume::write::writeback::rules::{self as writeback, WriteBackOptions};
    pub use crate::volume::{ATTRIBUTE_TTL, FileHandle, OpenFlags, ReadBuffer, Reading, Recovered, SetAttr};
    pub use crate::warmup::{CacheAction, CacheFigures, CacheReport, CacheRequest, CacheStart, CacheTarget, CacheWork};
    pub use crate::worker::{DEFAULT_SLOTS, Worker, WorkerError, WorkerOptions};

    /// How long a runtime should keep a thread for blocking calls that has no work. Tokio uses its threads in turn, so with its own 10 s a
    /// few calls a second keep all that a burst has ever started. Each holds on to megabytes that it has allocated.
    pub const THREAD_IDLE_MAX: std::time::Duration = std::time::Duration::from_millis(100);

    pub mod connecting {
        pub use crate::connecting::{
            Placement, SCHEME, TokenAccess, VolumeUrl, any_volume, hostname, nearer_region, responsive_first, token_credentials,
            volume_record,
        };
        pub use crate::hints::{HintFile, SYSTEM_CACHE_DIR, state_dir};
    }

    pub mod copies {
        pub use crate::copies::{Attributes, OWNER_BITS, SHARED_BITS, Step};
    }

    #[cfg(feature = "fuse")]
    pub mod fuse {
        pub use crate::fuse::control::{ControlError, MountControl};
        pub use crate::fuse::kernel::{
            MountLine, is_dead, is_mounted, mount_on, mount_point, mounts_of, our_mounts, remount, unmount_dir,
        };
    }

    pub mod paths {
        pub use crate::paths::{IMPLICIT, Links, PathError, Removal, Walk, remove, resolve};
    }
}
