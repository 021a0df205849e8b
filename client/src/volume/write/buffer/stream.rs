//! Uploads a slice block by block, for data that is made while it is uploaded.

use super::Uploads;
use super::ids::Issued;
use super::upload::SliceUpload;
use crate::error::FsError;
use bytes::Bytes;
use farshore_types::zone::ZoneId;
use farshore_types::{BlockKey, Locked};
use std::sync::Arc;

pub(crate) struct SliceStream {
    zone: ZoneId,
    uploads: Arc<Uploads>,
    upload: Arc<SliceUpload>,
    blocks: usize,
    checksums: Vec<u32>,
}

impl SliceStream {
    pub fn new(zone: ZoneId, uploads: Arc<Uploads>) -> SliceStream {
        SliceStream { zone, uploads, upload: Arc::default(), blocks: 0, checksums: vec![] }
    }

    /// Uploads the next block, and waits until the bucket has it. All but the last have the volume's block size.
    pub async fn push(&mut self, block: Bytes) -> Result<(), FsError> {
        self.push_all(vec![block]).await
    }

    /// As [`SliceStream::push`] for several blocks, which are uploaded at the same time.
    pub async fn push_all(&mut self, blocks: Vec<Bytes>) -> Result<(), FsError> {
        for block in blocks {
            self.uploads.start(self.zone, &self.upload, self.blocks as u32, block);
            self.blocks += 1;
        }
        self.checksums = self.uploads.wait(&self.upload, self.blocks).await?;
        Ok(())
    }

    /// The slice's id, which must be kept until the commit is answered, and its checksums. `None` without any block.
    pub fn finish(&self) -> Option<(Issued, Vec<u32>)> {
        Some((self.upload.issued()?, self.checksums.clone()))
    }

    /// Deletes the blocks, because the cluster has refused the slice, or no commit of it was ever sent (law 17).
    pub async fn withdraw(self) {
        let created = self.upload.created.locked().clone();
        self.uploads.withdraw(&created).await;
    }
}

impl Uploads {
    /// Deletes objects that this client has made, and whose commit was refused or never sent. They stay for the full sync if the bucket does
    /// not answer, or if the client has no credentials for it.
    pub async fn withdraw(&self, created: &[BlockKey]) {
        for block in created {
            if let Err(error) = self.stores().first().withdraw(block).await {
                return tracing::debug!(%block, "objects that no file names stay in the bucket: {error}");
            }
        }
    }
}
