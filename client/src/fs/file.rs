//! An open file, which is released when its last clone is closed or dropped.

use super::calls::{Call, Running};
use super::{Cause, FileStream, FileSystem, Metadata, Result};
use crate::error::{FsError, FsErrorKind};
use crate::volume::FileHandle;
use bytes::Bytes;
use farshore_macros::boxed;
use farshore_types::SeekTarget;
use std::path::Path;
use std::sync::Arc;

/// An open file, read and written at offsets. Clones are cheap, and many tasks may use them at once. [`File::into_stream`] gives it a position.
///
/// Permissions were checked when it was opened. It stays usable when it is renamed or removed, and when the leader changes or a
/// switchover happens. After a failover its calls fail with `ESTALE`, and it must be opened again (law 9).
///
/// [`File::close`] commits the written data and reports errors. Dropping the last clone commits it too, in the background; see
/// [the module](super#when-data-is-durable) for where an error goes then.
#[derive(Clone, Debug)]
pub struct File(Arc<Open>);

#[derive(Debug)]
struct Open {
    fs: FileSystem,
    path: Arc<Path>,
    handle: FileHandle,
    is_released: bool,
}

impl File {
    pub(super) fn new(fs: FileSystem, path: Arc<Path>, handle: FileHandle) -> File {
        File(Arc::new(Open { fs, path, handle, is_released: false }))
    }

    /// The path by which the file was opened.
    pub fn path(&self) -> &Path {
        &self.0.path
    }

    /// Reads `len` bytes from `offset` on. Returns fewer only at the end of the file, or if `len` is above [`READ_MAX`](crate::READ_MAX).
    #[boxed]
    pub async fn read_at(&self, offset: u64, len: u32) -> Result<Bytes> {
        self.call("read_at").run(async { Ok(self.0.fs.volume.read(self.handle(), offset, len).await?) }).await
    }

    /// Finds out which blocks have the bytes at `offset`, and reads none. [`read_now`](Self::read_now) can then take them from a cache.
    #[boxed]
    pub async fn locate(&self, offset: u64) -> Result<()> {
        self.call("locate").run(async { Ok(self.0.fs.volume.locate(self.handle(), offset).await?) }).await
    }

