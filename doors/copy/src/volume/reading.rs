//! Reads a file of a volume: one version of it by ranges, or whatever it has from its beginning to its end.

use super::{VolumeDirectory, entry_of};
use crate::content::is_hole;
use crate::store::SEGMENT_BYTES;
use crate::{Entry, Error, ErrorKind, Reader, Segments};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_client::FsError;
use farshore_types::{Ino, SeekTarget};
use futures::{StreamExt, TryStreamExt, stream};
use std::ops::Range;
use std::sync::Arc;

pub(super) struct OpenFile {
    pub store: VolumeDirectory,
    pub entry: Entry,
    pub file: farshore_server::Reader,
}

#[async_trait]
impl Reader for OpenFile {
    fn entry(&self) -> &Entry {
        &self.entry
    }

    async fn read(self: Arc<Self>, range: Range<u64>) -> Result<Bytes, Error> {
        let (volume, key) = (&self.store.volume, &self.entry.key);
        // The handle of an earlier session is stale, although its file is still there.
        let failed = |error| match self.store.failed(key, &error) {
            failed if failed.kind == ErrorKind::Gone => Error { kind: ErrorKind::Again, ..failed },
            failed => failed,
        };
        let (mut pieces, mut offset) = (Vec::new(), range.start);
        while offset < range.end {
            let length = (range.end - offset).try_into().unwrap_or(u32::MAX);
            let piece = volume.read(self.file.handle(), offset, length).await.map_err(failed)?;
            if piece.is_empty() {
                break;
            }
            offset += piece.len() as u64;
            pieces.push(piece);
        }
        let now = volume.getattr(self.file.attr.ino).await.map_err(failed)?;
        if offset < range.end || !self.entry.is_unchanged(&entry_of(vec![], &now)) {
            return Err(Error::changed(&self.store.shown(key)));
        }
        Ok(if pieces.len() == 1 { pieces.remove(0) } else { pieces.concat().into() })
    }
}

pub(super) fn segments(store: VolumeDirectory, entry: &Entry) -> Segments {
    let (volume, ino, key) = (store.volume.clone(), Ino(entry.identity.1), entry.own_key().to_vec());
    let next = move |(file, at, mut data_end): (Option<farshore_server::Reader>, u64, u64)| {
        let volume = volume.clone();
        async move {
            let file = match file {
                Some(file) => file,
                None => farshore_server::Reader::open(&volume, ino).await?,
            };
            let (handle, size, mut start) = (file.handle(), file.attr.size, at);
            // Holes are skipped without being read. The last byte is always read, which shows where the file ends.
            if file.attr.holes > 0 && (data_end..size).contains(&at) {
                start = volume.seek(handle, at, SeekTarget::Data).await?.unwrap_or(u64::MAX).min(size - 1);
                data_end = volume.seek(handle, start, SeekTarget::Hole).await?.unwrap_or(0).max(start + 1);
            }
            let length = if start < data_end { (data_end - start).min(SEGMENT_BYTES) } else { SEGMENT_BYTES };
            let data = volume.read(handle, start, length as u32).await?;
            let end = start + data.len() as u64;
            // A hole from before version 2 is not counted, and reads as zeros.
            let segment = if is_hole(&data) { (end, Bytes::new()) } else { (start, data) };
            Ok::<_, FsError>((end > at).then_some((segment, (Some(file), end, data_end))))
        }
    };
    stream::try_unfold((None, 0, 0), next).map_err(move |error| store.failed(&key, &error)).boxed()
}
