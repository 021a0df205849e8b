//! Writes at the end of a file that other clients may append to as well (decision 0110).

use super::buffer::{FlushScope, WriteOffset};
use crate::error::FsError;
use crate::volume::Volume;
use crate::volume::files::FileHandle;
use crate::volume::table::OpenInode;
use bytes::Bytes;
use farshore_macros::boxed;
use std::sync::Arc;

#[doc(hidden)]
impl Volume {
    /// As [`Volume::write`] through a handle that was opened for appending. No other client's append overwrites the data. Up to 1 MiB
    /// stays in one piece.
    #[boxed]
    pub async fn append(&self, handle: &FileHandle, data: Bytes) -> Result<usize, FsError> {
        self.check_write(handle, 0, data.len())?;
        let inode = handle.inode();
        let size = self.attr_of(inode).await?.size;
        self.check_write(handle, size, data.len())?;
        let start = size.max(inode.writer.dirty_end());
        self.check_room(inode.ino, start + data.len() as u64).await?;
        inode.unsynced.add(start..start + data.len() as u64, &self.session);
        inode.writer.write(WriteOffset::End, data, !handle.flags().keep_set_id, inode.as_ref()).await
    }

    /// Commits appended data if other clients have changed the file's length meanwhile. A reader would otherwise find it over their data.
    pub(in crate::volume) async fn place_appends(&self, inode: &Arc<OpenInode>) -> Result<(), FsError> {
        if !inode.writer.has_appends() || !inode.writer.is_displaced(self.attr_of(inode).await?.size) {
            return Ok(());
        }
        // A reader may give up at any moment, and a flush must not be dropped halfway.
        let inode = inode.clone();
        let flush = tokio::spawn(async move { inode.writer.flush_in_background(FlushScope::All, inode.as_ref()).await });
        if flush.await.unwrap_or(false) { Ok(()) } else { Err(FsError::io("commit appended data before it is read")) }
    }
}
