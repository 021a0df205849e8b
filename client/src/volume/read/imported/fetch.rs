//! Fetches the blocks of imported files from their objects.
//!
//! A block's name is a hash, so the client remembers the chunks whose slices it has made up. The block of a forgotten chunk counts as absent,
//! upon which its reader asks for the slice again.

use super::file::{ImportedChunk, seal};
use super::sources::Sources;
use super::{ChunkId, ImportedFile};
use crate::layout::BlockRef;
use crate::session::Session;
use crate::volume::read::blocks::BlockError;
use bytes::Bytes;
use farshore_types::{ExtentView, Query, QueryReply, SliceId};
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, UnitWeighter};
use std::sync::Arc;

/// Most chunks that are remembered. Half of them are kept for new ones, whose fetches may not have begun.
const CHUNKS_MAX: usize = 1 << 14;

pub(crate) struct Imports {
    chunks: Cache<SliceId, Arc<ImportedChunk>>,
    sources: Sources,
}

impl Default for Imports {
    fn default() -> Imports {
        let mut options = OptionsBuilder::new();
        options.hot_allocation(0.5).estimated_items_capacity(CHUNKS_MAX).weight_capacity(CHUNKS_MAX as u64);
        let options = options.build().expect("both capacities are set");
        let chunks = Cache::with_options(options, UnitWeighter, DefaultHashBuilder::default(), DefaultLifecycle::default());
        Imports { chunks, sources: Sources::new() }
    }
}

impl Imports {
    /// The extents of a chunk, whose blocks can then be fetched.
    pub fn views(&self, file: &Arc<ImportedFile>, chunk: u32) -> Arc<[ExtentView]> {
        let (slice, id) = (file.slice(chunk).0, ChunkId { ino: file.ino, chunk });
        if let Some(known) = self.chunks.get(&slice).filter(|known| known.id == id) {
            return known.views.clone();
        }
        let new = Arc::new(file.chunk(chunk));
        self.chunks.insert(slice, new.clone());
        new.views.clone()
    }

    /// The chunk that has this block, if it is one of an imported file.
    pub fn chunk_of(&self, block: &BlockRef) -> Option<ChunkId> {
        block.key.slice.is_imported().then(|| self.chunks.get(&block.key.slice))?.map(|known| known.id)
    }

    /// Whether a chunk has this block, as another client claims. The cluster's reference decides. The block can then be fetched.
    pub async fn confirm(&self, session: &Session, (id, block): (ChunkId, &BlockRef), block_size: u32) -> bool {
        if let Some(known) = self.chunks.get(&block.key.slice).filter(|known| known.id == id) {
            return known.place(block).is_some();
        }
        let Ok(QueryReply::Xattrs { xattrs, .. }) = session.query(Query::Xattrs { ino: id.ino }).await else { return false };
        let chunk = ImportedFile::of(id.ino, &xattrs, block_size).map(|file| Arc::new(file).chunk(id.chunk));
        let Some(chunk) = chunk.filter(|chunk| chunk.place(block).is_some()) else { return false };
        self.chunks.insert(block.key.slice, Arc::new(chunk));
        true
    }

    /// The stored form of a block. Fails if its object is no longer the version that was imported.
    pub async fn fetch(&self, block: &BlockRef) -> Result<Bytes, BlockError> {
        let chunk = self.chunks.get(&block.key.slice).ok_or(BlockError::Absent)?;
        let (range, ImportedFile { reference, url, .. }) = (chunk.place(block).ok_or(BlockError::Absent)?, &*chunk.file);
        let data = self.sources.read(url, reference, range).await?;
        Ok(seal(&data, block.crc32c))
    }
}
