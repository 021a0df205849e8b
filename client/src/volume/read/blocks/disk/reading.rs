//! Reads blocks of the disk cache, or parts of them.
//!
//! Files stay open while they are read, with their verified footers. So a read of what the kernel has in memory costs one system call, and
//! needs no other thread ([`DiskCache::read_into`]).

use super::DiskCache;
use crate::layout::BlockRef;
use crate::volume::read::blocks::cache_file::{CacheFile, Pages};
use bytes::Bytes;
use farshore_types::BlockKey;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Most files that stay open. That is more than the cache has by default, if its blocks are full.
const FILES_MAX: u64 = 4096;
/// Cached blocks use at most one in this many of the process's file descriptors. Connections need the others.
const FILES_SHARE: u64 = 4;

/// Most files that stay open in all cache directories together.
pub(crate) fn open_files_max() -> usize {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX);
    (limit / FILES_SHARE).clamp(1, FILES_MAX) as usize
}

#[derive(Debug)]
struct OpenFile {
    file: CacheFile,
    /// Whether the file was read since the last [`OpenFiles::close_idle`].
    used: AtomicBool,
}

/// The files that are open.
pub(crate) struct OpenFiles(quick_cache::sync::Cache<BlockKey, Arc<OpenFile>>);

impl std::fmt::Debug for OpenFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "OpenFiles({})", self.0.len())
    }
}

impl OpenFiles {
    /// At most `max` files stay open.
    pub fn new(max: usize) -> OpenFiles {
        OpenFiles(quick_cache::sync::Cache::new(max))
    }

    fn get(&self, block: &BlockRef) -> Option<Arc<OpenFile>> {
        let open = self.0.get(&block.key).filter(|open| open.file.crc32c() == block.crc32c)?;
        open.used.store(true, Ordering::Relaxed);
        Some(open)
    }

    fn insert(&self, key: BlockKey, file: CacheFile) -> Arc<OpenFile> {
        let open = Arc::new(OpenFile { file, used: AtomicBool::new(true) });
        self.0.insert(key, open.clone());
        open
    }

    pub fn close(&self, key: &BlockKey) {
        self.0.remove(key);
    }

    /// Closes the files that were not read since the last call, and records the use of the others. Also closes unlinked files, which take
    /// disk space while they are open.
    pub fn close_idle(&self) {
        // Holds no lock while it checks and closes files, because the disk may be slow.
        for (key, open) in self.0.iter() {
            if open.used.swap(false, Ordering::Relaxed) && !open.file.is_removed() {
                open.file.record_use();
            } else {
                self.close(&key);
            }
        }
    }
}

impl DiskCache {
    /// Reads a range of a block. Fails with `NotFound` if the block is not there, and with `InvalidData` if it does not match metadata.
    pub fn read(&self, block: &BlockRef, range: &Range<u32>) -> io::Result<Bytes> {
        let open = self.open_file(block)?;
        let mut buffer = Vec::new();
        match open.file.read(range, &mut buffer, Pages::All) {
            Ok(at) => Ok(Bytes::from(buffer).slice(at)),
            Err(error) => {
                self.open.close(&block.key);
                Err(error)
            }
        }
    }

    /// Reads a range into `buffer`. Returns where it is in the buffer. With [`Pages::InMemory`] this needs no wait, and succeeds only if the
    /// file is open and the kernel has these pages in memory.
    pub fn read_into(&self, block: &BlockRef, range: &Range<u32>, buffer: &mut Vec<u8>, pages: Pages) -> Option<Range<usize>> {
        let open = match pages {
            Pages::InMemory => self.open.get(block)?,
            Pages::All => self.open_file(block).ok()?,
        };
        // The caller reads again by `read`, which deals with an error.
        open.file.read(range, buffer, pages).ok()
    }

    /// Has the kernel read a block into its memory, without waiting for that. Fails as [`DiskCache::read`] does.
    pub fn read_ahead(&self, block: &BlockRef) -> io::Result<()> {
        self.open_file(block).map(|open| open.file.read_ahead())
    }

    /// The checksums of a block's parts. Fails as [`DiskCache::read`] does.
    pub fn sums(&self, block: &BlockRef) -> io::Result<Vec<u32>> {
        self.open_file(block).map(|open| open.file.sums().to_vec())
    }

    fn open_file(&self, block: &BlockRef) -> io::Result<Arc<OpenFile>> {
        if let Some(open) = self.open.get(block) {
            return Ok(open);
        }
        let file = CacheFile::open(&self.path(&block.key), block)?;
        file.record_use();
        self.counters.disk_hit();
        Ok(self.open.insert(block.key, file))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{at, block};
    use super::Pages;
    use std::io::ErrorKind;

    #[test]
    fn what_was_read_is_answered_without_waiting_until_it_is_removed_or_idle() {
        let dir = tempfile::tempdir().unwrap();
        let cache = at(dir.path());
        let data: Vec<u8> = (0..100_000).map(|at: u32| (at >> 3) as u8).collect();
        let cached = block(1, &data);
        cache.store(&cached, &data).unwrap();
        let mut buffer = Vec::new();
        assert_eq!(cache.read_into(&cached, &(5..9), &mut buffer, Pages::InMemory), None, "its footer was not verified yet");
        for _ in 0..2 {
            assert_eq!(cache.read(&cached, &(50_000..50_010)).unwrap(), data[50_000..50_010]);
        }
        assert_eq!(cache.counters.disk_cache_hits(), 1, "a block counts when its file is opened");
        // Some file systems cannot tell what is in memory.
        if let Some(at) = cache.read_into(&cached, &(70_000..70_010), &mut buffer, Pages::InMemory) {
            assert_eq!(buffer[at], data[70_000..70_010]);
        }
        cache.open.close_idle();
        assert!(cache.open.get(&cached).is_some(), "it was read just now");
        cache.open.close_idle();
        cache.open.close_idle();
        assert!(cache.open.get(&cached).is_none(), "nobody reads it");
        cache.read(&cached, &(0..1)).unwrap();
        std::fs::remove_file(cache.path(&cached.key)).unwrap();
        cache.open.close_idle();
        assert!(cache.open.get(&cached).is_none(), "a removed file gives its room back");
        assert_eq!(cache.read(&cached, &(0..1)).unwrap_err().kind(), ErrorKind::NotFound);
        cache.store(&cached, &data).unwrap();
        cache.read(&cached, &(0..1)).unwrap();
        assert!(cache.discard(&cached.key).unwrap());
        assert!(cache.open.get(&cached).is_none(), "a discarded file too");
    }

    #[test]
    fn a_block_that_another_client_removes_gives_its_room_back_at_once_and_is_not_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let (one, other) = (at(dir.path()), at(dir.path()));
        let cached = block(1, b"data");
        one.store(&cached, b"data").unwrap();
        one.read(&cached, &(0..4)).unwrap();
        let held = std::fs::File::open(one.path(&cached.key)).unwrap();
        assert!(other.discard(&cached.key).unwrap());
        assert_eq!(held.metadata().unwrap().len(), 0);
        assert_eq!(one.read_into(&cached, &(0..4), &mut Vec::new(), Pages::InMemory), None);
        assert_eq!(one.read(&cached, &(0..4)).unwrap_err().kind(), ErrorKind::NotFound);
        other.store(&cached, b"data").unwrap();
        assert_eq!(one.read(&cached, &(0..4)).unwrap(), b"data"[..]);
    }
}
