//! Temporary files of objects that are being written. The writer locks its file while it is open. So if another process can lock
//! a file, its writer has ended without removing it.
//!
//! The files have names, because an unnamed file (`O_TMPFILE`) that gets its first name after its flush may be empty after a power cut:
//! on many kernels btrfs skips that flush.

use super::{Store, StoreError, TEMPORARY_NAME};
use std::fs::{self, File};
use std::io::ErrorKind;
use std::ops::Deref;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

/// Most file names to try. A second one is needed only if another process removed the first file as abandoned before it was
/// locked.
const NAMES_TRIED_MAX: u32 = 1000;

/// A file without a key yet; removed when dropped.
#[derive(Debug)]
pub(super) struct Temporary {
    pub(super) file: File,
    pub(super) path: Removed,
}

/// Removes the file at this path when dropped.
#[derive(Debug)]
pub(super) struct Removed(PathBuf);

impl Deref for Removed {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.0
    }
}

impl Temporary {
    pub(super) fn create(store: &Store) -> Result<Temporary, StoreError> {
        let directory = store.root.join(TEMPORARY_NAME);
        for _ in 0..NAMES_TRIED_MAX {
            let sequence = store.temporary_sequence.fetch_add(1, Ordering::Relaxed);
            let path = directory.join(format!("{:016x}-{sequence}", store.temporary_origin));
            let file = match File::options().read(true).write(true).create_new(true).mode(store.file_mode).open(&path) {
                Ok(file) => file,
                Err(error) if error.kind() == ErrorKind::AlreadyExists => continue,
                Err(error) => return Err(StoreError::io("create", &path)(error)),
            };
            // Another process may have removed the file as abandoned before it was locked.
            let ours = file.try_lock().is_ok() && file.metadata().is_ok_and(|metadata| metadata.nlink() == 1);
            if ours {
                return Ok(Temporary { file, path: Removed(path) });
            }
        }
        Err(StoreError::Io { action: "find a free name in", path: directory, source: ErrorKind::AlreadyExists.into() })
    }
}

impl Drop for Removed {
    fn drop(&mut self) {
        // After a rename there is nothing to remove. If the removal fails, the next `Store::open` removes the file.
        let _ = fs::remove_file(&self.0);
    }
}

/// Removes the files of writers that have ended.
pub(super) fn remove_abandoned(directory: &Path) -> Result<(), StoreError> {
    for entry in fs::read_dir(directory).map_err(StoreError::io("read", directory))? {
        let path = entry.map_err(StoreError::io("read", directory))?.path();
        let Ok(file) = File::options().write(true).open(&path) else { continue };
        if file.try_lock().is_ok() && fs::remove_file(&path).is_ok() {
            tracing::info!(path = %path.display(), "removed an unfinished object");
        }
    }
    Ok(())
}