    /// As [`read_at`](Self::read_at), but on the calling thread. Returns `None` if that would have to wait, or fail.
    #[doc(hidden)]
    pub fn read_now<'a>(
        &self,
        offset: u64,
        len: u32,
        buffer: &'a mut crate::volume::ReadBuffer,
    ) -> Option<crate::volume::ReadData<'a>> {
        // Readahead starts tasks.
        let _runtime = self.0.fs.calls.runtime.enter();
        self.0.fs.volume.read_now(self.handle(), offset, len, buffer)
    }

    /// Writes all of `data` at `offset`, into the write buffer. Waits while that is full. It may return the error of an earlier write.
    pub async fn write_at(&self, offset: u64, data: impl Into<Bytes>) -> Result<()> {
        let data = data.into();
        self.call("write_at").run(async { Ok(self.0.fs.volume.write(self.handle(), offset, data).await.map(drop)?) }).await
    }

    /// The file's attributes. Its size includes what this client has written and not yet committed.
    #[boxed]
    pub async fn metadata(&self) -> Result<Metadata> {
        self.start_metadata().await
    }

    /// Cuts the file off, or extends it with zeros. The file must be open for writing.
    #[boxed]
    pub async fn set_len(&self, size: u64) -> Result<()> {
        let file = self.clone();
        let resized = self.0.fs.calls.spawn_write(self.call("set_len"), async move {
            let Open { fs, handle, .. } = &*file.0;
            file.check_writable()?;
            fs.volume.valid(handle)?;
            let attr = fs.volume.getattr(handle.ino()).await?;
            fs.volume.setattr(attr.ino, fs.caller.truncation(&attr, size)).await?;
            Ok(())
        });
        resized.await
    }

    /// Makes `len` bytes from `offset` on a hole, which reads as zeros and takes no space. The file keeps its length, and must be open for
    /// writing. Earlier writes are committed first.
    #[boxed]
    pub async fn punch_hole(&self, offset: u64, len: u64) -> Result<()> {
        let file = self.clone();
        let punch = async move { Ok(file.0.fs.volume.punch(file.handle(), offset, len, false).await?) };
        self.0.fs.calls.spawn_write(self.call("punch_hole"), punch).await
    }

    /// The first byte of data at or after `offset`, as `SEEK_DATA` of lseek(2) finds it; `None` if only holes follow.
    #[boxed]
    pub async fn seek_data(&self, offset: u64) -> Result<Option<u64>> {
        self.call("seek_data").run(async { Ok(self.0.fs.volume.seek(self.handle(), offset, SeekTarget::Data).await?) }).await
    }

    /// The first byte of a hole at or after `offset`, or else the end of the file; `None` if `offset` is not inside the file.
    #[boxed]
    pub async fn seek_hole(&self, offset: u64) -> Result<Option<u64>> {
        self.call("seek_hole").run(async { Ok(self.0.fs.volume.seek(self.handle(), offset, SeekTarget::Hole).await?) }).await
    }

    /// Uploads and commits all written data, as fsync(2) does. It is durable when this returns `Ok`.
    #[boxed]
    pub async fn sync_all(&self) -> Result<()> {
        self.start_sync().await
    }

    /// As [`sync_all`](Self::sync_all) for a file that is open for writing. Then releases the file, unless it has other clones.
    #[boxed]
    pub async fn close(self) -> Result<()> {
        let (calls, call) = (self.0.fs.calls.clone(), self.call("close"));
        calls.spawn_write(call, async move { Ok(self.end().await?) }).await
    }

    /// A stream that begins at the start of the file. To have several, clone the file first.
    pub fn into_stream(self) -> FileStream {
        FileStream::new(self)
    }

    pub(super) fn volume(&self) -> &crate::Volume {
        &self.0.fs.volume
    }

    pub(super) fn handle(&self) -> &FileHandle {
        &self.0.handle
    }

    pub(super) fn call(&self, operation: &'static str) -> Call {
        Call::new(operation, self.0.path.clone())
    }

    /// The work of [`File::close`]. It must run to its end.
    pub(super) async fn end(self) -> std::result::Result<(), FsError> {
        let volume = self.0.fs.volume.clone();
        match Arc::try_unwrap(self.0) {
            Ok(mut open) if open.handle.flags().write => {
                open.is_released = true;
                volume.release(open.handle.clone()).await
            }
            Err(open) if open.handle.flags().write => volume.flush(&open.handle).await,
            Ok(mut open) if volume.has_locks(open.handle.ino()) => {
                open.is_released = true;
                volume.release_reader(open.handle.clone()).await;
                Ok(())
            }
            // A reader has nothing to report, and its drop releases it.
            _ => Ok(()),
        }
    }

    pub(super) fn start_metadata(&self) -> Running<Metadata> {
        let file = self.clone();
        self.0.fs.calls.spawn(self.call("metadata"), async move {
            let Open { fs, handle, .. } = &*file.0;
            fs.volume.valid(handle)?;
            Ok(Metadata(fs.volume.getattr(handle.ino()).await?))
        })
    }

    pub(super) fn start_sync(&self) -> Running<()> {
        let file = self.clone();
        self.0.fs.calls.spawn_write(self.call("sync_all"), async move { Ok(file.0.fs.volume.fsync(file.handle()).await?) })
    }

    /// Takes all of `data`. Returns the running write if the buffer could not take it at once.
    pub(super) fn start_write(&self, offset: u64, data: &[u8]) -> Result<Option<Running<()>>> {
        let (fs, call) = (&self.0.fs, self.call("write_at"));
        self.check_writable().map_err(|cause| call.failed(cause))?;
        // A full block is uploaded by a task.
        let _runtime = fs.calls.runtime.enter();
        if call.span().in_scope(|| fs.volume.write_now(self.handle(), offset, data)).is_some() {
            return Ok(None);
        }
        let (file, data) = (self.clone(), Bytes::copy_from_slice(data));
        let write = async move { Ok(file.0.fs.volume.write(file.handle(), offset, data).await.map(drop)?) };
        Ok(Some(fs.calls.spawn_write(call, write)))
    }

    fn check_writable(&self) -> super::Step<()> {
        if self.handle().flags().write { Ok(()) } else { Err(Cause::Volume(FsError::new(FsErrorKind::BadHandle, "write"))) }
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        if self.is_released {
            return;
        }
        let (volume, handle, call) = (self.fs.volume.clone(), self.handle.clone(), Call::new("close", self.path.clone()));
        if handle.flags().write {
            drop(self.fs.calls.spawn_write(call, async move { Ok(volume.release_unheard(handle).await?) }));
        } else {
            let release = async move {
                volume.release_reader(handle).await;
                Ok(())
            };
            drop(self.fs.calls.spawn(call, release));
        }
    }
}
