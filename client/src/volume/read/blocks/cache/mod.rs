//! The cache on disk: blocks in one or more directories, which may be on disks of their own.
//!
//! - Rendezvous hashing assigns each block to one of the working directories. So a new directory takes over only its share of the blocks,
//!   and when a disk fails, only its own blocks are reassigned.
//! - A read never fails or hangs because of the cache: if a disk does not return a block, the client fetches the block from a bucket
//!   (`directory`, `io_queue`, `health`).
//! - The limits of size and free space hold for each directory, also if several clients share it (`space`, `usage`).

mod directory;
mod figures;
mod health;
mod io_queue;
mod space;
#[cfg(test)]
pub(super) mod tests;
mod usage;

use super::cache_file::Pages;
use super::disk::open_files_max;
use crate::config::ClientConfig;
use crate::counters::Counters;
use crate::error::ConnectError;
use crate::layout::BlockRef;
use bytes::Bytes;
use directory::Directory;
use farshore_types::{BlockKey, Uuid};
use futures::future::join_all;
use health::FAILURES_MAX;
use space::Limits;
use std::collections::BTreeSet;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Interval between checks of a directory.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long a block's file stays open without a read.
const IDLE: Duration = Duration::from_secs(10);

/// The disk cache of one client.
#[derive(Debug)]
pub(crate) struct BlockCache {
    directories: Vec<Arc<Directory>>,
    counters: Arc<Counters>,
}

impl BlockCache {
    /// Opens the cache directories of a client. `None` if it has none. Fails only if all of them fail.
    pub async fn open(
        config: &ClientConfig,
        volume: Uuid,
        counters: &Arc<Counters>,
    ) -> Result<Option<Arc<BlockCache>>, ConnectError> {
        let named = config.cache_dirs.iter().filter(|_| config.cache_size > 0);
        // Named twice, a directory would be counted twice.
        let paths: BTreeSet<&Path> = named.map(|path| path.as_path()).collect();
        let share = paths.len().max(1);
        let (size, open_files) = (config.cache_size / share as u64, (open_files_max() / share).max(1));
        let limits = Limits { size, free: config.cache_free, open_files };
        let directory = |path: &&Path| Arc::new(Directory::new(path, volume, limits, counters.clone()));
        let directories: Vec<_> = paths.iter().map(directory).collect();
        let opened = join_all(directories.iter().map(|directory| directory.begin())).await;
        let works = opened.iter().any(Result::is_ok);
        let first_error = directories.iter().zip(opened).find_map(|(directory, opened)| Some((directory, opened.err()?)));
        match first_error {
            Some((directory, source)) if !works => {
                Err(ConnectError::Cache { path: directory.path.display().to_string(), source })
            }
            _ if directories.is_empty() => Ok(None),
            _ => Ok(Some(Arc::new(BlockCache { directories, counters: counters.clone() }))),
        }
    }

