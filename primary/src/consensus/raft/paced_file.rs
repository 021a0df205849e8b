//! Large files beside the log. They are written and removed in small steps, so that they do not delay the log's flushes, which commits
//! wait for. Their pages are dropped from the page cache at once, to leave it to the state.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::Duration;

/// About how many bytes are written between two fsyncs.
const SYNC_BYTES: usize = 1 << 20;
/// Bytes of an old file that are freed at once, and the pause before the next ones.
const REMOVED_AT_ONCE: u64 = 16 << 20;
const REMOVAL_PAUSE: Duration = Duration::from_millis(5);
/// How many bytes are read before they are dropped from the page cache.
const DROP_CACHE_BYTES: u64 = 8 << 20;

/// A file that is fsynced while it is written. One fsync at the end would fill the disk's queue, and delay every flush of the
/// log, which commits wait for.
pub struct PacedFile {
    file: File,
    unsynced: usize,
}

impl PacedFile {
    pub fn over(file: File) -> PacedFile {
        PacedFile { file, unsynced: 0 }
    }

    /// Makes the whole file durable.
    pub fn finish(self) -> io::Result<()> {
        self.file.sync_all()?;
        drop_from_cache(&self.file, 0);
        Ok(())
    }
}

impl Write for PacedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.unsynced += written;
        if self.unsynced >= SYNC_BYTES {
            self.file.sync_data()?;
            self.unsynced = 0;
            drop_from_cache(&self.file, 0);
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// A file that is read once, from beginning to end. The bytes that were read are dropped from the page cache, which the state's
/// own pages need.
pub struct UncachedFile {
    file: File,
    read: u64,
    passed: u64,
}

impl UncachedFile {
    pub fn over(file: File) -> UncachedFile {
        UncachedFile { file, read: 0, passed: 0 }
    }
}

impl Read for UncachedFile {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read(bytes)?;
        self.read += read as u64;
        if self.read - self.passed >= DROP_CACHE_BYTES || read == 0 {
            drop_from_cache(&self.file, self.read);
            self.passed = self.read;
        }
        Ok(read)
    }
}

/// Asks the kernel to drop the file's bytes before `end` from the page cache; 0 means all bytes. The kernel may ignore this.
fn drop_from_cache(file: &File, end: u64) {
    let length = libc::off_t::try_from(end).expect("no file is longer than its offsets can say");
    // SAFETY: the descriptor is open as long as `file` is borrowed, and the call touches no memory of this process.
    unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, length, libc::POSIX_FADV_DONTNEED) };
}

/// Truncates a file step by step before it removes it. Freeing all blocks of a large file at once would delay flushes of
/// the log.
pub fn remove_in_steps(path: &Path) -> io::Result<()> {
    // Renames the file first: after a crash, the next start removes what is left of a checkpoint under this name.
    let aside = path.with_extension("removing");
    fs::rename(path, &aside)?;
    let file = File::options().write(true).open(&aside)?;
    let mut length = file.metadata()?.len();
    while length > REMOVED_AT_ONCE {
        length -= REMOVED_AT_ONCE;
        file.set_len(length)?;
        std::thread::sleep(REMOVAL_PAUSE);
    }
    fs::remove_file(&aside)
}
