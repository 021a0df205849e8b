//! The limits of a cache directory: how large its blocks may become together, and how much the disk keeps free. They hold for all
//! clients that share the directory, and for the blocks of all volumes in it. Staged data counts, and is never removed here.
//!
//! There is no index. The directory itself says which blocks there are, and the access time of a block's file says when any client
//! has used it. Only the sum of their sizes is kept, in [`Usage`].
//!
//! Eviction runs before a block is written, and removes the least recently used blocks of a random sample. Concurrent writes, up to
//! [`WRITES_MAX`](super::directory::WRITES_MAX) for each client, may exceed the free space limit by as much as they write.

use super::figures::Figures;
use super::usage::{Usage, files, occupied, volumes};
use crate::config::FreeSpace;
use crate::volume::read::blocks::cache_file;
use crate::volume::read::blocks::disk::{FAN_OUT, OpenFiles, fan_out_index, parse_name};
use crate::volume::write::staging;
use farshore_types::{BlockKey, Locked};
use rand::Rng;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

/// Least number of blocks in a sample, if the cache has that many. One in `SAMPLE_PART` of them may be evicted.
const SAMPLE_MIN: usize = 64;
const SAMPLE_PART: usize = 8;
/// An eviction frees an extra 1/`SLACK_PART` of the size limit, so that not every new block needs an eviction.
const SLACK_PART: u64 = 64;

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Largest size of all blocks and of staged data, in bytes.
    pub size: u64,
    /// The space that stays free on the disk.
    pub free: FreeSpace,
    /// Most blocks whose files stay open.
    pub open_files: usize,
}

/// A block that may be evicted.
struct Candidate {
    used: SystemTime,
    key: BlockKey,
    directory_index: usize,
    path: PathBuf,
}

#[derive(Debug)]
pub(super) struct Space {
    root: PathBuf,
    limits: Limits,
    usage: Usage,
    staged: AtomicU64,
    /// The size of all blocks, at the last check of the limits.
    used: AtomicU64,
    /// Bytes that could be written without an eviction, at the last check of the limits.
    free_bytes: AtomicU64,
    open: Arc<OpenFiles>,
    /// Locked by the thread that evicts.
    evicting: Mutex<()>,
    figures: Arc<Figures>,
}

impl Space {
    /// `open` has the files that this client has open in the directory.
    pub fn open(root: &Path, limits: Limits, open: Arc<OpenFiles>, figures: Arc<Figures>) -> io::Result<Space> {
        let (root, usage) = (root.to_owned(), Usage::open(root)?);
        let (staged, used, free_bytes, evicting) = Default::default();
        Ok(Space { root, limits, usage, staged, used, free_bytes, open, evicting, figures })
    }

    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Whether the path still leads to the directory that was opened.
    pub fn is_there(&self) -> bool {
        self.usage.is_there()
    }

    /// Whether a block fits without an eviction, according to the last check of the limits. The slack that an eviction frees does not
    /// count, so a full cache stays full.
    pub fn has_space(&self, key: &BlockKey) -> bool {
        self.free_bytes.load(Ordering::Relaxed) >= occupied(key).saturating_add(self.limits.size / SLACK_PART)
    }

    /// Reserves space for a block that is about to be written, evicting if needed. Returns `false` if the block cannot fit.
    pub fn reserve(&self, key: &BlockKey) -> io::Result<bool> {
        let bytes = occupied(key);
        if bytes > self.limits.size {
            return Ok(false);
        }
        self.usage.change(|counts| counts[fan_out_index(key)] += bytes)?;
        let has_space = self.evict_for(bytes);
        if !matches!(has_space, Ok(true)) {
            self.release(key)?;
        }
        has_space
    }

    /// Releases the space of a block that was removed, or not written.
    pub fn release(&self, key: &BlockKey) -> io::Result<()> {
        self.subtract(&[(fan_out_index(key), occupied(key))])
    }

    fn subtract(&self, freed: &[(usize, u64)]) -> io::Result<()> {
        let subtract = |counts: &mut [u64; FAN_OUT]| {
            freed.iter().for_each(|(index, bytes)| counts[*index] = counts[*index].saturating_sub(*bytes));
        };
        self.usage.change(subtract).map(drop)
    }

    /// Evicts blocks until `bytes` are freed or no block is left. Returns the freed bytes.
    pub fn free(&self, bytes: u64) -> io::Result<u64> {
        let _one_at_a_time = self.evicting.locked();
        let mut freed = 0;
        while freed < bytes
            && let Some(evicted) = self.evict(bytes - freed)?
        {
            freed += evicted;
        }
        Ok(freed)
    }

