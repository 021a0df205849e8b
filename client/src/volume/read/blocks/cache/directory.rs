//! One cache directory, as one client uses it. Its disk may fail, fill up, turn read-only, hang or disappear.
//!
//! The client leaves a failing disk alone: entirely, or only for writes if reads still work. In the first case it closes all files there,
//! so that the disk can be unmounted and repaired. Every second the client checks the directory, enforces its limits, and probes a disk
//! that it has left alone for long enough.

use super::figures::Figures;
use super::io_queue::IoQueue;
use super::name_hash;
use super::space::{Limits, Space};
use super::usage::Usage;
use crate::counters::Counters;
use crate::layout::BlockRef;
use crate::volume::read::blocks::cache_file::Pages;
use crate::volume::read::blocks::disk::{DiskCache, OpenFiles};
use bytes::Bytes;
use farshore_types::{BlockKey, Locked, Uuid};
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

/// Most concurrent reads and writes. A block that a program has read or written is not cached if no write is free.
const READS_MAX: usize = 64;
pub(super) const WRITES_MAX: usize = 8;
/// Longest time without any completed read, and without any completed write, before a request times out. Readers wait meanwhile.
const READ_SILENCE_MAX: Duration = Duration::from_secs(3);
const WRITE_SILENCE_MAX: Duration = Duration::from_secs(30);

/// Only the client's user has access, because the blocks contain other users' data.
const DIRECTORY_MODE: u32 = 0o700;

/// The directory while its disk works.
#[derive(Debug)]
struct Opened {
    files: DiskCache,
    space: Space,
}

impl Opened {
    /// Handles the result of reading a block. Removes an unreadable block, so that it is fetched again. Fails only for a disk error.
    fn found<T>(&self, key: &BlockKey, answer: io::Result<T>) -> io::Result<Option<T>> {
        let error = match answer {
            Ok(found) => return Ok(Some(found)),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            // This is neither the fault of the block nor of the disk.
            Err(error) if matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE)) => return Ok(None),
            Err(error) => error,
        };
        tracing::warn!(block = %key, "a block is damaged in the disk cache; fetching it again: {error}");
        self.files.counters.damaged_in_cache();
        // The removal fails on a read-only disk.
        let _ = self.remove(key);
        if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) { Ok(None) } else { Err(error) }
    }

    /// Returns `false` if the block does not fit within the limits.
    fn store(&self, block: &BlockRef, data: &[u8]) -> io::Result<bool> {
        if self.files.has(&block.key)? {
            return Ok(true);
        }
        if !self.space.reserve(&block.key)? {
            return Ok(false);
        }
        let stored = self.files.store(block, data);
        if stored.is_err() {
            self.space.release(&block.key)?;
        }
        stored.map(|()| true)
    }

    /// Returns whether the block was there.
    fn remove(&self, key: &BlockKey) -> io::Result<bool> {
        let was_there = self.files.discard(key)?;
        if was_there {
            self.space.release(key)?;
        }
        Ok(was_there)
    }
}

#[derive(Debug)]
pub(super) struct Directory {
    pub path: PathBuf,
    /// The hash of the path, for rendezvous hashing.
    pub hash: u64,
    volume: Uuid,
    limits: Limits,
    opened: Mutex<Option<Arc<Opened>>>,
    /// The device of the directory when it was opened first.
    device: OnceLock<u64>,
    reads: IoQueue,
    writes: IoQueue,
    checks: IoQueue,
    is_full: AtomicBool,
    figures: Arc<Figures>,
    counters: Arc<Counters>,
}

