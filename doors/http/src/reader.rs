//! A file that is open for one request.

use crate::names;
use bytes::Bytes;
use farshore_client::internal::{FileHandle, OpenFlags};
use farshore_client::{FsError, FsErrorKind, Volume};
use farshore_macros::boxed;
use farshore_types::{Attr, ErrorKind, Ino, NodeKind};
use futures::Stream;
use std::ops::Range;
use std::sync::Arc;

/// Most bytes of one read.
const PIECE_BYTES: u64 = 1 << 20;
/// A longer stream leaves no blocks in the client's memory, which could not keep all of them for the next request anyway.
const KEPT_BYTES_MAX: u64 = 32 << 20;

/// Releases its handle when it is dropped.
pub(crate) struct Opened {
    pub volume: Arc<Volume>,
    pub handle: FileHandle,
}

impl Drop for Opened {
    fn drop(&mut self) {
        let (volume, handle) = (self.volume.clone(), self.handle.clone());
        // All that was acknowledged is committed by now, so an error loses nothing.
        tokio::spawn(async move { drop(volume.release(handle).await) });
    }
}

/// It shows the same file even if that is replaced or removed meanwhile.
pub struct Reader {
    pub(crate) opened: Opened,
    pub attr: Attr,
}

impl Reader {
    #[boxed]
    pub async fn open(volume: &Arc<Volume>, ino: Ino) -> Result<Reader, FsError> {
        let (handle, attr) = volume.open(ino, OpenFlags { read: true, ..OpenFlags::default() }).await?;
        Ok(Reader { opened: Opened { volume: volume.clone(), handle }, attr })
    }

    /// Opens the file that has a public name now. `None` if no file has it.
    #[boxed]
    pub async fn find(volume: &Arc<Volume>, parent: Ino, name: &[u8]) -> Result<Option<Reader>, FsError> {
        let mut gone = None;
        loop {
            let Some(attr) = names::find(volume, parent, name).await?.filter(|attr| attr.kind == NodeKind::File) else {
                return Ok(None);
            };
            match Reader::open(volume, attr.ino).await {
                // Another file has replaced it since the lookup.
                Err(error) if error.is_missing() && gone.replace(attr.ino) != Some(attr.ino) => {}
                opened => return opened.map(Some),
            }
        }
    }

    pub fn handle(&self) -> &FileHandle {
        &self.opened.handle
    }

    /// Some bytes from the beginning of a range that is not empty. Fails if the file ends before them.
    #[boxed]
    pub async fn read(&self, range: Range<u64>) -> Result<Bytes, FsError> {
        let data = self.opened.volume.read(self.handle(), range.start, (range.end - range.start).min(PIECE_BYTES) as u32).await?;
        let cut = || FsError::new(FsErrorKind::Refused(ErrorKind::Changed), "read a file that another client has cut");
        if data.is_empty() { Err(cut()) } else { Ok(data) }
    }

    pub fn into_stream(self, range: Range<u64>) -> impl Stream<Item = Result<Bytes, FsError>> + Send {
        let is_long = range.end.saturating_sub(range.start) > KEPT_BYTES_MAX;
        futures::stream::try_unfold((self, range), move |(reader, range)| async move {
            if range.is_empty() {
                return Ok(None);
            }
            let data = reader.read(range.clone()).await?;
            if is_long {
                reader.opened.volume.drop_behind(reader.handle(), range.start, data.len() as u32).await;
            }
            let rest = range.start + data.len() as u64..range.end;
            Ok(Some((data, (reader, rest))))
        })
    }
}
