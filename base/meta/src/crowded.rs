//! Chunks with many extents. Each small write adds an extent, whose object a reader must fetch, so such chunks are read slowly.
//! Apply marks them, and the chunks that store many hidden bytes. The leader leases them, and clients merge their extents.

use crate::inode::Inode;
use crate::key;
use crate::kv::{KvRead, Space, StorageError};
use crate::packed::Unpack;
use crate::row::decode;
use crate::txn::SharedRead;
pub use farshore_types::CROWDED;
use farshore_types::{BucketId, CrowdedChunk, Ino, LogIndex};
use serde::{Deserialize, Serialize};

/// Marks a crowded chunk. The mark exists exactly while the chunk has at least [`CROWDED`] rows of extents. From version 2
/// on it also exists while the chunk is [wasteful](farshore_types::is_wasteful).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CrowdedMark {
    /// The entry that made the mark. A merge must name this index, which proves that no truncation or other merge came in between.
    pub since: LogIndex,
    /// The bucket of the client that made the chunk crowded. Clients with this bucket merge the chunk, since the bucket has the blocks.
    pub bucket: Option<BucketId>,
}

/// At most `limit` crowded chunks after this one (exclusive), in order of inodes and chunks.
pub fn crowded_chunks(kv: &dyn KvRead, after: Option<(Ino, u32)>, limit: usize) -> Result<Vec<CrowdedChunk>, StorageError> {
    let all = key::Key::tag(key::CROWDED_TAG);
    let from = after.map_or(all, |(ino, chunk)| key::crowded(ino, chunk));
    let rows = kv.scan(Space::Shared, &from, Some(&all.end()))?;
    let chunks = rows.map(|row| {
        let (key, value) = row?;
        let mut ids = Unpack(key.get(1..).unwrap_or_default());
        let chunk = ids.id().zip(ids.id().and_then(|chunk| u32::try_from(chunk).ok()));
        let (ino, chunk) = chunk.ok_or_else(|| StorageError::damaged(Space::Shared, key, "the mark names no chunk"))?;
        let CrowdedMark { since, bucket } = decode(key, value)?;
        Ok(CrowdedChunk { ino: Ino(ino), chunk, since, bucket })
    });
    let is_after = |chunk: &Result<CrowdedChunk, _>| !matches!(chunk, Ok(chunk) if Some((chunk.ino, chunk.chunk)) == after);
    chunks.filter(is_after).take(limit).collect()
}

/// Whether a client can merge the extents of a file now. Nobody can while a job removes some of them.
pub fn can_merge(kv: &dyn KvRead, ino: Ino) -> Result<bool, StorageError> {
    let inode: Option<Inode> = kv.row(&key::inode(ino))?;
    Ok(inode.is_some_and(|inode| inode.cuts.is_empty()))
}
