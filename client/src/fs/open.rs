//! Opens and creates files, and reads or writes whole ones.

use super::Resolved;
use super::caller::{READ, WRITE};
use super::calls::Call;
use super::{Cause, File, FileSystem, Result, Step, names_directory};
use crate::error::FsError;
use crate::volume::Entry;
use crate::volume::{OpenFlags, Permissions, READ_MAX};
use bytes::Bytes;
use farshore_macros::boxed;
use farshore_types::{ErrorKind, Ino, InodeFlags, NodeKind};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// How often an open resolves its path again, because another client has created, removed or replaced the file in between. The last
/// attempt returns its error.
const RETRIES_MAX: u32 = 16;
/// The pause before a retry grows by this much, so that the other client's invalidation of the cached name has time to arrive.
const RETRY_STEP: Duration = Duration::from_millis(10);

/// How [`FileSystem::open_with`] opens a file. The options mean what those of [`std::fs::OpenOptions`] do.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct OpenOptions {
    read: bool,
    write: bool,
    append: bool,
    truncate: bool,
    create: bool,
    create_new: bool,
    mode: u16,
}

impl Default for OpenOptions {
    fn default() -> OpenOptions {
        OpenOptions { read: false, write: false, append: false, truncate: false, create: false, create_new: false, mode: 0o666 }
    }
}

impl OpenOptions {
    /// All options are off. At least one of `read`, `write` and `append` must be set.
    pub fn new() -> OpenOptions {
        OpenOptions::default()
    }

    /// Allows reading.
    pub fn read(self, read: bool) -> OpenOptions {
        OpenOptions { read, ..self }
    }

    /// Allows writing.
    pub fn write(self, write: bool) -> OpenOptions {
        OpenOptions { write, ..self }
    }

    /// Allows writing, and sends every write to the end of the file, whatever its offset is.
    pub fn append(self, append: bool) -> OpenOptions {
        OpenOptions { append, ..self }
    }

    /// Empties a file that exists. It needs `write`.
    pub fn truncate(self, truncate: bool) -> OpenOptions {
        OpenOptions { truncate, ..self }
    }

    /// Creates the file if it does not exist. It needs `write` or `append`.
    pub fn create(self, create: bool) -> OpenOptions {
        OpenOptions { create, ..self }
    }

    /// Creates the file, and fails if the name exists, even as a symbolic link. Of several clients that try at once, exactly one succeeds.
    pub fn create_new(self, create_new: bool) -> OpenOptions {
        OpenOptions { create_new, ..self }
    }

    /// The mode of a file that is created, before the caller's umask. The default is 666.
    pub fn mode(self, mode: u16) -> OpenOptions {
        OpenOptions { mode, ..self }
    }

    fn for_replacing() -> OpenOptions {
        OpenOptions::new().write(true).create(true).truncate(true)
    }

    fn flags(self, keep_set_id: bool) -> Step<OpenFlags> {
        let write = self.write || self.append;
        let wrong = |rule| Err(Cause::refused(ErrorKind::InvalidArgument, rule));
        if !write && !self.read {
            return wrong("set one of the options `read`, `write` and `append`");
        }
        if !write && (self.create || self.create_new) || !self.write && self.truncate {
            return wrong("creating and truncating need the option `write`");
        }
        // The truncation follows the check of permissions.
        Ok(OpenFlags { read: self.read, write, append: self.append, truncate: false, keep_set_id })
    }
}

impl FileSystem {
    /// Opens a file for reading. It shows all that any client had closed or synced before this call.
    pub async fn open(&self, path: impl AsRef<Path>) -> Result<File> {
        self.open_with(path, OpenOptions::new().read(true)).await
    }

    /// Opens a file for writing. Creates it if it does not exist, and empties it if it does.
    pub async fn create(&self, path: impl AsRef<Path>) -> Result<File> {
        self.open_with(path, OpenOptions::for_replacing()).await
    }

    /// Opens a file with these options.
    pub async fn open_with(&self, path: impl AsRef<Path>, options: OpenOptions) -> Result<File> {
        self.on_path("open", path.as_ref(), |fs, path| async move { fs.open_file(&path, options).await }).await
    }

