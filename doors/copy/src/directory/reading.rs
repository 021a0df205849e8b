//! Reads a local file: one version of it by ranges, or whatever it has from its beginning to its end.

use super::top::{Top, entry_of};
use crate::store::SEGMENT_BYTES;
use crate::{Entry, Error, Reader, Segments};
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream};
use rustix::fs::{self, OFlags, SeekFrom};
use rustix::io::Errno;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

pub(super) struct OpenFile {
    pub top: Arc<Top>,
    pub entry: Entry,
    pub file: File,
}

#[async_trait]
impl Reader for OpenFile {
    fn entry(&self) -> &Entry {
        &self.entry
    }

    fn is_local(&self) -> bool {
        true
    }

    async fn read(self: Arc<Self>, range: Range<u64>) -> Result<Bytes, Error> {
        let read = move || {
            let (key, mut data) = (&self.entry.key, vec![0; (range.end - range.start) as usize]);
            let read = self.file.read_exact_at(&mut data, range.start);
            let failed = |error| self.top.failed("read", key, &error);
            if !self.entry.is_unchanged(&entry_of(vec![], &self.file.metadata().map_err(failed)?)) {
                return Err(Error::changed(&self.top.shown(key)));
            }
            read.map(|()| data.into()).map_err(failed)
        };
        tokio::task::spawn_blocking(read).await?
    }
}

pub(super) fn segments(top: Arc<Top>, key: Vec<u8>) -> Segments {
    let next = move |(file, at): (Option<File>, u64)| {
        let (top, key) = (top.clone(), key.clone());
        let read = move || {
            let file = file.map_or_else(|| top.open(&key, OFlags::RDONLY, top.follows_file), Ok);
            let read = file.and_then(|file| Ok((next_segment(&file, at)?, file)));
            let ((offset, data), file) = read.map_err(|error| top.failed("read", &key, &error))?;
            let end = offset + data.len() as u64;
            Ok((end > at).then(|| ((offset, Bytes::from(data)), (Some(file), end))))
        };
        async { tokio::task::spawn_blocking(read).await? }
    };
    stream::try_unfold((None, 0), next).boxed()
}

/// The first data from `at` on. Some file systems report no holes, and the files of `/proc` not even a length.
fn next_segment(mut file: &File, at: u64) -> io::Result<(u64, Vec<u8>)> {
    // The length is read before the seek, so that data which is appended after the seek is not taken for a hole.
    let length = file.metadata()?.len();
    let start = match fs::seek(file, SeekFrom::Data(at)) {
        Err(Errno::NXIO) => length.max(at),
        found => found.unwrap_or(at),
    };
    let hole = fs::seek(file, SeekFrom::Hole(start)).ok().filter(|hole| *hole > start).unwrap_or(u64::MAX);
    file.seek(io::SeekFrom::Start(start))?;
    let mut data = Vec::with_capacity(length.saturating_sub(start).min(SEGMENT_BYTES) as usize);
    file.take((hole - start).min(SEGMENT_BYTES)).read_to_end(&mut data)?;
    Ok((start, data))
}
