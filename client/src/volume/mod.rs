//! The file system's operations on inodes, for the FUSE adapter and the path commands.
//!
//! Owns the session, the buckets, the open inodes and their writers. A read-only volume refuses changes at once,
//! without asking the cluster.
//!
//! `names`, `read` and `write` have the operations. They share `files` and `table`, which have the open files, and `cache`, which decides
//! what the client may answer without the cluster. `consistency` says at which cluster the client reads, and `takeover` passes the session and
//! the open files to another process. `zones` shows the parts of all zones as one tree.

mod cache;
mod connect;
mod consistency;
mod files;
mod locks;
mod names;
mod observer;
mod quotas;
pub(crate) mod read;
mod table;
#[cfg(feature = "fuse")]
mod takeover;
pub(crate) mod write;
mod zones;

#[cfg(feature = "fuse")]
pub(crate) use cache::AGE_MAX;
pub use cache::ATTRIBUTE_TTL;
pub use consistency::Reading;
pub use files::{FileHandle, OpenFlags};
#[cfg(feature = "fuse")]
pub(crate) use locks::LockOutcome;
pub use names::attributes::{OWNER_BITS, SetAttr};
pub(crate) use names::entries::PAGE;
pub use names::entries::StatFs;
#[cfg(feature = "fuse")]
pub(crate) use names::removals::Remover;
pub(crate) use names::walk::{Entry, LINKS_MAX, WalkError};
pub use names::walk::{Links, Walk};
pub(crate) use names::xattrs::Permissions;
pub use read::at_once::{ReadBuffer, ReadData};
pub use read::content::READ_MAX;
#[cfg(feature = "fuse")]
pub(crate) use takeover::{Adoption, VolumeState};
pub use write::staging::recover::Recovered;

use crate::config::ClientConfig;
use crate::counters::Counters;
use crate::error::{ConnectError, FsError};
use crate::invalidation::InvalidationStream;
use crate::session::streams::Source;
use crate::session::{Session, ZoneContact};
use crate::volume::read::blocks::{Blocks, Reported};
use crate::volume::write::buffer::Uploads;
use cache::{CacheTime, MetadataCache};
use farshore_macros::{SendSync, boxed};
use farshore_types::{ErrorKind, Ino, VolumeRecord};
use observer::CacheObserver;
use std::sync::Arc;
use std::time::{Duration, Instant};
use table::OpenInodes;
use write::creations::Creations;
use write::staging::stall_monitor::StallMonitor;

/// A connected volume, which [`FileSystem::volume`](crate::FileSystem::volume) returns.
#[derive(SendSync)]
pub struct Volume {
    config: ClientConfig,
    record: VolumeRecord,
    confined_to: Option<Ino>,
    session: Arc<Session>,
    caches: Arc<CacheObserver>,
    open: Arc<OpenInodes>,
    blocks: Arc<Blocks>,
    uploads: Arc<Uploads>,
    creations: Arc<Creations>,
    counters: Arc<Counters>,
    stall_monitor: Arc<StallMonitor>,
    journals: Arc<write::writeback::Journals>,
    unreadable: Reported,
    sources: read::sources::KnownSources,
    xattrs: names::xattrs::CachedXattrs,
    quotas: quotas::KnownQuotas,
    removals: names::removals::Removals,
    grafts: zones::Grafts,
    /// Each task that makes or removes a top holds this for reading.
    changing_tops: Arc<tokio::sync::RwLock<()>>,
    background: connect::Background,
}

#[doc(hidden)]
impl Volume {
    /// Opens the buckets, checks their identity (law 12) and starts a session with the leader.
    #[boxed]
    pub async fn connect(config: ClientConfig) -> Result<Arc<Volume>, ConnectError> {
        connect::connect(config).await
    }

    /// The settings that `format` has fixed for this volume.
    pub fn record(&self) -> &VolumeRecord {
        &self.record
    }

    pub fn config(&self) -> &ClientConfig {
        &self.config
    }

    /// Whether the volume refuses all changes.
    pub fn is_read_only(&self) -> bool {
        self.config.is_read_only()
    }

    /// Whether the client's token shows it only a subdirectory, as its root.
    pub fn is_confined(&self) -> bool {
        self.confined_to.is_some()
    }

    /// The number by which other clients know that subdirectory.
    pub fn confined_to(&self) -> Option<Ino> {
        self.confined_to
    }

    /// Subscribes to changes by other clients, for the kernel's caches. The queue is bounded; an overflow becomes one
    /// reset (law 29).
    pub fn subscribe(&self) -> InvalidationStream {
        self.caches.subscribe()
    }

    /// How many failovers the volume has had, as far as this client has heard.
    pub fn failovers(&self) -> u32 {
        self.session.failovers()
    }

    /// The session, for callers that need log indices.
    pub fn session(&self) -> &Session {
        &self.session
    }

    /// Counters of this client's data path.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Bytes written and not yet committed, in all files.
    pub fn buffered_bytes(&self) -> u64 {
        self.uploads.buffered()
    }

    fn cache(&self) -> &MetadataCache {
        &self.caches.metadata
    }

    fn cache_time(&self, ino: Ino) -> CacheTime {
        cache_time(&self.session, ino)
    }

    fn writable(&self, context: impl FnOnce() -> String) -> Result<(), FsError> {
        if self.open.locked.is_fenced() {
            let why = "a program has lost an exclusive lock, and nothing can be changed until it closes the locked file";
            return Err(FsError::io(format!("{}: {why}", context())));
        }
        if !self.is_read_only() {
            return Ok(());
        }
        self.counters.readonly_rejection();
        Err(FsError::refused(ErrorKind::ReadOnly, context()))
    }
}

/// The current time and the state of the stream to the inode's zone, for the metadata cache.
fn cache_time(session: &Session, ino: Ino) -> CacheTime {
    let ZoneContact { zone, silent_for, unconfirmed_for, cut_off, index } = session.contact_for(ino);
    let (now, region) = (Instant::now(), session.region_contact());
    let moment = CacheTime { now, silent_for, primary_silent_for: silent_for, unconfirmed_for, cut_off, zone, index };
    let Some(region) = region.filter(|region| region.source == Source::Region) else { return moment };
    // The session has counted the region's silence into the age of its state.
    let silent_for = if region.serves { Duration::ZERO } else { Duration::MAX };
    CacheTime { silent_for, cut_off: cut_off && !region.is_heard, ..moment }
}

impl Drop for Volume {
    /// Ends the session at once, since background tasks may still have references to it.
    fn drop(&mut self) {
        self.session.close();
    }
}