    /// Monitors the directories until `stop` is true.
    pub async fn run(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        let monitors = join_all(self.directories.iter().map(|directory| self.monitor(directory)));
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => {}
            _ = monitors => unreachable!("it never ends"),
        }
    }

    async fn monitor(&self, directory: &Arc<Directory>) {
        let (mut reported, mut closed) = (None, Instant::now());
        loop {
            directory.check().await;
            if closed.elapsed() >= IDLE {
                directory.close_idle_files().await;
                closed = Instant::now();
            }
            let problem = directory.problem();
            if problem != reported {
                match &problem {
                    Some(problem) => tracing::warn!("{problem}"),
                    None => tracing::info!("the cache directory {} is used again", directory.path.display()),
                }
                self.counters.health.set_problem(self.problem().unwrap_or_default());
                reported = problem;
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    /// Describes the directories' problems, if any, for people.
    pub fn problem(&self) -> Option<String> {
        let problems: Vec<String> = self.directories.iter().filter_map(|directory| directory.problem()).collect();
        (!problems.is_empty()).then(|| problems.join("; "))
    }

    /// Where a block belongs, among the directories that `may` have it.
    fn directory_for(&self, key: &BlockKey, may: impl Fn(&Directory) -> bool) -> Option<&Arc<Directory>> {
        let usable = self.directories.iter().filter(|directory| may(directory));
        usable.max_by_key(|directory| score(directory.hash, key))
    }

    /// The directories that may have a block: its own, and the one that stands in while its own takes no writes.
    fn directories_for(&self, key: &BlockKey) -> impl Iterator<Item = &Arc<Directory>> {
        let first = self.directory_for(key, Directory::may_read);
        let second = self.directory_for(key, Directory::may_write);
        let is_other = |second: &&Arc<Directory>| first.is_some_and(|first| !Arc::ptr_eq(first, second));
        first.into_iter().chain(second.filter(is_other))
    }

    /// Reads a range of a block. Returns `None` if the block is not cached, does not match metadata, or its disk fails.
    pub async fn read(&self, block: BlockRef, range: Range<u32>) -> Option<Bytes> {
        for directory in self.directories_for(&block.key) {
            if let Some(data) = directory.read(block, range.clone()).await {
                return Some(data);
            }
        }
        None
    }

    /// Reads a range into `buffer`. Returns where it is in the buffer. With [`Pages::InMemory`] this needs no wait, and succeeds only if the
    /// block was read lately and the kernel has these pages in memory. Otherwise the disk may hang.
    pub fn read_into(&self, block: &BlockRef, range: &Range<u32>, buffer: &mut Vec<u8>, pages: Pages) -> Option<Range<usize>> {
        self.directory_for(&block.key, Directory::may_read)?.read_into(block, range, buffer, pages)
    }

    /// Has the kernel read a block into its memory. Returns whether the block is cached.
    pub async fn read_ahead(&self, block: BlockRef) -> bool {
        for directory in self.directories_for(&block.key) {
            if directory.read_ahead(block).await {
                return true;
            }
        }
        false
    }

    /// The checksums of a cached block's parts.
    pub async fn sums(&self, block: BlockRef) -> Option<Vec<u32>> {
        for directory in self.directories_for(&block.key) {
            if let Some(sums) = directory.sums(block).await {
                return Some(sums);
            }
        }
        None
    }

    /// The size of all blocks in the directories, at the last check of the limits.
    pub fn used(&self) -> u64 {
        self.directories.iter().map(|directory| directory.used()).sum()
    }

    /// Whether a block is cached. It may be damaged.
    pub async fn has(&self, key: BlockKey) -> bool {
        for directory in self.directories_for(&key) {
            if directory.has(key).await {
                return true;
            }
        }
        false
    }

    /// Whether a block fits without an eviction, according to the last check of the limits.
    pub fn has_space(&self, key: &BlockKey) -> bool {
        self.directory_for(key, Directory::may_write).is_some_and(|directory| directory.has_space(key))
    }

    /// Evicts blocks from the disk that `path` is on, until `bytes` are freed or no block is left. Returns the freed bytes.
    pub async fn free(&self, path: &Path, bytes: u64) -> u64 {
        let mut freed = 0;
        for directory in &self.directories {
            if freed < bytes {
                freed += directory.free(path.to_owned(), bytes - freed).await.unwrap_or(0);
            }
        }
        freed
    }

    /// Caches a block, in the background. Skips it if too many writes run, or if the disk fails.
    pub fn store_later(&self, block: BlockRef, data: Bytes) {
        if let Some(directory) = self.directory_for(&block.key, Directory::may_write) {
            directory.store_later(block, data);
        }
    }

    /// Caches a block, and waits until it is there. The error says why no directory takes it.
    pub async fn store(&self, block: BlockRef, data: &Bytes) -> Result<(), String> {
        // After `FAILURES_MAX` failures a directory takes no more writes, and the block goes to the next directory.
        for _ in 0..=self.directories.len() * FAILURES_MAX as usize {
            let Some(directory) = self.directory_for(&block.key, Directory::may_write) else { break };
            match directory.store(block, data.clone()).await {
                Ok(true) => return Ok(()),
                Ok(false) => return Err(format!("the limits of {} leave no room for a block", directory.path.display())),
                Err(_) => {}
            }
        }
        Err(self.problem().unwrap_or_else(|| "no cache directory takes the block".to_owned()))
    }

    /// Removes a block from all directories. Returns whether it was there.
    pub async fn remove(&self, key: BlockKey) -> bool {
        let usable = self.directories.iter().filter(|directory| directory.may_write());
        let removed = join_all(usable.map(|directory| directory.remove(key))).await;
        removed.into_iter().any(|removed| removed.unwrap_or(false))
    }
}

/// FNV-1a of a directory's path, the same at every start.
fn name_hash(directory: &Path) -> u64 {
    let name = directory.as_os_str().as_bytes();
    name.iter().fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}

/// The score of a block in the directory whose path has this hash. The steps of SplitMix64 spread the blocks.
fn score(directory: u64, key: &BlockKey) -> u64 {
    [key.slice.0, u64::from(key.index)].into_iter().fold(directory, |state, number| {
        let mut mixed = (state ^ number).wrapping_add(0x9e37_79b9_7f4a_7c15);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    })
}
