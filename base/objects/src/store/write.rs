//! Writes and deletes objects.

use super::format::{Md5Tag, ObjectInfo};
use super::read::open;
use super::temporary::{Removed, Temporary};
use super::{DURABLE_DIRECTORIES_MAX, MARKER_NAME, Sharing, Store, StoreError, path};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::Path;
use std::sync::PoisonError;

/// Most attempts to create a directory that concurrent deletes keep removing as empty.
const DIRECTORY_TRIES_MAX: u32 = 64;
/// Bytes copied at a time.
const COPY_BYTES: usize = 1 << 20;

/// The precondition of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// Only if no object has the key.
    Absent,
    /// Always; an older object is replaced.
    Any,
    /// Only if the object has this [`ObjectInfo::tag`]. An absent one is an error.
    Same(String),
}

/// How a write ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Published {
    Stored,
    /// The condition did not hold. The existing object is durable.
    Refused,
}

/// An object being written, not visible yet.
#[derive(Debug)]
pub struct Writer {
    temporary: Temporary,
    size: u64,
    crc32c: u32,
}

impl Writer {
    /// Adds data at the end.
    pub fn append(&mut self, data: &[u8]) -> Result<(), StoreError> {
        self.temporary.file.write_all(data).map_err(StoreError::io("write", &self.temporary.path))?;
        self.size += data.len() as u64;
        self.crc32c = crc32c::crc32c_append(self.crc32c, data);
        Ok(())
    }

    /// Closes the file and keeps it for later. Only for a store with [`Sharing::Alone`](super::Sharing): another process would
    /// remove the file as abandoned.
    pub fn park(self) -> Parked {
        Parked { path: self.temporary.path, size: self.size, crc32c: self.crc32c }
    }

    /// Bytes appended so far.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Checksum of the bytes appended so far.
    pub fn crc32c(&self) -> u32 {
        self.crc32c
    }
}

/// Data in a closed temporary file, such as a part of a multipart upload. The file is removed when this is dropped.
#[derive(Debug)]
pub struct Parked {
    path: Removed,
    size: u64,
    crc32c: u32,
}

impl Parked {
    /// Bytes of data.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Appends the data to an object being written, and verifies its checksum.
    pub fn append_to(&self, writer: &mut Writer) -> Result<(), StoreError> {
        let mut file = File::open(&*self.path).map_err(StoreError::io("open", &self.path))?;
        let mut buf = vec![0; COPY_BYTES];
        let mut found = 0;
        loop {
            let length = file.read(&mut buf).map_err(StoreError::io("read", &self.path))?;
            if length == 0 {
                break;
            }
            found = crc32c::crc32c_append(found, &buf[..length]);
            writer.append(&buf[..length])?;
        }
        if found != self.crc32c {
            let key = self.path.display().to_string();
            return Err(StoreError::Corrupt { key, expected: self.crc32c, found });
        }
        Ok(())
    }
}

impl Store {
    /// Starts to write an object. It gets its key in [`Store::publish`].
    pub fn write(&self) -> Result<Writer, StoreError> {
        self.check_writable()?;
        Ok(Writer { temporary: Temporary::create(self)?, size: 0, crc32c: 0 })
    }

    /// Makes the object visible under `key`, durable on return.
    pub fn publish(
        &self,
        key: &str,
        mut writer: Writer,
        md5: Option<Md5Tag>,
        headers: BTreeMap<String, String>,
        now_unix_ms: u64,
        condition: &Condition,
    ) -> Result<(Published, ObjectInfo), StoreError> {
        let target = path::of_key(&self.root, key)?;
        let info = ObjectInfo { size: writer.size, crc32c: writer.crc32c, md5, modified_unix_ms: now_unix_ms, headers };
        let tail = info.encode_tail().map_err(|why| StoreError::Headers { key: key.to_owned(), why })?;
        let temporary = &mut writer.temporary;
        temporary.file.write_all(&tail).map_err(StoreError::io("write", &temporary.path))?;
        temporary.file.sync_all().map_err(StoreError::io("flush", &temporary.path))?;

        let parent = target.parent().expect("the path of a key lies below the root").to_owned();
        let _key = self.key_lock(&target).write().unwrap_or_else(PoisonError::into_inner);
        self.check_writable()?;
        let published = match condition {
            Condition::Same(tag) => self.swap(&temporary.path, key, &target, tag)?,
            Condition::Absent => self.link_or_rename(&parent, || fs::hard_link(&*temporary.path, &target))?,
            Condition::Any => {
                let _alone = self.replacing()?;
                self.link_or_rename(&parent, || fs::rename(&*temporary.path, &target))?
            }
        };
        // Necessary even if the object existed: the process that created it may not have fsynced the directory yet.
        self.flush(&parent)?;
        self.make_durable(&parent)?;
        Ok((published, info))
    }

