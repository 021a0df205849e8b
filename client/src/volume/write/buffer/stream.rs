//! Uploads a slice block by block, for data that is made while it is uploaded.

use super::Uploads;
use super::ids::Issued;
use super::upload::SliceUpload;
use crate::error::FsError;
use bytes::Bytes;
use farshore_types::BlockKey;
use farshore_types::zone::ZoneId;
use std::sync::Arc;

pub(crate) struct SliceStream {
    zone: ZoneId,
    uploads: Arc<Uploads>,
    upload: Arc<SliceUpload>,
    lengths: Vec<u32>,
    checksums: Vec<u32>,
}

impl SliceStream {
    pub fn new(zone: ZoneId, uploads: Arc<Uploads>) -> SliceStream {
        SliceStream { zone, uploads, upload: Arc::default(), lengths: vec![], checksums: vec![] }
    }

    /// Uploads the next block, and waits until the bucket has it. All but the last have the volume's block size.
    pub async fn push(&mut self, block: Bytes) -> Result<(), FsError> {
        self.push_all(vec![block]).await
    }

    /// As [`SliceStream::push`] for several blocks, which are uploaded at the same time.
    pub async fn push_all(&mut self, blocks: Vec<Bytes>) -> Result<(), FsError> {
        for block in blocks {
            let index = self.lengths.len() as u32;
            self.lengths.push(block.len() as u32);
            self.uploads.start(self.zone, &self.upload, index, block);
        }
        self.checksums = self.uploads.wait(&self.upload, self.lengths.len()).await?;
        Ok(())
    }

    /// The slice's id, which must be kept until the commit is answered, and its checksums. `None` without any block.
    pub fn finish(&self) -> Option<(Issued, Vec<u32>)> {
        Some((self.upload.issued()?, self.checksums.clone()))
    }

    /// Deletes the blocks, because the cluster has refused the slice, or no commit of it was ever sent (law 17).
    pub async fn withdraw(self) {
        let Some(slice) = self.upload.id() else { return };
        for (index, size) in (0..).zip(self.lengths) {
            self.uploads.withdraw(&BlockKey { slice, index, size }).await;
        }
    }
}