impl Directory {
    pub fn new(path: &Path, volume: Uuid, limits: Limits, counters: Arc<Counters>) -> Directory {
        Directory {
            path: path.to_owned(),
            hash: name_hash(path),
            volume,
            limits,
            opened: Mutex::new(None),
            device: OnceLock::new(),
            reads: IoQueue::new(READS_MAX, READ_SILENCE_MAX),
            writes: IoQueue::new(WRITES_MAX, WRITE_SILENCE_MAX),
            checks: IoQueue::new(1, WRITE_SILENCE_MAX),
            is_full: AtomicBool::new(false),
            figures: Arc::new(Figures::new(path, counters.clone())),
            counters,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Arc<Opened>>> {
        self.opened.locked()
    }

    fn opened(&self) -> Option<Arc<Opened>> {
        self.lock().clone()
    }

    pub fn may_read(&self) -> bool {
        self.reads.is_healthy() && self.lock().is_some()
    }

    pub fn may_write(&self) -> bool {
        self.writes.is_healthy() && self.may_read()
    }

    /// Reads a range of a block.
    pub async fn read(&self, block: BlockRef, range: Range<u32>) -> Option<Bytes> {
        let opened = self.opened()?;
        let read = move || opened.found(&block.key, opened.files.read(&block, &range));
        let data = self.reads.run(read).await.ok().flatten();
        match &data {
            Some(data) => self.figures.hit(data.len()),
            None => self.figures.misses.increment(1),
        }
        data
    }

    /// Reads a range into `buffer`. Returns where it is in the buffer. See [`DiskCache::read_into`].
    pub fn read_into(&self, block: &BlockRef, range: &Range<u32>, buffer: &mut Vec<u8>, pages: Pages) -> Option<Range<usize>> {
        let opened = self.opened()?;
        let mut read = || opened.files.read_into(block, range, buffer, pages);
        let at = match pages {
            Pages::InMemory => read(),
            Pages::All => self.reads.run_here(read),
        }?;
        self.figures.hit(at.len());
        Some(at)
    }

    /// Has the kernel read a block into its memory. Returns whether the block is there.
    pub async fn read_ahead(&self, block: BlockRef) -> bool {
        let Some(opened) = self.opened() else { return false };
        let asked = self.reads.run(move || opened.found(&block.key, opened.files.read_ahead(&block))).await;
        matches!(asked, Ok(Some(())))
    }

    /// The checksums of a block's parts.
    pub async fn sums(&self, block: BlockRef) -> Option<Vec<u32>> {
        let opened = self.opened()?;
        self.reads.run(move || opened.found(&block.key, opened.files.sums(&block))).await.ok().flatten()
    }

    pub fn used(&self) -> u64 {
        self.opened().map_or(0, |opened| opened.space.used())
    }

    /// Whether the block is there. It may be damaged.
    pub async fn has(&self, key: BlockKey) -> bool {
        let Some(opened) = self.opened() else { return false };
        self.reads.run(move || opened.files.has(&key)).await.unwrap_or(false)
    }

    /// Whether a block fits without an eviction, according to the last check of the limits.
    pub fn has_space(&self, key: &BlockKey) -> bool {
        self.opened().is_some_and(|opened| opened.space.has_space(key))
    }

    /// If `path` is on the same disk, evicts blocks until `bytes` are freed or no block is left. Returns the freed bytes.
    pub async fn free(&self, path: PathBuf, bytes: u64) -> io::Result<u64> {
        let (Some(opened), device) = (self.opened(), self.device.get().copied()) else { return Ok(0) };
        self.writes.run(move || if device_of(&path) == device { opened.space.free(bytes) } else { Ok(0) }).await
    }

    /// Closes the files that nobody reads any more.
    pub async fn close_idle_files(&self) {
        let Some(opened) = self.opened() else { return };
        let close = move || {
            opened.files.close_idle();
            Ok(())
        };
        // The next check of the directory detects a failed disk.
        let _ = self.checks.run(close).await;
    }

    pub async fn remove(&self, key: BlockKey) -> io::Result<bool> {
        let Some(opened) = self.opened() else { return Ok(false) };
        self.writes.run(move || opened.remove(&key)).await
    }

    /// Caches a block, in the background. Skips it if too many writes run.
    pub fn store_later(self: &Arc<Self>, block: BlockRef, data: Bytes) {
        let Some(permit) = self.writes.try_acquire() else { return };
        let this = self.clone();
        tokio::spawn(async move {
            let Some(opened) = this.opened() else { return };
            let stored = this.writes.run_in(std::future::ready(permit), move || opened.store(&block, &data)).await;
            this.count(&block.key, &stored);
        });
    }

    /// Caches a block. Returns `false` if the block does not fit within the limits.
    pub async fn store(&self, block: BlockRef, data: Bytes) -> io::Result<bool> {
        let opened = self.opened().ok_or_else(|| io::Error::other("it is left alone"))?;
        let stored = self.writes.run(move || opened.store(&block, &data)).await;
        self.count(&block.key, &stored);
        stored
    }

    fn count(&self, key: &BlockKey, stored: &io::Result<bool>) {
        match stored {
            Ok(true) => {
                self.figures.written(key.size);
            }
            Ok(false) => {}
            Err(error) => tracing::debug!(block = %key, "not cached: {error}"),
        }
    }

    /// Enforces the limits, and finds out whether the disk works (again).
    pub async fn check(self: &Arc<Self>) {
        let is_due = |queue: &IoQueue| queue.health(|health, now| health.is_due(now));
        let is_read = self.reads.is_healthy();
        if !is_read && !is_due(&self.reads) {
            return self.close();
        }
        let is_probe = !is_read || is_due(&self.writes);
        let this = self.clone();
        let checked = self.checks.run(move || this.check_now(is_probe)).await;
        let failure = checked.as_ref().err().map(io::Error::to_string);
        for queue in [&self.reads, &self.writes] {
            queue.health(|health, now| match &failure {
                _ if is_probe => health.tried(failure.clone(), now),
                Some(_) => health.record(failure.clone(), now),
                // A successful check does not prove that reads and writes of blocks work.
                None => {}
            });
        }
        self.is_full.store(matches!(checked, Ok(false)), Ordering::Relaxed);
        if !self.reads.is_healthy() {
            self.close();
        }
    }

    /// Closes all that is open in the directory.
    fn close(&self) {
        let opened = self.lock().take();
        if opened.is_some() {
            // Closing a file blocks if the disk hangs.
            tokio::task::spawn_blocking(move || drop(opened));
        }
    }

    /// Returns whether the limits can be met.
    fn check_now(&self, is_probe: bool) -> io::Result<bool> {
        let opened = match self.opened().filter(|opened| opened.space.is_there()) {
            Some(opened) => opened,
            None => self.open()?,
        };
        if is_probe {
            probe(&self.path)?;
        }
        opened.space.enforce_limits()
    }

    /// Opens or reopens the directory. This call blocks.
    fn open(&self) -> io::Result<Arc<Opened>> {
        self.check_device()?;
        let blocks = self.path.join(self.volume.to_string());
        DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(&blocks)?;
        let files = Arc::new(OpenFiles::new(self.limits.open_files));
        let space = Space::open(&self.path, self.limits, files.clone(), self.figures.clone())?;
        let device = fs::metadata(&self.path)?.dev();
        self.device.get_or_init(|| device);
        let opened = Arc::new(Opened { files: DiskCache::new(blocks, files, self.counters.clone()), space });
        // The previous `Opened` is dropped after the lock is free, because readers take the lock.
        let _before = self.lock().replace(opened.clone());
        Ok(opened)
    }

    /// Fails if the directory's disk is not mounted any more: its mount point lies on another disk, which must not be filled instead.
    fn check_device(&self) -> io::Result<()> {
        let Some(device) = self.device.get().filter(|_| !Usage::is_in(&self.path)) else { return Ok(()) };
        if device_of(&self.path) == Some(*device) {
            return Ok(());
        }
        Err(io::Error::new(io::ErrorKind::NotFound, "its disk is not mounted any more"))
    }

    /// Opens the directory for the first time.
    pub async fn begin(self: &Arc<Self>) -> io::Result<()> {
        let this = self.clone();
        let opened = self.checks.run(move || this.open().map(drop)).await;
        if let Err(error) = &opened {
            let reason = Some(error.to_string());
            self.reads.health(|health, now| health.tried(reason, now));
        }
        opened
    }

    /// Makes the next attempt due, if the directory is left alone.
    #[cfg(test)]
    pub fn end_pause(&self) {
        for queue in [&self.reads, &self.writes] {
            queue.health(|health, now| {
                let reason = health.reason().map(str::to_owned);
                health.tried(reason, now - super::health::ALONE_FOR);
            });
        }
    }

    /// Describes the directory's problem, if any, for people. Also updates its metric.
    pub fn problem(&self) -> Option<String> {
        let shown = self.path.display();
        let reason = |queue: &IoQueue| queue.health(|health, _| health.reason().map(str::to_owned));
        let problem = if let Some(reason) = reason(&self.reads) {
            Some(format!("the cache directory {shown} is left alone: {reason}"))
        } else if let Some(reason) = reason(&self.writes) {
            Some(format!("the cache directory {shown} takes no more blocks: {reason}"))
        } else if self.is_full.load(Ordering::Relaxed) {
            Some(format!("the cache directory {shown} has no room: its disk has less free space than the configured minimum"))
        } else {
            None
        };
        self.figures.usable.set(if problem.is_none() { 1.0 } else { 0.0 });
        problem
    }
}

/// The device that a path is on, or would be on if it existed.
fn device_of(path: &Path) -> Option<u64> {
    path.ancestors().find_map(|path| fs::metadata(path).ok()).map(|nearest| nearest.dev())
}

/// Writes a file to the disk, and removes it.
fn probe(directory: &Path) -> io::Result<()> {
    let path = directory.join(format!(".probe-{:016x}", rand::random::<u64>()));
    let written = File::create_new(&path).and_then(|mut file| {
        file.write_all(b"probe")?;
        file.sync_all()
    });
    written.and(fs::remove_file(&path))
}
