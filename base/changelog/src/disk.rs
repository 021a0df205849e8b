//! The disk behind a trait, so that a simulated disk can lose unsynced writes, tear them or fail.
//!
//! Contract of an implementation:
//! - a write is durable once `sync_data` of its file returned; until then any subset of its sectors may be lost;
//! - a created, renamed or removed name is durable once `sync_dir` of its directory returned;
//! - an open file can be read after its name was removed;
//! - bytes past the end of a file do not exist, and bytes of a hole are zeros.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::Path;
use std::sync::Arc;

/// Size of one write during preallocation. Each write is flushed at once; otherwise a commit's flush of the log would queue
/// behind a whole segment of zeros.
const ZEROS: usize = 1 << 20;

/// One open file. Shared by the writer and readers; all offsets are absolute.
pub trait DiskFile: Send + Sync {
    /// Writes all of `bytes` or fails; a failure may leave any part written.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Fills `bytes` up to the end of the file, and returns the number of bytes read.
    fn read_at(&self, offset: u64, bytes: &mut [u8]) -> io::Result<usize>;
    /// Makes the contents durable, and the metadata needed to read them.
    fn sync_data(&self) -> io::Result<()>;
    /// Extends a new file to `bytes` zeros. The blocks are written, not only reserved, so that flushes of later writes change
    /// no metadata (measured: about twice as many flushes per second).
    fn preallocate(&self, bytes: u64) -> io::Result<()>;
    fn len(&self) -> io::Result<u64>;
    /// Whether the file has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
}

/// A file system.
pub trait Disk: Send + Sync {
    /// Creates a directory and its parents durably. Existing directories are no error.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()>;
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;
    /// Creates an empty file, or empties an existing one.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;
    /// The names of the files in a directory, sorted.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Renames a file, replacing the target.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file's name.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes names in a directory durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
}

/// The operating system's file system.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsDisk;

impl DiskFile for File {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn read_at(&self, offset: u64, bytes: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < bytes.len() {
            match FileExt::read_at(self, &mut bytes[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }

    fn sync_data(&self) -> io::Result<()> {
        File::sync_data(self)
    }

    fn preallocate(&self, bytes: u64) -> io::Result<()> {
        let zeros = vec![0u8; ZEROS];
        let mut offset = 0;
        while offset < bytes {
            let part = (bytes - offset).min(ZEROS as u64);
            self.write_all_at(&zeros[..part as usize], offset)?;
            File::sync_data(self)?;
            offset += part;
        }
        File::sync_all(self)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }
}

impl Disk for OsDisk {
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        let missing: Vec<&Path> = dir.ancestors().take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists()).collect();
        // A node's logs and checkpoints have the names, the attributes and the link targets of all files.
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        // The parent's entry must be durable too, or a power cut loses the directory with its contents.
        missing.iter().rev().try_for_each(|made| self.sync_dir(parent_of(made)))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(OpenOptions::new().read(true).write(true).open(path)?))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(OpenOptions::new().read(true).write(true).create(true).truncate(true).open(path)?))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for item in std::fs::read_dir(dir)? {
            if let Ok(name) = item?.file_name().into_string() {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        std::fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_file(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }
}

fn parent_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
