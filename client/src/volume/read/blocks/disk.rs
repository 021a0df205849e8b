//! The files of cached blocks: one volume's blocks in one cache directory. [`cache`](super::cache) decides which directory has a
//! block, how much stays, and whether a disk is used at all.
//!
//! Each block has one file ([`cache_file`](super::cache_file)), which is written under a temporary name and renamed. The cache calls no
//! fsync, since a block that is lost in a crash can be fetched again.
//!
//! This module writes and removes files, and `reading` reads them. All calls block, except reads that use only the page cache.

mod reading;

pub(super) use reading::{OpenFiles, open_files_max};

use super::cache_file::{self, file_bytes};
use crate::counters::Counters;
use crate::layout::BlockRef;
use farshore_types::{BlockKey, SliceId};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Directories that the blocks of a volume are spread over.
pub(super) const FAN_OUT: usize = 256;
/// Name prefix of files that are still being written.
pub(super) const UNFINISHED: &str = ".new-";

/// The number of the directory that has a block's file, below [`FAN_OUT`].
pub(super) fn fan_out_index(key: &BlockKey) -> usize {
    ((key.slice.0 ^ u64::from(key.index)) % FAN_OUT as u64) as usize
}

/// The name of the directory with this number.
pub(super) fn fan_out_name(number: usize) -> String {
    format!("{number:02x}")
}

/// The blocks of one volume in one cache directory.
#[derive(Debug)]
pub(crate) struct DiskCache {
    root: PathBuf,
    temporary: AtomicU64,
    open: Arc<OpenFiles>,
    pub counters: Arc<Counters>,
}

impl DiskCache {
    /// Uses the blocks below `root`, which must exist. `open` caches their open files.
    pub fn new(root: PathBuf, open: Arc<OpenFiles>, counters: Arc<Counters>) -> DiskCache {
        DiskCache { root, temporary: AtomicU64::new(rand::random()), open, counters }
    }

    /// Whether a block is there, in its whole length.
    pub fn has(&self, key: &BlockKey) -> io::Result<bool> {
        match fs::metadata(self.path(key)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            metadata => Ok(metadata?.len() == file_bytes(key)),
        }
    }

    pub fn store(&self, block: &BlockRef, data: &[u8]) -> io::Result<()> {
        let path = self.path(&block.key);
        let directory = path.parent().expect("a block's path has a directory");
        // Creates no parent directories: after an unmount they would lie on the disk of the mount point, which must not be filled.
        match fs::create_dir(directory) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        let aside = directory.join(format!("{UNFINISHED}{:016x}", self.temporary.fetch_add(1, Ordering::Relaxed)));
        let written = fs::File::create_new(&aside).and_then(|mut file| cache_file::write(&mut file, block, data));
        if let Err(error) = written.and_then(|()| fs::rename(&aside, &path)) {
            let _ = fs::remove_file(&aside);
            return Err(error);
        }
        Ok(())
    }

    /// Removes a block. Returns whether it was there.
    pub fn discard(&self, key: &BlockKey) -> io::Result<bool> {
        let removed = cache_file::remove(&self.path(key));
        self.open.close(key);
        match removed {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            removed => removed.map(|()| true),
        }
    }

    /// Closes the files that nobody has read since the last call.
    pub fn close_idle(&self) {
        self.open.close_idle();
    }

    fn path(&self, key: &BlockKey) -> PathBuf {
        self.root.join(fan_out_name(fan_out_index(key))).join(format!("{}_{}_{}", key.slice, key.index, key.size))
    }
}

/// The block that a file's name stands for.
pub(super) fn parse_name(name: &str) -> Option<BlockKey> {
    let mut numbers = name.split('_');
    let key = BlockKey {
        slice: SliceId(numbers.next()?.parse().ok()?),
        index: numbers.next()?.parse().ok()?,
        size: numbers.next()?.parse().ok()?,
    };
    numbers.next().is_none().then_some(key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    pub fn block(slice: u64, data: &[u8]) -> BlockRef {
        let key = BlockKey { slice: SliceId(slice), index: 0, size: data.len() as u32 };
        BlockRef::plain(key, crc32c::crc32c(data))
    }

    pub fn at(root: &Path) -> DiskCache {
        DiskCache::new(root.to_owned(), Arc::new(OpenFiles::new(100)), Arc::default())
    }

    #[test]
    fn law_16_what_does_not_match_metadata_is_not_returned() {
        let dir = tempfile::tempdir().unwrap();
        let (good, bad) = (block(1, b"good"), block(2, b"soon damaged"));
        let cache = at(dir.path());
        cache.store(&good, b"good").unwrap();
        cache.store(&bad, b"soon damaged").unwrap();
        let mut bytes = fs::read(cache.path(&bad.key)).unwrap();
        bytes[0] ^= 1;
        fs::write(cache.path(&bad.key), bytes).unwrap();
        let read = |block: &BlockRef| at(dir.path()).read(block, &(0..block.key.size)).map_err(|error| error.kind());
        assert_eq!(read(&good).as_deref(), Ok(&b"good"[..]));
        assert_eq!(read(&bad), Err(ErrorKind::InvalidData));
        let other_content = BlockRef { crc32c: good.crc32c ^ 1, ..good };
        assert_eq!(read(&other_content), Err(ErrorKind::InvalidData), "metadata's checksum decides");
        fs::write(cache.path(&good.key), b"short").unwrap();
        assert_eq!(read(&good), Err(ErrorKind::InvalidData));
        let never_stored = block(3, b"never stored");
        let has = |block: &BlockRef| cache.has(&block.key).unwrap();
        assert_eq!([has(&bad), has(&good), has(&never_stored)], [true, false, false]);
        assert_eq!(read(&never_stored), Err(ErrorKind::NotFound));
    }

    #[test]
    fn a_file_s_name_says_which_block_it_has_and_where_it_lies() {
        let key = BlockKey { slice: SliceId(0x1_0003), index: 1, size: 6 };
        let path = at(Path::new("/cache")).path(&key);
        assert_eq!(path, Path::new("/cache").join(fan_out_name(fan_out_index(&key))).join("65539_1_6"));
        assert_eq!(parse_name("65539_1_6"), Some(key));
        assert!(parse_name(".new-0123").is_none() && parse_name("1_2").is_none() && parse_name("1_2_3_4").is_none());
    }
}