    /// Reads a whole file into memory.
    pub async fn read(&self, path: impl AsRef<Path>) -> Result<Vec<u8>> {
        let read = self.on_path("read", path.as_ref(), |fs, path| async move {
            let file = fs.open_file(&path, OpenOptions::new().read(true)).await?;
            let mut all = vec![];
            loop {
                let data = fs.volume.read(file.handle(), all.len() as u64, READ_MAX).await?;
                // A sparse file can be larger than any memory.
                all.try_reserve(data.len()).map_err(|_| Cause::refused(ErrorKind::FileTooLarge, "read it all into memory"))?;
                all.extend_from_slice(&data);
                if data.len() < READ_MAX as usize {
                    return Ok(all);
                }
            }
        });
        read.await
    }

    /// Creates or empties a file, writes `data`, and closes it. The data is durable when this returns `Ok`. Readers may see the empty file
    /// meanwhile; to replace a file in one step, write another one and [`rename`](Self::rename) it.
    pub async fn write(&self, path: impl AsRef<Path>, data: impl AsRef<[u8]>) -> Result<()> {
        let (fs, path, data) = (self.clone(), Arc::<Path>::from(path.as_ref()), Bytes::copy_from_slice(data.as_ref()));
        let written = self.calls.spawn_write(Call::new("write", path.clone()), async move {
            let file = fs.open_file(&path, OpenOptions::for_replacing()).await?;
            fs.volume.write(file.handle(), 0, data).await?;
            Ok(file.end().await?)
        });
        written.await
    }

    #[boxed]
    async fn open_file(&self, path: &Arc<Path>, options: OpenOptions) -> Step<File> {
        let flags = options.flags(self.caller.is_root())?;
        let mut retries = 0;
        loop {
            let opened = match self.walk(path, !options.create_new).await? {
                Resolved { entry: Some(entry), .. }
                    if options.create_new && self.primary_decides(path, &entry, NodeKind::File) =>
                {
                    self.open_new(path, &entry, flags, options.mode).await
                }
                Resolved { found: Ok(_), .. } if options.create_new => return Err(Cause::refused(ErrorKind::Exists, "create")),
                Resolved { found: Ok(attr), entry } => {
                    let in_trash = entry.is_some_and(|entry| entry.directory.flags.has_any(InodeFlags::TRASH_DIRECTORY));
                    self.open_existing(path, (attr.ino, in_trash), flags, options.truncate).await
                }
                Resolved { entry: Some(entry), .. } if options.create || options.create_new => {
                    self.open_new(path, &entry, flags, options.mode).await
                }
                Resolved { found: Err(missing), .. } => return Err(missing.into()),
            };
            let has_raced = |error: &FsError| {
                error.is(ErrorKind::NotFound) || error.is(ErrorKind::Stale) || error.is(ErrorKind::Exists) && !options.create_new
            };
            if retries == RETRIES_MAX || !matches!(&opened, Err(Cause::Volume(error)) if has_raced(error)) {
                return opened;
            }
            tokio::time::sleep(RETRY_STEP * retries).await;
            retries += 1;
        }
    }

    async fn open_existing(
        &self,
        path: &Arc<Path>,
        (ino, in_trash): (Ino, bool),
        flags: OpenFlags,
        truncate: bool,
    ) -> Step<File> {
        let (handle, attr) = self.volume.open(ino, flags).await?;
        let file = File::new(self.clone(), path.clone(), handle);
        if attr.nlink == 0 && !in_trash {
            return Err(Cause::refused(ErrorKind::NotFound, "another client has removed the file"));
        }
        // These attributes come from the leader, so the check is as new as the data.
        self.check_open(&self.volume.permissions(&attr).await?, flags)?;
        if truncate {
            self.volume.setattr(ino, self.caller.truncation(&attr, 0)).await?;
        }
        Ok(file)
    }

    fn check_open(&self, attr: &Permissions, flags: OpenFlags) -> Step<()> {
        if flags.write && !attr.flags.allow_write(flags.append) {
            return Err(Cause::refused(ErrorKind::Protected, "open for writing"));
        }
        if flags.read {
            self.caller.check(READ, attr, "read the file")?;
        }
        if flags.write {
            self.caller.check(WRITE, attr, "write to the file")?;
        }
        Ok(())
    }

    async fn open_new(&self, path: &Arc<Path>, entry: &Entry, flags: OpenFlags, mode: u16) -> Step<File> {
        if names_directory(path) {
            return Err(Cause::refused(ErrorKind::IsDirectory, "the path ends in a slash"));
        }
        self.caller.check_create(&entry.directory)?;
        let (mode, owner) = (self.new_mode(mode, &entry.directory).await?, (self.caller.uid(), self.caller.gid()));
        let (handle, _) = self.volume.create(entry.directory.ino, &entry.name, mode, owner, flags).await?;
        Ok(File::new(self.clone(), path.clone(), handle))
    }
}
