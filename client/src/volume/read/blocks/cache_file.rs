//! The file of one block in the disk cache.
//!
//! A compressed or encrypted block is kept as it is stored, and its size here is that of its object ([`BlockRef::object`]).
//!
//! The file begins with the block, so that parts of the block are aligned. The footer follows, all numbers little endian:
//!
//! | bytes | what |
//! |---|---|
//! | 4 | magic `FSBC` |
//! | 4 | version, 2 |
//! | 8, 4, 4 | slice, index and size of the block |
//! | 4 | CRC-32C of the block |
//! | 4 each | CRC-32C of each of its parts ([`farshore_objects::parts`]) |
//!
//! An open compares the footer with metadata: the checksums of the parts must combine to the block's checksum (laws 16, 26). After that
//! every read verifies only the parts that it touches.

use crate::layout::BlockRef;
use farshore_objects::parts::{PartSums, part_bytes};
use farshore_types::BlockKey;
use std::fs::{File, FileTimes, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::time::{Duration, SystemTime};

const MAGIC: &[u8; 4] = b"FSBC";
const VERSION: u32 = 2;
/// Bytes of the footer before the checksums of the parts.
const FOOTER_BYTES: usize = 28;
/// A use is recorded if the last one was recorded this long ago.
const USED_EVERY: Duration = Duration::from_secs(10);

/// Length of a block's file.
pub(super) fn file_bytes(key: &BlockKey) -> u64 {
    let size = u64::from(key.size);
    size + FOOTER_BYTES as u64 + 4 * size.div_ceil(part_bytes(size))
}

fn footer(key: &BlockKey, crc32c: u32, parts: &PartSums) -> Vec<u8> {
    let mut footer = Vec::with_capacity(FOOTER_BYTES + 4 * parts.sums().len());
    footer.extend(MAGIC);
    footer.extend(VERSION.to_le_bytes());
    footer.extend(key.slice.0.to_le_bytes());
    [key.index, key.size, crc32c].iter().chain(parts.sums()).for_each(|number| footer.extend(number.to_le_bytes()));
    footer
}

/// Writes the file of a block.
pub(super) fn write(file: &mut File, block: &BlockRef, data: &[u8]) -> io::Result<()> {
    let parts = PartSums::of(data);
    let is_block = parts.are_of(block.key.size, block.crc32c);
    assert!(is_block, "only verified blocks are cached");
    file.write_all(data)?;
    file.write_all(&footer(&block.key, block.crc32c, &parts))
}

/// Unlinks and truncates a block's file, which frees its space even if clients have it open. That is safe, since they verify reads.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(path);
    std::fs::remove_file(path)?;
    // If this fails, the space is freed when the last client closes the file.
    let _ = file.and_then(|file| file.set_len(0));
    Ok(())
}

/// Which pages of a file a read may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pages {
    All,
    /// Only those in the kernel's page cache. If others are needed, the read fails at once.
    InMemory,
}

/// The open file of a block, whose footer agrees with metadata.
#[derive(Debug)]
pub(crate) struct CacheFile {
    file: File,
    crc32c: u32,
    parts: PartSums,
}

impl CacheFile {
    /// Fails with [`ErrorKind::InvalidData`] if the file does not match metadata, and with [`ErrorKind::NotFound`] if there is none.
    pub fn open(path: &Path, block: &BlockRef) -> io::Result<CacheFile> {
        let file = File::open(path)?;
        let parts = read_footer(&file, block).map_err(|error| unless_removed(&file, error))?;
        Ok(CacheFile { file, crc32c: block.crc32c, parts })
    }

    /// The checksum of the block.
    pub fn crc32c(&self) -> u32 {
        self.crc32c
    }

    pub fn sums(&self) -> &[u32] {
        self.parts.sums()
    }

