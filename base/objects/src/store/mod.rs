//! Stores objects in a local directory, for `file://` buckets and for the embedded S3 server.
//!
//! Owns the directory: the paths of keys, the format of files, and their durability. All calls block, so async callers run them
//! on threads that may block.
//!
//! An object's file appears whole or not at all. The store writes it under `.tmp`, fsyncs it, links or renames it to its name,
//! and fsyncs the directory before it reports success (law 24). A conditional creation uses `link(2)`, which fails if the name
//! exists, even if another process created it. A conditional replacement checks the object's tag and renames under a lock.
//!
//! The store never retries a failed fsync. It discards a file that could not be fsynced. After a failed fsync of a directory it
//! refuses all writes.
//!
//! A block has its file's bytes but not its mode. So a user who could not be a client, because it may not write the lock, reads nothing.
//!
//! Several processes may share a directory ([`Sharing::Shared`]). A server needs it for itself, because a reader could otherwise
//! see another process's object before its name is durable.

mod error;
mod flushes;
pub mod format;
mod list;
mod path;
mod read;
mod temporary;
mod write;

pub use error::StoreError;
pub use format::{FormatError, Md5Tag, ObjectInfo};
pub use list::{ListRequest, Listed, Page};
pub use path::{KEY_BYTES_MAX, PART_BYTES_MAX};
pub use read::Reader;
pub use write::{Condition, Parked, Published, Writer};

use farshore_types::Locked;
use flushes::Flushes;
use std::collections::HashSet;
use std::fs::{self, File, Permissions, TryLockError};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, RandomState};
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, RwLock};

/// Number of locks that the keys are hashed to. A writer or reader of a key waits for the fsync of a writer with the same lock.
const KEY_LOCKS: usize = 4096;
/// Most directories remembered as durable. At the limit the store forgets them all, which costs one more fsync for each.
const DURABLE_DIRECTORIES_MAX: usize = 65_536;
/// The file that marks a directory as a store and names its version. A process that replaces or removes an object in a shared directory holds a
/// lock on it meanwhile.
const MARKER_NAME: &str = ".farshore-bucket";
const MARKER: &[u8] = b"farshore bucket directory, version 1\n";
const LOCK_NAME: &str = ".lock";
const TEMPORARY_NAME: &str = ".tmp";

/// The other processes that may use the directory at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sharing {
    /// No other process.
    Alone,
    /// Other processes that also use [`Sharing::Shared`].
    Shared,
}

/// A directory of objects.
#[derive(Debug)]
pub struct Store {
    root: PathBuf,
    sharing: Sharing,
    /// The mode of an object's file, before the umask.
    file_mode: u32,
    /// Set by the first failed fsync of a directory, never cleared.
    writes_refused: AtomicBool,
    key_locks: Vec<RwLock<()>>,
    flushes: Flushes,
    /// Directories below the root whose names are durable. Always empty in a shared store.
    durable_directories: Mutex<HashSet<PathBuf>>,
    /// A random number in the names of temporary files. It keeps them distinct from another process's, even if that runs in
    /// another container with the same process id.
    temporary_origin: u64,
    temporary_sequence: AtomicU64,
    /// Holds the lock as long as the store lives.
    _directory_lock: File,
}

impl Store {
    /// Opens the store in `root`, and creates it if the directory is missing or empty. Removes abandoned temporary files.
    pub fn open(root: &Path, sharing: Sharing) -> Result<Store, StoreError> {
        fs::create_dir_all(root).map_err(StoreError::io("create", root))?;
        let root = root.canonicalize().map_err(StoreError::io("resolve", root))?;
        mark(&root)?;
        let lock = lock(&root, sharing)?;
        let closed = close(&root, &lock).map_err(StoreError::io("examine", &root))?;
        let temporary = root.join(TEMPORARY_NAME);
        fs::create_dir_all(&temporary).map_err(StoreError::io("create", &temporary))?;
        temporary::remove_abandoned(&temporary)?;
        for directory in [Some(root.as_path()), root.parent()].into_iter().flatten() {
            farshore_disk::sync_directory(directory).map_err(StoreError::io("flush", directory))?;
        }
        Ok(Store {
            durable_directories: Mutex::default(),
            root,
            sharing,
            file_mode: 0o666 & !closed,
            writes_refused: AtomicBool::new(false),
            key_locks: (0..KEY_LOCKS).map(|_| RwLock::new(())).collect(),
            flushes: Flushes::default(),
            temporary_origin: RandomState::new().hash_one(std::process::id()),
            temporary_sequence: AtomicU64::new(0),
            _directory_lock: lock,
        })
    }

