//! The blocks of a file, for the commands that fill, examine and empty the cache.

use super::blocks::Blocks;
use crate::error::FsError;
use crate::layout::BlockRef;
use crate::volume::Volume;
use crate::volume::files::FileHandle;
use farshore_types::CHUNK_SIZE;
use std::collections::BTreeMap;
use std::sync::Arc;

impl Volume {
    pub(crate) fn blocks(&self) -> &Arc<Blocks> {
        &self.blocks
    }

    /// The committed length of an open file.
    pub(crate) async fn committed_size(&self, handle: &FileHandle) -> Result<u64, FsError> {
        self.commit_kept_of(handle.ino()).await?;
        let attr = self.committed_attr_of(handle.inode()).await?;
        self.learn_import(handle.inode(), &attr).await?;
        Ok(attr.size)
    }

    /// Drops the cached attributes and slice lists of an open file, so that the next use asks the leader.
    pub(crate) fn discard_metadata(&self, handle: &FileHandle) {
        self.cache().discard(handle.ino());
    }

    /// The blocks in a chunk of an open file of this size, each with the number of the file's bytes that it has. `None` stands for the
    /// bytes that no block has.
    pub(crate) async fn blocks_in(
        &self,
        handle: &FileHandle,
        chunk: u32,
        size: u64,
    ) -> Result<BTreeMap<Option<BlockRef>, u64>, FsError> {
        let inode = handle.inode();
        let length = size.saturating_sub(u64::from(chunk) * CHUNK_SIZE).min(CHUNK_SIZE);
        let views = self.slices_of(inode, chunk).await?;
        let mut blocks = BTreeMap::new();
        for segment in self.cut(inode, &views, 0, length)? {
            *blocks.entry(segment.source.map(|(block, _)| block)).or_default() += u64::from(segment.length);
        }
        Ok(blocks)
    }
}