    /// Reads the parts that `range` touches into `buffer`, and verifies them. Returns where the range is in the buffer. Fails with
    /// [`ErrorKind::InvalidData`] if a part is damaged, and with [`ErrorKind::NotFound`] if the file was removed.
    pub fn read(&self, range: &Range<u32>, buffer: &mut Vec<u8>, pages: Pages) -> io::Result<Range<usize>> {
        let range = u64::from(range.start)..u64::from(range.end);
        let parts = self.parts.covering(&range);
        let length = (parts.end - parts.start) as usize;
        if buffer.len() < length {
            buffer.resize(length, 0);
        }
        let data = &mut buffer[..length];
        match pages {
            Pages::All => self.file.read_exact_at(data, parts.start).map_err(|error| unless_removed(&self.file, error))?,
            Pages::InMemory => read_in_memory(&self.file, data, parts.start)?,
        }
        if !self.parts.verify(parts.start, data) {
            return Err(unless_removed(&self.file, damaged("wrong checksum")));
        }
        Ok((range.start - parts.start) as usize..(range.end - parts.start) as usize)
    }

    /// Has the kernel read the file into its page cache, without waiting for that.
    pub fn read_ahead(&self) {
        // SAFETY: the descriptor is open until the call returns. A failure costs only time later.
        unsafe { libc::posix_fadvise(self.file.as_raw_fd(), 0, 0, libc::POSIX_FADV_WILLNEED) };
    }

    /// Whether the file has been removed, by another client that uses the same directory or by a person.
    pub fn is_removed(&self) -> bool {
        is_removed(&self.file)
    }

    /// Records in the file's access time that the block is used, for all clients that share the directory. Reading alone does not change
    /// that time on most systems.
    pub fn record_use(&self) {
        let now = SystemTime::now();
        let last = self.file.metadata().and_then(|metadata| metadata.accessed());
        if last.is_ok_and(|last| now.duration_since(last).is_ok_and(|ago| ago >= USED_EVERY)) {
            // This fails on a read-only disk, which does no harm.
            let _ = self.file.set_times(FileTimes::new().set_accessed(now));
        }
    }
}

fn read_footer(file: &File, block: &BlockRef) -> io::Result<PartSums> {
    if file.metadata()?.len() != file_bytes(&block.key) {
        return Err(damaged("wrong length"));
    }
    let size = u64::from(block.key.size);
    let mut found = vec![0; (file_bytes(&block.key) - size) as usize];
    file.read_exact_at(&mut found, size)?;
    let sums = found[FOOTER_BYTES..].as_chunks().0.iter().map(|sum| u32::from_le_bytes(*sum)).collect();
    let parts = PartSums::from_stored(size, sums).ok_or_else(|| damaged("wrong number of checksums"))?;
    if found != footer(&block.key, block.crc32c, &parts) || parts.crc32c() != block.crc32c {
        return Err(damaged("wrong footer"));
    }
    Ok(parts)
}

fn is_removed(file: &File) -> bool {
    file.metadata().is_ok_and(|metadata| metadata.nlink() == 0)
}

/// Returns `NotFound` in place of `error` if the file was removed: [`remove`] truncates it, so it only seems damaged.
fn unless_removed(file: &File, error: io::Error) -> io::Error {
    if is_removed(file) { ErrorKind::NotFound.into() } else { error }
}

fn damaged(what: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, what.to_owned())
}

