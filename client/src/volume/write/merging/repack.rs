//! Replaces a pack by one that has only the bytes to which files still refer (decision 0142).

use super::Uploader;
use crate::error::FsError;
use crate::layout::BlockRef;
use crate::session::{OpError, while_awake};
use crate::volume::Volume;
use crate::volume::write::buffer::{CommitFailure, SliceStream, Uploads};
use bytes::Bytes;
use farshore_macros::boxed;
use farshore_types::pack::{Repack, SparsePack};
use farshore_types::zone::ZoneId;
use farshore_types::{BlockKey, ErrorKind, ExtendedOp, Slice, split_checksums};
use futures::StreamExt;
use std::sync::Arc;

/// Most packs that [`Volume::repack`] works on at a time.
const PARALLEL_MAX: usize = 8;

#[doc(hidden)]
impl Volume {
    /// Repacks these packs of a zone now. Returns for each whether it was replaced, which it is not if its files have changed meanwhile.
    #[boxed]
    pub async fn repack(&self, zone: ZoneId, packs: Vec<SparsePack>) -> Result<Vec<Result<bool, FsError>>, FsError> {
        let uploads = Uploader::default().get(self).await?;
        let repacks: Vec<_> = packs.into_iter().map(|pack| self.repack_one(zone, pack, uploads.clone())).collect();
        Ok(futures::stream::iter(repacks).buffered(PARALLEL_MAX).collect().await)
    }

    pub(super) async fn repack_one(&self, zone: ZoneId, from: SparsePack, uploads: Arc<Uploads>) -> Result<bool, FsError> {
        let live = self.live_bytes(&from).await.map_err(|why| FsError::io(format!("repack slice {}: {why}", from.pack.id)))?;
        self.replace_pack(zone, from, live, uploads).await
    }

    /// Commits the live bytes of a pack as a new one, in the zone whose files have them. Returns false if the pack has changed meanwhile.
    pub(super) async fn replace_pack(
        &self,
        zone: ZoneId,
        from: SparsePack,
        live: Bytes,
        uploads: Arc<Uploads>,
    ) -> Result<bool, FsError> {
        let (context, generation) = (format!("repack slice {}", from.pack.id), self.session.generation());
        let session = self.session.in_zone(zone);
        let (size, mut stream) = (live.len() as u32, SliceStream::new(session.zone(), uploads.clone()));
        stream.push(live).await?;
        let (issued, checksums) = stream.finish().expect("the slice has a block");
        let op = ExtendedOp::Repack(Repack { from, to: Slice { id: issued.id, size, checksums } });
        let call = async { session.begin(op, (false, None), generation).await?.await.unwrap_or(Err(OpError::Closed)) };
        let Err(error) = while_awake(self.config.call_timeout, call).await.unwrap_or(Err(OpError::Unknown)) else {
            return Ok(true);
        };
        if matches!(uploads.commit_failed(error), CommitFailure::Refused(_) | CommitFailure::NotNow) {
            stream.withdraw().await;
        }
        if error == OpError::Refused(ErrorKind::Changed) { Ok(false) } else { Err(FsError::of_op(error, context)) }
    }

    async fn live_bytes(&self, SparsePack { pack, live }: &SparsePack) -> Result<Bytes, String> {
        let (checksums, lengths) = split_checksums(&pack.checksums, pack.size, self.record.block_size);
        let key = BlockKey { slice: pack.id, index: 0, size: pack.size };
        let block = BlockRef::of_slice(key, checksums, lengths).ok_or("it has no checksum")?;
        let whole = self.blocks.get(block).await.map_err(|error| error.to_string())?;
        let parts: Option<Vec<&[u8]>> =
            live.iter().map(|range| whole.get(range.position as usize..range.end() as usize)).collect();
        Ok(parts.ok_or("a part lies beyond its end")?.concat().into())
    }
}