    /// Whether this directory is a store.
    pub fn is_at(root: &Path) -> bool {
        root.join(MARKER_NAME).exists()
    }

    /// The directory.
    pub fn root(&self) -> &Path {
        &self.root
    }

    fn key_lock(&self, path: &Path) -> &RwLock<()> {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(path);
        &self.key_locks[(hash % KEY_LOCKS as u64) as usize]
    }

    /// Locks the set of durable directories. Empty directories are removed only under this lock.
    fn directories(&self) -> MutexGuard<'_, HashSet<PathBuf>> {
        self.durable_directories.locked()
    }

    fn check_writable(&self) -> Result<(), StoreError> {
        if self.writes_refused.load(Ordering::Acquire) {
            return Err(StoreError::WritesRefused { directory: self.root.clone() });
        }
        Ok(())
    }

    /// Fsyncs a directory, together with others that ask for it now. After a failure the store refuses all writes (law 24), also those
    /// that have waited for the same fsync.
    fn flush(&self, directory: &Path) -> Result<(), StoreError> {
        let mut flushed = Ok(());
        self.flushes.join(directory, || flushed = self.flush_alone(directory));
        flushed.and_then(|()| self.check_writable())
    }

    /// If the directory was removed as empty in the meantime, its closest remaining ancestor is fsynced, which makes the removal
    /// durable.
    fn flush_alone(&self, directory: &Path) -> Result<(), StoreError> {
        let mut existing = directory;
        let flushed = loop {
            match farshore_disk::sync_directory(existing) {
                Err(error) if error.kind() == ErrorKind::NotFound && existing != self.root => {
                    existing = existing.parent().expect("it lies below the root");
                }
                flushed => break flushed,
            }
        };
        flushed.map_err(|source| {
            self.writes_refused.store(true, Ordering::Release);
            StoreError::Io { action: "flush", path: existing.to_owned(), source }
        })
    }
}

/// The wall clock. It only stamps objects and decides nothing (law 6).
pub fn now_unix_ms() -> u64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as u64)
}

/// Checks that `root` is a store, or marks it as one. Refuses a directory that holds other files.
fn mark(root: &Path) -> Result<(), StoreError> {
    let marker = root.join(MARKER_NAME);
    match fs::read(&marker) {
        Ok(found) if found == MARKER => return Ok(()),
        Ok(_) => return Err(StoreError::Foreign { directory: root.to_owned() }),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(StoreError::io("read", &marker)(error)),
    }
    let entries = fs::read_dir(root).map_err(StoreError::io("read", root))?;
    for entry in entries {
        let entry = entry.map_err(StoreError::io("read", root))?;
        // Names with a leading dot may belong to another process that opens the same new directory now.
        if !entry.file_name().as_encoded_bytes().starts_with(b".") && entry.file_name() != "lost+found" {
            return Err(StoreError::Foreign { directory: root.to_owned() });
        }
    }
    farshore_disk::write_durably(&marker, MARKER, 0o666).map_err(StoreError::io("write", &marker))
}

/// Closes a directory that others may read although they may not write the lock, and then also to a group that may not. That hides the
/// objects which it has already too. Returns the bits that new objects must lack because only the directory's owner can close it.
fn close(root: &Path, lock: &File) -> std::io::Result<u32> {
    const GROUP: u32 = 0o070;
    const OTHERS: u32 = 0o007;
    let (writers, mode) = (lock.metadata()?.mode() & 0o222, fs::metadata(root)?.mode() & 0o7777);
    let strangers: u32 = [GROUP, OTHERS].into_iter().filter(|class| writers & class == 0).sum();
    let is_closed =
        mode & strangers & OTHERS == 0 || fs::set_permissions(root, Permissions::from_mode(mode & !strangers)).is_ok();
    Ok(if is_closed { 0 } else { strangers })
}

fn lock(root: &Path, sharing: Sharing) -> Result<File, StoreError> {
    let path = root.join(LOCK_NAME);
    let file = File::options().create(true).truncate(false).write(true).open(&path).map_err(StoreError::io("open", &path))?;
    let locked = match sharing {
        Sharing::Alone => file.try_lock(),
        Sharing::Shared => file.try_lock_shared(),
    };
    match locked {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(StoreError::InUse { directory: root.to_owned() }),
        Err(TryLockError::Error(error)) => Err(StoreError::io("lock", &path)(error)),
    }
}