    /// Enforces the limits, whoever has written what. Returns `false` if the disk has too little free space even without any block.
    pub fn enforce_limits(&self) -> io::Result<bool> {
        self.staged.store(staging::bytes_below(&self.root)?, Ordering::Relaxed);
        self.used.store(self.usage.recount()?, Ordering::Relaxed);
        self.figures.used.set(self.used() as f64);
        self.evict_for(0)
    }

    /// Evicts until the limits hold, also after `coming` more bytes were written to the disk. Returns `false` if that is impossible.
    fn evict_for(&self, coming: u64) -> io::Result<bool> {
        if self.excess(coming)? == 0 {
            return Ok(true);
        }
        let _one_at_a_time = self.evicting.locked();
        loop {
            let excess = self.excess(coming)?;
            if excess == 0 {
                return Ok(true);
            }
            if self.evict(excess.saturating_add(self.limits.size / SLACK_PART))?.is_none() {
                return Ok(false);
            }
        }
    }

    /// Bytes by which a limit is exceeded.
    fn excess(&self, coming: u64) -> io::Result<u64> {
        let used = self.usage.change(|_| {})?.saturating_add(self.staged.load(Ordering::Relaxed));
        let (lacking, left) = balance(&self.root, self.limits.free, coming)?;
        self.free_bytes.store(left.min(self.limits.size.saturating_sub(used)), Ordering::Relaxed);
        Ok(used.saturating_sub(self.limits.size).max(lacking))
    }

    /// Removes the least recently used blocks of a sample, until `wanted` bytes are free. Returns the freed bytes; `None` if there is no
    /// block.
    fn evict(&self, wanted: u64) -> io::Result<Option<u64>> {
        let mut sample = self.sample()?;
        if sample.is_empty() {
            return Ok(None);
        }
        sample.sort_by_key(|candidate| candidate.used);
        let most = sample.len().div_ceil(SAMPLE_PART);
        let (mut freed, mut total, mut failure) = (vec![], 0, None);
        for Candidate { key, directory_index, path, .. } in sample.into_iter().take(most) {
            if total >= wanted {
                break;
            }
            match cache_file::remove(&path) {
                Ok(()) => {
                    // This may close another volume's block of the same name, which the next read reopens.
                    self.open.close(&key);
                    freed.push((directory_index, occupied(&key)));
                    total += occupied(&key);
                }
                // Another client has removed it, and counts it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => {
                    failure = Some(error);
                    break;
                }
            }
        }
        self.subtract(&freed)?;
        self.figures.evicted.increment(freed.len() as u64);
        self.figures.evicted_bytes.increment(total);
        failure.map_or(Ok(Some(total)), Err)
    }

    fn sample(&self) -> io::Result<Vec<Candidate>> {
        let volumes = volumes(&self.root)?;
        let first = rand::rng().random_range(0..FAN_OUT);
        let mut sample = vec![];
        for directory_index in (first..FAN_OUT).chain(0..first) {
            for (path, name) in files(&volumes, directory_index)? {
                let candidate = |key| Candidate { used: last_use(&path), key, directory_index, path: path.clone() };
                sample.extend(parse_name(&name).map(candidate));
            }
            if sample.len() >= SAMPLE_MIN {
                break;
            }
        }
        Ok(sample)
    }
}

fn last_use(path: &Path) -> SystemTime {
    fs::metadata(path).and_then(|metadata| metadata.accessed()).unwrap_or(UNIX_EPOCH)
}

/// Returns the disk's shortfall and its surplus of free space against `free`, in bytes, after `coming` more are written.
fn balance(root: &Path, free: FreeSpace, coming: u64) -> io::Result<(u64, u64)> {
    let disk = farshore_disk::usage(root)?;
    let (kept, inodes) = match free {
        FreeSpace::Bytes(bytes) => (bytes, 0.0),
        FreeSpace::Share(share) => (((disk.f_blocks * disk.f_frsize) as f64 * share) as u64, disk.f_files as f64 * share),
    };
    let (needed, available) = (kept.saturating_add(coming), disk.f_bavail * disk.f_frsize);
    if (disk.f_favail as f64) < inodes {
        return Ok((needed.saturating_sub(available).max(1), 0));
    }
    Ok((needed.saturating_sub(available), available.saturating_sub(needed)))
}