/// Fills `data` from the page cache. Fails if a page is not there, or if the file system cannot tell.
fn read_in_memory(file: &File, data: &mut [u8], offset: u64) -> io::Result<()> {
    let into = libc::iovec { iov_base: data.as_mut_ptr().cast(), iov_len: data.len() };
    // SAFETY: `into` describes `data`, which is borrowed until the call returns.
    let read = unsafe { libc::preadv2(file.as_raw_fd(), &into, 1, offset as libc::off_t, libc::RWF_NOWAIT) };
    match usize::try_from(read) {
        Ok(read) if read == data.len() => Ok(()),
        Ok(_) => Err(ErrorKind::WouldBlock.into()),
        Err(_) => Err(io::Error::last_os_error()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::SliceId;

    fn stored(data: &[u8]) -> (tempfile::NamedTempFile, BlockRef) {
        let key = BlockKey { slice: SliceId(7), index: 1, size: data.len() as u32 };
        let block = BlockRef::plain(key, crc32c::crc32c(data));
        let mut file = tempfile::NamedTempFile::new().unwrap();
        write(file.as_file_mut(), &block, data).unwrap();
        assert_eq!(file.as_file().metadata().unwrap().len(), file_bytes(&key));
        (file, block)
    }

    fn pattern(length: usize) -> Vec<u8> {
        (0..length).map(|at| (at as u8).wrapping_mul(31) ^ (at >> 8) as u8).collect()
    }

    #[test]
    fn law_26_golden_bytes_of_a_file() {
        let key = BlockKey { slice: SliceId(0x0102_0304), index: 5, size: 2 };
        let mut file = tempfile::NamedTempFile::new().unwrap();
        write(file.as_file_mut(), &BlockRef::plain(key, crc32c::crc32c(b"ab")), b"ab").unwrap();
        let hex = farshore_mutate::hex(&std::fs::read(file.path()).unwrap());
        let golden = "6162 46534243 02000000 0403020100000000 05000000 02000000 3629a2e2 3629a2e2";
        assert_eq!(hex, golden.replace(' ', ""));
        farshore_mutate::each(&farshore_mutate::unhex(&hex), |bytes| {
            file.as_file().set_len(bytes.len() as u64).and_then(|()| file.as_file().write_all_at(bytes, 0)).unwrap();
            let (block, mut buffer) = (BlockRef::plain(key, crc32c::crc32c(b"ab")), vec![]);
            let read = CacheFile::open(file.path(), &block).and_then(|cached| cached.read(&(0..2), &mut buffer, Pages::All));
            read.map(|at| assert_eq!(buffer[at], *b"ab")).is_ok()
        });
    }

    #[test]
    fn law_16_a_read_verifies_the_parts_that_it_touches_and_no_others() {
        let data = pattern(200_000);
        let (file, block) = stored(&data);
        let mut bytes = std::fs::read(file.path()).unwrap();
        bytes[100_000] ^= 1;
        std::fs::write(file.path(), bytes).unwrap();
        let cached = CacheFile::open(file.path(), &block).unwrap();
        let mut buffer = Vec::new();
        for range in [0..1, 32_767..32_769, 5_000..98_304, 131_072..200_000, 199_999..200_000] {
            let at = cached.read(&range, &mut buffer, Pages::All).unwrap();
            assert!(buffer[at] == data[range.start as usize..range.end as usize], "{range:?}");
        }
        for range in [98_304..98_305, 99_999..100_001, 0..200_000] {
            assert_eq!(cached.read(&range, &mut buffer, Pages::All).unwrap_err().kind(), ErrorKind::InvalidData, "{range:?}");
        }
    }

    #[test]
    fn law_16_a_footer_that_does_not_match_metadata_is_refused() {
        let data = pattern(100_000);
        let (file, block) = stored(&data);
        assert!(CacheFile::open(file.path(), &BlockRef { crc32c: block.crc32c ^ 1, ..block }).is_err(), "metadata decides");
        let bytes = std::fs::read(file.path()).unwrap();
        for at in data.len()..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 0x10;
            std::fs::write(file.path(), changed).unwrap();
            assert_eq!(CacheFile::open(file.path(), &block).unwrap_err().kind(), ErrorKind::InvalidData, "byte {at}");
        }
        std::fs::write(file.path(), &bytes[1..]).unwrap();
        assert!(CacheFile::open(file.path(), &block).is_err());
    }

    #[test]
    fn what_is_in_the_page_cache_is_read_without_waiting_or_not_at_all() {
        let data = pattern(100_000);
        let (file, block) = stored(&data);
        let cached = CacheFile::open(file.path(), &block).unwrap();
        let mut buffer = Vec::new();
        // Some file systems cannot tell what is in memory.
        if let Ok(at) = cached.read(&(40_000..41_000), &mut buffer, Pages::InMemory) {
            assert!(buffer[at] == data[40_000..41_000]);
        }
        assert!(!cached.is_removed());
        file.close().unwrap();
        assert!(cached.is_removed());
    }
}