    /// Gives the file its name, and creates missing directories. It does not fsync these first, because a delete could then find
    /// them empty and remove them. The caller makes them durable afterwards.
    fn link_or_rename(&self, parent: &Path, name: impl Fn() -> io::Result<()>) -> Result<Published, StoreError> {
        for _ in 0..DIRECTORY_TRIES_MAX {
            match name() {
                Ok(()) => return Ok(Published::Stored),
                Err(error) if error.kind() == ErrorKind::AlreadyExists => return Ok(Published::Refused),
                Err(error) if error.kind() == ErrorKind::NotFound => match fs::create_dir_all(parent) {
                    // With these errors, a delete has removed the directory while it was created: try again.
                    Err(error) if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::AlreadyExists) => {
                        return Err(StoreError::io("create", parent)(error));
                    }
                    _ => {}
                },
                Err(error) => return Err(StoreError::io("place an object in", parent)(error)),
            }
        }
        Err(StoreError::Io { action: "keep the directory", path: parent.to_owned(), source: ErrorKind::NotFound.into() })
    }

    /// Replaces the object by the file if it still has the tag.
    fn swap(&self, from: &Path, key: &str, target: &Path, tag: &str) -> Result<Published, StoreError> {
        let _alone = self.replacing()?;
        if open(key, target)?.1.tag() != tag {
            return Ok(Published::Refused);
        }
        fs::rename(from, target).map_err(StoreError::io("place", target))?;
        Ok(Published::Stored)
    }

    /// Keeps other processes from replacing and removing objects, until the file is dropped. Otherwise one of them could do so after a
    /// conditional replacement has checked the object's tag, and its change would be lost. In this process the lock of the key does that.
    fn replacing(&self) -> Result<Option<File>, StoreError> {
        if self.sharing == Sharing::Alone {
            return Ok(None);
        }
        let path = self.root.join(MARKER_NAME);
        let file = File::options().write(true).open(&path).map_err(StoreError::io("open", &path))?;
        file.lock().map_err(StoreError::io("lock", &path))?;
        Ok(Some(file))
    }

    /// Makes the names of `directory` and its ancestors durable. Skips those that are known to be durable. A shared store
    /// remembers none, because another process may have removed and created them again.
    fn make_durable(&self, directory: &Path) -> Result<(), StoreError> {
        let mut durable = self.directories();
        if durable.contains(directory) {
            return Ok(());
        }
        for next in directory.ancestors().take_while(|d| *d != self.root) {
            if durable.contains(next) {
                break;
            }
            self.flush(next.parent().expect("it lies below the root"))?;
        }
        if self.sharing == Sharing::Alone {
            if durable.len() >= DURABLE_DIRECTORIES_MAX {
                durable.clear();
            }
            durable.extend(directory.ancestors().take_while(|d| *d != self.root).map(Path::to_owned));
        }
        Ok(())
    }

    /// Removes an object, durably; an absent one is no error.
    pub fn delete(&self, key: &str) -> Result<(), StoreError> {
        let target = path::of_key(&self.root, key)?;
        let parent = target.parent().expect("the path of a key lies below the root").to_owned();
        let _key = self.key_lock(&target).write().unwrap_or_else(PoisonError::into_inner);
        self.check_writable()?;
        let removed = {
            let _alone = self.replacing()?;
            fs::remove_file(&target)
        };
        match removed {
            Ok(()) => self.flush(&parent)?,
            Err(error) if is_absent(&error) => return Ok(()),
            Err(error) => return Err(StoreError::io("remove", &target)(error)),
        }
        self.remove_empty(&parent);
        Ok(())
    }

    /// Removes `directory` and its ancestors as far as they are empty, so that listings stay fast. Not fsynced, because an empty
    /// directory that returns after a crash does no harm.
    fn remove_empty(&self, directory: &Path) {
        let mut durable = self.directories();
        for empty in directory.ancestors().take_while(|d| *d != self.root) {
            if fs::remove_dir(empty).is_err() {
                break;
            }
            durable.remove(empty);
        }
    }
}

/// Whether the error means that the object does not exist. That includes a file where the path needs a directory.
pub(super) fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::Ordering;

    fn put(store: &Store, key: &str) -> Result<Published, StoreError> {
        let mut writer = store.write()?;
        writer.append(b"data")?;
        Ok(store.publish(key, writer, None, BTreeMap::new(), 1, &Condition::Any)?.0)
    }

    #[test]
    fn after_a_failed_flush_nothing_is_written_and_all_is_read() {
        let root = tempfile::TempDir::new().unwrap();
        let store = Store::open(root.path(), Sharing::Alone).unwrap();
        put(&store, "before").unwrap();
        // This path cannot be opened, which counts as a failed fsync.
        assert!(store.flush(&root.path().join("before=/x")).is_err());
        assert!(store.writes_refused.load(Ordering::Acquire));
        assert!(matches!(store.flush(root.path()), Err(StoreError::WritesRefused { .. })), "who shared the flush hears of it");
        assert!(matches!(put(&store, "after"), Err(StoreError::WritesRefused { .. })));
        assert!(matches!(store.delete("before"), Err(StoreError::WritesRefused { .. })));
        assert_eq!(store.read("before").unwrap().all().unwrap(), b"data");
    }

    #[test]
    fn directories_come_and_go_with_their_objects() {
        let root = tempfile::TempDir::new().unwrap();
        let store = Store::open(root.path(), Sharing::Alone).unwrap();
        put(&store, "a/b/c/1").unwrap();
        put(&store, "a/2").unwrap();
        store.delete("a/b/c/1").unwrap();
        assert!(root.path().join("a").exists() && !root.path().join("a/b").exists());
        put(&store, "a/b/c/1").unwrap();
        assert_eq!(store.read("a/b/c/1").unwrap().info().size, 4);
        // Another process may remove them too.
        fs::remove_dir_all(root.path().join("a")).unwrap();
        put(&store, "a/b/c/1").unwrap();
        assert_eq!(store.read("a/b/c/1").unwrap().info().size, 4);
    }
}
